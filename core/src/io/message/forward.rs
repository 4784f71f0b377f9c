//! The words of a write that one node hands to another, which coordinates it in its place.

use super::kind::kinds;
use crate::types::id::{Boot, Incarnation, Key, RequestId};
use crate::types::keyspace::Need;
use crate::types::time::Duration;
use crate::types::version::{Content, Summary, Version};
use serde::{Deserialize, Serialize};

/// | message | from                               | to                 | when                                          |
/// |---------|------------------------------------|--------------------|-----------------------------------------------|
/// | `Write` | the node that a client talks to    | a home of the key  | it can name no write now; again until answered |
/// | `Ended` | that home                          | whoever forwarded  | it knows what became of the write             |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardMessage {
    /// "Coordinate this for me, once, however often I ask."
    Write {
        /// Which request of the sender waits for the end.
        request: RequestId,
        /// Names the write: the request that was the first to forward it.
        once: RequestId,
        /// The life that is asked, and no other: only that one knows whether it has done it already.
        incarnation: Incarnation,
        /// The boot of that life.
        boot: Boot,
        /// How much time is left.
        within: Duration,
        /// Which key.
        key: Key,
        /// What to write.
        content: Content,
        /// How long its value lasts; for ever if absent.
        lasts: Option<Duration>,
        /// What the writer had seen: the write is above it.
        seen: Summary,
        /// On which homes it must be durable.
        need: Need,
        /// Others may stand in for them.
        is_sloppy: bool,
    },
    /// "This became of it."
    Ended {
        /// The request that waits for it.
        request: RequestId,
        /// What became of it.
        end: ForwardedEnd,
    },
}

/// What became of a forwarded write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardedEnd {
    /// It is durable on as many homes as were asked for.
    Stored {
        /// What was stored.
        held: Summary,
        /// Distinct homes whose answers stand behind this.
        acks: u8,
        /// Homes for which others keep it.
        hints: u8,
    },
    /// It may have happened, or may yet.
    Unknown {
        /// Its version; absent where that is not known either.
        version: Version,
    },
    /// It did not happen, and will not: whoever forwarded it may do it otherwise.
    NotDone,
    /// Nor did this, and nobody else would do it: the key has as many values as it may that nobody has merged.
    TooManySiblings {
        /// How many.
        values: u32,
    },
}

kinds! {
    /// Kinds of [`ForwardMessage`].
    ForwardKind of ForwardMessage
    64 Write "Forward" Data,
    65 Ended "Forwarded" Data,
}
