//! The scrub: verifies the checksums of the LSM tree's tables and blob files in the background, and finds the corrupt
//! table after a failed read.
//!
//! It reads a few megabytes per second, so that corruption is found before a read needs the row. The LSM library stores a
//! whole-file checksum for every table, but never verifies it.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use lsm_tree::{AbstractTree, AnyTree, TableId};
use xxhash_rust::xxh3::Xxh3;

use super::blobs::BlobScrub;
use super::direct_io;
use crate::alarms::{AlarmKind, Alarms};
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::table_index;

/// Maximum bytes read per scrub step. `SCRUB_STEPS` steps run each second.
const SCRUB_BYTES: usize = 1 << 20;
const SCRUB_STEPS: usize = SCRUB_BYTES_PER_SECOND / SCRUB_BYTES;
pub(crate) const SCRUB_BYTES_PER_SECOND: usize = 8 << 20;
/// Minimum interval between the starts of two scrub passes.
pub(crate) const SCRUB_INTERVAL: Duration = Duration::from_secs(30);

/// The progress of the scrub.
pub(crate) struct Scrub {
    tree: AnyTree,
    folder: PathBuf,
    alarms: Alarms,
    current: Option<TableScan>,
    pending: VecDeque<TableId>,
    blobs: BlobScrub,
    pass_started_at: Option<Instant>,
}

struct TableScan {
    table: TableId,
    file: File,
    offset: u64,
    hasher: Xxh3,
}

impl Scrub {
    pub(crate) fn new(tree: AnyTree, blobs: BlobScrub, folder: &Path, alarms: &Alarms) -> Self {
        let (folder, alarms) = (folder.to_owned(), alarms.clone());
        Self { tree, folder, alarms, current: None, pending: VecDeque::new(), blobs, pass_started_at: None }
    }

    /// Does one second's share of the work.
    pub(crate) fn advance(&mut self) {
        (0..SCRUB_STEPS).for_each(|_| self.step());
    }

    /// Runs one scrub step.
    fn step(&mut self) {
        if self.current.is_none() {
            if self.pending.is_empty() {
                if self.blobs.step(SCRUB_BYTES)
                    || self.pass_started_at.is_some_and(|started| started.elapsed() < SCRUB_INTERVAL)
                {
                    return;
                }
                self.pass_started_at = Some(Instant::now());
                self.pending = tables(&self.tree).into();
                self.blobs.begin_pass();
            }
            let Some(table) = self.pending.pop_front() else { return };
            match direct_io::open(&table_path(&self.folder, table)) {
                Ok(file) => self.current = Some(TableScan { table, file, offset: 0, hasher: Xxh3::new() }),
                Err(error) => return self.check_table(table, Err(error)),
            }
        }
        let Some(scan) = &mut self.current else { return };
        match hash_chunk(&scan.file, &mut scan.offset, &mut scan.hasher) {
            Ok(false) => {}
            Ok(true) => {
                let (table, sum) = (scan.table, scan.hasher.digest128());
                self.current = None;
                self.check_table(table, Ok(sum));
            }
            Err(error) => {
                let table = scan.table;
                self.current = None;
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

/// Returns the tables of the tree's current version.
pub(crate) fn tables(tree: &AnyTree) -> Vec<TableId> {
    catch_faults(|| Ok(tree.current_version().iter_tables().map(|table| table.id()).collect())).unwrap_or_default()
}

/// Returns the path of a table file.
pub(crate) fn table_path(folder: &Path, table: TableId) -> PathBuf {
    folder.join("tables").join(table.to_string())
}

/// Computes the checksum of a whole file.
pub(crate) fn checksum_of(path: &Path) -> io::Result<u128> {
    let (file, mut offset, mut sum) = (direct_io::open(path)?, 0, Xxh3::new());
    while !hash_chunk(&file, &mut offset, &mut sum)? {}
    Ok(sum.digest128())
}

/// Feeds the [`SCRUB_BYTES`] at `offset` into a checksum, and advances the offset. Returns true at end of file.
fn hash_chunk(file: &File, offset: &mut u64, sum: &mut Xxh3) -> io::Result<bool> {
    let chunk = direct_io::read(file, *offset, SCRUB_BYTES)?;
    sum.update(&chunk);
    *offset += chunk.len() as u64;
    Ok(chunk.len() < SCRUB_BYTES)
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
pub(crate) fn report_corruption(tree: &AnyTree, folder: &Path, tables: &[TableId], fault: &Fault, alarms: &Alarms) {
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

    #[test]
    fn checksum_covers_a_file_of_any_length() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for length in [0, 1, direct_io::ALIGNMENT, SCRUB_BYTES, SCRUB_BYTES + 1] {
            let contents: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            std::fs::write(&file, &contents).unwrap();
            assert_eq!(checksum_of(file.path()).unwrap(), xxhash_rust::xxh3::xxh3_128(&contents), "{length}");
        }
    }
}
