//! `quorate import`: copies the string keys of a running Redis or Valkey, with their expiry times.
//!
//! Each master of the source is listed with `SCAN`, and each page is written with the client library. A state file
//! records the cursors, so that another run resumes.
//!
//! | module | contents |
//! |---|---|
//! | `url` | the address and the login of the source |
//! | `source` | its masters, and pages of their keys |
//! | `target` | the write of one key, which is safe to repeat |
//! | `state` | the progress and the skipped keys |

mod source;
mod state;
mod target;
mod url;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures::stream::{self, StreamExt};
use quorate_server::client::{Connector, text_or_base64};
use quorate_server::secret::Secret;
use quorate_server::tls::ClientTls;
use serde_json::json;

use crate::cli::access::{Access, AccessArgs, password_in, read_file};
use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::error_reply::{client_failure, printable};
use crate::cli::exit::{CommandResult, Exit, Failure, OrExit};
use crate::cli::interrupt::interrupted;
use crate::cli::units::{self, format_duration, grouped};
use source::Source;
use state::State;
use target::{KeyResult, Target};
use url::SourceUrl;

/// The number of writes in flight.
const WRITERS: usize = 128;
/// The number of keys that are read at once. Their values take at most 1 MiB each.
const CHUNK_KEYS: usize = 256;
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Copy the string keys of a running Redis or Valkey, single or cluster, with their expiry times
///
/// Existing keys of the same name are overwritten. The copy is not a snapshot, so stop the writers first. Keys that
/// cannot be copied are listed, and the exit code is then 1. If the command is interrupted, run it again to resume.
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
    /// Exit with 0 although some keys cannot be copied
    #[arg(long)]
    skip_incompatible: bool,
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
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)?;
        runtime.block_on(self.import(console))
    }

    async fn import(&self, console: &Console) -> CommandResult {
        let (started, url) = (Instant::now(), SourceUrl::parse(&self.source).map_err(Failure::usage)?);
        let mut source = Source::open(&url, self.source_access(&url)?).await?;
        let target = self.access.load()?.client(&self.addr).timeout(self.retry_for).connect().await;
        let target = Target::new(target.map_err(|error| client_failure(&error))?);
        let job = format!("{}/{} to {}", url.address, url.database.unwrap_or(0), self.addr.join(","));
        let mut state = State::resume(console, &self.state, job, source.layout.clone())?;
        let copied = tokio::select! {
            copied = self.copy(console, &mut source, &target, &mut state) => copied,
            exit = interrupted() => Err(Failure { exit, error: anyhow::anyhow!("interrupted") }),
        };
        if let Err(Failure { exit, error }) = copied {
            state.save(&self.state)?;
            let error = anyhow::anyhow!("{error}\nThe import is incomplete; run the same command again to resume it");
            return Err(Failure { exit, error });
        }
        std::fs::remove_file(&self.state).or_exit(Exit::Io)?;
        source.check_unchanged().await?;
        for (database, keys) in source.other_databases.iter().filter(|_| url.database.is_none()) {
            state.count_skipped(format!("in database {database}; name one database in the URL"), *keys);
        }
        self.report(console, &state, started.elapsed())
    }

    fn source_access(&self, url: &SourceUrl) -> Result<Access, Failure> {
        let password = self.source_password_file.as_deref().map(read_file).transpose()?;
        let password = password.as_deref().map(password_in).or(url.password.as_deref()).map(Secret::new);
        let connector = match url.uses_tls {
            true => ClientTls::new(&read_file(&self.source_tls_ca)?, None)
                .map(Connector::with_tls)
                .map_err(|error| Failure::usage(format!("{error}; check --source-tls-ca")))?,
            false => Connector::default(),
        };
        Ok(Access { connector, user: url.user.clone(), password })
    }

    /// Copies the pages that `state` lacks. It changes only once a whole page is written.
    async fn copy(
        &self,
        console: &Console,
        source: &mut Source,
        target: &Target,
        state: &mut State,
    ) -> Result<(), Failure> {
        let (mut progress, mut saved_at) = (console.progress(source.keys, "keys"), Instant::now());
        for (at, master) in source.masters.iter_mut().enumerate() {
            while let Some(cursor) = state.cursors[at] {
                let (next, keys) = master.scan(cursor).await?;
                let mut results = Vec::new();
                for chunk in keys.chunks(CHUNK_KEYS) {
                    let writes =
                        chunk.iter().zip(master.read(chunk).await?).map(|(key, content)| target.write(key, content));
                    for result in stream::iter(writes).buffered(WRITERS).collect::<Vec<_>>().await {
                        results.push(result?);
                    }
                }
                for (key, result) in keys.into_iter().zip(results) {
                    match result {
                        KeyResult::Copied => state.copied += 1,
                        KeyResult::CopiedWithoutAllReplicas => {
                            state.copied += 1;
                            state.copied_without_all_replicas += 1;
                        }
                        KeyResult::Gone => {}
                        KeyResult::Skipped(reason) => state.skip(key, reason),
                    }
                }
                state.cursors[at] = next;
                progress.update((state.copied + state.skipped_count()).min(source.keys), String::new);
                if saved_at.elapsed() > SAVE_INTERVAL {
                    state.save(&self.state)?;
                    saved_at = Instant::now();
                }
            }
        }
        progress.end();
        Ok(())
    }

    fn report(&self, console: &Console, state: &State, took: Duration) -> CommandResult {
        let skipped = state.skipped_count();
        let is_ok = skipped == 0 || self.skip_incompatible;
        if state.copied_without_all_replicas > 0 {
            let keys = grouped(state.copied_without_all_replicas);
            console.print_diagnostic(
                "warning",
                format!(
                    "{keys} keys of siblings keyspaces were copied without reading all replicas, so they may also keep \
                     an earlier value or a duplicate; import again once every node is up"
                ),
            );
        }
        let text = if console.format == Format::Text {
            let keys =
                state.skipped_keys.iter().map(|(key, reason)| format!("skipped {}: {reason}", key.escape_ascii()));
            let counts =
                state.skipped.iter().map(|(reason, count)| format!("{} skipped in all: {reason}", grouped(*count)));
            let lines: String = keys.chain(counts).map(|line| printable(&line) + "\n").collect();
            let (label, advice) = if is_ok { ("OK", "") } else { ("FAIL", "; --skip-incompatible accepts that") };
            let (copied, skipped, took) = (grouped(state.copied), grouped(skipped), format_duration(took));
            lines
                + &console.color_verdict(&format!("{label}  copied {copied} keys in {took}, skipped {skipped}{advice}"))
        } else {
            let keys =
                state.skipped_keys.iter().map(|(key, reason)| json!({"key": text_or_base64(key), "reason": reason}));
            let object = json!({
                "schema": "quorate.import/1", "copied_keys": state.copied, "skipped_by_reason": state.skipped,
                "skipped_keys": keys.collect::<Vec<_>>(), "elapsed_ms": took.as_millis() as u64,
                "keys_without_all_replicas": state.copied_without_all_replicas,
            });
            object.to_string()
        };
        console.print(&ResultFile::default(), &(text + "\n"))?;
        Ok(if is_ok { Exit::Ok } else { Exit::Violation })
    }
}
