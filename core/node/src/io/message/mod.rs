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
mod forward;
mod hint;
mod identity;
mod kind;
mod membership;
mod repair;
mod replica;
mod tunnel;

pub use chain::{ChainAnswer, ChainId, ChainKind, ChainMessage, JoinBase, ObservedValue};
pub use config_log::{ConfigLogKind, ConfigLogMessage};
pub use configuration::{ConfigurationKind, ConfigurationMessage};
pub use forward::{ForwardKind, ForwardMessage, ForwardOutcome};
pub use hint::{HintKind, HintMessage};
pub use identity::{IdentityKind, IdentityMessage, IdentityRefusal};
pub use kind::Class;
pub use membership::{MembershipKind, MembershipMessage};
pub use repair::{PartitionAtEpoch, RepairKind, RepairMessage, Root};
pub use replica::{
    Found, QueryDetail, ReplicaKind, ReplicaRefusal, ReplicaReply, ReplicaReplyKind, ReplicaRequest, Round, Route,
    TimestampRule,
};
pub(crate) use tunnel::Tunnel;

use crate::types::id::{Boot, Epoch, Incarnation, LogPosition};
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
    /// The sender's durable log position. It is advertised only by a full member, because earlier writes acknowledge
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
}
