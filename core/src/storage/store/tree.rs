//! What a store asks of the sorted table below its log.

use crate::io::storage_op::{LostRows, StoreError, WrittenOff};
use crate::types::id::LogPosition;
use crate::types::row::{Row, RowRange, RowValue};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The sorted table below the log.
pub trait Tree {
    /// What a row holds, as far as batches were applied.
    ///
    /// # Errors
    /// [`StoreError::Corrupt`] or [`StoreError::Io`], never a wrong value.
    fn get(&self, row: &Row) -> Result<Option<RowValue>, StoreError>;

    /// Rows of a range in order, from behind `after` on, until the piece is full ([`Piece::push`]).
    ///
    /// # Errors
    /// As for [`Tree::get`]: a piece is whole or none.
    fn scan(&self, range: RowRange, after: Option<&Bytes>, bytes_max: u32) -> Result<Piece, StoreError>;

    /// Applies one batch atomically: after a crash all of it is there, or nothing.
    ///
    /// # Errors
    /// The store stops: the node must recover from its disk.
    fn apply(&mut self, batch: TreeBatch) -> Result<(), StoreError>;

    /// The position that the tree stands for. What is on disk is always one such cut: all rows as of its position.
    ///
    /// # Errors
    /// The tree cannot be read.
    fn cut(&self) -> Result<LogPosition, StoreError>;

    /// What it has lost for good and refuses: see [`LostRows`].
    fn lost(&self) -> Vec<LostRows> {
        Vec::new()
    }

    /// Refuses some of that no longer, from this position on: a tree that is thrown back behind it refuses it again.
    ///
    /// # Errors
    /// As for [`Tree::apply`].
    fn write_off(&mut self, off: &WrittenOff, at: LogPosition) -> Result<(), StoreError> {
        let _ = (off, at);
        Ok(())
    }
}

/// One atomic step of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeBatch {
    /// What rows hold from now on, each once and in order; nothing where they are taken away.
    pub rows: Vec<(Row, Option<RowValue>)>,
    /// The position that the tree stands for with this batch.
    pub applied: LogPosition,
    /// How many more keys have a value than before; less than nothing where deletions prevail.
    pub keys_more: i64,
}

/// A part of a range, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Piece {
    /// Keys, and what their rows hold.
    pub rows: Vec<(Bytes, RowValue)>,
    /// The piece is full, and more may follow behind this key. Absent at the end of the range.
    pub resume: Option<Bytes>,
    bytes: u64,
}

impl Piece {
    /// Adds the next row. True when the piece is full: a piece has at least one row where there is one, and ends with
    /// the row that brings it to `bytes_max` bytes of keys and values.
    ///
    /// Everyone who cuts a range into pieces does it here, so that the same rows give the same pieces everywhere.
    pub fn push(&mut self, key: Bytes, value: RowValue, bytes_max: u32) -> bool {
        self.bytes += (key.len() + value.bytes()) as u64;
        let is_full = self.bytes >= u64::from(bytes_max);
        if is_full {
            self.resume = Some(key.clone());
        }
        self.rows.push((key, value));
        is_full
    }
}
