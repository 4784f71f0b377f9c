//! Reads the keys in the data directory of a stopped node, for a backup that no quorum can serve.
//!
//! The tree and the WAL are opened through read-only views, and the WAL is replayed into memory. Nothing in the
//! directory changes, so this also works on a full or read-only disk.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::ops::{Bound, RangeInclusive};
use std::path::Path;

use bytes::Bytes;
use quorate_core::cluster::ClusterState;
use quorate_core::io::storage_op::{IdentityRecord, IdentityStage, LostRows, StoreError};
use quorate_core::storage::store::{Piece, Store, Tree, TreeBatch};
use quorate_core::storage::wal;
use quorate_core::types::chain_update::{ChainCheckpoint, Update, row_at, update_range};
use quorate_core::types::id::{GroupId, Key, LogPosition, PartitionId};
use quorate_core::types::row::{Row, RowRange, RowValue};
use quorate_core::types::version::Record;

use super::inspect::{check_last_segment, has_store};
use super::marker;
use super::migration::Stage;
use super::read_only::{LogView, TreeView};
use crate::alarms::Alarms;
use crate::log::disk::DirectoryError;
use crate::repair::recovery::{StartError, check_manifest};
use crate::tree::disk_engine::DiskEngine;
use crate::tree::lsm::{LsmOptions, LsmTree, TreeOpenError};
use crate::tree::metadata_backup::MetadataBackup;

const OPTIONS: LsmOptions =
    LsmOptions { record_cache_bytes: 1 << 20, block_cache_bytes: 32 << 20, bloom_bits: 0, compress: false };
const PAGE_BYTES: u32 = 256 << 10;

/// The replicas in a data directory. No node can start on it while this exists.
pub struct StoredReplicas {
    /// The member that the directory belongs to.
    pub identity: IdentityRecord,
    /// The cluster as that member last knew it.
    pub cluster: ClusterState,
    /// Whether acknowledged WAL records are unreadable. They may have belonged to any partition.
    has_lost_records: bool,
    store: Store<Overlay<LsmTree>>,
    _view: TreeView,
    _lock: Option<File>,
}

/// A tree that keeps all changes in memory, on top of one that it only reads.
struct Overlay<T> {
    /// `None` if no tree has been created yet.
    base: Option<T>,
    changes: BTreeMap<Row, Option<RowValue>>,
    applied: Option<LogPosition>,
    /// The rows that replay could not restore. Reads return them, so the caller must leave them out.
    stale: Vec<RangeInclusive<Row>>,
}

impl StoredReplicas {
    /// Opens a data directory. Returns `None` if it has never belonged to a member.
    ///
    /// # Errors
    /// Fails if a node runs on the directory, or if its tree or its WAL cannot be opened without a repair.
    pub fn open(data_dir: &Path) -> Result<Option<Self>, StartError> {
        let (log, tree) = (data_dir.join("log"), data_dir.join("tree"));
        let lock = lock_shared(&log)?;
        marker::check(data_dir)?;
        if Stage::of(data_dir)? != Stage::Current {
            let source = io::Error::other("it has format 1; start a node on it once, which migrates it");
            return Err(DirectoryError::Io { operation: "read", path: data_dir.to_owned(), source }.into());
        }
        if !has_store(data_dir) {
            return Ok(None);
        }
        let (engine, view) = (DiskEngine::of(data_dir)?, TreeView::of(&tree)?);
        let base = match engine {
            DiskEngine::Lsm => open_builtin(view.folder()).map(Some),
            #[cfg(feature = "rocksdb")]
            DiskEngine::RocksDb => crate::directory::inspect::open_rocksdb(&tree, &OPTIONS),
        };
        let base = base.map_err(|error| StartError::Tree { folder: tree.display().to_string(), error })?;
        let (overlay, mut disk) = (Overlay::on(base), LogView::new(&log));
        let (store, opened) =
            Store::open(&mut disk, overlay, wal::Options::default()).map_err(|error| disk.explain(error))?;
        let Some(identity) = opened.facts.identity.filter(|identity| identity.stage == IdentityStage::Member) else {
            return Ok(None);
        };
        let has_lost_records = !opened.lost.is_empty()
            || check_last_segment(&log).is_err()
            || MetadataBackup::read(&tree).is_some_and(|backup| opened.recovered < backup.cut);
        let cluster = ClusterState::recover(identity.bootstrap.clone(), opened.facts.cluster);
        Ok(Some(Self { identity, cluster, has_lost_records, store, _view: view, _lock: lock }))
    }

    /// Passes each readable key of a partition to `visit`, including deleted ones. Returns whether the node had an
    /// in-sync replica of it in every keyspace, and all of that could be read.
    ///
    /// # Errors
    /// Returns the first error of `visit`.
    pub fn read_partition<E>(
        &self,
        partition: PartitionId,
        mut visit: impl FnMut(&[u8], &Record) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut is_complete = !self.has_lost_records;
        for (group, _) in self.cluster.groups() {
            let replicas = self.cluster.replicas(group, partition);
            is_complete &= replicas.old_replicas().any(|replica| replica.node == self.identity.me && replica.counted);
            // The rows of a replica that has moved away may be outdated by any amount.
            if replicas.replica_on(self.identity.me).is_some() {
                is_complete &= self.read_replica(group, partition, &mut visit)?;
            }
        }
        Ok(is_complete)
    }

    fn read_replica<E>(
        &self,
        group: GroupId,
        partition: PartitionId,
        visit: &mut impl FnMut(&[u8], &Record) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut visit = |key: Bytes, record: Record| {
            let location = Key::new(key.clone()).ok().and_then(|key| Some(self.cluster.locate(&key)?.group));
            if location == Some(group) { visit(&key, &record) } else { Ok(()) }
        };
        let unapplied = self.unapplied_updates(group, partition);
        let (tree, range) = (self.store.tree(), RowRange::data(group, partition));
        let stale: Vec<_> = tree.stale_in(range).collect();
        let mut is_complete = unapplied.is_some() && stale.is_empty();
        let mut unapplied = unapplied.unwrap_or_default();
        for row in rows(tree, range, None) {
            match row.ok().and_then(|(key, value)| Some((key, value.into_record()?))) {
                Some((key, _)) if stale.iter().any(|span| span.contains(&range.row(key.clone()))) => {}
                Some((key, record)) => visit(key.clone(), Record::joined(unapplied.remove(&key), record))?,
                None => is_complete = false,
            }
        }
        unapplied.into_iter().try_for_each(|(key, record)| visit(key, record))?;
        Ok(is_complete)
    }

    /// Returns the last record of each key in a chain's log that the data rows lack, or `None` if the log is
    /// unreadable. The node cannot know which of these updates were acknowledged, so all count.
    fn unapplied_updates(&self, group: GroupId, partition: PartitionId) -> Option<BTreeMap<Bytes, Record>> {
        let (tree, range, mut records) = (self.store.tree(), update_range(group, partition), BTreeMap::new());
        if !self.cluster.is_chain(group) {
            return Some(records);
        }
        if tree.stale_in(range).next().is_some() {
            return None;
        }
        let settled = match tree.get(&row_at(range, 0)).ok()? {
            Some(RowValue::Bytes(bytes)) => ChainCheckpoint::decode(&bytes)?.settled,
            Some(RowValue::Record(_)) => return None,
            None => 0,
        };
        for row in rows(tree, range, Some(row_at(range, settled).key)) {
            let (key, RowValue::Bytes(bytes)) = row.ok()? else { return None };
            // The range also has rows for the clients of the chain, which have longer keys.
            if key.len() == size_of::<u64>() {
                let update = Update::decode(&bytes)?;
                records.extend(update.record().map(|record| (update.key.bytes().clone(), record)));
            }
        }
        Some(records)
    }
}

impl<T> Overlay<T> {
    fn on(base: Option<T>) -> Self {
        Self { base, changes: BTreeMap::new(), applied: None, stale: Vec::new() }
    }

    fn stale_in(&self, range: RowRange) -> impl Iterator<Item = &RangeInclusive<Row>> {
        self.stale.iter().filter(move |span| span.start().range == range)
    }
}

impl<T: Tree> Tree for Overlay<T> {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        match self.changes.get(row) {
            Some(value) => Ok(value.clone()),
            None => self.base.as_ref().map_or(Ok(None), |base| base.get(row)),
        }
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        match self.changes.get(row) {
            Some(value) => Ok(value.clone()),
            None => self.base.as_ref().map_or(Ok(None), |base| base.get_metadata(row)),
        }
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let (mut piece, mut after) = (Piece::default(), after.cloned());
        loop {
            let page = self.base.as_ref().map(|base| base.scan(range, after.as_ref(), bytes_max));
            let Piece { rows, resume, .. } = page.transpose()?.unwrap_or_default();
            let from = after.map_or(Bound::Included(Bytes::new()), Bound::Excluded).map(|key| range.row(key));
            let is_in_page = |row: &Row| row.range == range && resume.as_ref().is_none_or(|last| row.key <= *last);
            let changes = self.changes.range((from, Bound::Unbounded)).take_while(|(row, _)| is_in_page(row));
            let mut merged: BTreeMap<_, _> = rows.into_iter().map(|(key, value)| (key, Some(value))).collect();
            merged.extend(changes.map(|(row, value)| (row.key.clone(), value.clone())));
            let mut rows = merged.into_iter().filter_map(|(key, value)| Some((key, value?)));
            if rows.any(|(key, value)| piece.push(key, value, bytes_max)) || resume.is_none() {
                return Ok(piece);
            }
            after = resume;
        }
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        self.changes.extend(batch.rows);
        self.applied = Some(batch.applied);
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.applied.map_or_else(|| self.base.as_ref().map_or(Ok(LogPosition::ZERO), Tree::cut), Ok)
    }

    fn lost(&self) -> Vec<LostRows> {
        self.base.as_ref().map_or_default(Tree::lost)
    }

    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], _: LogPosition) -> Result<(), StoreError> {
        self.stale.extend_from_slice(spans);
        Ok(())
    }
}

/// Returns the rows of a range after a key. An error is the last item.
fn rows(
    tree: &impl Tree,
    range: RowRange,
    after: Option<Bytes>,
) -> impl Iterator<Item = Result<(Bytes, RowValue), StoreError>> {
    let mut next = Some(after);
    let pages = std::iter::from_fn(move || match tree.scan(range, next.take()?.as_ref(), PAGE_BYTES) {
        Ok(Piece { rows, resume, .. }) => {
            next = resume.map(Some);
            Some(rows.into_iter().map(Ok).collect())
        }
        Err(error) => Some(vec![Err(error)]),
    });
    pages.flatten()
}

fn open_builtin(folder: &Path) -> Result<LsmTree, TreeOpenError> {
    check_manifest(folder)?;
    LsmTree::open_builtin(folder, &OPTIONS, &Alarms::default())
}

/// Fails if a node runs on the WAL in `log`, and otherwise keeps one from starting.
fn lock_shared(log: &Path) -> Result<Option<File>, DirectoryError> {
    // A running node has this file. If the directory cannot be read, opening the WAL reports that.
    let Ok(file) = File::open(log.join("LOCK")) else { return Ok(None) };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(DirectoryError::InUse { path: log.to_owned(), holder: String::new() }),
        // No node can run on a file system without locks.
        Err(TryLockError::Error(_)) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_core::storage::store::MapTree;
    use quorate_core::types::row::RowKind;

    use super::*;

    fn range(partition: u16) -> RowRange {
        RowRange { kind: RowKind::Progress, group: GroupId(0), partition: PartitionId(partition) }
    }

    fn batch() -> impl Strategy<Value = TreeBatch> {
        proptest::collection::btree_map((0..2_u16, 0..12_u8), any::<Option<u8>>(), 0..20).prop_map(|changes| {
            let row = |((partition, key), value): ((u16, u8), Option<u8>)| {
                (range(partition).row(vec![key].into()), value.map(|value| RowValue::Bytes(vec![value].into())))
            };
            TreeBatch { rows: changes.into_iter().map(row).collect(), ..TreeBatch::default() }
        })
    }

    proptest! {
        #[test]
        fn overlay_reads_like_a_tree_with_both_batches(
            flushed in batch(),
            replayed in batch(),
            after in proptest::option::of(0..12_u8),
            bytes_max in 1..30_u32,
        ) {
            let mut model = MapTree::default();
            model.change(flushed);
            let mut overlay = Overlay::on(Some(model.clone()));
            model.change(replayed.clone());
            overlay.apply(replayed).unwrap();
            let after = after.map(|key| Bytes::from(vec![key]));
            let [found, expected] = [&overlay as &dyn Tree, &model].map(|tree| {
                (tree.scan(range(0), after.as_ref(), bytes_max), tree.get(&range(0).row(vec![3].into())))
            });
            prop_assert_eq!(found, expected);
        }
    }
}
