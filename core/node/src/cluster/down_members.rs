//! Unattended recovery: gives up the replicas of a member that has been down for too long.
//!
//! They are marked out of sync, and the rebalancer then moves them as it would from a lost member. The member stays in
//! the cluster. When it returns it replays its hints, rebuilds the replicas that it still has, and gets its share back.
//!
//! A replica is given up only if the others hold every write that was acknowledged at a default level. A write that
//! only this member has acknowledged, at `one`, is lost unless it had recorded a hint for it.

use super::balance::PARTITIONS_PER_CHANGE_MAX;
use super::{Change, ClusterState, Metadata, PartitionChange, ReplicaSlot, Step};
use crate::types::config::Member;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::keyspace::{Consistency, Keyspace, Need, Regional};
use alloc::vec::Vec;

impl ClusterState {
    /// Returns the change that marks the next replicas of a member as out of sync. There is none if most of its region is
    /// down too: that is more likely a partition, and moving all its data would help nothing.
    pub(super) fn give_up_replicas(&self, node: NodeId, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        let region = || self.members().filter(|member| Some(&member.region[..]) == self.region(node));
        if self.is_rebalancing_paused() || 2 * region().filter(|member| is_up(member.id)).count() <= region().count() {
            return None;
        }
        let partitions = self.each_partition().filter(|partition| self.can_restore(*partition, node, &is_up));
        let step = |PartitionRef { group, id }| PartitionChange { group, partition: id, step: Step::Out { node } };
        let steps: Vec<PartitionChange> = partitions.map(step).take(PARTITIONS_PER_CHANGE_MAX).collect();
        (!steps.is_empty()).then_some(Change::Partitions(steps))
    }

    /// Returns whether another member can take a node's in-sync replica, from sources that have all its writes.
    fn can_restore(&self, partition: PartitionRef, node: NodeId, is_up: impl Fn(NodeId) -> bool) -> bool {
        let replicas = self.applied_replicas(partition.group, partition.id);
        if !replicas.old_replicas().any(|replica| replica.node == node) {
            return false;
        }
        let is_local = |other: NodeId| self.region(other) == self.region(node);
        let local_count = replicas.old_replicas().filter(|replica| is_local(replica.node)).count();
        // With three local replicas, the region can restore this one without the others.
        let is_needed = |other: NodeId| other != node && (is_local(other) || local_count < 3);
        let is_ready = |replica: ReplicaSlot| replica.counted && (!is_needed(replica.node) || is_up(replica.node));
        let is_written_twice = |keyspace: &Keyspace| match keyspace.need(Consistency::Keyspace, false) {
            Ok(Need::Homes(count)) => count > 1 || self.is_chain(partition.group),
            Ok(Need::Regional(Regional::LocalQuorum)) => local_count > 1,
            Ok(Need::Regional(Regional::EachQuorum)) => true,
            Ok(Need::Regional(Regional::LocalOne)) | Err(_) => false,
        };
        let is_pinned = self.keyspaces_of(partition.group).any(|keyspace| !keyspace.regions.is_empty());
        let can_take = |member: &Member| {
            let is_free = replicas.old_replicas().all(|replica| replica.node != member.id);
            is_free && is_up(member.id) && !self.is_draining(member.id) && (!is_pinned || is_local(member.id))
        };
        replicas.size() > 1
            && replicas.old_replicas().all(is_ready)
            && self.keyspaces_of(partition.group).all(is_written_twice)
            && self.members().any(can_take)
    }
}
