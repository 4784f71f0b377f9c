//! Recovery: the records behind the tree's cut are applied to it once more.
//!
//! A replay begins exactly behind the cut and goes through the same function as the first run, so every operation finds
//! what it found then and does what was reported then, also those that are not idempotent.

use super::step::{self, Changes};
use super::{OpenError, Tree, operand};
use crate::io::storage_op::StoreError;
use crate::storage::wal;
use crate::types::coverage::Reached;
use crate::types::id::LogPosition;

/// Replayed records are applied in steps of so many, to bound what recovery holds.
const REPLAY_STEP: usize = 1_024;

pub(super) struct Replay<T> {
    pub(super) tree: T,
    changes: Changes,
    applied: LogPosition,
    failed: Option<OpenError>,
    /// A record is missing. What comes behind it is not applied: the tree would then stand for a position whose records
    /// it does not have, and the next opening would find nothing missing.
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
            // What it would change is lost here, and stays refused: it changes nothing, as it would have in the first run.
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

    /// The end of the log: the tree, the position that it stands for, and the rare branches on the way.
    pub(super) fn finish(mut self) -> Result<(T, LogPosition, Reached), OpenError> {
        self.flush();
        match self.failed {
            Some(error) => Err(error),
            None => Ok((self.tree, self.applied, self.changes.take_reached())),
        }
    }
}
