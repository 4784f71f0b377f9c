//! Chain membership: interprets a partition's replicas as a chain, and applies the steps that add and remove members.
//!
//! A failed member is excluded and its neighbours are linked. A returning member joins at the tail, and serves once it
//! has caught up. The relative order of the serving members thus never changes, and a successor's history is always a
//! prefix of its predecessor's.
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

use super::{Change, ChangeError, ClusterState, Home, PartitionChange, PartitionConfig, Replicas, Stage, Step};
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
    pub fn behind(&self, node: NodeId) -> Option<NodeId> {
        self.all().skip_while(|member| *member != node).nth(1)
    }

    /// Returns the member that `node` receives updates from.
    pub fn before(&self, node: NodeId) -> Option<NodeId> {
        self.all().rev().skip_while(|member| *member != node).nth(1)
    }
}

impl Replicas<'_> {
    /// Returns the replicas as a chain.
    pub fn chain(self) -> ChainMembers {
        let serving: Vec<NodeId> = self.old_homes().filter(|home| home.counted).map(|home| home.node).collect();
        let joins = self.new_homes().find(|home| home.counted && !serving.contains(&home.node));
        ChainMembers { serving, joins: joins.map(|home| home.node) }
    }
}

impl ClusterState {
    /// Returns the serving chain members that a change would exclude or replace with a new incarnation.
    pub(crate) fn left_out(&self, change: &Change) -> BTreeSet<NodeId> {
        let serves = |node: NodeId| {
            let chains = self.places().filter(|(group, _)| self.is_chain(*group));
            let serves = |(group, partition)| self.replicas(group, partition).chain().serving.contains(&node);
            if chains.into_iter().any(serves) { BTreeSet::from([node]) } else { BTreeSet::new() }
        };
        match change {
            _ if !self.has_chains() => BTreeSet::new(),
            Change::Partitions(steps) => steps
                .iter()
                .filter(|step| self.could_name(step.group, step.partition) && self.is_chain(step.group))
                .flat_map(|PartitionChange { group, partition, step }| match step {
                    Step::Out { node } => Vec::from([*node]),
                    Step::UseNew => {
                        let replicas = self.replicas(*group, *partition);
                        let stays = |node: &NodeId| replicas.new_homes().any(|home| home.node == *node);
                        replicas.chain().serving.into_iter().filter(|node| !stays(node)).collect()
                    }
                    Step::WriteBoth { .. } | Step::Abort | Step::Count { .. } => Vec::new(),
                })
                .collect(),
            Change::Admit { member, .. } => serves(member.id),
            Change::Leave { node, is_lost: true } => serves(*node),
            Change::Leave { .. } | Change::Nothing | Change::Remove { .. } | Change::Voters(_) | Change::Alone(_) => {
                BTreeSet::new()
            }
        }
    }
}

/// Applies a step to the configuration of a chain partition.
pub(super) fn stepped(mut config: PartitionConfig, epoch: Epoch, step: &Step) -> Result<PartitionConfig, ChangeError> {
    let (partition, stage) = (config.partition, config.stage());
    let serves = |config: &PartitionConfig, node| config.old.iter().any(|home| home.node == node && home.counted);
    config.epoch = epoch;
    match (step, stage) {
        (Step::WriteBoth { homes }, Stage::Settled) => {
            // The joiner is the new replica if there is one, and otherwise the last in the list, which must be
            // excluded.
            let is_new = |node: &NodeId| config.old.iter().all(|home| home.node != *node);
            let joins = homes.iter().find(|node| is_new(node)).or(homes.last()).copied();
            let joins = joins.filter(|node| !serves(&config, *node)).ok_or(ChangeError::Homes { partition })?;
            let stay = |counted| {
                let stays = move |home: &&Home| home.counted == counted && home.node != joins;
                config.old.iter().filter(stays).filter(|home| homes.contains(&home.node)).copied()
            };
            let life = config.old.iter().find(|home| home.node == joins).map_or(epoch, |home| home.life);
            let last = Home { node: joins, life, counted: true };
            config.new = stay(true).chain(stay(false)).chain([last]).collect();
            if homes.len() != config.old.len() || !config.is_sound(config.old.len() as u8) {
                return Err(ChangeError::Homes { partition });
            }
        }
        (Step::UseNew, Stage::WriteBoth) => config.old = core::mem::take(&mut config.new),
        (Step::Abort, Stage::WriteBoth) => config.new.clear(),
        (Step::Out { node }, _) => {
            let others = config.old.iter().filter(|home| home.counted && home.node != *node).count();
            if !serves(&config, *node) {
                return Err(ChangeError::NoSuchCopy { node: *node, life: epoch });
            }
            if others == 0 {
                return Err(ChangeError::LastCopy { partition });
            }
            for home in config.old.iter_mut().filter(|home| home.node == *node) {
                *home = Home { node: *node, life: epoch, counted: false };
            }
            config.new.clear();
        }
        // An operator accepts data loss: no replica is serving.
        (Step::Count { node, life }, Stage::Settled) if config.old.iter().all(|home| !home.counted) => {
            let copy = config.old.iter_mut().find(|home| home.node == *node && home.life == *life);
            copy.ok_or(ChangeError::NoSuchCopy { node: *node, life: *life })?.counted = true;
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
    fn founded() -> PartitionConfig {
        let home = |node| Home { node, life: Epoch(1), counted: true };
        let old = nodes(&[1, 2, 3]).into_iter().map(home).collect();
        PartitionConfig { group: GroupId(0), partition: PartitionId(0), epoch: Epoch(1), old, new: Vec::new() }
    }
    fn chain(config: &PartitionConfig) -> (Vec<u32>, Option<u32>) {
        let chain = config.replicas().chain();
        (chain.serving.iter().map(|node| node.0).collect(), chain.joins.map(|node| node.0))
    }

    #[test]
    fn who_comes_back_stands_at_the_end_and_the_others_keep_their_order() {
        let mut config = founded();
        let steps = [
            (Step::Out { node: NodeId(1) }, (vec_of(&[2, 3]), None)),
            (Step::WriteBoth { homes: nodes(&[2, 3, 1]) }, (vec_of(&[2, 3]), Some(1))),
            (Step::Abort, (vec_of(&[2, 3]), None)),
            (Step::WriteBoth { homes: nodes(&[3, 2, 1]) }, (vec_of(&[2, 3]), Some(1))),
            (Step::UseNew, (vec_of(&[2, 3, 1]), None)),
            // A move: node 4 replaces the second member.
            (Step::WriteBoth { homes: nodes(&[2, 4, 1]) }, (vec_of(&[2, 3, 1]), Some(4))),
            (Step::UseNew, (vec_of(&[2, 1, 4]), None)),
            // Excluding a member aborts a join in progress.
            (Step::Out { node: NodeId(2) }, (vec_of(&[1, 4]), None)),
            (Step::WriteBoth { homes: nodes(&[1, 4, 2]) }, (vec_of(&[1, 4]), Some(2))),
            (Step::Out { node: NodeId(1) }, (vec_of(&[4]), None)),
        ];
        for (at, (step, expected)) in steps.into_iter().enumerate() {
            config = stepped(config, Epoch(at as u64 + 2), &step).unwrap();
            assert_eq!((chain(&config), config.is_sound(3)), (expected, true), "{step:?}");
        }
        let last = stepped(config.clone(), Epoch(90), &Step::Out { node: NodeId(4) });
        assert_eq!(last, Err(ChangeError::LastCopy { partition: PartitionId(0) }));
        let serves = Step::WriteBoth { homes: nodes(&[1, 2, 4]) };
        assert_eq!(stepped(config, Epoch(90), &serves), Err(ChangeError::Homes { partition: PartitionId(0) }));
    }

    fn vec_of(numbers: &[u32]) -> Vec<u32> {
        numbers.to_vec()
    }

    #[test]
    fn neighbours_are_those_of_the_order() {
        let chain = ChainMembers { serving: nodes(&[4, 2]), joins: Some(NodeId(7)) };
        assert_eq!(
            (chain.behind(NodeId(2)), chain.behind(NodeId(7)), chain.behind(NodeId(9))),
            (Some(NodeId(7)), None, None)
        );
        assert_eq!(
            (chain.before(NodeId(2)), chain.before(NodeId(4)), chain.before(NodeId(7))),
            (Some(NodeId(4)), None, Some(NodeId(2)))
        );
    }
}
