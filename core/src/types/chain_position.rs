//! Chain positions: date the absence of a key, so that a watch notices writes whose tombstone has been purged.
//!
//! A purged key reads like one that was never written, so its version cannot show whether it changed. But every purged
//! tombstone is at or below the GC floor. A key without a record was therefore not written after any position that
//! the floor has not passed.

use super::id::{Epoch, GroupId};
use serde::{Deserialize, Serialize};

/// A sequence number that a key's chain is known to have committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainPosition {
    /// The key's placement group. A new keyspace takes the key to a chain with other sequence numbers.
    pub(crate) group: GroupId,
    /// The chain's epoch. A later forced recovery may reuse sequence numbers.
    pub(crate) epoch: Epoch,
    pub(crate) sequence: u64,
}
