//! `quorate cert`: creates a CA, and issues certificates for nodes and users.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, RangedU64ValueParser};
use clap::{Args, Subcommand};
use quorate_server::config::NewCluster;
use quorate_server::security::check_users_file;
use quorate_server::tls::{Authority, CertificateInfo, Identity, Issued, Role};
use serde_json::json;

use super::new_file::{self, PRIVATE, PUBLIC, refuse_existing};
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::Files;

/// Default validity of a CA certificate.
pub(super) const CA_DAYS: u64 = 3650;
/// Default validity of a certificate for a node or a user.
pub(super) const HOLDER_DAYS: u64 = 365;

/// Create a certificate authority (CA), and issue TLS certificates for nodes and users
#[derive(Args, Debug)]
pub(crate) struct Cert {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Ca(Ca),
    Node(Node),
    Client(Client),
}

/// Create the CA of a cluster: ca.crt and ca.key
///
/// Every node and client needs ca.crt. Only `quorate cert` needs ca.key: keep it off the nodes, because it can issue a
/// certificate for any node or user.
#[derive(Args, Debug)]
struct Ca {
    /// Name of the cluster (`cluster.name` in the nodes' configuration)
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), value_name = "NAME")]
    cluster: String,
    /// Output directory
    #[arg(long, default_value = NewCluster::TLS_DIR, value_name = "DIR")]
    dir: PathBuf,
    /// Number of days for which the certificate is valid
    #[arg(long, default_value_t = CA_DAYS, value_parser = days_parser(), value_name = "N")]
    days: u64,
    /// Overwrite an existing CA; the new one does not accept the certificates of the old one
    #[arg(long)]
    force: bool,
}

/// Issue a certificate for a node: node-NAME.crt and node-NAME.key
///
/// A running node loads the new files within seconds of their replacement.
#[derive(Args, Debug)]
struct Node {
    /// Name of the node (`node.id` in its configuration)
    #[arg(value_parser = node_name)]
    name: String,
    /// Comma-separated host names and IP addresses at which clients reach the node
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST")]
    host: Vec<String>,
    #[command(flatten)]
    issuer: IssuerArgs,
}

/// Issue a certificate for a user: user-NAME.crt and user-NAME.key
///
/// The user's entry in the nodes' users file (`auth.users_file`) must have `certificate = true`.
#[derive(Args, Debug)]
struct Client {
    /// Name of the user
    #[arg(value_parser = user_name)]
    name: String,
    #[command(flatten)]
    issuer: IssuerArgs,
}

/// The flags shared by `node` and `client`.
#[derive(Args, Debug)]
struct IssuerArgs {
    /// Directory that contains ca.crt and ca.key
    #[arg(long, default_value = NewCluster::TLS_DIR, value_name = "DIR")]
    dir: PathBuf,
    /// Output directory; defaults to --dir
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Name of the cluster; defaults to the one for which the CA was created
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), value_name = "NAME")]
    cluster: Option<String>,
    /// Number of days for which the certificate is valid
    #[arg(long, default_value_t = HOLDER_DAYS, value_parser = days_parser(), value_name = "N")]
    days: u64,
    /// Overwrite an existing certificate and key
    #[arg(long)]
    force: bool,
}

/// The paths of a certificate and its key.
#[derive(Debug)]
pub(super) struct CertificateFiles {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

impl Cert {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        match &self.action {
            Action::Ca(ca) => ca.run(console),
            Action::Node(node) => node.issuer.issue(console, Role::Node, &node.name, &node.host),
            Action::Client(client) => client.issuer.issue(console, Role::User, &client.name, &[]),
        }
    }
}

impl Ca {
    fn run(&self, console: &Console) -> CommandResult {
        let files = CertificateFiles::of_ca(&self.dir);
        Files::default().writes("--dir", files.paths()).check()?;
        if !self.force {
            refuse_existing(files.paths(), "--dir")?;
        }
        let issued = Authority::create(&self.cluster, days(self.days)).or_exit(Exit::Io)?;
        files.write(&issued, self.force)?;
        print(console, &files, &issued, &self.cluster, self.days)
    }
}

impl IssuerArgs {
    fn issue(&self, console: &Console, role: Role, name: &str, hosts: &[String]) -> CommandResult {
        let ca = CertificateFiles::of_ca(&self.dir);
        let files = CertificateFiles::of_holder(self.out.as_ref().unwrap_or(&self.dir), role, name);
        Files::default().reads(ca.paths()).writes("--out", files.paths()).check()?;
        if !self.force {
            refuse_existing(files.paths(), "--out")?;
        }
        let authority = ca.load_authority("create a CA with quorate cert ca, or name its directory with --dir DIR")?;
        let cluster = self.cluster.as_deref().or(authority.cluster()).ok_or_else(|| {
            Failure::usage(format!("{} does not name a cluster; pass --cluster NAME", ca.certificate.display()))
        })?;
        let hosts: Vec<String> = hosts.iter().map(|host| host.trim_matches(['[', ']']).to_owned()).collect();
        let identity = Identity::new(cluster, role, name);
        let issued = authority.issue(&identity, &hosts, days(self.days)).or_exit(Exit::Usage)?;
        files.write(&issued, self.force)?;
        print(console, &files, &issued, cluster, self.days)
    }
}

impl CertificateFiles {
    pub(super) fn of_ca(dir: &Path) -> Self {
        Self { certificate: dir.join("ca.crt"), key: dir.join("ca.key") }
    }

    pub(super) fn of_holder(dir: &Path, role: Role, name: &str) -> Self {
        let path = |extension: &str| dir.join(format!("{}-{name}.{extension}", role.name()));
        Self { certificate: path("crt"), key: path("key") }
    }

    pub(super) fn paths(&self) -> [&PathBuf; 2] {
        [&self.certificate, &self.key]
    }

    /// Loads the CA in these files. `advice` is the next step if one of them is missing.
    pub(super) fn load_authority(&self, advice: &str) -> Result<Authority, Failure> {
        let read = |path: &Path| {
            std::fs::read(path).map_err(|error| {
                let advice = if path.exists() { String::new() } else { format!("; {advice}") };
                Failure { exit: Exit::Io, error: anyhow::anyhow!("{}: {error}{advice}", path.display()) }
            })
        };
        Authority::load(&read(&self.certificate)?, &read(&self.key)?).map_err(|error| {
            Failure::usage(format!("{} and {}: {error}", self.certificate.display(), self.key.display()))
        })
    }

    pub(super) fn write(&self, issued: &Issued, is_forced: bool) -> Result<(), Failure> {
        new_file::write(&self.key, &issued.key, PRIVATE, is_forced)?;
        new_file::write(&self.certificate, &issued.certificate, PUBLIC, is_forced)
    }
}

pub(super) fn days(count: u64) -> Duration {
    Duration::from_secs(count * 86_400)
}

fn days_parser() -> RangedU64ValueParser {
    RangedU64ValueParser::new().range(1..=36_500)
}

/// Accepts the names that a configuration accepts. None of them contains a path separator.
fn node_name(name: &str) -> Result<String, &'static str> {
    let cluster = NewCluster::new("quorate", &[(name.to_owned(), "127.0.0.1".to_owned())]);
    (cluster.is_ok() && !name.is_empty())
        .then(|| name.to_owned())
        .ok_or("a node's name has 1 to 64 letters, digits, '-', '_' or '.'")
}

/// Accepts the names that a users file accepts. None of them contains a path separator.
fn user_name(name: &str) -> Result<String, &'static str> {
    let users = check_users_file(format!("[[user]]\nname = {name:?}\n").as_bytes());
    users.map(|_| name.to_owned()).map_err(|_| "a user's name has 1 to 64 letters, digits, '-', '_', '.' or '@'")
}

fn print(console: &Console, files: &CertificateFiles, issued: &Issued, cluster: &str, days: u64) -> CommandResult {
    let info = CertificateInfo::from_pem(issued.certificate.as_bytes()).or_exit(Exit::Bug)?;
    let identity = info.identity.as_ref().map(Identity::to_string);
    let (certificate, key) = (files.certificate.display().to_string(), files.key.display().to_string());
    let text = match console.format {
        Format::Text => {
            let holder = identity.unwrap_or_else(|| format!("the CA of cluster {cluster}"));
            let unit = if days == 1 { "day" } else { "days" };
            format!(
                "{certificate}  certificate of {holder}, valid for {days} {unit}\n{key}  its private key\nserial={}\n",
                info.serial
            )
        }
        Format::Json | Format::Jsonl => {
            let document = json!({
                "schema": "quorate.cert/1", "certificate": certificate, "key": key, "cluster": cluster,
                "identity": identity, "serial": info.serial, "expires_at": info.expires_at,
            });
            format!("{document}\n")
        }
    };
    console.print(&ResultFile::default(), &text)?;
    Ok(Exit::Ok)
}
