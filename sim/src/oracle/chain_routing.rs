//! Dispatches the observations of the chain log oracle.

use super::outcomes::chain_log::Sequenced;
use super::outcomes::chain_model::ChainRequest;
use super::property::{Property, fail_check, node_id_at};
use super::{Oracles, ViolationSink};
use crate::keys::Keys;
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::types::chain_update::Update;
use quorate_core::types::id::{PartitionRef, RequestId};
use quorate_core::types::version::{Hlc, Record};

/// A step in the life of a chain request or of its update.
pub(crate) enum ChainEvent<'a> {
    /// A client starts an operation, when a correct wall clock reads `at`.
    OpStarted { op: u32, key: usize, request: ChainRequest, at: Hlc },
    /// A coordinator, whose cluster has this version, runs a call under a request ID.
    Accepted { call: usize, request_id: RequestId },
    /// The node that an update's version names writes it. `is_current` says whether it is the head in that epoch.
    Sequenced { chain: PartitionRef, sequenced: Sequenced, is_current: bool, at: u64 },
    /// A tail commits the chain's next position, where it holds this update.
    Committed { chain: PartitionRef, update: Option<&'a Update>, at: u64 },
    /// A coordinator, whose cluster has this version, answers a call.
    Answered { node: usize, call: usize, response: &'a ClientResponse },
    /// An operation ends. `before` is the key's earlier value, if the client was shown it.
    OpEnded { op: u32, has_failed: bool, before: Option<Option<Bytes>> },
    /// A joining member stores a copy of a key's record.
    Copied { node: usize, key: usize, record: &'a Record },
    /// A node announces whether it trusts its wall clock.
    TrustChanged { node: usize, is_trusted: bool },
}

impl Oracles {
    /// Returns whether the chain log oracle follows this run.
    pub(crate) fn follows_chain_logs(&self) -> bool {
        self.has_chain_logs && !self.has_undetected_rollback()
    }

    pub(super) fn on_chain_event(&mut self, keys: &Keys, event: ChainEvent<'_>, violations: &mut ViolationSink) {
        if !self.follows_chain_logs() {
            return;
        }
        let chain_op = |call: usize| {
            let op = self.answers.op_of_call(call)?;
            let key = self.ops[op as usize].key as usize;
            keys[key].is_chained().then_some((op, key))
        };
        match event {
            ChainEvent::OpStarted { op, key, request, at } => self.chain_log.on_op_started(op, key, request, at),
            ChainEvent::Accepted { call, request_id } => {
                let Some((op, _)) = chain_op(call) else { return };
                self.chain_log.on_accepted(op, request_id);
            }
            ChainEvent::Sequenced { chain, sequenced, is_current, at } => {
                let may_be_trusted = self.clocks.may_be_trusted(sequenced.head.node);
                self.chain_log.on_sequenced(chain, sequenced, is_current, may_be_trusted, at);
            }
            ChainEvent::Committed { chain, update, at } => {
                let (result, key, op) = self.chain_log.on_committed(chain, update, at);
                violations.record(key, op, result);
            }
            ChainEvent::Answered { node, call, response } => {
                let Some((op, key)) = chain_op(call) else { return };
                violations.record(key, op, self.chain_log.check_response(op, response));
                if response.outcome == Outcome::Refused(RequestRefusal::NoExpiry) {
                    let message = format!("{} refused a TTL or a transaction", node_id_at(node));
                    violations.record(key, op, fail_check(Property::JustifiedRefusal, message));
                }
            }
            ChainEvent::OpEnded { op, has_failed, before } => {
                let key = self.ops[op as usize].key as usize;
                violations.record(key, op, self.chain_log.on_op_ended(op, has_failed, before.as_ref()));
            }
            ChainEvent::Copied { node, key, record } => {
                violations.record(key, None, self.chain_log.check_copy(node, key, record));
            }
            ChainEvent::TrustChanged { node, is_trusted } => self.chain_log.on_trust_changed(node, is_trusted),
        }
    }
}
