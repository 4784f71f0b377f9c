//! The store's part in the repair of a corrupt table, while the node runs.
//!
//! 1. A compaction step finds the unreadable rows. If there are none, it replaces the table at once.
//! 2. The store records them as lost, and flushes.
//! 3. A second step replaces the table with its readable rows.
//! 4. The node hears of the loss and fetches those rows, and the keys are counted again.
//!
//! Rows without another replica must first fail in a second survey, and their table is kept as a hard link.
//!
//! After a crash before the third step, the next start finds the corrupt table, and the repair begins again.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use quorate_core::io::storage_op::{LostRows, StoreOutcome};
use quorate_core::storage::wal::Disk;
use quorate_core::types::id::{PartitionRef, StoreToken};
use quorate_core::types::row::RowRange;
use quorate_core::types::span::Span;
use tracing::warn;

use super::DiskStore;
use crate::repair::recovery::TABLES;
use crate::repair::salvage::damaged_path;
use crate::tree::backend::{CompactionJob, Progress};
use crate::tree::loss::LostRange;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The time that a disk gets to return rows without another replica.
const UNREPLICATED_RETRY_INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 30 });

/// See the module documentation.
pub(super) struct TableRepair {
    stage: Stage,
    is_due: bool,
    not_before: Instant,
    /// The table in which the last survey could not read rows without another replica.
    doubtful: Option<PathBuf>,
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
            doubtful: None,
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
                self.doubtful = None;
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

    #[cfg(test)]
    pub(crate) fn awaits_second_survey(&self) -> bool {
        self.repair.doubtful.is_some()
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

        let unreadable = self.store.tree().backend().unreadable_rows();
        if let Some(loss) = self.first_unreplicated(&unreadable) {
            if self.repair.doubtful.as_ref() != Some(&loss.file) {
                (self.repair.stage, self.repair.doubtful) = (Stage::Idle, Some(loss.file.clone()));
                self.repair.not_before = Instant::now() + UNREPLICATED_RETRY_INTERVAL;
                return;
            }
            if let Err(error) = keep_table(&loss.file) {
                warn!(ev = "disk.corrupt", "cannot keep a link to {}: {error}", loss.file.display());
            }
        }
        let tree = self.store.tree_mut();
        match tree.record_unreadable(unreadable, &self.repair.recorded) {
            Ok(lost) => self.repair.recorded.extend(lost),
            Err(fault) => return self.stop_writing(&format!("cannot record lost rows: {fault}"), completions),
        }
        tree.rotate_memtable();
        self.repair.stage = Stage::Flushing;
        self.send_flush(self.applied);
    }

    /// Returns a loss that may include keys of a partition with a single replica.
    fn first_unreplicated<'a>(&self, losses: &'a [LostRange]) -> Option<&'a LostRange> {
        let Some(cluster) = self.metadata_backup(self.applied).cluster() else { return losses.first() };
        let is_unreplicated = |at: &PartitionRef| cluster.replicas(at.group, at.id).old_replicas().count() == 1;
        cluster.each_partition().filter(is_unreplicated).find_map(|at| {
            let keys = Span::whole(RowRange::data(at.group, at.id));
            losses.iter().find(|loss| loss.affects_span(&keys))
        })
    }

    fn count_next_partition(&mut self) {
        if let Some(job) = self.store.tree_mut().next_count_job() {
            self.counter.send(job);
        }
    }
}

/// Links a table into the directory of the tree that was last set aside.
fn keep_table(table: &Path) -> io::Result<()> {
    let tree = table.ancestors().nth(2).expect("a table is two levels below its tree");
    let kept = damaged_path(tree).join(TABLES);
    fs::create_dir_all(&kept)?;
    fs::hard_link(table, kept.join(table.file_name().expect("a table has a name")))
}
