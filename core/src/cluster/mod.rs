//! Cluster metadata: the members, the placement groups and the replicas of each partition.
//!
//! [`ClusterState`] is a pure function of the bootstrap configuration and the committed [`Change`]s up to
//! [`ClusterState::epoch`]. Each change is numbered by its [`Epoch`], so nodes that have applied the same changes have
//! the same metadata. It is a node's only source of membership and placement.
//!
//! Applying a change yields *rows* (`ClusterState::rows_for`): one per changed partition, one per changed member, and
//! one for the applied index. Only rows are stored, sent and learned. A partition's row is self-contained and the
//! highest epoch wins ([`ClusterState::replicas`]). A node may therefore know one partition at epoch 900 and another at
//! 850, and may learn a partition's row from a peer long before it applies the change itself. A change is always
//! computed from the result of the earlier changes, never from rows learned from peers. Member rows require the changes
//! to be applied in order.
//!
//! State: the bootstrap configuration and the values derived from it, shared between clones; and the rows so far.
//!
//! Sources: a single configuration log, with gossip only for liveness, follows van Renesse and Schneider, *Chain
//! Replication* (OSDI 2004), section 3. Per-partition epochs follow Scylla's tablets.

mod amend;
mod amendment;
pub mod availability;
mod balance;
mod census;
mod chain;
mod chain_minimum;
mod chain_order;
mod change;
mod critical_domains;
mod data_loss;
mod default_counts;
mod down_members;
mod floor;
mod layout;
mod level;
mod move_slots;
mod partition;
pub mod placement;
mod planner;
mod preview;
pub mod quorum;
mod region_sync;
mod regions;
mod reservation;
mod resize;
mod spread;
mod voters;

pub use amendment::{Amendment, AmendmentError};
pub(crate) use balance::{Impaired, sources_needed};
pub use chain::ChainMembers;
pub use chain_minimum::{chain_members_min, chain_minimum_change};
pub use change::{Change, ChangeError, PartitionChange, Step};
pub use critical_domains::{CriticalDomain, DomainKind, critical_domains};
pub use default_counts::{REPLICAS_DEFAULT, default_counts_change};
pub use floor::Fence;
pub use layout::{ClusterVersion, LayoutRow, Reservation};
pub use level::ForwardedLevel;
pub(crate) use level::Scaling;
pub use partition::{PartitionConfig, ReplicaSlot, Replicas, Stage};
pub use preview::Preview;
pub use voters::{Voter, Voters};

use crate::cluster::placement::Placement;
use crate::types::config::{BootstrapConfig, Member};
use crate::types::id::{EntryId, Epoch, GroupId, Incarnation, Key, NodeId, PartitionId, PartitionRef, Term};
use crate::types::keyspace::{Keyspace, Versions};
use crate::types::partition_map::PartitionMap;
use crate::types::shared::Shared;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use census::Census;
use core::cmp::Reverse;
use layout::{Layout, ResolvedLayout};
use serde::{Deserialize, Serialize};

/// The cluster metadata at one epoch. Clones share their data until it is modified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredState")]
pub struct ClusterState {
    base: Shared<StaticMetadata>,
    rows: Shared<ClusterRows>,
    /// Derived from the other fields.
    #[serde(skip_serializing)]
    resolved: Shared<ResolvedLayout>,
    #[serde(skip_serializing)]
    census: Census,
}

#[derive(Deserialize)]
struct StoredState {
    base: Shared<StaticMetadata>,
    rows: Shared<ClusterRows>,
}

impl TryFrom<StoredState> for ClusterState {
    type Error = &'static str;

    fn try_from(StoredState { base, rows }: StoredState) -> Result<Self, Self::Error> {
        let initial = || Some(Layout::bootstrapped(&base)).filter(Layout::is_well_formed);
        let layout = rows.layout.as_ref().map_or_else(initial, |row| Some((*row.layout).clone()));
        let layout = layout.filter(|_| rows.has_valid_members()).ok_or("the layout is malformed")?;
        let state = Self { base, rows, resolved: Shared::new(layout.resolve()), census: Census::default() };
        Ok(Self { census: Census::of(&state), ..state })
    }
}

/// Values derived from the bootstrap configuration alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StaticMetadata {
    bootstrap: BootstrapConfig,
    /// The placement groups by id. Ids are assigned in descending order of replica count.
    groups: Vec<Group>,
    /// The group of each keyspace, in the order of the bootstrap configuration.
    keyspace_groups: Vec<GroupId>,
    /// Whether the members span more than one region.
    has_regions: bool,
    voters: Voters,
}

/// A placement group: keyspaces with the same replica counts in the same regions. They share their replica sets, and a
/// partition of a group is the unit that moves. Chain keyspaces are grouped only with each other, because their
/// replicas join and leave by different rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Group {
    /// N: replicas per partition.
    n: u8,
    is_chain: bool,
    /// The replica placement at bootstrap.
    placement: Placement,
}

/// The metadata that has changed since bootstrap. A node persists it row by row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterRows {
    /// The last applied change. Epoch 0 stands for the bootstrap state, which is epoch 1.
    pub(crate) last_applied: EntryId,
    /// The Raft voters; `None` while they are still the bootstrap voters.
    pub(crate) voters: Option<Voters>,
    /// The layout, from cluster version 2 on.
    pub(crate) layout: Option<LayoutRow>,
    pub(crate) members: BTreeMap<NodeId, MemberRow>,
    /// Incarnations that were admitted and later replaced: one entry per replacement by an operator.
    pub(crate) replaced: BTreeSet<(NodeId, Incarnation)>,
    /// Partition configurations as of the applied changes. They are the input to the next change, and identical on
    /// every node at this epoch.
    pub(crate) partitions: PartitionMap<PartitionConfig>,
    /// Partition configurations learned from peers, ahead of the applied changes.
    pub(crate) learned: BTreeMap<PartitionRef, PartitionConfig>,
}

/// A member whose state has changed since bootstrap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    /// The member's id and failure domains.
    pub member: Member,
    /// The member's peer address, in the host's format. Empty if the host's configuration supplies it.
    pub address: String,
    /// The most recently admitted incarnation, and the epoch that admitted it.
    #[serde(rename = "life")]
    pub admission: AdmittedIncarnation,
    /// The member's lifecycle stage.
    pub stage: MemberStage,
}

/// The lifecycle stage of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStage {
    /// No longer a member. The row is kept so that its incarnations are still rejected.
    Left,
    /// An active member.
    Here,
    /// Still a member until other nodes have taken over all its data. It then proposes its own removal.
    Leaving,
    /// Leaving and never coming back. No node waits for its data or its replies.
    Lost,
}

impl MemberRow {
    /// Returns the key that orders a member's rows: by incarnation, then by progress toward removal.
    fn sort_key(&self) -> (AdmittedIncarnation, u8) {
        let stage = match self.stage {
            MemberStage::Here => 0,
            MemberStage::Leaving => 1,
            MemberStage::Lost => 2,
            MemberStage::Left => 3,
        };
        (self.admission, stage)
    }

    /// Returns whether a change can have produced this row. None admits the reserved id with incarnation 0.
    pub(crate) fn is_valid(&self) -> bool {
        (self.member.id, self.admission.incarnation) != (ClusterState::RESERVED_NODE, Incarnation(0))
            || self.admission.admitted <= ClusterState::BOOTSTRAP_EPOCH
    }

    /// Returns whether the node is a member, even a leaving one.
    pub fn is_member(&self) -> bool {
        self.stage != MemberStage::Left
    }
}

/// An admitted incarnation of a member. Ordered by the epoch of admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AdmittedIncarnation {
    /// The epoch of the change that admitted it.
    pub admitted: Epoch,
    /// The incarnation's random id.
    pub incarnation: Incarnation,
}

/// A Raft log entry, committed or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The term in which it was appended.
    pub term: Term,
    /// The last epoch that its proposer had applied.
    pub known: Epoch,
    /// The change.
    pub change: Change,
}

impl Entry {
    /// Returns the entry's size on disk in bytes.
    pub(crate) fn bytes(&self) -> usize {
        crate::types::codec::encoded_size(self)
    }
}

/// The keyspace and partition of a key.
#[derive(Clone, Copy, Debug)]
pub struct KeyLocation<'a> {
    /// The key's keyspace.
    pub keyspace: &'a Keyspace,
    /// The keyspace's placement group.
    pub group: GroupId,
    /// The partition within that group.
    pub partition: PartitionId,
}

/// One row of [`ClusterRows`]: the unit in which metadata is persisted and transferred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterRow {
    /// A partition's replicas, and the epoch from which they apply.
    Partition(PartitionConfig),
    /// A partition's configuration learned from a peer, ahead of the change that produces it.
    Learned(PartitionConfig),
    /// A member that joined, rejoined or left.
    Member(MemberRow),
    /// The last applied change.
    Applied(EntryId),
    /// The Raft voter set.
    Voters(Voters),
    /// An incarnation that was admitted and later replaced. A copy of its disk may still request admission, and is
    /// always rejected. A node that a forced recovery has left behind also records its own incarnation here.
    Replaced(NodeId, Incarnation),
    /// The cluster version, the keyspaces and the weights.
    Layout(LayoutRow),
}

impl ClusterRow {
    /// Returns the lowest cluster version that understands this row.
    pub fn min_version(&self) -> ClusterVersion {
        match self {
            Self::Layout(row) => row.min_version(),
            Self::Partition(_)
            | Self::Learned(_)
            | Self::Member(_)
            | Self::Applied(_)
            | Self::Voters(_)
            | Self::Replaced(..) => ClusterVersion::OLDEST_SERVED,
        }
    }

    /// Returns whether this row supersedes another about the same subject.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Partition(stored), Self::Partition(incoming)) | (Self::Learned(stored), Self::Learned(incoming)) => {
                stored.epoch > incoming.epoch
            }
            (Self::Member(stored), Self::Member(incoming)) => stored.sort_key() > incoming.sort_key(),
            (Self::Layout(stored), Self::Layout(incoming)) => stored.epoch > incoming.epoch,
            (Self::Applied(stored), Self::Applied(incoming)) => stored.epoch > incoming.epoch,
            (Self::Voters(stored), Self::Voters(incoming)) => stored.epoch > incoming.epoch,
            _ => false,
        }
    }
}

impl ClusterRows {
    pub(crate) fn has_valid_members(&self) -> bool {
        self.members.values().all(MemberRow::is_valid)
    }

    /// Merges a row. A row older than the current one is ignored.
    pub fn merge_row(&mut self, row: ClusterRow) {
        match row {
            ClusterRow::Applied(applied) => {
                if self.last_applied.epoch < applied.epoch {
                    self.last_applied = applied;
                }
                // The log has not confirmed these, so they come from entries that a forced recovery gave up.
                self.learned.retain(|_, config| config.epoch > applied.epoch);
            }
            ClusterRow::Voters(voters) => {
                if self.voters.as_ref().is_none_or(|known| known.epoch < voters.epoch) {
                    self.voters = Some(voters);
                }
            }
            ClusterRow::Layout(row) => {
                if self.layout.as_ref().is_none_or(|known| known.epoch <= row.epoch) {
                    self.layout = Some(row);
                }
            }
            ClusterRow::Replaced(node, incarnation) => drop(self.replaced.insert((node, incarnation))),
            ClusterRow::Member(row) => {
                let known = self.members.get(&row.member.id);
                if known.is_none_or(|known| known.sort_key() <= row.sort_key()) {
                    self.members.insert(row.member.id, row);
                }
            }
            ClusterRow::Partition(config) => {
                let key = PartitionRef::new(config.group, config.partition);
                if self.learned.get(&key).is_some_and(|known| known.epoch <= config.epoch) {
                    self.learned.remove(&key);
                }
                if self.partitions.get(&key).is_none_or(|known| known.epoch < config.epoch) {
                    self.partitions.insert(key, config);
                }
            }
            ClusterRow::Learned(config) => {
                let key = PartitionRef::new(config.group, config.partition);
                let known = self.learned.get(&key).or_else(|| self.partitions.get(&key));
                if config.epoch > self.last_applied.epoch && known.is_none_or(|known| known.epoch < config.epoch) {
                    self.learned.insert(key, config);
                }
            }
        }
    }

    /// Returns a snapshot: all rows except those learned from peers. Merging them reproduces the metadata without
    /// replaying the changes. The applied index comes last.
    pub fn snapshot(&self) -> impl Iterator<Item = ClusterRow> + '_ {
        let members = self.members.values().cloned().map(ClusterRow::Member);
        let partitions = self.partitions.values().cloned().map(ClusterRow::Partition);
        let voters = self.voters.iter().cloned().map(ClusterRow::Voters);
        let replaced = self.replaced.iter().map(|&(node, incarnation)| ClusterRow::Replaced(node, incarnation));
        // The layout precedes the partitions, whose groups it defines.
        let layout = self.layout.iter().cloned().map(ClusterRow::Layout);
        layout
            .chain(members)
            .chain(replaced)
            .chain(partitions)
            .chain(voters)
            .chain([ClusterRow::Applied(self.last_applied)])
    }

    /// Returns the newest known configuration of a partition, if it has changed since bootstrap.
    #[inline]
    fn newest(&self, group: GroupId, partition: PartitionId) -> Option<&PartitionConfig> {
        let key = PartitionRef::new(group, partition);
        let learned = if self.learned.is_empty() { None } else { self.learned.get(&key) };
        learned.or_else(|| self.partitions.get(&key))
    }
}

impl ClusterState {
    /// The epoch of the bootstrap configuration.
    pub const BOOTSTRAP_EPOCH: Epoch = Epoch(1);

    /// The id that no member can have. The layout is stored in the place of its row.
    pub(crate) const RESERVED_NODE: NodeId = NodeId(0);

    /// Returns the metadata of a newly bootstrapped cluster.
    pub fn bootstrapped(bootstrap: BootstrapConfig) -> Self {
        Self::recover(bootstrap, Shared::default())
    }

    /// Rebuilds the metadata from the bootstrap configuration and the persisted rows.
    pub fn recover(bootstrap: BootstrapConfig, rows: Shared<ClusterRows>) -> Self {
        let is_chain = |keyspace: &Keyspace| keyspace.rules().versions == Versions::Head;
        let group_key = |keyspace: &Keyspace| (Reverse(keyspace.n), keyspace.regions.clone(), is_chain(keyspace));
        let mut group_keys: Vec<_> = bootstrap.keyspaces().iter().map(group_key).collect();
        group_keys.sort_unstable();
        group_keys.dedup();
        let group_index =
            |keyspace: &Keyspace| group_keys.binary_search(&group_key(keyspace)).expect("every keyspace has a group");
        let keyspace_groups =
            bootstrap.keyspaces().iter().map(|keyspace| GroupId(group_index(keyspace) as u8)).collect();
        let (members, partitions) = (bootstrap.members(), bootstrap.partitions());
        let group = |(Reverse(n), regions, is_chain): &(Reverse<u8>, _, _)| Group {
            n: *n,
            is_chain: *is_chain,
            placement: Placement::of(members, partitions, *n, regions),
        };
        let groups = group_keys.iter().map(group).collect();
        let has_regions = members.array_windows().any(|[a, b]| a.region != b.region);
        let voters = Voters::bootstrapped(members);
        let base = Shared::new(StaticMetadata { bootstrap, groups, keyspace_groups, has_regions, voters });
        Self::try_from(StoredState { base, rows }).expect("only a valid layout is persisted")
    }

    /// Starts epochs and terms at an offset; see `Config::epochs_from`.
    pub(crate) fn offset_epochs(&mut self, terms: u64) {
        let applied = EntryId { term: Term(terms), epoch: Epoch(Self::BOOTSTRAP_EPOCH.0 + terms) };
        if self.epoch() < applied.epoch {
            self.merge_row(ClusterRow::Applied(applied));
        }
    }

    /// Takes `version` as finalized since bootstrap, unless the log has finalized one; see
    /// [`crate::Node::with_bootstrap_version`].
    pub fn assume_finalized(&mut self, version: ClusterVersion) {
        if self.version() == ClusterVersion::INITIAL && version > ClusterVersion::INITIAL {
            // The stored form of a layout needs an epoch after bootstrap. The row of a change at that epoch still wins.
            self.merge_row(Layout { version, ..self.layout().clone() }.into_row(Self::BOOTSTRAP_EPOCH.next()));
        }
    }

    /// Returns whether the cluster version is one at which clients are served.
    #[inline]
    pub fn has_served_version(&self) -> bool {
        self.version() >= ClusterVersion::OLDEST_SERVED
    }

    /// Returns the bootstrap configuration, which never changes and which peers compare.
    pub fn bootstrap(&self) -> &BootstrapConfig {
        &self.base.bootstrap
    }

    /// Returns the epoch of the last applied change.
    pub fn epoch(&self) -> Epoch {
        self.rows.last_applied.epoch.max(Self::BOOTSTRAP_EPOCH)
    }

    /// Returns the id of the last applied change.
    pub fn last_applied(&self) -> EntryId {
        EntryId { epoch: self.epoch(), ..self.rows.last_applied }
    }

    /// Returns the partition configurations from peers that are ahead of the applied changes.
    pub(crate) fn learned(&self) -> impl Iterator<Item = &PartitionConfig> {
        self.rows.learned.values()
    }

    /// Returns a copy without the rows learned from peers. It is equal on all nodes at the same epoch.
    pub fn without_learned(&self) -> Self {
        let mut state = self.clone();
        if !self.rows.learned.is_empty() {
            state.rows.make_mut().learned.clear();
        }
        state
    }

    /// Returns the metadata that has changed since bootstrap.
    pub fn rows(&self) -> &Shared<ClusterRows> {
        &self.rows
    }

    /// See [`ClusterRows::snapshot`].
    pub fn snapshot(&self) -> impl Iterator<Item = ClusterRow> + '_ {
        self.rows.snapshot()
    }

    /// Merges a row; see [`ClusterRows::merge_row`].
    pub fn merge_row(&mut self, row: ClusterRow) {
        let is_layout = matches!(row, ClusterRow::Layout(_));
        let is_member = matches!(row, ClusterRow::Member(_));
        self.rows.make_mut().merge_row(row);
        if is_member {
            self.census = Census::of(self);
        }
        if is_layout && let Some(row) = &self.rows.layout {
            self.resolved = Shared::new((*row.layout).clone().resolve());
        }
    }

    /// Returns whether a node is currently a member.
    pub fn is_member(&self, node: NodeId) -> bool {
        match self.rows.members.get(&node) {
            Some(row) => row.is_member(),
            None => self.base.bootstrap.has_member(node),
        }
    }

    /// Returns all members, sorted by id.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        let bootstrap_members = self.base.bootstrap.members().iter();
        let bootstrap_members = bootstrap_members.filter(|member| !self.rows.members.contains_key(&member.id));
        let changed_members = self.rows.members.values().filter(|row| row.is_member()).map(|row| &row.member);
        merge_sorted(bootstrap_members, changed_members)
    }

    /// Returns the number of members.
    pub fn members_len(&self) -> usize {
        self.census.members
    }

    /// Returns a member's row, or `None` for a bootstrap member that no change has affected.
    pub fn member_row(&self, node: NodeId) -> Option<&MemberRow> {
        self.rows.members.get(&node)
    }

    /// Returns the rows of all current and former members that a change has affected, sorted by id.
    pub fn member_rows(&self) -> impl Iterator<Item = &MemberRow> {
        self.rows.members.values()
    }

    /// Returns the incarnation of a member that a change last admitted, or `None` if it still has its bootstrap
    /// incarnation.
    pub fn admitted_incarnation(&self, node: NodeId) -> Option<AdmittedIncarnation> {
        self.rows
            .members
            .get(&node)
            .map(|row| row.admission)
            .filter(|admitted| admitted.admitted > Self::BOOTSTRAP_EPOCH)
    }

    /// Returns whether a change has admitted this incarnation of a node, even if it has since been replaced.
    pub fn was_admitted(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.admitted_incarnation(node).is_some_and(|admitted| admitted.incarnation == incarnation)
            || self.was_replaced(node, incarnation)
    }

    /// Returns whether this incarnation of a node was admitted and later replaced.
    pub(crate) fn was_replaced(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.rows.replaced.contains(&(node, incarnation))
    }

    /// Returns whether a member is being removed.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.member_row(node).is_some_and(|row| matches!(row.stage, MemberStage::Leaving | MemberStage::Lost))
    }

    /// Returns whether a member is being removed and will not come back.
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.member_row(node).is_some_and(|row| row.stage == MemberStage::Lost)
    }

    /// Returns whether `nodes`, which must be distinct members, are a majority of the members that are not lost.
    pub(crate) fn is_member_majority(&self, nodes: impl Iterator<Item = NodeId>) -> bool {
        let lost = self.member_rows().filter(|row| row.stage == MemberStage::Lost).count();
        2 * nodes.filter(|node| !self.is_lost(*node)).count() > self.members_len() - lost
    }

    /// Returns whether a leaving member is no longer a replica or a voter. A departed voter would still count in every
    /// Raft majority.
    pub fn has_handed_over(&self, node: NodeId) -> bool {
        let votes = || self.voters().iter().any(|voter| voter.node == node);
        self.is_leaving(node) && !self.is_replica(node) && !votes()
    }

    /// Returns the keyspaces, longest prefix first. While a replica count changes, they have the new one.
    pub fn keyspaces(&self) -> &[Keyspace] {
        &self.resolved.keyspaces
    }

    /// Returns the keyspace of a key, or `None` if no prefix matches.
    pub fn keyspace(&self, key: &Key) -> Option<&Keyspace> {
        self.keyspace_number(key.bytes()).map(|at| &self.keyspaces()[at])
    }

    /// Returns the index of a key's keyspace in [`Self::keyspaces`]. It can change when a keyspace is added.
    #[inline]
    pub fn keyspace_number(&self, key: &[u8]) -> Option<usize> {
        self.keyspaces().iter().position(|keyspace| keyspace.matches_key(key))
    }

    /// Returns the group of the keyspace with this number.
    pub(crate) fn group_of_keyspace(&self, at: usize) -> GroupId {
        self.layout().keyspaces[at].1
    }

    /// Returns Q, the number of partitions that the slot space is divided into.
    pub fn partitions(&self) -> u16 {
        self.base.bootstrap.partitions()
    }

    /// Returns the placement groups in id order, each with its replica count.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, u8)> + '_ {
        self.layout().groups.iter().enumerate().map(|(at, group)| (GroupId(at as u8), group.n))
    }

    /// Returns whether a group uses chain replication.
    pub fn is_chain(&self, group: GroupId) -> bool {
        self.layout().groups.get(usize::from(group.0)).is_some_and(|group| group.is_chain)
    }

    /// Returns whether any group uses chain replication.
    pub fn has_chains(&self) -> bool {
        self.layout().groups.iter().any(|group| group.is_chain)
    }

    /// Returns whether no change has been applied or learned from a peer since bootstrap.
    pub(crate) fn is_unchanged_since_bootstrap(&self) -> bool {
        *self.rows == ClusterRows::default()
    }

    /// Returns the keyspaces of a group.
    pub fn keyspaces_of(&self, group: GroupId) -> impl Iterator<Item = &Keyspace> {
        let of_group = self.keyspaces().iter().zip(&self.layout().keyspaces).filter(move |(_, (_, of))| *of == group);
        of_group.map(|(keyspace, _)| keyspace)
    }

    /// Returns the partitions whose replicas have been changed since bootstrap.
    pub fn changed_partitions(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        self.each_changed_partition().map(Into::into)
    }

    /// Returns the partitions whose configuration was learned from a peer, ahead of the applied changes.
    pub(crate) fn learned_partitions(&self) -> impl Iterator<Item = PartitionRef> + '_ {
        self.rows.learned.keys().copied()
    }

    /// Returns all partitions of all groups.
    pub fn all_partitions(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        self.each_partition().map(Into::into)
    }

    fn partitions_in(&self, group: GroupId) -> impl Iterator<Item = PartitionRef> + use<> {
        (0..self.partitions()).map(move |at| PartitionRef::new(group, PartitionId(at)))
    }

    /// Returns a key's keyspace and partition, or `None` if it is in no keyspace.
    pub fn locate(&self, key: &Key) -> Option<KeyLocation<'_>> {
        Some(self.locate_in(self.keyspace_number(key.bytes())?, key))
    }

    /// Like [`Self::locate`], for a key of the keyspace with this number.
    #[inline]
    pub(crate) fn locate_in(&self, number: usize, key: &Key) -> KeyLocation<'_> {
        let (_, group) = self.layout().keyspaces[number];
        KeyLocation { keyspace: &self.keyspaces()[number], group, partition: self.partition_of(key) }
    }

    /// Returns the partition of a key.
    pub fn partition_of(&self, key: &Key) -> PartitionId {
        placement::partition_of_slot(placement::slot(key.bytes()), self.partitions())
    }

    /// Returns a partition's replicas and their epoch. A group that has not been added yet has none.
    ///
    /// # Panics
    /// If the partition does not exist.
    pub fn replicas(&self, group: GroupId, partition: PartitionId) -> Replicas<'_> {
        match self.rows.newest(group, partition) {
            Some(config) => config.replicas(),
            None => self.bootstrap_replicas(group, partition),
        }
    }

    /// Returns a partition's epoch, which its data messages carry.
    pub fn partition_epoch(&self, group: GroupId, partition: PartitionId) -> Epoch {
        self.rows.newest(group, partition).map_or(Self::BOOTSTRAP_EPOCH, |config| config.epoch)
    }

    fn bootstrap_replicas(&self, group: GroupId, partition: PartitionId) -> Replicas<'_> {
        let group = self.base.groups.get(usize::from(group.0));
        Replicas::bootstrapped(group.map_or(&[], |group| group.placement.replicas(partition)))
    }

    /// Returns all partitions of all groups.
    pub fn each_partition(&self) -> impl Iterator<Item = PartitionRef> {
        self.groups().flat_map(|(group, _)| self.partitions_in(group))
    }

    /// Returns the partitions whose replicas have been changed since bootstrap.
    pub fn each_changed_partition(&self) -> impl Iterator<Item = PartitionRef> {
        self.rows.partitions.keys().copied()
    }

    /// Returns a partition's configuration as an owned value.
    pub fn config_of(&self, group: GroupId, partition: PartitionId) -> PartitionConfig {
        self.replicas(group, partition).config(group, partition)
    }

    /// Returns a partition's replicas according to the applied changes only. The next change must start from this and
    /// ignore rows learned from peers, or two nodes could compute different results from it.
    fn applied_replicas(&self, group: GroupId, partition: PartitionId) -> Replicas<'_> {
        match self.rows.partitions.get(&PartitionRef::new(group, partition)) {
            Some(config) => config.replicas(),
            None => self.bootstrap_replicas(group, partition),
        }
    }

    /// Returns whether the partition exists.
    pub fn has_partition(&self, group: GroupId, partition: PartitionId) -> bool {
        usize::from(group.0) < self.layout().groups.len() && partition.0 < self.partitions()
    }

    /// Returns whether a partition configuration from a peer is valid for this cluster.
    pub(crate) fn accepts_config(&self, config: &PartitionConfig) -> bool {
        // A peer may know of a resized partition before this node knows the new replica count.
        self.has_partition(config.group, config.partition) && config.is_well_formed()
    }

    /// Returns whether rows from a peer are a complete snapshot of this cluster, up to the entry `applied`.
    pub(crate) fn is_valid_snapshot(&self, applied: EntryId, rows: &[ClusterRow]) -> bool {
        let mut state = self.clone();
        let is_valid = |row: &ClusterRow| match row {
            // The layout precedes the partitions, whose groups it defines.
            ClusterRow::Layout(_) => {
                state.merge_row(row.clone());
                true
            }
            ClusterRow::Member(member) => member.is_valid(),
            ClusterRow::Partition(config) => state.accepts_config(config),
            ClusterRow::Learned(_) => false,
            ClusterRow::Replaced(..) | ClusterRow::Voters(_) => true,
            ClusterRow::Applied(last) => *last == applied,
        };
        rows.last() == Some(&ClusterRow::Applied(applied)) && rows.iter().all(is_valid)
    }
}

/// Merges two lists sorted by id.
fn merge_sorted<'a>(
    a: impl Iterator<Item = &'a Member>,
    b: impl Iterator<Item = &'a Member>,
) -> impl Iterator<Item = &'a Member> {
    let (mut a, mut b) = (a.peekable(), b.peekable());
    core::iter::from_fn(move || match (a.peek(), b.peek()) {
        (Some(left), Some(right)) if left.id > right.id => b.next(),
        (Some(_), _) => a.next(),
        (None, _) => b.next(),
    })
}

#[cfg(test)]
mod availability_tests;
#[cfg(test)]
mod defaults_tests;
#[cfg(test)]
mod layout_tests;
#[cfg(test)]
mod scale_tests;
#[cfg(test)]
mod tests;
