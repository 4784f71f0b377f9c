//! Chain membership: interprets a partition's replicas as a chain, and applies the steps that add and remove members.
//!
//! A failed member is excluded and its neighbours are linked. A returning member joins at the tail, and serves once it
//! has caught up. The relative order of the serving members thus stays the same, and a successor's history is always a
//! prefix of its predecessor's. Only `chain_order.rs` changes the order, while all histories are equal.
//!
//! | replica state | meaning |
//! |---|---|
//! | `counted`, in the old set | serving: it has every acknowledged update |
//! | `counted`, only in the new set | joining: every update waits for it, but it lacks older ones |
//! | not `counted` | excluded |
//!
//! An excluded replica gets a new generation, so that it is never mistaken for the earlier copy.
//!
//! Source: van Renesse and Schneider, *Chain Replication* (OSDI 2004), section 3.

use super::{
    Change, ChangeError, ClusterRow, ClusterState, ClusterVersion, PartitionChange, PartitionConfig, ReplicaSlot,
    Replicas, Stage, Step,
};
use crate::types::id::PartitionRef;
use crate::types::id::{Epoch, NodeId};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The members of a chain, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainMembers {
    /// The serving members; the first is the head.
    pub serving: Vec<NodeId>,
    /// The joining member, which follows all serving ones.
    pub joins: Option<NodeId>,
}

impl ChainMembers {
    /// Returns all members that must store an update, in chain order.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = NodeId> + '_ {
        self.serving.iter().copied().chain(self.joins)
    }

    /// Returns the head, or `None` if no in-sync replica is left.
    pub fn head(&self) -> Option<NodeId> {
        self.serving.first().copied()
    }

    /// Returns the member that `node` forwards updates to.
    pub fn successor(&self, node: NodeId) -> Option<NodeId> {
        self.all().skip_while(|member| *member != node).nth(1)
    }

    /// Returns the member that `node` receives updates from.
    pub fn predecessor(&self, node: NodeId) -> Option<NodeId> {
        self.all().rev().skip_while(|member| *member != node).nth(1)
    }
}

impl Replicas<'_> {
    /// Returns the replicas as a chain.
    pub fn chain(self) -> ChainMembers {
        let serving: Vec<NodeId> =
            self.old_replicas().filter(|replica| replica.counted).map(|replica| replica.node).collect();
        let joins = self.new_replicas().find(|replica| replica.counted && !serving.contains(&replica.node));
        ChainMembers { serving, joins: joins.map(|replica| replica.node) }
    }
}

impl ClusterState {
    /// Sets [`Replicas::recovered_at`] in the new rows of chains. Nodes of cluster version 1 could not read it.
    pub(super) fn record_chain_recoveries(&self, rows: &mut [ClusterRow]) {
        for row in rows {
            if let ClusterRow::Partition(config) = row
                && self.version() > ClusterVersion::INITIAL
                && self.has_partition(config.group, config.partition)
                && self.is_chain(config.group)
            {
                let before = self.applied_replicas(config.group, config.partition);
                let is_forced = before.chain().head().is_none() && config.replicas().chain().head().is_some();
                config.recovered_at =
                    if is_forced { Some(config.epoch) } else { config.recovered_at.max(before.recovered_at()) };
            }
        }
    }

    /// Returns the serving chain members that a change would exclude or replace with a new incarnation.
    pub(crate) fn excluded_by(&self, change: &Change) -> BTreeSet<NodeId> {
        let serves = |node: NodeId| {
            let chains = self.each_partition().filter(|partition| self.is_chain(partition.group));
            let serves = |chain: PartitionRef| self.replicas(chain.group, chain.id).chain().serving.contains(&node);
            if chains.into_iter().any(serves) { BTreeSet::from([node]) } else { BTreeSet::new() }
        };
        match change {
            _ if !self.has_chains() => BTreeSet::new(),
            Change::Partitions(steps) => steps
                .iter()
                .filter(|step| self.has_partition(step.group, step.partition) && self.is_chain(step.group))
                .flat_map(|PartitionChange { group, partition, step }| match step {
                    Step::Out { node } => Vec::from([*node]),
                    Step::UseNew => {
                        let replicas = self.replicas(*group, *partition);
                        let stays = |node: &NodeId| replicas.new_replicas().any(|replica| replica.node == *node);
                        replicas.chain().serving.into_iter().filter(|node| !stays(node)).collect()
                    }
                    Step::WriteBoth { replicas: kept } => {
                        let replicas = self.replicas(*group, *partition);
                        let is_dropped =
                            |node: &NodeId| kept.len() < usize::from(replicas.size()) && !kept.contains(node);
                        replicas.chain().serving.into_iter().filter(is_dropped).collect()
                    }
                    Step::Abort | Step::Count { .. } | Step::Renew { .. } => Vec::new(),
                })
                .collect(),
            Change::Admit { member, .. } => serves(member.id),
            Change::Leave { node, is_lost: true } => serves(*node),
            Change::Leave { .. }
            | Change::Amend { .. }
            | Change::ConfirmPrefix { .. }
            | Change::RaiseFloors(_)
            | Change::CountInRegion { .. }
            | Change::SetChainMinimum { .. }
            | Change::MarkDefaultCounts(_)
            | Change::Nothing
            | Change::Remove { .. }
            | Change::Voters(_)
            | Change::Alone(_) => BTreeSet::new(),
        }
    }
}

/// Applies a step to the configuration of a chain partition.
pub(super) fn apply_step(
    mut config: PartitionConfig,
    epoch: Epoch,
    step: &Step,
) -> Result<PartitionConfig, ChangeError> {
    let (partition, stage) = (config.partition, config.stage());
    let serves =
        |config: &PartitionConfig, node| config.old.iter().any(|replica| replica.node == node && replica.counted);
    config.epoch = epoch;
    match (step, stage) {
        (Step::WriteBoth { replicas }, Stage::Settled) => {
            // The joiner is the new replica if there is one, and otherwise the last in the list, which must be
            // excluded.
            let is_new = |node: &NodeId| config.old.iter().all(|replica| replica.node != *node);
            let joiner = replicas.iter().find(|node| is_new(node)).or(replicas.last()).copied();
            let joiner =
                joiner.filter(|node| !serves(&config, *node)).ok_or(ChangeError::InvalidReplicas { partition })?;
            let remaining = |counted| {
                let stays = move |replica: &&ReplicaSlot| replica.counted == counted && replica.node != joiner;
                config.old.iter().filter(stays).filter(|replica| replicas.contains(&replica.node)).copied()
            };
            let generation =
                config.old.iter().find(|replica| replica.node == joiner).map_or(epoch, |replica| replica.generation);
            let last = ReplicaSlot { node: joiner, generation, counted: true };
            config.new = remaining(true).chain(remaining(false)).chain([last]).collect();
            if replicas.len() != config.old.len() || !config.is_valid(config.old.len() as u8) {
                return Err(ChangeError::InvalidReplicas { partition });
            }
        }
        (Step::UseNew, Stage::WriteBoth) => config.old = core::mem::take(&mut config.new),
        (Step::Abort, Stage::WriteBoth) => config.new.clear(),
        (Step::Out { node }, _) => {
            let others = config.old.iter().filter(|replica| replica.counted && replica.node != *node).count();
            if !serves(&config, *node) {
                return Err(ChangeError::NoSuchCopy { node: *node, generation: epoch });
            }
            if others == 0 {
                return Err(ChangeError::LastCopy { partition });
            }
            for replica in config.old.iter_mut().filter(|replica| replica.node == *node) {
                *replica = ReplicaSlot { node: *node, generation: epoch, counted: false };
            }
            config.new.clear();
        }
        // An operator accepts data loss: no replica is serving.
        (Step::Count { node, generation }, Stage::Settled) if config.old.iter().all(|replica| !replica.counted) => {
            let slot = config.old.iter_mut().find(|replica| replica.node == *node && replica.generation == *generation);
            slot.ok_or(ChangeError::NoSuchCopy { node: *node, generation: *generation })?.counted = true;
        }
        // A joiner may hold keys that the chain gives up, so it starts again.
        (Step::Renew { node }, _) if serves(&config, *node) => {
            config.recovered_at = Some(epoch);
            config.new.clear();
        }
        _ => return Err(ChangeError::Stage { partition, stage }),
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{GroupId, PartitionId};

    fn nodes(numbers: &[u32]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }
    fn bootstrapped() -> PartitionConfig {
        let replica = |node| ReplicaSlot { node, generation: Epoch(1), counted: true };
        let old = nodes(&[1, 2, 3]).into_iter().map(replica).collect();
        PartitionConfig {
            group: GroupId(0),
            partition: PartitionId(0),
            epoch: Epoch(1),
            old,
            new: Vec::new(),
            gc_floor: Default::default(),
            recovered_at: None,
        }
    }
    fn chain(config: &PartitionConfig) -> (Vec<u32>, Option<u32>) {
        let chain = config.replicas().chain();
        (chain.serving.iter().map(|node| node.0).collect(), chain.joins.map(|node| node.0))
    }

    #[test]
    fn returning_member_joins_at_tail_and_order_is_preserved() {
        let mut config = bootstrapped();
        let steps = [
            (Step::Out { node: NodeId(1) }, (vec_of(&[2, 3]), None)),
            (Step::WriteBoth { replicas: nodes(&[2, 3, 1]) }, (vec_of(&[2, 3]), Some(1))),
            (Step::Abort, (vec_of(&[2, 3]), None)),
            (Step::WriteBoth { replicas: nodes(&[3, 2, 1]) }, (vec_of(&[2, 3]), Some(1))),
            (Step::UseNew, (vec_of(&[2, 3, 1]), None)),
            // A move: node 4 replaces the second member.
            (Step::WriteBoth { replicas: nodes(&[2, 4, 1]) }, (vec_of(&[2, 3, 1]), Some(4))),
            (Step::UseNew, (vec_of(&[2, 1, 4]), None)),
            // Excluding a member aborts a join in progress.
            (Step::Out { node: NodeId(2) }, (vec_of(&[1, 4]), None)),
            (Step::WriteBoth { replicas: nodes(&[1, 4, 2]) }, (vec_of(&[1, 4]), Some(2))),
            (Step::Out { node: NodeId(1) }, (vec_of(&[4]), None)),
        ];
        for (at, (step, expected)) in steps.into_iter().enumerate() {
            config = apply_step(config, Epoch(at as u64 + 2), &step).unwrap();
            assert_eq!((chain(&config), config.is_valid(3)), (expected, true), "{step:?}");
        }
        let last = apply_step(config.clone(), Epoch(90), &Step::Out { node: NodeId(4) });
        assert_eq!(last, Err(ChangeError::LastCopy { partition: PartitionId(0) }));
        let serves = Step::WriteBoth { replicas: nodes(&[1, 2, 4]) };
        assert_eq!(
            apply_step(config, Epoch(90), &serves),
            Err(ChangeError::InvalidReplicas { partition: PartitionId(0) })
        );
    }

    fn vec_of(numbers: &[u32]) -> Vec<u32> {
        numbers.to_vec()
    }

    #[test]
    fn successor_and_predecessor_follow_chain_order() {
        let chain = ChainMembers { serving: nodes(&[4, 2]), joins: Some(NodeId(7)) };
        assert_eq!(
            (chain.successor(NodeId(2)), chain.successor(NodeId(7)), chain.successor(NodeId(9))),
            (Some(NodeId(7)), None, None)
        );
        assert_eq!(
            (chain.predecessor(NodeId(2)), chain.predecessor(NodeId(4)), chain.predecessor(NodeId(7))),
            (Some(NodeId(4)), None, Some(NodeId(2)))
        );
    }
}
