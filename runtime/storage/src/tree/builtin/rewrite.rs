//! Table rewrite: frees the space of hidden rows by replacing one table with a copy of the others.
//!
//! The copy takes the table's place, so a rewrite works in any level, and needs space only for the rows that it keeps.
//! Only flushed rows hide others: the tables must stay a snapshot of the position that they record.

use lsm_tree::{InternalValue, Result, SeqNo};

use super::levels::Levels;
use super::merge::scan;
use super::output::{Output, StepError};
use super::table::Table;

/// One table of a tree.
#[derive(Clone, Copy)]
pub(super) struct Rewrite<'a> {
    pub(super) levels: &'a Levels,
    pub(super) run: usize,
    pub(super) table: &'a Table,
}

impl Rewrite<'_> {
    pub(super) fn level(self) -> usize {
        self.levels.runs[self.run].level
    }

    /// Returns the row that hides the table's row of `key`.
    pub(super) fn row_above(self, key: &[u8]) -> Result<Option<InternalValue>> {
        Levels::row(&self.levels.runs[..self.run], key, SeqNo::MAX)
    }

    /// Returns whether a row that is not in level 0 hides it.
    pub(super) fn is_hidden_below_top(self, key: &[u8]) -> Result<bool> {
        let between = self.levels.runs.get(self.levels.top().len()..self.run).unwrap_or_default();
        Ok(Levels::row(between, key, SeqNo::MAX)?.is_some())
    }

    /// Returns whether an older table has a value for this key. A deletion marker is needed only then.
    pub(super) fn has_value_below(self, key: &[u8]) -> Result<bool> {
        Ok(Levels::row(&self.levels.runs[self.run + 1..], key, SeqNo::MAX)?.is_some_and(|row| !row.is_tombstone()))
    }

    /// Returns the number of bytes by which the tree has shrunk.
    pub(super) fn run(self, output: &mut Output<'_>) -> std::result::Result<u64, StepError> {
        for row in scan(std::slice::from_ref(self.table)) {
            let row = row?;
            output.on_row()?;
            let key = &row.key.user_key;
            if self.row_above(key)?.is_none() && (!row.is_tombstone() || self.has_value_below(key)?) {
                output.write(row)?;
            }
        }
        let copied_bytes = output.replace(vec![self.table.clone()], self.level())?;
        Ok(self.table.metadata.disk_bytes.saturating_sub(copied_bytes))
    }
}
