//! An update in a member's memory, with the state of its write and the coordinators that wait for it.

use crate::io::message::ObservedValue;
use crate::types::chain_update::Update;
use crate::types::id::{NodeId, RequestId};
use crate::types::time::Instant;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// An update that has not been applied yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingUpdate {
    pub(super) update: Update,
    pub(super) disk: WriteState,
    /// When the update was last sent on: first to the local disk, and then to the successor.
    pub(super) sent_at: Instant,
    /// On the head: the coordinator waiting for the result, and the key's previous state.
    pub(super) requester: Option<(NodeId, Option<ObservedValue>)>,
    /// Other coordinators that sent the same client-chosen id, with their request ids.
    pub(super) other_requesters: Vec<(NodeId, RequestId)>,
}

/// The state of an update's write to the local disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum WriteState {
    Writing,
    Durable,
    /// The write failed and must be retried.
    Failed,
}

impl PendingUpdate {
    pub(super) fn new(update: Update, requester: Option<(NodeId, Option<ObservedValue>)>) -> Self {
        Self { update, disk: WriteState::Writing, sent_at: Instant::ZERO, requester, other_requesters: Vec::new() }
    }
}
