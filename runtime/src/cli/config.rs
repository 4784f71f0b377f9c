//! `quorate config new`: generates the configuration files for a new cluster.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::Context;
use clap::{Args, Subcommand};
use quorate_server::config::{NewCluster, PASSWORD_FILE, SECRET_FILE, TOKEN_FILE};
use serde_json::json;

use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::exit::{CommandResult, Exit, Failure, OrExit};
use crate::cli::files::Files;

/// Generate configuration files
#[derive(Args, Debug)]
pub(crate) struct Config {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    New(New),
}

/// Write a ready-to-run configuration file for each member of a new cluster
///
/// If the members are reachable from other machines, this also writes a client password, an admin token for the status
/// page and a shared secret for the members. Copy these files to each machine, next to its configuration file.
#[derive(Args, Debug)]
struct New {
    /// Comma-separated members, each with its name and the address at which the others reach it; names are optional
    #[arg(long, required = true, value_delimiter = ',', value_name = "NAME=HOST")]
    members: Vec<Member>,
    /// Name of the cluster
    #[arg(long, default_value = "quorate", value_name = "NAME")]
    cluster: String,
    /// Output directory
    #[arg(long, default_value = ".", value_name = "DIR")]
    out: PathBuf,
    /// Overwrite existing configuration files; existing secrets are kept
    #[arg(long)]
    force: bool,
}

/// A member on the command line: `n1=10.0.0.1`, or only an address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Member {
    name: Option<String>,
    host: String,
}

impl FromStr for Member {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, host) = text.split_once('=').map_or((None, text), |(name, host)| (Some(name.to_owned()), host));
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        if host.is_empty() || name.as_ref().is_some_and(String::is_empty) {
            return Err("expected a name and an address, such as n1=10.0.0.1".to_owned());
        }
        // A colon is allowed only as part of an IPv6 address.
        if bare.contains(':') && bare.parse::<std::net::Ipv6Addr>().is_err() {
            return Err(
                "give the address without a port; ports are set in the generated files and can be changed there"
                    .to_owned(),
            );
        }
        Ok(Member { name, host: bare.to_owned() })
    }
}

impl Config {
    pub(crate) fn run(self, console: &Console) -> CommandResult {
        match self.action {
            Action::New(new) => new.run(console),
        }
    }
}

impl New {
    fn run(self, console: &Console) -> CommandResult {
        let named = (1..).zip(&self.members).map(|(number, member)| {
            let name = member.name.clone().unwrap_or_else(|| format!("n{number}"));
            (name, member.host.clone())
        });
        let cluster = NewCluster::new(&self.cluster, &named.collect::<Vec<_>>())
            .map_err(|problems| Failure::usage(format!("invalid cluster: {problems}")))?;
        let path = |name: &str| self.output_path(&format!("{name}.toml"));
        let existing: Vec<String> = cluster
            .members()
            .map(|(name, _)| path(name))
            .filter(|path| !self.force && path.exists())
            .map(|path| path.display().to_string())
            .collect();
        if !existing.is_empty() {
            let existing = existing.join(", ");
            return Err(Failure::usage(format!(
                "{existing}: already exists; nothing was written. Use --force to overwrite, or --out DIR to write \
                 elsewhere"
            )));
        }
        let secrets = if cluster.needs_secrets() { &SECRETS[..] } else { &[] };
        Files::default()
            .writes("--out", secrets.iter().map(|(file, _)| self.output_path(file)))
            .writes("--out", cluster.members().map(|(name, _)| path(name)))
            .check()?;
        std::fs::create_dir_all(&self.out).with_context(|| self.out.display().to_string()).or_exit(Exit::Io)?;
        let mut written = Vec::new();
        for (file, description) in secrets {
            let is_new = write_secret(&self.output_path(file)).or_exit(Exit::Io)?;
            written.push((self.output_path(file), if is_new { "new: " } else { "kept: " }, *description));
        }
        for (at, (name, _)) in cluster.members().enumerate() {
            write(&path(name), &cluster.file(at), self.force).or_exit(Exit::Io)?;
        }
        let text = match console.format {
            Format::Text => self.describe_output(&cluster, &written),
            Format::Json | Format::Jsonl => {
                let files: Vec<_> = cluster
                    .members()
                    .map(|(name, host)| json!({ "member": name, "host": host, "file": path(name) }))
                    .collect();
                let secrets: Vec<_> = written.iter().map(|(file, ..)| file).collect();
                format!("{}\n", json!({ "schema": "quorate.config/1", "files": files, "secrets": secrets }))
            }
        };
        console.print(&ResultFile::default(), &text)?;
        Ok(Exit::Ok)
    }

    /// Returns the output path of a file, without a leading `./`.
    fn output_path(&self, file: &str) -> PathBuf {
        if self.out == Path::new(".") { PathBuf::from(file) } else { self.out.join(file) }
    }

    /// Describes the files that were written and how to start the cluster.
    fn describe_output(&self, cluster: &NewCluster, secrets: &[(PathBuf, &str, &str)]) -> String {
        let tolerated = match cluster.failures_tolerated() {
            0 => "no member may fail".to_owned(),
            failures => format!("any {failures} may fail"),
        };
        let count = cluster.members().count();
        let members = if count == 1 { "1 member".to_owned() } else { format!("{count} members") };
        let mut lines = vec![format!("cluster {}: {members}, {tolerated}", self.cluster)];
        for (name, host) in cluster.members() {
            lines.push(format!("  {}  for {host}", self.output_path(&format!("{name}.toml")).display()));
        }
        for (file, state, description) in secrets {
            lines.push(format!("  {}  {state}{description}", file.display()));
        }
        if !secrets.is_empty() {
            lines.push("copy each member's file and all the secret files into one directory on its machine".to_owned());
        }
        let (first, _) = cluster.members().next().expect("a cluster has members");
        let serve = format!("quorate serve --config {}", self.output_path(&format!("{first}.toml")).display());
        lines.push(format!("first start, on every member with its own file:  {serve} --set cluster.bootstrap=true"));
        lines.push(format!("every later start:  {serve}"));
        lines.join("\n") + "\n"
    }
}

fn write(path: &Path, text: &str, is_forced: bool) -> anyhow::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true);
    // `create_new` also protects a file that appeared after the earlier check.
    if is_forced {
        options.create(true).truncate(true)
    } else {
        options.create_new(true)
    };
    let written = options.open(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| path.display().to_string())
}

/// The secret files, with their descriptions, for clusters that are reachable from other machines.
const SECRETS: [(&str, &str); 3] = [
    (PASSWORD_FILE, "the password for all clients"),
    (TOKEN_FILE, "the admin token, for remote access to the status page"),
    (SECRET_FILE, "the shared secret, for members only"),
];

/// The alphabet for secrets, without characters that are easily confused.
const SECRET_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// Length of a secret in characters, which gives 160 bits.
const SECRET_LENGTH: usize = 32;

/// Writes a new random secret, readable only by its owner. Returns `false` and keeps the file if it exists, because the
/// secret may be in use.
fn write_secret(path: &Path) -> anyhow::Result<bool> {
    use std::os::unix::fs::OpenOptionsExt;
    let mut random_bytes = [0; SECRET_LENGTH];
    getrandom::fill(&mut random_bytes).context("cannot get random numbers from the operating system")?;
    let secret = random_bytes.map(|byte| char::from(SECRET_ALPHABET[usize::from(byte) % SECRET_ALPHABET.len()]));
    let line: String = secret.into_iter().chain(['\n']).collect();
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        opened => {
            let written = opened.and_then(|mut file| file.write_all(line.as_bytes()));
            written.with_context(|| path.display().to_string()).map(|()| true)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_parses_with_optional_name() {
        let member = |name: Option<&str>, host: &str| Member { name: name.map(str::to_owned), host: host.to_owned() };
        for (text, expected) in [
            ("n1=10.0.0.1", Some(member(Some("n1"), "10.0.0.1"))),
            ("10.0.0.1", Some(member(None, "10.0.0.1"))),
            ("db=db1.example.com", Some(member(Some("db"), "db1.example.com"))),
            ("n3=[fe80::3]", Some(member(Some("n3"), "fe80::3"))),
            ("n3=fe80::3", Some(member(Some("n3"), "fe80::3"))),
            ("n1=10.0.0.1:6379", None),
            ("n1=", None),
            ("=10.0.0.1", None),
            ("", None),
        ] {
            assert_eq!(text.parse::<Member>().ok(), expected, "{text}");
        }
    }
}
