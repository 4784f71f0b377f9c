//! What a node may do about its lost rows (`losses.rs`), given the cluster's configuration.

use crate::cluster::ClusterVersion;
use crate::state::context::{Context, NodeState};
use crate::types::chain_update::update_range;
use crate::types::id::PartitionRef;
use crate::types::row::{RowKind, RowRange};
use crate::types::span::Span;

/// The request timeouts within which a host reports the rows that a read has found corrupt: a minute by default.
const REPORT_TIMEOUTS: u64 = 30;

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
