//! The block index and the Bloom filters of a table, read from its file.

use std::collections::btree_map::{BTreeMap, Entry};
use std::fs::File;
use std::ops::RangeInclusive;

use bytes::Bytes;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{CompressionType, Error, Result, Slice, Table};

/// The filters of a loss are kept in memory, and written with every flush.
const FILTER_BYTES_MAX: u32 = 32 << 10;

/// The block index of a table. Its top level lists either the data blocks, or partitions that list them.
pub(super) struct BlockIndex<'a> {
    table: &'a Table,
    file: File,
    top: Vec<KeyedBlockHandle>,
    /// The partitions that have been read, by their offset.
    partitions: BTreeMap<u64, Vec<KeyedBlockHandle>>,
}

impl<'a> BlockIndex<'a> {
    pub(super) fn read(table: &'a Table) -> Result<Self> {
        let file = File::open(&*table.path)?;
        Ok(Self { table, top: index_entries(table, &file, table.regions.tli)?, file, partitions: BTreeMap::new() })
    }

    /// Returns the last key of the data block at `offset`, or of the last one if the offset is beyond it.
    pub(super) fn key_near(&mut self, offset: u64) -> Result<Slice> {
        let is_reached = |block: &KeyedBlockHandle| *block.offset() <= offset;
        let key_in = |blocks: &[KeyedBlockHandle]| {
            blocks[..blocks.partition_point(is_reached)].last().map(|block| block.end_key().clone())
        };
        if self.table.regions.index.is_none() {
            return key_in(&self.top).ok_or(Error::Unrecoverable);
        }
        let (mut partitions, mut found) = (&self.top[..], None);
        while let (before, [middle, after @ ..]) = partitions.split_at(partitions.len() / 2) {
            let blocks = match self.partitions.entry(*middle.offset()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unread) => unread.insert(index_entries(self.table, &self.file, *middle.as_ref())?),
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
            let listed =
                self.table.regions.index.and_then(|_| index_entries(self.table, &self.file, *entry.as_ref()).ok());
            listed.unwrap_or_else(|| vec![entry.clone()])
        };
        self.top.iter().flat_map(blocks_of).map(|block| block.end_key().clone()).collect()
    }

    /// Returns Bloom filters that together have all of the table's keys within `keys`, or none if those would be too large.
    pub(super) fn filters(&self, keys: &RangeInclusive<Slice>) -> Result<Vec<Bytes>> {
        let regions = &self.table.regions;
        let handles: Vec<BlockHandle> = match regions.filter_tli {
            Some(top) => {
                let all = index_entries(self.table, &self.file, top)?;
                let [first, last] = [keys.start(), keys.end()].map(|key| all.partition_point(|it| it.end_key() < key));
                all.into_iter().take(last + 1).skip(first).map(KeyedBlockHandle::into_inner).collect()
            }
            None => regions.filter.into_iter().collect(),
        };
        if handles.iter().map(BlockHandle::size).sum::<u32>() > FILTER_BYTES_MAX {
            return Ok(Vec::new());
        }
        let read =
            |handle| Ok(Bytes::copy_from_slice(&Block::from_file(&self.file, handle, CompressionType::None)?.data));
        handles.into_iter().map(read).collect()
    }
}

fn index_entries(table: &Table, file: &File, handle: BlockHandle) -> Result<Vec<KeyedBlockHandle>> {
    let block = IndexBlock::new(Block::from_file(file, handle, table.metadata.index_block_compression)?);
    Ok(block.iter().map(|entry| entry.materialize(block.as_slice())).collect())
}
