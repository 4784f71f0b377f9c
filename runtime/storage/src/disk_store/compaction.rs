//! The store's scheduling of compactions, which run one step at a time.
//!
//! Leveled steps follow every flush and have priority. Space is reclaimed in between: after a start, a flush or a
//! deletion, a *survey* looks for garbage. If it finds enough, the store flushes the memtable, which may hold the
//! deletions, unless that costs more than it frees. It then runs reclaim steps until one changes nothing. None of this
//! needs further writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_node::storage::wal::Disk;

use super::DiskStore;
use super::write_stall::{FlushBacklog, compaction_delay};
use crate::tree::backend::{Backend, CompactionJob, Progress};

/// The minimum pause before a survey.
const SURVEY_INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });
/// After a step that freed nothing, the pause is at least this many times as long as the step.
const PAUSE_PER_WASTED_TIME: u32 = 10;

/// See the module documentation.
pub(super) struct Compaction {
    /// The step in progress, and when it began.
    running: Option<(CompactionJob, Instant)>,
    is_leveling_due: bool,
    is_reclaim_due: bool,
    /// The tree's count of deletions when the last survey began. `None` if a survey is due regardless.
    surveyed_deletions: Option<u64>,
    next_survey: Instant,
    backend: Arc<dyn Backend>,
}

impl Compaction {
    pub(super) fn new(backend: Arc<dyn Backend>) -> Self {
        Self {
            running: None,
            is_leveling_due: false,
            is_reclaim_due: false,
            surveyed_deletions: None,
            next_survey: Instant::now() + SURVEY_INTERVAL,
            backend,
        }
    }

    pub(super) fn on_flushed(&mut self) {
        (self.is_leveling_due, self.surveyed_deletions) = (true, None);
    }

    /// Returns how long writes must pause after a WAL batch of this size, so that compaction keeps up.
    pub(super) fn delay_after(&self, batch_bytes: u32) -> Duration {
        self.running.map_or(Duration::ZERO, |_| compaction_delay(self.backend.overlapping_tables(), batch_bytes))
    }

    pub(super) fn is_reclaiming(&self) -> bool {
        self.is_reclaim_due || matches!(self.running, Some((CompactionJob::Reclaim { .. }, _)))
    }

    /// Records the end of the step in progress.
    fn on_step_ended(&mut self, progress: Progress, is_disk_full: bool) {
        let (job, began) = self.running.take().expect("only a step that was started can end");
        match (job, progress) {
            (CompactionJob::Level, _) => self.is_leveling_due |= progress == Progress::Changed,
            (_, Progress::Changed) => {
                self.is_reclaim_due = true;
                // A rewrite adds a table to level 0. On a full disk, the next rewrite needs the space more than their merge.
                self.is_leveling_due |= !is_disk_full;
                // The last survey stopped at the flushed garbage.
                self.surveyed_deletions = None;
            }
            (_, Progress::GarbageFound | Progress::FlushedGarbageFound) => self.is_reclaim_due = true,
            (_, Progress::Unchanged | Progress::Postponed) => {
                self.next_survey = Instant::now() + SURVEY_INTERVAL.max(began.elapsed() * PAUSE_PER_WASTED_TIME);
                self.surveyed_deletions.take_if(|_| progress == Progress::Postponed);
            }
        }
    }

    fn begin_step(&mut self, deletions: u64, spare_bytes: u64) -> Option<CompactionJob> {
        let job = if std::mem::take(&mut self.is_leveling_due) {
            CompactionJob::Level
        } else if std::mem::take(&mut self.is_reclaim_due) {
            CompactionJob::Reclaim { spare_bytes }
        } else if self.surveyed_deletions != Some(deletions) && Instant::now() >= self.next_survey {
            self.surveyed_deletions = Some(deletions);
            CompactionJob::Survey { spare_bytes }
        } else {
            return None;
        };
        self.backend.set_interrupted(false);
        self.running = Some((job, Instant::now()));
        Some(job)
    }
}

impl Drop for Compaction {
    fn drop(&mut self) {
        self.backend.set_interrupted(true);
    }
}

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Lets a running flush or compaction pause for clients, unless it is falling behind.
    pub(super) fn pace_background_work(&self) {
        // A step that has outlasted a flush holds up the next step.
        let has_time = self.compaction.running.is_some() && !self.compaction.is_leveling_due;
        if self.backlog().map_or(has_time, FlushBacklog::is_small) {
            self.compaction.backend.allow_pauses();
        }
    }

    /// Handles the result of a compaction step, and starts the next one.
    pub(super) fn advance_compaction(&mut self) {
        if self.is_stopped {
            return;
        }
        if let Some(progress) = self.compactor.take() {
            self.stats.compactions += u64::from(progress == Progress::Changed);
            self.compaction.on_step_ended(progress, self.store.is_full());
            if progress == Progress::GarbageFound && self.flushing.is_none() && self.store.tree_mut().rotate_memtable()
            {
                self.send_flush(self.applied);
            }
        }
        let is_flush_running = self.flushing.is_some() && !self.must_retry_flush;
        if self.compaction.running.is_some() || is_flush_running {
            return;
        }

        // A rewrite must not be the reason that writes are rejected. Once they are, it may use all space, and the reserve.
        let spare_bytes = match self.store.is_full() {
            true => self.stats.space.free_bytes_below(100).saturating_add(if self.has_reserve {
                self.reserve_bytes()
            } else {
                0
            }),
            false => self.stats.space.free_bytes_below(self.options.full_percent),
        };
        if let Some(job) = self.compaction.begin_step(self.store.tree().deletions(), spare_bytes) {
            if self.store.is_full() && matches!(job, CompactionJob::Reclaim { .. }) {
                self.release_reserve();
            }
            self.compactor.send((job, self.applied));
        }
    }
}
