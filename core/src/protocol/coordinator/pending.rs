//! The state of one request in flight: its operation and its current phase.

use super::removal_votes::Removal;
use crate::cluster::Scaling;
use crate::cluster::quorum::{Tally, TargetSet};
use crate::io::input::Lifetime;
use crate::io::message::{QueryDetail, Round, TimestampRule};
use crate::types::fingerprint::content_hash;
use crate::types::id::{Boot, CallId, Epoch, GroupId, Incarnation, Key, NodeId, OperationId, PartitionId, RequestId};
use crate::types::keyspace::{Need, Versions};
use crate::types::time::{Duration, Instant};
use crate::types::version::{ClockAhead, Content, Hlc, Record, Summary, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The recipient of a request's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Caller {
    /// A client of this node.
    Client(CallId),
    /// A node that forwarded the write, with its id for that write.
    Node { node: NodeId, origin: RequestId },
}

/// The boot of the replica that coordinates a forwarded write, and the id under which it knows the write.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Delegate {
    pub(super) replica: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) boot: Boot,
    pub(super) origin: RequestId,
}

/// One request in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PendingRequest {
    pub(super) request: RequestId,
    /// The callers waiting for the response. Empty once it is sent; more than one if retries have joined.
    pub(super) callers: SmallVec<Caller, 1>,
    pub(super) id: Option<OperationId>,
    pub(super) key: Key,
    pub(super) group: GroupId,
    pub(super) partition: PartitionId,
    /// The partition's epoch when the current phase started.
    pub(super) epoch: Epoch,
    /// The responses that the request needs.
    pub(super) need: Need,
    pub(super) scaling: Scaling,
    /// Whether fallback replicas may be used.
    pub(super) is_sloppy: bool,
    /// Number of replicas that fallbacks substituted for in the first phase.
    pub(super) hints: u8,
    pub(super) deadline: Instant,
    pub(super) kind: RequestKind,
    pub(super) phase: Phase,
    /// The number of the current phase, counted from 1 and including restarts. Responses carry it.
    pub(super) phase_number: u32,
    /// The record to store, while a query verifies its old values; see `old_values`.
    pub(super) unverified: Option<Box<Record>>,
    /// Whether a resend interval has passed without an answer, in any phase.
    pub(super) was_resent: bool,
    /// When the current phase began, or its value was last sent to a node that lacked it.
    pub(super) sent_at: Instant,
}

/// The operation that a request performs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "a box would cost each write an allocation")]
pub(super) enum RequestKind {
    Get {
        blocking_repair: bool,
        /// The reader's causal context, which the result must cover.
        client_context: Option<Box<Summary>>,
        /// Whether a quorum has responded without covering that context.
        is_behind: bool,
        /// Whether to return only the newest sibling; see `Command::Get`.
        newest_only: bool,
        /// Whether the read needs one response and the local replica has failed to give it.
        has_local_failed: bool,
        /// Whether the read must use the local replica only.
        is_local_only: bool,
    },
    /// Changes the TTL of the current value.
    Expire {
        after: Option<Duration>,
    },
    Write(Write),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Write {
    pub(super) content: Content,
    /// The value's TTL. An inherited one is resolved before the version is chosen.
    pub(super) lifetime: Lifetime,
    /// Whether that TTL is inherited.
    pub(super) keeps_ttl: bool,
    /// The writer's causal context, and for an `lww` key any newer version that a replica has reported since. A new
    /// version is above it.
    pub(super) seen: Summary,
    /// The source of the write's version.
    pub(super) versions: Versions,
    pub(super) timestamp_rule: TimestampRule,
    /// Replicas that declined to coordinate the write.
    pub(super) declined_by: Vec<NodeId>,
    /// Versions above this are too far ahead of the local wall clock to be contemporary with the write. `None` if
    /// versions are not ordered by a clock.
    pub(super) future_bound: Option<Hlc>,
    /// The version of an earlier attempt, which may have taken effect. A query must confirm it before it is reused if,
    /// for example, it is above `future_bound`.
    pub(super) presented: Option<Version>,
    /// Whether the client's context contains a future version.
    pub(super) has_future_context: bool,
    /// Whether a quorum has reported its versions, in a query or in a first store phase.
    pub(super) has_queried: bool,
    /// Set if a replica holds a version above `future_bound`, or one that hides a retry.
    pub(super) superseded: Option<ClockAhead>,
    /// In a `siblings` keyspace, the write's version once its dot is assigned, and the writer's resulting context.
    pub(super) assigned: Option<Box<(Version, Summary)>>,
    pub(super) purpose: Purpose,
    /// Whether `presented` is known to be above every write that was acknowledged before the first attempt.
    pub(super) is_version_final: bool,
    /// The version of a store phase that has ended without an answer to the client. It may take effect.
    pub(super) sent: Option<Version>,
}

/// The command behind a write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Purpose {
    /// A put or a delete.
    Plain,
    /// `Command::PutAt`, with its version.
    PutAt(Box<Version>),
    /// `Command::Remove`.
    Removal(Box<Removal>),
}

/// The current phase of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Phase {
    /// Waiting for a trusted wall clock, the end of the restart hold, or a removal's turn.
    AwaitTimestamp { floor: Version },
    /// Local storage is recording the put as an event of the key. No other node knows of it, and it cannot be
    /// cancelled.
    AssignDot,
    /// A delegate is coordinating the write.
    Forwarded(Delegate),
    /// Querying the replicas.
    Query(Query),
    /// Storing a record on the replicas. `write_back` is set for a read's blocking repair.
    Store { tally: Tally, record: Record, write_back: bool },
    /// An answered read, waiting for late responses that reveal lagging replicas. It ends when all replicas have
    /// responded.
    AwaitLateReads { read: Record, tally: Tally },
    /// An answered write, waiting for late acks. A replica that does not ack in time has missed it.
    AwaitLateAcks { sent: Summary, tally: Tally },
    /// Waiting for a timestamp lease. `earliest` is the timestamp that the write would have had
    /// without the wait. From `forward_at` on, a replica is asked to take over.
    AwaitLease { floor: Version, earliest: Hlc, forward_at: Instant },
    /// The request is over, and loses its slot when the current handler returns.
    Finished,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) tally: Tally,
    pub(super) wanted: QueryDetail,
    /// The one replica asked for the full record; the others return summaries. If `None`, all return what `wanted`
    /// says.
    pub(super) value_source: Option<NodeId>,
    /// A second replica asked for the record, because the first one is late.
    pub(super) hedge_target: Option<NodeId>,
    /// The time at which the query was sent.
    pub(super) sent_at: Instant,
    /// The join of all reported summaries.
    pub(super) seen: Summary,
    /// The join of all returned records. `None` if there are none, or only summaries were requested.
    pub(super) record: Option<Record>,
    /// The summary that each responding replica reported.
    pub(super) reported: SmallVec<(NodeId, Summary), 2>,
    /// The values that replicas have returned. Kept only if the request has, or may get, values from another source.
    pub(super) from_replicas: Vec<Version>,
    /// The targets that have not been asked yet; see `partial_reads`.
    pub(super) spares: TargetSet,
    pub(super) has_asked_spares: bool,
}

impl PendingRequest {
    /// Returns the nodes whose response is outstanding.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = NodeId> + '_ {
        let (tally, delegate) = match &self.phase {
            Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. } => (Some(tally), None),
            Phase::Forwarded(delegate) => (None, Some(delegate.replica)),
            _ => (None, None),
        };
        tally.into_iter().flat_map(Tally::unanswered).map(|target| target.node).chain(delegate)
    }

    /// Returns the tag that responses to the current phase carry.
    pub(super) fn round(&self) -> Round {
        Round { request: self.request, phase: self.phase_number, epoch: self.epoch }
    }

    /// Returns whether the client has been answered.
    pub(super) fn is_answered(&self) -> bool {
        matches!(self.phase, Phase::AwaitLateReads { .. } | Phase::AwaitLateAcks { .. })
    }

    pub(super) fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Finished)
    }

    /// Returns whether another node forwarded this request.
    pub(super) fn is_forwarded(&self) -> bool {
        self.callers.iter().any(|call| matches!(call, Caller::Node { .. }))
    }

    /// Returns the size of an unanswered write in bytes, or 0 for other requests.
    pub(super) fn write_bytes(&self) -> usize {
        self.kind.content().filter(|_| !self.is_answered()).map_or(0, |content| self.key.bytes().len() + content.len())
    }
}

impl RequestKind {
    pub(super) fn content(&self) -> Option<&Content> {
        match self {
            Self::Get { .. } | Self::Expire { .. } => None,
            Self::Write(write) => Some(&write.content),
        }
    }

    /// Returns the hash by which a write's retry is recognized.
    pub(super) fn write_hash(&self) -> u64 {
        match self {
            Self::Write(Write { content: Content::Value(value), lifetime, .. }) => write_hash(Some(value), *lifetime),
            Self::Get { .. } | Self::Expire { .. } | Self::Write(_) => write_hash(None, Lifetime::Forever),
        }
    }

    /// Returns a stored write's version and the writer's resulting context. `sent` summarizes the record sent to the
    /// replicas.
    pub(super) fn stored_version(&self, sent: Summary) -> (Version, Summary) {
        match self {
            Self::Write(Write { assigned: Some(assigned), .. }) => (**assigned).clone(),
            Self::Get { .. } | Self::Expire { .. } | Self::Write(_) => (sent.newest(), sent),
        }
    }

    /// Returns whether this is a read of the newest sibling only.
    pub(super) fn is_newest_only(&self) -> bool {
        matches!(self, Self::Get { newest_only: true, .. })
    }

    /// Returns whether this is an `lww` write whose version may be below that of a write acknowledged before it.
    pub(super) fn may_be_hidden(&self) -> bool {
        matches!(
            self,
            Self::Write(Write { versions: Versions::Clock, has_queried: false, is_version_final: false, .. })
        )
    }

    pub(super) fn superseded(&self) -> Option<ClockAhead> {
        match self {
            Self::Get { .. } | Self::Expire { .. } => None,
            Self::Write(write) => write.superseded,
        }
    }
}

/// Returns the hash that a retry must match: of a put of `value`, or of a delete if there is none. The length of a TTL
/// is left out, because a host computes it anew from an absolute time.
pub(super) fn write_hash(value: Option<&[u8]>, lifetime: Lifetime) -> u64 {
    content_hash(value, lifetime != Lifetime::Forever)
}
