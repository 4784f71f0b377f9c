//! The replica set of one partition: the replicas on both sides of a move, and which of them are in sync.

use super::ClusterState;
use crate::cluster::quorum::{Requirement, Tally, Target};
use crate::types::id::{Epoch, GroupId, NodeId, PartitionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// One node's replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Home {
    /// The node that holds it.
    pub node: NodeId,
    /// The replica's generation: the epoch of the change that created this copy. A copy that was lost and rebuilt has a
    /// new one.
    pub life: Epoch,
    /// Whether the replica is in sync, so that its responses count toward quorums. N and majorities are still computed
    /// from all replicas.
    pub counted: bool,
}

/// The move stage of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// Not moving: there is one replica set.
    Settled,
    /// Moving: every request phase needs a quorum in both the old and the new replica set.
    WriteBoth,
}

/// The self-contained replica configuration of a partition, as one node sends it to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionConfig {
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the change that produced this configuration. The partition's data messages carry it.
    pub epoch: Epoch,
    /// The replicas in order of preference; during a move, the old set.
    pub old: Vec<Home>,
    /// The new replica set during a move; empty otherwise.
    pub new: Vec<Home>,
}

impl PartitionConfig {
    /// Returns the move stage.
    pub fn stage(&self) -> Stage {
        if self.new.is_empty() { Stage::Settled } else { Stage::WriteBoth }
    }

    /// Returns a borrowed view of the replicas.
    pub fn replicas(&self) -> Replicas<'_> {
        Replicas { epoch: self.epoch, old: Homes::Rows(&self.old), new: Homes::Rows(&self.new) }
    }

    /// Replaces a node's lost or unusable replica with a new generation that is out of sync.
    pub(super) fn begin_anew(&mut self, node: NodeId, life: Epoch) {
        for home in self.old.iter_mut().chain(&mut self.new).filter(|home| home.node == node) {
            *home = Home { node, life, counted: false };
        }
    }

    /// Returns whether the configuration is well-formed: `n` distinct replicas on each side, and no generation newer
    /// than its epoch.
    pub fn is_sound(&self, n: u8) -> bool {
        let side = |homes: &[Home]| {
            let distinct = homes.iter().enumerate().all(|(at, home)| homes[..at].iter().all(|h| h.node != home.node));
            homes.len() == usize::from(n) && distinct && homes.iter().all(|home| home.life <= self.epoch)
        };
        self.epoch > ClusterState::FOUNDED && side(&self.old) && (self.new.is_empty() || side(&self.new))
    }
}

/// The replicas of a partition, borrowed from the cluster metadata.
#[derive(Clone, Copy, Debug)]
pub struct Replicas<'a> {
    /// The partition's epoch, which its data messages carry.
    pub epoch: Epoch,
    old: Homes<'a>,
    new: Homes<'a>,
}

/// A replica list, either from the bootstrap placement or from a change.
#[derive(Clone, Copy, Debug)]
enum Homes<'a> {
    Founders(&'a [NodeId]),
    Rows(&'a [Home]),
}

impl<'a> Homes<'a> {
    fn len(self) -> usize {
        match self {
            Self::Founders(nodes) => nodes.len(),
            Self::Rows(homes) => homes.len(),
        }
    }

    fn get(self, at: usize) -> Home {
        match self {
            Self::Founders(nodes) => Home { node: nodes[at], life: ClusterState::FOUNDED, counted: true },
            Self::Rows(homes) => homes[at],
        }
    }

    fn iter(self) -> impl Iterator<Item = Home> + 'a {
        (0..self.len()).map(move |at| self.get(at))
    }
}

impl<'a> Replicas<'a> {
    pub(super) fn founded(nodes: &'a [NodeId]) -> Self {
        Self { epoch: ClusterState::FOUNDED, old: Homes::Founders(nodes), new: Homes::Founders(&[]) }
    }

    pub(super) fn config(self, group: GroupId, partition: PartitionId) -> PartitionConfig {
        let (old, new) = (self.old.iter().collect(), self.new.iter().collect());
        PartitionConfig { group, partition, epoch: self.epoch, old, new }
    }

    /// Returns the move stage.
    pub fn stage(self) -> Stage {
        if self.new.len() == 0 { Stage::Settled } else { Stage::WriteBoth }
    }

    /// Returns whether anti-entropy compares the replicas of two nodes: both are in sync and the partition is not
    /// moving.
    pub(crate) fn are_compared(self, one: NodeId, other: NodeId) -> bool {
        let counts = |node| self.home(node).is_some_and(|home| home.counted);
        self.stage() == Stage::Settled && counts(one) && counts(other)
    }

    /// Returns the current replicas (during a move, the old set) in order of preference.
    pub fn old_homes(self) -> impl Iterator<Item = Home> + 'a {
        self.old.iter()
    }

    /// Returns the new replica set of a move; empty if the partition is not moving.
    pub fn new_homes(self) -> impl Iterator<Item = Home> + 'a {
        self.new.iter()
    }

    /// Returns the union of both sets, in order of preference.
    pub fn homes(self) -> impl Iterator<Item = Home> + 'a {
        let old = self.old;
        old.iter().chain(self.new.iter().filter(move |home| old.iter().all(|known| known.node != home.node)))
    }

    /// Returns a node's replica, if it has one.
    pub fn home(self, node: NodeId) -> Option<Home> {
        let is = |home: &Home| home.node == node;
        self.old.iter().find(is).or_else(|| self.new.iter().find(is))
    }

    /// Returns the move targets: replicas in the new set that are not in the old one.
    pub fn newcomers(self) -> impl Iterator<Item = Home> + 'a {
        let old = self.old;
        self.new.iter().filter(move |home| old.iter().all(|known| known.node != home.node))
    }

    /// Returns whether a node's replica still lacks the writes made before it was created, because it replaces a lost
    /// copy or is a move target.
    pub fn is_filled_later(self, node: NodeId) -> bool {
        match self.old.iter().find(|home| home.node == node) {
            Some(home) => !home.counted,
            None => self.new.iter().any(|home| home.node == node),
        }
    }

    /// Returns whether each replica set has at least `needed` in-sync replicas.
    pub fn can_reach(self, needed: u8) -> bool {
        let side = |homes: Homes<'a>| match homes {
            Homes::Founders(nodes) => nodes.len() >= usize::from(needed),
            Homes::Rows(homes) => homes.iter().filter(|home| home.counted).count() >= usize::from(needed),
        };
        side(self.old) && (self.stage() == Stage::Settled || side(self.new))
    }

    /// Returns a tally that targets all replicas and needs `needed` acks from the in-sync replicas of each set.
    pub fn tally(self, needed: u8) -> Tally {
        match self.stage() {
            Stage::Settled => {
                let targets: Vec<Target> = self.old.iter().map(|home| Target::home(home.node)).collect();
                let counted = self.old.iter().enumerate().filter(|(_, home)| home.counted);
                let set = counted.fold(0, |bits, (at, _)| bits | 1 << at);
                Tally::new(targets, Requirement { set, needed }, Vec::new())
            }
            Stage::WriteBoth => {
                let targets: Vec<Target> = self.homes().map(|home| Target::home(home.node)).collect();
                let side = |homes: Homes<'_>| {
                    let counted = homes.iter().filter(|home| home.counted);
                    let at = |home: Home| targets.iter().position(|target| target.node == home.node);
                    let set = counted.fold(0, |bits, home| bits | 1 << at(home).expect("every replica is a target"));
                    Requirement { set, needed }
                };
                let (old, new) = (side(self.old), side(self.new));
                Tally::new(targets, old, alloc::vec![new])
            }
        }
    }
}
