//! `quorate import`: copies the string keys of a running Redis or Valkey, with their expiry times.
//!
//! Each master of the source is listed with `SCAN`, and each page is written with the client library. A state file
//! records the cursors, so that another run resumes. The rules for identity, resumption and accounting are in
//! [`crate::store::transfer`].
//!
//! | modules | contents |
//! |---|---|
//! | `url`, `link` | the address and the login of the source, and one connection to it |
//! | `source`, `slots` | its masters, and whether they have changed |
//! | `counters` | whether its keys have changed |
//! | `pages`, `clock` | the keys of one master, read in bounded batches, with expiry times on the target's clock |
//! | `target` | the write of one key, which is safe to repeat |
//! | `state` | the progress and the skipped keys |
//! | `attempt`, `executor` | the order of the steps, and their interruption |
//! | `report` | the verdict and the output |

mod attempt;
mod clock;
mod counters;
mod executor;
mod link;
mod pages;
mod report;
mod slots;
mod source;
mod state;
mod target;
mod url;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_server::client::Connector;
use quorate_server::internal::foreign_client_tls;
use quorate_server::secret::Secret;

use super::access::{Access, AccessArgs, password_in, read_file};
use super::error_reply::client_failure;
use super::transfer::cluster::{Cluster, Settings};
use crate::shared::console::Console;
use crate::shared::exit::{CommandResult, Failure};
use crate::shared::units;
use attempt::Attempt;
use executor::Executor;
use report::Accepted;
use source::{Source, SurveyError};
use target::Target;
use url::SourceUrl;

/// How long a node of the target may take to describe its cluster.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Copy the string keys of a running Redis or Valkey, single or cluster, with their expiry times
///
/// The target must be empty. The copy is not a snapshot, so stop the writers first. Exits with 1 if keys were skipped or
/// the source has changed meanwhile, and with 3 if a check was not possible. If the command is interrupted, run it again
/// to resume.
#[derive(Args, Debug)]
pub(crate) struct Import {
    #[arg(
        value_name = "URL",
        help = "The source: redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS"
    )]
    source: String,
    /// File that contains the source's password, which is then not visible in the list of processes
    #[arg(long, value_name = "FILE")]
    source_password_file: Option<PathBuf>,
    /// The CA certificates of a rediss:// source
    #[arg(long, default_value = "/etc/ssl/certs/ca-certificates.crt", value_name = "FILE")]
    source_tls_ca: PathBuf,
    /// Client certificate for a rediss:// source; Redis requires one by default
    #[arg(long, requires = "source_tls_key", value_name = "FILE")]
    source_tls_cert: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, requires = "source_tls_cert", value_name = "FILE")]
    source_tls_key: Option<PathBuf>,
    /// Import into a cluster that has keys, and replace those of the same name, even if they are newer
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    accepted: Accepted,
    /// File for the progress; it is removed at the end
    #[arg(long, default_value = "quorate-import.json", value_name = "FILE")]
    state: PathBuf,
    /// Comma-separated node addresses; the other members are found through the first reachable one
    #[arg(long, default_value = "127.0.0.1:6379", value_delimiter = ',', value_name = "HOST:PORT")]
    addr: Vec<String>,
    /// How long to retry a write, on any member, before giving up
    #[arg(long, default_value = "1m", value_parser = units::duration, value_name = "TIME")]
    retry_for: Duration,
    #[command(flatten)]
    access: AccessArgs,
}

impl Import {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let (started, executor) = (Instant::now(), &Executor::new()?);
        let url = SourceUrl::parse(&self.source).map_err(Failure::usage)?;
        let source = Source { access: self.source_access(&url)?, url };
        let survey = executor.run(source.survey()).map_err(SurveyError::into_failure)?;
        let (target, cluster) = executor.run(self.connect(self.access.load()?))?;

        let attempt = Attempt {
            console,
            executor,
            source,
            survey,
            cluster,
            target,
            state_file: &self.state,
            may_overwrite: self.overwrite,
        };
        attempt.run()?.print(console, started.elapsed(), &self.accepted)
    }

    async fn connect(&self, access: Access) -> Result<(Target, Cluster), Failure> {
        let client = access.client(&self.addr).timeout(self.retry_for).connect().await;
        let target = Target::new(client.map_err(|error| client_failure(&error))?);
        let settings =
            Settings { addresses: self.addr.clone(), access, timeout: DISCOVERY_TIMEOUT, retry_for: self.retry_for };
        Ok((target, Cluster::discover(settings).await?))
    }

    fn source_access(&self, url: &SourceUrl) -> Result<Access, Failure> {
        let password = self.source_password_file.as_deref().map(read_file).transpose()?;
        let password = password.as_deref().map(password_in).or(url.password.as_deref()).map(Secret::new);
        let connector = match (url.uses_tls, &self.source_tls_cert) {
            (true, _) => self.source_connector()?,
            (false, None) => Connector::default(),
            (false, Some(_)) => return Err(Failure::usage("--source-tls-cert needs a URL that starts with rediss://")),
        };
        Ok(Access { connector, user: url.user.clone(), password })
    }

    fn source_connector(&self) -> Result<Connector, Failure> {
        let certificate = self.source_tls_cert.as_deref().map(read_file).transpose()?;
        let key = self.source_tls_key.as_deref().map(read_file).transpose()?;
        let tls = foreign_client_tls(&read_file(&self.source_tls_ca)?, certificate.as_deref().zip(key.as_deref()));
        let more = if key.is_some() { ", --source-tls-cert and --source-tls-key" } else { "" };
        tls.map(Connector::with_tls).map_err(|error| Failure::usage(format!("{error}; check --source-tls-ca{more}")))
    }
}
