//! Who keeps one partition of a group: the homes on both sides of a move, and which of them count.

use super::ClusterState;
use crate::cluster::quorum::{Requirement, Tally, Target};
use crate::types::id::{Epoch, GroupId, NodeId, PartitionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A node's copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Home {
    /// Who keeps it.
    pub node: NodeId,
    /// The replica life: the epoch of the change that made this copy. One that was lost and made anew has another.
    pub life: Epoch,
    /// Whether its answers count. N and every majority stay those of all homes.
    pub counted: bool,
}

/// Where a partition stands between two sets of homes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// One set of homes.
    Settled,
    /// Two sets: every phase needs its number of answers from each of them.
    WriteBoth,
}

/// All that is known of a partition's homes, self-contained: what one node can tell another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionConfig {
    /// Which group of keyspaces.
    pub group: GroupId,
    /// Which partition.
    pub partition: PartitionId,
    /// The change that made it so: what data messages of this partition carry.
    pub epoch: Epoch,
    /// The homes, in order of preference; while the partition moves, those that it moves away from.
    pub old: Vec<Home>,
    /// Those that it moves to; empty while it does not move.
    pub new: Vec<Home>,
}

impl PartitionConfig {
    /// Where it stands.
    pub fn stage(&self) -> Stage {
        if self.new.is_empty() { Stage::Settled } else { Stage::WriteBoth }
    }

    /// The same, borrowed.
    pub fn replicas(&self) -> Replicas<'_> {
        Replicas { epoch: self.epoch, old: Homes::Rows(&self.old), new: Homes::Rows(&self.new) }
    }

    /// A node's copy is lost, or worth nothing: another one takes its place, and does not count yet.
    pub(super) fn begin_anew(&mut self, node: NodeId, life: Epoch) {
        for home in self.old.iter_mut().chain(&mut self.new).filter(|home| home.node == node) {
            *home = Home { node, life, counted: false };
        }
    }

    /// Whether it can be: `n` distinct homes on each side, and no copy younger than the configuration.
    pub fn is_sound(&self, n: u8) -> bool {
        let side = |homes: &[Home]| {
            let distinct = homes.iter().enumerate().all(|(at, home)| homes[..at].iter().all(|h| h.node != home.node));
            homes.len() == usize::from(n) && distinct && homes.iter().all(|home| home.life <= self.epoch)
        };
        self.epoch > ClusterState::FOUNDED && side(&self.old) && (self.new.is_empty() || side(&self.new))
    }
}

/// The homes of a partition, borrowed from the cluster's state.
#[derive(Clone, Copy, Debug)]
pub struct Replicas<'a> {
    /// What data messages of this partition carry.
    pub epoch: Epoch,
    old: Homes<'a>,
    new: Homes<'a>,
}

/// Homes as they were founded, or as a change left them.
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

    /// Where the partition stands.
    pub fn stage(self) -> Stage {
        if self.new.len() == 0 { Stage::Settled } else { Stage::WriteBoth }
    }

    /// Whether the copies of two nodes are compared in the background: both count, and the partition does not move.
    pub(crate) fn are_compared(self, one: NodeId, other: NodeId) -> bool {
        let counts = |node| self.home(node).is_some_and(|home| home.counted);
        self.stage() == Stage::Settled && counts(one) && counts(other)
    }

    /// The homes that it has, or moves away from, in order of preference.
    pub fn old_homes(self) -> impl Iterator<Item = Home> + 'a {
        self.old.iter()
    }

    /// The homes that it moves to; none while it does not move.
    pub fn new_homes(self) -> impl Iterator<Item = Home> + 'a {
        self.new.iter()
    }

    /// Every home once, in order of preference.
    pub fn homes(self) -> impl Iterator<Item = Home> + 'a {
        let old = self.old;
        old.iter().chain(self.new.iter().filter(move |home| old.iter().all(|known| known.node != home.node)))
    }

    /// The home that a node is, if it is one.
    pub fn home(self, node: NodeId) -> Option<Home> {
        let is = |home: &Home| home.node == node;
        self.old.iter().find(is).or_else(|| self.new.iter().find(is))
    }

    /// The homes that a partition moves to and that have not kept it before.
    pub fn newcomers(self) -> impl Iterator<Item = Home> + 'a {
        let old = self.old;
        self.new.iter().filter(move |home| old.iter().all(|known| known.node != home.node))
    }

    /// Whether a home's copy still lacks what was written before it was made: the one before it was lost, or the partition is
    /// moving to it.
    pub fn is_filled_later(self, node: NodeId) -> bool {
        match self.old.iter().find(|home| home.node == node) {
            Some(home) => !home.counted,
            None => self.new.iter().any(|home| home.node == node),
        }
    }

    /// Whether so many homes of each set count.
    pub fn can_reach(self, needed: u8) -> bool {
        let side = |homes: Homes<'a>| match homes {
            Homes::Founders(nodes) => nodes.len() >= usize::from(needed),
            Homes::Rows(homes) => homes.iter().filter(|home| home.counted).count() >= usize::from(needed),
        };
        side(self.old) && (self.stage() == Stage::Settled || side(self.new))
    }

    /// Counts the answers of a phase: `needed` homes of each set, of those that count. All homes are asked.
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
                    let set = counted.fold(0, |bits, home| bits | 1 << at(home).expect("every home is asked"));
                    Requirement { set, needed }
                };
                let (old, new) = (side(self.old), side(self.new));
                Tally::new(targets, old, alloc::vec![new])
            }
        }
    }
}
