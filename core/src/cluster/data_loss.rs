//! Accepting data loss: puts partitions back into service that have too few replicas in sync for a rebuild.
//!
//! Such a partition continues from the replica that went out of sync last, and in a chain the others discard their copies.
//! It therefore waits while that replica's member is down, until the member returns or an operator declares it lost.

use super::{Change, ClusterState, PartitionChange, ReplicaSlot, Replicas, Stage, Step};
use crate::types::id::{Epoch, GroupId, NodeId, PartitionRef};
use crate::types::limits::Limit;
use alloc::vec::Vec;

impl ClusterState {
    /// Returns a change that marks one replica of each such partition as in sync, up to the size limit of a change. A move
    /// that replaces a lost member is completed with the data that its target has; any other move is aborted first. For
    /// an operator who accepts that acknowledged writes may be lost.
    pub fn plan_data_loss(&self, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        let steps = self.stuck_partitions().filter_map(|(PartitionRef { group, id: partition }, replicas)| {
            let step = match replicas.stage() {
                Stage::WriteBoth if self.is_chain_awaiting_recovery(group, replicas) => Step::Abort,
                // Aborting would not help: the rebalancer would start the same move again.
                Stage::WriteBoth if replicas.is_shrinking() || self.replaces_lost_member(replicas, &is_up) => {
                    Step::UseNew
                }
                Stage::WriteBoth => Step::Abort,
                Stage::Settled => {
                    let ReplicaSlot { node, generation, .. } = self.replica_to_continue_from(replicas, &is_up)?;
                    Step::Count { node, generation }
                }
            };
            Some(PartitionChange { group, partition, step })
        });
        let steps: Vec<PartitionChange> = steps.take(Limit::ChangePartitions.server_value()).collect();
        (!steps.is_empty()).then_some(Change::Partitions(steps))
    }

    /// Returns the members that [`Self::plan_data_loss`] needs to be up, once for each partition.
    pub(crate) fn newest_copy_holders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.stuck_partitions().filter_map(|(_, replicas)| self.newest_copy(replicas)).map(|replica| replica.node)
    }

    /// Returns whether a chain has no serving member, while a former one still has data. It must not move, because the
    /// target would get nothing and then take that member's place as the newest copy.
    pub(super) fn is_chain_awaiting_recovery(&self, group: GroupId, replicas: Replicas<'_>) -> bool {
        self.is_chain(group)
            && replicas.old_replicas().all(|replica| !replica.counted)
            && self.newest_copy(replicas).is_some()
    }

    fn stuck_partitions(&self) -> impl Iterator<Item = (PartitionRef, Replicas<'_>)> {
        let all = self.each_changed_partition().map(|it| (it, self.replicas(it.group, it.id)));
        all.filter(|(partition, replicas)| !self.can_rebuild(partition.group, *replicas))
    }

    fn replica_to_continue_from(&self, replicas: Replicas<'_>, is_up: impl Fn(NodeId) -> bool) -> Option<ReplicaSlot> {
        if let Some(newest) = self.newest_copy(replicas) {
            return is_up(newest.node).then_some(newest);
        }

        // The rest are empty or were declared lost. One of those may still run with its data.
        let running = replicas.old_replicas().filter(|replica| !replica.counted && is_up(replica.node));
        running.max_by_key(|replica| self.in_sync_until(*replica))
    }

    /// Returns the replica that went out of sync last, among those that have kept their data and are not declared lost.
    fn newest_copy(&self, replicas: Replicas<'_>) -> Option<ReplicaSlot> {
        let remaining = replicas.old_replicas().filter(|replica| !replica.counted && !self.is_lost(replica.node));
        remaining.filter(|replica| self.in_sync_until(*replica).is_some()).max_by_key(|replica| replica.generation)
    }

    /// Returns the epoch at which a replica went out of sync, if it still has its data from then. Returns `None` if the
    /// node has rejoined with an empty disk.
    fn in_sync_until(&self, replica: ReplicaSlot) -> Option<Epoch> {
        self.admitted_incarnation(replica.node)
            .is_none_or(|admitted| admitted.admitted < replica.generation)
            .then_some(replica.generation)
    }

    /// Returns whether a move takes a replica from a lost member to one that is up.
    fn replaces_lost_member(&self, replicas: Replicas<'_>, is_up: impl Fn(NodeId) -> bool) -> bool {
        let is_leaving_set = |old: &ReplicaSlot| replicas.new_replicas().all(|new| new.node != old.node);
        replicas.move_targets().count() == 1
            && replicas.move_targets().all(|target| is_up(target.node))
            && replicas.old_replicas().filter(is_leaving_set).all(|source| self.is_lost(source.node))
    }
}
