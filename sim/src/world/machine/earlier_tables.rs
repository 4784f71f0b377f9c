//! The rows of a tree's earlier tables, which damage can bring back.
//!
//! After a lost write, a block of a real table reads as that of an earlier one. The engine refuses it by its digest. But when
//! the node writes off the loss, the tables below show their rows of the same keys: old versions, and values that were
//! deleted long ago. The node must take none of them for current.

use quorate_core::storage::store::{MapTree, header_row};
use quorate_core::types::id::PartitionRef;
use quorate_core::types::row::{Row, RowKind, RowValue};
use serde::{Deserialize, Serialize};

/// Two earlier states of a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EarlierTables {
    /// The older first. It is from the second quarter of the tree's life.
    states: [MapTree; 2],
    batches: u64,
}

impl EarlierTables {
    pub(super) fn on_applied(&mut self, live: &MapTree) {
        self.batches += 1;
        if self.batches.is_power_of_two() {
            self.states = [std::mem::take(&mut self.states[1]), live.clone()];
        }
    }

    /// Forgets the states that a crash has undone, since no table had them.
    pub(super) fn on_rolled_back(&mut self, live: &MapTree) {
        self.states.iter_mut().filter(|state| state.applied() > live.applied()).for_each(|state| *state = live.clone());
    }

    /// Returns the partition rows from `first` to `last` in one of the states. The header of an index is left out: the node
    /// deletes it just before a write-off, and that deletion hides the earlier tables.
    pub(super) fn rows(&self, is_older: bool, first: &Row, last: &Row) -> Vec<(Row, RowValue)> {
        let state = &self.states[usize::from(!is_older)];
        let rows = RowKind::ALL.into_iter().filter(|kind| !kind.is_own()).flat_map(|kind| state.of_kind(kind));
        let rows = rows.map(|(range, key, value)| (range.row(key.clone()), value.clone()));
        let is_header = |row: &Row| *row == header_row(PartitionRef::new(row.range.group, row.range.partition));
        rows.filter(|(row, _)| first <= row && row <= last && !is_header(row)).collect()
    }
}
