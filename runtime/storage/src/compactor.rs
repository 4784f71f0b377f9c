//! The compactor thread: flushes memtables, compacts the LSM tree, and scrubs tables for corruption.
//!
//! It never discards data after a failure. A flush that runs out of disk space keeps the memtable and is retried. A
//! compaction that hits corruption leaves its inputs in place and stops all further compaction, because merging around
//! a corrupt table would hide the loss.
//!
//! The scrub reads a few megabytes per second, so that corruption is found before a read needs the row. The LSM library
//! stores a whole-file checksum for every table, but never verifies it.
//!
//! State: the tree and the scrub's position. Problems are reported as alarms (`Alarms`).

use quorate_core::types::id::LogPosition;
use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, SeqNo, SequenceNumberCounter, TableId};
use quorate_console::debug;
use xxhash_rust::xxh3::Xxh3;

use crate::alarms::{Alarm, AlarmKind, Alarms};
use crate::fault::{Fault, FaultKind, catch_faults};
use crate::incremental_sync::with_incremental_sync;
use crate::metadata_backup::MetadataBackup;
use crate::table_index::{self, TableIndex};

/// Maximum bytes read per scrub step. `SCRUB_STEPS` steps run each second.
const SCRUB_BYTES: usize = 1 << 20;
const SCRUB_STEPS: usize = 8;
/// Minimum interval between the starts of two scrub passes.
const SCRUB_INTERVAL: Duration = Duration::from_secs(30);

/// A job for the compactor thread. Overwritten rows with a sequence number below `gc_watermark` may be dropped.
pub(super) enum TreeJob {
    /// Flushes the rotated memtables, which cover the log up to `position`. `metadata_rows` are the node's own rows at
    /// that position.
    Flush { position: LogPosition, metadata_rows: Vec<(Bytes, Bytes)>, gc_watermark: SeqNo },
    /// Runs one compaction step.
    Compact { gc_watermark: SeqNo },
    /// Writes only the metadata backup, before there is anything to flush, so that the node's identity does not depend
    /// on the log alone.
    BackUpMetadata { position: LogPosition, metadata_rows: Vec<(Bytes, Bytes)> },
    /// Continues the scrub.
    Scrub,
}

pub(super) enum TreeJobResult {
    Flushed(LogPosition),
    /// Nothing was written, so the same flush can be retried.
    FlushFailed(Fault),
    /// A compaction ran, so more may be due.
    Compacted,
    NothingToCompact,
    Scrubbed,
    /// Whether the metadata backup was written.
    MetadataBackedUp(bool),
}

pub(super) struct Compactor {
    tree: AnyTree,
    folder: PathBuf,
    alarms: Alarms,
    /// The table index: the tree's flushed position and its tables.
    table_index: Option<TableIndex>,
    scrub: Scrub,
    version_counter: SequenceNumberCounter,
}

/// The progress of the scrub.
#[derive(Default)]
struct Scrub {
    current: Option<TableScan>,
    pending: VecDeque<TableId>,
    pass_started_at: Option<Instant>,
}

struct TableScan {
    table: TableId,
    file: File,
    hasher: Xxh3,
}

impl Compactor {
    pub(super) fn new(tree: AnyTree, folder: &Path, alarms: &Alarms) -> Self {
        Self {
            tree,
            folder: folder.to_owned(),
            alarms: alarms.clone(),
            table_index: TableIndex::read(folder),
            scrub: Scrub::default(),
            version_counter: SequenceNumberCounter::default(),
        }
    }

    /// Sets the counter that numbers the tree's versions. Required if snapshots of the tree are read.
    pub(super) fn with_version_counter(self, version_counter: SequenceNumberCounter) -> Self {
        Self { version_counter, ..self }
    }

    pub(super) fn run_job(&mut self, job: TreeJob) -> TreeJobResult {
        match job {
            TreeJob::Flush { position, metadata_rows, gc_watermark } => {
                match self.flush(MetadataBackup { cut: position, own: metadata_rows }, gc_watermark) {
                    Ok(()) => TreeJobResult::Flushed(position),
                    Err(fault) => TreeJobResult::FlushFailed(fault),
                }
            }
            TreeJob::Compact { gc_watermark } => self.compact(gc_watermark),
            TreeJob::BackUpMetadata { position, metadata_rows } => TreeJobResult::MetadataBackedUp(
                MetadataBackup { cut: position, own: metadata_rows }.write(&self.folder).is_ok(),
            ),
            TreeJob::Scrub => {
                (0..SCRUB_STEPS).for_each(|_| self.scrub_step());
                TreeJobResult::Scrubbed
            }
        }
    }

    /// Flushes the rotated memtables. The metadata backup is written first: the tree may lag behind it, because the log
    /// has the rest.
    pub(super) fn flush(&mut self, backup: MetadataBackup, gc_watermark: SeqNo) -> Result<(), Fault> {
        backup.write(&self.folder)?;
        self.with_cleanup_on_failure(|tree| tree.flush(&tree.get_flush_lock(), gc_watermark).map(drop))?;
        self.update_table_index(backup.cut);
        Ok(())
    }

    /// Updates the table index. If that fails, corruption of one table makes more keys unavailable than the table held.
    fn update_table_index(&mut self, position: LogPosition) {
        let Ok(index) = TableIndex::build(&self.tree, position, self.table_index.as_ref()) else { return };
        if let Err(error) = index.write(&self.folder) {
            debug!("could not write the table index: {error}");
        }
        self.table_index = Some(index);
    }

    /// Returns whether a table of this tree is corrupt. Losses from an earlier tree do not count: reads of those rows
    /// are rejected individually, so compaction cannot hide them.
    fn is_damaged(&self) -> bool {
        let is_in_this_tree = |alarm: &Alarm| alarm.kind == AlarmKind::Damaged && alarm.path.starts_with(&self.folder);
        self.alarms.active().iter().any(is_in_this_tree)
    }

    fn compact(&mut self, gc_watermark: SeqNo) -> TreeJobResult {
        if self.is_damaged() {
            return TreeJobResult::NothingToCompact;
        }
        let version = |tree: &AnyTree| catch_faults(|| Ok(tree.current_version().id())).ok();
        let before = version(&self.tree);
        let strategy = Arc::new(lsm_tree::compaction::Leveled::default());
        match self.with_cleanup_on_failure(|tree| tree.compact(strategy, gc_watermark)) {
            Ok(()) if version(&self.tree) != before => {
                self.update_table_index(self.table_index.as_ref().map_or(LogPosition::ZERO, |before| before.cut));
                TreeJobResult::Compacted
            }
            Ok(()) => TreeJobResult::NothingToCompact,
            Err(fault) => {
                match fault.kind {
                    FaultKind::Passing => {
                        let reason = format!("compaction failed: {fault}");
                        self.alarms.raise(AlarmKind::SpaceLow, &self.folder, None, reason);
                    }
                    FaultKind::Damaged | FaultKind::Refused => self.find_corrupt_tables(&self.tables(), &fault),
                }
                TreeJobResult::NothingToCompact
            }
        }
    }

    /// Runs an operation that writes tables, and deletes its partial output if it fails. The library leaves those files
    /// behind, and on a full disk they would use up any space that becomes free.
    fn with_cleanup_on_failure(&self, write: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>) -> Result<(), Fault> {
        // A snapshot reads the newest version whose number is below its log position. The two are unrelated, so give
        // every version the number 0: otherwise the counter could pass the position, and a scan would miss rows.
        self.version_counter.set(0);
        let next = || catch_faults(|| Ok(self.tree.get_next_table_id()));
        let first = next()?;
        let tables = (first + 1..).map(|table| table_path(&self.folder, table));
        catch_faults(|| with_incremental_sync(tables, || write(&self.tree))).inspect_err(|_| {
            let Ok(version) = catch_faults(|| Ok(self.tree.current_version().id())) else { return };
            // If the new version was already made current when the failure occurred, the next start needs these tables.
            let is_version_unchanged = fs::read(self.folder.join("current"))
                .is_ok_and(|current_file| current_file.starts_with(&version.to_le_bytes()));
            for table in first..next().unwrap_or(first) {
                if is_version_unchanged {
                    // Ignore errors: the file does not exist, or the next start removes it.
                    let _ = fs::remove_file(table_path(&self.folder, table));
                }
            }
        })
    }

    fn tables(&self) -> Vec<TableId> {
        catch_faults(|| Ok(self.tree.current_version().iter_tables().map(|table| table.id()).collect()))
            .unwrap_or_default()
    }

    /// After a read failure, raises an alarm for each of `tables` that is corrupt.
    fn find_corrupt_tables(&self, tables: &[TableId], fault: &Fault) {
        report_corruption(&self.tree, &self.folder, tables, fault, &self.alarms);
    }

    /// Runs one scrub step.
    fn scrub_step(&mut self) {
        if self.scrub.current.is_none() {
            if self.scrub.pending.is_empty() {
                if self.scrub.pass_started_at.is_some_and(|started| started.elapsed() < SCRUB_INTERVAL) {
                    return;
                }
                self.scrub.pass_started_at = Some(Instant::now());
                self.scrub.pending = self.tables().into();
            }
            let Some(table) = self.scrub.pending.pop_front() else { return };
            match File::open(table_path(&self.folder, table)) {
                Ok(file) => self.scrub.current = Some(TableScan { table, file, hasher: Xxh3::new() }),
                Err(error) => return self.check_table(table, Err(error)),
            }
        }
        let Some(scan) = &mut self.scrub.current else { return };
        match hash_chunk(&mut scan.file, &mut scan.hasher, SCRUB_BYTES) {
            Ok(false) => {}
            Ok(true) => {
                let (table, sum) = (scan.table, scan.hasher.digest128());
                self.scrub.current = None;
                self.check_table(table, Ok(sum));
            }
            Err(error) => {
                let table = scan.table;
                self.scrub.current = None;
                self.check_table(table, Err(error));
            }
        }
    }

    fn check_table(&self, table: TableId, read: io::Result<u128>) {
        if let Some(reason) = corruption_reason(&self.tree, table, read) {
            report_corrupt_table(&self.folder, table, reason, &self.alarms);
        }
    }
}

/// Returns the path of a table file.
pub(super) fn table_path(folder: &Path, table: TableId) -> PathBuf {
    folder.join("tables").join(table.to_string())
}

/// Computes the checksum of a whole file.
pub(super) fn checksum_of(path: &Path) -> io::Result<u128> {
    let (mut file, mut sum) = (File::open(path)?, Xxh3::new());
    while !hash_chunk(&mut file, &mut sum, SCRUB_BYTES)? {}
    Ok(sum.digest128())
}

/// Feeds the next `bytes` of a file into a checksum. Returns true at end of file.
fn hash_chunk(file: &mut File, sum: &mut Xxh3, bytes: usize) -> io::Result<bool> {
    let mut buffer = vec![0; bytes.min(1 << 20)];
    for _ in 0..bytes.div_ceil(buffer.len()) {
        match file.read(&mut buffer)? {
            0 => return Ok(true),
            count => sum.update(&buffer[..count]),
        }
    }
    Ok(false)
}

/// Returns why a table is corrupt, given the result of checksumming its file. Returns `None` if it is intact, has since
/// been compacted away, or failed only with a transient error.
fn corruption_reason(tree: &AnyTree, table: TableId, read: io::Result<u128>) -> Option<String> {
    let checksum = |tree: &AnyTree| {
        tree.current_version().iter_tables().find(|found| found.id() == table).map(|found| found.checksum())
    };
    let expected_checksum = catch_faults(|| Ok(checksum(tree))).ok()??;
    match read {
        Ok(sum) if sum == expected_checksum.into_u128() => None,
        Ok(_) => Some("checksum mismatch: the file has changed since it was written".to_owned()),
        Err(error) => {
            let fault = Fault::from(error);
            (fault.kind != FaultKind::Passing).then_some(fault.reason)
        }
    }
}

/// Raises an alarm for a corrupt table, and marks the tree as suspect for the next start.
fn report_corrupt_table(folder: &Path, table: TableId, reason: String, alarms: &Alarms) {
    alarms.raise(AlarmKind::Damaged, &table_path(folder, table), None, reason);
    table_index::mark_corrupt(folder);
}

/// Checksums `tables` and raises an alarm for each corrupt one. If none is corrupt, reports `fault` against the tree's
/// directory. Does nothing if an existing alarm already explains the fault.
pub(super) fn report_corruption(tree: &AnyTree, folder: &Path, tables: &[TableId], fault: &Fault, alarms: &Alarms) {
    let known: BTreeSet<PathBuf> = alarms.active().into_iter().map(|alarm| alarm.path).collect();
    if known.contains(folder) || tables.iter().any(|table| known.contains(&table_path(folder, *table))) {
        return;
    }
    let mut found_corrupt_table = false;
    for &table in tables {
        let path = table_path(folder, table);
        if let Some(reason) = corruption_reason(tree, table, checksum_of(&path)) {
            report_corrupt_table(folder, table, reason, alarms);
            found_corrupt_table = true;
        }
    }
    if !found_corrupt_table {
        alarms.raise(AlarmKind::Damaged, folder, None, fault.reason.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lsm::{LsmOptions, LsmTree, library_config};
    use quorate_core::storage::store::{Tree, TreeBatch};
    use quorate_core::types::id::{GroupId, PartitionId};
    use quorate_core::types::row::{RowRange, RowValue};
    use quorate_core::types::version::{Content, Record};

    const OPTIONS: LsmOptions =
        LsmOptions { record_cache_bytes: 1 << 20, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };

    #[test]
    fn snapshot_sees_the_latest_rows_when_there_are_more_versions_than_log_positions() {
        let (folder, alarms) = (tempfile::tempdir().unwrap(), Alarms::default());
        let mut tree = LsmTree::open(folder.path(), &OPTIONS, &alarms).unwrap();
        let mut compactor =
            Compactor::new(tree.inner(), folder.path(), &alarms).with_version_counter(tree.version_counter());
        let range = RowRange::data(GroupId(0), PartitionId(0));
        let value = RowValue::Record(Record::versioned("7.n1.i2.3".parse().unwrap(), Content::Value("v".into())));
        for number in 1..=12 {
            let (position, row) = (LogPosition(number), range.row(format!("key {number:02}").into()));
            tree.apply(TreeBatch { rows: vec![(row, Some(value.clone()))], applied: position, keys_more: 1 }).unwrap();
            assert_eq!(tree.snapshot().scan(range, None, 1 << 20).unwrap().rows.len() as u64, number);
            // Each flush and each compaction creates a version.
            assert!(tree.rotate_memtable());
            compactor.run_job(TreeJob::Flush { position, metadata_rows: tree.metadata_rows(), gc_watermark: 0 });
            compactor.run_job(TreeJob::Compact { gc_watermark: 0 });
        }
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
