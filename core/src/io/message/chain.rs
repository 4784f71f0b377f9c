//! The words of [`crate::chain`].

use super::kind::kinds;
use crate::types::chain_update::{Attempt, Forgotten, Update};
use crate::types::dedup::Results;
use crate::types::id::{ClientId, Epoch, GroupId, Key, Named, PartitionId, RequestId};
use crate::types::time::Duration;
use crate::types::version::{Record, Version};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// | message     | from                 | to                    | when                                                          |
/// |-------------|----------------------|-----------------------|---------------------------------------------------------------|
/// | `Order`     | coordinator          | the head              | a client writes; again until it is answered                   |
/// | `Read`      | coordinator          | a member that serves  | a client reads, and the coordinator is none itself            |
/// | `Answer`    | whoever was asked    | coordinator           | the update is committed, or the value known to be the latest  |
/// | `Append`    | a member             | the one behind it     | an update is on its own disk; again until it is committed     |
/// | `Committed` | the last member      | all others            | an update is on its disk, and so on everybody's               |
/// | `Ready`     | a member             | the one before it     | it has started, or joined: what comes next?                   |
/// | `Confirm`   | a member that serves | all others            | it answers a read without a lease                             |
/// |             | coordinator          | the second member     | the head does not answer, and only members can leave it out   |
/// | `Confirmed` | whoever is asked     | that one              | it knows of no later epoch                                    |
/// | `Knock`     | a home that is out   | the last that serves  | it wants to join                                              |
/// | `Fetch`     | whoever joins        | the last that serves  | it lacks what was written while it was away                   |
/// | `Rows`      | that one             | whoever joins         | it is asked                                                   |
/// | `Behind`    | anybody              | whoever speaks        | of an epoch that it does not know yet, or asks again          |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainMessage {
    /// "Do this, once."
    Order {
        /// Whose request.
        of: ChainId,
        /// Its name: whoever asks again uses the same.
        once: RequestId,
        /// The client's own name for it, if it has one.
        named: Option<Named>,
        /// How much time is left.
        within: Duration,
        /// Which key.
        key: Key,
        /// What.
        attempt: Attempt,
    },
    /// "What is there?"
    Read {
        /// In which chain.
        of: ChainId,
        /// The name of the request.
        request: RequestId,
        /// Which key.
        key: Key,
    },
    /// The end of either.
    Answer {
        /// The request's name.
        request: RequestId,
        /// What came of it.
        answer: ChainAnswer,
    },
    /// "This comes next."
    Append {
        /// In which chain.
        of: ChainId,
        /// What.
        update: Update,
    },
    /// "Everybody has all updates up to this one."
    Committed {
        /// In which chain.
        of: ChainId,
        /// Its place.
        up_to: u64,
    },
    /// "I have all up to here: what comes next?"
    Ready {
        /// In which chain.
        of: ChainId,
        /// Its place.
        up_to: u64,
        /// Up to here they are on its disk.
        stored: u64,
    },
    /// "Is this still the chain?"
    Confirm {
        /// Which.
        of: ChainId,
        /// Counts the questions of a member.
        round: u64,
    },
    /// "As far as I know."
    Confirmed {
        /// Which.
        of: ChainId,
        /// That of the question.
        round: u64,
    },
    /// "I am there again."
    Knock {
        /// In which chain it has a place.
        of: ChainId,
    },
    /// "What was written while I was away?"
    Fetch {
        /// In which chain.
        of: ChainId,
        /// Only what was written behind this place.
        above: u64,
        /// Only keys behind this one.
        after: Option<Key>,
    },
    /// "This."
    Rows {
        /// In which chain.
        of: ChainId,
        /// That of the question.
        after: Option<Key>,
        /// Keys and what they hold.
        rows: Vec<(Key, Record)>,
        /// More may follow behind this key.
        resume: Option<Key>,
        /// From where on it takes updates.
        base: Base,
    },
    /// "I am there, and know no later epoch than this."
    Behind {
        /// The chain as it is known.
        of: ChainId,
    },
}

kinds! {
    /// Kinds of [`ChainMessage`].
    ChainKind of ChainMessage
    144 Order "Order" Data,
    145 Read "ChainRead" Data,
    146 Answer "ChainAnswer" Data,
    147 Append "AppendUpdate" Data,
    148 Committed "Committed" Data,
    149 Ready "Ready" Data,
    150 Confirm "Confirm" Data,
    151 Confirmed "Confirmed" Data,
    152 Knock "Knock" Data background,
    153 Fetch "FetchRows" Data,
    154 Rows "Rows" Data,
    155 Behind "Behind" Data,
}

/// A partition's chain under an epoch: members hear each other under the same one only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChainId {
    /// Which group.
    pub group: GroupId,
    /// Which partition of it.
    pub partition: PartitionId,
    /// The epoch of the partition.
    pub epoch: Epoch,
}

impl ChainMessage {
    /// Whether it is said only by somebody who hears: another one may speak though nothing reaches it.
    pub fn shows_hearing(&self) -> bool {
        match self {
            Self::Answer { .. }
            | Self::Committed { .. }
            | Self::Ready { .. }
            | Self::Confirmed { .. }
            | Self::Rows { .. }
            | Self::Behind { .. } => true,
            Self::Order { .. }
            | Self::Read { .. }
            | Self::Append { .. }
            | Self::Confirm { .. }
            | Self::Knock { .. }
            | Self::Fetch { .. } => false,
        }
    }

    /// Which chain it is about; an answer is about a request.
    pub fn of(&self) -> Option<ChainId> {
        match self {
            Self::Answer { .. } => None,
            Self::Order { of, .. }
            | Self::Read { of, .. }
            | Self::Append { of, .. }
            | Self::Committed { of, .. }
            | Self::Ready { of, .. }
            | Self::Confirm { of, .. }
            | Self::Confirmed { of, .. }
            | Self::Knock { of }
            | Self::Fetch { of, .. }
            | Self::Rows { of, .. }
            | Self::Behind { of } => Some(*of),
        }
    }
}

/// Where somebody who joins begins to take updates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// All updates up to this place are among the rows that come with it, or those that follow.
    pub settled: u64,
    /// Up to this place some may have been acknowledged, though nobody here knows: whoever joins must have them before it serves.
    pub stored: u64,
    /// Requests that nobody can be asked about any more.
    pub forgotten: Forgotten,
    /// The same of clients.
    pub strangers: Forgotten,
    /// What is remembered of all others; with the first rows only.
    pub clients: Vec<(ClientId, Results)>,
}

/// What came of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChainAnswer {
    /// It is done.
    Done {
        /// The version of the write.
        version: Version,
        /// What was there before, as far as the head has looked. Who is asked again later does not know.
        before: Option<There>,
    },
    /// Its condition did not hold, so nothing was changed.
    Unmet {
        /// What is there, if that is still known.
        held: Option<There>,
    },
    /// What there is.
    Found {
        /// Its version.
        version: Version,
        /// The value, if there is one.
        value: Option<Bytes>,
    },
    /// Nothing was done, and this is not whom to ask.
    Elsewhere,
    /// It may have been done.
    Unknown,
}

/// What a key held when its head looked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct There {
    /// The version of the last write.
    pub version: Version,
    /// The value, if there was one.
    pub value: Option<Bytes>,
}
