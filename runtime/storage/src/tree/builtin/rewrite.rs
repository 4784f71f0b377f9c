//! Table rewrite: frees the space of hidden rows by copying the others to a new table, and then dropping the old one.
//!
//! The library cannot compact a chosen table, because its strategy trait names private types. It can add a table on top of
//! level 0, and drop all tables within a key range. Three rules follow:
//!
//! - A rewrite takes a table together with those that lie within its range, which are mostly none.
//! - The copy must reach beyond that range, or it would be dropped too. It gets a *guard*: a deletion marker for a key that
//!   no table has.
//! - The copy hides every other table, so it may be added only if no flush has ended since its rows were chosen.
//!
//! Only flushed rows hide others: the tables must stay a snapshot of the position that they record. A crash between the two
//! steps leaves tables that are entirely hidden, which the next rewrite drops.

use std::collections::HashSet;
use std::iter::successors;
use std::path::Path;

use lsm_tree::config::{BloomConstructionPolicy, FilterPolicyEntry};
use lsm_tree::merge::Merger;
use lsm_tree::table::Writer;
use lsm_tree::table::filter::standard_bloom;
use lsm_tree::{AbstractTree, AnyTree, InternalValue, KeyRange, Result, SeqNo, Slice, Table, TableId};

use super::scrub::table_path;
use super::tables::row_in_run;

/// The sequence number of a guard. No batch deletes a row at this position.
pub(super) const GUARD_SEQNO: SeqNo = 0;

/// The tables of one version of a tree.
pub(super) struct Runs {
    pub(super) version: u64,
    /// Newest first.
    runs: Vec<Vec<Table>>,
}

/// The tables within one key range.
pub(super) struct Rewrite<'a> {
    runs: &'a Runs,
    pub(super) keys: KeyRange,
    /// Each table with the number of its run.
    pub(super) tables: Vec<(usize, &'a Table)>,
    ids: HashSet<TableId>,
}

impl Runs {
    pub(super) fn of(tree: &AnyTree) -> Self {
        let version = tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter()).map(|run| run.to_vec()).collect();
        Self { version: version.id(), runs }
    }

    /// Returns each table with the number of its run.
    pub(super) fn tables(&self) -> impl Iterator<Item = (usize, &Table)> {
        self.runs.iter().enumerate().flat_map(|(number, run)| run.iter().map(move |table| (number, table)))
    }

    /// Returns the row that hides those of `key` in a run.
    pub(super) fn row_above(&self, run: usize, key: &[u8]) -> Result<Option<InternalValue>> {
        let hash = standard_bloom::Builder::get_hash(key);
        let newest = self.runs[..run].iter().find_map(|run| row_in_run(run, key, SeqNo::MAX, hash).transpose());
        Ok(newest.transpose()?.map(|(_, row)| row))
    }
}

impl<'a> Rewrite<'a> {
    pub(super) fn of(runs: &'a Runs, table: &Table) -> Self {
        let keys = table.metadata.key_range.clone();
        let tables: Vec<_> =
            runs.tables().filter(|(_, other)| keys.contains_range(&other.metadata.key_range)).collect();
        Self { runs, keys, ids: tables.iter().map(|(_, table)| table.id()).collect(), tables }
    }

    pub(super) fn input_bytes(&self) -> u64 {
        self.tables.iter().map(|(_, table)| table.metadata.file_size).sum()
    }

    /// Returns whether a table that stays has a row with this key. A deletion marker is needed only then.
    pub(super) fn is_in_other_table(&self, key: &[u8]) -> Result<bool> {
        let hash = standard_bloom::Builder::get_hash(key);
        for run in &self.runs.runs {
            if row_in_run(run, key, SeqNo::MAX, hash)?.is_some_and(|(table, _)| !self.ids.contains(&table)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Writes the copy, unless it would be empty. `on_row` is called for each row that is read, and may end the rewrite.
    pub(super) fn copy(&self, tree: &AnyTree, folder: &Path, on_row: &dyn Fn() -> Result<()>) -> Result<Option<Table>> {
        let inputs = self.tables.iter().map(|&(run, table)| self.kept_rows(run, table, on_row));
        let mut rows = Merger::new(inputs.collect::<Result<_>>()?).peekable();
        if rows.peek().is_none() {
            return Ok(None);
        }

        let guard = InternalValue::new_tombstone(self.guard_key()?, GUARD_SEQNO);
        let (first, last) =
            if guard.key.user_key < *self.keys.min() { (Some(guard), None) } else { (None, Some(guard)) };
        write_table(tree, folder, first.map(Ok).into_iter().chain(rows).chain(last.map(Ok))).map(Some)
    }

    /// Returns the rows of a table that reads can reach. No two tables return the same key.
    fn kept_rows(
        &self,
        run: usize,
        table: &Table,
        on_row: &dyn Fn() -> Result<()>,
    ) -> Result<impl Iterator<Item = Result<InternalValue>>> {
        let mut previous: Option<Slice> = None;
        let mut keep = move |row: InternalValue| {
            on_row()?;
            let key = &row.key.user_key;
            // A table can hold several versions of a key, newest first.
            let is_hidden =
                previous.replace(key.clone()).as_ref() == Some(key) || self.runs.row_above(run, key)?.is_some();
            let is_kept = !is_hidden && (!row.is_tombstone() || self.is_in_other_table(key)?);
            Ok(is_kept.then_some(row))
        };
        Ok(table.scan()?.filter_map(move |row| row.and_then(&mut keep).transpose()))
    }

    /// Returns a key just outside the range that no table has. Successive rewrites alternate between the two ends, so that
    /// the key does not grow.
    fn guard_key(&self) -> Result<Vec<u8>> {
        let (min, max) = (self.keys.min(), self.keys.max());
        let ends_with_marker = self.runs.row_above(self.runs.runs.len(), max)?.is_some_and(|row| row.is_tombstone());
        let before = (1..min.len()).rev().map(|length| min[..length].to_vec()).filter(|_| ends_with_marker);
        let after = successors(Some(max.to_vec()), |key| Some([key, &[0][..]].concat())).skip(1);

        let if_unused =
            |key: Vec<u8>| self.is_in_other_table(&key).map(|is_used| (!is_used).then_some(key)).transpose();
        before.chain(after).find_map(if_unused).expect("the keys after the range are endless")
    }
}

/// Writes exactly one table, compressed like those of the last level. A flush would split it, and not compress it.
fn write_table(tree: &AnyTree, folder: &Path, rows: impl Iterator<Item = Result<InternalValue>>) -> Result<Table> {
    let config = tree.tree_config();
    let bloom = match config.filter_policy.last() {
        Some(FilterPolicyEntry::Bloom(policy)) => *policy,
        Some(FilterPolicyEntry::None) | None => BloomConstructionPolicy::BitsPerKey(0.0),
    };
    let id = tree.get_next_table_id();
    let path = table_path(folder, id);
    let mut writer = Writer::new(path.clone(), id, 0)?
        .use_partitioned_index()
        .use_partitioned_filter()
        .use_data_block_compression(*config.data_block_compression_policy.last().expect("a policy is never empty"))
        .use_bloom_policy(bloom);

    for row in rows {
        writer.write(row?)?;
    }
    let (_, checksum) = writer.finish()?.expect("the table has its guard");
    Table::recover(path, checksum, 0, tree.id(), config.cache.clone(), config.descriptor_table.clone(), false, false)
}
