//! Finds the garbage in an LSM tree: rows that were deleted or overwritten, and deletion markers that hide nothing.
//!
//! The library's leveled compaction looks only at the sizes of levels, so without further writes it keeps garbage
//! forever. A sample of the whole tree nominates tables, and a sample of each decides whether its rewrite is worthwhile.
//!
//! Everything is derived from the tables, so a restart forgets nothing.

use std::collections::btree_map::{BTreeMap, Entry};
use std::fs::File;

use lsm_tree::table::block::decoder::ParsedItem;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{AbstractTree, AnyTree, Error, Result, Slice, Table};

use super::rewrite::{GUARD_SEQNO, Rewrite, Runs};
use super::unflushed::Unflushed;

/// The number of rows that an estimate reads, whatever the size of its tables.
const SAMPLES: u64 = 128;
/// The share of garbage from which a rewrite is worthwhile. Tables at rest thus take less than 1.5 times their live rows.
const GARBAGE_PERCENT_MIN: u64 = 30;
/// The lower share that applies to deleted rows, which no later write may push out, and to all garbage if space is short.
const URGENT_PERCENT_MIN: u64 = 12;
/// The most that one rewrite reads. A table that spans more than this is a small part of its key range.
const INPUT_BYTES_MAX: u64 = 320 << 20;
/// A merge may read this many bytes for each one that it frees, which is about the cost of leveled compaction.
const MERGED_BYTES_PER_FREED_BYTE: u64 = 8;
/// Less garbage than this is not worth a flush.
pub(crate) const GARBAGE_BYTES_MIN: u64 = 32 << 10;
/// Leveled compaction merges level 0 into the next level after this many flushes, however small they are.
const FLUSHES_PER_MERGE: u64 = 4;
/// The size to which leveled compaction limits that next level.
const BASE_LEVEL_BYTES: u64 = 256 << 20;

/// The result of a search for garbage.
pub(super) enum Finding<'a> {
    Nothing,
    /// A rewrite is worthwhile, but its copy would not fit.
    NoSpace,
    Rewrite(Rewrite<'a>),
}

/// The state of a sampled row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowState {
    Live,
    Overwritten,
    /// Deleted, or replaced by a much smaller row such as a tombstone record.
    Deleted,
    /// A deletion marker that nothing hides.
    Marker,
}

/// Returns how much garbage an early flush must free to pay for its share of the merge that follows.
pub(crate) fn bytes_worth_a_flush(tree: &AnyTree) -> u64 {
    let merged_bytes = tree.disk_space().min(BASE_LEVEL_BYTES) / FLUSHES_PER_MERGE;
    GARBAGE_BYTES_MIN.max(merged_bytes / MERGED_BYTES_PER_FREED_BYTE)
}

/// Returns the smallest rewrite that would be worthwhile after a flush of `unflushed`, and would free `freed_bytes_min`.
pub(super) fn find<'a>(
    runs: &'a Runs,
    unflushed: &Unflushed,
    spare_bytes: u64,
    freed_bytes_min: u64,
) -> Result<Finding<'a>> {
    let mut nominated: Vec<&Table> = Vec::new();
    for (run, table, key) in sample(&runs.tables().collect::<Vec<_>>())? {
        if nominated.last().is_none_or(|last| last.id() != table.id())
            && state_of(runs, unflushed, (run, table), &key)? != RowState::Live
        {
            nominated.push(table);
        }
    }
    let mut rewrites: Vec<Rewrite<'a>> = nominated.into_iter().map(|table| Rewrite::of(runs, table)).collect();
    rewrites.retain(|rewrite| (freed_bytes_min..=INPUT_BYTES_MAX).contains(&rewrite.input_bytes()));
    rewrites.sort_by_key(Rewrite::input_bytes);

    let mut finding = Finding::Nothing;
    for rewrite in rewrites {
        let (deleted, overwritten) = count_garbage(runs, unflushed, &rewrite)?;
        let garbage = deleted + overwritten;
        let urgent = if spare_bytes < INPUT_BYTES_MAX { garbage } else { deleted };
        let freed_bytes = rewrite.input_bytes() * garbage / SAMPLES;
        let is_worthwhile =
            garbage * 100 >= GARBAGE_PERCENT_MIN * SAMPLES || urgent * 100 >= URGENT_PERCENT_MIN * SAMPLES;
        if !is_worthwhile || freed_bytes < freed_bytes_min {
            continue;
        }

        // The margin is for the error of the estimate.
        if (rewrite.input_bytes() - freed_bytes) / 8 * 9 <= spare_bytes {
            return Ok(Finding::Rewrite(rewrite));
        }
        finding = Finding::NoSpace;
    }
    Ok(finding)
}

/// Returns how many of the samples of a rewrite it would drop as deleted, and as overwritten.
fn count_garbage(runs: &Runs, unflushed: &Unflushed, rewrite: &Rewrite<'_>) -> Result<(u64, u64)> {
    let mut deleted = 0;
    let mut overwritten = 0;
    for (run, table, key) in sample(&rewrite.tables)? {
        match state_of(runs, unflushed, (run, table), &key)? {
            RowState::Live => {}
            RowState::Overwritten => overwritten += 1,
            RowState::Deleted => deleted += 1,
            RowState::Marker => deleted += u64::from(!rewrite.is_in_other_table(&key)?),
        }
    }
    Ok((deleted, overwritten))
}

/// Picks keys evenly by bytes rather than by rows, so that a few large values count for what they occupy.
fn sample<'a>(tables: &[(usize, &'a Table)]) -> Result<Vec<(usize, &'a Table, Slice)>> {
    let total_bytes: u64 = tables.iter().map(|(_, table)| table.metadata.file_size).sum();
    let mut offsets = (0..SAMPLES).map(|number| total_bytes * (2 * number + 1) / (2 * SAMPLES)).peekable();
    let mut samples = Vec::new();
    let mut start = 0;
    for &(run, table) in tables {
        let size = table.metadata.file_size;
        if offsets.peek().is_some_and(|offset| *offset < start + size) {
            let mut index = BlockIndex::read(table)?;
            while let Some(offset) = offsets.next_if(|offset| *offset < start + size) {
                samples.push((run, table, index.key_near(offset - start)?));
            }
        }
        start += size;
    }
    Ok(samples)
}

fn state_of(runs: &Runs, unflushed: &Unflushed, (run, table): (usize, &Table), key: &Slice) -> Result<RowState> {
    // The sampled key ends a block. If it is a guard, the row before it stands for that block.
    let is_guard = |row: &lsm_tree::InternalValue| row.is_tombstone() && row.key.seqno == GUARD_SEQNO;
    let stored = table.range(..=key.clone()).rev().find(|row| !row.as_ref().is_ok_and(is_guard)).transpose()?;
    let Some(stored) = stored else { return Ok(RowState::Live) };

    let key = &stored.key.user_key;
    let is_deleted_by = |newer: Option<usize>| newer.is_none_or(|bytes| bytes < stored.value.len() / 2);
    // An unflushed overwrite does not count, because its flush would take the space that it frees.
    if unflushed.get(key).is_some_and(|newer| is_deleted_by(newer.map(|value| value.len()))) {
        return Ok(RowState::Deleted);
    }
    Ok(match runs.row_above(run, key)? {
        Some(newer) if is_deleted_by((!newer.is_tombstone()).then(|| newer.value.len())) => RowState::Deleted,
        Some(_) => RowState::Overwritten,
        None if stored.is_tombstone() => RowState::Marker,
        None => RowState::Live,
    })
}

/// The block index of a table. Its top level lists either the data blocks, or partitions that list them.
struct BlockIndex<'a> {
    table: &'a Table,
    file: File,
    top: Vec<KeyedBlockHandle>,
    /// The partitions that have been read, by their offset.
    partitions: BTreeMap<u64, Vec<KeyedBlockHandle>>,
}

impl<'a> BlockIndex<'a> {
    fn read(table: &'a Table) -> Result<Self> {
        let file = File::open(&*table.path)?;
        Ok(Self { table, top: index_entries(table, &file, table.regions.tli)?, file, partitions: BTreeMap::new() })
    }

    /// Returns the last key of the data block at `offset`, or of the last one if the offset is beyond it.
    fn key_near(&mut self, offset: u64) -> Result<Slice> {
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
}

fn index_entries(table: &Table, file: &File, handle: BlockHandle) -> Result<Vec<KeyedBlockHandle>> {
    let block = IndexBlock::new(Block::from_file(file, handle, table.metadata.index_block_compression)?);
    Ok(block.iter().map(|entry| entry.materialize(block.as_slice())).collect())
}
