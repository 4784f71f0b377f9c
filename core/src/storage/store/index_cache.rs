//! A write-through cache of the index rows that writes read: each partition's header and totals, 2 kB in all.
//!
//! It is filled when the store opens and never evicts, so the index adds no disk read to a write.

use super::index::{
    HEADER_KEY, HashUpdate, IndexHeader, Progress, TOTALS, TOTALS_PAGE_BYTES, decode_number, encode_total, header_row,
    index_range, total_slot,
};
use super::tree::{Piece, Tree, TreeBatch};
use crate::cluster::ClusterState;
use crate::io::storage_op::{DurableState, LostRows, Restored, StoreError, WrittenOff};
use crate::types::id::{LogPosition, PartitionRef};
use crate::types::partition_map::PartitionMap;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};

/// A tree with the cache in front of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CachedTree<T> {
    pub(super) inner: T,
    /// Every index that has a header, except those in `unreadable`.
    indexes: PartitionMap<CachedIndex>,
    /// The indexes that could not be loaded. Reads of them go to the tree until they are discarded.
    unreadable: BTreeSet<RowRange>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct CachedIndex {
    header: Option<RowValue>,
    /// The seed in the header, if the index is complete.
    complete_seed: Option<u64>,
    /// Not allocated until the first one is set.
    totals: Vec<u64>,
}

impl CachedIndex {
    fn set_header(&mut self, header: RowValue) {
        let complete = IndexHeader::decode(&header).filter(|header| header.progress == Progress::Complete);
        self.complete_seed = complete.and_then(|header| header.seed);
        self.header = Some(header);
    }

    fn set_total(&mut self, slot: usize, value: Option<&RowValue>) {
        self.totals.resize(TOTALS, 0);
        self.totals[slot] = value.and_then(decode_number).unwrap_or(0);
    }
}

impl<T: Tree> CachedTree<T> {
    /// Loads every index. A node indexes a partition only after it has stored a cluster state with that partition,
    /// so `facts` names them all.
    pub(super) fn open(inner: T, facts: &DurableState) -> Result<Self, StoreError> {
        let mut tree = Self { inner, indexes: PartitionMap::default(), unreadable: BTreeSet::new() };
        if let Some(identity) = &facts.identity {
            for partition in ClusterState::recover(identity.bootstrap.clone(), facts.cluster.clone()).each_partition() {
                match tree.load(partition) {
                    Err(StoreError::Corrupt) => drop(tree.unreadable.insert(index_range(partition))),
                    loaded => loaded?,
                }
            }
        }
        Ok(tree)
    }

    pub(super) fn load(&mut self, partition: PartitionRef) -> Result<(), StoreError> {
        let row = header_row(partition);
        let Some(header) = self.inner.get(&row)? else { return Ok(()) };
        let mut index = CachedIndex::default();
        index.set_header(header);
        for (key, value) in self.inner.scan(row.range, Some(&row.key), TOTALS_PAGE_BYTES)?.rows {
            if let Some(slot) = total_slot(&key) {
                index.set_total(slot, Some(&value));
            }
        }
        self.indexes.insert(partition, index);
        Ok(())
    }

    fn on_written(&mut self, rows: &[(Row, Option<RowValue>)]) {
        let index_rows = || rows.iter().filter(|(row, _)| row.range.kind == RowKind::Index);
        // A new header must precede its totals.
        for (Row { range, .. }, header) in index_rows().filter(|(row, _)| row.key == HEADER_KEY) {
            match header {
                Some(header) => self.indexes.get_or_default(range.partition_ref()).set_header(header.clone()),
                None => self.forget(*range),
            }
        }
        for (Row { range, key }, value) in index_rows() {
            if let Some(slot) = total_slot(key)
                && let Some(index) = self.indexes.get_mut(&range.partition_ref())
            {
                index.set_total(slot, value.as_ref());
            }
        }
    }

    /// Forgets a discarded index. Its totals then read as absent, which they are before a backfill next reads them.
    fn forget(&mut self, range: RowRange) {
        self.indexes.remove(&range.partition_ref());
        self.unreadable.remove(&range);
    }
}

impl<T: Tree> Tree for CachedTree<T> {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        if row.range.kind != RowKind::Index || self.unreadable.contains(&row.range) {
            return self.inner.get(row);
        }
        let index = self.indexes.get(&row.range.partition_ref());
        match total_slot(&row.key) {
            Some(slot) => Ok(index.and_then(|index| encode_total(*index.totals.get(slot)?))),
            None if row.key == HEADER_KEY => Ok(index.and_then(|index| index.header.clone())),
            None => self.inner.get(row),
        }
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.inner.scan(range, after, bytes_max)
    }

    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        if row.range.kind == RowKind::Data { self.inner.get_metadata(row) } else { self.get(row) }
    }

    fn scan_metadata(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.inner.scan_metadata(range, after, bytes_max)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        self.on_written(&batch.rows);
        self.inner.apply(batch)
    }

    fn apply_with_hashes(&mut self, batch: TreeBatch, updates: &mut [HashUpdate]) -> Result<(), StoreError> {
        for update in &mut *updates {
            let index = self.indexes.get_mut(&update.partition).expect("only a cached index has updates");
            index.totals.resize(TOTALS, 0);
            index.totals[update.leaf] ^= update.delta;
            update.leaf_hash = index.totals[update.leaf];
        }

        self.on_written(&batch.rows);
        self.inner.apply_with_hashes(batch, updates)
    }

    fn complete_index_seed(&self, partition: PartitionRef) -> Option<u64> {
        self.indexes.get(&partition)?.complete_seed.filter(|_| !self.unreadable.contains(&index_range(partition)))
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.inner.cut()
    }

    fn indexes_hashes(&self) -> bool {
        self.inner.indexes_hashes()
    }

    fn lost(&self) -> Vec<LostRows> {
        self.inner.lost()
    }

    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], at: LogPosition) -> Result<(), StoreError> {
        self.inner.mark_lost(spans, at)
    }

    fn write_off(&mut self, written_off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        written_off.partitions.iter().for_each(|&partition| self.forget(index_range(partition.into())));
        self.inner.write_off(written_off, at)
    }

    fn begin_restore(&mut self, restored: &Restored) {
        self.inner.begin_restore(restored);
    }

    fn end_restore(&mut self, at: Option<LogPosition>) -> Result<(), StoreError> {
        self.inner.end_restore(at)
    }
}
