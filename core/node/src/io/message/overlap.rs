//! Messages that let the members of a chain sync an update at the same time.

use super::chain::ChainId;
use super::kind::kinds;
use crate::types::chain_update::Update;
use crate::types::id::Boot;
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A message about early updates: those that a member stores before its predecessors have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OverlapMessage {
    /// Lets a member store an update that the head is still writing. It is sent once, and not answered.
    Prepare {
        /// The chain.
        of: ChainId,
        /// The head's replica.
        head: LinkId,
        /// Whether all updates before this one are durable on the head.
        follows_durable: bool,
        /// The update.
        update: Box<Update>,
    },
    /// Asks the predecessor which of the updates that a restarted member has loaded belong to the chain.
    Verify {
        /// The chain.
        of: ChainId,
        /// The sender's replica.
        member: LinkId,
        /// The sequence number of the first update.
        first: u64,
        /// The digests of consecutive updates.
        digests: Vec<u64>,
    },
    /// The reply to `Verify`.
    Verified {
        /// The chain.
        of: ChainId,
        /// Echoed from the request.
        member: LinkId,
        /// The updates up to this sequence number belong to the chain. The later ones have not been committed.
        up_to: u64,
    },
}

kinds! {
    /// Kinds of [`OverlapMessage`].
    OverlapKind of OverlapMessage
    138 Prepare "PrepareUpdate" Data,
    139 Verify "VerifyUpdates" Data,
    140 Verified "UpdatesVerified" Data,
}

/// Identifies a node's replica of a chain from one load from disk to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkId {
    /// The node's boot.
    pub boot: Boot,
    /// The number of the load within that boot.
    pub instance: u64,
}
