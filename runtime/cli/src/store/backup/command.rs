//! `quorate backup`, `quorate backup verify` and `quorate restore`: their flags and output.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_console::format::size;
use serde_json::{Value, json};

use super::create::{Created, create};
use super::jobs::Jobs;
use super::manifest::{Level, Manifest};
use super::restore::{Restoration, Restored};
use super::session::{Session, runtime};
use super::survivor;
use super::verify::Source;
use super::{advise, failure};
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure};
use crate::shared::units::{self, format_duration, grouped};
use crate::store::access::AccessArgs;
use crate::store::error_reply::printable;
use crate::store::transfer::cluster::{Cluster, Settings};

/// Save all keys of a running cluster to a directory, or verify such a backup
///
/// The backup contains every write that was acknowledged before it began, with all siblings and expiry times. It is
/// not a snapshot: each key is read at its own time. If the command is interrupted, run it again to resume.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(crate) struct Backup {
    #[command(subcommand)]
    command: Option<BackupCommand>,
    /// Directory to write: a new or empty one, or that of an unfinished backup
    #[arg(long, required = true, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Replicas to read in lww and siblings keyspaces
    #[arg(long, value_enum, default_value_t = Level::All, value_name = "LEVEL")]
    level: Level,
    /// Read the data directory of one stopped member instead of the cluster, if too few members are left
    ///
    /// The backup may miss acknowledged writes, and its manifest says so. The directory is not changed.
    #[arg(long, conflicts_with_all = ["level", "addr"], value_name = "DATA_DIR")]
    survivor: Option<PathBuf>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Subcommand, Debug)]
enum BackupCommand {
    /// Check every file of a backup, without a cluster; exits with 1 if it is damaged or incomplete
    Verify {
        /// Directory of the backup
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Exit with 0 although the backup may miss writes, because it was taken with --survivor or a lower --level
        #[arg(long)]
        accept_partial: bool,
    },
}

/// Write a backup into an empty cluster of any size
///
/// Nothing is written unless the whole backup is intact and the cluster can hold it. Values that have expired are
/// skipped. If the command is interrupted, run it again to resume.
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Directory of the backup; it may be read-only
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// List and omit the keys that the cluster's keyspaces or limits cannot hold, instead of refusing the backup
    #[arg(long)]
    skip_incompatible: bool,
    /// Restore a backup that may miss writes, because it was taken with --survivor or a lower --level
    #[arg(long)]
    accept_partial: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
struct ClusterArgs {
    /// Comma-separated node addresses; the other members are found through the first reachable one
    #[arg(long, default_value = "127.0.0.1:6379", value_delimiter = ',', value_name = "HOST:PORT")]
    addr: Vec<String>,
    /// Number of partitions to process at once, each on its own connection
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256), value_name = "N")]
    jobs: u16,
    /// Timeout for connecting and for each request
    #[arg(long, default_value = "5s", value_parser = request_timeout, value_name = "TIME")]
    timeout: Duration,
    /// How long to retry a request, on any member, before giving up
    #[arg(long, default_value = "1m", value_parser = units::duration, value_name = "TIME")]
    retry_for: Duration,
    #[command(flatten)]
    access: AccessArgs,
}

impl Backup {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        match (&self.command, &self.out) {
            (Some(BackupCommand::Verify { directory, accept_partial }), _) => {
                verify(console, directory, *accept_partial)
            }
            (None, Some(out)) => self.create(console, out),
            (None, None) => unreachable!("--out is required without a subcommand"),
        }
    }

    fn create(&self, console: &Console, out: &Path) -> CommandResult {
        let started = Instant::now();
        let Created { manifest, resumed_files } = match &self.survivor {
            Some(data_dir) => Created { manifest: survivor::create(console, data_dir, out)?, resumed_files: 0 },
            None => {
                let (cluster, jobs) = (self.cluster.discover()?, Jobs::new()?);
                let mut sessions = Session::several(&cluster, self.cluster.jobs.into(), &jobs)?;
                create(console, &jobs, &mut sessions, out, self.level)?
            }
        };
        let text = format!("saved {}", describe(&manifest));
        report(
            console,
            &manifest,
            started,
            &text,
            json!({"schema": "quorate.backup/1", "resumed_files": resumed_files}),
        )
    }
}

impl Restore {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let (started, source) = (Instant::now(), Source::open(&self.directory)?);
        if let Some(risk) = source.manifest.risk().filter(|_| !self.accept_partial) {
            let advice = "Nothing was written. Use a complete backup, or pass --accept-partial";
            return Err(advise(failure(Exit::Violation, risk), advice));
        }
        let (cluster, jobs) = (self.cluster.discover()?, Jobs::new()?);
        let mut sessions = Session::several(&cluster, self.cluster.jobs.into(), &jobs)?;
        let Restored { keys, expired_values, resumed_files } =
            Restoration::new(console, &source, &mut sessions[0])?.run(&mut sessions, self.skip_incompatible)?;
        let (keys, expired_keys, incompatible_keys) = (keys.copied(), keys.vanished(), keys.skipped());
        let (all, name) = (grouped(source.manifest.keys()), printable(&cluster.layout.summary.name));
        let mut text = format!("restored {} of {all} keys into {name}", grouped(keys));
        for (label, count) in [
            ("expired keys", expired_keys),
            ("expired values in all", if expired_values > expired_keys { expired_values } else { 0 }),
            ("incompatible keys", incompatible_keys),
        ] {
            if count > 0 {
                text += &format!("; {label}: {}", grouped(count));
            }
        }
        let fields = json!({
            "schema": "quorate.restore/1", "restored_keys": keys, "expired_keys": expired_keys,
            "expired_values": expired_values, "incompatible_keys": incompatible_keys, "resumed_files": resumed_files,
        });
        report(console, &source.manifest, started, &text, fields)
    }
}

impl ClusterArgs {
    fn discover(&self) -> Result<Cluster, Failure> {
        let (addresses, access) = (self.addr.clone(), self.access.load()?);
        let settings = Settings { addresses, access, timeout: self.timeout, retry_for: self.retry_for };
        runtime()?.block_on(Cluster::discover(settings))
    }
}

fn verify(console: &Console, directory: &Path, accepts_partial: bool) -> CommandResult {
    let (started, source) = (Instant::now(), Source::open(directory)?);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    source.verify(console, &Jobs::new()?, threads, drop)?;
    if let Some(risk) = source.manifest.risk().filter(|_| !accepts_partial) {
        return Err(advise(
            failure(Exit::Violation, risk),
            "Its files are intact. To accept it, pass --accept-partial",
        ));
    }
    let text = format!("verified {}", describe(&source.manifest));
    report(console, &source.manifest, started, &text, json!({"schema": "quorate.backup-verify/1"}))
}

fn describe(manifest: &Manifest) -> String {
    let (keys, name) = (grouped(manifest.keys()), printable(&manifest.cluster.name));
    format!("{keys} keys of {name} in {} files, {}", grouped(manifest.files.len() as u64), size(manifest.bytes()))
}

/// Prints the result: `text`, or `fields` together with the description of the backup.
fn report(console: &Console, manifest: &Manifest, started: Instant, text: &str, mut fields: Value) -> CommandResult {
    if let Some(risk) = manifest.risk() {
        console.print_diagnostic("warning", risk);
    }
    fields["elapsed_ms"] = json!(started.elapsed().as_millis() as u64);
    fields["backup"] = json!({
        "id": manifest.id, "cluster": manifest.cluster.name, "started_ms": manifest.started_ms,
        "level": manifest.level, "files": manifest.files.len(), "keys": manifest.keys(), "bytes": manifest.bytes(),
        "survivor": manifest.survivor,
    });
    let line = match console.format {
        Format::Text => console.color_verdict(&format!("OK  {text}; {}", format_duration(started.elapsed()))),
        Format::Json | Format::Jsonl => fields.to_string(),
    };
    console.print(&ResultFile::default(), &format!("{line}\n"))?;
    Ok(Exit::Ok)
}

/// Parses a timeout within the range that nodes accept for a request.
fn request_timeout(text: &str) -> Result<Duration, String> {
    let is_accepted = |timeout: &Duration| (Duration::from_millis(1)..=Duration::from_secs(60)).contains(timeout);
    Some(units::duration(text)?).filter(is_accepted).ok_or_else(|| "the timeout must be from 1ms to 60s".to_owned())
}
