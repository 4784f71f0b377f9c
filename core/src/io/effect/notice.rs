//! Notices: typed events that a node emits for logs, metrics and oracles. The node's behaviour never depends on them.

use crate::cluster::ChangeError;
use crate::io::message::{ChainId, IdentityRefusal};
use crate::types::coverage::CoveragePoint;
use crate::types::id::{CallId, EntryId, Epoch, GroupId, Incarnation, Key, NodeId, PartitionId, RequestId, Term};
use crate::types::version::{Summary, Version};
use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// An event, grouped by the protocol that emits it. It is typed so that logs, metrics and oracles need not parse text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// This node's membership status, and its acceptance of peers.
    Identity(IdentityNotice),
    /// The progress of client requests.
    Coordinator(CoordinatorNotice),
    /// Changes to the cluster metadata.
    Configuration(ConfigurationNotice),
    /// Clock skew and wall-clock trust.
    Clock(ClockNotice),
    /// Hinted handoff.
    Hints(HintNotice),
    /// Anti-entropy results.
    Repair(RepairNotice),
    /// Raft leadership.
    ConfigLog(ConfigLogNotice),
    /// Failure detection.
    Membership(MembershipNotice),
    /// The progress of chain requests.
    Chain(ChainNotice),
    /// A peer's clock reading or timestamp was too far ahead and was rejected.
    ClockRefused {
        /// The peer.
        peer: NodeId,
        /// How far ahead it was, in microseconds.
        by_micros: u64,
    },
    /// A coverage point was reached. For coverage reports only; no code may act on its name.
    CoveragePoint(Cow<'static, str>),
}

/// Events of the identity protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityNotice {
    /// All members know this node; it serves requests and counts toward quorums.
    Ready,
    /// This node is fenced and serves no requests.
    Blank(FenceReason),
    /// A node that is not a member requests admission. It is admitted by committing a configuration change.
    AsksIn {
        /// The node.
        node: NodeId,
        /// The incarnation that requests admission.
        incarnation: Incarnation,
    },
    /// A peer was rejected.
    PeerRefused {
        /// The peer.
        peer: NodeId,
        /// The reason.
        reason: IdentityRefusal,
    },
}

/// Events of chain replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainNotice {
    /// A client call was accepted.
    Begun {
        /// The call.
        call: CallId,
        /// The id by which all chain members know the request.
        request_id: RequestId,
    },
    /// The head assigned a request its sequence number.
    Ordered {
        /// The request.
        request_id: RequestId,
        /// The key.
        key: Key,
        /// The version of the request's update.
        version: Version,
        /// Whether the condition held, so that the update changes the key.
        is_met: bool,
    },
    /// The tail committed all updates up to a sequence number.
    Committed {
        /// The chain.
        of: ChainId,
        /// The last committed sequence number.
        up_to: u64,
    },
    /// A member served a read locally, without a confirmation round.
    AnsweredAlone {
        /// The chain.
        of: ChainId,
    },
}

/// Clock events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockNotice {
    /// A reading of a peer's wall clock arrived.
    Offset {
        /// The peer.
        peer: NodeId,
        /// How far the peer's wall clock is ahead of the local one, in microseconds.
        ahead_micros: i64,
    },
    /// The local wall clock gained or lost trust. An untrusted clock timestamps no new writes.
    Trust {
        /// Whether it is trusted now.
        is_trusted: bool,
        /// How far it is ahead of the peers' median, in microseconds. `None` if that is unknown or the clock is
        /// trusted.
        ahead_micros: Option<i64>,
    },
    /// The HLC has run ahead of the trusted wall clock, and will be set back once the lowered bound is durable.
    SetBack {
        /// How far it is ahead, in microseconds.
        by_micros: u64,
    },
}

/// Events about the cluster metadata that this node has made durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigurationNotice {
    /// This node has switched to a new epoch. The epoch is durable here, and every storage operation issued before it
    /// has completed.
    Configured {
        /// The last applied epoch.
        epoch: Epoch,
    },
    /// This node has switched one partition to a newer epoch, learned from a peer.
    Learned {
        /// The partition's placement group.
        group: GroupId,
        /// The partition.
        partition: PartitionId,
        /// The partition's new epoch.
        epoch: Epoch,
    },
    /// A member joined, rejoined with a new incarnation, or left. The host keeps connections to the members that are
    /// present.
    Member {
        /// The node.
        node: NodeId,
        /// The member's peer address, in the host's format. Empty if the host's configuration supplies it.
        address: String,
        /// Whether it is now a member.
        present: bool,
    },
    /// A change was rejected because earlier ones are missing. The host must resume from `wanted`.
    Gap {
        /// The next expected epoch.
        wanted: Epoch,
    },
    /// A committed change is invalid in the current state. It counts as applied and changed nothing.
    Unfit {
        /// The change's epoch.
        epoch: Epoch,
        /// The reason.
        error: ChangeError,
    },
}

/// Coordinator events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinatorNotice {
    /// A client call was accepted as a new request.
    Begun {
        /// The call.
        call: CallId,
        /// The id of the new request.
        request: RequestId,
    },
    /// A call is a retry of a request that is still in flight, and will get the same response.
    Joined {
        /// The call.
        call: CallId,
        /// The request that it joined.
        request: RequestId,
    },
    /// A write was forwarded to another node to coordinate.
    Forwarded {
        /// The request.
        request: RequestId,
        /// The id under which the other node knows the write.
        request_id: RequestId,
    },
    /// A write forwarded by another node was accepted as a local request.
    TakenOver {
        /// The forwarding node's id for the write.
        request_id: RequestId,
        /// The id of the local request.
        request: RequestId,
    },
    /// A version was chosen for a write.
    Chosen {
        /// The request.
        request: RequestId,
        /// The key.
        key: Key,
        /// The version.
        version: Version,
    },
    /// A chosen version will never be used: it was sent nowhere, or the replica that was to assign its dot has rejected it.
    Withdrawn {
        /// The request.
        request: RequestId,
        /// The version.
        version: Version,
    },
    /// A phase reached its quorum.
    PhaseDone {
        /// The request.
        request: RequestId,
        /// The key.
        key: Key,
        /// The kind of phase.
        phase: PhaseKind,
        /// The summary of the records found (query) or sent (store).
        summary: Summary,
        /// The replicas that acked.
        replicas: Vec<NodeId>,
    },
    /// A read sent its result to a lagging replica without waiting for an ack.
    RepairedInBackground,
}

/// Hinted handoff events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HintNotice {
    /// A hint was recorded here for a replica that missed a write.
    Kept {
        /// The target replica.
        replica: NodeId,
    },
    /// Key-only hints are no longer recorded for a replica and partition. When the replica returns, anti-entropy finds
    /// what it lacks, or it is sent the whole partition.
    Everything {
        /// The target replica.
        replica: NodeId,
        /// True if the replica was down for too long; false if the hints had no space left.
        is_late: bool,
    },
    /// A replica has durably stored a write that it had missed.
    Taken {
        /// The target replica.
        replica: NodeId,
    },
    /// No hints are left for a replica.
    Drained {
        /// The target replica.
        replica: NodeId,
    },
}

/// Anti-entropy events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairNotice {
    /// This node and a peer have equal data in all partitions that they share.
    Equal {
        /// The peer.
        with: NodeId,
    },
    /// This node and a peer differ. Each will be sent what it lacks.
    Differed {
        /// The peer.
        with: NodeId,
        /// Number of times that one of the two was found to lack part of a key's record.
        keys: u64,
    },
}

/// Failure detector events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipNotice {
    /// A node failed to respond, and may still refute the suspicion.
    Suspected {
        /// The node.
        node: NodeId,
    },
    /// A suspected node did not refute in time.
    Down {
        /// The node.
        node: NodeId,
    },
    /// A node is alive again.
    Alive {
        /// The node.
        node: NodeId,
    },
}

impl Notice {
    /// Returns whether this reports that `point` was reached.
    pub fn is_coverage_point(&self, point: CoveragePoint) -> bool {
        matches!(self, Self::CoveragePoint(name) if name == point.name)
    }
}

impl MembershipNotice {
    /// Returns the node that the event is about.
    pub fn node(self) -> NodeId {
        let (Self::Suspected { node } | Self::Down { node } | Self::Alive { node }) = self;
        node
    }
}

impl From<MembershipNotice> for Notice {
    fn from(notice: MembershipNotice) -> Self {
        Self::Membership(notice)
    }
}
/// Raft events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigLogNotice {
    /// This node became leader.
    Leads {
        /// Its term. No other node is leader in the same term.
        term: Term,
        /// Its last log entry at that time.
        last: EntryId,
    },
}

impl From<ConfigLogNotice> for Notice {
    fn from(notice: ConfigLogNotice) -> Self {
        Self::ConfigLog(notice)
    }
}
impl From<ChainNotice> for Notice {
    fn from(notice: ChainNotice) -> Self {
        Self::Chain(notice)
    }
}
impl From<RepairNotice> for Notice {
    fn from(notice: RepairNotice) -> Self {
        Self::Repair(notice)
    }
}
impl From<HintNotice> for Notice {
    fn from(notice: HintNotice) -> Self {
        Self::Hints(notice)
    }
}
impl From<IdentityNotice> for Notice {
    fn from(notice: IdentityNotice) -> Self {
        Self::Identity(notice)
    }
}
impl From<ClockNotice> for Notice {
    fn from(notice: ClockNotice) -> Self {
        Self::Clock(notice)
    }
}
impl From<ConfigurationNotice> for Notice {
    fn from(notice: ConfigurationNotice) -> Self {
        Self::Configuration(notice)
    }
}
impl From<CoordinatorNotice> for Notice {
    fn from(notice: CoordinatorNotice) -> Self {
        Self::Coordinator(notice)
    }
}

/// The kind of a coordinator phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PhaseKind {
    /// Querying the replicas.
    Query,
    /// Storing a new version.
    Store,
    /// Writing back a read's result.
    WriteBack,
}

/// The reason why a node is fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceReason {
    /// Its disk holds no identity.
    NoIdentity,
    /// A peer rejected it.
    Refused {
        /// The peer.
        by: NodeId,
        /// The reason.
        reason: IdentityRefusal,
    },
    /// It was removed from the cluster, and other nodes hold its data.
    Removed,
    /// Its incarnation has ended: it was replaced, it holds changes that a forced recovery has given up, or an
    /// earlier boot was found to lack updates.
    Replaced,
    /// It lacks an update that one of its chains has committed, so its disk has lost acknowledged data.
    LacksUpdates {
        /// The member that knows of the commit.
        witness: NodeId,
    },
}
