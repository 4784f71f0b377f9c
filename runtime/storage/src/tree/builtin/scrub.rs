//! The scrub: verifies the checksums of the LSM tree's tables and blob files in the background, and finds the corrupt
//! table after a failed read.
//!
//! It reads a few megabytes per second, so that corruption is found before a read needs the row. The LSM library stores a
//! whole-file checksum for every table, but never verifies it.
//!
//! A pass takes the files in the order of their numbers. Until the next one is due, it also verifies each new file once.
//!
//! A table gets an alarm only if a second read fails too, because an intact file can fail once, as on a network disk.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lsm_tree::TableId;
use serde::{Deserialize, Serialize};
use tracing::warn;
use xxhash_rust::xxh3::Xxh3;

use super::blobs::BlobScrub;
use super::direct_io;
use super::file_checksum::{SCRUB_BYTES, checksum_of, hash_chunk};
use super::levels::Levels;
use super::table::Table;
use super::tables::{LiveTables, table_path};
use crate::alarms::{AlarmKind, Alarms};
use crate::tree::fault::{Fault, FaultKind, catch_faults};
use crate::tree::scrub_pass::{BYTES_PER_SECOND, ScrubPass};
use crate::tree::table_index;

/// The steps that run each second.
const SCRUB_STEPS: usize = BYTES_PER_SECOND / SCRUB_BYTES;

/// The progress of the scrub.
pub(crate) struct Scrub {
    tree: Arc<LiveTables>,
    folder: PathBuf,
    alarms: Alarms,
    current: Option<TableScan>,
    pub(super) blobs: BlobScrub,
    pass: ScrubPass<Position>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Position {
    tables: Cursor,
    blob_files: Cursor,
}

/// The progress through files whose numbers rise with time.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Cursor {
    next: u64,
    /// The files from this number on are newer than the pass.
    end: u64,
}

impl Position {
    fn start(tree: &LiveTables, blobs: &BlobScrub) -> Self {
        let cursor = |files: Vec<u64>| Cursor { next: 0, end: files.into_iter().max().map_or(0, |last| last + 1) };
        Self { tables: cursor(tables(tree)), blob_files: cursor(blobs.files()) }
    }
}

impl Cursor {
    /// Returns the next of these files, and whether it is newer than the pass.
    fn next_of(self, files: Vec<u64>) -> Option<(u64, bool)> {
        files.into_iter().filter(|number| *number >= self.next).min().map(|number| (number, number >= self.end))
    }
}

struct TableScan {
    table: TableId,
    file: File,
    offset: u64,
    hasher: Xxh3,
}

impl Scrub {
    pub(crate) fn new(tree: Arc<LiveTables>, blobs: BlobScrub, folder: &Path, alarms: &Alarms) -> Self {
        let pass = ScrubPass::resume(folder, b"QSCRUBL1", Position::start(&tree, &blobs));
        Self { tree, folder: folder.to_owned(), alarms: alarms.clone(), current: None, blobs, pass }
    }

    /// Does one second's share of the work.
    pub(crate) fn advance(&mut self, interval: Duration, tree_bytes: u64) {
        if self.next_files().iter().flatten().all(|(_, is_new)| *is_new) {
            self.pass.restart_if_due(interval, || Position::start(&self.tree, &self.blobs));
        }

        for _ in 0..SCRUB_STEPS {
            // Compactions can write tables faster than they are verified, so new ones come last.
            match self.next_files() {
                [Some((table, false)), _] | [Some((table, true)), None] => self.step_table(table),
                [_, Some((file, _))] => {
                    self.pass.position.blob_files.next = file + u64::from(self.blobs.step(file, SCRUB_BYTES))
                }
                [None, None] => {
                    // The table that was being verified may have been replaced, and its file must not stay open.
                    self.current = None;
                    break;
                }
            }
        }
        self.pass.save(tree_bytes, &self.alarms);
    }

    /// Returns the next table and the next blob file.
    fn next_files(&self) -> [Option<(u64, bool)>; 2] {
        let position = &self.pass.position;
        [position.tables.next_of(tables(&self.tree)), position.blob_files.next_of(self.blobs.files())]
    }

    fn step_table(&mut self, table: TableId) {
        if let Some(checksum) = self.hash_next_chunk(table).transpose() {
            self.check_table(table, checksum);
            self.pass.position.tables.next = table + 1;
        }
    }

    /// Returns the checksum of a table once all of it has been read.
    fn hash_next_chunk(&mut self, table: TableId) -> io::Result<Option<u128>> {
        let mut scan = match self.current.take().filter(|scan| scan.table == table) {
            Some(scan) => scan,
            None => TableScan {
                table,
                file: direct_io::open(&table_path(&self.folder, table))?,
                offset: 0,
                hasher: Xxh3::new(),
            },
        };
        if hash_chunk(&scan.file, &mut scan.offset, &mut scan.hasher)? {
            return Ok(Some(scan.hasher.digest128()));
        }
        self.current = Some(scan);
        Ok(None)
    }

    fn check_table(&self, table: TableId, read: io::Result<u128>) {
        // It may have been replaced meanwhile.
        if let Some((_, table)) = self.tree.current().table(table)
            && read.ok() != Some(table.checksum())
        {
            report_if_corrupt(table, &self.folder, &self.alarms);
        }
    }
}

fn tables(tree: &LiveTables) -> Vec<TableId> {
    tree.current().tables().map(|(_, table)| table.id()).collect()
}

/// Verifies a table's checksum, and returns whether it has raised an alarm.
pub(super) fn report_if_corrupt(table: &Table, folder: &Path, alarms: &Alarms) -> bool {
    let fault = match checksum_of(&table.path) {
        Ok(sum) if sum == table.checksum() => return false,
        Ok(_) => Fault::damaged("checksum mismatch: the file has changed since it was written"),
        Err(error) => error.into(),
    };
    report(table, fault, folder, alarms)
}

/// Verifies all tables of a tree that is marked as suspect. The mark stays only if one is corrupt.
pub(super) fn report_corrupt_tables(levels: &Levels, folder: &Path, alarms: &Alarms) {
    if levels.tables().filter(|(_, table)| report_if_corrupt(table, folder, alarms)).count() == 0 {
        table_index::clear_corruption_marker(folder);
    }
}

/// Reads the blocks again whose reads have failed, and raises an alarm for each table in which that fails too. Returns
/// whether it has raised one.
pub(super) fn report_failed_reads<'a>(tables: impl Iterator<Item = &'a Table>, folder: &Path, alarms: &Alarms) -> bool {
    let mut is_raised = false;
    for table in tables {
        // A bad sector can take seconds to fail, so known damage is not read again.
        let Some((block, kind)) = table.take_failed_block().filter(|_| !has_alarm(table, alarms)) else { continue };
        match catch_faults(|| table.read_block(block, kind)) {
            Ok(_) => warn!(
                ev = "disk.error",
                "a read of {} at byte {} failed once, and the data is intact; check the disk if this recurs",
                table.path.display(),
                *block.offset()
            ),
            Err(fault) => is_raised |= report(table, fault, folder, alarms),
        }
    }
    is_raised
}

/// Returns the tables that have an alarm, each with the number of its run.
pub(super) fn corrupt_tables<'a>(levels: &'a Levels, alarms: &Alarms) -> Vec<(usize, &'a Table)> {
    levels.tables().filter(|(_, table)| has_alarm(table, alarms)).collect()
}

pub(super) fn has_alarm(table: &Table, alarms: &Alarms) -> bool {
    alarms.has_at(AlarmKind::Damaged, &table.path)
}

/// Raises an alarm for a table, which its replacement clears, and marks the tree as suspect for the next start. A lack of
/// resources does not count.
fn report(table: &Table, fault: Fault, folder: &Path, alarms: &Alarms) -> bool {
    if fault.kind == FaultKind::Passing {
        return false;
    }
    table_index::mark_corrupt(folder);
    // A replacement during the verification has found no alarm to clear.
    if alarms.raise(AlarmKind::Damaged, &table.path, None, fault.reason) && table.is_replaced() {
        alarms.clear_at(AlarmKind::Damaged, &table.path);
    }
    true
}
