//! Finds the garbage in an LSM tree: deleted rows and their deletion markers.
//!
//! The library's leveled compaction looks only at the sizes of levels, so without further writes it keeps garbage
//! forever. Nor can it compact a chosen key range, because its strategy trait names private types. It can only drop
//! whole tables or merge all of them, and this module determines when either is worthwhile.
//!
//! Everything is derived from the tables, so a restart forgets nothing.

use std::fs::File;

use bytes::Bytes;
use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{AbstractTree, AnyTree, Error, KeyRange, Result, SeqNo, Slice, Table};
use quorate_node::types::id::LogPosition;

use super::unflushed::Unflushed;

/// The number of rows that an estimate reads, whatever the size of the tree.
const SAMPLES: u64 = 128;
/// A merge may read this many bytes for each one that it frees, which is about the cost of leveled compaction.
const MERGED_BYTES_PER_FREED_BYTE: u64 = 8;
/// Less garbage than this is not worth a flush.
pub(crate) const GARBAGE_BYTES_MIN: u64 = 32 << 10;
/// Leveled compaction merges level 0 into the next level after this many flushes, however small they are.
const FLUSHES_PER_MERGE: u64 = 4;
/// The size to which leveled compaction limits that next level.
const BASE_LEVEL_BYTES: u64 = 256 << 20;

/// The rows that count: those in `unflushed`, and the tree's with a sequence number below `below`.
#[derive(Clone, Copy)]
pub(crate) struct Visible<'a> {
    pub(crate) unflushed: &'a Unflushed,
    pub(crate) below: SeqNo,
}

impl Visible<'_> {
    fn get(self, tree: &AnyTree, key: &[u8]) -> Result<Option<Bytes>> {
        self.unflushed.get_over(tree, key, self.below)
    }

    /// Returns whether there is a row from the first key up to but excluding the second.
    fn has_rows(self, tree: &AnyTree, keys: [&[u8]; 2]) -> Result<bool> {
        Ok(self.unflushed.scan_over(tree, keys, LogPosition(self.below - 1)).next().transpose()?.is_some())
    }
}

/// Returns how much garbage an early flush must free to pay for its share of the merge that follows.
pub(crate) fn bytes_worth_a_flush(tree: &AnyTree) -> u64 {
    let merged_bytes = tree.disk_space().min(BASE_LEVEL_BYTES) / FLUSHES_PER_MERGE;
    GARBAGE_BYTES_MIN.max(merged_bytes / MERGED_BYTES_PER_FREED_BYTE)
}

/// Returns the estimated output size of a merge of all tables, if that merge would free enough.
pub(crate) fn worthwhile_merge_bytes(tree: &AnyTree, visible: Visible<'_>) -> Result<Option<u64>> {
    let version = tree.current_version();
    let total_bytes: u64 = version.iter_tables().map(|table| table.metadata.file_size).sum();
    if total_bytes < GARBAGE_BYTES_MIN {
        return Ok(None);
    }
    // Sample by bytes rather than by rows, so that a few large values count for what they occupy.
    let stride = total_bytes / SAMPLES;
    let (mut offset, mut garbage_bytes) = (stride / 2, 0);
    for table in version.iter_tables() {
        let size = table.metadata.file_size;
        if offset < size {
            let index = BlockIndex::read(table)?;
            while offset < size {
                garbage_bytes += stride * u64::from(is_garbage(tree, table, index.key_near(offset)?, visible)?);
                offset += stride;
            }
        }
        offset -= size;
    }
    let is_worthwhile = garbage_bytes >= GARBAGE_BYTES_MIN.max(total_bytes / MERGED_BYTES_PER_FREED_BYTE);
    Ok(is_worthwhile.then(|| total_bytes.saturating_sub(garbage_bytes)))
}

/// Returns the key ranges of at most `limit` dead tables. All rows of such a table are hidden by deletion markers in
/// other tables, so dropping it changes no read.
pub(crate) fn dead_tables(tree: &AnyTree, visible: Visible<'_>, limit: usize) -> Result<Vec<KeyRange>> {
    let mut dead = Vec::new();
    // A table with deletion markers must stay, because they may hide rows in other tables.
    for table in tree.current_version().iter_tables().filter(|table| table.tombstone_count() == 0) {
        let keys = &table.metadata.key_range;
        if dead.len() < limit
            && table.get_highest_seqno() < visible.below
            && visible.get(tree, keys.min())?.is_none()
            && visible.get(tree, keys.max())?.is_none()
            && has_one_table(tree, keys)
            && !visible.has_rows(tree, [keys.min(), keys.max()])?
        {
            dead.push(keys.clone());
        }
    }
    Ok(dead)
}

/// Returns whether exactly one table lies within `keys`. The library drops tables by key range, not by id.
pub(crate) fn has_one_table(tree: &AnyTree, keys: &KeyRange) -> bool {
    tree.current_version().iter_tables().filter(|table| keys.contains_range(&table.metadata.key_range)).count() == 1
}

/// Returns whether a row of `table` was deleted, or replaced by a much smaller one such as a tombstone record. Other
/// overwrites fill the upper levels, so leveled compaction keeps up with them.
fn is_garbage(tree: &AnyTree, table: &Table, key: Slice, visible: Visible<'_>) -> Result<bool> {
    let Some(newest) = visible.get(tree, &key)? else { return Ok(true) };
    let stored = table.range(key.clone()..=key).next().transpose()?;
    Ok(stored.is_some_and(|stored| newest.len() < stored.value.len() / 2))
}

/// The block index of a table. Its top level lists either the data blocks, or partitions that list them.
struct BlockIndex<'a> {
    table: &'a Table,
    file: File,
    top: Vec<KeyedBlockHandle>,
}

impl<'a> BlockIndex<'a> {
    fn read(table: &'a Table) -> Result<Self> {
        let index = Self { table, file: File::open(&*table.path)?, top: Vec::new() };
        Ok(Self { top: index.entries(table.regions.tli)?, ..index })
    }

    fn entries(&self, handle: BlockHandle) -> Result<Vec<KeyedBlockHandle>> {
        let block = IndexBlock::new(Block::from_file(&self.file, handle, self.table.metadata.index_block_compression)?);
        Ok(block.iter().map(|entry| entry.materialize(block.as_slice())).collect())
    }

    /// Returns the last key of the data block at `offset`, or of the last one if the offset is beyond it.
    fn key_near(&self, offset: u64) -> Result<Slice> {
        let is_reached = |block: &KeyedBlockHandle| *block.offset() <= offset;
        let key_in = |blocks: &[KeyedBlockHandle]| {
            blocks[..blocks.partition_point(is_reached)].last().map(|block| block.end_key().clone())
        };
        if self.table.regions.index.is_none() {
            return key_in(&self.top).ok_or(Error::Unrecoverable);
        }
        let (mut partitions, mut found) = (&self.top[..], None);
        while let (before, [middle, after @ ..]) = partitions.split_at(partitions.len() / 2) {
            match key_in(&self.entries(*middle.as_ref())?) {
                Some(key) => (partitions, found) = (after, Some(key)),
                None => partitions = before,
            }
        }
        found.ok_or(Error::Unrecoverable)
    }
}
