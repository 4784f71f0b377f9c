//! Amendments: the changes that an operator can make to a running cluster, other than adding and removing members.

use super::layout::ClusterVersion;
use crate::types::id::NodeId;
use crate::types::keyspace::{Keyspace, Regional};
use alloc::collections::BTreeMap;
use alloc::string::String;
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// An online change. All but [`Self::Finalize`] need cluster version 2. Variants are stored, and only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Amendment {
    /// Commits a cluster version. Obtain it from [`super::ClusterState::finalization`].
    Finalize {
        /// The new version.
        version: ClusterVersion,
    },
    /// Records the address of a member that has moved with its data.
    SetAddress {
        /// The member.
        node: NodeId,
        /// Its address, in the host's format.
        address: String,
    },
    /// Sets a member's share of the replicas.
    SetWeight {
        /// The member.
        node: NodeId,
        /// Its weight. A member of weight 0 is drained, but stays a member.
        weight: u16,
    },
    /// Stops the rebalancer from starting moves. Those in progress finish.
    Pause,
    /// Lets the rebalancer continue.
    Resume,
    /// Pauses the rebalancer and aborts the moves in progress.
    Abort,
    /// Sets the default consistency levels of a keyspace.
    SetLevels {
        /// The keyspace's prefix.
        prefix: Bytes,
        /// The read quorum.
        r: u8,
        /// The write quorum.
        w: u8,
        /// The regional level that replaces both.
        level: Option<Regional>,
    },
    /// Sets the replica count and the regions of a keyspace, and of the others in its placement group.
    SetReplicas {
        /// The keyspace's prefix.
        prefix: Bytes,
        /// The replica count.
        n: u8,
        /// The replica count of each region; empty to spread the replicas over all regions.
        regions: BTreeMap<String, u8>,
    },
    /// Reserves a prefix for a new keyspace, which becomes active if no member stores a key of it.
    AddKeyspace(Keyspace),
    /// Cancels a reservation.
    CancelKeyspace {
        /// The reserved prefix.
        prefix: Bytes,
    },
}

/// The reason why an amendment is refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AmendmentError {
    /// The members or the layout have changed since the amendment was planned.
    Stale,
    /// The cluster is still at version 1.
    NeedsUpgrade,
    /// The version is not above the current one, or this build does not support it.
    Version(ClusterVersion),
    /// The node is not a member.
    NotAMember(NodeId),
    /// No keyspace has exactly this prefix.
    NoSuchKeyspace(Bytes),
    /// A keyspace has this prefix already.
    KeyspaceExists(Bytes),
    /// The keyspace with this prefix is still being added.
    Reserved(Bytes),
    /// No keyspace with this prefix is being added.
    NotReserved(Bytes),
    /// Too few members could hold replicas.
    TooFewMembers {
        /// The region that lacks them, if the replica count is per region.
        region: Option<String>,
        /// The replica count.
        needed: u8,
        /// The members that are neither leaving nor drained.
        available: usize,
    },
    /// A value is out of range. The text states the rule.
    Invalid(String),
}

impl fmt::Display for AmendmentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stale => f.write_str("the members or the layout have changed since this change was planned"),
            Self::NeedsUpgrade => f.write_str("the cluster has not finalized its version yet; try again"),
            Self::Version(version) => {
                write!(
                    f,
                    "cluster version {version} must be above the current version, and at most {}",
                    ClusterVersion::LATEST
                )
            }
            Self::NotAMember(node) => write!(f, "{node} is not a member"),
            Self::NoSuchKeyspace(prefix) => write!(f, "no keyspace has the prefix \"{}\"", prefix.escape_ascii()),
            Self::KeyspaceExists(prefix) => {
                write!(f, "a keyspace with the prefix \"{}\" exists already", prefix.escape_ascii())
            }
            Self::Reserved(prefix) => {
                write!(f, "the keyspace \"{}\" is still being added; wait for it, or cancel it", prefix.escape_ascii())
            }
            Self::NotReserved(prefix) => write!(f, "no keyspace \"{}\" is being added", prefix.escape_ascii()),
            Self::TooFewMembers { region, needed, available } => {
                write!(f, "a replica count of {needed}")?;
                if let Some(region) = region {
                    write!(f, " in region {region:?}")?;
                }
                write!(f, " needs as many members that are neither leaving nor drained, and there would be {available}")
            }
            Self::Invalid(rule) => f.write_str(rule),
        }
    }
}

impl core::error::Error for AmendmentError {}
