//! The released notices.

use super::mirror::mirror;
use crate::io::effect::{
    self as new, ClockNotice, ConfigLogNotice, ConfigurationNotice, IdentityNotice, MembershipNotice, PhaseKind,
    RepairNotice,
};
use crate::io::message::ChainId;
use crate::types::id::{CallId, Key, NodeId, RequestId};
use crate::types::version::{Summary, Version};
use alloc::borrow::Cow;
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
    Mark(Cow<'static, str>),
}

mirror! {
    enum Notice = new::Notice {
        Identity(inner),
        Coordinator(inner),
        Configuration(inner),
        Clock(inner),
        Hints(inner),
        Repair(inner),
        ConfigLog(inner),
        Membership(inner),
        Chain(inner),
        ClockRefused { peer, by_micros },
        Mark(name) => CoveragePoint(name),
    }
}

/// Events of chain replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainNotice {
    /// A client call was accepted.
    Begun {
        /// The call.
        call: CallId,
        /// The id by which all chain members know the request.
        once: RequestId,
    },
    /// The head assigned a request its sequence number.
    Ordered {
        /// The request.
        once: RequestId,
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

mirror! {
    enum ChainNotice = new::ChainNotice {
        Begun { call, once } => Begun { call, request_id: once },
        Ordered { once, key, version, is_met } => Ordered { request_id: once, key, version, is_met },
        Committed { of, up_to },
        AnsweredAlone { of },
    }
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
        once: RequestId,
    },
    /// A write forwarded by another node was accepted as a local request.
    TakenOver {
        /// The forwarding node's id for the write.
        once: RequestId,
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
    /// A chosen version will never be used: the replica that was to assign the write's dot has definitely rejected it.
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
        homes: Vec<NodeId>,
    },
    /// A read sent its result to a lagging replica without waiting for an ack.
    RepairedInBackground,
}

mirror! {
    enum CoordinatorNotice = new::CoordinatorNotice {
        Begun { call, request },
        Joined { call, request },
        Forwarded { request, once } => Forwarded { request, request_id: once },
        TakenOver { once, request } => TakenOver { request_id: once, request },
        Chosen { request, key, version },
        Withdrawn { request, version },
        PhaseDone { request, key, phase, summary, homes } => PhaseDone { request, key, phase, summary, replicas: homes },
        RepairedInBackground,
    }
}

/// Hinted handoff events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HintNotice {
    /// A hint was recorded here for a replica that missed a write.
    Kept {
        /// The target replica.
        home: NodeId,
    },
    /// Key-only hints are no longer recorded for a replica and partition. When the replica returns, anti-entropy finds
    /// what it lacks, or it is sent the whole partition.
    Everything {
        /// The target replica.
        home: NodeId,
        /// True if the replica was down for too long; false if the hints had no space left.
        is_late: bool,
    },
    /// A replica has durably stored a write that it had missed.
    Taken {
        /// The target replica.
        home: NodeId,
    },
    /// No hints are left for a replica.
    Drained {
        /// The target replica.
        home: NodeId,
    },
}

mirror! {
    enum HintNotice = new::HintNotice {
        Kept { home } => Kept { replica: home },
        Everything { home, is_late } => Everything { replica: home, is_late },
        Taken { home } => Taken { replica: home },
        Drained { home } => Drained { replica: home },
    }
}

macro_rules! notice_from {
    ($($variant:ident($inner:ty),)*) => {$(
        impl From<$inner> for Notice {
            fn from(notice: $inner) -> Self {
                Self::$variant(notice)
            }
        }
    )*};
}

notice_from! {
    Identity(IdentityNotice),
    Coordinator(CoordinatorNotice),
    Configuration(ConfigurationNotice),
    Clock(ClockNotice),
    Hints(HintNotice),
    Repair(RepairNotice),
    ConfigLog(ConfigLogNotice),
    Membership(MembershipNotice),
    Chain(ChainNotice),
}
