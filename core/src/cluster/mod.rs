//! What the cluster is: its members, its groups of keyspaces, and who keeps each partition. A value.
//!
//! A land register. The founding record is its first page, and every later page is one committed [`Change`], numbered
//! by its [`Epoch`]: whoever has read the same pages knows the same owners. [`ClusterState`] is a pure function of the
//! founding record and of the changes up to [`ClusterState::epoch`]; nothing else in a node knows members or homes.
//!
//! A change becomes *rows* ([`ClusterState::rows_of`]), and rows are all that is ever written, sent or learned: one for
//! each partition that changes, one for each member, one for how far the changes were read. The row of a partition is
//! self-contained and the highest epoch wins ([`ClusterState::replicas`]), so a node may know one partition at 900 and
//! another at 850, and may learn a partition's row from a peer long before it has read the change itself. What the next
//! change starts from is what the changes before it say, never what a peer told. Members need the changes in order.
//!
//! State: the founding record and what is reckoned from it once, shared by clones; and the rows so far.
//!
//! Source: one log of configurations, gossip for liveness only, follows van Renesse & Schneider, *Chain Replication*
//! (OSDI 2004), section 3, and the epochs per partition are those of Scylla's tablets.

mod balance;
mod chain;
mod change;
mod partition;
pub mod placement;
pub mod quorum;
mod regions;
mod voters;

pub(crate) use balance::{COUNTED_TOGETHER, sources_needed};
pub use chain::ChainMembers;
pub use change::{Change, ChangeError, PartitionChange, Step};
pub use partition::{Home, PartitionConfig, Replicas, Stage};
pub use voters::{Voter, Voters};

use crate::cluster::placement::Placement;
use crate::types::config::{Founding, Member};
use crate::types::id::{EntryId, Epoch, GroupId, Incarnation, Key, NodeId, PartitionId, Term};
use crate::types::keyspace::{Keyspace, Versions};
use crate::types::shared::Shared;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Reverse;
use serde::{Deserialize, Serialize};

/// See the module's page. Clones share what neither has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    base: Shared<Base>,
    rows: Shared<ClusterRows>,
}

/// What follows from the founding record alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Base {
    founding: Founding,
    /// In order of their numbers, which follow the numbers of copies: most copies first.
    groups: Vec<Group>,
    /// The group of each keyspace, in the order of the founding record: every message asks.
    groups_of: Vec<GroupId>,
    /// Whether its members are in different regions.
    has_regions: bool,
    voters: Voters,
}

/// Keyspaces that keep the same number of copies in the same regions share their homes: a partition of a group is what moves.
/// Chains share them with chains alone, since theirs come and go otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Group {
    /// N: copies of each partition.
    n: u8,
    is_chain: bool,
    /// Whose they are at the founding.
    placement: Placement,
}

/// What has changed since the founding: what a node makes durable, row by row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRows {
    /// Every change up to this one was read; 0 stands for the founding, which is epoch 1.
    read: EntryId,
    /// Absent while the founders' choice stands.
    voters: Option<Voters>,
    members: BTreeMap<NodeId, MemberRow>,
    /// Lives that were let in, and replaced since: one for each time that an operator had to.
    replaced: BTreeSet<(NodeId, Incarnation)>,
    /// As the changes up to `epoch` left them: what the next change starts from, on every node alike.
    partitions: BTreeMap<(GroupId, PartitionId), PartitionConfig>,
    /// Told by peers, ahead of the changes that this node has read.
    learned: BTreeMap<(GroupId, PartitionId), PartitionConfig>,
}

/// A member as the changes since the founding left it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRow {
    /// Who, and in which failure domains.
    pub member: Member,
    /// Where it listens for its peers, as the host writes addresses; empty where the host's configuration knows.
    pub address: String,
    /// The life that was admitted last, and the epoch that admitted it.
    pub life: Life,
    /// Whether it is a member now.
    pub stage: MemberStage,
}

/// Where a node stands between coming and going.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStage {
    /// It is no member any more. Its row stays, so that its lives stay refused.
    Left,
    /// It is a member.
    Here,
    /// It is one until others have taken over all that it keeps; it says itself when that is so.
    Leaving,
    /// It leaves and will not come back: nobody waits for what it could give, or say.
    Lost,
}

impl MemberRow {
    /// Later rows of one life say that it goes.
    fn order(&self) -> (Life, u8) {
        let stage = match self.stage {
            MemberStage::Here => 0,
            MemberStage::Leaving => 1,
            MemberStage::Lost => 2,
            MemberStage::Left => 3,
        };
        (self.life, stage)
    }

    /// Whether the node is a member, though perhaps a leaving one.
    pub fn is_member(&self) -> bool {
        self.stage != MemberStage::Left
    }
}

/// One life of a member: lives compare by the epoch that admitted them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Life {
    /// The change that admitted it.
    pub admitted: Epoch,
    /// The number it drew.
    pub incarnation: Incarnation,
}

/// A change in the order of all changes, decided or not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// In which it was written.
    pub term: Term,
    /// Up to which change its proposer had read.
    pub known: Epoch,
    /// What it changes.
    pub change: Change,
}

impl Entry {
    /// Bytes that it takes on a disk.
    pub(crate) fn bytes(&self) -> usize {
        crate::types::codec::size(self)
    }
}

/// Where a key belongs.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// What is promised of it.
    pub keyspace: &'a Keyspace,
    /// With whom it shares its homes.
    pub group: GroupId,
    /// Which partition of that group.
    pub partition: PartitionId,
}

/// One row of [`ClusterRows`]: the unit that is made durable and learned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRow {
    /// Who keeps a partition, from which epoch on.
    Partition(PartitionConfig),
    /// The same, as a peer told it, ahead of the change that says so.
    Learned(PartitionConfig),
    /// A member that came, came back or left.
    Member(MemberRow),
    /// Every change up to this one was read.
    Read(EntryId),
    /// Who votes on changes.
    Voters(Voters),
    /// A life that was let in, and whose place another one has got: a copy of its disk may still ask, and is never let in again.
    Replaced(NodeId, Incarnation),
}

fn place_number(config: &PartitionConfig) -> u32 {
    u32::from(config.group.0) << 16 | u32::from(config.partition.0)
}

impl ClusterRow {
    /// What it is about, as the name of its row on disk: a later one about the same stands there instead.
    pub(crate) fn name(&self) -> Bytes {
        let (kind, number) = match self {
            Self::Partition(config) => (&b"partition"[..], place_number(config)),
            Self::Learned(config) => (&b"learned"[..], place_number(config)),
            Self::Member(row) => (&b"member"[..], row.member.id.0),
            Self::Read(_) => (&b"epoch"[..], 0),
            Self::Voters(_) => (&b"voters"[..], 0),
            Self::Replaced(node, _) => (&b"replaced"[..], node.0),
        };
        match self {
            Self::Replaced(_, life) => [kind, &number.to_be_bytes(), &life.0.to_be_bytes()].concat().into(),
            _ => [kind, &number.to_be_bytes()].concat().into(),
        }
    }

    /// Whether it says more than another about the same.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Partition(held), Self::Partition(came)) | (Self::Learned(held), Self::Learned(came)) => {
                held.epoch > came.epoch
            }
            (Self::Member(held), Self::Member(came)) => held.order() > came.order(),
            (Self::Read(held), Self::Read(came)) => held.epoch > came.epoch,
            (Self::Voters(held), Self::Voters(came)) => held.epoch > came.epoch,
            _ => false,
        }
    }
}

impl ClusterRows {
    /// Takes a row in. An older one than what is known changes nothing.
    pub fn learn(&mut self, row: ClusterRow) {
        match row {
            ClusterRow::Read(read) => {
                if self.read.epoch < read.epoch {
                    self.read = read;
                }
            }
            ClusterRow::Voters(voters) => {
                if self.voters.as_ref().is_none_or(|known| known.epoch < voters.epoch) {
                    self.voters = Some(voters);
                }
            }
            ClusterRow::Replaced(node, incarnation) => drop(self.replaced.insert((node, incarnation))),
            ClusterRow::Member(row) => {
                let known = self.members.get(&row.member.id);
                if known.is_none_or(|known| known.order() <= row.order()) {
                    self.members.insert(row.member.id, row);
                }
            }
            ClusterRow::Partition(config) => {
                let at = (config.group, config.partition);
                if self.learned.get(&at).is_some_and(|known| known.epoch <= config.epoch) {
                    self.learned.remove(&at);
                }
                if self.partitions.get(&at).is_none_or(|known| known.epoch < config.epoch) {
                    self.partitions.insert(at, config);
                }
            }
            ClusterRow::Learned(config) => {
                let at = (config.group, config.partition);
                let known = self.learned.get(&at).or_else(|| self.partitions.get(&at));
                if known.is_none_or(|known| known.epoch < config.epoch) {
                    self.learned.insert(at, config);
                }
            }
        }
    }

    /// All rows but what peers told ahead of the changes: whoever takes them in knows what these changes have made of the
    /// cluster without reading them. How far they were read comes last.
    pub fn all(&self) -> impl Iterator<Item = ClusterRow> + '_ {
        let members = self.members.values().cloned().map(ClusterRow::Member);
        let partitions = self.partitions.values().cloned().map(ClusterRow::Partition);
        let voters = self.voters.iter().cloned().map(ClusterRow::Voters);
        let replaced = self.replaced.iter().map(|&(node, incarnation)| ClusterRow::Replaced(node, incarnation));
        members.chain(replaced).chain(partitions).chain(voters).chain([ClusterRow::Read(self.read)])
    }

    /// What is known of a partition, if a change has touched it.
    fn newest(&self, group: GroupId, partition: PartitionId) -> Option<&PartitionConfig> {
        let at = (group, partition);
        let learned = if self.learned.is_empty() { None } else { self.learned.get(&at) };
        learned.or_else(|| if self.partitions.is_empty() { None } else { self.partitions.get(&at) })
    }
}

impl ClusterState {
    /// The epoch of the founding record.
    pub const FOUNDED: Epoch = Epoch(1);

    /// A cluster as it was founded.
    pub fn founded(founding: Founding) -> Self {
        Self::recover(founding, Shared::default())
    }

    /// A cluster as its founding record and the rows since then left it.
    pub fn recover(founding: Founding, rows: Shared<ClusterRows>) -> Self {
        let is_chain = |keyspace: &Keyspace| keyspace.rules().versions == Versions::Head;
        let shares = |keyspace: &Keyspace| (Reverse(keyspace.n), keyspace.regions.clone(), is_chain(keyspace));
        let mut copies: Vec<_> = founding.keyspaces().iter().map(shares).collect();
        copies.sort_unstable();
        copies.dedup();
        let at = |keyspace: &Keyspace| copies.binary_search(&shares(keyspace)).expect("seen just now");
        let groups_of = founding.keyspaces().iter().map(|keyspace| GroupId(at(keyspace) as u8)).collect();
        let (members, partitions) = (founding.members(), founding.partitions());
        let group = |(Reverse(n), regions, is_chain): &(Reverse<u8>, _, _)| Group {
            n: *n,
            is_chain: *is_chain,
            placement: Placement::of(members, partitions, *n, regions),
        };
        let groups = copies.iter().map(group).collect();
        let has_regions = members.windows(2).any(|pair| pair[0].region != pair[1].region);
        let voters = Voters::founded(members);
        Self { base: Shared::new(Base { founding, groups, groups_of, has_regions, voters }), rows }
    }

    /// See [`crate::config::Config::epochs_from`].
    pub(crate) fn age(&mut self, terms: u64) {
        let read = EntryId { term: Term(terms), epoch: Epoch(Self::FOUNDED.0 + terms) };
        if self.epoch() < read.epoch {
            self.learn(ClusterRow::Read(read));
        }
    }

    /// Who founded whom: what peers compare, and what never changes.
    pub fn founding(&self) -> &Founding {
        &self.base.founding
    }

    /// Every change up to here was read.
    pub fn epoch(&self) -> Epoch {
        self.rows.read.epoch.max(Self::FOUNDED)
    }

    /// The last change that was read.
    pub fn last_read(&self) -> EntryId {
        EntryId { epoch: self.epoch(), ..self.rows.read }
    }

    /// The same without what peers told ahead of the changes: equal wherever as many were read.
    pub fn settled(&self) -> Self {
        let mut settled = self.clone();
        if !self.rows.learned.is_empty() {
            settled.rows.change().learned.clear();
        }
        settled
    }

    /// What has changed since the founding.
    pub fn rows(&self) -> &Shared<ClusterRows> {
        &self.rows
    }

    /// Takes a row in; see [`ClusterRows::learn`].
    pub fn learn(&mut self, row: ClusterRow) {
        self.rows.change().learn(row);
    }

    /// Whether a node is a member now.
    pub fn names(&self, node: NodeId) -> bool {
        match self.rows.members.get(&node) {
            Some(row) => row.is_member(),
            None => self.base.founding.names(node),
        }
    }

    /// All members, in order of their numbers.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        let founders = self.base.founding.members().iter();
        let founders = founders.filter(|founder| !self.rows.members.contains_key(&founder.id));
        let later = self.rows.members.values().filter(|row| row.is_member()).map(|row| &row.member);
        merged(founders, later)
    }

    /// How many members there are.
    pub fn members_len(&self) -> usize {
        // Asked after every input. A founder that has a row counts by that.
        let founding = &self.base.founding;
        let count = |count: usize, (node, row): (&NodeId, &MemberRow)| {
            count + usize::from(row.is_member()) - usize::from(founding.names(*node))
        };
        self.rows.members.iter().fold(founding.members().len(), count)
    }

    /// What the changes say of a member; `None` for a founder in its first life.
    pub fn member_row(&self, node: NodeId) -> Option<&MemberRow> {
        self.rows.members.get(&node)
    }

    /// The life of a member that a change has admitted; `None` where its founding life was the last.
    pub fn life(&self, node: NodeId) -> Option<Life> {
        self.rows.members.get(&node).map(|row| row.life).filter(|life| life.admitted > Self::FOUNDED)
    }

    /// Whether a change has admitted this life of a node, be it the present one or one that was replaced since.
    pub fn was_admitted(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.life(node).is_some_and(|life| life.incarnation == incarnation) || self.was_replaced(node, incarnation)
    }

    /// Whether a change has admitted this life of a node, and a later change another one.
    pub(crate) fn was_replaced(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.rows.replaced.contains(&(node, incarnation))
    }

    /// Whether a member is to leave.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.member_row(node).is_some_and(|row| matches!(row.stage, MemberStage::Leaving | MemberStage::Lost))
    }

    /// Whether a member leaves that will not come back.
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.member_row(node).is_some_and(|row| row.stage == MemberStage::Lost)
    }

    /// Whether a member that leaves has neither copies nor a vote any more: a voter that has gone counts in every majority.
    pub fn has_handed_over(&self, node: NodeId) -> bool {
        let votes = || self.voters().iter().any(|voter| voter.node == node);
        self.is_leaving(node) && !self.is_home(node) && !votes()
    }

    /// The keyspaces, longest prefix first.
    pub fn keyspaces(&self) -> &[Keyspace] {
        self.base.founding.keyspaces()
    }

    /// The keyspace of a key, or `None` when no prefix matches.
    pub fn keyspace(&self, key: &Key) -> Option<&Keyspace> {
        self.base.founding.keyspace(key.bytes())
    }

    /// Q: how many partitions the slot space is cut into.
    pub fn partitions(&self) -> u16 {
        self.base.founding.partitions()
    }

    /// The groups, in order of their numbers, each with its number of copies.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, u8)> + '_ {
        self.base.groups.iter().enumerate().map(|(at, group)| (GroupId(at as u8), group.n))
    }

    /// Whether the homes of a group's partitions are chains.
    pub fn is_chain(&self, group: GroupId) -> bool {
        self.base.groups[usize::from(group.0)].is_chain
    }

    /// Whether the homes of any are.
    pub fn has_chains(&self) -> bool {
        self.base.groups.iter().any(|group| group.is_chain)
    }

    /// Whether no change was ever read, nor told by a peer.
    pub fn is_as_founded(&self) -> bool {
        *self.rows == ClusterRows::default()
    }

    /// The keyspaces whose keys a group keeps.
    pub fn keyspaces_of(&self, group: GroupId) -> impl Iterator<Item = &Keyspace> {
        let of_group = self.keyspaces().iter().zip(&self.base.groups_of).filter(move |(_, of)| **of == group);
        of_group.map(|(keyspace, _)| keyspace)
    }

    /// Those whose homes a change has touched.
    pub fn changed_places(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        self.rows.partitions.keys().copied()
    }

    /// Those of which a peer has told more than the changes that were read here.
    pub(crate) fn learned_places(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        self.rows.learned.keys().copied()
    }

    /// All partitions of all groups.
    pub fn places(&self) -> impl Iterator<Item = (GroupId, PartitionId)> + '_ {
        let of_group = |(group, _)| (0..self.partitions()).map(move |at| (group, PartitionId(at)));
        self.groups().flat_map(of_group)
    }

    /// Where a key belongs; `None` when it lies in no keyspace.
    pub fn place(&self, key: &Key) -> Option<Place<'_>> {
        let at = self.base.founding.keyspace_number(key.bytes())?;
        let (keyspace, group) = (&self.keyspaces()[at], self.base.groups_of[at]);
        Some(Place { keyspace, group, partition: self.partition_of(key) })
    }

    /// The partition of a key.
    pub fn partition_of(&self, key: &Key) -> PartitionId {
        placement::partition_of_slot(placement::slot(key.bytes()), self.partitions())
    }

    /// Who keeps a partition, and since when.
    ///
    /// # Panics
    /// When there is no such group or partition.
    pub fn replicas(&self, group: GroupId, partition: PartitionId) -> Replicas<'_> {
        match self.rows.newest(group, partition) {
            Some(config) => config.replicas(),
            None => self.founded_replicas(group, partition),
        }
    }

    /// The epoch of a partition's homes: what data messages of it carry.
    pub fn partition_epoch(&self, group: GroupId, partition: PartitionId) -> Epoch {
        self.rows.newest(group, partition).map_or(Self::FOUNDED, |config| config.epoch)
    }

    fn founded_replicas(&self, group: GroupId, partition: PartitionId) -> Replicas<'_> {
        Replicas::founded(self.base.groups[usize::from(group.0)].placement.homes(partition))
    }

    /// The same, to be sent.
    pub fn partition_config(&self, group: GroupId, partition: PartitionId) -> PartitionConfig {
        self.replicas(group, partition).config(group, partition)
    }

    /// What the next change starts from: what the changes so far say, whatever peers have told meanwhile. Else two nodes
    /// would make different things of one change.
    fn settled_by_changes(&self, group: GroupId, partition: PartitionId) -> Replicas<'_> {
        match self.rows.partitions.get(&(group, partition)) {
            Some(config) => config.replicas(),
            None => self.founded_replicas(group, partition),
        }
    }

    /// Whether there is such a partition.
    pub fn could_name(&self, group: GroupId, partition: PartitionId) -> bool {
        usize::from(group.0) < self.base.groups.len() && partition.0 < self.partitions()
    }

    /// Whether a configuration that came from a peer can be one of this cluster's.
    pub fn could_be(&self, config: &PartitionConfig) -> bool {
        let Some(group) = self.base.groups.get(usize::from(config.group.0)) else { return false };
        config.partition.0 < self.partitions() && config.is_sound(group.n)
    }
}

/// Two lists that are in order, as one.
fn merged<'a>(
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
mod tests;
