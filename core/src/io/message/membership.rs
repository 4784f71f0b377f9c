//! Messages of SWIM failure detection.

use super::kind::kinds;
use crate::types::id::NodeId;
use crate::types::member_state::Rumour;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A SWIM message.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Ping` | prober or relay | target | the target is next in the round, or an indirect probe was requested |
/// | `Ack` | target | sender of `Ping` | in reply to `Ping`; a relay forwards it to the prober |
/// | `PingFor` | prober | a few relays | the target has not answered |
/// | `Asking` | relay | prober | the relay is sending the ping |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipMessage {
    /// Probes the recipient.
    Ping {
        /// The prober's sequence number.
        number: u64,
        /// Piggybacked rumours about other members and about the recipient.
        rumours: Vec<Rumour>,
    },
    /// Answers a probe, directly or through a relay.
    Ack {
        /// The sequence number of the probe.
        number: u64,
        /// Piggybacked rumours.
        rumours: Vec<Rumour>,
    },
    /// Requests an indirect probe (SWIM's `ping-req`).
    PingFor {
        /// The prober's sequence number.
        number: u64,
        /// The target to probe.
        node: NodeId,
    },
    /// Confirms that the relay is probing the target.
    Asking {
        /// The sequence number of the probe.
        number: u64,
    },
}

kinds! {
    /// Kinds of [`MembershipMessage`].
    MembershipKind of MembershipMessage
    128 Ping "Ping" Control background,
    129 Ack "Ack" Control background,
    130 PingFor "PingFor" Control background,
    131 Asking "Asking" Control background,
}
