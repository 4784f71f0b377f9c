//! The rows that a replay could not restore, until the tree has recorded them as lost.
//!
//! A loss is recorded before the tree's position passes its record, because no later replay would find it. The exception
//! is a read that fails on rows that were lost already. Its record has probably failed the first time too, and a later
//! write-off in the log shows that the replica was rebuilt since. Such a loss waits for the end of the replay.

use crate::io::storage_op::{LostRows, Restored, WrittenOff};
use crate::types::limits::{Limit, Limits};
use crate::types::row::{Row, RowKind, RowRange};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;

/// No row has a greater key.
static LAST_KEY: [u8; Row::KEY_BYTES_MAX] = [u8::MAX; Row::KEY_BYTES_MAX];

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct ReplayLosses {
    /// The losses that the tree had at the start, or after the last write-off.
    known: Vec<LostRows>,
    /// The spans that a known loss explains, as their first and last row, with the number of the newest such loss.
    explained: BTreeMap<(Row, Row), u32>,
    /// The other spans that are not recorded yet, and (`new_spans`) how many there have been.
    new: BTreeSet<(Row, Row)>,
    new_spans: usize,
    /// The ranges whose rows may differ from those of the first execution.
    diverged: BTreeSet<RowRange>,
    limits: Limits,
}

/// Returns the rows of a range that follow a key.
pub(super) fn rows_after(range: RowRange, after: Option<&Bytes>) -> RangeInclusive<Row> {
    let first = after.map_or_default(|after| [after, &[0][..]].concat().into());
    range.row(first)..=range.row(Bytes::from_static(&LAST_KEY))
}

impl ReplayLosses {
    pub(super) fn new(known: Vec<LostRows>, limits: &Limits) -> Self {
        Self { known, limits: limits.clone(), ..Self::default() }
    }

    /// Adds `lost`, whose contents are unknown because a row in `unreadable` could not be read.
    pub(super) fn insert(&mut self, lost: RangeInclusive<Row>, unreadable: &RangeInclusive<Row>) {
        let known = self.known.iter().filter(|known| known.intersects(unreadable.start(), unreadable.end()));
        match known.map(|known| known.number).max() {
            Some(number) => drop(self.explained.insert(lost.into_inner(), number)),
            None => self.insert_new(lost),
        }
    }

    pub(super) fn insert_new(&mut self, lost: RangeInclusive<Row>) {
        let range = lost.start().range;
        self.on_diverged(range);
        let lost =
            if self.limits.is_reached(Limit::LostSpans, self.new_spans) { rows_after(range, None) } else { lost };
        self.new_spans += usize::from(self.new.insert(lost.into_inner()));
    }

    pub(super) fn on_diverged(&mut self, range: RowRange) {
        self.diverged.insert(range);
        if range.kind == RowKind::Expiry {
            self.diverged.insert(RowRange { kind: RowKind::Data, ..range });
        }
    }

    pub(super) fn has_diverged(&self, range: RowRange) -> bool {
        self.diverged.contains(&range)
    }

    /// Drops the losses that a write-off covers. `known` are those that the tree has after it.
    pub(super) fn on_written_off(&mut self, written_off: &WrittenOff, known: Vec<LostRows>) {
        self.explained.retain(|(Row { range, .. }, _), number| {
            let is_listed = written_off.is_all || written_off.partitions.contains(&(range.group, range.partition));
            !is_listed || *number > written_off.up_to
        });
        self.known = known;
    }

    /// Like [`Self::on_written_off`], for the losses within a span.
    pub(super) fn on_restored(&mut self, Restored { up_to, span }: &Restored, known: Vec<LostRows>) {
        let is_within = |row: &Row| row.range == span.range && span.contains(&row.key);
        self.explained.retain(|(first, last), number| !is_within(first) || !is_within(last) || *number > *up_to);
        self.known = known;
    }

    /// Removes and returns the losses that no write-off in the log can cover.
    pub(super) fn take_new(&mut self) -> Vec<RangeInclusive<Row>> {
        core::mem::take(&mut self.new).into_iter().map(|(first, last)| first..=last).collect()
    }

    /// Gives up waiting for write-offs, at the end of the log.
    pub(super) fn on_log_end(&mut self) {
        self.new.extend(core::mem::take(&mut self.explained).into_keys());
    }
}
