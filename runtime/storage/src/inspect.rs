//! Read-only inspection of a data directory: determines what startup would find there.
//!
//! It opens the tree and replays the WAL through read-only views, and keeps only the node's own metadata rows. Like
//! startup, it does not read the tables' data blocks, so it does not detect corruption inside them.

use std::path::Path;

use bytes::Bytes;
use quorate_core::io::storage_op::{IdentityRecord, StoreError};
use quorate_core::storage::store::{MapTree, OpenError, Opened, Piece, Store, Tree, TreeBatch};
use quorate_core::storage::wal::{Disk, Lost};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowRange, RowValue};

use crate::alarms::Troubles;
use crate::disk::DirectoryError;
use crate::fault::{Fault, FaultKind};
use crate::format_1::OldStore;
use crate::last_segment::Newest;
use crate::lsm::{LsmTree, TreeOpenError};
use crate::marker;
use crate::metadata_backup::Ledger;
use crate::migration::Stage;
use crate::read_only::{LogView, TreeView};
use crate::recovery::{CURRENT, DiskOptions, StartError, check_manifest, start_error};

/// A summary of a data directory.
#[derive(Debug, Default)]
pub struct Contents {
    /// The stored identity. `None` if no node has stored one, and while a migration is being installed.
    pub identity: Option<IdentityRecord>,
    /// Whether the directory holds any client data.
    pub has_keys: bool,
    /// Acknowledged WAL records that cannot be read.
    pub lost: Vec<Lost>,
    /// Work that startup must do before the node can serve.
    pub task: Option<Task>,
}

/// Work that startup does automatically.
#[derive(Debug)]
pub enum Task {
    /// Migrate about `bytes` bytes from format 1.
    Migrate {
        /// The estimated size of the data to migrate.
        bytes: u64,
    },
    /// Finish an interrupted migration.
    FinishMigration,
    /// Rebuild the tree from the WAL, or salvage it.
    RepairTree(Fault),
}

/// A tree that keeps the node's own metadata rows and discards all others.
struct OwnRows {
    rows: MapTree,
    has_keys: bool,
}

/// Returns whether a directory contains any files of a store. It only lists them and reads none.
pub fn has_store(data_dir: &Path) -> bool {
    let has_segments = LogView::new(&data_dir.join("log")).list().is_ok_and(|segments| !segments.is_empty());
    has_segments || data_dir.join("tree").join(CURRENT).exists() || marker::exists(data_dir)
}

/// Inspects a data directory. A missing directory is treated as empty.
///
/// # Errors
/// Returns the error with which startup would fail.
pub fn inspect(data_dir: &Path, options: &DiskOptions) -> Result<Contents, StartError> {
    match Stage::of(data_dir)? {
        Stage::Current if !has_store(data_dir) => Ok(Contents::default()),
        Stage::Current => inspect_current(data_dir, options),
        Stage::Committed => Ok(Contents { has_keys: true, task: Some(Task::FinishMigration), ..Contents::default() }),
        Stage::Pending => {
            let view = TreeView::of(&data_dir.join("tree"))?;
            let summary = OldStore::open(data_dir, view.folder(), &options.tree)?.summary()?;
            Ok(Contents {
                identity: summary.node.map(|node| node.identity),
                has_keys: summary.records > 0,
                lost: summary.lost,
                task: Some(Task::Migrate { bytes: summary.bytes }),
            })
        }
    }
}

/// Makes the same decisions as startup recovery, without carrying them out.
fn inspect_current(data_dir: &Path, options: &DiskOptions) -> Result<Contents, StartError> {
    let (log, tree) = (data_dir.join("log"), data_dir.join("tree"));
    check_newest(&log)?;
    let ledger = Ledger::read(&tree);
    let cut = ledger.as_ref().map_or(LogPosition::ZERO, |ledger| ledger.cut);
    let is_complete = |opened: &Opened| opened.lost.is_empty() && opened.recovered >= cut;
    let view = TreeView::of(&tree)?;
    let fault = match read_tree(view.folder(), options) {
        Ok(own) => {
            let had = own.rows.applied();
            let (opened, has_keys) = replay(&log, own, options)?;
            if had >= cut || is_complete(&opened) {
                return Ok(contents(opened, has_keys, None));
            }
            Fault::damaged(format!("it ends at record {had}, but had reached record {cut}"))
        }
        Err(TreeOpenError::Fault(fault)) if fault.kind == FaultKind::Damaged => fault,
        Err(error) => return Err(StartError::Tree { folder: tree.display().to_string(), error }),
    };
    let (mut opened, mut has_keys) = replay(&log, OwnRows::new(Vec::new(), LogPosition::ZERO, false), options)?;
    if !is_complete(&opened) || opened.recovered == LogPosition::ZERO {
        let Some(Ledger { cut, own }) = ledger else { return Err(start_error(&tree, fault)) };
        (opened, has_keys) = replay(&log, OwnRows::new(own, cut, true), options)?;
    }
    Ok(contents(opened, has_keys, Some(Task::RepairTree(fault))))
}

fn check_newest(log: &Path) -> Result<(), StartError> {
    let Some(number) = Newest::read(log).number() else { return Ok(()) };
    let mut view = LogView::new(log);
    let segments = view.list().map_err(|error| view.explain(OpenError::Log(error.into())))?;
    if segments.iter().all(|segment| segment.sequence != number) {
        return Err(DirectoryError::NewestMissing { path: log.to_owned(), number }.into());
    }
    Ok(())
}

fn read_tree(folder: &Path, options: &DiskOptions) -> Result<OwnRows, TreeOpenError> {
    check_manifest(folder)?;
    let tree = LsmTree::open(folder, &options.tree, &Troubles::default())?;
    let cut = tree.cut().map_err(|error| Fault::damaged(error.to_string()))?;
    Ok(OwnRows::new(tree.own(), cut, tree.keys() > 0))
}

/// Replays the WAL on top of `own`. Also returns whether the tree or the WAL holds client data.
fn replay(log: &Path, own: OwnRows, options: &DiskOptions) -> Result<(Opened, bool), StartError> {
    let mut view = LogView::new(log);
    let (store, opened) = Store::open(&mut view, own, options.log.clone()).map_err(|error| view.explain(error))?;
    Ok((opened, store.tree().has_keys))
}

fn contents(opened: Opened, has_keys: bool, task: Option<Task>) -> Contents {
    Contents { identity: opened.facts.identity, has_keys, lost: opened.lost, task }
}

impl OwnRows {
    /// Creates a tree from rows in the format of the metadata backup. Entries that are not rows describe losses and are
    /// skipped.
    fn new(own: Vec<(Bytes, Bytes)>, applied: LogPosition, has_keys: bool) -> Self {
        let row = |(name, value): (Bytes, Bytes)| Some((Row::decode(&name)?, Some(RowValue::Bytes(value))));
        let mut rows = MapTree::default();
        rows.change(TreeBatch { rows: own.into_iter().filter_map(row).collect(), applied, keys_more: 0 });
        Self { rows, has_keys }
    }
}

impl Tree for OwnRows {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.rows.get(row)
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.rows.scan(range, after, bytes_max)
    }

    fn apply(&mut self, mut batch: TreeBatch) -> Result<(), StoreError> {
        self.has_keys |= batch.rows.iter().any(|(row, value)| !row.range.kind.is_own() && value.is_some());
        batch.rows.retain(|(row, _)| row.range.kind.is_own());
        self.rows.apply(batch)
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.rows.cut()
    }
}
