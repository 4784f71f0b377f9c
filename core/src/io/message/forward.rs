//! Messages for forwarding a write to another node, which then coordinates it.

use super::kind::kinds;
use crate::cluster::ForwardedLevel;
use crate::types::id::{Boot, Incarnation, Key, RequestId};
use crate::types::time::Duration;
use crate::types::version::{Content, Summary, Version};
use alloc::boxed::Box;
use serde::{Deserialize, Serialize};

/// A write forwarding message.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Write` | the client's node | a replica of the key | it cannot assign a dot now; retried until answered |
/// | `Remove` | the client's node | the key's first replica | a delete must report whether it has removed a value |
/// | `Ended` | that replica | the forwarding node | the outcome of the write is known |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardMessage {
    /// Asks the recipient to coordinate a write, at most once regardless of retries.
    Write {
        /// The sender's request that is waiting for the outcome.
        request: RequestId,
        /// The deduplication ID of the write: the first request that forwarded it.
        request_id: RequestId,
        /// The recipient's expected incarnation. No other may execute the write, because only this one knows whether it
        /// already has.
        incarnation: Incarnation,
        /// The expected boot of that incarnation.
        boot: Boot,
        /// The time remaining until the request's deadline.
        within: Duration,
        /// The key.
        key: Key,
        /// The content to write.
        content: Content,
        /// The TTL of the value, or `None` if it never expires.
        ttl: Option<Duration>,
        /// The writer's causal context, which the write supersedes.
        seen: Box<Summary>,
        /// The replicas on which the write must be durable.
        need: ForwardedLevel,
        /// Whether fallback replicas may be used (sloppy quorum).
        is_sloppy: bool,
    },
    /// Reports the outcome of a forwarded write.
    Ended {
        /// The request that is waiting for it.
        request: RequestId,
        /// The outcome.
        end: ForwardOutcome,
    },
    /// Like `Write`, for a `Command::Remove`. It needs cluster version 4.
    Remove {
        /// The sender's request that is waiting for the outcome, and the deduplication ID.
        request: RequestId,
        /// As in `Write`.
        incarnation: Incarnation,
        /// As in `Write`.
        boot: Boot,
        /// As in `Write`.
        within: Duration,
        /// The key.
        key: Key,
        /// As in `Write`.
        seen: Box<Summary>,
        /// As in `Write`.
        need: ForwardedLevel,
        /// As in `Write`.
        is_sloppy: bool,
    },
}

/// The outcome of a forwarded write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardOutcome {
    /// The write is durable on the required number of replicas.
    Stored {
        /// A summary of the stored record.
        held: Summary,
        /// Number of distinct replicas that acknowledged it.
        acks: u8,
        /// Number of replicas for which a fallback replica holds a hint.
        hints: u8,
    },
    /// The outcome is indeterminate: the write may have been applied, or may be later.
    Unknown {
        /// The write's version, or the absent version if that is unknown too.
        version: Version,
    },
    /// The write was not applied and never will be, so the forwarding node may try another way.
    NotDone,
    /// The write was not applied, and no other node would apply it: the key has the maximum number of unmerged
    /// siblings.
    TooManySiblings {
        /// The number of siblings.
        values: u32,
    },
    /// Like `Stored`, for a `Remove` that has removed no value.
    NothingRemoved {
        /// As in `Stored`.
        held: Summary,
        /// As in `Stored`.
        acks: u8,
        /// As in `Stored`.
        hints: u8,
    },
}

kinds! {
    /// Kinds of [`ForwardMessage`].
    ForwardKind of ForwardMessage
    64 Write "Forward" Data,
    65 Ended "Forwarded" Data,
    66 Remove "ForwardRemove" Data,
}
