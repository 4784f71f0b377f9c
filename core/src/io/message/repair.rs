//! Messages of Merkle-based anti-entropy.

use super::kind::kinds;
use crate::types::id::{Epoch, GroupId, Key, PartitionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// An anti-entropy message. The *initiator* is the replica that starts the comparison.
///
/// | message | from | to | when |
/// |---|---|---|---|
/// | `Compare` | initiator | peer | periodically, when the peer is next in turn |
/// | `Equal` | peer | initiator | the hashes match |
/// | `Roots` | peer | initiator | the hashes differ |
/// | `Ask` | initiator | peer | a partition's roots differ |
/// | `Leaves` | peer | initiator | in reply to `Ask` |
/// | `List` | initiator | peer | some leaves have differed for longer than a write takes |
/// | `Listed` | peer | initiator | the keys are compared, and hints will repair the differences |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairMessage {
    /// Starts a comparison of all partitions that both nodes replicate.
    Compare {
        /// The roots of the shared partitions, combined into 16 bucket hashes by partition number modulo 16.
        hashes: Vec<u64>,
    },
    /// Reports that all bucket hashes match.
    Equal,
    /// Reports a mismatch, with the sender's Merkle roots.
    Roots {
        /// The root of each shared partition in a bucket that differs.
        roots: Vec<Root>,
        /// Whether the sender has hashes for all shared partitions. A node that has just started does not.
        is_whole: bool,
    },
    /// Requests the leaves of a partition that differ.
    Ask {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// The hashes of the partition's 16 *branches*, each of which covers 16 consecutive leaves of the 256.
        hashes: Vec<u64>,
    },
    /// The leaves of the branches that differ.
    Leaves {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// Bitmap of the branches that differ.
        branches: u16,
        /// The leaf hashes of those branches, in order.
        hashes: Vec<u64>,
    },
    /// Lists the sender's keys in some leaves, within a key range.
    List {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
        /// Bitmap of the listed leaves.
        leaves: [u64; 4],
        /// The exclusive start of the range, or `None` for the first page.
        after: Option<Key>,
        /// The inclusive end of the range, or `None` for the last page.
        until: Option<Key>,
        /// Each key with the hash of its record.
        keys: Vec<(Key, u64)>,
    },
    /// Acknowledges that the listed keys have been compared.
    Listed {
        /// The partition and its epoch.
        of: PartitionAtEpoch,
    },
}

/// A partition in one epoch. Two replicas compare it only if their epochs are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionAtEpoch {
    /// The group.
    pub group: GroupId,
    /// The partition within the group.
    pub partition: PartitionId,
    /// The partition's epoch.
    pub epoch: Epoch,
}

/// The Merkle root of a replica's copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Root {
    /// The partition and its epoch.
    pub of: PartitionAtEpoch,
    /// The root hash.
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
