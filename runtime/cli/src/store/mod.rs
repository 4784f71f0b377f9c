//! The commands that run or use the real store.
//!
//! Each command has a module of its name, except that `kv` has `get`, `siblings`, `put`, `cas` and `del`, and `backup`
//! also has `restore`. The other modules serve several commands:
//!
//! | module           | contents                                                          |
//! |------------------|-------------------------------------------------------------------|
//! | `access`         | the flags with which a command connects and logs in               |
//! | `node_config`    | loads a node's configuration, and finds the credentials in it     |
//! | `same_cluster`   | keeps a command that talks to several nodes within one cluster    |
//! | `http`           | a minimal HTTP client for the admin port                          |
//! | `error_reply`    | maps error replies and connection errors to exit codes and advice |
//! | `transfer`       | identity, resumption and accounting for `backup` and `import`     |
//! | `history_writer` | records client operations as a history for `quorate check`        |
//! | `new_file`       | writes configuration files, certificates and secrets              |
//! | `interrupt`      | signal handling for commands that print partial results           |

mod access;
mod backup;
mod bench;
mod cert;
mod cluster;
mod config;
mod demo;
mod error_reply;
mod history_writer;
mod http;
mod import;
mod interrupt;
mod key;
mod keys;
mod kv;
mod new_file;
pub(super) mod node_config;
mod same_cluster;
mod serve;
mod transfer;
mod user;

use clap::Subcommand;

use super::shared::console::Console;
use super::shared::exit::CommandResult;

// No doc comment: clap would use it as the description of `quorate` itself. The variants are in the order of the help.
#[derive(Subcommand, Debug)]
pub(super) enum Command {
    Config(config::Config),
    Cert(cert::Cert),
    User(user::User),
    Serve(serve::Serve),
    Cluster(cluster::Cluster),
    Demo(demo::Demo),
    Get(kv::Get),
    Siblings(kv::Siblings),
    Put(kv::Put),
    Cas(kv::Cas),
    Del(kv::Del),
    Key(key::Key),
    Keys(keys::Keys),
    Backup(backup::Backup),
    Restore(backup::Restore),
    Import(import::Import),
    Bench(bench::Bench),
}

impl Command {
    pub(super) fn run(self, console: &Console) -> CommandResult {
        match self {
            Self::Config(config) => config.run(console),
            Self::Cert(cert) => cert.run(console),
            Self::User(user) => user.run(console),
            Self::Serve(serve) => serve.run(console),
            Self::Cluster(cluster) => cluster.run(console),
            Self::Demo(demo) => demo.run(console),
            Self::Get(get) => get.run(console),
            Self::Siblings(siblings) => siblings.run(console),
            Self::Put(put) => put.run(console),
            Self::Cas(cas) => cas.run(console),
            Self::Del(del) => del.run(console),
            Self::Key(key) => key.run(console),
            Self::Keys(keys) => keys.run(console),
            Self::Backup(backup) => backup.run(console),
            Self::Restore(restore) => restore.run(console),
            Self::Import(import) => import.run(console),
            Self::Bench(bench) => bench.run(console),
        }
    }
}
