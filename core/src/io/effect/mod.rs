//! Effects: every action that a node can request from its host.
//!
//! The contract with the host:
//!
//! - A send may be lost.
//! - Every `Store` results in exactly one `Stored`, unless the node crashes. Storage operations take effect in the
//!   order in which they were issued.
//! - No send or reply depends on another effect being executed first.
//! - Anything that must be durable before a reply is already durable when the reply is emitted.

mod notice;

use crate::io::scan::{ScanError, ScanPage};
use crate::types::transaction::{Observation, OperationResult, Transaction};
pub use notice::{
    ChainNotice, ClockNotice, ConfigLogNotice, ConfigurationNotice, CoordinatorNotice, FenceReason, HintNotice,
    IdentityNotice, MembershipNotice, Notice, PhaseKind, RepairNotice,
};

use crate::io::message::Message;
use crate::io::storage_op::StoreOp;
use crate::types::id::{CallId, NodeId, StoreToken};
use crate::types::keyspace::NoSuchLevel;
use crate::types::time::Duration;
use crate::types::version::{CausalContext, ClockAhead, Values, Version};
use alloc::boxed::Box;
use alloc::vec::{Drain, Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An action for the host to execute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Sends a message: at most once, in any order, possibly never.
    Send {
        /// The recipient.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Replies to a client call. Each call gets exactly one reply, unless the client has gone or the node crashes.
    Reply {
        /// The call.
        call: CallId,
        /// The response.
        response: ClientResponse,
    },
    /// Executes a storage operation, which results in exactly one `Stored` with the same token.
    Store {
        /// The operation's token.
        token: StoreToken,
        /// The operation.
        op: StoreOp,
    },
    /// An event for logs, metrics and oracles. The host may drop it.
    Notice(Notice),
}

impl Effect {
    /// Moves the effect out, and leaves one that a host may drop.
    #[inline]
    #[must_use]
    pub fn take(&mut self) -> Self {
        core::mem::replace(self, Self::Notice(Notice::CoveragePoint("".into())))
    }
}

// Every effect has the size of the largest, and a copy of more than 256 bytes takes twice as many instructions. Box the
// fields of any message that would exceed this.
const _: () = assert!(size_of::<Effect>() <= 256);

/// The response to a client call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientResponse {
    /// The request's outcome.
    pub outcome: Outcome,
    /// The version that was read (also for a miss) or chosen (also for an indeterminate write); `Version::ABSENT` if
    /// there is none.
    pub version: Version,
    /// The causal context of this response. A later write that carries it supersedes exactly the versions that it
    /// covers.
    pub context: CausalContext,
    /// Number of distinct replicas whose responses support this result.
    pub acks: u8,
    /// For a read, the replicas that responded.
    pub via: Vec<NodeId>,
    /// Number of unreachable replicas that fallbacks substituted for. If it is not 0, the result is not a strict
    /// quorum, and a read of the true replicas alone may not see it yet.
    pub hints: u8,
    /// For a write, set if it may not be visible: a replica holds a newer version that is too far ahead of this node's
    /// clock, or the write is a retry that a newer version hides. The next write to the key supersedes that version.
    pub superseded: Option<ClockAhead>,
    /// For a read, the remaining TTL of the newest value, if it has one.
    pub ttl: Option<Duration>,
    /// For a read of several siblings that all have a TTL, the longest that remains.
    pub ttl_max: Option<Duration>,
}

impl ClientResponse {
    /// Creates a response with only an outcome and a version.
    pub fn of(outcome: Outcome, version: Version) -> Self {
        let context = CausalContext::EMPTY;
        let via = Vec::new();
        Self { outcome, version, context, acks: 0, via, hints: 0, superseded: None, ttl: None, ttl_max: None }
    }
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The key's value, or its siblings if there were concurrent writes.
    Values(Values),
    /// The key has no value, or it was deleted.
    Missing,
    /// The write is durable on the requested number of replicas.
    Stored,
    /// The conditional write was applied and is durable on all chain members.
    Changed {
        /// The previous value.
        before: Option<Bytes>,
    },
    /// Nothing was changed: the condition failed, or the result would not be a valid value.
    Unmet {
        /// The current value, if the request asked for it.
        held: Option<Bytes>,
    },
    /// The request had no effect and never will, because too few replicas are available.
    Unavailable(Unavailable),
    /// The request had no effect because the node is overloaded.
    Overloaded {
        /// The suggested delay before a retry.
        retry_after: Duration,
    },
    /// The request had no effect because it is invalid.
    Refused(RequestRefusal),
    /// The write may have taken effect, or may still do so. A retry that presents the response's version counts as the
    /// same write.
    Unknown,
    /// One page of a scan.
    Page(ScanPage),
    /// A transaction that asked for its results has been evaluated, and its update is durable on all chain members.
    Evaluated {
        /// Whether an operation wrote.
        is_applied: bool,
        /// The input of the evaluation, from which [`Self::results`] repeats it.
        observation: Box<Observation>,
    },
}

impl Outcome {
    /// The refusal of an overloaded node, with the retry delay that it suggests.
    pub(crate) const OVERLOADED: Self = Self::Overloaded { retry_after: Duration::from_millis(50) };

    /// Returns the page of a scan.
    ///
    /// # Errors
    /// The reason why there is none.
    pub fn page(&self) -> Result<&ScanPage, ScanError> {
        match self {
            Self::Page(page) => Ok(page),
            Self::Refused(RequestRefusal::InvalidCursor) => Err(ScanError::InvalidCursor),
            _ => Err(ScanError::Failed),
        }
    }

    /// Returns the result of each operation of the transaction that had this outcome. Returns `None` if its watched
    /// version has changed, or if the outcome has no results.
    pub fn results<'a>(&self, transaction: &'a Transaction) -> Option<impl Iterator<Item = OperationResult> + use<'a>> {
        transaction.evaluate(match self {
            _ if !transaction.returns_results() => return None,
            Self::Evaluated { observation, .. } => Observation::clone(observation),
            Self::Changed { before } => Observation::of_plain_attempt(before.clone(), true),
            Self::Unmet { held } if transaction.as_plain().is_some() => {
                Observation::of_plain_attempt(held.clone(), false)
            }
            _ => return None,
        })
    }
}

/// The reason why a request was unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unavailable {
    /// This node has just started.
    Starting,
    /// This node is not an active member: it has no identity, or its peers reject the one that it has.
    Blank,
    /// The request timed out before a quorum responded.
    TimedOut {
        /// Number of replicas that responded.
        have: u8,
        /// Number of replicas needed.
        need: u8,
    },
    /// A quorum responded in time, but its records did not cover the reader's causal context.
    Behind,
    /// This node's wall clock is not trusted to timestamp a new write.
    ClockDoubted {
        /// How far it is ahead of the peers' median, in microseconds, if known.
        ahead_micros: Option<i64>,
    },
    /// So many replicas refused that the rest cannot form a quorum.
    TooManyRefusals {
        /// Number of replicas that acked.
        have: u8,
        /// Number of replicas needed.
        need: u8,
    },
    /// So many replicas are unreachable that the rest cannot form a quorum. Nothing was sent.
    Silent {
        /// Number of reachable replicas.
        have: u8,
        /// Number of replicas needed.
        need: u8,
    },
}

/// The reason why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestRefusal {
    /// No keyspace's prefix matches the key.
    NoKeyspace,
    /// The value is too large.
    ValueTooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        bytes_max: usize,
    },
    /// The number of replicas requested is zero or greater than the keyspace's N.
    ReplicasOutOfRange {
        /// The number requested.
        asked: u8,
        /// The keyspace's N.
        n: u8,
    },
    /// The request asserted `linearizable`, but the keyspace is not.
    NotLinearizable,
    /// The keyspace has one fixed consistency level, and the request specified another.
    LevelFixed,
    /// The context or presented version is too far in the future to have come from this cluster.
    VersionAhead {
        /// How far it is ahead of this node's wall clock, in microseconds.
        by_micros: u64,
    },
    /// The key has reached its sibling limit. Read the siblings, then write with the context of that read.
    TooManySiblings {
        /// The current number of siblings.
        values: usize,
    },
    /// The keyspace does not support TTLs.
    NoExpiry,
    /// The level counts only replicas in the coordinator's region, and the key has none there.
    NoLocalReplicas,
    /// Atomic conditional writes are supported only by chain keyspaces.
    NotAChain,
    /// Chains recognize a retry only by a `ClientId` that a node has issued, and the request used another kind of id,
    /// one from a boot that has not happened, or a version.
    NotRegistered,
    /// The operation id was already used for a different operation.
    IdReused,
    /// The operation id is at or below this coordinator's eviction watermark, so the operation may already have been
    /// executed.
    IdTooOld,
    /// The cursor names a partition that this cluster does not have, or that the query excludes.
    InvalidCursor,
    /// The chain has evicted the client id. This attempt has no effect, but an earlier one may have been executed.
    ClientEvicted,
}

impl From<NoSuchLevel> for RequestRefusal {
    fn from(level: NoSuchLevel) -> Self {
        match level {
            NoSuchLevel::ReplicasOutOfRange { asked, n } => Self::ReplicasOutOfRange { asked, n },
            NoSuchLevel::NotLinearizable => Self::NotLinearizable,
            NoSuchLevel::LevelFixed => Self::LevelFixed,
        }
    }
}

/// The buffer that a node appends its effects to. The host drains it after each input.
#[derive(Clone, Default, Debug)]
pub struct Effects {
    effects: Vec<Effect>,
    is_tracing_disabled: bool,
}

impl Effects {
    /// Creates a buffer without request tracing: coverage points and per-request notices, except those for read
    /// repairs, are omitted. The node behaves the same and needs about 10% fewer instructions per write.
    pub fn without_tracing() -> Self {
        Self { is_tracing_disabled: true, ..Self::default() }
    }
    /// Returns whether coverage points and per-request notices are wanted.
    pub(crate) fn traces_requests(&self) -> bool {
        !self.is_tracing_disabled
    }
    /// Appends an effect.
    pub fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }
    /// Like [`Self::push`], but builds the effect after making room for it, so that it need not be copied.
    #[inline(always)]
    pub(crate) fn push_with(&mut self, effect: impl FnOnce() -> Effect) {
        self.effects.extend(core::iter::once_with(effect));
    }
    /// Removes all effects in order, keeping the allocation for the next input.
    pub fn drain(&mut self) -> Drain<'_, Effect> {
        self.effects.drain(..)
    }
    /// Like [`Self::drain`], but shows each effect to `execute` in place. A host only reads a message, which is the
    /// largest effect, and calls [`Effect::take`] for the others.
    #[inline]
    pub fn drain_in_place(&mut self, execute: impl FnMut(&mut Effect)) {
        self.effects.iter_mut().for_each(execute);
        self.effects.clear();
    }
    /// Returns all effects in order.
    pub fn as_slice(&self) -> &[Effect] {
        &self.effects
    }
}
