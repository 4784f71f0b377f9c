//! The pending reads of one chain partition. The protocol is described in the `read` module.

use crate::io::message::scan::RowsReply;
use crate::io::message::{Body, ChainAnswer, ChainMessage, ScanMessage};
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
    /// Whether the value in the answer may be empty.
    pub(super) is_for_metadata: bool,
}

/// A read result that is valid only if this node is still a chain member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct UnconfirmedRead {
    pub(super) from: NodeId,
    pub(super) request: RequestId,
    pub(super) result: ReadResult,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum ReadResult {
    Key(ChainAnswer),
    Page(RowsReply),
}

impl UnconfirmedRead {
    /// Returns the reply to send once the result is confirmed.
    pub(super) fn into_reply(self) -> Body {
        match self.result {
            ReadResult::Key(answer) => Body::Chain(ChainMessage::Answer { request: self.request, answer }),
            ReadResult::Page(reply) => Body::Scan(ScanMessage::Reply(self.request, reply)),
        }
    }

    /// Returns the size of the value that a read of one key has found.
    pub(super) fn value_bytes(&self) -> usize {
        let value = match &self.result {
            ReadResult::Key(ChainAnswer::Found { value, .. }) => value,
            ReadResult::Key(ChainAnswer::Expiring(observed)) => &observed.state.value,
            ReadResult::Key(_) | ReadResult::Page(_) => &None,
        };
        value.as_ref().map_or(0, |value| value.len())
    }

    fn refusal(&self) -> Body {
        match self.result {
            ReadResult::Key(_) => elsewhere(self.request),
            ReadResult::Page(_) => Body::Scan(ScanMessage::Abandoned(self.request)),
        }
    }
}

fn elsewhere(request: RequestId) -> Body {
    Body::Chain(ChainMessage::Answer { request, answer: ChainAnswer::Elsewhere })
}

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

    /// Removes all waiting reads, and returns the refusal for each coordinator.
    pub(super) fn refuse_all(&mut self) -> impl Iterator<Item = (NodeId, Body)> + use<> {
        self.restart_confirmation();
        let PendingReads { awaiting_commit, unconfirmed, round, .. } = core::mem::take(self);
        self.round = round;
        let waiting = awaiting_commit.into_iter().map(|(_, reader)| (reader.from, elsewhere(reader.request)));
        waiting.chain(unconfirmed.into_iter().map(|read| (read.from, read.refusal())))
    }
}
