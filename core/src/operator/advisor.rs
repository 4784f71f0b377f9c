//! The advice of `quorate cluster status`: the steps that lead back to a healthy cluster.

use super::command::Command;
use super::instruction::{check_identity, removal};
use super::obstacle::Obstacle;
use super::refusal::Refusal;
use super::shrink;
use super::survey::{Link, MemberReport, Newcomer, Survey};
use crate::cluster::{Amendment, ClusterVersion};
use crate::types::id::NodeId;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A step for the operator. Some steps apply only if members are permanently lost, which only the operator knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Advice {
    /// Start this member again on its data directory.
    Restart(String),
    /// If this member is permanently lost, remove it.
    RemoveLost(String),
    /// If these members are permanently lost, lower the replica counts so that they can be removed.
    LowerReplicas {
        /// The names of the members that are down.
        down: Vec<String>,
        /// The new replica counts. They may be preceded by cancelling a pending keyspace and by undoing drains.
        amendments: Vec<Amendment>,
        /// The command lines that set them.
        commands: String,
    },
    /// Readmit this member, which has no usable data.
    Replace(String),
    /// Repair the network between this member and the others.
    CheckNetwork(String),
    /// Admit this node.
    Add(Newcomer),
    /// Stop a node that asks to join and cannot be admitted.
    Stop {
        /// The node's name.
        name: String,
        /// The reason why admission would be refused.
        reason: Refusal,
    },
    /// Recover from [`Obstacle::DataLoss`] or [`Obstacle::LostKeys`], or from [`Obstacle::NoMajority`] if its members
    /// are permanently lost.
    Recover(Obstacle),
    /// Resume rebalancing.
    Resume,
    /// Raise the cluster version to this one, which every member supports.
    Upgrade(ClusterVersion),
    /// A forced recovery separates this member from the reporting one. If that lasts, empty the disks of one side.
    SeparateCluster(String),
}

/// Returns the steps that the cluster needs. The list is empty if it is healthy or will become so by itself.
pub fn advice(survey: &Survey) -> Vec<Advice> {
    let staying = || survey.members.iter().filter(|member| !member.is_lost);
    let mut steps: Vec<Advice> = staying().filter_map(|member| for_member(survey, member)).collect();
    match Obstacle::no_majority(survey) {
        Some(obstacle) => steps.push(Advice::Recover(obstacle)),
        None => {
            steps.extend(for_lost_members(survey, &Vec::from_iter(staying().filter(|member| member.is_down()))));
            steps.extend(
                Obstacle::data_loss(survey).into_iter().chain(Obstacle::lost_keys(survey)).map(Advice::Recover),
            );
        }
    }
    steps.extend(survey.newcomers.iter().map(|newcomer| {
        let members = survey.members.iter().map(|member| (member.name.as_str(), member.address.as_str()));
        let is_ambiguous = survey.newcomers.iter().filter(|other| other.name == newcomer.name).count() > 1;
        match check_identity(&newcomer.name, &newcomer.address, members) {
            Ok(()) if is_ambiguous => {
                Advice::Stop { name: newcomer.name.clone(), reason: Refusal::SeveralJoiners(newcomer.name.clone()) }
            }
            Ok(()) => Advice::Add(newcomer.clone()),
            Err(reason) => Advice::Stop { name: newcomer.name.clone(), reason },
        }
    }));
    steps.extend(survey.is_paused().then_some(Advice::Resume));
    steps.extend(possible_upgrade(survey).map(Advice::Upgrade));
    steps
}

fn for_member(survey: &Survey, member: &MemberReport) -> Option<Advice> {
    let name = member.name.clone();
    match member.link {
        _ if member.needs_replacement() => Some(Advice::Replace(name)),
        _ if member.is_in_other_history(survey.epoch) => Some(Advice::SeparateCluster(name)),
        _ if member.is_down() => Some(Advice::Restart(name)),
        Link::Down => Some(Advice::CheckNetwork(name)),
        Link::Up | Link::Rejoining => None,
    }
}

/// Returns the steps for the case that the members that are `down` never return.
fn for_lost_members(survey: &Survey, down: &[&MemberReport]) -> Vec<Advice> {
    let is_removable = |member: &MemberReport| match &survey.state {
        Some(state) => removal(state, member.id, true, |id| survey.name_of(id)).is_ok(),
        None => member.is_leaving,
    };
    let removable = down.iter().filter(|member| is_removable(member));
    let mut steps: Vec<Advice> = removable.map(|member| Advice::RemoveLost(member.name.clone())).collect();
    if let Some(state) = &survey.state {
        let amendments = shrink::amendments(state, &down.iter().map(|member| member.id).collect::<Vec<NodeId>>());
        if steps.len() < down.len() && !amendments.is_empty() {
            let commands = shrink::command_lines(state, &amendments, |id| survey.name_of(id));
            let down = down.iter().map(|member| member.name.clone()).collect();
            steps.push(Advice::LowerReplicas { down, amendments, commands });
        }
    }
    steps
}

fn possible_upgrade(survey: &Survey) -> Option<ClusterVersion> {
    let supported =
        |member: &MemberReport| Some(member.node.as_ref().filter(|_| member.is_serving())?.supported_version);
    let version = survey.members.iter().map(supported).min()??.min(ClusterVersion::LATEST);
    (survey.state.as_ref()?.version() < version).then_some(version)
}

impl Advice {
    /// Returns the command that takes this step, or `None` if the operator must act on a machine.
    pub fn command(&self) -> Option<Command> {
        let amend = |amendments| Command::Amend { amendments, planned_at: None };
        Some(match self {
            Self::RemoveLost(name) => Command::RemoveLost(name.clone()),
            Self::LowerReplicas { amendments, .. } => amend(amendments.clone()),
            Self::Replace(name) => Command::Replace(name.clone()),
            Self::Add(newcomer) => Command::Add(newcomer.name.clone()),
            Self::Recover(
                Obstacle::NoMajority { survivor, .. }
                | Obstacle::DataLoss { survivor }
                | Obstacle::LostKeys { survivor, .. },
            ) => Command::Recover(survivor.clone()?),
            Self::Resume => amend([Amendment::Resume].into()),
            Self::Upgrade(version) => Command::Upgrade(*version),
            Self::Restart(_)
            | Self::CheckNetwork(_)
            | Self::Stop { .. }
            | Self::Recover(_)
            | Self::SeparateCluster(_) => return None,
        })
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restart(name) => write!(f, "{name} is still a member: restart it with the same data directory"),
            Self::RemoveLost(name) => write!(f, "if {name} will not come back: quorate cluster remove {name} --lost"),
            Self::LowerReplicas { down, commands, .. } => write!(
                f,
                "if {} will not come back and there is no replacement, fit the replicas on the others: {commands}",
                down.join(" and ")
            ),
            Self::Replace(name) => Obstacle::NeedsReplacement(name.clone()).fmt(f),
            Self::CheckNetwork(name) => {
                write!(f, "{name} is running, but the other members cannot reach it: check the network between them")
            }
            Self::SeparateCluster(name) => write!(
                f,
                "{name} has another configuration log since a forced recovery, and acts as a separate cluster. If this \
                 lasts, choose the side whose writes to give up, and restart its members on empty data directories"
            ),
            Self::Add(newcomer) => write!(
                f,
                "{0} at {1} is waiting to be admitted: quorate cluster add {0}",
                newcomer.name, newcomer.address
            ),
            Self::Stop { reason, .. } => reason.fmt(f),
            Self::Recover(obstacle) => obstacle.fmt(f),
            Self::Resume => Obstacle::Paused.fmt(f),
            Self::Upgrade(version) => write!(
                f,
                "every member supports cluster version {version}; once you no longer need to roll back: quorate \
                 cluster upgrade"
            ),
        }
    }
}
