//! Streaming: the bulk copy that precedes the rebuild of a replica.
//!
//! The target pulls a partition in key order from one source, in large batches. It stores each batch and its cursor in
//! one log record, so after a crash of either side at most one batch per partition is repeated. A source keeps no state
//! between batches, and the target turns to another one if it is silent.
//!
//! A stream only saves time. The replica is in sync once `rebuild` has reconciled it with every required source, which
//! skips the Merkle leaves that already match. Chains have their own transfer (`chain/join.rs`).

mod pulls;
mod source;
mod target;

use crate::io::message::stream::StreamMessage;
use crate::io::storage_op::StoreOutcome;
use crate::state::context::{Context, NodeState};
use crate::types::id::{NodeId, StoreToken};
use crate::types::limits::Limits;
use serde::{Deserialize, Serialize};
use source::StreamSource;
use target::StreamTarget;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Streams {
    pub(crate) source: StreamSource,
    pub(crate) target: StreamTarget,
}

impl Streams {
    pub(crate) fn recover(shared: &NodeState) -> Self {
        let mut streams = Self::default();
        streams
            .target
            .track(shared, shared.cluster.each_changed_partition().chain(shared.cluster.learned_partitions()));
        streams
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: StreamMessage) {
        match message {
            StreamMessage::Pull(pull) => self.source.on_pull(cx, from, pull),
            StreamMessage::Batch(pull, batch) => self.target.on_batch(cx, from, &pull, batch),
        }
    }

    pub(crate) fn check_invariants(&self, limits: &Limits) {
        self.source.check_invariants(limits);
        self.target.check_invariants(limits);
    }

    pub(crate) fn awaits(&self, token: StoreToken) -> bool {
        self.source.awaits(token) || self.target.awaits(token)
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        match self.source.awaits(token) {
            true => self.source.on_stored(cx, token, outcome),
            false => self.target.on_stored(cx, token, outcome),
        }
    }
}
