//! Replicas that are *in sync for their region*: rebuilt from the replicas there, while a remote one is down.
//!
//! A new replica is in sync only once it has read every other one, because each may have acknowledged a write alone.
//! Regional levels need less: the other replicas of its region, if they intersect every majority of that region. It
//! then counts toward `local_one`, `local_quorum` and `each_quorum`. It may be one of only two holders of such a write,
//! so later rebuilds must read it too. `core/tests/models/region_sync.rs` checks this rule.
//!
//! State: the generation of each such replica, in the layout.

use super::{ChangeError, ClusterRow, ClusterState, ClusterVersion, PartitionConfig, ReplicaSlot, Replicas, Stage};
use crate::types::id::{Epoch, NodeId, PartitionRef};
use crate::types::keyspace::Levels;
use alloc::vec::Vec;

impl ClusterState {
    /// Returns whether a replica counts toward regional levels.
    pub(crate) fn counts_in_region(&self, partition: PartitionRef, replica: ReplicaSlot) -> bool {
        replica.counted || self.layout().region_synced.get(&(partition, replica.node)) == Some(&replica.generation)
    }

    /// Returns whether a node's replica is out of sync, but in sync for its region.
    pub fn is_in_sync_for_region(&self, partition: PartitionRef, node: NodeId) -> bool {
        let replica = self.replicas(partition.group, partition.id).old_replicas().find(|replica| replica.node == node);
        replica.is_some_and(|replica| !replica.counted && self.counts_in_region(partition, replica))
    }

    /// Returns the replicas that a new one must read to be in sync for its region, or `None` if they do not suffice.
    /// `vacant` is the node whose out-of-sync replica the new one replaces; it is the same node unless it is a move.
    pub(crate) fn regional_sources(
        &self,
        partition: PartitionRef,
        replicas: Replicas<'_>,
        vacant: NodeId,
    ) -> Option<Vec<NodeId>> {
        let has_levels = self.keyspaces_of(partition.group).any(|it| it.rules().levels == Levels::PerRequest);
        let local = || replicas.old_replicas().filter(|replica| self.region(replica.node) == self.region(vacant));
        let sources = local().filter(|replica| self.counts_in_region(partition, *replica));
        let (sources, size): (Vec<NodeId>, _) = (sources.map(|replica| replica.node).collect(), local().count());
        let is_possible = self.version() >= ClusterVersion(3) && has_levels && !sources.contains(&vacant);
        (is_possible && sources.len() >= size - size / 2).then_some(sources)
    }

    /// Returns the node whose replica a node's new one replaces within its region, if there is exactly one.
    pub(crate) fn replaced_in_region(&self, replicas: Replicas<'_>, node: NodeId) -> Option<NodeId> {
        if replicas.stage() == Stage::Settled {
            return replicas.replica_on(node).map(|_| node);
        }
        let mut departing =
            replicas.old_replicas().filter(|old| replicas.new_replicas().all(|new| new.node != old.node));
        let (source, None) = (departing.next()?.node, departing.next()) else { return None };
        let is_only_target = replicas.move_targets().map(|target| target.node).eq([node]);
        (is_only_target && self.region(source) == self.region(node)).then_some(source)
    }

    /// Marks a node's replicas of these generations as in sync for its region. A move to it ends in that state.
    pub(super) fn region_sync_rows(
        &self,
        epoch: Epoch,
        node: NodeId,
        generations: &[(PartitionRef, Epoch)],
    ) -> Result<Vec<ClusterRow>, ChangeError> {
        let (mut layout, mut rows) = (self.layout().clone(), Vec::new());
        layout.region_synced.retain(|&(partition, node), generation| {
            let replica = self.applied_replicas(partition.group, partition.id).replica_on(node);
            replica.is_some_and(|replica| replica.generation == *generation && !replica.counted)
        });
        for &(partition @ PartitionRef { group, id }, generation) in generations {
            if !self.has_partition(group, id) {
                return Err(ChangeError::Partition { group, partition: id });
            }
            let replicas = self.applied_replicas(group, id);
            let vacant = self.replaced_in_region(replicas, node);
            if vacant.and_then(|vacant| self.regional_sources(partition, replicas, vacant)).is_none()
                || replicas.pending_transfer(node) != Some(generation)
            {
                return Err(ChangeError::NoSuchCopy { node, generation });
            }
            if replicas.stage() == Stage::WriteBoth {
                let slot = |slot: ReplicaSlot| ReplicaSlot { counted: slot.counted && slot.node != node, ..slot };
                let old = replicas.new_replicas().map(slot).collect();
                rows.push(ClusterRow::Partition(PartitionConfig {
                    epoch,
                    old,
                    new: Vec::new(),
                    ..replicas.config(group, id)
                }));
            }
            layout.region_synced.insert((partition, node), generation);
        }
        rows.insert(0, layout.into_row(epoch));
        Ok(rows)
    }
}
