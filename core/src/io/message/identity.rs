//! Messages of the identity handshake and of admission to the cluster.

use super::kind::kinds;
use crate::types::id::{Boot, Incarnation, LogPosition};
use serde::{Deserialize, Serialize};

/// An identity message.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Introduce` | starting node | every member | its boot counter is durable; retried until accepted |
/// | `Known` | member | starting node | it accepts the incarnation and boot, and has stored the incarnation durably |
/// | `Refused` | member | starting node | the identity conflicts with its records, so the node must be fenced |
/// | `AskIn` | joining node | every member | its incarnation is durable; retried until a committed change admits it |
/// | `Stranger` | member | sender of a message | the message came from a boot that was never introduced |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityMessage {
    /// Introduces a new boot. The incarnation and boot are in the message's `Sender`.
    Introduce {
        /// A random number chosen at each boot, to distinguish two processes with the same identity.
        nonce: u64,
        /// Identifies the disk's history since a boot on it last served. A node that starts from a rejected disk is
        /// therefore rejected too.
        lineage: u64,
        /// The log position at which that lineage began. Later writes by boots that never served do not count. A
        /// position lower than a peer has seen means that state was lost.
        recovered: LogPosition,
        /// Hash of the bootstrap configuration. Its members and keyspaces must be equal on all nodes.
        bootstrap: u64,
    },
    /// Accepts an introduction.
    Known {
        /// The accepted boot.
        boot: Boot,
        /// The nonce of its introduction.
        nonce: u64,
    },
    /// Rejects an introduction. The recipient must fence itself.
    Refused {
        /// The rejected boot.
        boot: Boot,
        /// The nonce of its introduction, so that a rejection of another boot can be ignored.
        nonce: u64,
        /// The reason.
        reason: IdentityRefusal,
    },
    /// Requests admission to the cluster. The requesting incarnation is in the message's `Sender`.
    AskIn {
        /// Hash of the bootstrap configuration of the cluster to join.
        bootstrap: u64,
    },
    /// Reports that the recipient's boot is unknown and must introduce itself. The message that caused this was
    /// dropped.
    Stranger {
        /// The boot that sent the dropped message.
        boot: Boot,
    },
}

kinds! {
    /// Kinds of [`IdentityMessage`].
    IdentityKind of IdentityMessage
    16 Introduce "Introduce" Control,
    17 Known "Known" Control,
    18 Refused "Refused" Control,
    19 Stranger "Stranger" Control,
    20 AskIn "AskIn" Control background,
}

/// The reason a node's introduction is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityRefusal {
    /// The member is known under another incarnation: this one was bootstrapped again after its disk was lost.
    OtherIncarnation {
        /// The known incarnation.
        known: Incarnation,
    },
    /// Two boots claim the same number: the data directory was copied, or restored from an old backup.
    SeenTwice,
    /// The node recovered less of its log than it had advertised as durable, so acknowledged state is lost.
    StateLost {
        /// The position that it had advertised as durable.
        heard: LogPosition,
    },
    /// The node's bootstrap configuration has different members or keyspaces.
    #[serde(rename = "OtherFounding")]
    OtherBootstrap,
}
