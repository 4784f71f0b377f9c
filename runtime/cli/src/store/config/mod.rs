//! `quorate config`, and its subcommand `new`, which generates the configuration files for a new cluster.

mod copy;
mod join;
mod member;
mod tls;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::{Args, Subcommand};
use quorate_core::types::keyspace::Mode;
use quorate_server::config::{NewCluster, PASSWORD_FILE, SECRET_FILE, TOKEN_FILE};
use serde_json::{Value, json};

use super::cert::HOLDER_DAYS;
use super::new_file::{self, PRIVATE, PUBLIC, refuse_existing};
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::Files;
use crate::shared::units;
use copy::copy_command;
use member::{Member, PerHost};
use tls::{Certificate, Certificates};

/// Generate configuration files
#[derive(Args, Debug)]
pub(crate) struct Config {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    New(New),
    Join(join::Join),
}

/// Write a ready-to-run configuration file for each member of a new cluster
///
/// The members share a new secret. If they are reachable from other machines, they also require TLS and logins: this
/// writes a CA, certificates for the members and for the user `admin`, a users file, a client password and an admin
/// token for the status page. It prints one command for each machine, which copies the files that belong there.
#[derive(Args, Debug)]
struct New {
    /// Comma-separated members, each with its name and the address at which the others reach it; names are optional
    #[arg(long, required = true, value_delimiter = ',', value_name = "NAME=HOST")]
    members: Vec<Member>,
    #[command(flatten)]
    per_host: PerHost,
    /// Name of the cluster
    #[arg(long, default_value = "quorate", value_name = "NAME")]
    cluster: String,
    /// Output directory
    #[arg(long, default_value = ".", value_name = "DIR")]
    out: PathBuf,
    /// Number of nodes that the cluster may grow to; it gets at least 16 partitions for each
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=1_024), value_name = "N")]
    planned_nodes: u16,
    /// Mode of keys without a known prefix, lww by default; with chain, Redis libraries can use locks and counters on
    /// any key
    #[arg(long, value_parser = units::mode(), value_name = "MODE")]
    default_mode: Option<Mode>,
    /// Let MULTI span several keys; its commands then run in order, but not atomically
    #[arg(long)]
    non_atomic_multi: bool,
    /// Has no effect, because the port for Redis cluster clients is always open
    #[arg(long = "cluster-clients")]
    _cluster_clients: bool,
    /// Require TLS and logins even if all members have loopback addresses
    #[arg(long)]
    tls: bool,
    /// Use no TLS, so that passwords and data cross the network unencrypted
    #[arg(long, conflicts_with = "tls")]
    plaintext: bool,
    /// Overwrite existing configuration files and node certificates; secrets, users, the deny list and the CA are kept
    #[arg(long)]
    force: bool,
}

/// A file that all members share. An existing one is kept, because it may be in use.
struct SharedFile {
    path: PathBuf,
    description: &'static str,
    contents: String,
    mode: u32,
    is_new: bool,
}

impl Config {
    pub(crate) fn run(self, console: &Console) -> CommandResult {
        match self.action {
            Action::New(new) => new.run(console),
            Action::Join(join) => join.run(console),
        }
    }
}

impl New {
    fn run(self, console: &Console) -> CommandResult {
        let cluster = NewCluster::new(&self.cluster, &self.named_members()?)
            .map_err(|problems| Failure::usage(format!("invalid cluster: {problems}")))?;
        let cluster = cluster.with_planned_nodes(self.planned_nodes.into());
        let cluster = if self.tls { cluster.with_tls() } else { cluster };
        let cluster = if self.plaintext { cluster.with_plaintext() } else { cluster };
        let cluster = if let Some(mode) = self.default_mode { cluster.with_default_mode(mode) } else { cluster };
        let cluster = if self.non_atomic_multi { cluster.with_non_atomic_multi() } else { cluster };
        let configs: Vec<PathBuf> = cluster.members().map(|(name, _)| self.config_path(name)).collect();
        let shared = self.shared_files(&cluster)?;
        let tls_dir = self.output_path(NewCluster::TLS_DIR);
        let certificates =
            cluster.uses_tls().then(|| Certificates::issue(&tls_dir, &self.cluster, &cluster)).transpose()?;
        if !self.force {
            refuse_existing(configs.iter().chain(certificates.iter().flat_map(Certificates::new_paths)), "--out")?;
        }
        Files::default()
            .writes("--out", shared.iter().map(|file| &file.path))
            .writes("--out", certificates.iter().flat_map(Certificates::all).flat_map(|each| each.files.paths()))
            .writes("--out", &configs)
            .check()?;
        for file in shared.iter().filter(|file| file.is_new) {
            new_file::write(&file.path, &file.contents, file.mode, false)?;
        }
        if let Some(certificates) = &certificates {
            certificates.write(self.force)?;
        }
        for (at, path) in configs.iter().enumerate() {
            new_file::write(path, cluster.file(at), PUBLIC, self.force)?;
        }
        let text = match console.format {
            Format::Text => self.describe_output(&cluster, &shared, certificates.as_ref()),
            Format::Json | Format::Jsonl => format!("{}\n", self.document(&cluster, &shared, certificates.as_ref())),
        };
        console.print(&ResultFile::default(), &text)?;
        Ok(Exit::Ok)
    }

    /// Returns the name and host of each member.
    fn named_members(&self) -> Result<Vec<(String, String)>, Failure> {
        let mut named = Vec::new();
        for (number, Member { name, host }) in (1..).zip(&self.members) {
            if self.per_host.is_shared() && named.iter().any(|(_, earlier)| earlier == host) {
                return Err(Failure::usage(format!(
                    "{host} is listed twice; with --members-per-host, list each host once"
                )));
            }
            let name = name.clone().unwrap_or_else(|| format!("n{number}"));
            named.extend(self.per_host.names(&name).into_iter().map(|name| (name, host.clone())));
        }
        Ok(named)
    }

    fn shared_files(&self, cluster: &NewCluster) -> Result<Vec<SharedFile>, Failure> {
        let file = |name: &str, description: &'static str, contents: String, mode: u32| {
            let path = self.output_path(name);
            SharedFile { is_new: path.symlink_metadata().is_err(), path, description, contents, mode }
        };
        let secret =
            |name, description| new_secret().or_exit(Exit::Io).map(|text| file(name, description, text, PRIVATE));
        let mut files = Vec::new();
        if cluster.needs_logins() {
            files.push(secret(PASSWORD_FILE, "the password for all clients")?);
            files.push(secret(TOKEN_FILE, "the admin token, for remote access to the status page")?);
        }
        files.push(secret(SECRET_FILE, "the shared secret, for members only")?);
        if cluster.uses_tls() {
            files.push(file(NewCluster::USERS_FILE, "the users and their rights", USERS.to_owned(), PRIVATE));
            files.push(file(NewCluster::DENY_FILE, "the revoked certificates", DENY_LIST.to_owned(), PUBLIC));
        }
        Ok(files)
    }

    fn config_path(&self, member: &str) -> PathBuf {
        self.output_path(&format!("{member}.toml"))
    }

    /// Returns the output path of a file, without a leading `./`.
    fn output_path(&self, file: &str) -> PathBuf {
        if self.out == Path::new(".") { PathBuf::from(file) } else { self.out.join(file) }
    }

    fn document(&self, cluster: &NewCluster, shared: &[SharedFile], certificates: Option<&Certificates>) -> Value {
        let files: Vec<_> = cluster
            .members()
            .map(|(name, host)| json!({ "member": name, "host": host, "file": self.config_path(name) }))
            .collect();
        let secrets: Vec<_> = shared.iter().filter(|file| file.mode == PRIVATE).map(|file| &file.path).collect();
        let mut document = json!({ "schema": "quorate.config/1", "files": files, "secrets": secrets });
        if let Some(Certificates { ca, admin, nodes }) = certificates {
            let paths =
                |Certificate { files, .. }: &Certificate| json!({ "certificate": files.certificate, "key": files.key });
            let deny_file = self.output_path(NewCluster::DENY_FILE);
            document["tls"] = json!({ "ca": paths(ca), "admin": paths(admin), "deny_file": deny_file });
            for (at, node) in nodes.iter().enumerate() {
                document["files"][at]["tls"] = paths(node);
            }
        }
        document
    }

    /// Describes the files that were written and how to start the cluster.
    fn describe_output(
        &self,
        cluster: &NewCluster,
        shared: &[SharedFile],
        certificates: Option<&Certificates>,
    ) -> String {
        let tolerated = match cluster.failures_tolerated() {
            0 => "no member may fail".to_owned(),
            failures if self.per_host.is_shared() && self.members.len() > 2 * failures => {
                format!("any {failures} of the {} hosts may fail", self.members.len())
            }
            failures if self.per_host.is_shared() => format!("any {failures} may fail, but no whole host"),
            failures => format!("any {failures} may fail"),
        };
        let count = cluster.members().count();
        let members = if count == 1 { "1 member".to_owned() } else { format!("{count} members") };
        let mut lines = vec![format!("cluster {}: {members}, {tolerated}", self.cluster)];
        for (at, (name, host)) in cluster.members().enumerate() {
            let own = certificates.into_iter().flat_map(|certificates| certificates.nodes[at].files.paths());
            let own: String = own.map(|path| format!(", {}", path.display())).collect();
            lines.push(format!("  {}{own}  for {host}", self.config_path(name).display()));
        }
        lines.extend(shared.iter().map(|file| file_line(&file.path, file.is_new, file.description)));
        let mut status = format!("quorate cluster status --admin {}", cluster.admin_address(0));
        if let Some(Certificates { ca, admin, .. }) = certificates {
            let (is_new_ca, is_new_admin) = (ca.issued.is_some(), admin.issued.is_some());
            lines.extend([
                file_line(&ca.files.certificate, is_new_ca, "the CA certificate, also for all clients"),
                "copy these files to no member:".to_owned(),
                file_line(&ca.files.key, is_new_ca, "the CA's key, with which quorate cert issues certificates"),
                file_line(&admin.files.certificate, is_new_admin, "the certificate of the user admin"),
                file_line(&admin.files.key, is_new_admin, "its key, for the operator"),
                format!("renew the certificates of members and users within {HOLDER_DAYS} days, with quorate cert"),
            ]);
            let [ca, certificate, key] =
                [&ca.files.certificate, &admin.files.certificate, &admin.files.key].map(|path| path.display());
            status += &format!(" --tls-ca {ca} --tls-cert {certificate} --tls-key {key}");
        } else if cluster.needs_logins() {
            lines.push("because of --plaintext, passwords and data cross the network unencrypted".to_owned());
            status += &format!(" --token-file {}", self.output_path(TOKEN_FILE).display());
        }
        if cluster.is_beyond_loopback() {
            lines.push("copy to each machine:".to_owned());
            lines.extend(self.copy_commands(cluster, shared, certificates).map(|command| format!("  {command}")));
        }
        let (first, _) = cluster.members().next().expect("a cluster has members");
        let serve = format!("quorate serve --config {}", self.config_path(first).display());
        lines.push(format!("first start, on every member with its own file:  {serve} --set cluster.bootstrap=true"));
        lines.push(format!("every later start:  {serve}"));
        lines.push(format!("check the cluster:  {status}"));
        lines.join("\n") + "\n"
    }

    /// Returns a command for each host, which copies the shared files and those of the host's members.
    fn copy_commands(
        &self,
        cluster: &NewCluster,
        shared: &[SharedFile],
        certificates: Option<&Certificates>,
    ) -> impl Iterator<Item = String> {
        let relative = |path: &Path| path.strip_prefix(self.output_path("")).unwrap_or(path).display().to_string();
        let ca = certificates.map(|certificates| &certificates.ca.files.certificate);
        let common: Vec<_> = shared.iter().map(|file| &file.path).chain(ca).map(|path| relative(path)).collect();

        let mut files_by_host = BTreeMap::new();
        for (at, (name, host)) in cluster.members().enumerate() {
            let files = files_by_host.entry(host).or_insert_with(|| common.clone());
            files.push(relative(&self.config_path(name)));
            let own = certificates.into_iter().flat_map(|certificates| certificates.nodes[at].files.paths());
            files.extend(own.map(|path| relative(path)));
        }
        files_by_host.into_iter().map(|(host, files)| copy_command(&self.out, &files, host))
    }
}

fn file_line(path: &Path, is_new: bool, description: &str) -> String {
    format!("  {}  {}: {description}", path.display(), if is_new { "new" } else { "kept" })
}

const USERS: &str = r#"# Users and their rights; whatever is not granted is denied. Same on all members; readable only by its owner.
# Nodes load changes within seconds. `read` and `write` list key prefixes, and "" matches all keys.

# Logs in with the certificate tls/user-admin.crt, and may change the cluster.
[[user]]
name = "admin"
certificate = true
read = [""]
write = [""]
admin = true

# Logs in with the password in clients.password.
[[user]]
name = "default"
read = [""]
write = [""]
scripts = true

# Another user needs a password (quorate user hash) or a certificate (quorate cert client NAME):
# [[user]]
# name = "app"
# password_hash = "..."
# read = ["app:"]
# write = ["app:"]
"#;

const DENY_LIST: &str = "\
# Revoked certificates, one per line: node/NAME, user/NAME or serial=HEX.
# Same on all members. Nodes load changes within seconds.
";

/// The alphabet for secrets, without characters that are easily confused.
const SECRET_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// Length of a secret in characters, which gives 160 bits.
const SECRET_LENGTH: usize = 32;

/// Returns a new random secret, as one line.
pub(super) fn new_secret() -> anyhow::Result<String> {
    let mut random_bytes = [0; SECRET_LENGTH];
    getrandom::fill(&mut random_bytes).context("cannot get random numbers from the operating system")?;
    let secret = random_bytes.map(|byte| char::from(SECRET_ALPHABET[usize::from(byte) % SECRET_ALPHABET.len()]));
    Ok(secret.into_iter().chain(['\n']).collect())
}
