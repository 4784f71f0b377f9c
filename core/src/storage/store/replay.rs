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

/// Number of replayed records per tree batch. Bounds memory use during recovery.
const REPLAY_STEP: usize = 1_024;

pub(super) struct Replay<T> {
    pub(super) tree: T,
    changes: Changes,
    applied: LogPosition,
    failed: Option<OpenError>,
    /// A record is missing. Later records are not applied: the tree would claim a position whose records it does not
    /// have, and the next recovery would not detect the gap.
    holed: bool,
    steps: usize,
}

impl<T: Tree> Replay<T> {
    pub(super) fn new(tree: T, applied: LogPosition) -> Self {
        Self { tree, changes: Changes::default(), applied, failed: None, holed: false, steps: 0 }
    }

    pub(super) fn record(&mut self, record: wal::Record) {
        let position = record.position;
        self.holed |= position != self.applied.next();
        if self.holed {
            return;
        }
        let Some(steps) = operand::decode(record.bytes) else {
            self.failed.get_or_insert(OpenError::Record { position });
            return;
        };
        if let Err(error) = step::write_off(&mut self.tree, &mut self.changes, &steps, [self.applied, position]) {
            self.failed.get_or_insert(OpenError::Tree(error));
        }
        match step::apply(&self.tree, &mut self.changes, steps) {
            // The affected rows are lost and stay unreadable. The operation has no effect, as it would in normal
            // execution.
            Ok(_) | Err(StoreError::Corrupt) => {}
            Err(error) => {
                self.failed.get_or_insert(OpenError::Tree(error));
            }
        }
        self.applied = position;
        self.steps += 1;
        if self.steps.is_multiple_of(REPLAY_STEP) {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if self.failed.is_none()
            && let Err(error) = self.tree.apply(self.changes.take(self.applied))
        {
            self.failed = Some(OpenError::Tree(error));
        }
    }

    /// Finishes the replay. Returns the tree, its applied position and the coverage points reached.
    pub(super) fn finish(mut self) -> Result<(T, LogPosition, Reached), OpenError> {
        self.flush();
        match self.failed {
            Some(error) => Err(error),
            None => Ok((self.tree, self.applied, self.changes.take_reached())),
        }
    }
}
