//! WAL replay: reapplies the log records after the tree's flushed position.
//!
//! Replay starts exactly after that position and runs the same code as the original execution. Every operation
//! therefore sees the same state and has the result that was originally reported, even if it is not idempotent.

use super::step::{self, Changes};
use super::{OpenError, Tree, operand};
use crate::io::storage_op::StoreError;
use crate::storage::wal;
use crate::types::coverage::Reached;
use crate::types::id::LogPosition;

/// A tree batch ends at either of these numbers, which bounds memory use during recovery.
const RECORDS_PER_BATCH: usize = 1_024;
const ROWS_PER_BATCH: usize = 16_384;

pub(super) struct Replay<T> {
    pub(super) tree: T,
    changes: Changes,
    applied: LogPosition,
    error: Option<OpenError>,
    /// A record is missing. Later records are not applied: the tree would claim a position whose records it does not
    /// have, and the next recovery would not detect the gap.
    has_gap: bool,
    records_replayed: usize,
}

impl<T: Tree> Replay<T> {
    pub(super) fn new(tree: T, applied: LogPosition, changes: Changes) -> Self {
        Self { tree, changes, applied, error: None, has_gap: false, records_replayed: 0 }
    }

    pub(super) fn apply_record(&mut self, record: wal::Record) {
        let position = record.position;
        self.has_gap |= position != self.applied.next();
        if self.has_gap {
            return;
        }
        let Some(steps) = operand::decode(record.bytes) else {
            self.error.get_or_insert(OpenError::Record { position });
            return;
        };
        if let Err(error) = step::write_off(&mut self.tree, &mut self.changes, &steps, [self.applied, position]) {
            self.error.get_or_insert(OpenError::Tree(error));
        }
        match step::apply(&self.tree, &mut self.changes, steps) {
            // The affected rows are lost and stay unreadable. The operation has no effect, as it would in normal
            // execution.
            Ok(_) | Err(StoreError::Corrupt) => {}
            Err(error) => {
                self.error.get_or_insert(OpenError::Tree(error));
            }
        }
        self.applied = position;
        self.records_replayed += 1;
        if self.records_replayed.is_multiple_of(RECORDS_PER_BATCH) || self.changes.len() >= ROWS_PER_BATCH {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if self.error.is_none()
            && let Err(error) = self.tree.apply(self.changes.take(self.applied))
        {
            self.error = Some(OpenError::Tree(error));
        }
    }

    /// Finishes the replay. Returns the tree, its applied position and the coverage points reached.
    pub(super) fn finish(mut self) -> Result<(T, LogPosition, Reached), OpenError> {
        self.flush();
        match self.error {
            Some(error) => Err(error),
            None => Ok((self.tree, self.applied, self.changes.take_reached())),
        }
    }
}
