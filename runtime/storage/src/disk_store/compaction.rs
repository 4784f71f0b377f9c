//! The store's scheduling of compactions, which run one step at a time.
//!
//! The repair of a table comes first, and then the leveled steps that follow every flush. Space is reclaimed in between: after a start, a flush or a
//! deletion, a *survey* looks for garbage. If it finds enough, the store flushes the memtable, which may hold the
//! deletions, unless that costs more than it frees. It then runs reclaim steps until one changes nothing. None of this
//! needs further writes. It waits for the end of a burst of deletions, each part of which would otherwise rewrite all tables.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::storage::wal::Disk;

use super::DiskStore;
use super::write_stall::{FlushBacklog, compaction_delay};
use crate::tree::backend::{Backend, CompactionJob, Progress, SpareSpace};

/// The minimum pause before a survey.
const SURVEY_INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 5 });
/// For this long after a flush, the next is expected.
const FLUSH_INTERVAL_MAX: Duration = SURVEY_INTERVAL.saturating_mul(2);
/// After a step that freed nothing, the pause is at least this many times as long as the step.
const PAUSE_PER_WASTED_TIME: u32 = 10;
/// A burst deletes one key in this many per second, and at least `BURST_DELETIONS_MIN`.
const KEYS_PER_BURST_DELETION: u64 = 200;
const BURST_DELETIONS_MIN: u64 = 500;
/// A burst that lasts longer may be the usual load.
const BURST_WAIT_MAX: Duration = Duration::from_secs(20);

/// See the module documentation.
pub(super) struct Compaction {
    /// The step in progress, and when it began.
    running: Option<(CompactionJob, Instant)>,
    is_leveling_due: bool,
    /// When to repeat a leveled step that has failed or lacked space.
    leveling_retry: Option<Instant>,
    is_reclaim_due: bool,
    /// Rewrites that began on a full disk go on until the next flush. A merge would delay them, and copy their garbage.
    reclaims_first: bool,
    /// The tree's count of deletions when the last survey began. `None` if a survey is due regardless.
    surveyed_deletions: Option<u64>,
    next_survey: Instant,
    flushed_at: Option<Instant>,
    /// The same count as of the last second.
    last_deletions: u64,
    burst_since: Option<Instant>,
    backend: Arc<dyn Backend>,
}

impl Compaction {
    pub(super) fn new(backend: Arc<dyn Backend>) -> Self {
        Self {
            running: None,
            is_leveling_due: false,
            leveling_retry: None,
            is_reclaim_due: false,
            reclaims_first: false,
            surveyed_deletions: None,
            next_survey: Instant::now() + SURVEY_INTERVAL,
            flushed_at: None,
            last_deletions: 0,
            burst_since: None,
            backend,
        }
    }

    /// Runs once per second.
    pub(super) fn watch_deletions(&mut self, deletions: u64, keys: u64) {
        let recent = deletions - std::mem::replace(&mut self.last_deletions, deletions);
        let is_burst = recent >= BURST_DELETIONS_MIN.max(keys / KEYS_PER_BURST_DELETION);
        self.burst_since = is_burst.then(|| self.burst_since.unwrap_or_else(Instant::now));
    }

    pub(super) fn on_flushed(&mut self) {
        (self.is_leveling_due, self.reclaims_first, self.surveyed_deletions) = (true, false, None);
        self.flushed_at = Some(Instant::now());
    }

    /// Returns how long writes must pause after a WAL batch of this size, so that compaction keeps up.
    pub(super) fn delay_after(&self, batch_bytes: u32) -> Duration {
        self.running.map_or(Duration::ZERO, |_| compaction_delay(self.backend.overlapping_tables(), batch_bytes))
    }

    /// Returns whether a step that may need space is running or due.
    pub(super) fn is_writing(&self) -> bool {
        self.is_reclaim_due
            || self.is_leveling_due
            || self.running.is_some_and(|(job, _)| !matches!(job, CompactionJob::Survey(_)))
    }

    /// Records the end of the step in progress, and returns it.
    fn on_step_ended(&mut self, progress: Progress) -> CompactionJob {
        let (job, began) = self.running.take().expect("only a step that was started can end");
        let after_pause = Instant::now() + SURVEY_INTERVAL.max(began.elapsed() * PAUSE_PER_WASTED_TIME);
        match (job, progress) {
            (CompactionJob::Level(_), Progress::Postponed) => self.leveling_retry = Some(after_pause),
            (CompactionJob::Level(_), _) => self.is_leveling_due |= progress == Progress::Changed,
            // The compaction of its keys has waited for it.
            (CompactionJob::Repair { .. }, _) => self.on_flushed(),
            (_, Progress::Changed) => {
                self.is_reclaim_due = true;
                // The last survey stopped at the flushed garbage.
                self.surveyed_deletions = None;
            }
            (_, Progress::GarbageFound | Progress::FlushedGarbageFound) => self.is_reclaim_due = true,
            (_, Progress::Unchanged | Progress::Postponed | Progress::RowsUnreadable) => {
                self.next_survey = after_pause;
                // The merge does not come if the writes end.
                let has_left_garbage =
                    matches!(job, CompactionJob::Survey(space) | CompactionJob::Reclaim(space) if space.expects_merge);
                self.surveyed_deletions.take_if(|_| progress == Progress::Postponed || has_left_garbage);
            }
        }
        job
    }

    fn next_job(&mut self, deletions: u64, space: SpareSpace) -> Option<CompactionJob> {
        self.is_leveling_due |= self.leveling_retry.take_if(|at| Instant::now() >= *at).is_some();
        let awaits_burst = self.burst_since.is_some_and(|since| since.elapsed() < BURST_WAIT_MAX);
        if awaits_burst {
            (self.is_reclaim_due, self.surveyed_deletions) = (false, None);
        }

        self.reclaims_first = self.is_reclaim_due && (self.reclaims_first || space.is_disk_full);
        if !self.reclaims_first && std::mem::take(&mut self.is_leveling_due) {
            Some(CompactionJob::Level(space))
        } else if std::mem::take(&mut self.is_reclaim_due) {
            Some(CompactionJob::Reclaim(space))
        } else if !awaits_burst && self.surveyed_deletions != Some(deletions) && Instant::now() >= self.next_survey {
            self.surveyed_deletions = Some(deletions);
            Some(CompactionJob::Survey(space))
        } else {
            None
        }
    }

    fn on_step_begun(&mut self, job: CompactionJob) {
        self.backend.set_interrupted(false);
        self.running = Some((job, Instant::now()));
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
            if matches!(self.compaction.on_step_ended(progress), CompactionJob::Repair { .. }) {
                self.repair.on_step_ended(progress);
            }
            if progress == Progress::GarbageFound && self.flushing.is_none() && self.store.tree_mut().rotate_memtable()
            {
                self.send_flush(self.applied);
            }
        }
        let is_flush_running = self.flushing.is_some() && !self.must_retry_flush;
        if self.compaction.running.is_some() || is_flush_running {
            return;
        }

        let space = self.spare_space();
        if let Some(job) =
            self.repair.take_job().or_else(|| self.compaction.next_job(self.store.tree().deletions(), space))
        {
            if space.is_disk_full && !matches!(job, CompactionJob::Survey(_)) {
                self.release_reserve();
            }
            self.compaction.on_step_begun(job);
            self.compactor.send(job);
        }
    }

    /// A compaction must not be the reason that writes are rejected. Once they are, it may use all space, and the reserve.
    fn spare_space(&self) -> SpareSpace {
        let (space, is_disk_full) = (self.stats.space, self.store.is_full());
        let bytes = match is_disk_full {
            true => space.free_bytes_below(100).saturating_add(if self.has_reserve { self.reserve_bytes } else { 0 }),
            false => space.free_bytes_below(self.options.full_percent),
        };
        let expects_merge = self.compaction.flushed_at.is_some_and(|at| at.elapsed() < FLUSH_INTERVAL_MAX);
        SpareSpace { bytes, is_disk_full, expects_merge }
    }
}
