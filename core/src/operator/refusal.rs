//! The reasons for which a command or an instruction is refused.

use crate::cluster::{AmendmentError, ChangeError, ClusterVersion};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The reason why a procedure gave up, or why a node did not carry out an instruction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// No member has this name.
    NoSuchMember {
        /// The node's name.
        name: String,
        /// The names of the members.
        members: Vec<String>,
    },
    /// The instructed node knows no member with this name.
    UnknownName(String),
    /// No node with this name asks to join.
    NoJoiner(String),
    /// Several nodes with this name ask to join.
    SeveralJoiners(String),
    /// A new node has the name of a member that is not serving.
    NameTaken(String),
    /// A node asks to join under the name of a member whose place it cannot take.
    Namesake(String),
    /// A node has the peer address of another member.
    AddressTaken {
        /// The node's name.
        name: String,
        /// The address.
        address: String,
        /// The name of the member that has the address.
        member: String,
    },
    /// A node's build is too old.
    Unsupported {
        /// The node's name.
        name: String,
        /// The highest version that it supports.
        supported: ClusterVersion,
        /// The version that it must support.
        needed: ClusterVersion,
    },
    /// The member to admit is being removed.
    Leaving(String),
    /// The member to remove as lost is running.
    StillRunning(String),
    /// Too few members would remain. The text names the commands that lower the replica counts.
    TooFewMembers(String),
    /// A fenced member cannot be rebuilt, because no other member answers.
    NoSource(String),
    /// The fenced node is a clone of a running member.
    Duplicate(String),
    /// The node to recover through does not run with its own data.
    NotASurvivor(String),
    /// This other survivor has applied changes that the chosen one lacks.
    NewerSurvivor(String),
    /// The command needs every member, and this one does not serve or does not answer.
    MemberUnavailable(String),
    /// Keys or tombstones exist under the prefix of a new keyspace.
    PrefixOccupied(Bytes),
    /// Another command undid the amendment before it had taken full effect.
    Superseded,
    /// No member that could carry out the instruction answers.
    Unreachable,
    /// The members keep refusing the instruction.
    Rejected {
        /// The name of the last member that refused.
        by: String,
        /// Its reason.
        reason: String,
    },
    /// The instructed node does not serve.
    NotServing,
    /// The instructed node is not a member.
    NotAMember,
    /// The instruction is meant for another node than the one with this name.
    WrongNode(String),
    /// The node that was told to rejoin is not fenced.
    NotRefused(String),
    /// Forced recovery was requested although the cluster has a leader.
    HasLeader,
    /// There is no data loss to accept.
    NothingLost,
    /// The change is invalid.
    Change(ChangeError),
    /// The amendment is invalid, or the layout has changed since it was planned.
    Amendment(AmendmentError),
    /// No node that the command applies to has this host in its peer address.
    NoSuchHost {
        /// The host.
        host: String,
        /// The hosts of the members.
        hosts: Vec<String>,
    },
    /// Fewer hosts would remain than a key has replicas.
    TooFewHosts {
        /// The highest replica count of any keyspace.
        replicas: u8,
    },
    /// A new member would hold the only copy of some keys, and no operator is known to have chosen that.
    SingleCopies,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSuchMember { name, members } => {
                write!(f, "no member is named {name:?}; the members are {}", members.join(", "))
            }
            Self::UnknownName(name) => write!(f, "no member is named '{}'", name.escape_debug()),
            Self::NoJoiner(name) => write!(
                f,
                "no node named '{}' is waiting for admission; start it without cluster.bootstrap. If it is running \
                 and reports that it is fenced, add its admin address to --admin",
                name.escape_debug()
            ),
            Self::SeveralJoiners(name) => {
                write!(f, "several nodes named {name} ask to join; nothing was changed. Stop all but one")
            }
            Self::NameTaken(name) => write!(
                f,
                "{name} is already the name of a member, which is not serving; nothing was changed. Give a new node \
                 another name. If that member has lost its data, or another machine is to take its place: quorate \
                 cluster replace {name}"
            ),
            Self::Namesake(name) => write!(
                f,
                "a node asks to join as {name}, but another node is the member with that name; nothing was changed. \
                 Stop one of the two, or give the new node another name"
            ),
            Self::AddressTaken { name, address, member } => write!(
                f,
                "{name} has the peer address {address}, which belongs to the member {member}; nothing was changed. \
                 Give {name} another address, or remove {member} first"
            ),
            Self::Unsupported { name, supported, needed } => write!(
                f,
                "{name} supports only cluster version {supported}, but version {needed} is needed; restart it with \
                 a newer release"
            ),
            Self::Leaving(name) => write!(
                f,
                "{name} is being removed, which cannot be undone; when it is gone, start it on an empty data \
                 directory and add it again"
            ),
            Self::StillRunning(name) => write!(
                f,
                "{name} is still running and cannot be removed as lost; nothing was changed. To move its data to \
                 the other members first: quorate cluster remove {name}. To discard its data, stop it and run this \
                 again"
            ),
            Self::TooFewMembers(commands) => write!(
                f,
                "{}; add a node first, or fit the replicas on the others: {commands}",
                ChangeError::TooFewMembers
            ),
            Self::NoSource(name) => {
                write!(f, "no other member is reachable, so {name} could not be rebuilt; start the other members first")
            }
            Self::Duplicate(name) => write!(
                f,
                "{name} was refused, and the members are connected to another process with that name; stop one of \
                 the two"
            ),
            Self::NotASurvivor(name) => write!(
                f,
                "{name} is not a member that is running with its own data and reachable at its admin address; use \
                 `quorate cluster status` to find one that is"
            ),
            Self::NewerSurvivor(name) => write!(
                f,
                "{name} has a newer configuration than the member that you named; nothing was changed. Run: quorate \
                 cluster recover {name}"
            ),
            Self::MemberUnavailable(name) => write!(
                f,
                "this change needs every member, but {name} is not serving or does not respond; nothing was \
                 changed. See: quorate cluster status"
            ),
            Self::PrefixOccupied(prefix) => write!(
                f,
                "keys or tombstones already exist under the prefix \"{}\"; the keyspace was not added. Choose \
                 another prefix",
                prefix.escape_ascii()
            ),
            Self::Superseded => f.write_str(
                "another command cancelled or replaced this change before it finished; see: quorate cluster status",
            ),
            Self::Unreachable => f.write_str("no other member is reachable"),
            Self::Rejected { by, reason } => write!(f, "{by}: {reason}"),
            Self::NotServing => f.write_str("this node is not serving yet; use another member"),
            Self::NotAMember => f.write_str("this node is not a member"),
            Self::WrongNode(name) => write!(f, "wrong node: this node is named '{name}'"),
            Self::NotRefused(name) => {
                write!(f, "{name} has not been refused by the cluster and does not need to rejoin; its data was kept")
            }
            Self::HasLeader => {
                f.write_str("the cluster has a leader and can still commit changes; forced recovery is not needed")
            }
            Self::NothingLost => f.write_str("no replica is waiting for lost data"),
            Self::Change(error) => error.fmt(f),
            Self::Amendment(error) => error.fmt(f),
            Self::NoSuchHost { host, hosts } => write!(
                f,
                "found no node with the host {host} in its peer address; the members are on {}. New nodes must be \
                 running before they are added",
                hosts.join(", ")
            ),
            Self::TooFewHosts { replicas } => write!(
                f,
                "fewer than {replicas} hosts would remain, so one would hold several replicas of a key; nothing was \
                 changed. Add a host first, or accept that and remove the members by name"
            ),
            Self::SingleCopies => f.write_str(
                "this cluster began with one member and keeps one replica of each key, so the loss of any disk would \
                 lose keys; nothing was changed. For three replicas, run `quorate cluster upgrade`, and restart the \
                 first member without cluster.rf in its file. To keep one: quorate cluster keyspace replicas --all --n 1",
            ),
        }
    }
}

impl core::error::Error for Refusal {}
