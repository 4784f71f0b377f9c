//! Messages about values that may still be on their way, and about full send queues. They need cluster version 4.

use super::chain::ChainId;
use super::kind::kinds;
use super::replica::Round;
use crate::types::id::{NodeId, RequestId};
use crate::types::time::{Duration, Instant};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A message about the state of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkMessage {
    /// Asks whether a value has arrived. It is sent once the value has left the send queue, and so follows it.
    Inquire {
        /// The message that has carried the value.
        about: Shipment,
        /// The sender's monotonic clock.
        at: Instant,
    },
    /// Answers that the recipient of an `Inquire` does not hold the value, or has already replied to it.
    Missing {
        /// As in the `Inquire`.
        about: Shipment,
        /// As in the `Inquire`. The answer says nothing about a copy that was sent later.
        at: Instant,
    },
    /// Tells the coordinators of chain writes how long a new message would wait in the sender's queues.
    Queues {
        /// The peers whose queue is long.
        waits: Vec<(NodeId, QueueWait)>,
    },
}

/// Identifies a message that carries a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shipment {
    /// A write to a replica.
    Store(Round),
    /// A forwarded write.
    Forward {
        /// The request that waits for the outcome.
        request: RequestId,
        /// The deduplication ID.
        origin: RequestId,
    },
    /// A write to the head of a chain.
    Order {
        /// The chain.
        of: ChainId,
        /// The deduplication ID.
        request: RequestId,
    },
    /// The updates of a chain.
    Updates {
        /// The chain.
        of: ChainId,
        /// The last one that has left the send queue.
        up_to: u64,
    },
}

/// How long a new message would wait in a send queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueWait {
    /// For a small message, which overtakes the large ones.
    pub small: Duration,
    /// For a large message.
    pub large: Duration,
}

kinds! {
    /// Kinds of [`LinkMessage`].
    LinkKind of LinkMessage
    224 Inquire "Inquire" Data,
    225 Missing "Missing" Data,
    226 Queues "Queues" Control background,
}
