//! One request in flight: what its client wants, and where it stands.

use crate::cluster::quorum::Tally;
use crate::io::input::Lifetime;
use crate::io::message::{Round, StampRule, Wanted};
use crate::types::id::{Epoch, GroupId, Key, NodeId, OperationId, PartitionId, RequestId};
use crate::types::keyspace::{Need, Versions};
use crate::types::time::{Duration, Instant};
use crate::types::version::{ClockAhead, Content, Hlc, Record, Summary, Version};
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

use super::forward::{Caller, Delegate};

/// One request in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Pending {
    pub(super) request: RequestId,
    /// Whoever waits for the answer: none once it is given; more than one when retries joined.
    pub(super) calls: Vec<Caller>,
    pub(super) id: Option<OperationId>,
    pub(super) key: Key,
    pub(super) group: GroupId,
    pub(super) partition: PartitionId,
    /// The partition's epoch under which the phase began.
    pub(super) epoch: Epoch,
    /// Whose answers are enough.
    pub(super) need: Need,
    /// Others may stand in for homes.
    pub(super) is_sloppy: bool,
    /// For how many homes others stood in when it was asked what there is.
    pub(super) hints: u8,
    pub(super) deadline: Instant,
    pub(super) goal: Goal,
    pub(super) phase: Phase,
    /// Counts the phases from 1, those that began anew too; answers name theirs.
    pub(super) phase_number: u32,
}

/// What the client wants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Goal {
    Get {
        blocking_repair: bool,
        /// What the reader has seen and is to see again.
        known: Option<Box<Summary>>,
        /// Enough homes have answered, and they have not seen that.
        is_behind: bool,
        /// See [`crate::input::Command::Get`].
        newest_only: bool,
        /// One answer is enough, and the copy here has given none.
        own_failed: bool,
        /// It is about the copy here, and no other will do.
        own_only: bool,
    },
    /// To say how long the value lasts that is there: see `expire.rs`.
    Expire {
        after: Option<Duration>,
    },
    Write(Write),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Write {
    pub(super) content: Content,
    /// How long its value lasts. Known by the time at which it has a version.
    pub(super) lasts: Lifetime,
    /// What the writer had seen; the new version is above it.
    pub(super) seen: Summary,
    /// Where its version comes from.
    pub(super) versions: Versions,
    pub(super) stamp: StampRule,
    /// Homes that were asked to coordinate it and would not.
    pub(super) declined_by: Vec<NodeId>,
    /// Versions above this run too far ahead of our wall to be of the write's time; absent where no clock orders them.
    pub(super) bound: Option<Hlc>,
    /// An earlier attempt's version from above the bound: a quorum has to know of it.
    pub(super) presented: Option<Version>,
    /// Its client has seen a version that runs ahead.
    pub(super) has_seen_far: bool,
    /// A quorum has said what it holds.
    pub(super) has_asked: bool,
    /// A home holds a version from above the bound, which hides this one.
    pub(super) superseded: Option<ClockAhead>,
    /// Its version once a home has minted it, where homes do, and what the writer has seen then.
    pub(super) minted: Option<Box<(Version, Summary)>>,
}

/// Where a request stands.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Phase {
    /// Waits for a lease of stamps, or for the wall after a restart. Nothing was stored.
    AwaitStamp { floor: Version },
    /// This node's storage makes it an event of the key. Nobody else knows of it, and it cannot be called off.
    Mint,
    /// A home coordinates it in our place.
    Forwarded(Delegate),
    /// Asks who holds what.
    Query(Query),
    /// Stores a record. `write_back` when it serves a read.
    Store { tally: Tally, record: Record, write_back: bool },
    /// Answered; late answers to the query still show who lags. Ends when every home has spoken.
    Linger { read: Record, tally: Tally },
    /// A write that was answered; who does not acknowledge it in time has missed it.
    Trail { sent: Summary, tally: Tally },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) tally: Tally,
    pub(super) wanted: Wanted,
    /// Who alone is asked for values; the others tell what they have seen. Everybody if absent.
    pub(super) whole: Option<NodeId>,
    /// Another one who was asked for them, since that one is late.
    pub(super) instead: Option<NodeId>,
    /// When they were asked.
    pub(super) since: Instant,
    /// What all homes that answered have seen, together.
    pub(super) seen: Summary,
    /// What they hold, together; absent where nothing is, and where only summaries were asked for.
    pub(super) record: Option<Record>,
    /// What each home that answered has seen.
    pub(super) reported: Vec<(NodeId, Summary)>,
}

impl Pending {
    /// Who was asked and has not answered.
    pub(super) fn silent(&self) -> impl Iterator<Item = NodeId> + '_ {
        let (tally, delegate) = match &self.phase {
            Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. } => (Some(tally), None),
            Phase::Forwarded(delegate) => (None, Some(delegate.home)),
            _ => (None, None),
        };
        tally.into_iter().flat_map(Tally::silent).map(|target| target.node).chain(delegate)
    }

    /// What answers to the phase at hand name.
    pub(super) fn round(&self) -> Round {
        Round { request: self.request, phase: self.phase_number, epoch: self.epoch }
    }

    /// Whether its client has its answer already.
    pub(super) fn is_answered(&self) -> bool {
        matches!(self.phase, Phase::Linger { .. } | Phase::Trail { .. })
    }

    /// Whether another node waits for it.
    pub(super) fn is_forwarded(&self) -> bool {
        self.calls.iter().any(|call| matches!(call, Caller::Node { .. }))
    }

    /// Bytes of the write that it is, if it is one.
    pub(super) fn written_bytes(&self) -> usize {
        self.goal.content().map_or(0, |content| self.key.bytes().len() + content.len())
    }
}

impl Goal {
    pub(super) fn content(&self) -> Option<&Content> {
        match self {
            Self::Get { .. } | Self::Expire { .. } => None,
            Self::Write(write) => Some(&write.content),
        }
    }

    /// The version of a write that was stored, and what its writer has seen now; `sent` is what all homes were sent.
    pub(super) fn written(&self, sent: Summary) -> (Version, Summary) {
        match self {
            Self::Write(Write { minted: Some(minted), .. }) => (**minted).clone(),
            Self::Get { .. } | Self::Expire { .. } | Self::Write(_) => (sent.newest(), sent),
        }
    }

    /// Whether its reader is shown the newest value alone.
    pub(super) fn shows_newest(&self) -> bool {
        matches!(self, Self::Get { newest_only: true, .. })
    }

    pub(super) fn superseded(&self) -> Option<ClockAhead> {
        match self {
            Self::Get { .. } | Self::Expire { .. } => None,
            Self::Write(write) => write.superseded,
        }
    }
}
