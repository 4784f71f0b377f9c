//! The words of [`crate::hints`].

use super::kind::kinds;
use super::repair::Compared;
use super::replica::Route;
use crate::cluster::PartitionConfig;
use crate::types::id::{Epoch, GroupId, Key, NodeId, PartitionId};
use crate::types::version::Record;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// | message  | from        | to                   | when                                                       |
/// |----------|-------------|----------------------|------------------------------------------------------------|
/// | `Keep`   | coordinator | a home that has it   | other homes have not acknowledged a write in time          |
/// | `Offer`  | that home   | one of those         | it is there again; repeated until answered                 |
/// | `Grant`  | the other   | whoever offers       | it can take some now                                       |
/// | `Weigh`  | that home   | the other            | before it brings all that it holds of a partition          |
/// | `Weighed`| the other   | that home            | it is asked                                                |
/// | `Bring`  | that home   | the other            | as far as granted                                          |
/// |          | the other   | homes beside it      | it was asked to hand it on: they have missed it as well    |
/// | `Moved`  | the other   | whoever brought it   | the homes of the key are others now                        |
/// | `Taken`  | the other   | whoever brought it   | it is durable there                                        |
/// | `Done`   | that home   | the other            | nothing is left                                            |
/// | `Fill`   | a home      | another one          | it has lost its copy; again until it has all               |
/// | `Filled` | the other   | that home            | all that it held is durable there                          |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HintMessage {
    /// "You have this key, and these homes have not: see to it that they get it."
    Keep {
        /// Which key.
        key: Key,
        /// The homes that may lack it.
        homes: Vec<NodeId>,
    },
    /// "I keep writes that you have missed."
    Offer,
    /// "Bring them. So much may be on its way at a time."
    Grant {
        /// Bytes of keys and values.
        bytes: u32,
    },
    /// "I am about to bring you all of this partition: what have you got of it?"
    Weigh {
        /// Which.
        of: Compared,
    },
    /// "What comes to this."
    Weighed {
        /// Which partition.
        of: Compared,
        /// In which of its 256 leaves there is something, a bit for each.
        leaves: [u64; 4],
        /// The sum of each of these, in order.
        sums: Vec<u64>,
    },
    /// "This is what I hold of a key."
    Bring {
        /// Counts what this boot of the sender has brought to anybody.
        number: u64,
        /// The epoch of the key's partition, as the sender knows it.
        epoch: Epoch,
        /// Which key.
        key: Key,
        /// All that is held of it.
        record: Record,
        /// Which way it comes.
        route: Route,
    },
    /// "I have it, durably."
    Taken {
        /// That of `Bring`.
        number: u64,
    },
    /// "That was all."
    Done,
    /// "I have a new copy of this partition, and nothing in it."
    Fill {
        /// Which group.
        group: GroupId,
        /// Which partition of it.
        partition: PartitionId,
        /// The epoch that made the copy.
        life: Epoch,
    },
    /// "You have all that I had when you asked."
    Filled {
        /// As in `Fill`.
        group: GroupId,
        /// As in `Fill`.
        partition: PartitionId,
        /// As in `Fill`.
        life: Epoch,
    },
    /// "Its homes are others now."
    Moved {
        /// All that there is to know of them.
        config: PartitionConfig,
    },
}

kinds! {
    /// Kinds of [`HintMessage`].
    HintKind of HintMessage
    80 Keep "KeepHint" Data,
    81 Offer "OfferHints" Data,
    82 Grant "GrantHints" Data,
    83 Bring "Hint" Data,
    84 Taken "HintTaken" Data,
    85 Done "HintsDone" Data,
    86 Moved "HintMoved" Data,
    87 Fill "Fill" Data background,
    88 Filled "Filled" Data,
    89 Weigh "Weigh" Data,
    90 Weighed "Weighed" Data,
}
