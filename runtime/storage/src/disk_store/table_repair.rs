//! The store's part in the repair of a corrupt table, while the node runs.
//!
//! 1. A compaction step finds the unreadable rows. If there are none, it replaces the table at once.
//! 2. Unless the cluster has a keyspace with a single replica, the store records them as lost, and flushes.
//! 3. A second step replaces the table with its readable rows.
//! 4. The node hears of the loss and rebuilds those replicas, and the keys are counted again.
//!
//! After a crash before the third step, the next start finds the corrupt table and repairs the tree its own way.

use std::time::{Duration, Instant};

use quorate_core::io::storage_op::{LostRows, StoreOutcome};
use quorate_core::storage::wal::Disk;
use quorate_core::types::id::StoreToken;

use super::DiskStore;
use crate::repair::recovery::is_fully_replicated;
use crate::tree::backend::{CompactionJob, Progress};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Rows without another replica are kept, in case the disk returns them later or the keyspace gets more replicas.
const UNREPLICATED_RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// See the module documentation.
pub(super) struct TableRepair {
    stage: Stage,
    is_due: bool,
    not_before: Instant,
    /// The losses of the table that is being repaired.
    recorded: Vec<LostRows>,
    /// Those of replaced tables, which the node has yet to take.
    unreported: Vec<LostRows>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Idle,
    /// The loss is recorded once no flush runs.
    Found,
    Flushing,
    Recorded,
}

impl TableRepair {
    pub(super) fn new() -> Self {
        Self {
            stage: Stage::Idle,
            is_due: false,
            not_before: Instant::now(),
            recorded: Vec::new(),
            unreported: Vec::new(),
        }
    }

    pub(super) fn on_flushed(&mut self) {
        if self.stage == Stage::Flushing {
            (self.stage, self.is_due) = (Stage::Recorded, true);
        }
    }

    pub(super) fn take_job(&mut self) -> Option<CompactionJob> {
        std::mem::take(&mut self.is_due)
            .then_some(CompactionJob::Repair { is_loss_recorded: self.stage == Stage::Recorded })
    }

    pub(super) fn on_step_ended(&mut self, progress: Progress) {
        self.is_due = false;
        match progress {
            Progress::RowsUnreadable => self.stage = Stage::Found,
            Progress::Changed | Progress::Unchanged => {
                self.stage = Stage::Idle;
                self.unreported.append(&mut self.recorded);
            }
            Progress::Postponed | Progress::GarbageFound | Progress::FlushedGarbageFound => {
                self.not_before = Instant::now() + RETRY_INTERVAL;
            }
        }
    }
}

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Returns the rows that repairs have given up since the last call.
    pub(crate) fn take_lost_rows(&mut self) -> Vec<LostRows> {
        std::mem::take(&mut self.repair.unreported)
    }

    /// Runs once per second: plans a repair, or else continues a recount.
    pub(super) fn check_tables(&mut self) {
        if self.store.tree().backend().needs_repair() {
            let is_ready = matches!(self.repair.stage, Stage::Idle | Stage::Recorded);
            self.repair.is_due |= is_ready && Instant::now() >= self.repair.not_before;
        } else if self.repair.stage == Stage::Idle {
            self.count_next_partition();
        }
    }

    pub(super) fn advance_repair(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        if self.counter.take().is_some_and(|result| self.store.tree_mut().on_counted(result))
            && self.repair.stage == Stage::Idle
        {
            self.count_next_partition();
        }
        if self.repair.stage != Stage::Found || self.flushing.is_some() || self.is_stopped || self.store.is_stalled() {
            return;
        }

        if !is_fully_replicated(&self.metadata_backup(self.applied)) {
            self.repair.stage = Stage::Idle;
            self.repair.not_before = Instant::now() + UNREPLICATED_RETRY_INTERVAL;
            return;
        }
        let tree = self.store.tree_mut();
        match tree.record_unreadable(tree.backend().unreadable_rows()) {
            Ok(lost) => self.repair.recorded.extend(lost),
            Err(fault) => return self.stop_writing(&format!("cannot record lost rows: {fault}"), completions),
        }
        tree.rotate_memtable();
        self.repair.stage = Stage::Flushing;
        self.send_flush(self.applied);
    }

    fn count_next_partition(&mut self) {
        if let Some(job) = self.store.tree_mut().next_count_job() {
            self.counter.send(job);
        }
    }
}
