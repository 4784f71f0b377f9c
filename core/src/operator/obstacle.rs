//! The conditions that keep a command from finishing.

use super::survey::{Condition, Link, MemberReport, Survey};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A condition that a procedure waits on, and that may need the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Obstacle {
    /// The configuration cannot be changed, because no majority is available.
    NoMajority {
        /// The names of the members that are missing from the majority.
        unavailable: Vec<String>,
        /// The member through which to recover, if one answers.
        survivor: Option<String>,
    },
    /// Some partitions have too few replicas left to be rebuilt.
    DataLoss {
        /// The member through which to recover, if one answers.
        survivor: Option<String>,
    },
    /// This member is down.
    Down(String),
    /// This member has no usable data.
    NeedsReplacement(String),
    /// The members cannot reach a node.
    Unreachable {
        /// The node's name.
        name: String,
        /// Its peer address.
        address: String,
    },
    /// No node with this name asks to join.
    NoJoiner(String),
    /// This member is up, but does not answer the tool.
    NoReport(String),
    /// This member has not applied or confirmed the change.
    Unconfirmed(String),
    /// The new levels need replicas of this member that are not in sync yet.
    Rebuilding(String),
    /// Data has to move, but rebalancing is paused.
    Paused,
    /// The survey lacks the newest metadata.
    StaleSurvey,
    /// A member has refused the instruction, which will be repeated.
    Rejected {
        /// The member's name.
        by: String,
        /// Its reason.
        reason: String,
    },
    /// These members can take no data, because their disks are full.
    DiskFull(Vec<String>),
    /// The disk of this member has failed or hangs, so it can store no change of the cluster.
    DiskBroken(String),
    /// This member gets no share of the replicas while its disk or its link is slow.
    Slow(String),
    /// Some members reach this one, and others do not.
    CutLink(String),
    /// This member is down, and has the newest copy of a partition that needs a forced recovery.
    NewestCopy(String),
    /// Some keys are damaged on every replica that is in sync.
    LostKeys {
        /// Describes their ranges.
        ranges: Vec<String>,
        /// The member to name in `recover`.
        survivor: Option<String>,
    },
}

impl Obstacle {
    /// Returns what keeps replicas from being rebuilt. `except` names a node that is expected to be unavailable.
    pub(super) fn to_rebuilds(survey: &Survey, except: Option<&str>) -> Option<Self> {
        Self::no_majority(survey)
            .or_else(|| Self::unavailable_member(survey, except))
            .or_else(|| Self::data_loss(survey))
            .or_else(|| Self::lost_keys(survey))
            .or_else(|| Self::broken_disk(survey))
            .or_else(|| Self::full_disks(survey))
            .or_else(|| Self::cut_link(survey))
    }

    /// Returns what keeps partitions from moving.
    pub(super) fn to_moves(survey: &Survey) -> Option<Self> {
        let paused = || survey.is_paused().then_some(Self::Paused);
        Self::no_majority(survey).or_else(paused).or_else(|| Self::to_rebuilds(survey, None))
    }

    pub(super) fn no_majority(survey: &Survey) -> Option<Self> {
        let members = || survey.members.iter();
        let survivor = survey.best_survivor().map(|member| member.name.clone());
        if survivor.is_none() && members().any(|member| member.condition() == Some(Condition::Bootstrapping)) {
            return None;
        }
        // A restarted voter takes part only after a majority of the members that are not lost has confirmed its disk.
        let remaining = || members().filter(|member| !member.is_lost);
        let can_return = 2 * remaining().filter(|member| member.is_up()).count() > remaining().count();
        if survey.is_majority(|voter| voter.is_up() && (can_return || voter.condition() != Some(Condition::Starting))) {
            return None;
        }
        let are_voters_up = survey.is_majority(MemberReport::is_up);
        let votes = |it: &MemberReport| it.is_voter || survey.pending_voter_sets().any(|set| set.contains(&it.id));
        let missing = members().filter(|member| !member.is_up() && (votes(member) || are_voters_up));
        let unavailable: Vec<String> = missing.map(|member| member.name.clone()).collect();
        (!unavailable.is_empty()).then_some(Self::NoMajority { unavailable, survivor })
    }

    /// Names a member whose replicas can neither be moved nor be copied from.
    pub(super) fn unavailable_member(survey: &Survey, except: Option<&str>) -> Option<Self> {
        let mut others = survey.members.iter().filter(|member| Some(member.name.as_str()) != except);
        others.find(|member| !member.is_up() && !member.is_lost).map(Self::waiting_for)
    }

    fn full_disks(survey: &Survey) -> Option<Self> {
        let full = survey.members.iter().filter(|member| member.node.as_ref().is_some_and(|node| node.is_disk_full));
        let names: Vec<String> = full.map(|member| member.name.clone()).collect();
        (!names.is_empty()).then_some(Self::DiskFull(names))
    }

    fn broken_disk(survey: &Survey) -> Option<Self> {
        let is_broken = |member: &&MemberReport| member.node.as_ref().is_some_and(|node| node.is_disk_broken);
        survey.members.iter().filter(|it| !it.is_lost).find(is_broken).map(|it| Self::DiskBroken(it.name.clone()))
    }

    fn cut_link(survey: &Survey) -> Option<Self> {
        let cut = survey.members.iter().find(|member| member.is_up() && member.is_serving() && member.is_partitioned);
        cut.map(|member| Self::CutLink(member.name.clone()))
    }

    /// Explains why a member has not done its part.
    pub(super) fn waiting_for(member: &MemberReport) -> Self {
        let name = member.name.clone();
        match (member.link, &member.node) {
            _ if member.needs_replacement() => Self::NeedsReplacement(name),
            (Link::Up, Some(node)) if node.is_disk_broken => Self::DiskBroken(name),
            (Link::Up, Some(_)) => Self::Unconfirmed(name),
            (Link::Up, None) => Self::NoReport(name),
            (Link::Down | Link::Rejoining, Some(_)) => Self::Unreachable { name, address: member.address.clone() },
            (Link::Down | Link::Rejoining, None) => Self::Down(name),
        }
    }

    /// Names a member that a forced recovery waits for.
    pub(super) fn newest_copy(survey: &Survey) -> Option<Self> {
        let mut holders = survey.state.as_ref()?.newest_copy_holders().filter_map(|id| survey.member_with_id(id));
        holders.find(|member| member.is_down()).map(|member| Self::NewestCopy(member.name.clone()))
    }

    /// Reports data loss only while all other members are up, because one that is down may hold the newest copy.
    pub(super) fn data_loss(survey: &Survey) -> Option<Self> {
        let is_likely = || survey.partitions_without_quorum > 0 && survey.members.iter().any(|member| member.is_lost);
        let is_lost =
            Self::unavailable_member(survey, None).is_none() && survey.has_data_loss().unwrap_or_else(is_likely);
        is_lost.then(|| Self::DataLoss { survivor: survey.best_survivor().map(|member| member.name.clone()) })
    }

    pub(super) fn lost_keys(survey: &Survey) -> Option<Self> {
        let reported = survey.members.iter().flat_map(|member| &member.node).flat_map(|node| &node.lost_keys);
        let ranges = Vec::from_iter(reported.cloned().collect::<alloc::collections::BTreeSet<String>>());
        let survivor = survey.best_survivor().map(|member| member.name.clone());
        (!ranges.is_empty()).then_some(Self::LostKeys { ranges, survivor })
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoMajority { unavailable, survivor } => write!(
                f,
                "members cannot be added, replaced or removed: too many voters are unavailable ({}); if they are \
                 permanently lost: quorate cluster recover {}",
                unavailable.join(", "),
                survivor.as_deref().unwrap_or("NAME")
            ),
            Self::DataLoss { survivor } => write!(
                f,
                "some partitions had most of their replicas on lost members; if they stay without a quorum, \
                 continue with the data that is left: quorate cluster recover {}",
                survivor.as_deref().unwrap_or("NAME")
            ),
            Self::LostKeys { ranges, survivor } => write!(
                f,
                "no replica has an intact copy of {}; requests for them fail; to continue without them: quorate \
                 cluster recover {} --accept-loss",
                ranges.join(", "),
                survivor.as_deref().unwrap_or("NAME")
            ),
            Self::Down(name) => {
                write!(f, "{name} is down; start it, or if it will not come back: quorate cluster remove {name} --lost")
            }
            Self::NeedsReplacement(name) => {
                write!(f, "{name} has lost its data; to readmit it: quorate cluster replace {name}")
            }
            Self::Unreachable { name, address } => write!(f, "the members cannot reach {name} at {address}"),
            Self::NoJoiner(name) => {
                write!(f, "no node named {name} asks to join; check that it runs, and read its log")
            }
            Self::NoReport(name) => write!(
                f,
                "{name} is up, but does not report its state; check its admin address, or pass it with --admin"
            ),
            Self::Unconfirmed(name) => write!(f, "{name} has not confirmed the change yet"),
            Self::Rebuilding(name) => write!(f, "the new levels need replicas on {name} that are still being rebuilt"),
            Self::Paused => f.write_str("rebalancing is paused; to continue: quorate cluster rebalance resume"),
            Self::StaleSurvey => f.write_str("no member that responds reports the newest configuration"),
            Self::Rejected { by, reason } => write!(f, "{by}: {reason}"),
            Self::DiskFull(names) => write!(
                f,
                "disk full on {}, so no replica can move there; if no other member can take it, delete keys, enlarge \
                 the disk or add a member",
                names.join(", ")
            ),
            Self::DiskBroken(name) => write!(
                f,
                "the disk of {name} has failed or hangs; repair it and restart {name}, or stop it and run: quorate \
                 cluster remove {name} --lost"
            ),
            Self::Slow(name) => {
                write!(
                    f,
                    "{name} has a slow disk or link, and gets its share once that is repaired; see: quorate cluster status"
                )
            }
            Self::NewestCopy(name) => write!(
                f,
                "{name} is down and has the newest copy of some partitions, which stay unavailable; start it, or give \
                 up its writes: quorate cluster remove {name} --lost"
            ),
            Self::CutLink(name) => {
                write!(f, "not all members reach {name}, which can hold up its moves; check the network between them")
            }
        }
    }
}
