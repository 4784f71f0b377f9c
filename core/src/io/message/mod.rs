//! What nodes say to each other: one enum per protocol, below the protocols on purpose.
//!
//! Every message carries who sends it (incarnation, boot and how much of its log is durable), the sender's hybrid
//! clock, and how far it has read the changes of the cluster. How it looks as bytes is the business of [`crate::wire`].
//!
//! One more message is a variant, its row in the table below its enum, and what the compiler then asks for: its bytes
//! in the file of its protocol in [`crate::wire`], and who handles it. One more protocol is a line in [`Body`].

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

pub use chain::{Base, ChainAnswer, ChainId, ChainKind, ChainMessage, There};
pub use config_log::{ConfigLogKind, ConfigLogMessage};
pub use configuration::{ConfigurationKind, ConfigurationMessage};
pub use forward::{ForwardKind, ForwardMessage, ForwardedEnd};
pub use hint::{HintKind, HintMessage};
pub use identity::{IdentityKind, IdentityMessage, IdentityRefusal};
pub use kind::Class;
pub use membership::{MembershipKind, MembershipMessage};
pub use repair::{Compared, RepairKind, RepairMessage, Root};
pub use replica::{
    Found, ReplicaKind, ReplicaRefusal, ReplicaReply, ReplicaReplyKind, ReplicaRequest, Round, Route, StampRule, Wanted,
};

use crate::types::id::{Boot, Epoch, Incarnation, LogPosition};
use crate::types::version::Hlc;
use kind::protocols;
use serde::{Deserialize, Serialize};

/// One message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// Which life of which boot speaks.
    pub sender: Sender,
    /// The sender's hybrid clock when it spoke.
    pub clock: Hlc,
    /// How far the sender has read the changes of the cluster.
    pub epoch: Epoch,
    /// What it says.
    pub body: Body,
}

/// Which life of a node sent a message; the node's number comes with the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The life.
    pub incarnation: Incarnation,
    /// How often that life has started.
    pub boot: Boot,
    /// Up to where its log is durable, as long as it counts; before that it promises nothing. A node that comes back with less
    /// has lost acknowledged state.
    pub position: LogPosition,
}

protocols! {
    /// Who is who: see [`IdentityMessage`].
    Identity(IdentityMessage, IdentityKind),
    /// Who keeps a partition: see [`ConfigurationMessage`].
    Configuration(ConfigurationMessage, ConfigurationKind),
    /// A coordinator asks a home.
    Replica(ReplicaRequest, ReplicaKind),
    /// A home answers a coordinator.
    ReplicaReply(ReplicaReply, ReplicaReplyKind),
    /// A node lets another one coordinate: see [`ForwardMessage`].
    Forward(ForwardMessage, ForwardKind),
    /// What a home has missed is kept for it: see [`HintMessage`].
    Hint(HintMessage, HintKind),
    /// Homes compare what they hold: see [`RepairMessage`].
    Repair(RepairMessage, RepairKind),
    /// Changes of the cluster are decided: see [`ConfigLogMessage`].
    ConfigLog(ConfigLogMessage, ConfigLogKind),
    /// Who is there: see [`MembershipMessage`].
    Membership(MembershipMessage, MembershipKind),
    /// Updates go down a chain: see [`ChainMessage`].
    Chain(ChainMessage, ChainKind),
}
