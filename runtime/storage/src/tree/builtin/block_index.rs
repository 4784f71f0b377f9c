//! The block index and the Bloom filters of a table, read from its file.

use std::collections::btree_map::{BTreeMap, Entry};
use std::ops::RangeInclusive;

use bytes::Bytes;
use lsm_tree::table::block::BlockType;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{Error, Result, Slice};

use super::table::{FilterHandle, Metadata, Table};

/// The filters of a loss are kept in memory, and written with every flush.
const FILTER_BYTES_MAX: u32 = 32 << 10;

/// The block index of a table. Its top level lists either the data blocks, or partitions that list them.
pub(super) struct BlockIndex<'a> {
    table: &'a Table,
    top: Vec<KeyedBlockHandle>,
    /// The partitions that have been read, by their position.
    partitions: BTreeMap<usize, Vec<KeyedBlockHandle>>,
}

impl<'a> BlockIndex<'a> {
    pub(super) fn read(table: &'a Table) -> Result<Self> {
        Ok(Self { table, top: entries(&table.top_index()?), partitions: BTreeMap::new() })
    }

    /// Returns the last key of the data block that accounts for the byte at `offset` of the table's disk space.
    pub(super) fn key_near(&mut self, offset: u64) -> Result<Slice> {
        let Metadata { data_bytes, disk_bytes, .. } = self.table.metadata;
        let Some(beyond_data) = offset.checked_sub(data_bytes) else { return self.key_of_block_at(offset) };

        // The rest is mostly the index, whose partitions have about the same size.
        let (rest, scaled) = (disk_bytes - data_bytes, beyond_data * self.top.len() as u64);
        let blocks = self.blocks_of((scaled / rest) as usize)?;
        Ok(blocks[(scaled % rest * blocks.len() as u64 / rest) as usize].end_key().clone())
    }

    fn key_of_block_at(&mut self, offset: u64) -> Result<Slice> {
        let (mut positions, mut found) = (0..self.top.len(), None);
        while !positions.is_empty() {
            let middle = positions.start.midpoint(positions.end);
            let blocks = self.blocks_of(middle)?;
            match blocks[..blocks.partition_point(|block| *block.offset() <= offset)].last() {
                Some(block) => (positions.start, found) = (middle + 1, Some(block.end_key().clone())),
                None => positions.end = middle,
            }
        }
        found.ok_or(Error::Unrecoverable)
    }

    /// Returns the data blocks of the entry at this position of the top level.
    fn blocks_of(&mut self, position: usize) -> Result<&[KeyedBlockHandle]> {
        let entry = &self.top[position];
        if !self.table.is_index_partitioned() {
            return Ok(std::slice::from_ref(entry));
        }
        Ok(match self.partitions.entry(position) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unread) => unread.insert(entries(&self.table.read_index(*entry.as_ref())?)),
        })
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
