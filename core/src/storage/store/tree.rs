//! The interface between a store and the sorted tree that its log is applied to.

use super::index::HashUpdate;
use crate::io::storage_op::{LostRows, Restored, SpanRows, StoreError, WrittenOff};
use crate::types::id::{LogPosition, PartitionRef};
use crate::types::row::{Row, RowRange, RowValue, key_before};
use crate::types::span::Span;
use crate::types::version::{Record, Version};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;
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

    /// Like [`Tree::get`], but a tree that keeps a record's values elsewhere returns all of them empty.
    ///
    /// # Errors
    /// As for [`Tree::get`], except that the values need not be readable.
    #[inline]
    fn get_metadata(&self, row: &Row) -> Result<Option<RowValue>, StoreError> {
        self.get(row)
    }

    /// Like [`Tree::scan`], with records as for [`Tree::get_metadata`]. The page must end at the same row, because that is
    /// part of what a logged step means: see [`Piece::push_metadata`].
    ///
    /// # Errors
    /// As for [`Tree::get_metadata`].
    fn scan_metadata(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError> {
        self.scan(range, after, bytes_max)
    }

    /// Executes a [`crate::io::storage_op::StoreOp::ScanSpan`]. A tree that can lose rows needs its own version.
    ///
    /// # Errors
    /// As for [`Tree::scan_metadata`].
    fn scan_span(&self, span: &Span, rows: SpanRows, bytes_max: u32) -> Result<Piece, StoreError> {
        let mut piece = self.scan_metadata(span.range, key_before(&span.from).as_ref(), bytes_max)?;
        while let Some(after) = piece.resume.take_if(|last| *last < span.from) {
            piece = self.scan_metadata(span.range, Some(&after), bytes_max)?;
        }

        piece.rows.retain(|(key, _)| span.contains(key) && rows != SpanRows::Remains);
        piece.resume.take_if(|last| !span.contains(last));
        Ok(piece)
    }

    /// Applies one batch atomically: after a crash, either all of it is present or none.
    ///
    /// # Errors
    /// On any error the store stops, and the node must recover from its disk.
    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError>;

    /// Like [`Tree::apply`], with further index rows. Of two updates of a row, the later one counts.
    ///
    /// # Errors
    /// As for [`Tree::apply`].
    fn apply_with_hashes(&mut self, mut batch: TreeBatch, updates: &mut [HashUpdate]) -> Result<(), StoreError> {
        let mut rows = BTreeMap::new();
        let mut name = Vec::new();
        for update in updates {
            update.encode(&mut name, |name, value| {
                let row = Row::decode(&Bytes::copy_from_slice(name)).expect("an index row has a valid key");
                rows.insert(row, value.map(|value| RowValue::Bytes(Bytes::copy_from_slice(value))));
            });
        }

        batch.rows.extend(rows);
        self.apply(batch)
    }

    /// Returns the seed of a partition's Merkle hashes, if the tree caches its index and that index is complete.
    fn complete_index_seed(&self, _: PartitionRef) -> Option<u64> {
        None
    }

    /// Applies a batch of one record at position `at` in a single look-up, if its row holds one value without an expiry
    /// and with a version below `below`. Returns that version, or `None` if it has done nothing, which any tree may.
    fn overwrite_value(&mut self, row: &Row, below: Version, record: &Record, at: LogPosition) -> Option<Version> {
        let _ = (row, below, record, at);
        None
    }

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

    /// Adds rows that replay could not restore to the lost ones. Each span is within one range, and may be lost already.
    /// The change must be durable no later than the next batch, whose position is `at`.
    ///
    /// # Errors
    /// Fails if the tree cannot record a loss. The store then does not open.
    fn mark_lost(&mut self, spans: &[RangeInclusive<Row>], at: LogPosition) -> Result<(), StoreError> {
        let _ = (spans, at);
        Err(StoreError::Corrupt)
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

    /// Lets the store read the remains of these lost rows, until it calls [`Tree::end_restore`].
    fn begin_restore(&mut self, restored: &Restored) {
        let _ = restored;
    }

    /// Keeps those rows readable from position `at` on, as [`Tree::write_off`] does. With `None`, rejects them again.
    ///
    /// # Errors
    /// As for [`Tree::apply`].
    fn end_restore(&mut self, at: Option<LogPosition>) -> Result<(), StoreError> {
        let _ = at;
        Ok(())
    }
}

/// An atomic update of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeBatch {
    /// The new row values in any order, each row at most once. `None` deletes the row.
    pub rows: Vec<(Row, Option<RowValue>)>,
    /// The log position that the tree reflects after this batch.
    pub applied: LogPosition,
    /// The change in the number of keys that have a value. Negative if the batch deletes more than it adds.
    pub keys_more: i64,
}

/// One page of a range scan, in key order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Piece {
    /// The keys and their values.
    pub rows: Vec<(Bytes, RowValue)>,
    /// The key to resume after, if the page is full. `None` at the end of the range.
    pub resume: Option<Bytes>,
    bytes: u64,
    /// The size of the values that were left out of each row, if any.
    pub(super) omitted_bytes: BTreeMap<Bytes, u64>,
}

impl Piece {
    /// Adds the next row and returns whether the page is full. A page ends with the row that brings its keys and values
    /// to `bytes_max` bytes, so it has at least one row unless the range is exhausted.
    ///
    /// All pagination goes through this method, so that the same rows always produce the same pages.
    pub fn push(&mut self, key: Bytes, value: RowValue, bytes_max: u32) -> bool {
        self.bytes += (key.len() + value.bytes()) as u64;
        let is_full = self.bytes >= u64::from(bytes_max);
        if is_full {
            self.resume = Some(key.clone());
        }
        self.rows.push((key, value));
        is_full
    }

    /// Like [`Self::push`], for a record from which this many bytes of values were left out. They count toward the page.
    pub fn push_metadata(&mut self, key: Bytes, value: RowValue, omitted_bytes: u64, bytes_max: u32) -> bool {
        if omitted_bytes > 0 {
            self.bytes += omitted_bytes;
            self.omitted_bytes.insert(key.clone(), omitted_bytes);
        }
        self.push(key, value, bytes_max)
    }
}
