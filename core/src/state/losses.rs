//! The rows that this node's disk has lost, and what is known about their repair.
//!
//! `protocol/data_loss.rs` decides what becomes of a damaged replica, and `protocol/range_repair` fetches its rows.

use crate::cluster::ClusterVersion;
use crate::io::storage_op::{LostRows, Restored};
use crate::state::context::{Context, NodeState};
use crate::types::chain_update::update_range;
use crate::types::id::{Epoch, PartitionRef};
use crate::types::row::{RowKind, RowRange};
use crate::types::span::Span;
use crate::types::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The request timeouts within which a host reports the rows that a read has found corrupt: a minute by default.
const REPORT_TIMEOUTS: u64 = 30;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// The parts of the reported losses that have not been restored.
    rows: Vec<LostRows>,
    /// The damaged chain replicas that cannot use their other rows either.
    pub(crate) unusable: BTreeSet<PartitionRef>,
    /// The chains that apply no updates, because a page for their lost rows is on its way.
    pub(crate) paused: BTreeSet<PartitionRef>,
    /// When reads have first and last met corrupt rows in a partition for which no loss is reported.
    unreported: BTreeMap<PartitionRef, [Instant; 2]>,
    without_copy: BTreeMap<PartitionRef, WithoutCopy>,
}

/// The rows of a partition that no in-sync replica can read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct WithoutCopy {
    /// Sorted, with gaps between them.
    spans: Vec<Span>,
    /// The partition's epoch when an operator gave them up.
    given_up_at: Option<Epoch>,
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
    fn includes(&self, span: &Span) -> bool {
        self.spans.iter().any(|known| span.without(known).is_empty())
    }

    fn remove(&mut self, span: &Span) {
        self.spans = self.spans.iter().flat_map(|known| known.without(span)).collect();
    }
}

impl NodeState {
    /// Returns the ranges of a partition whose lost rows must be restored. The others are derived, or only save time.
    pub(crate) fn repaired_ranges(&self, PartitionRef { group, id }: PartitionRef) -> impl Iterator<Item = RowRange> {
        [RowRange::data(group, id)].into_iter().chain(self.cluster.is_chain(group).then(|| update_range(group, id)))
    }

    /// Returns whether a partition has no lost rows left that only a repair can bring back.
    pub(crate) fn is_restored(&self, partition: PartitionRef) -> bool {
        !self.repaired_ranges(partition).any(|range| self.losses.has_lost(range.kind, partition))
    }

    /// Returns whether the local replica has lost rows and cannot be repaired in place, so that it must be rebuilt.
    pub(crate) fn must_rebuild(&self, partition: PartitionRef) -> bool {
        if !self.damaged_partitions.contains_key(&partition) {
            return false;
        }
        let replicas = self.cluster.replicas(partition.group, partition.id);
        if !self.repairs_ranges() || replicas.replica_on(self.me).is_none() {
            return true;
        }

        match (self.cluster.is_chain(partition.group), replicas.needs_rebuild(self.me)) {
            (false, needs_rebuild) => needs_rebuild,
            (true, false) => self.losses.unusable.contains(&partition) && replicas.chain().serving != [self.me],
            (true, true) => {
                self.losses.unusable.contains(&partition) || self.losses.has_lost(RowKind::Chain, partition)
            }
        }
    }

    pub(crate) fn repairs_ranges(&self) -> bool {
        self.cluster.version() >= ClusterVersion(4)
    }

    /// Gives up all rows that are known to have no intact copy.
    pub(crate) fn give_up_lost_keys(&mut self) {
        for (partition, known) in &mut self.losses.without_copy {
            known.given_up_at.get_or_insert(self.cluster.partition_epoch(partition.group, partition.id));
        }
    }

    /// Returns whether an operator has given up these rows, and the replica may continue without them.
    pub(crate) fn is_given_up(&self, span: &Span) -> bool {
        let partition = span.range.partition_ref();
        let known = self.losses.without_copy.get(&partition);
        known.is_some_and(|known| known.given_up_at.is_some() && known.includes(span))
            && !self.awaits_recovery(partition)
    }

    /// Returns whether a chain has yet to record that it gives up keys. Its excluded replicas may still have them.
    pub(crate) fn awaits_recovery(&self, partition: PartitionRef) -> bool {
        let given_up_at = self.losses.without_copy.get(&partition).and_then(|known| known.given_up_at);
        let recovered_at = self.cluster.replicas(partition.group, partition.id).recovered_at();
        self.cluster.is_chain(partition.group) && given_up_at.is_some() && recovered_at <= given_up_at
    }
}

impl Context<'_> {
    /// Records that an operation has met corrupt rows, and returns whether a range repair can be expected. Some engines
    /// report such rows only after a restart.
    pub(crate) fn expects_repair(&mut self, partition: PartitionRef) -> bool {
        if !self.shared.repairs_ranges() || self.shared.damaged_partitions.contains_key(&partition) {
            return self.shared.repairs_ranges() && !self.shared.must_rebuild(partition);
        }

        let (now, timeout) = (self.instant(), self.shared.config.request_timeout.times(REPORT_TIMEOUTS));
        let [first, last] = self.shared.losses.unreported.entry(partition).or_insert([now; 2]);
        if now > *last + timeout {
            *first = now;
        }
        *last = now;
        now < *first + timeout
    }
}
