//! Replies of a restarted replica that only its own region has confirmed.

use super::kind::kinds;
use super::replica::{Found, Replaced, ReplicaReply, Round};
use crate::types::version::Summary;
use alloc::boxed::Box;
use serde::{Deserialize, Serialize};

/// A reply that counts only toward the levels `one`, `local_one` and `local_quorum`, and only in the sender's region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionalReply {
    /// See [`ReplicaReply::Found`].
    Found {
        /// The request phase that this belongs to.
        round: Round,
        /// The record or its summary.
        found: Found,
    },
    /// See [`ReplicaReply::Stored`].
    Stored {
        /// The request phase that this belongs to.
        round: Round,
        /// A summary of the replica's record after the merge.
        held: Summary,
    },
    /// See [`ReplicaReply::Deleted`].
    Deleted {
        /// The request phase that this belongs to.
        round: Round,
        /// As in `Stored`.
        held: Summary,
        /// The replica's record before the deletion first arrived.
        replaced: Box<Replaced>,
    },
}

kinds! {
    /// Kinds of [`RegionalReply`].
    RegionalReplyKind of RegionalReply
    51 Found "RegionalFound" Data,
    52 Stored "RegionalStored" Data,
    54 Deleted "RegionalDeleted" Data,
}

impl From<RegionalReply> for ReplicaReply {
    fn from(reply: RegionalReply) -> Self {
        match reply {
            RegionalReply::Found { round, found } => Self::Found { round, found },
            RegionalReply::Stored { round, held } => Self::Stored { round, held },
            RegionalReply::Deleted { round, held, replaced } => Self::Deleted { round, held, replaced },
        }
    }
}
