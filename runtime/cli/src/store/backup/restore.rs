//! Restores a backup, or resumes a restore.
//!
//! A resumption does not trust the files that are marked as written: the earlier attempt may have skipped keys, and the
//! target may have lost some since. It compares those files with the target, and writes what differs.
//!
//! An indeterminate write can take effect after its key has been written again, and would then be an extra sibling.
//! After any such write, and after a resumption, all keys in `siblings` keyspaces are therefore compared with the backup
//! once the requests have timed out.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Instant;

use super::entry::Entry;
use super::jobs::Jobs;
use super::progress::Progress;
use super::session::Session;
use super::target::{Incompatible, check_empty, incompatibility, note_changed_modes};
use super::verify::Source;
use super::writes::{self, Existing};
use super::{advise, failure};
use crate::shared::console::Console;
use crate::shared::exit::{Exit, Failure};
use crate::store::transfer::cluster::Cluster;
use crate::store::transfer::tally::{Outcome, Tally};

/// The result of a restore. The counts include the work of earlier attempts.
#[derive(Debug, Default)]
pub(super) struct Restored {
    /// Expired keys count as vanished, and incompatible ones as skipped.
    pub(super) keys: Tally,
    /// The expired values, including those of keys with other, live siblings.
    pub(super) expired_values: u64,
    /// The number of files that an earlier attempt completed.
    pub(super) resumed_files: u16,
}

pub(super) struct Restoration<'a> {
    console: &'a Console,
    jobs: &'a Jobs,
    source: &'a Source<'a>,
    cluster: &'a Cluster,
    progress: Progress,
    /// A reading of the target's clock in Unix milliseconds, and when it arrived. This machine's clock may be wrong.
    clock: (u64, Instant),
}

/// The files that are complete.
struct Completed {
    /// All files before this one.
    leading: u16,
    later: BTreeSet<u16>,
}

impl<'a> Restoration<'a> {
    pub(super) fn new(
        console: &'a Console,
        source: &'a Source<'a>,
        session: &mut Session<'a>,
    ) -> Result<Self, Failure> {
        let layout = &session.cluster.layout;
        if !layout.reads_all_keys || !layout.writes_all_keys {
            let cause = failure(Exit::Permission, "this user may not read and write all keys; nothing was written");
            return Err(advise(cause, "Log in as a user with read = [\"\"] and write = [\"\"] in auth.users_file"));
        }
        let progress = Progress::new(layout, source.manifest.id);
        let clock = (session.now_ms()?, Instant::now());
        Ok(Self { console, jobs: session.jobs, source, cluster: session.cluster, progress, clock })
    }

    pub(super) fn run(&self, sessions: &mut [Session<'_>], skips_incompatible: bool) -> Result<Restored, Failure> {
        let resumed = self.check(sessions, skips_incompatible).map_err(|cause| advise(cause, "Nothing was written"))?;
        self.write(sessions, resumed).map_err(|cause| {
            advise(cause, "The restore is unfinished; keep clients away from the target, and run it again to resume")
        })
    }

    /// Checks the backup and the target. Returns the progress of an earlier attempt, if there was one.
    fn check(&self, sessions: &mut [Session<'_>], skips_incompatible: bool) -> Result<Option<u16>, Failure> {
        let incompatible = Incompatible::default();
        self.source.verify(self.console, self.jobs, sessions.len(), |mut entry| {
            entry.remove_expired(self.now_ms());
            match incompatibility(self.cluster, &entry) {
                Some(description) if skips_incompatible => self.console.print_diagnostic("skipped", description),
                Some(description) => incompatible.add(description),
                None => {}
            }
        })?;
        incompatible.refuse_any()?;
        let resumed = self.progress.load(&mut sessions[0])?.filter(|leading| *leading <= self.files());
        match resumed {
            Some(leading) => self.console.note(format_args!("resuming after {leading} of {} files", self.files())),
            None => {
                let advice = "Check --addr. Restore into a new cluster, or delete all keys first with FLUSHDB";
                check_empty(self.console, self.jobs, sessions, advice)?;
            }
        }
        note_changed_modes(self.console, &self.source.manifest, &self.cluster.layout);
        Ok(resumed)
    }

    fn write(&self, sessions: &mut [Session<'_>], resumed: Option<u16>) -> Result<Restored, Failure> {
        let (first, existing) = resumed.map_or((0, Existing::Nothing), |first| (first, Existing::Unknown));
        // The earlier attempt may have left writes in flight. They were sent before this one began.
        sessions[0].indeterminate_at = resumed.map(|_| self.clock.1);
        self.progress.begin(&mut sessions[0], first)?;
        let completed = Mutex::new(Completed { leading: first, later: BTreeSet::new() });
        let counts = self.jobs.run((self.console, "files restored"), sessions, 0..self.files(), |session, file| {
            if file < first {
                return self.read(file, |entries| writes::repair(session, &entries));
            }
            let counts = self.read(file, |entries| writes::write(session, &entries, existing))?;
            let leading = completed.lock().expect("no thread panics with this lock").add(file);
            // Two of these writes may overtake each other. A lower number only makes a resumption repeat more.
            if let Some(leading) = leading {
                self.progress.save(session, leading)?;
            }
            Ok(counts)
        })?;
        self.settle(sessions)?;

        let mut keys: Tally = counts.iter().map(|file| &file.keys).sum();
        keys.list(self.source.manifest.keys());
        keys.assert_balanced();
        self.progress.finish(&mut sessions[0])?;
        Ok(Restored { keys, expired_values: counts.iter().map(|file| file.expired_values).sum(), resumed_files: first })
    }

    /// Removes the extra siblings that indeterminate writes may have left. See the module documentation.
    fn settle(&self, sessions: &mut [Session<'_>]) -> Result<(), Failure> {
        while let Some(last) = sessions.iter_mut().filter_map(|session| session.indeterminate_at.take()).max() {
            let timed_out = last + sessions[0].cluster.settings.timeout;
            self.jobs.run((self.console, "files compared"), sessions, 0..self.files(), |session, file| {
                self.read(file, |mut entries| {
                    entries.retain(|entry| self.cluster.layout.has_siblings(&entry.key));
                    if !entries.is_empty() {
                        std::thread::sleep(timed_out.saturating_duration_since(Instant::now()));
                    }
                    writes::repair(session, &entries)
                })
            })?;
        }
        Ok(())
    }

    /// Passes the live entries of a file that the target can hold to `visit`, and counts them and the others.
    fn read(&self, file: u16, mut visit: impl FnMut(Vec<Entry>) -> Result<(), Failure>) -> Result<Restored, Failure> {
        let mut counts = Restored::default();
        self.source.read(self.jobs, file, |mut entries| {
            let now_ms = self.now_ms();
            entries.retain_mut(|entry| {
                counts.expired_values += entry.remove_expired(now_ms);
                let omission = match incompatibility(self.cluster, entry) {
                    Some(_) => Outcome::Skipped("the target cannot hold it"),
                    None if entry.values.is_empty() => Outcome::Vanished,
                    None => return true,
                };
                counts.keys.record(omission, 1);
                false
            });
            let written = entries.len() as u64;
            visit(entries)?;
            counts.keys.record(Outcome::Copied, written);
            Ok(())
        })?;
        Ok(counts)
    }

    fn files(&self) -> u16 {
        self.source.manifest.cluster.partitions
    }

    fn now_ms(&self) -> u64 {
        self.clock.0.saturating_add(self.clock.1.elapsed().as_millis() as u64)
    }
}

impl Completed {
    /// Adds a file. Returns the number of leading files if that has grown.
    fn add(&mut self, file: u16) -> Option<u16> {
        let before = self.leading;
        self.later.insert(file);
        while self.later.remove(&self.leading) {
            self.leading += 1;
        }
        (self.leading > before).then_some(self.leading)
    }
}
