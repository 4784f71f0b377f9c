//! Who waits to read something of one partition, and for what; see [`super::reading`].

use crate::io::message::ChainAnswer;
use crate::types::id::{Key, NodeId, RequestId};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Who reads what.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reader {
    pub(super) from: NodeId,
    pub(super) request: RequestId,
    pub(super) key: Key,
}

/// An answer that is true if this member still is one.
type Doubted = (Reader, ChainAnswer);

/// The reads of one partition that wait for something.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Reading {
    /// Until everybody has an update.
    pub(super) behind: Vec<(u64, Reader)>,
    pub(super) doubted: Vec<Doubted>,
    pub(super) round: u64,
    /// Whose word is missing, and the answers that wait for it.
    pub(super) asked: Option<(BTreeSet<NodeId>, Vec<Doubted>)>,
}

impl Reading {
    pub(super) fn is_open(&self) -> bool {
        !self.behind.is_empty() || !self.doubted.is_empty() || self.asked.is_some()
    }

    /// The epoch is another one: whoever was asked is asked again.
    pub(super) fn ask_anew(&mut self) {
        if let Some((_, answers)) = self.asked.take() {
            self.doubted.splice(0..0, answers);
        }
    }

    /// Everybody who waits for something to read here.
    pub(super) fn take_readers(&mut self) -> impl Iterator<Item = Reader> + use<> {
        self.ask_anew();
        let Reading { behind, doubted, .. } = core::mem::take(self);
        behind.into_iter().map(|(_, reader)| reader).chain(doubted.into_iter().map(|(reader, _)| reader))
    }
}
