//! In-memory tree: the storage of a store without a log, and the reference model for other trees.
//!
//! Ranges are copy-on-write, so the cost of a clone is proportional to the number of ranges.

use super::tree::{Piece, Tree, TreeBatch};
use crate::io::storage_op::{StoreError, StoreOp, StoreOutcome};
use crate::types::id::LogPosition;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::shared::Shared;
use alloc::collections::BTreeMap;
use bytes::Bytes;
use core::ops::Bound;
use serde::{Deserialize, Serialize};

/// An in-memory [`Tree`]. See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapTree {
    ranges: BTreeMap<RowRange, Shared<BTreeMap<Bytes, RowValue>>>,
    applied: LogPosition,
    /// The number of keys that have a value.
    keys: u64,
}

impl MapTree {
    /// Returns the value of a row.
    pub fn value(&self, row: &Row) -> Option<&RowValue> {
        self.ranges.get(&row.range)?.get(&row.key)
    }

    /// Returns the rows of a range in key order.
    pub fn rows(&self, range: RowRange) -> impl Iterator<Item = (&Bytes, &RowValue)> {
        self.ranges.get(&range).into_iter().flat_map(|rows| rows.iter())
    }

    /// Returns all rows of a kind in order.
    pub fn of_kind(&self, kind: RowKind) -> impl Iterator<Item = (RowRange, &Bytes, &RowValue)> {
        let ranges = self.ranges.range(RowRange::own(kind)..).take_while(move |(range, _)| range.kind == kind);
        ranges.flat_map(|(range, rows)| rows.iter().map(|(key, value)| (*range, key, value)))
    }

    /// Returns the number of rows of a kind.
    pub fn count(&self, kind: RowKind) -> usize {
        self.of_kind(kind).count()
    }

    /// The number of keys that have a value.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Returns the last applied log position.
    pub fn applied(&self) -> LogPosition {
        self.applied
    }

    /// Applies a batch.
    pub fn change(&mut self, batch: TreeBatch) {
        assert!(batch.applied >= self.applied, "batches are applied in log order");
        for (Row { range, key }, value) in batch.rows {
            let rows = self.ranges.entry(range).or_default().make_mut();
            match value {
                Some(value) => drop(rows.insert(key, value)),
                None => drop(rows.remove(&key)),
            }
        }
        self.applied = batch.applied;
        self.keys = self.keys.saturating_add_signed(batch.keys_more);
    }

    /// Executes an operation synchronously, without a log.
    pub fn execute(&mut self, op: StoreOp) -> StoreOutcome {
        super::execute(self, op)
    }
}

impl Tree for MapTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        Ok(self.value(row).cloned())
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        let mut piece = Piece::default();
        let Some(rows) = self.ranges.get(&range) else { return Ok(piece) };
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        for (key, value) in rows.range::<Bytes, _>((from, Bound::Unbounded)) {
            if piece.push(key.clone(), value.clone(), bytes_max) {
                break;
            }
        }
        Ok(piece)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        self.change(batch);
        Ok(())
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        Ok(self.applied)
    }
}
