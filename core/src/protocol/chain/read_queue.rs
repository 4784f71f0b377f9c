//! The pending reads of one chain partition. The protocol is described in the `reading` module.

use crate::io::message::ChainAnswer;
use crate::types::id::{Key, NodeId, RequestId};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A read request and its coordinator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reader {
    pub(super) from: NodeId,
    pub(super) request: RequestId,
    pub(super) key: Key,
}

/// A read result that is valid only if this node is still a chain member.
type Doubted = (Reader, ChainAnswer);

/// The reads of one partition that cannot be answered yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Reading {
    /// Reads waiting for the update with this sequence number to commit.
    pub(super) behind: Vec<(u64, Reader)>,
    pub(super) doubted: Vec<Doubted>,
    pub(super) round: u64,
    /// The confirmation round in flight: the members that have not confirmed yet, and the results waiting for them.
    pub(super) asked: Option<(BTreeSet<NodeId>, Vec<Doubted>)>,
}

impl Reading {
    pub(super) fn is_open(&self) -> bool {
        !self.behind.is_empty() || !self.doubted.is_empty() || self.asked.is_some()
    }

    /// Abandons the confirmation round after an epoch change, so that its reads are confirmed again.
    pub(super) fn ask_anew(&mut self) {
        if let Some((_, answers)) = self.asked.take() {
            self.doubted.splice(0..0, answers);
        }
    }

    /// Removes and returns all waiting reads.
    pub(super) fn take_readers(&mut self) -> impl Iterator<Item = Reader> + use<> {
        self.ask_anew();
        let Reading { behind, doubted, .. } = core::mem::take(self);
        behind.into_iter().map(|(_, reader)| reader).chain(doubted.into_iter().map(|(reader, _)| reader))
    }
}
