//! Replies of a restarted replica that only its own region has confirmed.

use super::kind::kinds;
use super::replica::{Found, ReplicaReply, Round};
use crate::types::version::Summary;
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
}

kinds! {
    /// Kinds of [`RegionalReply`].
    RegionalReplyKind of RegionalReply
    51 Found "RegionalFound" Data,
    52 Stored "RegionalStored" Data,
}

impl From<RegionalReply> for ReplicaReply {
    fn from(reply: RegionalReply) -> Self {
        match reply {
            RegionalReply::Found { round, found } => Self::Found { round, found },
            RegionalReply::Stored { round, held } => Self::Stored { round, held },
        }
    }
}
