//! Read-only inspection of a data directory: determines what startup would find there.
//!
//! It opens the tree and replays the WAL through read-only views, and keeps only the node's own metadata rows. Like
//! startup, it does not read the tables' data blocks, so it does not detect corruption inside them.

use std::path::Path;

use bytes::Bytes;
use quorate_core::io::storage_op::{IdentityRecord, StoreError};
use quorate_core::storage::store::{MapTree, OpenError, Opened, Piece, Store, Tree, TreeBatch};
use quorate_core::storage::wal::{Disk, Lost};
use quorate_core::types::chain_update::row_at;
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};

use super::format_1::OldStore;
use super::marker;
use super::migration::Stage;
use super::read_only::{LogView, TreeView};
use crate::alarms::Alarms;
use crate::log::disk::DirectoryError;
use crate::log::last_segment::LastSegmentMarker;
use crate::repair::recovery::{CURRENT, DiskOptions, StartError, check_manifest, start_error};
use crate::tree::disk_engine::DiskEngine;
use crate::tree::fault::{Fault, FaultKind};
use crate::tree::lsm::{LsmTree, TreeOpenError};
use crate::tree::metadata_backup::MetadataBackup;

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
    pub task: Option<StartupTask>,
}

/// Work that startup does automatically.
#[derive(Debug)]
pub enum StartupTask {
    /// Migrate about `bytes` bytes from format 1.
    Migrate {
        /// The estimated size of the data to migrate.
        bytes: u64,
    },
    /// Finish an interrupted migration.
    FinishMigration,
    /// Rebuild the tree from the WAL or from its tables, or salvage it.
    RepairTree(Fault),
}

/// A tree that keeps the node's own metadata rows and discards all others.
struct MetadataTree {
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
pub fn inspect(engine: DiskEngine, data_dir: &Path, options: &DiskOptions) -> Result<Contents, StartError> {
    engine.check(data_dir)?;
    match Stage::of(data_dir)? {
        Stage::Current if !has_store(data_dir) => Ok(Contents::default()),
        Stage::Current => inspect_current(engine, data_dir, options),
        Stage::Committed => {
            Ok(Contents { has_keys: true, task: Some(StartupTask::FinishMigration), ..Contents::default() })
        }
        Stage::Pending => {
            let view = TreeView::of(&data_dir.join("tree"))?;
            let summary = OldStore::open(data_dir, view.folder(), &options.tree)?.summary()?;
            Ok(Contents {
                identity: summary.node.map(|node| node.identity),
                has_keys: summary.records > 0,
                lost: summary.lost,
                task: Some(StartupTask::Migrate { bytes: summary.bytes }),
            })
        }
    }
}

/// Makes the same decisions as startup recovery, without carrying them out.
fn inspect_current(engine: DiskEngine, data_dir: &Path, options: &DiskOptions) -> Result<Contents, StartError> {
    let (log, tree) = (data_dir.join("log"), data_dir.join("tree"));
    check_last_segment(&log)?;
    let backup = MetadataBackup::read(&tree);
    let backup_position = backup.as_ref().map_or(LogPosition::ZERO, |backup| backup.cut);
    let is_complete = |opened: &Opened| opened.lost.is_empty() && opened.recovered >= backup_position;
    engine.check_tree(&tree)?;
    let read = match engine {
        DiskEngine::Lsm => read_tree(TreeView::of(&tree)?.folder(), options),
        #[cfg(feature = "rocksdb")]
        DiskEngine::RocksDb => read_rocksdb(&tree, options),
    };
    let fault = match read {
        Ok(own) => {
            let tree_position = own.rows.applied();
            let (opened, has_keys) = replay(&log, own, options)?;
            if tree_position >= backup_position || is_complete(&opened) {
                return Ok(contents(opened, has_keys, None));
            }
            Fault::damaged(format!("it ends at record {tree_position}, but had reached record {backup_position}"))
        }
        Err(TreeOpenError::Fault(fault)) if fault.kind == FaultKind::Damaged => fault,
        Err(error) => return Err(StartError::Tree { folder: tree.display().to_string(), error }),
    };
    let (mut opened, mut has_keys) = replay(&log, MetadataTree::new(Vec::new(), LogPosition::ZERO, false), options)?;
    if !is_complete(&opened) || opened.recovered == LogPosition::ZERO {
        let Some(MetadataBackup { cut: backup_position, own }) = backup else { return Err(start_error(&tree, fault)) };
        (opened, has_keys) = replay(&log, MetadataTree::new(own, backup_position, true), options)?;
    }
    Ok(contents(opened, has_keys, Some(StartupTask::RepairTree(fault))))
}

pub(crate) fn check_last_segment(log: &Path) -> Result<(), StartError> {
    let Some(number) = LastSegmentMarker::read(log).number() else { return Ok(()) };
    let mut view = LogView::new(log);
    let segments = view.list().map_err(|error| view.explain(OpenError::Log(error.into())))?;
    if segments.iter().all(|segment| segment.sequence != number) {
        return Err(DirectoryError::NewestMissing { path: log.to_owned(), number }.into());
    }
    Ok(())
}

fn read_tree(folder: &Path, options: &DiskOptions) -> Result<MetadataTree, TreeOpenError> {
    check_manifest(folder)?;
    metadata_of(&LsmTree::open(folder, &options.tree, &Alarms::default())?)
}

#[cfg(feature = "rocksdb")]
fn read_rocksdb(folder: &Path, options: &DiskOptions) -> Result<MetadataTree, TreeOpenError> {
    match open_rocksdb(folder, &options.tree)? {
        Some(tree) => metadata_of(&tree),
        None => Ok(MetadataTree::new(Vec::new(), LogPosition::ZERO, false)),
    }
}

/// Opens a RocksDB tree read-only. Returns `None` if there is none.
#[cfg(feature = "rocksdb")]
pub(crate) fn open_rocksdb(folder: &Path, options: &crate::LsmOptions) -> Result<Option<LsmTree>, TreeOpenError> {
    match crate::tree::rocks::Rocks::open_read_only(folder)? {
        Some(backend) => LsmTree::with_backend(std::sync::Arc::new(backend), options, &Alarms::default()).map(Some),
        None => Ok(None),
    }
}

fn metadata_of(tree: &LsmTree) -> Result<MetadataTree, TreeOpenError> {
    let flushed = tree.cut().map_err(|error| Fault::damaged(error.to_string()))?;
    Ok(MetadataTree::new(tree.metadata_rows(), flushed, tree.keys() > 0))
}

/// Replays the WAL on top of `own`. Also returns whether the tree or the WAL holds client data.
fn replay(log: &Path, own: MetadataTree, options: &DiskOptions) -> Result<(Opened, bool), StartError> {
    let mut view = LogView::new(log);
    let (store, opened) = Store::open(&mut view, own, options.log.clone()).map_err(|error| view.explain(error))?;
    Ok((opened, store.tree().has_keys))
}

fn contents(opened: Opened, has_keys: bool, task: Option<StartupTask>) -> Contents {
    Contents { identity: opened.facts.identity, has_keys, lost: opened.lost, task }
}

impl MetadataTree {
    /// Creates a tree from rows in the format of the metadata backup. Entries that are not rows describe losses and are
    /// skipped.
    fn new(own: Vec<(Bytes, Bytes)>, applied: LogPosition, has_keys: bool) -> Self {
        let row = |(name, value): (Bytes, Bytes)| Some((Row::decode(&name)?, Some(RowValue::Bytes(value))));
        let mut rows = MapTree::default();
        rows.change(TreeBatch { rows: own.into_iter().filter_map(row).collect(), applied, keys_more: 0 });
        Self { rows, has_keys }
    }
}

impl Tree for MetadataTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.rows.get(row)
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.rows.scan(range, after, bytes_max)
    }

    fn apply(&mut self, mut batch: TreeBatch) -> Result<(), StoreError> {
        self.has_keys |= batch.rows.iter().any(|(row, value)| value.is_some() && holds_client_data(row));
        batch.rows.retain(|(row, _)| row.range.kind.is_own());
        self.rows.apply(batch)
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.rows.cut()
    }

    /// This tree has no partition rows, so it never finds the updates that a record applies.
    fn mark_lost(&mut self, _: &[std::ops::RangeInclusive<Row>], _: LogPosition) -> Result<(), StoreError> {
        Ok(())
    }
}

/// A node that has never seen a request writes rows of its partitions too: their indexes, and the checkpoints of chains.
fn holds_client_data(row: &Row) -> bool {
    row.range.kind.holds_records() || row.range.kind == RowKind::Chain && *row != row_at(row.range, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_and_chain_updates_count_as_keys() {
        let has_keys = |kind, sequence| {
            let mut tree = MetadataTree::new(Vec::new(), LogPosition::ZERO, false);
            let rows = vec![(row_at(RowRange::own(kind), sequence), Some(RowValue::Bytes(Bytes::new())))];
            tree.apply(TreeBatch { rows, applied: LogPosition(1), keys_more: 0 }).unwrap();
            tree.has_keys
        };

        assert!(has_keys(RowKind::Data, 0) && has_keys(RowKind::Hint, 0) && has_keys(RowKind::Chain, 1));
        assert!(!has_keys(RowKind::Index, 0) && !has_keys(RowKind::Progress, 0) && !has_keys(RowKind::Chain, 0));
    }
}
