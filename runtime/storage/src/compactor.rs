//! The compactor thread: flushes memtables, compacts the LSM tree, and scrubs tables for corruption.
//!
//! It never discards data after a failure. A flush that runs out of disk space keeps the memtable and is retried. A
//! compaction that hits corruption leaves its inputs in place and stops all further compaction, because merging around
//! a corrupt table would hide the loss.
//!
//! The scrub reads a few megabytes per second, so that corruption is found before a read needs the row. The LSM library
//! stores a whole-file checksum for every table, but never verifies it.
//!
//! State: the tree and the scrub's position. Problems are reported as alarms (`Troubles`).

use quorate_core::types::id::LogPosition;
use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, SeqNo, TableId};
use quorate_console::debug;
use xxhash_rust::xxh3::Xxh3;

use crate::alarms::{Trouble, TroubleKind, Troubles};
use crate::fault::{Fault, FaultKind, fenced};
use crate::incremental_sync::synced_meanwhile;
use crate::metadata_backup::Ledger;
use crate::table_index::{self, Catalogue};

/// Maximum bytes read per scrub step. `SCRUB_STEPS` steps run each second.
const SCRUB_BYTES: usize = 1 << 20;
const SCRUB_STEPS: usize = 8;
/// Minimum interval between the starts of two scrub passes.
const SCRUB_PAUSE: Duration = Duration::from_secs(30);

/// A job for the compactor thread. Overwritten rows with a sequence number below `gc_watermark` may be dropped.
pub(super) enum TreeJob {
    /// Flushes the rotated memtables, which cover the log up to `position`. `metadata_rows` are the node's own rows at
    /// that position.
    Flush { cut: LogPosition, own: Vec<(Bytes, Bytes)>, expired: SeqNo },
    /// Runs one compaction step.
    Compact { expired: SeqNo },
    /// Writes only the metadata backup, before there is anything to flush, so that the node's identity does not depend
    /// on the log alone.
    Remember { cut: LogPosition, own: Vec<(Bytes, Bytes)> },
    /// Continues the scrub.
    Scrub,
}

pub(super) enum TreeEnd {
    Flushed(LogPosition),
    /// Nothing was written, so the same flush can be retried.
    NotFlushed(Fault),
    /// A compaction ran, so more may be due.
    Compacted,
    NothingToCompact,
    Scrubbed,
    /// Whether the metadata backup was written.
    Remembered(bool),
}

pub(super) struct Tender {
    tree: AnyTree,
    folder: PathBuf,
    troubles: Troubles,
    /// The table index: the tree's flushed position and its tables.
    catalogue: Option<Catalogue>,
    scrub: Scrub,
}

/// The progress of the scrub.
#[derive(Default)]
struct Scrub {
    open: Option<Reading>,
    waiting: VecDeque<TableId>,
    ended: Option<Instant>,
}

struct Reading {
    table: TableId,
    file: File,
    sum: Xxh3,
}

impl Tender {
    pub(super) fn new(tree: AnyTree, folder: &Path, troubles: &Troubles) -> Self {
        Self {
            tree,
            folder: folder.to_owned(),
            troubles: troubles.clone(),
            catalogue: Catalogue::read(folder),
            scrub: Scrub::default(),
        }
    }

    pub(super) fn work(&mut self, job: TreeJob) -> TreeEnd {
        match job {
            TreeJob::Flush { cut, own, expired } => match self.flush(Ledger { cut, own }, expired) {
                Ok(()) => TreeEnd::Flushed(cut),
                Err(fault) => TreeEnd::NotFlushed(fault),
            },
            TreeJob::Compact { expired } => self.compact(expired),
            TreeJob::Remember { cut, own } => TreeEnd::Remembered(Ledger { cut, own }.write(&self.folder).is_ok()),
            TreeJob::Scrub => {
                (0..SCRUB_STEPS).for_each(|_| self.read_on());
                TreeEnd::Scrubbed
            }
        }
    }

    /// Flushes the rotated memtables. The metadata backup is written first: the tree may lag behind it, because the log
    /// has the rest.
    pub(super) fn flush(&mut self, ledger: Ledger, expired: SeqNo) -> Result<(), Fault> {
        ledger.write(&self.folder)?;
        self.without_leftovers(|tree| tree.flush(&tree.get_flush_lock(), expired).map(drop))?;
        self.list_tables(ledger.cut);
        Ok(())
    }

    /// Updates the table index. If that fails, corruption of one table makes more keys unavailable than the table held.
    fn list_tables(&mut self, cut: LogPosition) {
        let Ok(now) = Catalogue::of(&self.tree, cut, self.catalogue.as_ref()) else { return };
        if let Err(error) = now.write(&self.folder) {
            debug!("could not write the table index: {error}");
        }
        self.catalogue = Some(now);
    }

    /// Returns whether a table of this tree is corrupt. Losses from an earlier tree do not count: reads of those rows
    /// are rejected individually, so compaction cannot hide them.
    fn is_damaged(&self) -> bool {
        let is_here =
            |trouble: &Trouble| trouble.kind == TroubleKind::Damaged && trouble.path.starts_with(&self.folder);
        self.troubles.now().iter().any(is_here)
    }

    fn compact(&mut self, expired: SeqNo) -> TreeEnd {
        if self.is_damaged() {
            return TreeEnd::NothingToCompact;
        }
        let version = |tree: &AnyTree| fenced(|| Ok(tree.current_version().id())).ok();
        let before = version(&self.tree);
        let strategy = Arc::new(lsm_tree::compaction::Leveled::default());
        match self.without_leftovers(|tree| tree.compact(strategy, expired)) {
            Ok(()) if version(&self.tree) != before => {
                self.list_tables(self.catalogue.as_ref().map_or(LogPosition::ZERO, |before| before.cut));
                TreeEnd::Compacted
            }
            Ok(()) => TreeEnd::NothingToCompact,
            Err(fault) => {
                match fault.kind {
                    FaultKind::Passing => {
                        let reason = format!("compaction failed: {fault}");
                        self.troubles.begin(TroubleKind::SpaceLow, &self.folder, None, reason);
                    }
                    FaultKind::Damaged | FaultKind::Refused => self.find_damage(&self.tables(), &fault),
                }
                TreeEnd::NothingToCompact
            }
        }
    }

    /// Runs an operation that writes tables, and deletes its partial output if it fails. The library leaves those files
    /// behind, and on a full disk they would use up any space that becomes free.
    fn without_leftovers(&self, write: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>) -> Result<(), Fault> {
        let next = || fenced(|| Ok(self.tree.get_next_table_id()));
        let first = next()?;
        let tables = (first + 1..).map(|table| table_path(&self.folder, table));
        fenced(|| synced_meanwhile(tables, || write(&self.tree))).inspect_err(|_| {
            let Ok(version) = fenced(|| Ok(self.tree.current_version().id())) else { return };
            // If the new version was already made current when the failure occurred, the next start needs these tables.
            let is_old =
                fs::read(self.folder.join("current")).is_ok_and(|named| named.starts_with(&version.to_le_bytes()));
            for table in first..next().unwrap_or(first) {
                if is_old {
                    // Ignore errors: the file does not exist, or the next start removes it.
                    let _ = fs::remove_file(table_path(&self.folder, table));
                }
            }
        })
    }

    fn tables(&self) -> Vec<TableId> {
        fenced(|| Ok(self.tree.current_version().iter_tables().map(|table| table.id()).collect())).unwrap_or_default()
    }

    /// After a read failure, raises an alarm for each of `tables` that is corrupt.
    fn find_damage(&self, tables: &[TableId], fault: &Fault) {
        name_damage(&self.tree, &self.folder, tables, fault, &self.troubles);
    }

    /// Runs one scrub step.
    fn read_on(&mut self) {
        if self.scrub.open.is_none() {
            if self.scrub.waiting.is_empty() {
                if self.scrub.ended.is_some_and(|ended| ended.elapsed() < SCRUB_PAUSE) {
                    return;
                }
                self.scrub.ended = Some(Instant::now());
                self.scrub.waiting = self.tables().into();
            }
            let Some(table) = self.scrub.waiting.pop_front() else { return };
            match File::open(table_path(&self.folder, table)) {
                Ok(file) => self.scrub.open = Some(Reading { table, file, sum: Xxh3::new() }),
                Err(error) => return self.judge(table, Err(error)),
            }
        }
        let Some(reading) = &mut self.scrub.open else { return };
        match read_some(&mut reading.file, &mut reading.sum, SCRUB_BYTES) {
            Ok(false) => {}
            Ok(true) => {
                let (table, sum) = (reading.table, reading.sum.digest128());
                self.scrub.open = None;
                self.judge(table, Ok(sum));
            }
            Err(error) => {
                let table = reading.table;
                self.scrub.open = None;
                self.judge(table, Err(error));
            }
        }
    }

    fn judge(&self, table: TableId, read: io::Result<u128>) {
        if let Some(reason) = damage_of(&self.tree, table, read) {
            tell(&self.folder, table, reason, &self.troubles);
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
    while !read_some(&mut file, &mut sum, SCRUB_BYTES)? {}
    Ok(sum.digest128())
}

/// Feeds the next `bytes` of a file into a checksum. Returns true at end of file.
fn read_some(file: &mut File, sum: &mut Xxh3, bytes: usize) -> io::Result<bool> {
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
fn damage_of(tree: &AnyTree, table: TableId, read: io::Result<u128>) -> Option<String> {
    let checksum = |tree: &AnyTree| {
        tree.current_version().iter_tables().find(|found| found.id() == table).map(|found| found.checksum())
    };
    let written = fenced(|| Ok(checksum(tree))).ok()??;
    match read {
        Ok(sum) if sum == written.into_u128() => None,
        Ok(_) => Some("checksum mismatch: the file has changed since it was written".to_owned()),
        Err(error) => {
            let fault = Fault::from(error);
            (fault.kind != FaultKind::Passing).then_some(fault.reason)
        }
    }
}

/// Raises an alarm for a corrupt table, and marks the tree as suspect for the next start.
fn tell(folder: &Path, table: TableId, reason: String, troubles: &Troubles) {
    troubles.begin(TroubleKind::Damaged, &table_path(folder, table), None, reason);
    table_index::suspect(folder);
}

/// Checksums `tables` and raises an alarm for each corrupt one. If none is corrupt, reports `fault` against the tree's
/// directory. Does nothing if an existing alarm already explains the fault.
pub(super) fn name_damage(tree: &AnyTree, folder: &Path, tables: &[TableId], fault: &Fault, troubles: &Troubles) {
    let known: BTreeSet<PathBuf> = troubles.now().into_iter().map(|trouble| trouble.path).collect();
    if known.contains(folder) || tables.iter().any(|table| known.contains(&table_path(folder, *table))) {
        return;
    }
    let mut is_named = false;
    for &table in tables {
        let path = table_path(folder, table);
        if let Some(reason) = damage_of(tree, table, checksum_of(&path)) {
            tell(folder, table, reason, troubles);
            is_named = true;
        }
    }
    if !is_named {
        troubles.begin(TroubleKind::Damaged, folder, None, fault.reason.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lsm::{LsmOptions, library};

    /// Incremental sync relies on predicting the names of new table files.
    #[test]
    fn the_next_table_has_the_next_number() {
        let folder = tempfile::tempdir().unwrap();
        let options =
            LsmOptions { record_cache_bytes: 1 << 20, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
        let tree = library(folder.path(), &options).open().unwrap();
        tree.insert("key", "value", 1);
        tree.rotate_memtable().expect("the memtable is not empty");
        let first = tree.get_next_table_id();
        tree.flush(&tree.get_flush_lock(), 0).unwrap();
        assert!(table_path(folder.path(), first + 1).is_file());
    }
}
