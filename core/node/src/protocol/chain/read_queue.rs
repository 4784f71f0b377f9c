//! The pending reads of one chain partition. The protocol is described in the `read` module.

use crate::io::message::ChainAnswer;
use crate::types::id::{Key, NodeId, RequestId};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A read request and its coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReadRequest {
    pub(super) from: NodeId,
    pub(super) request: RequestId,
    pub(super) key: Key,
}

/// A read result that is valid only if this node is still a chain member.
type UnconfirmedRead = (ReadRequest, ChainAnswer);

/// The reads of one partition that cannot be answered yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingReads {
    /// Reads waiting for the update with this sequence number to commit.
    pub(super) awaiting_commit: Vec<(u64, ReadRequest)>,
    pub(super) unconfirmed: Vec<UnconfirmedRead>,
    pub(super) round: u64,
    /// The confirmation round in flight: the members that have not confirmed yet, and the results waiting for them.
    pub(super) confirming: Option<(BTreeSet<NodeId>, Vec<UnconfirmedRead>)>,
}

impl PendingReads {
    pub(super) fn has_pending(&self) -> bool {
        !self.awaiting_commit.is_empty() || !self.unconfirmed.is_empty() || self.confirming.is_some()
    }

    /// Abandons the confirmation round after an epoch change, so that its reads are confirmed again.
    pub(super) fn restart_confirmation(&mut self) {
        if let Some((_, answers)) = self.confirming.take() {
            self.unconfirmed.splice(0..0, answers);
        }
    }

    /// Removes and returns all waiting reads.
    pub(super) fn take_readers(&mut self) -> impl Iterator<Item = ReadRequest> + use<> {
        self.restart_confirmation();
        let PendingReads { awaiting_commit, unconfirmed, .. } = core::mem::take(self);
        awaiting_commit.into_iter().map(|(_, reader)| reader).chain(unconfirmed.into_iter().map(|(reader, _)| reader))
    }
}
