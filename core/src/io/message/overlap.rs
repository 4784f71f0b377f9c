//! Messages that let the members of a chain sync an update at the same time, and check their logs after a restart.

use super::chain::ChainId;
use super::kind::kinds;
use crate::cluster::ClusterVersion;
use crate::types::chain_update::Update;
use crate::types::id::Boot;
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A message about the end of a member's log: early updates, which it stores before its predecessors have, or missing ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OverlapMessage {
    /// Lets a member store an update that the head is still writing. It is sent once, and not answered.
    Prepare {
        /// The chain.
        of: ChainId,
        /// The head's replica.
        head: LinkId,
        /// Whether all updates before this one are durable on the head.
        follows_durable: bool,
        /// The update.
        update: Box<Update>,
    },
    /// Asks the predecessor which of the updates that a restarted member has loaded belong to the chain.
    Verify {
        /// The chain.
        of: ChainId,
        /// The sender's replica.
        member: LinkId,
        /// The sequence number of the first update.
        first: u64,
        /// The digests of consecutive updates.
        digests: Vec<u64>,
    },
    /// The reply to `Verify`.
    Verified {
        /// The chain.
        of: ChainId,
        /// Echoed from the request.
        member: LinkId,
        /// The updates up to this sequence number belong to the chain. The later ones have not been committed.
        up_to: u64,
    },
    /// Asks a serving member how far its log reaches. A restarted member sends it to all others before it serves.
    Compare {
        /// The chain.
        of: ChainId,
        /// The sender's replica.
        member: LinkId,
    },
    /// The reply to `Compare`.
    Compared {
        /// The chain.
        of: ChainId,
        /// Echoed from the request.
        member: LinkId,
        /// The sender knows that all members have stored the updates up to this sequence number.
        committed: u64,
        /// The updates up to this sequence number are durable on the sender.
        stored: u64,
    },
}

impl OverlapMessage {
    /// Returns the lowest cluster version that understands this message.
    pub fn min_version(&self) -> ClusterVersion {
        match self {
            Self::Prepare { update, .. } if update.request_hash.is_some() => ClusterVersion(4),
            Self::Prepare { .. } | Self::Verify { .. } | Self::Verified { .. } => ClusterVersion::OLDEST_SERVED,
            Self::Compare { .. } | Self::Compared { .. } => ClusterVersion(4),
        }
    }
}

kinds! {
    /// Kinds of [`OverlapMessage`].
    OverlapKind of OverlapMessage
    138 Prepare "PrepareUpdate" Data,
    139 Verify "VerifyUpdates" Data,
    140 Verified "UpdatesVerified" Data,
    141 Compare "CompareLogs" Data,
    142 Compared "LogsCompared" Data,
}

/// Identifies a node's replica of a chain from one load from disk to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkId {
    /// The node's boot.
    pub boot: Boot,
    /// The number of the load within that boot.
    pub instance: u64,
}
