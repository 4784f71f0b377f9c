//! The rows that this node's disk has lost, and what is known about their repair.
//!
//! `protocol/data_loss.rs` decides what becomes of a damaged replica, and `protocol/range_repair` fetches its rows.

use crate::io::storage_op::{LostRows, Restored};
use crate::types::chain_update::update_range;
use crate::types::id::{Epoch, Key, PartitionRef};
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::span::Span;
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// The parts of the reported losses that have not been restored.
    rows: Vec<LostRows>,
    /// The damaged chain replicas that cannot use their other rows either.
    pub(crate) unusable: BTreeSet<PartitionRef>,
    /// The chains that apply no updates, because a page for their lost rows is on its way.
    pub(crate) paused: BTreeSet<PartitionRef>,
    /// When reads have first and last met corrupt rows in a partition for which no loss is reported.
    pub(super) unreported: BTreeMap<PartitionRef, [Instant; 2]>,
    pub(super) without_copy: BTreeMap<PartitionRef, WithoutCopy>,
}

/// The rows of a partition that no in-sync replica can read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct WithoutCopy {
    /// Sorted, with gaps between them.
    spans: Vec<Span>,
    /// The partition's epoch when an operator gave them up.
    pub(super) given_up_at: Option<Epoch>,
}

impl Losses {
    pub(crate) fn on_reported(&mut self, lost: &[LostRows], partitions: &[PartitionRef]) {
        self.rows.extend_from_slice(lost);
        self.unreported.retain(|partition, _| !partitions.contains(partition));
    }

    /// Returns the first lost rows within a span.
    pub(crate) fn first_within(&self, within: &Span) -> Option<Span> {
        let spans = self.rows.iter().filter_map(|rows| Span::between(within.range, [&rows.first, &rows.last]));
        spans.filter_map(|span| span.intersection(within)).min_by(|one, other| one.from.cmp(&other.from))
    }

    pub(crate) fn has_lost(&self, kind: RowKind, PartitionRef { group, id: partition }: PartitionRef) -> bool {
        self.first_within(&Span::whole(RowRange { kind, group, partition })).is_some()
    }

    /// Returns whether a read of a key may fail until a repair has ended.
    pub(crate) fn may_have_lost(&self, partition: PartitionRef, key: &Key) -> bool {
        self.unreported.contains_key(&partition) || self.first_within(&span_of(partition, key)).is_some()
    }

    /// Returns whether a key's row is lost, and no other replica can read it either.
    pub(crate) fn is_beyond_repair(&self, partition: PartitionRef, key: &Key) -> bool {
        self.without_copy.get(&partition).is_some_and(|known| {
            let span = span_of(partition, key);
            known.includes(&span) && self.first_within(&span).is_some()
        })
    }

    pub(crate) fn on_restored(&mut self, Restored { up_to, span }: &Restored) {
        for LostRows { number, first, last } in core::mem::take(&mut self.rows) {
            let parts =
                if number <= *up_to { span.remove_from([first, last]).collect() } else { Vec::from([[first, last]]) };
            self.rows.extend(parts.into_iter().map(|[first, last]| LostRows { number, first, last }));
        }
        self.on_readable(span);
    }

    /// Forgets the losses of a partition, up to the one with this number.
    pub(crate) fn on_written_off(&mut self, partition: PartitionRef, up_to: u32) {
        for range in [RowRange::data(partition.group, partition.id), update_range(partition.group, partition.id)] {
            self.on_restored(&Restored { up_to, span: Span::whole(range) });
        }
        self.unusable.remove(&partition);
    }

    pub(crate) fn on_all_written_off(&mut self) {
        self.rows.clear();
    }

    /// Records that no in-sync replica can read these rows.
    pub(crate) fn on_no_copy(&mut self, span: Span) {
        let known = self.without_copy.entry(span.range.partition_ref()).or_default();
        if known.includes(&span) {
            return;
        }

        // An operator gives up only what the status has named.
        known.given_up_at = None;
        known.remove(&span);
        known.spans.push(span);
        known.spans.sort_by(|one, other| (one.range, &one.from).cmp(&(other.range, &other.from)));
        known.spans.dedup_by(|next, span| {
            let is_adjacent = span.range == next.range && span.to.as_ref() == Some(&next.from);
            if is_adjacent {
                span.to = next.to.clone();
            }
            is_adjacent
        });
    }

    /// Records that these rows are no longer missing.
    pub(crate) fn on_readable(&mut self, span: &Span) {
        let partition = span.range.partition_ref();
        let Some(known) = self.without_copy.get_mut(&partition) else { return };
        known.remove(span);
        if known.spans.is_empty() {
            self.without_copy.remove(&partition);
        }
    }

    pub(crate) fn spans_without_copy(&self) -> impl Iterator<Item = &Span> {
        self.without_copy.values().flat_map(|known| &known.spans)
    }
}

impl WithoutCopy {
    pub(super) fn includes(&self, span: &Span) -> bool {
        self.spans.iter().any(|known| span.without(known).is_empty())
    }

    fn remove(&mut self, span: &Span) {
        self.spans = self.spans.iter().flat_map(|known| known.without(span)).collect();
    }
}

fn span_of(partition: PartitionRef, key: &Key) -> Span {
    Span::of_row(&Row::data(partition.group, partition.id, key.clone()))
}
