//! Everything a node can ask of the outside world.
//!
//! Four promises stand above these enums. Sends may be lost. Every `Store` ends in exactly one `Stored`, unless the node
//! crashes, and stores take effect in the order in which they were asked for. No send or reply depends on another effect
//! being done first. Whatever must be durable before a reply has been awaited before the reply exists.

mod notice;

pub use notice::{
    BlankReason, ChainNotice, ClockNotice, ConfigLogNotice, ConfigurationNotice, CoordinatorNotice, HintNotice,
    IdentityNotice, MembershipNotice, Notice, PhaseKind, RepairNotice,
};

use crate::io::message::Message;
use crate::io::storage_op::StoreOp;
use crate::types::id::{CallId, NodeId, StoreToken};
use crate::types::keyspace::NoSuchLevel;
use crate::types::time::Duration;
use crate::types::version::{CausalContext, ClockAhead, Values, Version};
use alloc::vec::{Drain, Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One thing a node wants done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// At most once, in no order, perhaps never.
    Send {
        /// To whom.
        to: NodeId,
        /// What.
        message: Message,
    },
    /// The answer of a call: exactly one per call, unless the client went or the node crashed.
    Reply {
        /// Which call.
        call: CallId,
        /// The answer.
        response: ClientResponse,
    },
    /// Ends in exactly one `Stored` with this token.
    Store {
        /// Names the operation.
        token: StoreToken,
        /// What to do.
        op: StoreOp,
    },
    /// For logs, metrics and oracles. A host may drop it.
    Notice(Notice),
}

/// The answer of one call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientResponse {
    /// What became of the request.
    pub outcome: Outcome,
    /// The version that was seen (reads, misses too) or chosen (writes, indeterminate ones too); absent when neither.
    pub version: Version,
    /// What the answer lets its client say it has seen: for a later write, which then buries exactly that.
    pub context: CausalContext,
    /// Distinct homes whose answers stand behind this.
    pub acks: u8,
    /// Of a read: which homes.
    pub via: Vec<NodeId>,
    /// Homes that could not be reached, in whose place others stand behind this. Unless it is 0 this is no quorum: who asks
    /// homes alone may not see it yet.
    pub hints: u8,
    /// Of a write: some home holds a version that is newer and too far ahead of this node's clock to be one of its time,
    /// so that the write may not be seen. The next write of the key by this node takes its place.
    pub superseded: Option<ClockAhead>,
    /// Of a read: how long the newest value lasts from now on, if it ends.
    pub lasts: Option<Duration>,
}

impl ClientResponse {
    /// An answer of which nothing is known but this.
    pub fn of(outcome: Outcome, version: Version) -> Self {
        let context = CausalContext::EMPTY;
        Self { outcome, version, context, acks: 0, via: Vec::new(), hints: 0, superseded: None, lasts: None }
    }
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// What the key holds: one value, or several that were written without knowing of each other.
    Values(Values),
    /// There is nothing, or it was deleted.
    Missing,
    /// The write is durable on as many homes as were asked for.
    Stored,
    /// What was attempted is done, and durable on all members of the chain.
    Changed {
        /// The value that was there before.
        before: Option<Bytes>,
    },
    /// Nothing was changed: the condition does not hold, or what would have come of it is no value that may be.
    Unmet {
        /// The value that is there, if that was to be told.
        held: Option<Bytes>,
    },
    /// It did not happen, and will not: too few homes can answer.
    Unavailable(Unavailable),
    /// It did not happen: too much is going on. Try again after so long.
    Overloaded {
        /// When to try again.
        retry_after: Duration,
    },
    /// It did not happen: it cannot be done as asked.
    Refused(RequestRefusal),
    /// It may have happened, or may yet. The response's version names it: a retry that presents it is the same write.
    Unknown,
}

/// Why too few homes can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unavailable {
    /// This node has just started.
    Starting,
    /// This node has no identity, or its peers refuse the one it has: it must stay out.
    Blank,
    /// The time ran out before enough homes had answered.
    TimedOut {
        /// How many had.
        have: u8,
        /// How many were needed.
        need: u8,
    },
    /// Enough homes answered in time, and none had seen what the reader has.
    Behind,
    /// This node's clock cannot be trusted to stamp a new write.
    ClockDoubted {
        /// How far it is ahead of most others, in microseconds, if that is known.
        ahead_micros: Option<i64>,
    },
    /// So many homes said no that the rest cannot be enough.
    TooManyRefusals {
        /// How many said yes.
        have: u8,
        /// How many were needed.
        need: u8,
    },
    /// So many homes are silent that the rest cannot be enough: nobody was asked.
    Silent {
        /// How many could answer.
        have: u8,
        /// How many were needed.
        need: u8,
    },
}

/// Why a request cannot be done as asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestRefusal {
    /// No keyspace's prefix matches the key.
    NoKeyspace,
    /// The value is too long.
    ValueTooLarge {
        /// Its length in bytes.
        bytes: usize,
        /// The most that is taken.
        bytes_max: usize,
    },
    /// More homes than the keyspace keeps copies, or none.
    HomesOutOfRange {
        /// How many were asked for.
        asked: u8,
        /// N of the keyspace.
        n: u8,
    },
    /// `linearizable` was asserted of a keyspace that is not.
    NotLinearizable,
    /// A register keyspace has one level; the one asked for is another.
    LevelFixed,
    /// The context or presented version lies too far in the future to be one of ours.
    VersionAhead {
        /// How far ahead of this node's wall, in microseconds.
        by_micros: u64,
    },
    /// The key has as many values as it may that nobody has merged: read them, and write with the context of that read.
    TooManySiblings {
        /// How many.
        values: usize,
    },
    /// Values of this keyspace do not end by themselves.
    NoExpiry,
    /// Only homes in the coordinator's region were to count, and it has none of the key.
    NoLocalCopies,
    /// Only the keys of chains can be looked at and written in one step.
    NotAChain,
    /// Chains know a write again by the name of a client that a node has given out ([`crate::id::ClientId`]), and by nothing else.
    NotRegistered,
    /// The operation id was used for another operation before.
    IdReused,
    /// The operation id lies at or below what this coordinator has forgotten: it may have been done.
    IdTooOld,
}

impl From<NoSuchLevel> for RequestRefusal {
    fn from(level: NoSuchLevel) -> Self {
        match level {
            NoSuchLevel::HomesOutOfRange { asked, n } => Self::HomesOutOfRange { asked, n },
            NoSuchLevel::NotLinearizable => Self::NotLinearizable,
            NoSuchLevel::LevelFixed => Self::LevelFixed,
        }
    }
}

/// The buffer a node fills. The host drains it after each input.
#[derive(Clone, Default, Debug)]
pub struct Effects {
    all: Vec<Effect>,
    follows_no_request: bool,
}

impl Effects {
    /// A buffer for a host that follows no single request: marks are left out, and what a coordinator tells of each of
    /// its requests but that it repaired something. What a node does is the same, for a tenth fewer instructions a write.
    pub fn of_results() -> Self {
        Self { follows_no_request: true, ..Self::default() }
    }
    /// Whether marks and notices of each request are wanted.
    pub(crate) fn follow_requests(&self) -> bool {
        !self.follows_no_request
    }
    /// Appends one.
    pub fn push(&mut self, effect: Effect) {
        self.all.push(effect);
    }
    /// Takes all, in order, and keeps the buffer for the next input.
    pub fn drain(&mut self) -> Drain<'_, Effect> {
        self.all.drain(..)
    }
    /// All, in order.
    pub fn as_slice(&self) -> &[Effect] {
        &self.all
    }
}
