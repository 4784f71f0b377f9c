//! Failed writes that a replay could still apply, and the later writes that must wait for them.
//!
//! A record that fails on an unreadable row has no effect, but it stays in the log, and replay applies all of it that it
//! can compute. The writes whose result would then change are refused until a flush has passed the record:
//!
//! | failed step | refused |
//! |---|---|
//! | any | a range deletion in its range, whose chunk would end at another row |
//! | a write of a record | a dot assignment in that row, which might exceed the sibling limit |
//! | an expiry | a dot assignment in its range, for the same reason |
//! | a range deletion or a settle | every write to its range, and to the replica that the range is part of |
//!
//! Merges commute, so one unreadable key does not keep others from being written.

use crate::io::storage_op::Step;
use crate::types::id::LogPosition;
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Row, RowKind, RowRange};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The rows and ranges of the failed records that no flush has passed, each with the position of the last such record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct FailedWrites {
    ranges: BTreeMap<(RowRange, Refused), LogPosition>,
    rows: BTreeMap<Row, LogPosition>,
    /// The position up to which the host should flush the tree.
    flush_needed: Option<LogPosition>,
}

/// The steps that a range refuses. Each variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Refused {
    RangeDeletions,
    DotAssignments,
    All,
}

impl FailedWrites {
    /// Records that the operation at position `at` has failed.
    pub(super) fn insert(&mut self, steps: &NonEmpty<Step>, at: LogPosition) {
        for step in steps.iter() {
            let (range, mut refused) = (step.range(), Refused::RangeDeletions);
            match step {
                Step::Merge { row, .. } | Step::AssignDot { row, .. } | Step::Purge { row, .. } => {
                    self.rows.insert(row.clone(), at);
                }
                Step::Expire { .. } => refused = Refused::DotAssignments,
                Step::DeleteRange { .. } | Step::Settle { .. } => {
                    refused = Refused::All;
                    if range.kind != RowKind::Hint {
                        let replica = [RowKind::Data, RowKind::Chain, RowKind::Progress];
                        self.ranges.extend(replica.map(|kind| ((RowRange { kind, ..range }, refused), at)));
                    }
                    // Reads still see the rows that a replay would delete.
                    self.request_flush(at);
                }
                Step::Put { .. }
                | Step::Delete { .. }
                | Step::Fact(_)
                | Step::WriteOff(_)
                | Step::Backfill(_)
                | Step::Restore(_) => {}
            }
            self.ranges.insert((range, refused), at);
        }
    }

    /// Returns whether the result of an operation may depend on a failed one. That of a write-off does not.
    pub(super) fn conflicts_with(&self, steps: &NonEmpty<Step>) -> bool {
        let refuses = |range, least| self.ranges.range((range, least)..=(range, Refused::All)).next().is_some();
        let conflicts = |step: &Step| match step {
            Step::DeleteRange { range, .. } => refuses(*range, Refused::RangeDeletions),
            Step::AssignDot { row, .. } => refuses(row.range, Refused::DotAssignments) || self.rows.contains_key(row),
            Step::Merge { .. }
            | Step::Put { .. }
            | Step::Delete { .. }
            | Step::Expire { .. }
            | Step::Settle { .. }
            | Step::Fact(_)
            | Step::WriteOff(_)
            | Step::Restore(_)
            | Step::Purge { .. }
            | Step::Backfill(_) => refuses(step.range(), Refused::All),
        };
        !self.ranges.is_empty() && !matches!(steps.first, Step::WriteOff(_)) && steps.iter().any(conflicts)
    }

    pub(super) fn request_flush(&mut self, up_to: LogPosition) {
        self.flush_needed.get_or_insert(up_to);
    }

    pub(super) fn needs_flush(&self) -> bool {
        self.flush_needed.is_some()
    }

    /// Forgets the records up to `flushed`, which no replay will read.
    pub(super) fn on_flushed(&mut self, flushed: LogPosition) {
        self.ranges.retain(|_, at| *at > flushed);
        self.rows.retain(|_, at| *at > flushed);
        self.flush_needed = self.flush_needed.filter(|needed| *needed > flushed && !self.ranges.is_empty());
    }
}
