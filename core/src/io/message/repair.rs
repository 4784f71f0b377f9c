//! The words of [`crate::repair`].

use super::kind::kinds;
use crate::types::id::{Epoch, GroupId, Key, PartitionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// | message   | from      | to        | when                                                                |
/// |-----------|-----------|-----------|---------------------------------------------------------------------|
/// | `Compare` | one home  | another   | its turn has come, again and again                                  |
/// | `Equal`   | the other | the first | their sums are the same                                             |
/// | `Roots`   | the other | the first | they are not                                                        |
/// | `Ask`     | the first | the other | a partition differs                                                 |
/// | `Leaves`  | the other | the first | it is asked                                                         |
/// | `List`    | the first | the other | some leaves differ for longer than a write takes                    |
/// | `Listed`  | the other | the first | it has compared the keys, and whoever lacks something will be brought it |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairMessage {
    /// "All that we both keep comes to this with me."
    Compare {
        /// The partitions that both are homes of, as 16 sums: each of every sixteenth.
        sums: Vec<u64>,
    },
    /// "With me too."
    Equal,
    /// "Not with me: these are my sums."
    Roots {
        /// One for each partition that both are homes of, where a sum of the question differed.
        roots: Vec<Root>,
        /// Whether this node can tell of all partitions that both are homes of: one that has just started cannot.
        is_whole: bool,
    },
    /// "Tell me more of this partition."
    Ask {
        /// Which.
        of: Compared,
        /// Its 256 leaves as 16 sums: each of 16 in a row, a *branch*.
        sums: Vec<u64>,
    },
    /// "Here its leaves differ."
    Leaves {
        /// Which partition.
        of: Compared,
        /// Which branches, a bit for each.
        branches: u16,
        /// The sums of their leaves, in order.
        sums: Vec<u64>,
    },
    /// "This is what I hold of some leaves, from one key to another."
    List {
        /// Which partition.
        of: Compared,
        /// Which leaves, a bit for each.
        leaves: [u64; 4],
        /// All keys behind this one; absent at the beginning.
        after: Option<Key>,
        /// Up to this one; absent at the end.
        until: Option<Key>,
        /// Each key with its number.
        keys: Vec<(Key, u64)>,
    },
    /// "I have compared them."
    Listed {
        /// Which partition.
        of: Compared,
    },
}

/// A partition under an epoch: only under the same one two homes compare it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Compared {
    /// Which group.
    pub group: GroupId,
    /// Which partition of it.
    pub partition: PartitionId,
    /// Its epoch.
    pub epoch: Epoch,
}

/// What a home holds of a partition, in one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// Which partition.
    pub of: Compared,
    /// Its sum.
    pub sum: u64,
}

kinds! {
    /// Kinds of [`RepairMessage`].
    RepairKind of RepairMessage
    96 Compare "Compare" Data background,
    97 Equal "Equal" Data background,
    98 Roots "Roots" Data,
    99 Ask "AskLeaves" Data,
    100 Leaves "Leaves" Data,
    101 List "List" Data,
    102 Listed "Listed" Data,
}
