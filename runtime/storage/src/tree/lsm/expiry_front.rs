//! The first entries of each expiry index, in memory, so that a sweep does not pass over deletion markers again.
//!
//! Every renewed or expired TTL leaves a marker in the index until a compaction reaches it, and every sweep begins at the
//! first entry. A scan therefore takes the known entries from here, and reads the tree only after them. No result changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{Row, RowKind, RowRange, RowValue};

/// The keys of one front. It is somewhat more than a sweep reads when it keeps up.
const BYTES_MAX: usize = 5 << 10;

/// See the module documentation.
#[derive(Default)]
pub(super) struct ExpiryFronts(BTreeMap<RowRange, Arc<Front>>);

/// All entries of an index up to some key. They have no values.
#[derive(Clone)]
pub(super) struct Front {
    pub(super) keys: BTreeSet<Bytes>,
    /// The first key that is not covered, or `None` if these are all entries.
    pub(super) end: Option<Bytes>,
    bytes: usize,
    /// The position of the last write to the index.
    written_at: LogPosition,
}

impl ExpiryFronts {
    pub(super) fn get(&self, range: RowRange) -> Option<Arc<Front>> {
        self.0.get(&range).cloned()
    }

    pub(super) fn on_written(&mut self, Row { range, key }: &Row, value: Option<&RowValue>, at: LogPosition) {
        if range.kind != RowKind::Expiry {
            return;
        }
        let front = Arc::make_mut(self.0.entry(*range).or_default());
        front.written_at = at;
        match value {
            Some(value) => front.insert(key, value),
            None => front.bytes -= front.keys.take(key).map_or(0, |key| key.len()),
        }
    }

    /// Learns from the first page of a range as of position `at`, unless the index has been written since.
    pub(super) fn on_scanned(
        &mut self,
        range: RowRange,
        rows: &[(Bytes, RowValue)],
        resume: Option<&Bytes>,
        at: LogPosition,
    ) {
        if range.kind != RowKind::Expiry {
            return;
        }
        let front = self.0.entry(range).or_default();
        if front.written_at <= at && front.end.as_ref().is_some_and(|end| resume.is_none_or(|last| last >= end)) {
            let front = Arc::make_mut(front);
            front.end = resume.map(|last| [last, &[0][..]].concat().into());
            rows.iter().for_each(|(key, value)| front.insert(key, value));
        }
    }
}

impl Default for Front {
    fn default() -> Self {
        Self { keys: BTreeSet::new(), end: Some(Bytes::new()), bytes: 0, written_at: LogPosition::ZERO }
    }
}

impl Front {
    fn insert(&mut self, key: &Bytes, value: &RowValue) {
        if self.end.as_ref().is_some_and(|end| key >= end) {
            return;
        }
        // The store writes no such entry, but a program that uses the tree directly may.
        if value.bytes() > 0 {
            *self = Self { written_at: self.written_at, ..Self::default() };
            return;
        }

        if self.keys.insert(key.clone()) {
            self.bytes += key.len();
        }
        while self.bytes > BYTES_MAX {
            self.end = self.keys.pop_last().inspect(|last| self.bytes -= last.len());
        }
    }
}
