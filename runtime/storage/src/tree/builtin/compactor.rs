//! Flushes and compactions of the LSM tree. One of each may run at the same time, on different threads.
//!
//! Data is never discarded after a failure. A flush that runs out of disk space keeps the memtable and is retried. A
//! compaction that hits corruption leaves its inputs in place and stops all further compaction, because merging around
//! a corrupt table would hide the loss. Problems are reported as alarms (`Alarms`).
//!
//! The caller must not request a compaction step while a flush runs. That gives the flush priority, and ensures that no
//! table is both created and replaced during one operation, which its cleanup would take for partial output.

use quorate_node::types::id::LogPosition;
use std::cell::{Cell, RefCell};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use lsm_tree::{AbstractTree, AnyTree, SeqNo, SequenceNumberCounter};
use quorate_console::debug;

use super::blobs::{BlobFiles, BlobReclaimer, BlobWriter};
use super::garbage::{self, Finding};
use super::incremental_sync::with_incremental_sync;
use super::pacing::PausePermits;
use super::rewrite::{Rewrite, Runs};
use super::scrub::{report_corruption, table_path, tables};
use super::tables::Tables;
use super::unflushed::Unflushed;
use crate::alarms::{Alarm, AlarmKind, Alarms};
use crate::tree::backend::{CompactionJob, OVERLAPPING_TABLES_MAX, Progress};
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::metadata_backup::MetadataBackup;
use crate::tree::table_index::TableIndex;

/// A rewrite checks this often whether a flush has made it useless.
const ROWS_PER_CHECK: u64 = 256;
/// A rewrite must free at least a block, or the fixed size of a table would pass for garbage.
const FREED_BYTES_MIN: u64 = 4 << 10;

/// The places that hold the rows of a tree. A clone shares them.
#[derive(Clone)]
pub(crate) struct TreeParts {
    pub(crate) tree: AnyTree,
    pub(crate) tables: Arc<dyn Tables>,
    pub(crate) unflushed: Arc<Unflushed>,
    pub(crate) blobs: Arc<BlobFiles>,
}

/// See the module documentation.
pub(crate) struct Compactor {
    tree: AnyTree,
    tables: Arc<dyn Tables>,
    unflushed: Arc<Unflushed>,
    blobs: Arc<BlobFiles>,
    blob_reclaimer: Mutex<BlobReclaimer>,
    folder: PathBuf,
    alarms: Alarms,
    /// The tree's flushed position and its tables. A flush holds the lock throughout, so that a compaction cannot record
    /// the flush's tables with the position from before it.
    table_index: Mutex<Option<TableIndex>>,
    /// Held shared while tables are written, and exclusively to wait until none are.
    writers: RwLock<()>,
    version_counter: SequenceNumberCounter,
    pub(super) pauses: PausePermits,
    /// Whether a rewrite should end early.
    pub(super) is_interrupted: AtomicBool,
}

impl Compactor {
    /// `version_counter` numbers the tree's versions, and `pauses` is its compaction filter.
    pub(crate) fn new(
        TreeParts { tree, tables, unflushed, blobs }: TreeParts,
        folder: &Path,
        alarms: &Alarms,
        version_counter: SequenceNumberCounter,
        pauses: PausePermits,
    ) -> Self {
        Self {
            tree,
            blob_reclaimer: Mutex::new(BlobReclaimer::new(Arc::clone(&blobs), Arc::clone(&tables))),
            tables,
            unflushed,
            blobs,
            folder: folder.to_owned(),
            alarms: alarms.clone(),
            table_index: Mutex::new(TableIndex::read(folder)),
            writers: RwLock::default(),
            version_counter,
            pauses,
            is_interrupted: AtomicBool::new(false),
        }
    }

    /// Writes the table index of a tree that is flushed up to `position`.
    pub(crate) fn index_tables(&self, position: LogPosition) {
        self.update_table_index(&mut self.table_index.lock().unwrap_or_else(PoisonError::into_inner), position);
    }

    /// Flushes the rotated memtables, and may drop overwritten rows with a sequence number below `gc_watermark`. After a
    /// failure, the same flush can be retried.
    ///
    /// The metadata backup is written first: the tree may lag behind it, because the log has the rest.
    pub(crate) fn flush(
        &self,
        backup: MetadataBackup,
        gc_watermark: SeqNo,
        mut blobs: BlobWriter<'_>,
    ) -> Result<(), Fault> {
        if catch_faults(|| Ok(self.tree.l0_run_count()))? >= OVERLAPPING_TABLES_MAX {
            drop(self.writers.write());
        }
        backup.write(&self.folder)?;
        let mut table_index = self.table_index.lock().unwrap_or_else(PoisonError::into_inner);
        let flushed = self.with_cleanup_on_failure(|tree| {
            tree.flush(&tree.get_flush_lock(), gc_watermark)?;
            self.unflushed.flush_to(tree, &*self.tables, gc_watermark, &self.pauses, &mut blobs)
        });
        // A version that failed after it was made current on the disk needs the file at the next start.
        if let Some(file) = blobs.finished().filter(|_| flushed.is_ok() || self.is_version_current()) {
            self.blobs.add(file);
            if flushed.is_err() {
                // A retry writes its own file. After an error here, a later pass frees this one.
                let _ = catch_faults(|| self.blob_reclaimer().reclaim_file(file));
            }
        }
        flushed?;
        self.update_table_index(&mut table_index, backup.cut);
        Ok(())
    }

    fn blob_reclaimer(&self) -> MutexGuard<'_, BlobReclaimer> {
        self.blob_reclaimer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the next start would open the version of the tree that is in use.
    fn is_version_current(&self) -> bool {
        let Ok(version) = catch_faults(|| Ok(self.tree.current_version().id())) else { return false };
        fs::read(self.folder.join("current")).is_ok_and(|current_file| current_file.starts_with(&version.to_le_bytes()))
    }

    /// Updates the table index. If that fails, corruption of one table makes more keys unavailable than the table held.
    fn update_table_index(&self, table_index: &mut Option<TableIndex>, position: LogPosition) {
        let Ok(index) = TableIndex::build(&self.tree, position, table_index.as_ref()) else { return };
        if let Err(error) = index.write(&self.folder) {
            debug!("could not write the table index: {error}");
        }
        *table_index = Some(index);
    }

    /// Returns whether a table of this tree is corrupt. Losses from an earlier tree do not count: reads of those rows
    /// are rejected individually, so compaction cannot hide them.
    fn is_damaged(&self) -> bool {
        let is_in_this_tree = |alarm: &Alarm| alarm.kind == AlarmKind::Damaged && alarm.path.starts_with(&self.folder);
        self.alarms.active().iter().any(|alarm| is_in_this_tree(alarm) && !self.blobs.is_subject_of(alarm))
    }

    /// Runs one compaction step.
    pub(crate) fn compact(&self, job: CompactionJob, gc_watermark: SeqNo) -> Progress {
        if self.is_damaged() {
            return Progress::Unchanged;
        }
        let result = match job {
            CompactionJob::Level => self.level(gc_watermark),
            CompactionJob::Survey { spare_bytes } => catch_faults(|| self.survey(spare_bytes)),
            CompactionJob::Reclaim { spare_bytes } => self.reclaim(spare_bytes, gc_watermark),
        };
        result.unwrap_or_else(|fault| {
            match fault.kind {
                FaultKind::Passing => {
                    self.alarms.raise(AlarmKind::SpaceLow, &self.folder, None, format!("compaction failed: {fault}"));
                }
                FaultKind::Damaged | FaultKind::Refused => {
                    report_corruption(&self.tree, &self.folder, &tables(&self.tree), &fault, &self.alarms);
                }
            }
            Progress::Postponed
        })
    }

    fn survey(&self, spare_bytes: u64) -> lsm_tree::Result<Progress> {
        let blob_bytes = self.blob_reclaimer().worthwhile_pass_bytes(|key| self.unflushed.get(key).is_some())?;
        // On a disk that is nearly full, any gain is worth a flush.
        if blob_bytes.is_some_and(|bytes| bytes >= garbage::bytes_worth_a_flush(&self.tree).min(spare_bytes)) {
            return Ok(Progress::GarbageFound);
        }

        let runs = Runs::of(&self.tree);
        let worth_a_flush = garbage::bytes_worth_a_flush(&self.tree).min(spare_bytes.max(FREED_BYTES_MIN));
        let flushed = garbage::find(&runs, &Unflushed::default(), spare_bytes, FREED_BYTES_MIN)?;
        if matches!(flushed, Finding::Rewrite(_)) {
            return Ok(Progress::FlushedGarbageFound);
        }
        Ok(match (garbage::find(&runs, &self.unflushed, spare_bytes, worth_a_flush)?, flushed) {
            (Finding::Rewrite(_), _) => Progress::GarbageFound,
            // The blobs may provide the space.
            (Finding::NoSpace, _) if blob_bytes.is_some() => Progress::GarbageFound,
            _ if self.blob_reclaimer().is_pass_due()? => Progress::FlushedGarbageFound,
            (Finding::NoSpace, _) | (_, Finding::NoSpace) => Progress::Postponed,
            (Finding::Nothing, _) => Progress::Unchanged,
        })
    }

    /// Frees dead blobs, which needs no space. Otherwise rewrites a table if that is worthwhile.
    fn reclaim(&self, spare_bytes: u64, gc_watermark: SeqNo) -> Result<Progress, Fault> {
        match catch_faults(|| self.blob_reclaimer().step())? {
            Progress::Unchanged => {}
            progress => return Ok(progress),
        }

        let runs = catch_faults(|| Ok(Runs::of(&self.tree)))?;
        match catch_faults(|| garbage::find(&runs, &Unflushed::default(), spare_bytes, FREED_BYTES_MIN))? {
            Finding::Rewrite(rewrite) => self.rewrite(&rewrite, runs.version, gc_watermark),
            Finding::NoSpace => Ok(Progress::Postponed),
            Finding::Nothing => Ok(Progress::Unchanged),
        }
    }

    /// Replaces tables with a copy of their visible rows, unless the tree changes from `version` meanwhile.
    fn rewrite(&self, rewrite: &Rewrite<'_>, version: u64, gc_watermark: SeqNo) -> Result<Progress, Fault> {
        let is_outdated = || self.is_interrupted.load(Relaxed) || self.tree.current_version().id() != version;
        let is_abandoned = Cell::new(false);
        let abandon = || {
            is_abandoned.set(true);
            Err(io::Error::from(io::ErrorKind::Interrupted).into())
        };
        let pacer = RefCell::new(self.pauses.pacer());
        let on_row = || {
            let rows = pacer.borrow_mut().on_row();
            if rows.is_multiple_of(ROWS_PER_CHECK) && is_outdated() { abandon() } else { Ok(()) }
        };

        let mut copied_bytes = 0;
        let result = self.with_cleanup_on_failure(|tree| {
            let copy = rewrite.copy(tree, &self.folder, &on_row)?;
            // A flush holds this lock throughout. Waiting for one would be useless, and could block its cleanup.
            let Some(mut table_index) = self.table_index.try_lock().ok().filter(|_| !is_outdated()) else {
                return abandon();
            };

            if let Some(copy) = copy {
                copied_bytes = copy.metadata.file_size;
                tree.register_tables(&[copy], None, None, &[], gc_watermark)?;
                self.version_counter.set(0);
            }
            let dropped = tree.drop_range(rewrite.keys.min().clone()..=rewrite.keys.max().clone());
            self.refresh_table_index(&mut table_index);
            // Unlike a compaction, a drop keeps the earlier versions of the tree, and with them the files.
            dropped.and_then(|()| tree.get_version_history_lock().maintenance(&self.folder, gc_watermark))
        });

        match result {
            Err(_) if is_abandoned.get() => Ok(Progress::Postponed),
            Err(fault) => Err(fault),
            // A wrong estimate must not lead to the same rewrite again at once.
            Ok(()) if copied_bytes + FREED_BYTES_MIN / 2 > rewrite.input_bytes() => Ok(Progress::Unchanged),
            Ok(()) => Ok(Progress::Changed),
        }
    }

    /// Runs a step of leveled compaction, and records its tables in the table index.
    fn level(&self, gc_watermark: SeqNo) -> Result<Progress, Fault> {
        let version = || catch_faults(|| Ok(self.tree.current_version().id()));
        let before = version()?;
        self.with_cleanup_on_failure(|tree| {
            tree.compact(Arc::new(lsm_tree::compaction::Leveled::default()), gc_watermark)
        })?;
        if version()? == before {
            return Ok(Progress::Unchanged);
        }
        self.refresh_table_index(&mut self.table_index.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(Progress::Changed)
    }

    fn refresh_table_index(&self, table_index: &mut Option<TableIndex>) {
        let position = table_index.as_ref().map_or(LogPosition::ZERO, |before| before.cut);
        self.update_table_index(table_index, position);
    }

    /// Runs an operation that writes tables, and deletes its partial output if it fails. The library leaves those files
    /// behind, and on a full disk they would use up any space that becomes free.
    fn with_cleanup_on_failure(&self, write: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>) -> Result<(), Fault> {
        // A snapshot reads the newest version whose number is below its log position. The two are unrelated, so keep the
        // numbers at 0 or 1: otherwise the counter could pass the position, and a scan would miss rows.
        self.version_counter.set(0);
        let next = || catch_faults(|| Ok(self.tree.get_next_table_id()));
        let first = next()?;
        let paths = (first + 1..).map(|table| table_path(&self.folder, table));
        let writing = self.writers.read();
        let result = catch_faults(|| {
            let written = with_incremental_sync(paths, || write(&self.tree));
            // An operation can fail after it has replaced tables.
            self.tables.refresh();
            written
        });
        drop(writing);
        result.inspect_err(|_| {
            // The other thread takes its table ids from the same counter, so wait until its tables are in use.
            let _exclusive = self.writers.write();
            let Ok(version) = catch_faults(|| Ok(self.tree.current_version())) else { return };
            // If the new version was already made current when the failure occurred, the next start needs these tables.
            let is_version_unchanged = self.is_version_current();
            for table in first..next().unwrap_or(first) {
                if is_version_unchanged && version.iter_tables().all(|used| used.id() != table) {
                    // Ignore errors: the file does not exist, or the next start removes it.
                    let _ = fs::remove_file(table_path(&self.folder, table));
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::lsm::{LsmOptions, LsmTree, library_config};
    use quorate_node::storage::store::{Tree, TreeBatch};
    use quorate_node::types::id::{GroupId, PartitionId};
    use quorate_node::types::row::{RowRange, RowValue};
    use quorate_node::types::version::{Content, Record};

    const OPTIONS: LsmOptions =
        LsmOptions { record_cache_bytes: 1 << 20, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };

    #[test]
    fn snapshot_sees_the_latest_rows_when_there_are_more_versions_than_log_positions() {
        let (folder, alarms) = (tempfile::tempdir().unwrap(), Alarms::default());
        let mut tree = LsmTree::open(folder.path(), &OPTIONS, &alarms).unwrap();
        let backend = tree.backend();
        let range = RowRange::data(GroupId(0), PartitionId(0));
        let value = RowValue::Record(Record::versioned("7.n1.i2.3".parse().unwrap(), Content::Value("v".into())));
        for number in 1..=12 {
            let (position, row) = (LogPosition(number), range.row(format!("key {number:02}").into()));
            tree.apply(TreeBatch { rows: vec![(row, Some(value.clone()))], applied: position, keys_more: 1 }).unwrap();
            assert_eq!(tree.snapshot().scan(range, None, 1 << 20).unwrap().rows.len() as u64, number);
            // Each flush and each compaction creates a version.
            assert!(tree.rotate_memtable());
            backend.flush(MetadataBackup { cut: position, own: tree.metadata_rows() }).unwrap();
            backend.compact(CompactionJob::Level, position);
        }
    }

    #[test]
    fn failed_compaction_deletes_its_output_but_not_that_of_a_concurrent_flush() {
        let (folder, alarms) = (tempfile::tempdir().unwrap(), Alarms::default());
        let tree = library_config(folder.path(), &OPTIONS).open().unwrap();
        tree.insert("key", "value", 1);
        tree.rotate_memtable().expect("the memtable is not empty");
        let blobs = Arc::new(BlobFiles::open(folder.path(), &alarms).unwrap());
        let compactor = Compactor::new(
            TreeParts {
                tree: tree.clone(),
                tables: Arc::new(tree.clone()),
                unflushed: Arc::default(),
                blobs: blobs.clone(),
            },
            folder.path(),
            &alarms,
            SequenceNumberCounter::default(),
            PausePermits::default(),
        );
        let result = compactor.with_cleanup_on_failure(|tree| {
            fs::write(table_path(folder.path(), tree.get_next_table_id()), "partial").unwrap();
            let backup = MetadataBackup { cut: LogPosition(1), own: Vec::new() };
            std::thread::scope(|scope| {
                scope
                    .spawn(|| compactor.flush(backup, 0, BlobWriter::new(&blobs, false, false)).unwrap())
                    .join()
                    .unwrap()
            });
            Err(std::io::Error::from(std::io::ErrorKind::StorageFull).into())
        });
        assert!(result.is_err());
        let files: Vec<_> =
            fs::read_dir(folder.path().join("tables")).unwrap().map(|file| file.unwrap().path()).collect();
        assert_eq!(files, [table_path(folder.path(), tables(&tree)[0])]);
    }

    /// Incremental sync relies on predicting the names of new table files.
    #[test]
    fn next_table_gets_the_next_id() {
        let folder = tempfile::tempdir().unwrap();
        let tree = library_config(folder.path(), &OPTIONS).open().unwrap();
        tree.insert("key", "value", 1);
        tree.rotate_memtable().expect("the memtable is not empty");
        let first = tree.get_next_table_id();
        tree.flush(&tree.get_flush_lock(), 0).unwrap();
        assert!(table_path(folder.path(), first + 1).is_file());
    }
}
