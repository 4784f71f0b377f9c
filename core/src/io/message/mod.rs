//! Messages between nodes, with one enum per protocol. This module is deliberately below the protocols in the import
//! order.
//!
//! Every message carries the sender's identity (incarnation, boot and durable log position), its hybrid logical clock,
//! and its applied configuration epoch. The `wire` module defines the byte encoding.
//!
//! To add a message, add a variant and a row in the table below its enum. The compiler then asks for its encoding in
//! the protocol's `wire` file and for its handler. To add a protocol, add a line to [`Body`].

mod chain;
mod config_log;
mod configuration;
mod disk;
mod forward;
pub mod gc;
mod hint;
mod hint_targets;
mod identity;
pub(crate) mod kind;
mod link;
mod membership;
mod overlap;
pub mod range_repair;
mod region;
mod repair;
mod replica;
pub mod scan;
pub mod stream;

pub use chain::{ChainAnswer, ChainId, ChainKind, ChainMessage, JoinBase, ObservedValue};
pub use config_log::{ConfigLogKind, ConfigLogMessage};
pub use configuration::{ConfigurationKind, ConfigurationMessage};
pub use disk::{Accusation, DiskHealth, DiskKind, DiskMessage, Slowness};
pub use forward::{ForwardKind, ForwardMessage, ForwardOutcome};
pub use gc::{GcKind, GcMessage};
pub use hint::{HintKind, HintMessage};
pub use hint_targets::HintTargets;
pub use identity::{IdentityKind, IdentityMessage, IdentityRefusal};
pub use kind::Class;
pub use link::{LinkKind, LinkMessage, QueueWait, Shipment};
pub use membership::{MembershipKind, MembershipMessage};
pub use overlap::{LinkId, OverlapKind, OverlapMessage};
pub use range_repair::{RangeRepairKind, RangeRepairMessage};
pub use region::{RegionalReply, RegionalReplyKind};
pub use repair::{PartitionAtEpoch, RepairKind, RepairMessage, Root};
pub use replica::{
    Found, QueryDetail, Replaced, ReplicaKind, ReplicaRefusal, ReplicaReply, ReplicaReplyKind, ReplicaRequest, Round,
    Route, TimestampRule,
};
pub use scan::{ScanKind, ScanMessage};
pub use stream::{StreamKind, StreamMessage};

use crate::cluster::ClusterVersion;
use crate::types::id::{Boot, Epoch, Incarnation, LogPosition};
use crate::types::time::Duration;
use crate::types::version::Hlc;
use kind::protocols;
use serde::{Deserialize, Serialize};

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The sender's incarnation and boot.
    pub sender: Sender,
    /// The sender's hybrid logical clock at the time of sending.
    pub clock: Hlc,
    /// The last configuration epoch that the sender has applied.
    pub epoch: Epoch,
    /// The protocol message.
    pub body: Body,
}

/// The identity of a message's sender. Its node ID is known from the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The number of times that this incarnation has started.
    pub boot: Boot,
    /// The sender's durable log position. It advances only while the node serves, because earlier writes acknowledge
    /// nothing. A node that returns with a lower position has lost acknowledged state.
    pub position: LogPosition,
}

protocols! {
    /// Node identity and admission: see [`IdentityMessage`].
    Identity(IdentityMessage, IdentityKind),
    /// Distribution of partition configurations: see [`ConfigurationMessage`].
    Configuration(ConfigurationMessage, ConfigurationKind),
    /// A request from a coordinator to a replica.
    Replica(ReplicaRequest, ReplicaKind),
    /// A reply from a replica to a coordinator.
    ReplicaReply(ReplicaReply, ReplicaReplyKind),
    /// Forwarding of a write to another coordinator: see [`ForwardMessage`].
    Forward(ForwardMessage, ForwardKind),
    /// Hinted handoff and replica rebuild: see [`HintMessage`].
    Hint(HintMessage, HintKind),
    /// Anti-entropy: see [`RepairMessage`].
    Repair(RepairMessage, RepairKind),
    /// Raft, for the cluster configuration: see [`ConfigLogMessage`].
    ConfigLog(ConfigLogMessage, ConfigLogKind),
    /// SWIM failure detection: see [`MembershipMessage`].
    Membership(MembershipMessage, MembershipKind),
    /// Chain replication: see [`ChainMessage`].
    Chain(ChainMessage, ChainKind),
    /// Quorum scans: see [`ScanMessage`].
    Scan(ScanMessage, ScanKind),
    /// Tombstone GC: see [`GcMessage`].
    Gc(GcMessage, GcKind),
    /// The bulk copy of a partition: see [`StreamMessage`].
    Stream(StreamMessage, StreamKind),
    /// A reply from a replica that serves only its region: see [`RegionalReply`].
    Region(RegionalReply, RegionalReplyKind),
    /// Full and faulty disks: see [`DiskMessage`].
    Disk(DiskMessage, DiskKind),
    /// Overlapped syncs in a chain, and the checks of a restarted member's log: see [`OverlapMessage`].
    Overlap(OverlapMessage, OverlapKind),
    /// Values in transit, and full send queues: see [`LinkMessage`].
    Link(LinkMessage, LinkKind),
    /// The repair of lost rows: see [`RangeRepairMessage`].
    RangeRepair(RangeRepairMessage, RangeRepairKind),
}

impl Body {
    /// Returns the lowest cluster version that understands this message.
    pub fn min_version(&self) -> ClusterVersion {
        match self {
            Self::Link(_)
            | Self::RangeRepair(_)
            | Self::ReplicaReply(ReplicaReply::Deleted { .. })
            | Self::Region(RegionalReply::Deleted { .. })
            | Self::Forward(ForwardMessage::Remove { .. })
            | Self::Forward(ForwardMessage::Ended { end: ForwardOutcome::NothingRemoved { .. }, .. }) => {
                ClusterVersion(4)
            }
            Self::Overlap(message) => message.min_version(),
            Self::Chain(message) => message.min_version(),
            Self::ConfigLog(message) => message.min_version(),
            Self::Identity(_)
            | Self::Configuration(_)
            | Self::Replica(_)
            | Self::ReplicaReply(_)
            | Self::Forward(_)
            | Self::Hint(_)
            | Self::Repair(_)
            | Self::Membership(_)
            | Self::Scan(_)
            | Self::Gc(_)
            | Self::Stream(_)
            | Self::Region(_)
            | Self::Disk(_) => ClusterVersion::OLDEST_SERVED,
        }
    }

    /// Returns how long the sender waits for the answer, if the message belongs to a client's request. A transport should
    /// drop one that it has not begun to send by then.
    #[inline]
    pub fn lifetime(&self) -> Option<Duration> {
        match self {
            Self::Replica(request) => (request.round().phase > 0).then(|| request.within()),
            Self::Chain(ChainMessage::Order { within, .. })
            | Self::Forward(ForwardMessage::Write { within, .. } | ForwardMessage::Remove { within, .. }) => {
                Some(*within)
            }
            _ => None,
        }
    }

    /// Returns a reply as a replica sends it that serves only its region. A refusal counts toward nothing anyway.
    pub(crate) fn regional(reply: ReplicaReply) -> Self {
        match reply {
            ReplicaReply::Found { round, found } => Self::Region(RegionalReply::Found { round, found }),
            ReplicaReply::Stored { round, held } => Self::Region(RegionalReply::Stored { round, held }),
            ReplicaReply::Deleted { round, held, replaced } => {
                Self::Region(RegionalReply::Deleted { round, held, replaced })
            }
            ReplicaReply::Refused { .. } => Self::ReplicaReply(reply),
        }
    }
}
