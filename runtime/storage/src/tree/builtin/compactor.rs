//! Flushes and compactions of the LSM tree. One of each may run at the same time, on different threads.
//!
//! Data is never discarded after a failure. A flush that runs out of disk space keeps the memtable and is retried. A corrupt
//! table holds up the steps that would read it, which is reported until it is replaced. Any other failure of a step is
//! reported until that work next ends without one.

use quorate_core::types::id::LogPosition;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lsm_tree::TableId;
use tracing::warn;

use super::blobs::{BlobFiles, BlobReclaimer, BlobWriter};
use super::garbage::{self, FREED_BYTES_MIN, Finding};
use super::leveling::{self, Choice};
use super::levels::{Edit, Levels};
use super::output::{Output, StepError};
use super::pacing::PausePermits;
use super::rewrite::Rewrite;
use super::run_writer::{RunWriter, TableFormat};
use super::scrub::{corrupt_tables, has_alarm, report_failed_reads, report_if_corrupt};
use super::table::Table;
use super::table_repair::TableRepair;
use super::tables::{LiveTables, table_path};
use super::unflushed::{Unflushed, to_table_row};
use crate::alarms::{AlarmKind, Alarms};
use crate::tree::backend::{CompactionJob, OVERLAPPING_TABLES_MAX, OVERLAPPING_TABLES_SLOW, Progress, SpareSpace};
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::loss::LostRange;
use crate::tree::metadata_backup::MetadataBackup;
use crate::tree::table_index;

/// The work that a corrupt table holds up, for messages.
const HELD_UP_WORK: &str = "the compaction of a corrupt table's keys";

/// The places that hold the rows of a tree. A clone shares them.
#[derive(Clone)]
pub(super) struct TreeParts {
    pub(super) tables: Arc<LiveTables>,
    pub(super) unflushed: Arc<Unflushed>,
    pub(super) blobs: Arc<BlobFiles>,
}

/// See the module documentation.
pub(super) struct Compactor {
    parts: TreeParts,
    blob_reclaimer: Mutex<BlobReclaimer>,
    folder: PathBuf,
    alarms: Alarms,
    /// Held by the compaction step in progress.
    step: Mutex<()>,
    /// The rows that the last repair has found unreadable.
    unreadable: Mutex<Vec<LostRange>>,
    pub(super) format: TableFormat,
    pub(super) pauses: PausePermits,
    /// Whether a compaction step should end early.
    pub(super) is_interrupted: AtomicBool,
    pub(super) is_disk_full: AtomicBool,
}

impl Compactor {
    pub(super) fn new(parts: TreeParts, format: TableFormat, folder: &Path, alarms: &Alarms) -> Self {
        Self {
            blob_reclaimer: Mutex::new(BlobReclaimer::new(Arc::clone(&parts.blobs), parts.tables.clone())),
            parts,
            folder: folder.to_owned(),
            alarms: alarms.clone(),
            step: Mutex::default(),
            unreadable: Mutex::default(),
            format,
            pauses: PausePermits::default(),
            is_interrupted: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
        }
    }

    /// Flushes the rotated memtables. After a failure, the same flush can be retried.
    ///
    /// The metadata backup is written first: the tree may lag behind it, because the log has the rest.
    pub(super) fn flush(&self, backup: MetadataBackup, mut blobs: BlobWriter<'_>) -> Result<(), Fault> {
        // On a full disk, the running step counts on all of the free space.
        if self.is_disk_full.load(Relaxed) || self.parts.tables.current().top().len() >= OVERLAPPING_TABLES_MAX {
            drop(lock(&self.step));
        }
        backup.write(&self.folder)?;

        let mut may_be_durable = false;
        let flushed = catch_faults(|| self.flush_memtables(backup.cut, &mut blobs, &mut may_be_durable));
        // A version that failed after it was made current on the disk needs the file at the next start.
        if let Some(file) = blobs.finished().filter(|_| !may_be_durable) {
            self.parts.blobs.add(file);
            if flushed.is_err() {
                // A retry writes its own file. If this one is not freed now, a later pass frees it.
                lock(&self.blob_reclaimer).reclaim_file(file);
            }
        }
        flushed
    }

    fn flush_memtables(
        &self,
        position: LogPosition,
        blobs: &mut BlobWriter<'_>,
        may_be_durable: &mut bool,
    ) -> lsm_tree::Result<()> {
        let TreeParts { tables, unflushed, .. } = &self.parts;
        let is_flushed = unflushed.flush_with(|rows| {
            // Uncompressed, the tombstones of long keys would take several times the space that they free.
            let new_writer =
                if self.is_disk_full.load(Relaxed) { RunWriter::for_compaction } else { RunWriter::for_flush };
            let (mut writer, mut pacer) = (new_writer(&self.format, tables), self.pauses.pacer());
            for row in rows {
                pacer.on_row();
                writer.write(to_table_row(row?, |key, value| blobs.separate(key, value))?)?;
            }
            blobs.finish()?;

            let applied = tables.apply(Edit { removed: Vec::new(), added: writer.take()?, level: 0 }, Some(position));
            applied.inspect_err(|failed| *may_be_durable = failed.may_be_durable).map_err(|failed| failed.error.into())
        })?;
        if !is_flushed {
            tables.index_tables(position);
        }
        Ok(())
    }

    pub(super) fn has_corrupt_table(&self) -> bool {
        self.alarms.has(AlarmKind::Damaged) && !corrupt_tables(&self.parts.tables.current(), &self.alarms).is_empty()
    }

    pub(super) fn unreadable_rows(&self) -> Vec<LostRange> {
        lock(&self.unreadable).clone()
    }

    /// Runs one compaction step.
    pub(super) fn compact(&self, job: CompactionJob) -> Progress {
        let _step = lock(&self.step);
        let mut inputs = Vec::new();
        let result =
            catch_faults(|| Ok(self.run_step(job, &mut inputs))).unwrap_or_else(|panic| Err(StepError::Read(panic)));

        self.forget_replaced(&inputs);
        let progress = self.report_result(job, &inputs, result);
        self.report_held_up_work(job);
        progress
    }

    fn report_result(&self, job: CompactionJob, inputs: &[TableId], result: Result<Progress, StepError>) -> Progress {
        let failure = match result {
            Ok(progress) => {
                // The other results only announce the step that may fail again.
                if matches!(progress, Progress::Changed | Progress::Unchanged | Progress::Postponed) {
                    self.alarms.end_compaction_failure(job.name());
                }
                return progress;
            }
            Err(StepError::Interrupted) => return Progress::Postponed,
            Err(StepError::Read(fault)) if fault.kind != FaultKind::Passing && self.finds_corruption(inputs) => {
                return Progress::Postponed;
            }
            Err(StepError::Read(fault)) => format!("cannot read its input: {fault}"),
            Err(StepError::Write(fault)) => format!("cannot write its output: {fault}"),
        };
        self.alarms.begin_compaction_failure(job.name(), failure);
        Progress::Postponed
    }

    fn report_held_up_work(&self, job: CompactionJob) {
        match corrupt_tables(&self.parts.tables.current(), &self.alarms).first() {
            Some(_) if matches!(job, CompactionJob::Repair { .. }) => {}
            Some((_, table)) => {
                let reason = format!("waits for the repair of {}", table.path.display());
                self.alarms.begin_compaction_failure(HELD_UP_WORK, reason);
            }
            None => {
                self.alarms.end_compaction_failure(HELD_UP_WORK);
                // No further repair runs that could end its failure.
                self.alarms.end_compaction_failure(CompactionJob::Repair { is_loss_recorded: false }.name());
            }
        }
    }

    /// Returns the tables whose rewrite reads no corrupt table. It looks up its keys in all tables that overlap it.
    fn rewritable<'a>(&self, levels: &'a Levels) -> Vec<Rewrite<'a>> {
        let corrupt = corrupt_tables(levels, &self.alarms);
        let overlaps_corrupt = |table: &Table| {
            corrupt.iter().any(|(_, other)| other.metadata.key_range.overlaps_with_key_range(&table.metadata.key_range))
        };
        let tables = levels.tables().filter(|(_, table)| !overlaps_corrupt(table));
        tables.map(|(run, table)| Rewrite { levels, run, table }).collect()
    }

    /// Clears the alarms of inputs that are gone. The scrub may have found damage meanwhile that no block was affected by.
    fn forget_replaced(&self, inputs: &[TableId]) {
        if self.alarms.has(AlarmKind::Damaged) {
            let levels = self.parts.tables.current();
            let replaced = inputs.iter().filter(|table| levels.table(**table).is_none());
            replaced.for_each(|table| self.alarms.clear_at(AlarmKind::Damaged, &table_path(&self.folder, *table)));
        }
    }

    /// Verifies the blocks in which a step has failed to look up a key, and if those are intact, its inputs.
    fn finds_corruption(&self, inputs: &[TableId]) -> bool {
        let levels = self.parts.tables.current();
        let tables = || levels.tables().map(|(_, table)| table);
        report_failed_reads(tables(), &self.folder, &self.alarms)
            || tables()
                .any(|table| inputs.contains(&table.id()) && report_if_corrupt(table, &self.folder, &self.alarms))
    }

    /// `inputs` gets the tables that the step reads from start to end.
    fn run_step(&self, job: CompactionJob, inputs: &mut Vec<TableId>) -> Result<Progress, StepError> {
        let mut output = Output::new(&self.format, &self.parts.tables, self.pauses.pacer(), &self.is_interrupted);
        match job {
            CompactionJob::Level(space) => self.level(space, inputs, &mut output),
            CompactionJob::Survey(space) => Ok(self.survey(space)?),
            CompactionJob::Reclaim(space) => self.reclaim(space, inputs, &mut output),
            CompactionJob::Repair { is_loss_recorded } => self.repair(is_loss_recorded, &mut output),
        }
    }

    fn level(
        &self,
        space: SpareSpace,
        inputs: &mut Vec<TableId>,
        output: &mut Output<'_>,
    ) -> Result<Progress, StepError> {
        // Writes go on meanwhile, and need the other half.
        let spare_bytes = if space.is_disk_full { space.bytes } else { space.bytes / 2 };
        let is_corrupt = |table: &Table| has_alarm(table, &self.alarms);
        // The merge must not hold on to this version, or it would free none of its tables before its end.
        let choice = leveling::choose(&self.parts.tables.current(), spare_bytes, self.format.table_bytes(), is_corrupt);
        match choice {
            Choice::Nothing => Ok(Progress::Unchanged),
            Choice::NoSpace(bytes) if self.parts.tables.current().top().len() >= OVERLAPPING_TABLES_SLOW => {
                let reason = format!("that needs {} MiB of free space", bytes.div_ceil(1 << 20));
                Err(StepError::Write(Fault { kind: FaultKind::Passing, reason }))
            }
            Choice::NoSpace(_) => Ok(Progress::Postponed),
            Choice::Merge(merge) => {
                inputs.extend(merge.inputs().map(|table| table.id()));
                merge.run(spare_bytes, output).map(|()| Progress::Changed)
            }
        }
    }

    fn survey(&self, space: SpareSpace) -> lsm_tree::Result<Progress> {
        let (levels, unflushed) = (self.parts.tables.current(), &self.parts.unflushed);
        let blob_bytes = lock(&self.blob_reclaimer).worthwhile_pass_bytes(|key| unflushed.get(key).is_some());
        // On a disk that is nearly full, any gain is worth a flush.
        let worth_a_flush = garbage::bytes_worth_a_flush(&levels).min(space.bytes);
        if blob_bytes.is_some_and(|bytes| bytes >= worth_a_flush) {
            return Ok(Progress::GarbageFound);
        }

        // The flush comes first, so that each table is rewritten only once.
        let tables = self.rewritable(&levels);
        let is_flush_worthwhile = garbage::bytes_deleted_by(unflushed, &tables)? >= worth_a_flush.max(FREED_BYTES_MIN);
        let after_flush =
            if is_flush_worthwhile { garbage::find(&tables, unflushed, space)? } else { Finding::Nothing };
        if matches!(after_flush, Finding::Rewrite(_)) {
            return Ok(Progress::GarbageFound);
        }
        Ok(match (after_flush, garbage::find(&tables, &Unflushed::default(), space)?) {
            (_, Finding::Rewrite(_)) => Progress::FlushedGarbageFound,
            // The blobs may provide the space.
            (Finding::NoSpace, _) if blob_bytes.is_some() => Progress::GarbageFound,
            _ if lock(&self.blob_reclaimer).is_pass_due() => Progress::FlushedGarbageFound,
            (Finding::NoSpace, _) | (_, Finding::NoSpace) => Progress::Postponed,
            (Finding::Nothing | Finding::Rewrite(_), Finding::Nothing) => Progress::Unchanged,
        })
    }

    /// Frees dead blobs, which needs no space. Otherwise rewrites a table if that is worthwhile.
    fn reclaim(
        &self,
        space: SpareSpace,
        inputs: &mut Vec<TableId>,
        output: &mut Output<'_>,
    ) -> Result<Progress, StepError> {
        match lock(&self.blob_reclaimer).step() {
            Progress::Unchanged => {}
            progress => return Ok(progress),
        }

        let levels = self.parts.tables.current();
        match garbage::find(&self.rewritable(&levels), &Unflushed::default(), space)? {
            Finding::Rewrite(rewrite) => {
                inputs.push(rewrite.table.id());
                // A wrong estimate must not lead to the same rewrite again at once.
                Ok(if rewrite.run(output)? < FREED_BYTES_MIN / 2 { Progress::Unchanged } else { Progress::Changed })
            }
            Finding::NoSpace => Ok(Progress::Postponed),
            Finding::Nothing => Ok(Progress::Unchanged),
        }
    }

    /// Replaces one corrupt table, unless that loses rows that the store has not recorded as lost.
    fn repair(&self, is_loss_recorded: bool, output: &mut Output<'_>) -> Result<Progress, StepError> {
        let levels: Arc<Levels> = self.parts.tables.current();
        let mut corrupt = corrupt_tables(&levels, &self.alarms);
        let recorded = if is_loss_recorded { self.unreadable_rows() } else { Vec::new() };
        corrupt.sort_by_key(|(_, table)| recorded.iter().all(|loss| loss.file != *table.path));
        let Some(&(run, table)) = corrupt.first() else { return Ok(Progress::Unchanged) };

        let repair = TableRepair::survey(Rewrite { levels: &levels, run, table }, output)?;
        let lost = repair.lost_ranges();
        if !lost.iter().all(|loss| recorded.contains(loss)) {
            *lock(&self.unreadable) = lost;
            return Ok(Progress::RowsUnreadable);
        }

        repair.run(output)?;
        warn!(
            ev = "disk.corrupt",
            lost_ranges = lost.len(),
            "replaced {} with its readable rows",
            table.path.display()
        );
        // The alarm of a loss lasts until the node has written it off.
        if recorded.iter().all(|loss| loss.file != *table.path) {
            self.alarms.clear_at(AlarmKind::Damaged, &table.path);
        }
        if !self.has_corrupt_table() {
            table_index::clear_corruption_marker(&self.folder);
        }
        Ok(Progress::Changed)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
