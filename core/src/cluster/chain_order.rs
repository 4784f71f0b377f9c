//! Chain order: keeps a region's members adjacent, so that an update crosses to each region once.
//!
//! The bootstrap placement does not order members by region, and a member that joins becomes the tail. From cluster
//! version 3 on, the Raft leader therefore *reorders* such a chain, as a move to the same replicas:
//!
//! 1. `WriteBoth` names the new order. Updates still follow the old one, and the head sequences no more of them.
//! 2. The head proposes `UseNew` once all its updates are committed. Every member then has the same history, so a
//!    successor's history is a prefix of its predecessor's in any order.
//!
//! The head stays the head, and no member stops serving reads. Writes wait for one Raft commit, so they also wait if
//! the voters lose their majority between the two steps. An exclusion cancels the reordering.

use super::{
    Change, ClusterState, ClusterVersion, PartitionChange, PartitionConfig, ReplicaSlot, Replicas, Stage, Step,
};
use crate::types::id::{Epoch, NodeId, PartitionRef};
use crate::types::limits::{Limit, Limits};
use alloc::vec::Vec;

impl Replicas<'_> {
    /// Returns whether the partition is moving to its own replicas in another order.
    pub(crate) fn is_reordering(self) -> bool {
        self.stage() == Stage::WriteBoth
            && self.old_replicas().all(|old| self.new_replicas().any(|new| new == old))
            && self.move_targets().next().is_none()
    }
}

impl ClusterState {
    /// Returns the change that starts to reorder chains, if any need it and have no failed or returning member.
    pub(crate) fn plan_chain_order(&self, limits: &Limits, is_up: impl Fn(NodeId) -> bool) -> Option<Change> {
        if !self.has_regions() || self.is_rebalancing_paused() {
            return None;
        }
        let chains = || self.each_partition().filter(|partition| self.is_chain(partition.group));
        // Members rejoin in batches. One reordering after the last batch takes fewer changes than one after each.
        if chains().any(|chain| self.applied_replicas(chain.group, chain.id).stage() != Stage::Settled) {
            return None;
        }
        let steps = chains().filter_map(|PartitionRef { group, id: partition }| {
            let replicas = self.applied_replicas(group, partition);
            let order = self.order_by_region(replicas)?;
            let step = Step::WriteBoth { replicas: order.iter().map(|replica| replica.node).collect() };
            let is_stable = order.iter().all(|replica| replica.counted == is_up(replica.node));
            is_stable.then_some(PartitionChange { group, partition, step })
        });
        let steps: Vec<PartitionChange> = limits.take(Limit::ChangePartitions, steps);
        (!steps.is_empty()).then_some(Change::Partitions(steps))
    }

    /// Returns a chain's configuration after a step, if that step starts or completes a reordering.
    pub(super) fn reordered(&self, config: &PartitionConfig, epoch: Epoch, step: &Step) -> Option<PartitionConfig> {
        let replicas = config.replicas();
        match step {
            Step::WriteBoth { replicas: nodes } if config.stage() == Stage::Settled => {
                let new = self.order_by_region(replicas)?;
                let is_named = new.iter().map(|replica| &replica.node).eq(nodes);
                is_named.then(|| PartitionConfig { epoch, new, ..config.clone() })
            }
            Step::UseNew if replicas.is_reordering() => {
                let (head, mut old) = (replicas.chain().head(), config.new.clone());
                // The first head may have lost its disk meanwhile. Its successor has queued requests, and must stay.
                old.sort_by_key(|replica| Some(replica.node) != head);
                Some(PartitionConfig { epoch, old, new: Vec::new(), ..config.clone() })
            }
            Step::WriteBoth { .. }
            | Step::UseNew
            | Step::Abort
            | Step::Count { .. }
            | Step::Out { .. }
            | Step::Renew { .. } => None,
        }
    }

    /// Returns the serving members grouped by region, followed by the excluded replicas. Regions keep the order of their
    /// first members. Returns `None` if the chain has that order already or cannot be reordered.
    fn order_by_region(&self, replicas: Replicas<'_>) -> Option<Vec<ReplicaSlot>> {
        if self.version() < ClusterVersion(3) {
            return None;
        }
        let serving: Vec<ReplicaSlot> = replicas.old_replicas().filter(|replica| replica.counted).collect();
        let mut order = serving.clone();
        order.sort_by_key(|replica| {
            serving.iter().position(|first| self.region(first.node) == self.region(replica.node))
        });
        let excluded = replicas.old_replicas().filter(|replica| !replica.counted);
        (order != serving).then(|| order.into_iter().chain(excluded).collect())
    }
}
