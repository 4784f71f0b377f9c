//! The tables of one version of a tree, by level.
//!
//! A *run* is a list of tables in key order that do not overlap. Each flush adds a run to level 0, and every other level
//! has at most one. The first run that has a key has its newest row.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, Result, SeqNo, Slice, TableId};

use super::overlay::{TableRows, newest_versions, overlay_all};
use super::table::{Table, TableCaches};

/// The number of levels in the library's manifest.
pub(super) const LEVELS: usize = 7;

/// See the module documentation.
#[derive(Clone, Default)]
pub(crate) struct Levels {
    pub(crate) version: u64,
    /// Newest first.
    pub(crate) runs: Vec<Run>,
}

#[derive(Clone)]
pub(crate) struct Run {
    pub(crate) level: usize,
    /// Never empty.
    pub(crate) tables: Arc<[Table]>,
    pub(crate) bytes: u64,
}

/// An atomic change of the tables.
pub(super) struct Edit {
    pub(super) removed: Vec<Table>,
    /// In level 0, these join the oldest run that loses a table, or else become the newest run.
    pub(super) added: Vec<Table>,
    pub(super) level: usize,
}

impl Run {
    fn new(level: usize, tables: Vec<Table>) -> Self {
        Self { level, bytes: bytes_of(&tables), tables: tables.into() }
    }

    /// Returns the positions of the tables that may have a key from `first` to `last`.
    pub(super) fn overlapping(&self, first: &[u8], last: &[u8]) -> Range<usize> {
        let start = self.tables.partition_point(|table| table.metadata.key_range.max().as_ref() < first);
        start..self.tables.partition_point(|table| table.metadata.key_range.min().as_ref() <= last).max(start)
    }

    fn row(&self, key: &[u8], below: SeqNo, hash: u64) -> Result<Option<InternalValue>> {
        let table = self.tables.get(self.tables.partition_point(|table| table.metadata.key_range.max().as_ref() < key));
        table.filter(|table| table.metadata.key_range.contains_key(key)).map_or(Ok(None), |it| it.get(key, below, hash))
    }

    fn rows(&self, keys: &Range<Slice>, below: SeqNo) -> Option<TableRows<'static>> {
        let positions = Some(self.overlapping(&keys.start, &keys.end)).filter(|positions| !positions.is_empty())?;
        let (tables, Range { start, end }) = (Arc::clone(&self.tables), keys.clone());
        let rows = positions.flat_map(move |position| tables[position].range(start.clone(), Some(end.clone())));
        Some(newest_versions(rows.filter(move |row| row.as_ref().map_or(true, |row| row.key.seqno < below))))
    }
}

impl Levels {
    /// Returns the tables that the library has opened.
    pub(crate) fn of(tree: &AnyTree) -> Result<Self> {
        let (version, caches) = (tree.current_version(), &TableCaches::of(tree));
        let levels = || version.iter_levels().enumerate();
        // A level with several runs counts as level 0, and so do those above it.
        let top = levels().filter(|(_, runs)| runs.run_count() > 1).last().map_or(0, |(level, _)| level);
        let runs = levels().flat_map(|(level, runs)| {
            let level = if level <= top { 0 } else { level };
            runs.iter().map(move |run| {
                Ok(Run::new(level, run.iter().map(|table| Table::adopt(table, caches)).collect::<Result<_>>()?))
            })
        });
        Ok(Self { version: version.id(), runs: runs.collect::<Result<_>>()? })
    }

    /// Returns each table with the number of its run.
    pub(crate) fn tables(&self) -> impl Iterator<Item = (usize, &Table)> {
        self.runs.iter().enumerate().flat_map(|(number, run)| run.tables.iter().map(move |table| (number, table)))
    }

    pub(super) fn table(&self, id: TableId) -> Option<(usize, &Table)> {
        self.tables().find(|(_, table)| table.id() == id)
    }

    /// Returns the runs of level 0.
    pub(super) fn top(&self) -> &[Run] {
        &self.runs[..self.runs.partition_point(|run| run.level == 0)]
    }

    pub(super) fn run_of(&self, level: usize) -> Option<&Run> {
        self.runs.iter().find(|run| run.level == level)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| run.bytes).sum()
    }

    /// Returns the rows within `keys` whose sequence number is less than `below`, including deletion markers.
    pub(super) fn rows(runs: &[Run], keys: &Range<Slice>, below: SeqNo) -> TableRows<'static> {
        overlay_all(runs.iter().filter_map(|run| run.rows(keys, below)))
    }

    /// Returns the newest row of a key in these runs, which may be a deletion marker.
    pub(super) fn row(runs: &[Run], key: &[u8], below: SeqNo) -> Result<Option<InternalValue>> {
        let hash = standard_bloom::Builder::get_hash(key);
        runs.iter().find_map(|run| run.row(key, below, hash).transpose()).transpose()
    }

    pub(super) fn edited(&self, edit: &Edit, version: u64) -> Self {
        let removed: HashSet<TableId> = edit.removed.iter().map(|table| table.id()).collect();
        let loses_table = |run: &Run| run.tables.iter().any(|table| removed.contains(&table.id()));
        let mut runs = self.runs.clone();
        let target = runs.iter().rposition(|run| run.level == edit.level && (edit.level > 0 || loses_table(run)));
        let target = target.unwrap_or_else(|| {
            let at = runs.partition_point(|run| run.level < edit.level);
            runs.insert(at, Run::new(edit.level, Vec::new()));
            at
        });

        for (number, run) in runs.iter_mut().enumerate().filter(|(number, run)| *number == target || loses_table(run)) {
            let mut tables: Vec<Table> = run.tables.iter().filter(|it| !removed.contains(&it.id())).cloned().collect();
            tables.extend(edit.added.iter().filter(|_| number == target).cloned());
            tables.sort_by(|a, b| a.metadata.key_range.min().cmp(b.metadata.key_range.min()));
            let is_disjoint = tables.is_sorted_by(|a, b| a.metadata.key_range.max() < b.metadata.key_range.min());
            assert!(is_disjoint, "the tables of a run must not overlap");
            *run = Run::new(run.level, tables);
        }
        runs.retain(|run| !run.tables.is_empty());
        Self { version, runs }
    }
}

pub(super) fn bytes_of(tables: &[Table]) -> u64 {
    tables.iter().map(|table| table.metadata.disk_bytes).sum()
}
