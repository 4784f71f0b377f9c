//! Leveled compaction: chooses the next merge that fits into the free space.
//!
//! Level 0 is merged into the *base level* after four flushes. That level may hold four tables, or 256 MiB, and each further one ten times
//! as much. A level above its size passes on the table that overlaps the least of the next. The data begins in the last
//! level, and when all levels are above their sizes, the one before them becomes the base level.
//!
//! With little space, only the oldest tables of level 0 go down. With less still, its newest runs merge with each other.
//! The same alternatives lead around a corrupt table.

use super::levels::{LEVELS, Levels, Run, bytes_of};
use super::merge::Merge;
use super::table::Table;

/// Level 0 is merged after this many flushes, however small they are.
pub(super) const FLUSHES_PER_MERGE: usize = 4;
pub(super) const BASE_LEVEL_TABLES: u64 = 4;
const LEVEL_RATIO: u64 = 10;
/// Runs of level 0 merge with each other only from this number on, because they must be written once more later.
const TOP_RUNS_MAX: usize = 6;

pub(super) enum Choice {
    Nothing,
    /// A merge is due, but none fits. The smallest needs this many bytes.
    NoSpace(u64),
    Merge(Merge),
}

/// `table_bytes` is the size of new tables.
pub(super) fn choose(
    levels: &Levels,
    spare_bytes: u64,
    table_bytes: u64,
    is_corrupt: impl Fn(&Table) -> bool,
) -> Choice {
    let base = base_level(levels, table_bytes);
    if let Some(oldest) = levels.top().last().filter(|_| levels.run_of(base).is_none()) {
        let is_due = levels.top().len() >= FLUSHES_PER_MERGE && oldest.bytes > level_bytes_max(0, table_bytes);
        // The first run of a tree, or one that a repair has left in level 0, moves without being written.
        if base == LEVELS - 1 || is_due {
            return Choice::Merge(into_level(levels, vec![oldest.tables.to_vec()], base));
        }
    }

    let permille = |level: usize| match levels.run_of(level) {
        Some(_) if level == 0 => (levels.top().len() * 1_000 / FLUSHES_PER_MERGE) as u64,
        Some(run) => run.bytes / (level_bytes_max(level - base, table_bytes) / 1_000),
        None => 0,
    };
    let mut due: Vec<usize> = (0..LEVELS - 1).filter(|level| permille(*level) >= 1_000).collect();
    due.sort_by_key(|level| std::cmp::Reverse(permille(*level)));

    let of_level = |level: usize| -> Box<dyn Iterator<Item = Merge>> {
        match level {
            0 => Box::new(oldest_tables(levels, base)),
            _ => Box::new(least_overlapping(levels, level)),
        }
    };
    let mut choice = Choice::Nothing;
    let merges = due.into_iter().flat_map(of_level).chain(newest_runs(levels));
    for merge in merges.filter(|merge| !merge.inputs().any(&is_corrupt)) {
        choice = match (merge.bytes_needed(table_bytes), choice) {
            (bytes, _) if bytes <= spare_bytes => return Choice::Merge(merge),
            (bytes, Choice::NoSpace(least)) => Choice::NoSpace(least.min(bytes)),
            (bytes, Choice::Nothing | Choice::Merge(_)) => Choice::NoSpace(bytes),
        };
    }
    choice
}

fn level_bytes_max(below_base: usize, table_bytes: u64) -> u64 {
    BASE_LEVEL_TABLES * table_bytes * LEVEL_RATIO.pow(below_base as u32)
}

fn base_level(levels: &Levels, table_bytes: u64) -> usize {
    let lower = &levels.runs[levels.top().len()..];
    let Some(first) = lower.first().map(|run| run.level) else { return LEVELS - 1 };
    let is_outgrown = first > 1 && lower.iter().all(|run| run.bytes > level_bytes_max(run.level - first, table_bytes));
    first - usize::from(is_outgrown)
}

/// Returns the merge of these runs, newest first, with the tables of a level that they overlap.
fn into_level(levels: &Levels, newer: Vec<Vec<Table>>, level: usize) -> Merge {
    let ranges = || newer.iter().flatten().map(|table| &table.metadata.key_range);
    let first = ranges().map(|range| range.min()).min().expect("a merge has a table");
    let last = ranges().map(|range| range.max()).max().expect("a merge has a table");
    let older = levels.run_of(level).map_or_default(|run| run.tables[run.overlapping(first, last)].to_vec());
    Merge { newer, older, level, is_oldest: levels.runs.iter().all(|run| run.level <= level) }
}

/// Returns the merges of level 0 into the base level: of all its tables, and then of ever fewer, without the newest.
fn oldest_tables(levels: &Levels, base: usize) -> impl Iterator<Item = Merge> {
    let mut runs: Vec<Vec<Table>> = levels.top().iter().map(|run| run.tables.to_vec()).collect();
    std::iter::from_fn(move || {
        let merge = Some(runs.clone()).filter(|runs| !runs.is_empty()).map(|runs| into_level(levels, runs, base))?;
        let kept = if runs.len() == 1 { runs[0].len() / 2 } else { 0 };
        runs[0].truncate(kept);
        runs.retain(|run| !run.is_empty());
        Some(merge)
    })
}

/// Returns the merge of each table of a level into the next, beginning with the table that overlaps the least.
fn least_overlapping(levels: &Levels, level: usize) -> impl Iterator<Item = Merge> {
    let overlap_permille = |table: &&Table| {
        let range = &table.metadata.key_range;
        let overlap = |next: &Run| bytes_of(&next.tables[next.overlapping(range.min(), range.max())]);
        levels.run_of(level + 1).map_or(0, overlap) * 1_000 / table.metadata.disk_bytes
    };
    let mut tables: Vec<&Table> = levels.run_of(level).map_or_default(|run| run.tables.iter().collect());
    tables.sort_by_cached_key(overlap_permille);
    tables.into_iter().map(move |table| into_level(levels, vec![vec![table.clone()]], level + 1))
}

/// Returns the merges within level 0: of all its runs, and then of ever fewer, without the oldest.
fn newest_runs(levels: &Levels) -> impl Iterator<Item = Merge> {
    let top = Some(levels.top()).filter(|top| top.len() >= TOP_RUNS_MAX).unwrap_or_default();
    (1..top.len()).rev().map(move |target| Merge {
        newer: top[..target].iter().map(|run| run.tables.to_vec()).collect(),
        older: top[target].tables.to_vec(),
        level: 0,
        is_oldest: target + 1 == levels.runs.len(),
    })
}
