//! Finds the garbage in an LSM tree: rows that were deleted or overwritten, and deletion markers that hide nothing.
//!
//! Leveled compaction looks only at the sizes of levels, so without further writes it keeps garbage forever. A sample of
//! the whole tree nominates tables, and a sample of each decides whether its rewrite is worthwhile.
//!
//! Everything is derived from the tables, so a restart forgets nothing.

use lsm_tree::{Error, Result, Slice};

use super::block_index::BlockIndex;
use super::leveling::{BASE_LEVEL_TABLES, FLUSHES_PER_MERGE};
use super::levels::Levels;
use super::rewrite::Rewrite;
use super::unflushed::Unflushed;
use crate::tree::backend::SpareSpace;
use crate::tree::sizing::TABLE_BYTES_MAX;

/// The number of rows that an estimate reads, whatever the size of its tables.
const SAMPLES: u64 = 128;
/// The share of garbage from which a rewrite is worthwhile. Tables at rest thus take less than 1.5 times their live rows.
const GARBAGE_PERCENT_MIN: u64 = 30;
/// The lower share that applies to deleted rows, which no later write may push out, and to all garbage if space is short.
const URGENT_PERCENT_MIN: u64 = 12;
/// The share that applies on a full disk, which has no other writes to do.
const FULL_DISK_PERCENT_MIN: u64 = 3;
/// With less free space than this, the merge of level 0 no longer fits in one step.
const SHORT_SPACE_BYTES: u64 = 320 << 20;
/// A merge may read this many bytes for each one that it frees, which is about the cost of leveled compaction.
const MERGED_BYTES_PER_FREED_BYTE: u64 = 8;
/// A rewrite must free at least a block, or the fixed size of a table would pass for garbage.
pub(super) const FREED_BYTES_MIN: u64 = 4 << 10;
/// A table of this size may have only one data block, and so only one row that a sample can pick.
const ONE_BLOCK_TABLE_BYTES: u64 = 8 << 10;
/// Less garbage than this is not worth a flush.
pub(crate) const GARBAGE_BYTES_MIN: u64 = 32 << 10;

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
    /// Overwritten only by a row of level 0.
    OverwrittenInTop,
    /// Deleted, replaced by a much smaller row such as a tombstone record, or a deletion marker that hides nothing.
    Deleted,
    /// Deleted by a row that is not flushed yet.
    DeletedInMemory,
}

/// Returns how much garbage an early flush must free to pay for its share of the merge that follows.
pub(super) fn bytes_worth_a_flush(levels: &Levels) -> u64 {
    let merged_bytes = levels.bytes().min(BASE_LEVEL_TABLES * TABLE_BYTES_MAX) / FLUSHES_PER_MERGE as u64;
    GARBAGE_BYTES_MIN.max(merged_bytes / MERGED_BYTES_PER_FREED_BYTE)
}

/// Returns about how much garbage a flush of `unflushed` would add to these tables by deleting rows.
pub(super) fn bytes_deleted_by(unflushed: &Unflushed, tables: &[Rewrite<'_>]) -> Result<u64> {
    let samples = sample(tables, unflushed)?;
    Ok(total_bytes(tables) * samples.iter().filter(|(_, state)| *state == RowState::DeletedInMemory).count() as u64
        / SAMPLES)
}

/// Returns one of these rewrites that would be worthwhile after a flush of `unflushed`.
pub(super) fn find<'a>(tables: &[Rewrite<'a>], unflushed: &Unflushed, space: SpareSpace) -> Result<Finding<'a>> {
    let is_short = space.is_disk_full || space.bytes < SHORT_SPACE_BYTES;
    // A rewrite looks up each of its rows, and a merge would write the same table again within seconds.
    let is_left_to_merge = |state: RowState| state == RowState::OverwrittenInTop && space.expects_merge && !is_short;
    let sample = |tables: &[Rewrite<'a>]| {
        let mut samples = sample(tables, unflushed)?;
        samples.iter_mut().filter(|(_, state)| is_left_to_merge(*state)).for_each(|(_, state)| *state = RowState::Live);
        Result::Ok(samples)
    };
    let samples = sample(tables)?;
    // Further flushes make a merge drop the garbage of level 0, so that is left to them while it is a small part of the tree.
    let includes_top = is_short || garbage_percent(&samples) >= URGENT_PERCENT_MIN;

    // The tables with the most garbage come first, so that the others can collect more of it.
    let mut nominated: Vec<&[(Rewrite<'a>, RowState)]> =
        samples.chunk_by(|a, b| a.0.table.id() == b.0.table.id()).collect();
    nominated.retain(|part| garbage_percent(part) > 0 && (includes_top || part[0].0.level() > 0));
    nominated.sort_by_key(|part| std::cmp::Reverse(garbage_percent(part)));

    let mut finding = Finding::Nothing;
    for rewrite in nominated.into_iter().map(|part| part[0].0) {
        let bytes = rewrite.table.metadata.disk_bytes;
        if bytes <= ONE_BLOCK_TABLE_BYTES {
            continue;
        }
        let samples = sample(&[rewrite])?;
        let freed_bytes = bytes * garbage_percent(&samples) / 100;
        if !is_worthwhile(&samples, space) || freed_bytes < FREED_BYTES_MIN {
            continue;
        }

        // The margin is for the error of the estimate.
        if (bytes - freed_bytes) / 8 * 9 <= space.bytes {
            return Ok(Finding::Rewrite(rewrite));
        }
        finding = Finding::NoSpace;
    }
    Ok(finding)
}

fn total_bytes(tables: &[Rewrite<'_>]) -> u64 {
    tables.iter().map(|rewrite| rewrite.table.metadata.disk_bytes).sum()
}

fn is_worthwhile(samples: &[(Rewrite<'_>, RowState)], space: SpareSpace) -> bool {
    let garbage_percent_min = match space {
        SpareSpace { is_disk_full: true, .. } => FULL_DISK_PERCENT_MIN,
        SpareSpace { bytes: ..SHORT_SPACE_BYTES, .. } => URGENT_PERCENT_MIN,
        SpareSpace { .. } => GARBAGE_PERCENT_MIN,
    };
    garbage_percent(samples) >= garbage_percent_min
        || percent(samples, |state| matches!(state, RowState::Deleted | RowState::DeletedInMemory))
            >= URGENT_PERCENT_MIN
}

fn garbage_percent(samples: &[(Rewrite<'_>, RowState)]) -> u64 {
    percent(samples, |state| state != RowState::Live)
}

fn percent(samples: &[(Rewrite<'_>, RowState)], is_counted: impl Fn(RowState) -> bool) -> u64 {
    (samples.iter().filter(|(_, state)| is_counted(*state)).count() * 100 / samples.len().max(1)) as u64
}

/// Picks rows evenly by bytes rather than by their number, so that a few large values count for what they occupy.
fn sample<'a>(tables: &[Rewrite<'a>], unflushed: &Unflushed) -> Result<Vec<(Rewrite<'a>, RowState)>> {
    let total_bytes = total_bytes(tables);
    let mut offsets = (0..SAMPLES).map(|number| total_bytes * (2 * number + 1) / (2 * SAMPLES)).peekable();
    let mut samples = Vec::new();
    let mut start = 0;
    for &rewrite in tables {
        let size = rewrite.table.metadata.disk_bytes;
        if offsets.peek().is_some_and(|offset| *offset < start + size) {
            let mut index = BlockIndex::read(rewrite.table)?;
            while let Some(offset) = offsets.next_if(|offset| *offset < start + size) {
                samples.push((rewrite, state_of(rewrite, unflushed, &index.key_near(offset - start)?)?));
            }
        }
        start += size;
    }
    Ok(samples)
}

fn state_of(rewrite: Rewrite<'_>, unflushed: &Unflushed, key: &Slice) -> Result<RowState> {
    let stored = rewrite
        .table
        .range(key.clone(), Some([key, &[0][..]].concat().into()))
        .next()
        .ok_or(Error::Unrecoverable)??;
    let is_deleted_by = |newer: Option<usize>| newer.is_none_or(|bytes| bytes < stored.value.len() / 2);
    // An unflushed overwrite does not count, because its flush would take the space that it frees.
    if unflushed.get(key).is_some_and(|newer| is_deleted_by(newer.map(|value| value.len()))) {
        return Ok(if rewrite.row_above(key)?.is_some() { RowState::Deleted } else { RowState::DeletedInMemory });
    }
    Ok(match rewrite.row_above(key)? {
        Some(newer) if is_deleted_by((!newer.is_tombstone()).then(|| newer.value.len())) => RowState::Deleted,
        Some(_) if rewrite.is_hidden_below_top(key)? => RowState::Overwritten,
        Some(_) => RowState::OverwrittenInTop,
        None if stored.is_tombstone() && !rewrite.has_value_below(key)? => RowState::Deleted,
        None => RowState::Live,
    })
}
