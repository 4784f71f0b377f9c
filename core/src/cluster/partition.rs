//! The replica set of one partition: the replicas on both sides of a move, and which of them are in sync.

use super::ClusterState;
use crate::cluster::quorum::{Requirement, Tally, Target, Targets};
use crate::types::config::BootstrapConfig;
use crate::types::id::{Epoch, GroupId, NodeId, PartitionId};
use crate::types::version::Hlc;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// One node's replica of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicaSlot {
    /// The node that holds it.
    pub node: NodeId,
    /// The replica's generation: the epoch of the change that created this copy. A copy that was lost and rebuilt has a
    /// new one.
    #[serde(rename = "life")]
    pub generation: Epoch,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionConfig {
    /// The partition's placement group.
    pub group: GroupId,
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the change that produced this configuration. The partition's data messages carry it.
    pub epoch: Epoch,
    /// The replicas in order of preference; during a move, the old set.
    pub old: Vec<ReplicaSlot>,
    /// The new replica set during a move; empty otherwise.
    pub new: Vec<ReplicaSlot>,
    /// Tombstones up to this timestamp may have been purged. In a chain it is a sequence number.
    pub gc_floor: Hlc,
    /// The last epoch at which an operator has made a chain give up writes.
    pub recovered_at: Option<Epoch>,
}

impl PartitionConfig {
    /// Returns the move stage.
    pub fn stage(&self) -> Stage {
        if self.new.is_empty() { Stage::Settled } else { Stage::WriteBoth }
    }

    /// Returns a borrowed view of the replicas.
    pub fn replicas(&self) -> Replicas<'_> {
        Replicas::of_slots(self.epoch, [&self.old, &self.new], self.gc_floor, self.recovered_at)
    }

    /// Replaces a node's lost or damaged replica with a new generation.
    pub(super) fn start_new_generation(&mut self, node: NodeId, generation: Epoch, is_in_sync: bool) {
        // The remaining replicas may no longer be a quorum, or may have lost what they fetched.
        if self.replicas().is_shrinking() {
            self.new.clear();
        }
        for replica in self.old.iter_mut().chain(&mut self.new).filter(|replica| replica.node == node) {
            *replica = ReplicaSlot { node, generation, counted: is_in_sync };
        }
    }

    /// Returns whether the configuration is well-formed: `n` distinct replicas on each side, and no generation newer
    /// than its epoch.
    pub fn is_valid(&self, n: u8) -> bool {
        self.is_well_formed() && self.replicas().sizes().all(|size| size == n)
    }

    /// Like [`Self::is_valid`], for any replica count.
    pub(super) fn is_well_formed(&self) -> bool {
        let side = |replicas: &[ReplicaSlot]| {
            let distinct =
                replicas.iter().enumerate().all(|(at, replica)| replicas[..at].iter().all(|h| h.node != replica.node));
            (1..=usize::from(BootstrapConfig::RF_LIMIT)).contains(&replicas.len())
                && distinct
                && replicas.iter().all(|replica| replica.generation <= self.epoch)
        };
        self.epoch > ClusterState::BOOTSTRAP_EPOCH && side(&self.old) && (self.new.is_empty() || side(&self.new))
    }
}

/// The replicas of a partition, borrowed from the cluster metadata.
#[derive(Clone, Copy, Debug)]
pub struct Replicas<'a> {
    /// The partition's epoch, which its data messages carry.
    pub epoch: Epoch,
    floor: Hlc,
    recovered_at: Option<Epoch>,
    old: ReplicaList<'a>,
    new: ReplicaList<'a>,
}

/// A replica list, either from the bootstrap placement or from a change.
#[derive(Clone, Copy, Debug)]
enum ReplicaList<'a> {
    Bootstrap(&'a [NodeId]),
    Rows(&'a [ReplicaSlot]),
}

impl<'a> ReplicaList<'a> {
    fn len(self) -> usize {
        match self {
            Self::Bootstrap(nodes) => nodes.len(),
            Self::Rows(replicas) => replicas.len(),
        }
    }

    fn get(self, at: usize) -> ReplicaSlot {
        match self {
            Self::Bootstrap(nodes) => {
                ReplicaSlot { node: nodes[at], generation: ClusterState::BOOTSTRAP_EPOCH, counted: true }
            }
            Self::Rows(replicas) => replicas[at],
        }
    }

    fn iter(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        (0..self.len()).map(move |at| self.get(at))
    }
}

impl<'a> Replicas<'a> {
    pub(super) fn bootstrapped(nodes: &'a [NodeId]) -> Self {
        Self {
            epoch: ClusterState::BOOTSTRAP_EPOCH,
            floor: Hlc::ZERO,
            recovered_at: None,
            old: ReplicaList::Bootstrap(nodes),
            new: ReplicaList::Bootstrap(&[]),
        }
    }

    pub(crate) fn of_slots(
        epoch: Epoch,
        [old, new]: [&'a [ReplicaSlot]; 2],
        floor: Hlc,
        recovered_at: Option<Epoch>,
    ) -> Self {
        Self { epoch, floor, recovered_at, old: ReplicaList::Rows(old), new: ReplicaList::Rows(new) }
    }

    pub(super) fn config(self, group: GroupId, partition: PartitionId) -> PartitionConfig {
        let (old, new) = (self.old.iter().collect(), self.new.iter().collect());
        PartitionConfig {
            group,
            partition,
            epoch: self.epoch,
            old,
            new,
            gc_floor: self.floor,
            recovered_at: self.recovered_at,
        }
    }

    /// Returns the move stage.
    pub fn stage(self) -> Stage {
        if self.new.len() == 0 { Stage::Settled } else { Stage::WriteBoth }
    }

    /// See [`ClusterState::gc_floor`].
    pub(crate) fn floor(self) -> Hlc {
        self.floor
    }

    /// Returns the last epoch at which an operator has made a chain give up writes. It
    /// continued from an incomplete replica, so its sequence numbers may have named other updates before.
    pub(crate) fn recovered_at(self) -> Option<Epoch> {
        self.recovered_at
    }

    /// Returns the number of current replicas; during a move, of the old set.
    pub(crate) fn size(self) -> u8 {
        self.old.len() as u8
    }

    /// Returns the size of each replica set.
    pub(super) fn sizes(self) -> impl Iterator<Item = u8> {
        [self.size(), self.new.len() as u8].into_iter().filter(|size| *size > 0)
    }

    /// Returns whether the partition is moving to a subset of its replicas.
    pub fn is_shrinking(self) -> bool {
        (1..self.old.len()).contains(&self.new.len())
    }

    /// Returns whether anti-entropy compares the replicas of two nodes: both are in sync and the partition is not
    /// moving.
    pub(crate) fn is_anti_entropy_pair(self, one: NodeId, other: NodeId) -> bool {
        let is_in_sync = |node| self.replica_on(node).is_some_and(|replica| replica.counted);
        self.stage() == Stage::Settled && is_in_sync(one) && is_in_sync(other)
    }

    /// Returns the current replicas (during a move, the old set) in order of preference.
    pub fn old_replicas(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        self.old.iter()
    }

    /// Returns the new replica set of a move; empty if the partition is not moving.
    pub fn new_replicas(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        self.new.iter()
    }

    /// Returns the union of both sets, in order of preference.
    pub fn replicas(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        let old = self.old;
        old.iter().chain(self.new.iter().filter(move |replica| old.iter().all(|known| known.node != replica.node)))
    }

    /// Returns a node's replica, if it has one.
    pub fn replica_on(self, node: NodeId) -> Option<ReplicaSlot> {
        let is_on_node = |replica: &ReplicaSlot| replica.node == node;
        self.old.iter().find(is_on_node).or_else(|| self.new.iter().find(is_on_node))
    }

    /// Returns the move targets: replicas in the new set that are not in the old one.
    pub fn move_targets(self) -> impl Iterator<Item = ReplicaSlot> + 'a {
        let old = self.old;
        self.new.iter().filter(move |replica| old.iter().all(|known| known.node != replica.node))
    }

    /// Returns whether a node's replica still lacks the writes made before it was created, because it replaces a lost
    /// copy or is a move target.
    pub fn needs_rebuild(self, node: NodeId) -> bool {
        match self.old.iter().find(|replica| replica.node == node) {
            Some(replica) => !replica.counted,
            None => self.new.iter().any(|replica| replica.node == node),
        }
    }

    /// Returns whether each replica set has at least `needed` in-sync replicas.
    pub(crate) fn can_reach_quorum(self, needed: u8) -> bool {
        self.can_reach_quorum_by_size(|_| needed)
    }

    pub(crate) fn can_reach_quorum_by_size(self, needed_of: impl Fn(u8) -> u8) -> bool {
        let side = |replicas: ReplicaList<'a>| {
            let in_sync = match replicas {
                ReplicaList::Bootstrap(nodes) => nodes.len(),
                ReplicaList::Rows(replicas) => replicas.iter().filter(|replica| replica.counted).count(),
            };
            in_sync >= usize::from(needed_of(replicas.len() as u8))
        };
        side(self.old) && (self.stage() == Stage::Settled || side(self.new))
    }

    /// Returns a tally that targets all replicas and needs `needed` acks from the in-sync replicas of each set.
    pub fn tally(self, needed: u8) -> Tally {
        self.tally_by_size(|_| needed)
    }

    /// Like [`Self::tally`], with the acks needed from each set as a function of its size.
    pub(super) fn tally_by_size(self, needed_of: impl Fn(u8) -> u8) -> Tally {
        match self.stage() {
            Stage::Settled => {
                let mut targets = Targets::new();
                let mut set = 0;
                for (at, replica) in self.old.iter().enumerate() {
                    targets.push(Target::replica(replica.node));
                    set |= u32::from(replica.counted) << at;
                }
                Tally::of_targets(targets, Requirement { set, needed: needed_of(self.size()) }, Vec::new())
            }
            Stage::WriteBoth => {
                let targets: Vec<Target> = self.replicas().map(|replica| Target::replica(replica.node)).collect();
                let side = |replicas: ReplicaList<'_>| {
                    let in_sync = replicas.iter().filter(|replica| replica.counted);
                    let index_of = |replica: ReplicaSlot| targets.iter().position(|target| target.node == replica.node);
                    let set = in_sync
                        .fold(0, |bits, replica| bits | 1 << index_of(replica).expect("every replica is a target"));
                    Requirement { set, needed: needed_of(replicas.len() as u8) }
                };
                let (old, new) = (side(self.old), side(self.new));
                Tally::new(targets, old, alloc::vec![new])
            }
        }
    }
}
