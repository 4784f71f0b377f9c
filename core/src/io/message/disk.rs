//! Messages about a full or faulty disk.

use super::chain::ChainId;
use super::kind::kinds;
use crate::types::codec::if_present;
use crate::types::id::Key;
use crate::types::time::Duration;
use serde::{Deserialize, Serialize};

/// A message from or to a member whose disk is full or faulty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskMessage {
    /// Reports the state of the sender's disk.
    Space {
        /// Whether it rejects values.
        is_full: bool,
        /// Whether it keeps up with writes. Release 0.3.0 neither sends nor reads this.
        #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "if_present")]
        health: Option<DiskHealth>,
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

kinds! {
    /// Kinds of [`DiskMessage`].
    DiskKind of DiskMessage
    136 Space "DiskSpace" Control background,
    137 Discard "Discard" Data,
}
