//! One attempt at an import: resumes or starts over, copies the remaining pages, and checks both sides at the end.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt};
use xxhash_rust::xxh3::xxh3_64;

use super::clock::Clock;
use super::counters::Changes;
use super::executor::Executor;
use super::report::Report;
use super::source::{Source, Survey, SurveyError};
use super::state::State;
use super::target::Target;
use crate::shared::console::Console;
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::units::grouped;
use crate::store::backup::check_cluster_empty;
use crate::store::transfer::cluster::Cluster;
use crate::store::transfer::identity::Resumption;
use crate::store::transfer::sentinel::Sentinel;
use crate::store::transfer::tally::Outcome;
use crate::store::transfer::{advise, failure};

/// The number of writes in flight.
const WRITERS: usize = 128;
/// The number of keys that are held in memory at once, unless their values are large.
const CHUNK_KEYS: usize = 256;
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Attempt<'a> {
    pub(super) console: &'a Console,
    pub(super) executor: &'a Executor,
    pub(super) source: Source,
    /// The source when this attempt began.
    pub(super) survey: Survey,
    pub(super) cluster: Cluster,
    pub(super) target: Target,
    pub(super) state_file: &'a Path,
    pub(super) may_overwrite: bool,
}

/// The result of the checks after the last page.
enum Verdict {
    /// The copy is complete. This is the source at its end.
    Complete(Survey),
    /// Keys may be missing, and only starting over finds them.
    Invalid(Failure),
}

impl Attempt<'_> {
    pub(super) fn run(&self) -> Result<Report, Failure> {
        let mut state = self.resume()?;
        state.save(self.state_file)?;
        let verdict = match self.complete(&mut state) {
            Ok(verdict) => verdict,
            Err(cause) => {
                state.save(self.state_file)?;
                let next = if self.survey.shows_restarts() { " to resume it" } else { ", which then starts over" };
                return Err(advise(cause, format!("The import is incomplete; run the same command again{next}")));
            }
        };
        std::fs::remove_file(self.state_file).or_exit(Exit::Io)?;

        let end = match verdict {
            Verdict::Complete(end) => end,
            Verdict::Invalid(cause) => {
                return Err(advise(cause, "Keys may be missing; run the import again with --overwrite"));
            }
        };
        for (database, keys) in self.survey.other_databases().filter(|_| self.source.url.database.is_none()) {
            state.keys.list(keys);
            state.keys.record(Outcome::Skipped(&format!("in database {database}; name one database in the URL")), keys);
        }
        let readings = state.counters.as_ref().zip(end.counters(&state.layout));
        let changes = readings.map(|(before, after)| Changes::between(before, &after));
        Ok(Report { state, changes, unchecked: self.survey.unchecked(&self.source.url) })
    }

    /// Returns the state of the earlier attempt if it is still valid, or a new one.
    fn resume(&self) -> Result<State, Failure> {
        let job = format!("{} to {}", self.source_name(), self.cluster.settings.addresses.join(","));
        let identity = self.cluster.identity();
        let Some(mut earlier) = State::load(self.state_file, &job)? else {
            self.check_target_empty()?;
            return Ok(State::new(job, &self.survey, identity, random_name()?));
        };

        let owns_keys = earlier.is_for(&identity) && !self.has_lost_keys(&mut earlier)?;
        let reason = match earlier.resumption(&self.survey, &identity) {
            Resumption::OtherCluster => "the last attempt wrote to another cluster",
            Resumption::StartOver(reason) => reason,
            Resumption::Continue if !owns_keys => {
                "the target has lost keys since the last attempt, for example to FLUSHDB"
            }
            Resumption::Continue => {
                let (copied, shown) = (grouped(earlier.keys.copied()), self.state_file.display());
                self.console.note(format!("resuming after {copied} keys; remove {shown} to start over"));
                return Ok(earlier);
            }
        };
        self.console.note(format!("{reason}; starting over"));
        if !owns_keys {
            self.check_target_empty()?;
        }
        self.remove_sentinel(&earlier)?;
        Ok(State::new(job, &self.survey, identity, random_name()?))
    }

    /// Refuses a target whose keys may be newer than those of the source, unless they may be overwritten.
    fn check_target_empty(&self) -> Result<(), Failure> {
        if self.may_overwrite {
            return Ok(());
        }
        if !self.cluster.layout.reads_all_keys {
            let cause = failure(Exit::Permission, "this user may not read all keys, so the target may not be empty");
            return Err(advise(cause, "Nothing was written. Log in as a user with read = [\"\"], or pass --overwrite"));
        }
        let advice = "Check --addr. To replace keys of the same name, even newer ones, pass --overwrite";
        check_cluster_empty(self.console, &self.cluster, advice).map_err(|cause| advise(cause, "Nothing was written"))
    }

    fn complete(&self, state: &mut State) -> Result<Verdict, Failure> {
        // A sentinel that is placed later says nothing about the keys before it.
        if state.keys.copied() == 0 {
            let sentinel = self.sentinel(state, random_name()?);
            let placed = unless_refused(sentinel.place(&mut self.target.keys(self.executor)))?;
            state.sentinel = placed.map(|()| sentinel.value);
        }
        self.executor.run(self.copy(state))?;

        let verdict = self.check(state)?;
        self.remove_sentinel(state)?;
        Ok(verdict)
    }

    /// Copies the pages that `state` lacks. It changes only once a whole page is written.
    async fn copy(&self, state: &mut State) -> Result<(), Failure> {
        let expected = self.survey.keys();
        let (mut progress, mut saved_at) = (self.console.progress(expected, "keys"), Instant::now());
        let masters = self.survey.masters_of(&state.layout).expect("a state with another layout is not resumed");
        let clock = self.target_clock().await;
        for (at, master) in masters.into_iter().enumerate() {
            let mut pages = self.source.pages(master, clock).await?;
            while let Some(cursor) = state.cursors[at] {
                let (next, keys) = pages.scan(cursor).await?;
                let mut results = Vec::new();
                while let Some(chunk) = keys[results.len()..].chunks(CHUNK_KEYS).next() {
                    let contents = pages.read(chunk).await?;
                    let writes = chunk.iter().zip(contents).map(|(key, content)| self.target.write(key, content));
                    let writes = stream::iter(writes).buffered(WRITERS).collect::<Vec<_>>();
                    for result in pages.link.keep_alive_during(writes).await? {
                        results.push(result?);
                    }
                }

                state.add_page(at, next, keys, results);
                progress.update(state.keys.listed().min(expected), String::new);
                if saved_at.elapsed() > SAVE_INTERVAL {
                    state.save(self.state_file)?;
                    saved_at = Instant::now();
                }
            }
        }
        progress.end();
        Ok(())
    }

    /// Returns the clock of the target, or this machine's if the target does not tell the time.
    async fn target_clock(&self) -> Clock {
        let Cluster { settings, first_address, .. } = &self.cluster;
        let read = async {
            let (mut connection, _) = settings.connect(first_address).await.ok()?;
            let sent = Instant::now();
            Clock::of_reply(&connection.call(&[b"TIME"], settings.timeout).await.ok()?, sent)
        };
        read.await.unwrap_or_else(Clock::local)
    }

    fn check(&self, state: &mut State) -> Result<Verdict, Failure> {
        let invalid = |reason| Ok(Verdict::Invalid(failure(Exit::Temporary, reason)));
        let end = match self.executor.run(self.source.survey()) {
            Ok(end) => end,
            Err(SurveyError::Moving(cause)) => return Ok(Verdict::Invalid(cause)),
            Err(SurveyError::Failed(cause)) => return Err(cause),
        };
        if end.masters_of(&state.layout).is_none() {
            return invalid("the source has restarted, or its slots have moved, during the import");
        }
        if self.has_lost_keys(state)? {
            return invalid("the target has lost keys during the import, for example to FLUSHDB");
        }
        Ok(Verdict::Complete(end))
    }

    /// Returns whether the sentinel is known to be gone. If it may not be read, the state forgets it.
    fn has_lost_keys(&self, state: &mut State) -> Result<bool, Failure> {
        let Some(value) = state.sentinel.clone() else { return Ok(false) };
        let is_present = unless_refused(self.sentinel(state, value).is_present(&mut self.target.keys(self.executor)))?;
        state.sentinel.take_if(|_| is_present.is_none());
        Ok(is_present == Some(false))
    }

    /// The sentinel may exist although the state has no value for it, if an attempt was killed.
    fn remove_sentinel(&self, state: &State) -> Result<(), Failure> {
        unless_refused(self.sentinel(state, String::new()).remove(&mut self.target.keys(self.executor))).map(drop)
    }

    fn sentinel(&self, state: &State, value: String) -> Sentinel {
        let run = state.run.clone().unwrap_or_else(|| format!("{:016x}", xxh3_64(self.source_name().as_bytes())));
        Sentinel { key: self.cluster.layout.temporary_key(&format!("quorate-import:{run}")), value }
    }

    fn source_name(&self) -> String {
        format!("{}/{}", self.source.url.address, self.source.url.database.unwrap_or(0))
    }
}

fn random_name() -> Result<String, Failure> {
    Ok(format!("{:016x}", getrandom::u64().or_exit(Exit::Io)?))
}

/// Returns `None` if the target does not allow a request. An import needs rights only for the keys that it copies.
fn unless_refused<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match result {
        Err(Failure { exit: Exit::Permission | Exit::Usage, .. }) => Ok(None),
        result => result.map(Some),
    }
}
