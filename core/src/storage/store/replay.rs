//! WAL replay: reapplies the log records after the tree's flushed position.
//!
//! Replay starts exactly after that position and runs the same code as the original execution. Every operation
//! therefore sees the same state and has the result that was originally reported, even if it is not idempotent.
//!
//! A record that fails on an unreadable row may have been acknowledged. Replay applies what it can compute of it, and
//! has the tree mark the other rows that it writes as lost. They become unreadable, never stale:
//!
//! | unreadable | lost |
//! |---|---|
//! | the record that a step changes or expires | that record; nothing if a chain update overwrites it |
//! | a row of a range deletion, or any earlier difference in its range | the range, from the deletion's start on |
//! | a chain update | the partition's data rows and updates |
//! | the expiry index | that index; the expired values stay until they are removed again |
//!
//! A transient error, or an unreadable row of the node itself, ends the replay.

use super::replay_losses::{ReplayLosses, rows_after};
use super::step::{self, Changes};
use super::{OpenError, Tree, operand};
use crate::io::storage_op::{Step, StoreError};
use crate::storage::wal;
use crate::types::coverage::{Reached, sometimes};
use crate::types::id::LogPosition;
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use crate::types::row::{RowKind, RowRange};

pub(super) struct Replay<T> {
    tree: T,
    changes: Changes,
    losses: ReplayLosses,
    applied: LogPosition,
    error: Option<OpenError>,
    /// A record is missing. Later records are not applied: the tree would claim a position whose records it does not
    /// have, and the next recovery would not detect the gap.
    has_gap: bool,
    records_replayed: usize,
    reached: Reached,
}

impl<T: Tree> Replay<T> {
    pub(super) fn new(tree: T, applied: LogPosition, changes: Changes) -> Self {
        let (losses, reached) = (ReplayLosses::new(tree.lost(), &changes.limits), Reached::default());
        Self { tree, changes, losses, applied, error: None, has_gap: false, records_replayed: 0, reached }
    }

    pub(super) fn apply_record(&mut self, record: wal::Record) {
        let position = record.position;
        self.has_gap |= position != self.applied.next();
        if self.has_gap || self.error.is_some() {
            return;
        }
        self.error = match operand::decode(record.bytes) {
            Some(steps) => self.apply(&steps, position).err().map(OpenError::Tree),
            None => Some(OpenError::Record { position }),
        };
    }

    /// Finishes the replay. Returns the tree, its applied position and the coverage points reached.
    pub(super) fn finish(mut self) -> Result<(T, LogPosition, Reached), OpenError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.losses.on_log_end();
        self.flush().map_err(OpenError::Tree)?;
        self.reached.join(self.changes.take_reached());
        Ok((self.tree, self.applied, self.reached))
    }

    fn apply(&mut self, steps: &NonEmpty<Step>, position: LogPosition) -> Result<(), StoreError> {
        if let Step::WriteOff(written_off) = &steps.first {
            // A write-off ends a batch.
            self.record_losses()?;
            step::write_off(&mut self.tree, &mut self.changes, steps, [self.applied, position])?;
            self.losses.on_written_off(written_off, self.tree.lost());
        }
        if let Step::Restore(restored) = &steps.first {
            // The rows become readable even if a step fails, because later records may rely on that.
            self.record_losses()?;
            step::begin_restore(&mut self.tree, &mut self.changes, steps, self.applied)?;
            self.tree.end_restore(Some(position))?;
            self.losses.on_restored(restored, self.tree.lost());
        }

        let result = match steps.iter().any(|step| self.is_deletion_unknown(step)) {
            true => Err(StoreError::Corrupt),
            false => step::apply(&self.tree, &mut self.changes, steps).map(drop),
        };
        match result {
            Err(StoreError::Corrupt) => steps.iter().try_for_each(|step| self.apply_readable(step))?,
            result => result?,
        }

        self.applied = position;
        self.records_replayed += 1;
        let (limits, limit) = (&self.changes.limits, Limit::RecoveryRecords);
        if limits.record(limit, self.records_replayed.is_multiple_of(limits.get(limit)))
            || limits.is_reached(Limit::RecoveryRows, self.changes.len())
        {
            self.flush()?;
        }
        Ok(())
    }

    /// Returns whether a step is a range deletion that would succeed, but might delete other rows than it first did.
    fn is_deletion_unknown(&self, step: &Step) -> bool {
        let Step::DeleteRange { range, after, bytes_max } = step else { return false };
        let is_unlimited = range.kind == RowKind::Hint && *bytes_max == u32::MAX;
        self.losses.has_diverged(*range)
            || is_unlimited && self.tree.scan(*range, after.as_ref(), *bytes_max) == Err(StoreError::Corrupt)
    }

    /// Applies what can be computed of a step, and collects the rest as losses.
    fn apply_readable(&mut self, step: &Step) -> Result<(), StoreError> {
        let (result, unreadable) = match self.is_deletion_unknown(step) {
            true => (Err(StoreError::Corrupt), Default::default()),
            false => step::apply_readable(&self.tree, &mut self.changes, step),
        };
        for row in unreadable {
            sometimes!(self.reached, "store: replay cannot read a record");
            let row = row.clone()..=row;
            self.losses.insert(row.clone(), &row);
        }

        let whole = |kind| rows_after(RowRange { kind, ..step.range() }, None);
        match (result, step) {
            (Err(error @ (StoreError::Io | StoreError::Full)), _) | (Err(error), Step::Fact(_)) => return Err(error),
            (Err(StoreError::Corrupt), Step::DeleteRange { range, after, .. }) => {
                let rows = rows_after(*range, after.as_ref());
                match self.losses.has_diverged(*range) {
                    true => self.losses.insert_new(rows),
                    false => self.losses.insert(rows.clone(), &rows),
                }
            }
            (Err(StoreError::Corrupt), Step::Settle { .. }) => {
                self.losses.insert(whole(RowKind::Data), &whole(RowKind::Chain));
                self.losses.insert(whole(RowKind::Chain), &whole(RowKind::Chain));
            }
            (Err(StoreError::Corrupt), Step::Expire { .. }) => {
                self.losses.insert(whole(RowKind::Expiry), &whole(RowKind::Expiry));
            }
            // An overwritten row may have been ahead of the update.
            (Ok(()), Step::Settle { range, .. }) => self.losses.on_diverged(RowRange { kind: RowKind::Data, ..*range }),
            // The other steps write only their record, or an index that is correct without them.
            (Ok(()) | Err(StoreError::Corrupt), _) => {}
        }
        Ok(())
    }

    fn record_losses(&mut self) -> Result<(), StoreError> {
        let spans = self.losses.take_new();
        if spans.is_empty() { Ok(()) } else { self.tree.mark_lost(&spans, self.applied) }
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        self.record_losses()?;
        self.tree.apply(self.changes.take(self.applied))
    }
}
