//! The released interface to a sorted tree, and its adapter to the internal one.

use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::{DerefMut, RangeInclusive};
use quorate_node::io::storage_op::{LostRows, StoreError, StoreOutcome, WrittenOff};
use quorate_node::storage::store::{self, Piece};
use quorate_node::types::id::LogPosition;
use quorate_node::types::row::{self, RowValue};
use quorate_node::v2::row::{Row, RowKind, RowRange};
use quorate_node::v2::storage::StoreOp;
use serde::{Deserialize, Serialize};

/// A sorted table of rows, to which the log is applied.
pub trait Tree {
    /// Returns the value of a row as of the last applied batch.
    ///
    /// # Errors
    /// Returns [`StoreError::Corrupt`] or [`StoreError::Io`] rather than a wrong value.
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError>;

    /// Returns the rows of a range in key order, starting after `after`, until the page is full ([`Piece::push`]).
    ///
    /// # Errors
    /// As for [`Tree::get`]. A partial page is never returned.
    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError>;

    /// Applies one batch atomically: after a crash, either all of it is present or none.
    ///
    /// # Errors
    /// On any error the store stops, and the node must recover from its disk.
    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError>;

    /// Returns the log position that the tree reflects. The data on disk is always a consistent snapshot of all rows at
    /// one such position.
    ///
    /// # Errors
    /// Fails if the tree cannot be read.
    fn cut(&self) -> Result<LogPosition, StoreError>;

    /// Returns whether partition indexes include Merkle hashes. They spare repair a scan of the partition, but cost two
    /// more rows per write, which a tree in memory may not want to pay. The answer must never change.
    fn indexes_hashes(&self) -> bool {
        true
    }

    /// Returns the rows that are permanently lost. Access to them is rejected: see [`LostRows`].
    fn lost(&self) -> Vec<LostRows> {
        Vec::new()
    }

    /// Adds rows to the lost ones, because replay could not read what it needs to restore them. Each span is within one
    /// range, and may be lost already. The change must be durable no later than the next batch, whose position is `at`.
    ///
    /// The default records nothing. It accepts only partitions that have a loss already, since they will be rebuilt.
    ///
    /// # Errors
    /// Fails if the loss cannot be recorded. The store then does not open, because it would serve stale rows.
    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], at: LogPosition) -> Result<(), StoreError> {
        let (known, _) = (self.lost(), at);
        let has_loss = |span: &RangeInclusive<Row>| {
            let row::RowRange { group, partition, .. } = span.start().range.into();
            known.iter().any(|lost| lost.overlaps((group, partition)))
        };
        spans.iter().all(has_loss).ok_or(StoreError::Corrupt)
    }

    /// Stops rejecting access to the given lost rows from position `at` on. A tree that is rolled back to before `at`
    /// rejects them again.
    ///
    /// # Errors
    /// As for [`Tree::apply`].
    fn write_off(&mut self, written_off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        let _ = (written_off, at);
        Ok(())
    }
}

/// An atomic update of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeBatch {
    /// The new row values in order, each row at most once. `None` deletes the row.
    pub rows: Vec<(Row, Option<RowValue>)>,
    /// The log position that the tree reflects after this batch.
    pub applied: LogPosition,
    /// The change in the number of keys that have a value. Negative if the batch deletes more than it adds.
    pub keys_more: i64,
}

/// Converts a released batch.
pub fn internal_batch(TreeBatch { rows, applied, keys_more }: TreeBatch) -> store::TreeBatch {
    store::TreeBatch { rows: rows.into_iter().map(|(row, value)| (row.into(), value)).collect(), applied, keys_more }
}

/// Presents a pointer to a released tree as an internal tree.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Adapter<P>(pub(crate) P);

impl<P: DerefMut<Target: Tree>> store::Tree for Adapter<P> {
    fn get(&self, row: &row::Row) -> Result<Option<RowValue>, StoreError> {
        self.0.get(&row.clone().into())
    }

    fn scan(&self, range: row::RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.0.scan(range.into(), after, bytes_max)
    }

    fn apply(&mut self, store::TreeBatch { mut rows, applied, keys_more }: store::TreeBatch) -> Result<(), StoreError> {
        // The released interface promises the rows in order.
        rows.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        let rows = rows.into_iter().map(|(row, value)| (row.into(), value)).collect();
        self.0.apply(TreeBatch { rows, applied, keys_more })
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        self.0.cut()
    }

    fn indexes_hashes(&self) -> bool {
        self.0.indexes_hashes()
    }

    fn lost(&self) -> Vec<LostRows> {
        self.0.lost()
    }

    fn mark_lost(&mut self, spans: &[RangeInclusive<row::Row>], at: LogPosition) -> Result<(), StoreError> {
        let released = |span: &RangeInclusive<row::Row>| span.start().clone().into()..=span.end().clone().into();
        self.0.mark_lost(&spans.iter().map(released).collect::<Vec<_>>(), at)
    }

    fn write_off(&mut self, written_off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        self.0.write_off(written_off, at)
    }
}

/// An in-memory [`Tree`], also usable as a store without a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapTree(store::MapTree);

impl MapTree {
    /// Returns the value of a row.
    pub fn value(&self, row: &Row) -> Option<&RowValue> {
        self.0.value(&row.clone().into())
    }

    /// Returns the rows of a range in key order.
    pub fn rows(&self, range: RowRange) -> impl Iterator<Item = (&Bytes, &RowValue)> {
        self.0.rows(range.into())
    }

    /// Returns all rows of a kind in order.
    pub fn of_kind(&self, kind: RowKind) -> impl Iterator<Item = (RowRange, &Bytes, &RowValue)> {
        self.0.of_kind(kind.into()).map(|(range, key, value)| (range.into(), key, value))
    }

    /// Returns the number of rows of a kind.
    pub fn count(&self, kind: RowKind) -> usize {
        self.0.count(kind.into())
    }

    /// The number of keys that have a value.
    pub fn keys(&self) -> u64 {
        self.0.keys()
    }

    /// Returns the last applied log position.
    pub fn applied(&self) -> LogPosition {
        self.0.applied()
    }

    /// Applies a batch.
    pub fn change(&mut self, batch: TreeBatch) {
        self.0.change(internal_batch(batch));
    }

    /// Executes an operation synchronously, without a log.
    pub fn execute(&mut self, op: StoreOp) -> StoreOutcome {
        self.0.execute(op.into())
    }
}

impl Tree for MapTree {
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        store::Tree::get(&self.0, &row.clone().into())
    }

    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        store::Tree::scan(&self.0, range.into(), after, bytes_max)
    }

    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError> {
        store::Tree::apply(&mut self.0, internal_batch(batch))
    }

    fn cut(&self) -> Result<LogPosition, StoreError> {
        store::Tree::cut(&self.0)
    }
}
