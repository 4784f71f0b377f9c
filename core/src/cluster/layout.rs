//! The layout: the cluster version, the keyspaces, their replica counts and the members' weights.
//!
//! At cluster version 1 the layout follows from the bootstrap configuration. From version 2 on it is one row of the
//! metadata, which each amendment replaces. Its encoding is frozen, and starts with the version, so that a later
//! version can append fields.

use super::{ClusterRow, ClusterState, StaticMetadata};
use crate::types::codec;
use crate::types::config::BootstrapConfig;
use crate::types::id::PartitionRef;
use crate::types::id::{Epoch, GroupId, NodeId};
use crate::types::keyspace::{Keyspace, Levels, Regional, Versions};
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The set of messages and rows that nodes may use. A build supports every version up to its latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The version of metadata in which none has been finalized.
    pub const INITIAL: Self = Self(1);
    /// The lowest version at which a cluster serves. Every peer supports it, and every open disk allows its rows. Below it,
    /// a node runs only identity, SWIM and Raft, and the leader finalizes it by itself.
    pub const OLDEST_SERVED: Self = Self(3);
    /// The highest version that this build supports. Version 2 adds [`super::Amendment`], version 3 the messages and rows
    /// that keep regions available, and version 4 those that keep acknowledged writes under the default settings.
    pub const LATEST: Self = Self(4);
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::INITIAL
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(super) version: ClusterVersion,
    /// The epoch that committed `version`.
    pub(super) finalized_at: Epoch,
    /// The epoch of the last amendment or change of members. An amendment that was planned earlier is void.
    pub(super) changed_at: Epoch,
    /// The keyspaces, longest prefix first. Each keeps the N for which its R and W were declared, so that all nodes
    /// derive the same quorums for any other replica count.
    pub(super) keyspaces: Vec<(Keyspace, GroupId)>,
    /// The groups by id. Ids are part of every row key, so groups are only appended.
    pub(super) groups: Vec<GroupShape>,
    /// The weights that differ from the default.
    pub(super) weights: BTreeMap<NodeId, u16>,
    pub(super) is_paused: bool,
    /// Whether the shape of any group has ever changed.
    pub(super) was_resized: bool,
    pub(super) reservation: Option<Reservation>,
    /// The last reserved prefix that turned out to hold keys, and the epoch that cancelled its reservation.
    pub(super) occupied_prefix: Option<(Bytes, Epoch)>,
    /// The GC floor with which each added chain group started.
    #[serde(skip_deserializing)]
    pub(super) initial_floors: BTreeMap<GroupId, Hlc>,
    /// The generation of each replica that is in sync for its region. [`Self::encode`] appends this field and the
    /// following ones, because the layout of version 2 ends before them.
    #[serde(skip)]
    pub(super) region_synced: BTreeMap<(PartitionRef, NodeId), Epoch>,
    /// The `chain_members_min` of each member that has another than the default.
    #[serde(skip)]
    pub(super) chain_minimums: BTreeMap<NodeId, u8>,
    /// Who has chosen the replica count of each group, if that is known.
    #[serde(skip)]
    pub(super) count_origins: BTreeMap<GroupId, CountOrigin>,
}

/// Who has chosen a group's replica count. Variants are stored, and only ever appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CountOrigin {
    /// Nobody has. The count rises with the members, up to `REPLICAS_DEFAULT`.
    Default,
    /// An operator has.
    Named,
}

/// A layout, and the epoch of the change that produced it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutRow {
    pub(crate) epoch: Epoch,
    pub(crate) layout: Box<Layout>,
}

impl LayoutRow {
    /// Returns the row of an encoded layout, if that is intact and safe to use.
    pub(crate) fn decode(epoch: Epoch, bytes: &[u8]) -> Option<Self> {
        let (head, rest): (Layout, _) = postcard::take_from_bytes(bytes).ok()?;
        let (initial_floors, rest) = codec::take_if_present(rest)?;
        let (region_synced, rest) = codec::take_if_present(rest)?;
        let (chain_minimums, rest) = codec::take_if_present(rest)?;
        // What follows was appended by a later version.
        let (count_origins, _) = codec::take_if_present(rest)?;

        let layout = Layout { initial_floors, region_synced, chain_minimums, count_origins, ..head };
        layout.is_well_formed().then(|| Self { epoch, layout: Box::new(layout) })
    }

    pub(crate) fn min_version(&self) -> ClusterVersion {
        self.layout.version
    }
}

/// The replicas that each partition of a group should have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GroupShape {
    pub(super) n: u8,
    pub(super) regions: BTreeMap<String, u8>,
    pub(super) is_chain: bool,
}

impl GroupShape {
    pub(super) fn of(keyspace: &Keyspace) -> Self {
        Self { n: keyspace.n, regions: keyspace.regions.clone(), is_chain: keyspace.rules().versions == Versions::Head }
    }

    pub(super) fn is_valid(&self) -> bool {
        let total: usize = self.regions.values().copied().map(usize::from).sum();
        (1..=BootstrapConfig::RF_LIMIT).contains(&self.n)
            && (self.regions.is_empty() || total == usize::from(self.n))
            && self.regions.values().all(|count| *count > 0)
    }
}

/// A keyspace that is being added. Every member must confirm that it stores no key of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    pub(super) keyspace: Keyspace,
    /// The epoch at which the current round of confirmations began.
    pub(crate) round: Epoch,
    pub(super) is_fenced: bool,
    pub(crate) confirmed: BTreeSet<NodeId>,
}

impl Reservation {
    /// Returns the keyspace to be added.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// Returns whether requests for its keys are rejected. They are from the second round of confirmations on.
    pub fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    pub(super) fn start_round(&mut self, epoch: Epoch) {
        self.round = epoch;
        self.confirmed.clear();
    }
}

/// A layout, with the keyspaces as requests see them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResolvedLayout {
    pub(super) layout: Layout,
    /// The keyspaces of the layout, each adjusted to the shape of its group.
    pub(super) keyspaces: Vec<Keyspace>,
}

impl Layout {
    pub(super) fn bootstrapped(base: &StaticMetadata) -> Self {
        let keyspaces: Vec<_> =
            base.bootstrap.keyspaces().iter().cloned().zip(base.keyspace_groups.iter().copied()).collect();
        let groups: BTreeMap<_, _> = keyspaces.iter().map(|(keyspace, id)| (*id, GroupShape::of(keyspace))).collect();
        Self {
            version: ClusterVersion::INITIAL,
            finalized_at: Epoch(0),
            changed_at: Epoch(0),
            keyspaces,
            groups: groups.into_values().collect(),
            weights: BTreeMap::new(),
            is_paused: false,
            was_resized: false,
            region_synced: BTreeMap::new(),
            chain_minimums: BTreeMap::new(),
            count_origins: BTreeMap::new(),
            reservation: None,
            occupied_prefix: None,
            initial_floors: BTreeMap::new(),
        }
    }

    /// Returns the bytes that [`LayoutRow::decode`] reads.
    pub(crate) fn encode(&self) -> Bytes {
        if self.version >= ClusterVersion(4) {
            codec::encode(&(self, &self.region_synced, &self.chain_minimums, &self.count_origins))
        } else if self.region_synced.is_empty() {
            codec::encode(self)
        } else {
            codec::encode(&(self, &self.region_synced))
        }
    }

    /// Returns the row of this layout. It supersedes those of earlier epochs.
    pub(super) fn into_row(self, epoch: Epoch) -> ClusterRow {
        ClusterRow::Layout(LayoutRow { epoch, layout: Box::new(self) })
    }

    /// Returns whether a decoded layout is safe to use.
    pub(super) fn is_well_formed(&self) -> bool {
        let is_valid = |keyspace: &Keyspace| GroupShape::of(keyspace).is_valid() && has_valid_quorums(keyspace);
        let has_group = |keyspace: &Keyspace, id: &GroupId| {
            self.groups.get(usize::from(id.0)).is_some_and(|group| group.is_chain == GroupShape::of(keyspace).is_chain)
        };
        self.version <= ClusterVersion::LATEST
            && self.groups.iter().all(GroupShape::is_valid)
            && self.keyspaces.iter().all(|(keyspace, id)| is_valid(keyspace) && has_group(keyspace, id))
            && self.count_origins.keys().all(|group| usize::from(group.0) < self.groups.len())
            && self.reservation.iter().all(|reservation| is_valid(&reservation.keyspace))
    }

    pub(super) fn resolve(self) -> ResolvedLayout {
        let adjust = |(declared, id): &(Keyspace, GroupId)| {
            let GroupShape { n, ref regions, .. } = self.groups[usize::from(id.0)];
            let [r, w] = declared.quorums().at(n);
            Keyspace { n, r, w, regions: regions.clone(), ..declared.clone() }
        };
        ResolvedLayout { keyspaces: self.keyspaces.iter().map(adjust).collect(), layout: self }
    }

    pub(super) fn weight(&self, node: NodeId) -> u16 {
        self.weights.get(&node).copied().unwrap_or(ClusterState::DEFAULT_WEIGHT)
    }

    /// Returns the shapes of all groups, and of the one that a reservation will add.
    pub(super) fn shapes(&self) -> impl Iterator<Item = GroupShape> + '_ {
        let reserved = self.reservation.iter().map(|reservation| GroupShape::of(&reservation.keyspace));
        self.groups.iter().cloned().chain(reserved)
    }
}

pub(super) fn has_valid_quorums(keyspace: &Keyspace) -> bool {
    [keyspace.r, keyspace.w].iter().all(|quorum| (1..=keyspace.n).contains(quorum))
}

impl ClusterState {
    /// The weight of a member until an amendment sets another.
    pub(crate) const DEFAULT_WEIGHT: u16 = 100;
    /// The highest weight.
    pub(crate) const WEIGHT_LIMIT: u16 = 10_000;

    pub(super) fn layout(&self) -> &Layout {
        &self.resolved.layout
    }

    /// Returns the committed cluster version.
    pub fn version(&self) -> ClusterVersion {
        self.layout().version
    }

    /// Returns a member's weight. Members hold replicas in proportion to their weights.
    pub fn weight(&self, node: NodeId) -> u16 {
        self.layout().weight(node)
    }

    /// Returns whether an operator has stopped the rebalancer from starting moves.
    pub fn is_rebalancing_paused(&self) -> bool {
        self.layout().is_paused
    }

    /// Returns whether a node at `epoch` still counts quorums from replica counts that have changed since.
    pub(crate) fn has_outdated_replica_counts(&self, epoch: Epoch) -> bool {
        self.layout().was_resized && epoch < self.layout().finalized_at
    }

    /// Returns the size of the smallest replica set.
    pub fn replicas_min(&self) -> u8 {
        self.groups().map(|(group, _)| self.smallest_set(group)).min().unwrap_or(1)
    }

    /// Returns the smallest write quorum of any partition, at its keyspace's default level.
    pub fn write_quorum_min(&self) -> u8 {
        let quorum = |(keyspace, group): &(Keyspace, GroupId)| match (keyspace.rules().levels, keyspace.level) {
            (Levels::Majority, _) => self.smallest_set(*group) / 2 + 1,
            (Levels::PerRequest, Some(Regional::LocalOne)) => 1,
            // A region that gains or loses its replicas has a single one in between.
            (Levels::PerRequest, Some(_)) if self.layout().was_resized && !self.is_balanced() => 1,
            (Levels::PerRequest, Some(Regional::LocalQuorum | Regional::EachQuorum)) => {
                self.layout().groups[usize::from(group.0)].regions.values().min().map_or(1, |count| count / 2 + 1)
            }
            (Levels::PerRequest, None) => keyspace.quorums().at(self.smallest_set(*group))[1],
        };
        self.layout().keyspaces.iter().map(quorum).min().unwrap_or(1)
    }

    fn smallest_set(&self, group: GroupId) -> u8 {
        let sizes = self.partitions_in(group).flat_map(|partition| self.replicas(group, partition.id).sizes());
        sizes.min().unwrap_or(1)
    }
}

#[cfg(test)]
mod tests;
