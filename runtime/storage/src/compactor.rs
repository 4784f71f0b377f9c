//! The thread that tends the tree: flushes, compacts, and reads the tables again to see whether they are still whole.
//!
//! A gardener who never pulls out what he does not understand. A flush that finds no room leaves the memtable where it
//! is and is asked for again; a compaction that meets damage leaves its inputs in place, and after that there is none,
//! since merging what is whole around a hole would close it. The scrub reads a little each second, so that damage is
//! known before anybody needs the row; the library keeps a checksum of every table's whole file and never looks at it.
//!
//! State: the tree, and the table that the scrub is reading. What is wrong goes to the board ([`Troubles`]).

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

/// What one step of the scrub reads at most, and how many there are each second.
const SCRUB_BYTES: usize = 1 << 20;
const SCRUB_STEPS: usize = 8;
/// The tables are read again so long after they were all read.
const SCRUB_PAUSE: Duration = Duration::from_secs(30);

/// What the tree's thread does. Of rows numbered below `expired` nobody needs any that a newer one hides.
pub(super) enum TreeJob {
    /// Write what was exchanged; it stands for `cut`, and `own` are the node's own rows then.
    Flush { cut: LogPosition, own: Vec<(Bytes, Bytes)>, expired: SeqNo },
    /// One step of compaction.
    Compact { expired: SeqNo },
    /// Write the ledger alone, before there is anything to flush: who this node is must not hang on the log's files alone.
    Remember { cut: LogPosition, own: Vec<(Bytes, Bytes)> },
    /// Read some more of the tables.
    Scrub,
}

pub(super) enum TreeEnd {
    Flushed(LogPosition),
    /// Nothing was written: the same flush can be asked for again.
    NotFlushed(Fault),
    /// There was something to compact, so there may be more.
    Compacted,
    NothingToCompact,
    Scrubbed,
    /// Whether the ledger was written.
    Remembered(bool),
}

pub(super) struct Tender {
    tree: AnyTree,
    folder: PathBuf,
    troubles: Troubles,
    /// What the tree stands for, and which tables it consists of.
    catalogue: Option<Catalogue>,
    scrub: Scrub,
}

/// How far the reading of the tables has come.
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

    /// Writes the exchanged memtables, the ledger first: a tree may be behind its ledger, since the log has the rest.
    pub(super) fn flush(&mut self, ledger: Ledger, expired: SeqNo) -> Result<(), Fault> {
        ledger.write(&self.folder)?;
        self.without_leftovers(|tree| tree.flush(&tree.get_flush_lock(), expired).map(drop))?;
        self.list_tables(ledger.cut);
        Ok(())
    }

    /// Notes which tables there are now. Where that fails, damage to one of them costs more keys than it had.
    fn list_tables(&mut self, cut: LogPosition) {
        let Ok(now) = Catalogue::of(&self.tree, cut, self.catalogue.as_ref()) else { return };
        if let Err(error) = now.write(&self.folder) {
            debug!("the list of tables cannot be written: {error}");
        }
        self.catalogue = Some(now);
    }

    /// Whether a table of this tree is damaged. What an earlier one has lost is refused row by row and hides nothing.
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
                        let reason = format!("its tables could not be compacted: {fault}");
                        self.troubles.begin(TroubleKind::SpaceLow, &self.folder, None, reason);
                    }
                    FaultKind::Damaged | FaultKind::Refused => self.find_damage(&self.tables(), &fault),
                }
                TreeEnd::NothingToCompact
            }
        }
    }

    /// Does something that writes tables. The library leaves behind what it had written of them when it fails, and on a
    /// full disk that would take the room that comes free.
    fn without_leftovers(&self, write: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>) -> Result<(), Fault> {
        let next = || fenced(|| Ok(self.tree.get_next_table_id()));
        let first = next()?;
        let tables = (first + 1..).map(|table| table_path(&self.folder, table));
        fenced(|| synced_meanwhile(tables, || write(&self.tree))).inspect_err(|_| {
            let Ok(version) = fenced(|| Ok(self.tree.current_version().id())) else { return };
            // Where the failure came after the new version had its name, the next start needs what was written.
            let is_old =
                fs::read(self.folder.join("current")).is_ok_and(|named| named.starts_with(&version.to_le_bytes()));
            for table in first..next().unwrap_or(first) {
                if is_old {
                    // Not there, or it stays until the next start removes it.
                    let _ = fs::remove_file(table_path(&self.folder, table));
                }
            }
        })
    }

    fn tables(&self) -> Vec<TableId> {
        fenced(|| Ok(self.tree.current_version().iter_tables().map(|table| table.id()).collect())).unwrap_or_default()
    }

    /// Something could not be read: names the tables that are not what was written.
    fn find_damage(&self, tables: &[TableId], fault: &Fault) {
        name_damage(&self.tree, &self.folder, tables, fault, &self.troubles);
    }

    /// One step of the scrub.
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

/// Where a table stands.
pub(super) fn table_path(folder: &Path, table: TableId) -> PathBuf {
    folder.join("tables").join(table.to_string())
}

/// The checksum of a whole file.
pub(super) fn checksum_of(path: &Path) -> io::Result<u128> {
    let (mut file, mut sum) = (File::open(path)?, Xxh3::new());
    while !read_some(&mut file, &mut sum, SCRUB_BYTES)? {}
    Ok(sum.digest128())
}

/// Reads a piece of a file into a checksum. True at its end.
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

/// What is wrong with a table whose file was read to this end. A table that was merged into others meanwhile is nobody's
/// concern any more, and a file that cannot be opened just now is not known to be damaged.
fn damage_of(tree: &AnyTree, table: TableId, read: io::Result<u128>) -> Option<String> {
    let checksum = |tree: &AnyTree| {
        tree.current_version().iter_tables().find(|found| found.id() == table).map(|found| found.checksum())
    };
    let written = fenced(|| Ok(checksum(tree))).ok()??;
    match read {
        Ok(sum) if sum == written.into_u128() => None,
        Ok(_) => Some("its checksum does not fit: it is not what was written".to_owned()),
        Err(error) => {
            let fault = Fault::from(error);
            (fault.kind != FaultKind::Passing).then_some(fault.reason)
        }
    }
}

/// A table is not what was written: people hear of it, and the next start will.
fn tell(folder: &Path, table: TableId, reason: String, troubles: &Troubles) {
    troubles.begin(TroubleKind::Damaged, &table_path(folder, table), None, reason);
    table_index::suspect(folder);
}

/// Reads these tables whole and names those that are damaged; if none is, what failed is named by the tree's folder.
/// Tables that are known to be damaged explain the fault without another look.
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

    /// Whoever syncs tables while they are written has to find them.
    #[test]
    fn the_next_table_has_the_next_number() {
        let folder = tempfile::tempdir().unwrap();
        let options =
            LsmOptions { record_cache_bytes: 1 << 20, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
        let tree = library(folder.path(), &options).open().unwrap();
        tree.insert("key", "value", 1);
        tree.rotate_memtable().expect("there is something in it");
        let first = tree.get_next_table_id();
        tree.flush(&tree.get_flush_lock(), 0).unwrap();
        assert!(table_path(folder.path(), first + 1).is_file());
    }
}
