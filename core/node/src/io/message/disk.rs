//! Messages about a full disk.

use super::chain::ChainId;
use super::kind::kinds;
use crate::types::id::Key;
use serde::{Deserialize, Serialize};

/// A message from or to a member whose disk is full. Neither is answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskMessage {
    /// Reports the state of the sender's disk.
    Space {
        /// Whether it rejects values.
        is_full: bool,
    },
    /// Lets a replica that is excluded from its chain free the space of a key that has been deleted since.
    Discard {
        /// The chain, in the epoch in which the deletion was sequenced.
        of: ChainId,
        /// The key.
        key: Key,
    },
}

kinds! {
    /// Kinds of [`DiskMessage`].
    DiskKind of DiskMessage
    136 Space "DiskSpace" Control background,
    137 Discard "Discard" Data,
}
