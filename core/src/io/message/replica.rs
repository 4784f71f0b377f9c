//! The words between a coordinator and the homes of a key.

use super::kind::kinds;
use crate::cluster::PartitionConfig;
use crate::types::id::{Epoch, Key, NodeId, RequestId};
use crate::types::time::Duration;
use crate::types::version::{Record, Summary};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// | message | from        | to        | when                                                                   |
/// |---------|-------------|-----------|------------------------------------------------------------------------|
/// | `Query` | coordinator | each home | a read begins, or a register write looks for the highest tag           |
/// | `Store` | coordinator | each home | a write has its version; a read writes back what some home has not got |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRequest {
    /// "What do you hold?"
    Query {
        /// Whose question.
        round: Round,
        /// How much time is left: an answer that comes later is not waited for.
        within: Duration,
        /// Of which key.
        key: Key,
        /// How much of it.
        wanted: Wanted,
        /// Of what is kept for homes, by somebody who is none.
        of_hints: bool,
    },
    /// "Merge this, and tell me when it is durable."
    Store {
        /// Whose write.
        round: Round,
        /// How much time is left. The write is carried out all the same: it may be on other homes already.
        within: Duration,
        /// Which key.
        key: Key,
        /// What to merge.
        record: Record,
        /// Whether the record's stamp is to be judged against the home's wall.
        stamp: StampRule,
        /// Empty where a home is asked. Whoever is none keeps it until these have it.
        keep_for: Vec<NodeId>,
        /// Which way it comes.
        route: Route,
    },
}

kinds! {
    /// Kinds of [`ReplicaRequest`].
    ReplicaKind of ReplicaRequest
    32 Query "Query" Data,
    33 Store "Store" Data,
}

/// Which phase of which request a message belongs to, and under which epoch that phase was begun. An answer counts only
/// for exactly the round that it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// Whose request.
    pub request: RequestId,
    /// Which phase of it, counted from 1; 0 asks for no answer.
    pub phase: u32,
    /// The epoch of the key's partition under which it was decided whom to ask and how many are enough.
    pub epoch: Epoch,
}

impl ReplicaRequest {
    /// Whose it is.
    pub fn round(&self) -> Round {
        let (Self::Query { round, .. } | Self::Store { round, .. }) = self;
        *round
    }

    /// Which key it is about.
    pub fn key(&self) -> &Key {
        let (Self::Query { key, .. } | Self::Store { key, .. }) = self;
        key
    }

    /// The same for somebody who stands in for homes; these lack what is to be stored.
    pub fn ask_of_hints(&mut self, missing: impl Iterator<Item = NodeId>) {
        match self {
            Self::Query { of_hints, .. } => *of_hints = true,
            Self::Store { keep_for, .. } => keep_for.extend(missing),
        }
    }

    /// Whether somebody is asked who stands in for homes.
    pub fn is_hint(&self) -> bool {
        match self {
            Self::Query { of_hints, .. } => *of_hints,
            Self::Store { keep_for, .. } => !keep_for.is_empty(),
        }
    }

    /// How much time is left.
    pub fn within(&self) -> Duration {
        let (Self::Query { within, .. } | Self::Store { within, .. }) = self;
        *within
    }
}

impl ReplicaReply {
    /// What it answers.
    pub fn round(&self) -> Round {
        let (Self::Found { round, .. } | Self::Stored { round, .. } | Self::Refused { round, .. }) = self;
        *round
    }
}

/// Which way a record comes to a home: into each other region it goes once, however many homes are there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Route {
    /// From its coordinator, or from whoever has kept it for the home.
    #[default]
    Direct,
    /// From there, and on to these homes.
    HandOn(Vec<NodeId>),
    /// By way of another home. The answer goes to whoever sent it there.
    HandedOn {
        /// Who that is.
        coordinator: NodeId,
    },
}

/// How much of a record a query asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    /// With its values.
    Record,
    /// What it has seen, without the values.
    Summary,
}

/// Whether a home judges a version's stamp against its own wall.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StampRule {
    /// A new last-writer-wins write: a stamp from the far future is refused for good.
    Fresh,
    /// A version that exists already, the successor of one that a quorum reported, or a register tag: always passes.
    Existing,
}

/// | message   | from   | to          | when                                                  |
/// |-----------|--------|-------------|-------------------------------------------------------|
/// | `Found`   | a home | coordinator | it has read what is durable                           |
/// | `Stored`  | a home | coordinator | what was sent, and perhaps more, is durable there     |
/// | `Refused` | a home | coordinator | it will not, or cannot                                |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaReply {
    /// "This is what I hold, durably."
    Found {
        /// Whose question.
        round: Round,
        /// What was found.
        found: Found,
    },
    /// "I have it, durably."
    Stored {
        /// Whose write.
        round: Round,
        /// What the home holds now: it covers what was sent.
        held: Summary,
    },
    /// "No."
    Refused {
        /// Whose request.
        round: Round,
        /// Why.
        refusal: ReplicaRefusal,
    },
}

kinds! {
    /// Kinds of [`ReplicaReply`].
    ReplicaReplyKind of ReplicaReply
    48 Found "Found" Data,
    49 Stored "Stored" Data,
    50 Refused "Refusal" Data,
}

/// What a home holds of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// What it has seen; [`Summary::ABSENT`] where there is nothing.
    Summary(Summary),
    /// All of it, when that was asked for and there is something.
    Record(Record),
}

impl Found {
    /// What the home has seen.
    pub fn summary(&self) -> Summary {
        match self {
            Self::Summary(summary) => summary.clone(),
            Self::Record(record) => record.summary(),
        }
    }
}

/// Why a home says no.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaRefusal {
    /// The stamp runs too far ahead of this home's wall. Not for good: a copy of the same message that arrives late
    /// enough would pass, so a coordinator must not call the write failed because of this.
    ClockAhead {
        /// How far ahead, in microseconds.
        by_micros: u64,
    },
    /// Decided under an older epoch than that which the home acts under. The coordinator begins the phase anew.
    StaleEpoch {
        /// Who keeps the partition now.
        config: PartitionConfig,
    },
    /// Decided under a newer epoch than that which the home acts under. It must be told, and asked again.
    Behind {
        /// The home's epoch.
        current: Epoch,
    },
    /// The home is no home of this key, or the key belongs to no keyspace of its.
    NotAHome,
    /// The home's disk is full. It may take the write later.
    DiskFull,
    /// The home's storage failed, or found damage.
    StorageFailed,
}
