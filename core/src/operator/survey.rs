//! The cluster as an operator's tool sees it in one poll.

use super::host::host_of;
use super::refusal::Refusal;
use crate::cluster::{ClusterState, ClusterVersion};
use crate::protocol::identity::IdentityStatus;
use crate::state::history::EPOCHS_PER_HISTORY;
use crate::types::id::PartitionRef;
use crate::types::id::{Epoch, NodeId, PartitionId};
use crate::types::time::Duration;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cmp::Reverse;
use serde::{Deserialize, Serialize};

/// One node's report, in which only that node has a [`NodeReport`], or the [merge](Self::merge) of several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Survey {
    /// The name of the node whose view this is.
    pub seen_by: String,
    /// The last epoch that this node has applied.
    pub epoch: Epoch,
    /// The members.
    pub members: Vec<MemberReport>,
    /// The nodes that ask to join and are not members.
    pub newcomers: Vec<Newcomer>,
    /// The number of partitions in which some keyspace has no quorum.
    pub partitions_without_quorum: u64,
    /// The metadata at `epoch`; see [`Self::set_state`].
    pub state: Option<ClusterState>,
}

/// A member, as the reporting node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The member's id.
    pub id: NodeId,
    /// The member's name.
    pub name: String,
    /// The member's peer address.
    pub address: String,
    /// Whether the reporting node reaches it. A node always reaches itself.
    pub link: Link,
    /// Whether a serving member that the reporting node reaches does not reach this one. Set by [`Survey::merge`].
    #[serde(default)]
    pub is_partitioned: bool,
    /// Whether its current incarnation is a Raft voter.
    pub is_voter: bool,
    /// Whether it is being removed.
    pub is_leaving: bool,
    /// Whether it is being removed as lost.
    pub is_lost: bool,
    /// The number of partitions of which it holds a replica in any group.
    pub partitions: u64,
    /// The number of its replicas that are not in sync.
    pub rebuilding: u64,
    /// The member's own report, if it answered.
    pub node: Option<NodeReport>,
}

/// The state of the connection to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Link {
    /// The member responds.
    Up,
    /// A node without data asks to take the member's place.
    Rejoining,
    /// The member does not respond.
    #[default]
    Down,
}

/// A node's report about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeReport {
    /// Whether it serves.
    pub condition: Condition,
    /// The last epoch that it has applied.
    pub epoch: Epoch,
    /// The name of the Raft leader, if it knows one.
    pub leader: Option<String>,
    /// See [`crate::Node::pending_voters`].
    pub pending_voters: Vec<NodeId>,
    /// The number of its replicas that are not in sync.
    pub rebuilding: u64,
    /// The time since its start.
    pub uptime: Duration,
    /// The highest cluster version that its build supports.
    pub supported_version: ClusterVersion,
    /// The cluster version that its disk format allows.
    pub disk_version: ClusterVersion,
    /// The connected members whose incarnation at `epoch` has proved that it serves; see [`super::ServingEvidence`].
    #[serde(default)]
    pub serving_peers: Vec<NodeId>,
    /// Whether its disk has no space for values.
    #[serde(default)]
    pub is_disk_full: bool,
    /// Whether its disk has failed, or completes no write within the request timeout.
    #[serde(default)]
    pub is_disk_broken: bool,
    /// Whether its disk or its links are so slow that it gets no replica that could stay where it is.
    #[serde(default)]
    pub is_slow: bool,
    /// Whether it would move partitions as the Raft leader. If so, `add` waits for the new member's share.
    #[serde(default)]
    pub rebalances: bool,
    /// Describes the first few of [`crate::Node::lost_keys`].
    #[serde(default)]
    pub lost_keys: Vec<String>,
}

/// Whether a node serves, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    /// It waits for the other initial members.
    Bootstrapping,
    /// It waits for its peers after a restart, or for the leader to finalize the cluster version. A node on an empty
    /// disk is also in this condition for a moment.
    Starting,
    /// It serves requests.
    Serving,
    /// It has no usable data and waits for admission.
    Joining,
    /// It is fenced, and can never serve with its current data.
    Refused,
}

/// A node that asks to join and is not a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Newcomer {
    /// The node's name.
    pub name: String,
    /// The node's peer address.
    pub address: String,
}

impl Survey {
    /// Returns the index of the most reliable report. Prefers, in order: a node that serves, one that has its data, a
    /// higher epoch, a node without a slow disk or link, more reachable members, more available partitions, a newer
    /// build and a longer uptime.
    pub fn best(reports: &[Self]) -> Option<usize> {
        (0..reports.len()).max_by_key(|&at| reports[at].rank())
    }

    /// Takes the best report, and adds each member's report about itself. Returns `None` if there are no reports.
    pub fn merge(reports: &[Self]) -> Option<Self> {
        let mut merged = reports[Self::best(reports)?].clone();
        let authors: Vec<_> = reports.iter().filter_map(|report| Some((report.author()?, report.rank()))).collect();
        let is_reliable = |author: &MemberReport| {
            author.is_serving() && merged.member_with_id(author.id).is_some_and(|it| it.link == Link::Up)
        };
        let views = reports.iter().filter(|report| report.author().is_some_and(is_reliable)).flat_map(|it| &it.members);
        let partitioned: BTreeSet<NodeId> = views.filter(|it| it.link == Link::Down).map(|it| it.id).collect();
        for member in &mut merged.members {
            member.is_partitioned = partitioned.contains(&member.id);
            // A former member may have the same name, and a clone also has the same id.
            let own = authors.iter().filter(|(author, _)| author.id == member.id && author.name == member.name);
            member.node = own.max_by_key(|(_, rank)| rank).and_then(|(author, _)| author.node.clone());
            // The connection may be up, but no message gets through.
            if member.is_in_other_history(merged.epoch) {
                member.link = Link::Down;
            }
        }
        Some(merged)
    }

    /// Stores the reporting node's metadata, and fills in every field that follows from it and from the links,
    /// including that node's own epoch and rebuild count.
    pub fn set_state(&mut self, state: ClusterState) {
        // A joining or removed node lists itself, in order to report its condition.
        self.members.retain(|member| state.is_member(member.id) || member.name == self.seen_by);
        let up: BTreeSet<NodeId> = self.members.iter().filter(|member| member.is_up()).map(|it| it.id).collect();
        let mut held: BTreeMap<NodeId, BTreeSet<PartitionId>> = BTreeMap::new();
        let (mut rebuilding, mut without_quorum) = (BTreeMap::<NodeId, u64>::new(), BTreeSet::new());
        for PartitionRef { group, id: partition } in state.each_partition() {
            let replicas = state.replicas(group, partition);
            for replica in replicas.old_replicas() {
                held.entry(replica.node).or_default().insert(partition);
            }
            for replica in replicas.replicas().filter(|replica| replicas.needs_rebuild(replica.node)) {
                *rebuilding.entry(replica.node).or_default() += 1;
            }
            let needed = if state.is_chain(group) { 1 } else { replicas.old_replicas().count() / 2 + 1 };
            if replicas.old_replicas().filter(|replica| replica.counted && up.contains(&replica.node)).count() < needed
            {
                without_quorum.insert(partition);
            }
        }
        for member in &mut self.members {
            let rebuilding = rebuilding.get(&member.id).copied().unwrap_or_default();
            member.is_voter = state.as_voter(member.id).is_some_and(|voter| state.voters().contains(&voter));
            (member.is_leaving, member.is_lost) = (state.is_leaving(member.id), state.is_lost(member.id));
            member.partitions = held.get(&member.id).map_or(0, |partitions| partitions.len() as u64);
            member.rebuilding = rebuilding;
            if let Some(node) = member.node.as_mut().filter(|_| member.name == self.seen_by) {
                (node.epoch, node.rebuilding) = (state.epoch(), rebuilding);
            }
        }
        (self.epoch, self.partitions_without_quorum) = (state.epoch(), without_quorum.len() as u64);
        self.state = Some(state);
    }

    /// Returns the member with this name.
    pub fn member(&self, name: &str) -> Option<&MemberReport> {
        let is_member = |id| self.state.as_ref().is_none_or(|state| state.is_member(id));
        self.members.iter().find(|member| member.name == name && is_member(member.id))
    }

    /// Like [`Self::member`], for a name that an operator gave.
    ///
    /// # Errors
    /// [`Refusal::NoSuchMember`] if no member has the name.
    pub fn require_member(&self, name: &str) -> Result<&MemberReport, Refusal> {
        let members = || self.members.iter().map(|member| member.name.clone()).collect();
        self.member(name).ok_or_else(|| Refusal::NoSuchMember { name: name.into(), members: members() })
    }

    /// Returns the member with this id.
    pub(crate) fn member_with_id(&self, id: NodeId) -> Option<&MemberReport> {
        self.members.iter().find(|member| member.id == id)
    }

    pub(super) fn members_on(&self, host: &str) -> impl Iterator<Item = &MemberReport> {
        self.members.iter().filter(move |member| host_of(&member.address) == host)
    }

    pub(super) fn no_such_host(&self, host: &str) -> Refusal {
        let hosts: BTreeSet<&str> = self.members.iter().map(|member| host_of(&member.address)).collect();
        Refusal::NoSuchHost { host: host.into(), hosts: hosts.into_iter().map(String::from).collect() }
    }

    /// Returns a member's name, or its id if the name is unknown.
    pub fn name_of(&self, id: NodeId) -> String {
        self.member_with_id(id).map_or_else(|| id.to_string(), |member| member.name.clone())
    }

    /// Returns whether the reporting node runs with its own data, so that its metadata is that of a member.
    pub fn is_from_member(&self) -> bool {
        self.author().is_some_and(MemberReport::has_data)
    }

    /// Returns whether the view is that of a member, and no other member is known to be ahead of it.
    pub(super) fn is_current(&self) -> bool {
        let mut others = self.members.iter().filter(|member| member.has_data());
        self.is_from_member() && others.all(|member| member.epoch() <= Some(self.epoch))
    }

    /// Returns whether some member has evidence that `id` serves. One that lags may mean a replaced incarnation.
    pub(super) fn is_seen_serving(&self, id: NodeId) -> bool {
        let mut reports = self.members.iter().filter(|member| member.has_data()).flat_map(|member| &member.node);
        reports.any(|report| report.epoch >= self.epoch && report.serving_peers.contains(&id))
    }

    /// Returns whether the members that satisfy `counts` include a majority of the voters.
    pub(super) fn is_majority(&self, counts: impl Fn(&MemberReport) -> bool) -> bool {
        let voters = || self.members.iter().filter(|member| member.is_voter);
        // A replaced incarnation may still be a voter, which only the metadata shows.
        let all = self.state.as_ref().map_or_else(|| voters().count(), |state| state.voters().len());
        let can_elect = |pending: &Vec<NodeId>| {
            let was_voter = |id| self.state.iter().flat_map(ClusterState::voters).any(|voter| voter.node == id);
            let votes =
                |it: &&MemberReport| pending.contains(&it.id) && (it.is_voter || !was_voter(it.id)) && counts(it);
            2 * self.members.iter().filter(votes).count() > pending.len()
        };
        2 * voters().filter(|voter| counts(voter)).count() > all && self.pending_voter_sets().all(can_elect)
    }

    /// Returns the uncommitted voter sets that the next election depends on, if there is no leader.
    pub(super) fn pending_voter_sets(&self) -> impl Iterator<Item = &Vec<NodeId>> {
        let has_leader = self.members.iter().any(MemberReport::is_leader);
        let voters = self.members.iter().filter(move |member| !has_leader && member.is_voter && member.has_data());
        voters.flat_map(|voter| &voter.node).map(|node| &node.pending_voters).filter(|set| !set.is_empty())
    }

    /// Returns the member through which to recover: one that stays and has the newest metadata.
    pub(super) fn best_survivor(&self) -> Option<&MemberReport> {
        let survivors = self.members.iter().filter(|member| member.has_data() && !member.is_lost);
        // With a leader, the survivor's log does not matter, and the advice should not change from poll to poll.
        let has_leader = self.members.iter().any(MemberReport::is_leader);
        survivors.min_by_key(|it| (Reverse(it.epoch().filter(|_| !has_leader)), it.is_leaving, !it.is_voter))
    }

    /// Returns whether recovery would give up on data that cannot be rebuilt, or `None` without the metadata.
    pub(super) fn has_data_loss(&self) -> Option<bool> {
        let is_up = |id| self.member_with_id(id).is_some_and(MemberReport::is_up);
        self.state.as_ref().map(|state| state.plan_data_loss(is_up).is_some())
    }

    pub(super) fn is_paused(&self) -> bool {
        self.state.as_ref().is_some_and(ClusterState::is_rebalancing_paused)
    }

    fn author(&self) -> Option<&MemberReport> {
        self.members.iter().find(|member| member.name == self.seen_by && member.node.is_some())
    }

    fn rank(&self) -> impl Ord + use<> {
        let node = self.author().and_then(|author| author.node.as_ref());
        let usefulness = node.map(|node| match node.condition {
            Condition::Refused => 0,
            Condition::Joining => 1,
            Condition::Bootstrapping | Condition::Starting => 2,
            Condition::Serving => 3,
        });
        (
            usefulness,
            self.epoch,
            // Such a node finds its peers no worse than itself.
            node.map(|node| !node.is_disk_broken && !node.is_slow),
            // The end of a cut link takes a member for down that serves all others.
            self.members.iter().filter(|member| member.link == Link::Up).count(),
            Reverse(self.partitions_without_quorum),
            node.map(|node| (node.supported_version, node.uptime)),
        )
    }
}

impl MemberReport {
    /// Creates the entry of a member that has not answered. [`Survey::set_state`] fills in its role and counts.
    pub fn new(id: NodeId, name: String, address: String, link: Link) -> Self {
        Self { id, name, address, link, ..Self::default() }
    }

    pub(super) fn condition(&self) -> Option<Condition> {
        self.node.as_ref().map(|node| node.condition)
    }

    pub(super) fn epoch(&self) -> Option<Epoch> {
        self.node.as_ref().map(|node| node.epoch)
    }

    /// Returns whether the others reach it, and it does not itself report that it has no usable data.
    pub(super) fn is_up(&self) -> bool {
        self.link == Link::Up && !self.needs_replacement()
    }

    pub(super) fn is_serving(&self) -> bool {
        self.condition() == Some(Condition::Serving)
    }

    /// Returns whether it runs with its own data, possibly still waiting for a majority after a restart.
    pub(super) fn has_data(&self) -> bool {
        matches!(self.condition(), Some(Condition::Serving | Condition::Starting))
    }

    pub(super) fn needs_replacement(&self) -> bool {
        match self.condition() {
            Some(condition) => matches!(condition, Condition::Joining | Condition::Refused),
            None => self.link == Link::Rejoining,
        }
    }

    /// Returns whether neither the reporting node nor the tool reaches it.
    pub(super) fn is_down(&self) -> bool {
        self.link == Link::Down && self.node.is_none()
    }

    /// Returns whether it runs with data, and a forced recovery separates its log from the one that has `epoch`.
    pub(super) fn is_in_other_history(&self, epoch: Epoch) -> bool {
        let is_far = |own: Epoch| {
            own.min(epoch) > ClusterState::BOOTSTRAP_EPOCH && own.0.abs_diff(epoch.0) > EPOCHS_PER_HISTORY / 2
        };
        self.has_data() && self.epoch().is_some_and(is_far)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.leader.as_ref() == Some(&self.name))
    }

    /// Returns the number of its replicas that it or the reporting node considers out of sync.
    pub(super) fn out_of_sync(&self) -> u64 {
        self.rebuilding.max(self.node.as_ref().map_or(0, |node| node.rebuilding))
    }
}

impl NodeReport {
    /// Creates the report of a node that knows no leader and supports only the oldest served cluster version.
    pub fn new(condition: Condition, epoch: Epoch) -> Self {
        let (supported_version, disk_version) = (ClusterVersion::OLDEST_SERVED, ClusterVersion::OLDEST_SERVED);
        Self {
            condition,
            epoch,
            leader: None,
            pending_voters: Vec::new(),
            rebuilding: 0,
            uptime: Duration::ZERO,
            supported_version,
            disk_version,
            serving_peers: Vec::new(),
            is_disk_full: false,
            is_disk_broken: false,
            is_slow: false,
            rebalances: false,
            lost_keys: Vec::new(),
        }
    }
}

impl Newcomer {
    /// Creates the entry of a node with this name and peer address.
    pub fn new(name: String, address: String) -> Self {
        Self { name, address }
    }
}

impl From<IdentityStatus> for Condition {
    fn from(status: IdentityStatus) -> Self {
        match status {
            IdentityStatus::Bootstrapping => Self::Bootstrapping,
            IdentityStatus::Starting | IdentityStatus::Returning | IdentityStatus::Finalizing => Self::Starting,
            IdentityStatus::Member => Self::Serving,
            IdentityStatus::Joining => Self::Joining,
            IdentityStatus::Blank(_) => Self::Refused,
        }
    }
}
