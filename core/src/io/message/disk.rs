//! Messages about a full or faulty disk, and about slow members.

use super::chain::ChainId;
use super::kind::kinds;
use crate::types::codec::if_present;
use crate::types::id::{Key, NodeId};
use crate::types::time::Duration;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A message from or about a member whose disk is full, or that is slow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskMessage {
    /// Reports the state of the sender's disk, and the members that it finds slow.
    Space {
        /// Whether it rejects values.
        is_full: bool,
        /// Whether it keeps up with writes. Release 0.3.0 neither sends nor reads this.
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "if_present")]
        health: Option<DiskHealth>,
        /// These replace the sender's earlier ones. They are no message of their own, so that they need no new cluster
        /// version: earlier releases skip them.
        #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "if_present")]
        accusations: Vec<Accusation>,
    },
    /// Lets a replica that is excluded from its chain free the space of a key that has been deleted since.
    Discard {
        /// The chain, in the epoch in which the deletion was sequenced.
        of: ChainId,
        /// The key.
        key: Key,
    },
}

/// How a disk copes with writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskHealth {
    /// A write takes this long.
    Normal(Duration),
    /// Every write has been slow for a while. The last one took this long, or the oldest one has so far.
    Slow(Duration),
    /// It takes no write until its node restarts.
    Failed,
}

/// A member that the sender finds slow, which may be the sender itself.
pub type Accusation = (NodeId, Slowness);

/// Why a member is slow. A cause that ends sooner sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Slowness {
    /// It has stalled again and again. It is forgiven after this time, unless it stalls once more.
    Stalls(Duration),
    /// Its link is much slower than others.
    Link,
    /// Its disk is much slower than others.
    Disk,
}

kinds! {
    /// Kinds of [`DiskMessage`].
    DiskKind of DiskMessage
    136 Space "DiskSpace" Control background,
    137 Discard "Discard" Data,
}
