//! Messages between a coordinator and the replicas of a key.

use super::hint_targets::HintTargets;
use super::kind::kinds;
use crate::cluster::PartitionConfig;
use crate::types::id::{Epoch, Key, NodeId, RequestId};
use crate::types::time::Duration;
use crate::types::version::{Record, Summary};
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A request from a coordinator to a replica.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Query` | coordinator | each replica | a read begins, or a register write queries the highest tag |
/// | `Store` | coordinator | each replica | a write has its version, or a read writes back to a stale replica |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// Reads the replica's record for a key.
    Query {
        /// The request phase that this belongs to.
        round: Round,
        /// The time remaining until the request's deadline. A later reply is not awaited.
        within: Duration,
        /// The key.
        key: Key,
        /// Whether to return the whole record or only its summary.
        wanted: QueryDetail,
        /// Whether the recipient is a fallback replica, which must read from the hints that it holds.
        of_hints: bool,
    },
    /// Merges a record into the replica, which replies once it is durable.
    Store {
        /// The request phase that this belongs to.
        round: Round,
        /// The time remaining until the request's deadline. The write is applied even after it, because other replicas
        /// may already have it.
        within: Duration,
        /// The key.
        key: Key,
        /// The record to merge.
        record: Record,
        /// Whether the record's timestamp must be checked against the replica's wall clock.
        stamp: TimestampRule,
        /// Empty if the recipient is a replica. Otherwise the recipient is a fallback replica, and holds the record as
        /// a hint until these replicas have it.
        keep_for: HintTargets,
        /// How the record is routed.
        route: Route,
    },
}

kinds! {
    /// Kinds of [`ReplicaRequest`].
    ReplicaKind of ReplicaRequest
    32 Query "Query" Data,
    33 Store "Store" Data,
}

/// Identifies one phase of a request and the epoch in which that phase began. A reply counts only for exactly the round
/// that it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The request that this belongs to.
    pub request: RequestId,
    /// The phase, counted from 1. Phase 0 means that no reply is wanted.
    pub phase: u32,
    /// The partition epoch in which the replica set and quorum size were determined.
    pub epoch: Epoch,
}

impl ReplicaRequest {
    /// Returns the round that the request belongs to.
    pub fn round(&self) -> Round {
        let (Self::Query { round, .. } | Self::Store { round, .. }) = self;
        *round
    }

    /// Returns the key.
    pub fn key(&self) -> &Key {
        let (Self::Query { key, .. } | Self::Store { key, .. }) = self;
        key
    }

    /// Returns whether the request is addressed to a fallback replica.
    pub fn is_hint(&self) -> bool {
        match self {
            Self::Query { of_hints, .. } => *of_hints,
            Self::Store { keep_for, .. } => !keep_for.is_empty(),
        }
    }

    /// Returns the time remaining until the request's deadline.
    pub fn within(&self) -> Duration {
        let (Self::Query { within, .. } | Self::Store { within, .. }) = self;
        *within
    }
}

impl ReplicaReply {
    /// Returns the round that this reply answers.
    pub fn round(&self) -> Round {
        let (Self::Found { round, .. }
        | Self::Stored { round, .. }
        | Self::Refused { round, .. }
        | Self::Deleted { round, .. }) = self;
        *round
    }
}

/// How a record reaches a replica. It is sent to each remote region only once, however many replicas are there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Route {
    /// Directly from the coordinator or from a hint holder.
    #[default]
    Direct,
    /// Directly, and the recipient must forward it to these replicas.
    HandOn(Vec<NodeId>),
    /// Forwarded by another replica. The reply goes to the original sender.
    HandedOn {
        /// The original sender.
        coordinator: NodeId,
    },
}

/// How much of a record a query returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryDetail {
    /// The whole record, with its values.
    Record,
    /// Only the version summary, without the values.
    Summary,
    /// The record, whose values may be empty. Earlier releases return it whole.
    Metadata,
}

/// Whether a replica checks a version's timestamp against its own wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimestampRule {
    /// A new last-writer-wins write. A timestamp too far in the future is rejected.
    Fresh,
    /// A version that already exists, the successor of one that a quorum reported, or a register tag. It is always
    /// accepted.
    Existing,
}

/// A reply from a replica to a coordinator.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Found` | replica | coordinator | it has read its durable record |
/// | `Stored` | replica | coordinator | the record sent, possibly merged with more, is durable |
/// | `Refused` | replica | coordinator | it rejects the request or cannot execute it |
/// | `Deleted` | replica | coordinator | in place of `Stored`, a deletion has replaced an older record |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaReply {
    /// The replica's durable state for the key.
    Found {
        /// The request phase that this belongs to.
        round: Round,
        /// The record or its summary.
        found: Found,
    },
    /// Acknowledges that the record is durable.
    Stored {
        /// The request phase that this belongs to.
        round: Round,
        /// A summary of the replica's record after the merge. It covers the record that was sent.
        held: Summary,
    },
    /// Rejects the request.
    Refused {
        /// The request that this belongs to.
        round: Round,
        /// The reason.
        refusal: ReplicaRefusal,
    },
    /// Like `Stored`, for a record without a value. It needs cluster version 4.
    Deleted {
        /// The request phase that this belongs to.
        round: Round,
        /// As in `Stored`.
        held: Summary,
        /// The replica's record before the deletion first arrived.
        replaced: Box<Replaced>,
    },
}

/// The record that a deletion has met on a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    /// Its summary, or [`Summary::ABSENT`] if there was none.
    pub summary: Summary,
    /// Whether it was a single value, expired or not. False for siblings.
    pub is_value: bool,
}

kinds! {
    /// Kinds of [`ReplicaReply`].
    ReplicaReplyKind of ReplicaReply
    48 Found "Found" Data,
    49 Stored "Stored" Data,
    50 Refused "Refusal" Data,
    53 Deleted "Deleted" Data,
}

/// A replica's state for a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// The version summary, or [`Summary::ABSENT`] if the key does not exist.
    Summary(Summary),
    /// The whole record, if it was requested and exists.
    Record(Record),
}

impl Found {
    /// Returns the version summary.
    pub fn summary(&self) -> Summary {
        match self {
            Self::Summary(summary) => summary.clone(),
            Self::Record(record) => record.summary(),
        }
    }
}

/// The reason a replica rejects a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRefusal {
    /// The timestamp is too far ahead of the replica's wall clock. This is not final: a duplicate of the message that
    /// arrives late enough would be accepted, so the coordinator must not report the write as failed.
    ClockAhead {
        /// How far ahead the timestamp is, in microseconds.
        by_micros: u64,
    },
    /// The request's epoch is older than the replica's. The coordinator restarts the phase.
    StaleEpoch {
        /// The current partition configuration.
        config: PartitionConfig,
    },
    /// The request's epoch is newer than the replica's. The coordinator must send it the configuration and retry.
    Behind {
        /// The replica's epoch.
        current: Epoch,
    },
    /// The node is not a replica of this key, or the key belongs to none of its keyspaces.
    NotAReplica,
    /// The replica's disk is full. It may accept the write later.
    DiskFull,
    /// The replica's storage failed or detected corruption.
    StorageFailed,
}
