//! The block index and the Bloom filters of a table, read from its file.

use std::collections::btree_map::{BTreeMap, Entry};
use std::ops::RangeInclusive;

use bytes::Bytes;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{Error, Result, Slice};

use super::table::{FilterHandle, Table};

/// The filters of a loss are kept in memory, and written with every flush.
const FILTER_BYTES_MAX: u32 = 32 << 10;

/// The block index of a table. Its top level lists either the data blocks, or partitions that list them.
pub(super) struct BlockIndex<'a> {
    table: &'a Table,
    top: Vec<KeyedBlockHandle>,
    /// The partitions that have been read, by their offset.
    partitions: BTreeMap<u64, Vec<KeyedBlockHandle>>,
}

impl<'a> BlockIndex<'a> {
    pub(super) fn read(table: &'a Table) -> Result<Self> {
        Ok(Self { table, top: entries(&table.top_index()?), partitions: BTreeMap::new() })
    }

    /// Returns the last key of the data block at `offset`, or of the last one if the offset is beyond it.
    pub(super) fn key_near(&mut self, offset: u64) -> Result<Slice> {
        let is_reached = |block: &KeyedBlockHandle| *block.offset() <= offset;
        let key_in = |blocks: &[KeyedBlockHandle]| {
            blocks[..blocks.partition_point(is_reached)].last().map(|block| block.end_key().clone())
        };
        if !self.table.is_index_partitioned() {
            return key_in(&self.top).ok_or(Error::Unrecoverable);
        }
        let (mut partitions, mut found) = (&self.top[..], None);
        while let (before, [middle, after @ ..]) = partitions.split_at(partitions.len() / 2) {
            let blocks = match self.partitions.entry(*middle.offset()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unread) => unread.insert(entries(&self.table.read_index(*middle.as_ref())?)),
            };
            match key_in(blocks) {
                Some(key) => (partitions, found) = (after, Some(key)),
                None => partitions = before,
            }
        }
        found.ok_or(Error::Unrecoverable)
    }

    /// Returns the last key of each data block. For an unreadable partition, it returns only that of the last.
    pub(super) fn block_ends(&self) -> Vec<Slice> {
        let blocks_of = |entry: &KeyedBlockHandle| {
            let partition = self.table.is_index_partitioned().then(|| self.table.read_index(*entry.as_ref()));
            partition.and_then(Result::ok).map_or_else(|| vec![entry.clone()], |partition| entries(&partition))
        };
        self.top.iter().flat_map(blocks_of).map(|block| block.end_key().clone()).collect()
    }

    /// Returns Bloom filters that together have all of the table's keys within `keys`, or none if those would be too large.
    pub(super) fn filters(&self, keys: &RangeInclusive<Slice>) -> Result<Vec<Bytes>> {
        let handles: Vec<BlockHandle> = match self.table.filter() {
            Some(FilterHandle::Partitioned(top)) => {
                let all = entries(&self.table.read_index(top)?);
                let [first, last] = [keys.start(), keys.end()].map(|key| all.partition_point(|it| it.end_key() < key));
                all.into_iter().take(last + 1).skip(first).map(KeyedBlockHandle::into_inner).collect()
            }
            Some(FilterHandle::Whole(filter)) => vec![filter],
            None => Vec::new(),
        };
        if handles.iter().map(BlockHandle::size).sum::<u32>() > FILTER_BYTES_MAX {
            return Ok(Vec::new());
        }
        let read = |handle| Ok(Bytes::copy_from_slice(&self.table.read_block(handle, BlockType::Filter)?.data));
        handles.into_iter().map(read).collect()
    }
}

/// Returns a table's last key from `from` on and before `to`.
pub(super) fn last_key_within(table: &Table, [from, to]: [&[u8]; 2]) -> Result<Option<Slice>> {
    let last = table.metadata.key_range.max();
    if **last < *to {
        return Ok((**last >= *from).then(|| last.clone()));
    }
    let start = BlockIndex::read(table)?.block_ends().into_iter().rfind(|end| (from..to).contains(&&**end));
    let mut rows = table.range(start.unwrap_or_else(|| from.into()), Some(to.into()));
    rows.try_fold(None, |_, row| Ok(Some(row?.key.user_key)))
}

fn entries(block: &IndexBlock) -> Vec<KeyedBlockHandle> {
    block.iter().map(|entry| entry.materialize(block.as_slice())).collect()
}
