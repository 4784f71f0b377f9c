//! Incremental merge: writes the rows of newer tables into an older run, and frees that run's tables as it passes them.
//!
//! The newer tables stay until the end. They hide the rows that were copied from them, so each intermediate version reads
//! the same, and a merge that ends early leaves only duplicates. It needs space for the newer tables and about one more.

use std::iter::from_fn;

use lsm_tree::{InternalValue, Slice};

use super::levels::{Edit, bytes_of};
use super::output::{Output, StepError};
use super::overlay::{TableRows, newest_versions, overlay, overlay_all};
use super::table::Table;

/// The fewest and the most tables' worth that a merge writes before it frees older tables. Each time leaves a short table.
const STEP_QUARTERS_MIN: u64 = 1;
const STEP_QUARTERS_MAX: u64 = 16;

/// See the module documentation.
pub(super) struct Merge {
    /// Parts of adjacent runs, newest first.
    pub(super) newer: Vec<Vec<Table>>,
    /// The tables of the target run that they overlap. In level 0, that is the whole run.
    pub(super) older: Vec<Table>,
    pub(super) level: usize,
    /// Whether no run is older than the target, so that deletion markers hide nothing.
    pub(super) is_oldest: bool,
}

impl Merge {
    fn is_move(&self) -> bool {
        self.older.is_empty() && self.newer.len() == 1
    }

    pub(super) fn inputs(&self) -> impl Iterator<Item = &Table> {
        self.newer.iter().flatten().chain(&self.older)
    }

    /// Returns the free space that the merge needs, if new tables have `table_bytes`.
    pub(super) fn bytes_needed(&self, table_bytes: u64) -> u64 {
        let largest = self.older.iter().map(|table| table.metadata.disk_bytes).max().unwrap_or(0);
        let older = bytes_of(&self.older).min(largest + table_bytes / 4 * STEP_QUARTERS_MIN);
        if self.is_move() { 0 } else { self.newer.iter().map(|run| bytes_of(run)).sum::<u64>() + older }
    }

    pub(super) fn run(self, spare_bytes: u64, output: &mut Output<'_>) -> Result<(), StepError> {
        let quarter = output.table_bytes() / 4;
        let surplus = spare_bytes.saturating_sub(self.bytes_needed(output.table_bytes()));
        let step_bytes = (quarter * STEP_QUARTERS_MIN).saturating_add(surplus).min(quarter * STEP_QUARTERS_MAX);
        let (is_move, Self { newer, older, level, is_oldest }) = (self.is_move(), self);
        if is_move {
            return output.apply(Edit { removed: newer.concat(), added: newer.concat(), level });
        }

        let mut newer_rows = overlay_all(newer.iter().map(|run| scan(run))).peekable();
        let mut pieces = older.into_iter().peekable();
        let mut passed: Vec<Table> = Vec::new();
        loop {
            let table = pieces.next();
            let is_last = pieces.peek().is_none();
            let end: Option<&Slice> = table.as_ref().filter(|_| !is_last).map(|table| table.metadata.key_range.max());
            let is_in_piece = |row: &InternalValue| end.is_none_or(|end| row.key.user_key <= *end);
            let newer_piece = from_fn(|| newer_rows.next_if(|row| row.as_ref().map_or(true, is_in_piece)));

            for row in overlay(scan(table.as_slice()), newer_piece, |row: &InternalValue| &row.key.user_key) {
                let row = row?;
                output.on_row()?;
                if !(is_oldest && row.is_tombstone()) {
                    output.write(row)?;
                }
            }

            passed.extend(table);
            if is_last {
                return output.replace([passed, newer.concat()].concat(), level).map(drop);
            }
            if output.bytes() >= step_bytes {
                output.replace(std::mem::take(&mut passed), level)?;
            }
        }
    }
}

/// Reads a run from start to end, without the block cache.
pub(super) fn scan(run: &[Table]) -> TableRows<'_> {
    newest_versions(run.iter().flat_map(|table| {
        let (rows, error) = table.scan().map_or_else(|error| (None, Some(Err(error))), |rows| (Some(rows), None));
        rows.into_iter().flatten().chain(error)
    }))
}
