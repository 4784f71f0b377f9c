//! The `quorate` binary.
//!
//! It has two independent groups of commands. `sim`, `replay`, `trace` and `check` work offline; the others, such as
//! `serve`, `cluster` and `get`, run or use the real store and need the `store` feature. Only this binary depends on both
//! groups.
//!
//! | module | contents |
//! |---|---|
//! | `cli` | flags, output and exit codes, with one module per command |
//! | `backup` | `quorate backup` and `quorate restore` |
//! | `import` | `quorate import`: copies keys from Redis |
//! | `transfer` | identity, resumption and accounting for `backup` and `import` |
//! | `bench` | `quorate bench`: the load generator |
//! | `demo` | `quorate demo`: a local cluster with fault injection |
//! | `html` | self-contained HTML reports |
//! | `build_info` | the commit of this build |

#[cfg(feature = "store")]
mod backup;
#[cfg(feature = "store")]
mod bench;
mod build_info;
mod cli;
#[cfg(feature = "store")]
mod demo;
mod html;
#[cfg(feature = "store")]
mod import;
#[cfg(feature = "store")]
mod transfer;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use cli::console::{Console, Globals};
use cli::exit::{CommandResult, Exit, Failure};
use cli::files::Files;
use cli::panics::with_quiet_hook;

/// A node makes many small allocations. With glibc's allocator, they take a fifth of its CPU time during tombstone GC.
#[cfg(feature = "store")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A distributed key-value store with a deterministic simulator, trace replay and a history checker
#[derive(Parser, Debug)]
#[command(
    name = "quorate",
    version = cli::version::LINE,
    disable_help_subcommand = true,
    arg_required_else_help = true,
    after_help = "For exit codes, run: quorate help exit-codes. For a glossary, run: quorate help terms"
)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    Sim(Box<cli::sim::Sim>),
    Replay(cli::replay::Replay),
    Trace(cli::trace::Trace),
    Check(cli::check::Check),
    #[cfg(feature = "store")]
    Config(cli::config::Config),
    #[cfg(feature = "store")]
    Cert(cli::cert::Cert),
    #[cfg(feature = "store")]
    User(cli::user::User),
    #[cfg(feature = "store")]
    Serve(cli::serve::Serve),
    #[cfg(feature = "store")]
    Cluster(cli::cluster::Cluster),
    #[cfg(feature = "store")]
    Demo(demo::Demo),
    #[cfg(feature = "store")]
    Get(cli::kv::Get),
    #[cfg(feature = "store")]
    Siblings(cli::kv::Siblings),
    #[cfg(feature = "store")]
    Put(cli::kv::Put),
    #[cfg(feature = "store")]
    Cas(cli::kv::Cas),
    #[cfg(feature = "store")]
    Del(cli::kv::Del),
    #[cfg(feature = "store")]
    Key(cli::key::Key),
    #[cfg(feature = "store")]
    Keys(cli::keys::Keys),
    #[cfg(feature = "store")]
    Backup(backup::Backup),
    #[cfg(feature = "store")]
    Restore(backup::Restore),
    #[cfg(feature = "store")]
    Import(import::Import),
    #[cfg(feature = "store")]
    Bench(bench::Bench),
    Version(cli::version::Version),
    Completion(cli::completion::Completion),
    Help(cli::help::Help),
}

/// Parses the command line and runs the command.
fn main() -> ExitCode {
    let matches = cli::examples::with_examples(Cli::command()).try_get_matches();
    let (cli, matches) = match matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches))) {
        Ok(parsed) => parsed,
        Err(error) => {
            // Help and version output are not errors, and neither is a reader that has closed the pipe.
            let _ = error.print();
            if !cfg!(feature = "store") && error.kind() == ErrorKind::InvalidSubcommand {
                cli::console::print_stderr(
                    "note: this build has only the offline commands; `cargo run --release` builds the others too\n",
                );
            }
            return if error.use_stderr() { Exit::Usage } else { Exit::Ok }.into();
        }
    };
    let console = Console::new(&cli.globals);
    cli::unused_flags::warn(&matches, &console);
    match Files::from_shared_flags(&matches).check().and_then(|()| dispatch(cli.command, &console)) {
        Ok(exit) => exit.into(),
        Err(Failure { exit, error }) => {
            console.print_diagnostic("error", cli::exit::error_message(&error));
            exit.into()
        }
    }
}

fn dispatch(command: Command, console: &Console) -> CommandResult {
    match command {
        Command::Sim(sim) => with_quiet_hook(|| sim.run(console)),
        Command::Replay(replay) => with_quiet_hook(|| replay.run(console)),
        Command::Trace(trace) => with_quiet_hook(|| trace.run(console)),
        Command::Check(check) => check.run(console),
        #[cfg(feature = "store")]
        Command::Config(config) => config.run(console),
        #[cfg(feature = "store")]
        Command::Cert(cert) => cert.run(console),
        #[cfg(feature = "store")]
        Command::User(user) => user.run(console),
        #[cfg(feature = "store")]
        Command::Serve(serve) => serve.run(console),
        #[cfg(feature = "store")]
        Command::Cluster(cluster) => cluster.run(console),
        #[cfg(feature = "store")]
        Command::Demo(demo) => demo.run(console),
        #[cfg(feature = "store")]
        Command::Get(get) => get.run(console),
        #[cfg(feature = "store")]
        Command::Siblings(siblings) => siblings.run(console),
        #[cfg(feature = "store")]
        Command::Put(put) => put.run(console),
        #[cfg(feature = "store")]
        Command::Cas(cas) => cas.run(console),
        #[cfg(feature = "store")]
        Command::Del(del) => del.run(console),
        #[cfg(feature = "store")]
        Command::Key(key) => key.run(console),
        #[cfg(feature = "store")]
        Command::Keys(keys) => keys.run(console),
        #[cfg(feature = "store")]
        Command::Backup(backup) => backup.run(console),
        #[cfg(feature = "store")]
        Command::Restore(restore) => restore.run(console),
        #[cfg(feature = "store")]
        Command::Import(import) => import.run(console),
        #[cfg(feature = "store")]
        Command::Bench(bench) => bench.run(console),
        Command::Version(version) => version.run(console),
        Command::Completion(completion) => completion.run(),
        Command::Help(help) => help.run(cli::examples::with_examples(Cli::command())),
    }
}
