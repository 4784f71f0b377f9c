//! The node's side of operator commands: turns an instruction into an action or a refusal.

use super::refusal::Refusal;
use super::shrink;
use super::survey::Condition;
use crate::cluster::{Amendment, Change, ChangeError, ClusterState, ClusterVersion};
use crate::protocol::identity::IdentityStatus;
use crate::types::config::Member;
use crate::types::id::{EntryId, Epoch, Incarnation, NodeId};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A request from an operator's tool to one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Instruction {
    /// Admit the joiner with this name, as a new member or in the place of the member with that name.
    Admit(String),
    /// Admit the joiner with this name only as a new member.
    AdmitNew(String),
    /// Set the data aside and ask to join again. The name must be the fenced node's own.
    Rejoin(String),
    /// Start to remove this member.
    Remove(String),
    /// Declare this member lost.
    RemoveLost(String),
    /// Become the only voter.
    VoteAlone,
    /// Put the partitions that cannot be rebuilt back into service.
    AcceptDataLoss,
    /// Raise the disk format to this version, which ends the possibility of a rollback.
    RaiseDiskVersion(ClusterVersion),
    /// Propose an amendment that was planned at this epoch.
    Amend(Amendment, Epoch),
    /// Continue without the keys that no replica can read.
    GiveUpLostKeys,
}

/// The host's part in carrying out an instruction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Deliver `Input::Propose`.
    Propose(Change),
    /// Set the data aside, and restart as a joining node.
    Rejoin,
    /// Raise the disk format durably, unless it is already that high.
    RaiseDiskVersion(ClusterVersion),
    /// Deliver `Input::GiveUpLostKeys`.
    GiveUpLostKeys,
}

/// The knowledge on which a node decides about an instruction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeView {
    /// The node's id.
    pub me: NodeId,
    /// The node's identity status.
    pub standing: IdentityStatus,
    /// The node's metadata.
    pub state: ClusterState,
    /// Whether the node knows a Raft leader.
    pub has_leader: bool,
    /// The members, including the node itself.
    pub members: Vec<Peer>,
    /// The nodes that currently ask it for admission.
    pub joiners: Vec<Joiner>,
}

/// A member, as a node's host knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Peer {
    /// The member's id.
    pub id: NodeId,
    /// The member's name.
    pub name: String,
    /// The member's peer address; empty if the host has no addresses.
    pub address: String,
    /// Whether its admitted incarnation responds. A joiner with its id does not count.
    pub is_reachable: bool,
    /// The highest cluster version that it supports, if known.
    pub supported_version: Option<ClusterVersion>,
}

/// A node that asks for admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Joiner {
    /// The id and failure domains that it announces. A rejoining member keeps its former failure domains.
    pub member: Member,
    /// The incarnation that asks.
    pub incarnation: Incarnation,
    /// Its name.
    pub name: String,
    /// Its peer address; empty if the host has no addresses.
    pub address: String,
    /// The text for `MemberRow::address`, in the host's format. `None` keeps the current one.
    pub row_address: Option<String>,
    /// The highest cluster version that it supports.
    pub supported_version: ClusterVersion,
}

impl Peer {
    /// Creates a member whose supported version is unknown.
    pub fn new(id: NodeId, name: String, address: String, is_reachable: bool) -> Self {
        Self { id, name, address, is_reachable, supported_version: None }
    }
}

impl Joiner {
    /// Creates a joiner without addresses.
    pub fn new(member: Member, incarnation: Incarnation, name: String, supported_version: ClusterVersion) -> Self {
        Self { member, incarnation, name, address: String::new(), row_address: None, supported_version }
    }
}

impl NodeView {
    /// Creates a view without a leader, members or joiners.
    pub fn new(me: NodeId, standing: IdentityStatus, state: ClusterState) -> Self {
        Self { me, standing, state, has_leader: false, members: Vec::new(), joiners: Vec::new() }
    }

    /// Returns the action that carries out an instruction.
    ///
    /// # Errors
    /// A [`Refusal`] if the instruction is invalid or unsafe as far as this node knows.
    pub fn decide(&self, instruction: &Instruction) -> Result<Action, Refusal> {
        let is_allowed = match instruction {
            Instruction::Rejoin(_) => true,
            // Such a node waits for a majority, but forced recovery must work without one.
            Instruction::VoteAlone
                if matches!(self.standing, IdentityStatus::Returning | IdentityStatus::Finalizing) =>
            {
                true
            }
            _ => self.standing == IdentityStatus::Member,
        };
        if !is_allowed {
            return Err(Refusal::NotServing);
        }
        let change = match instruction {
            Instruction::Rejoin(name) => return self.check_rejoin(name).map(|()| Action::Rejoin),
            Instruction::RaiseDiskVersion(version) => {
                return self.check_support(*version).map(|()| Action::RaiseDiskVersion(*version));
            }
            Instruction::GiveUpLostKeys => return Ok(Action::GiveUpLostKeys),
            Instruction::AdmitNew(name) if self.named(name).is_some() => Err(Refusal::Namesake(name.clone())),
            Instruction::Admit(name) | Instruction::AdmitNew(name) => self.admit(name),
            Instruction::Remove(name) => self.remove(name, false),
            Instruction::RemoveLost(name) => self.remove(name, true),
            Instruction::VoteAlone if self.has_leader => Err(Refusal::HasLeader),
            Instruction::VoteAlone => self.state.as_voter(self.me).map(Change::Alone).ok_or(Refusal::NotAMember),
            Instruction::AcceptDataLoss => {
                let is_up = |id| self.peer(id).is_some_and(|peer| peer.is_reachable);
                self.state.plan_data_loss(is_up).ok_or(Refusal::NothingLost)
            }
            Instruction::Amend(amendment, planned_at) => self.amend(amendment, *planned_at),
        };
        change.map(Action::Propose)
    }

    fn admit(&self, name: &str) -> Result<Change, Refusal> {
        // A node that was offered the id of a member that joined before it is not that member. It will restart.
        let is_candidate = |joiner: &&Joiner| {
            joiner.name == name
                && self.peer(joiner.member.id).is_none_or(|owner| owner.name == name)
                && !self.state.was_admitted(joiner.member.id, joiner.incarnation)
        };
        let mut candidates = self.joiners.iter().filter(is_candidate);
        let joiner = candidates.next().ok_or_else(|| Refusal::NoJoiner(name.into()))?;
        if candidates.next().is_some() {
            return Err(Refusal::SeveralJoiners(name.into()));
        }
        let id = joiner.member.id;
        // A serving member counts as another node, because its replicas would all go out of sync.
        let others = self.members.iter().filter(|peer| peer.id != id || peer.is_reachable);
        check_identity(name, &joiner.address, others.map(|peer| (peer.name.as_str(), peer.address.as_str())))?;
        check_version(name, joiner.supported_version, self.state.version())?;
        if !self.state.is_member(id) {
            check_growth(&self.state)?;
        }
        let member = self.state.members().find(|member| member.id == id).unwrap_or(&joiner.member).clone();
        let current_address = || self.state.member_row(id).map(|row| row.address.clone());
        let address = joiner.row_address.clone().or_else(current_address).unwrap_or_default();
        let change = Change::Admit { member, address, incarnation: joiner.incarnation };
        error_of(&self.state, &change).map_or(Ok(change), |error| Err(Refusal::Change(error)))
    }

    fn remove(&self, name: &str, is_lost: bool) -> Result<Change, Refusal> {
        let member = self.named(name).ok_or_else(|| Refusal::UnknownName(name.into()))?;
        if is_lost && member.is_reachable && !self.state.is_lost(member.id) {
            return Err(Refusal::StillRunning(name.into()));
        }
        removal(&self.state, member.id, is_lost, |id| self.name_of(id))
    }

    fn amend(&self, amendment: &Amendment, planned_at: Epoch) -> Result<Change, Refusal> {
        if let Amendment::Finalize { version } = amendment {
            self.check_support(*version)?;
        }
        // An epoch in the future would turn off the check for concurrent changes.
        let planned_at = planned_at.min(self.state.epoch());
        self.state.check_amendment(amendment, planned_at).map_err(Refusal::Amendment)?;
        Ok(Change::amend(amendment.clone(), planned_at))
    }

    fn check_rejoin(&self, name: &str) -> Result<(), Refusal> {
        let own = self.peer(self.me).ok_or(Refusal::NotAMember)?.name.clone();
        match Condition::from(self.standing) {
            _ if own != name => Err(Refusal::WrongNode(own)),
            Condition::Refused => Ok(()),
            _ => Err(Refusal::NotRefused(own)),
        }
    }

    /// Checks that every member is known to support `version`.
    fn check_support(&self, version: ClusterVersion) -> Result<(), Refusal> {
        self.state.members().try_for_each(|member| {
            let name = self.name_of(member.id);
            match self.peer(member.id).filter(|peer| peer.is_reachable).and_then(|peer| peer.supported_version) {
                Some(supported) => check_version(&name, supported, version),
                None => Err(Refusal::MemberUnavailable(name)),
            }
        })
    }

    fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.members.iter().find(|peer| peer.id == id)
    }

    fn name_of(&self, id: NodeId) -> String {
        self.peer(id).map_or_else(|| id.to_string(), |peer| peer.name.clone())
    }

    fn named(&self, name: &str) -> Option<&Peer> {
        self.members.iter().find(|peer| peer.name == name)
    }
}

/// Checks that a joiner shares neither its name nor its address with any of `others`, given as name and address.
pub(super) fn check_identity<'a>(
    name: &str,
    address: &str,
    mut others: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), Refusal> {
    match others.find(|other| other.0 == name || !address.is_empty() && other.1 == address) {
        None => Ok(()),
        Some((member, _)) if member == name => Err(Refusal::Namesake(name.into())),
        Some((member, _)) => {
            Err(Refusal::AddressTaken { name: name.into(), address: address.into(), member: member.into() })
        }
    }
}

/// Checks that a cluster may get another member.
pub(super) fn check_growth(state: &ClusterState) -> Result<(), Refusal> {
    if state.has_unconfirmed_single_copies() { Err(Refusal::SingleCopies) } else { Ok(()) }
}

pub(super) fn check_version(name: &str, supported: ClusterVersion, needed: ClusterVersion) -> Result<(), Refusal> {
    if supported < needed { Err(Refusal::Unsupported { name: name.into(), supported, needed }) } else { Ok(()) }
}

/// Returns the change that starts to remove a member. Repeating a removal is not an error.
pub(super) fn removal(
    state: &ClusterState,
    node: NodeId,
    is_lost: bool,
    name_of: impl Fn(NodeId) -> String,
) -> Result<Change, Refusal> {
    let change = Change::Leave { node, is_lost };
    let error = match error_of(state, &change) {
        None | Some(ChangeError::Leaving { .. }) => return Ok(change),
        Some(error) => error,
    };
    Err(shrink::refusal(state, &[node], error, name_of))
}

/// Returns the error that a change would have if it were committed next.
fn error_of(state: &ClusterState, change: &Change) -> Option<ChangeError> {
    state.rows_for(EntryId { epoch: state.epoch().next(), ..state.last_applied() }, state.epoch(), change).1
}
