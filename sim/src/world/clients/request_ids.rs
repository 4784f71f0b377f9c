//! Request IDs: each operation has its own, unless the plan makes some writes send a wrong one.

use super::Clients;
use crate::oracle::Observation;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use quorate_core::cluster::ClusterVersion;
use quorate_core::types::id::{Boot, ClientId, Incarnation, OperationId};
use quorate_traces::{KeyStep, Op, OpKind};
use serde::{Deserialize, Serialize};

/// The share of the wrong IDs on chain keys that were never issued is one in this many.
const UNISSUED_EVERY: u32 = 4;

/// The request ID that an operation sends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SentId {
    #[default]
    Own,
    /// Its own, which a later operation has reused.
    Shared,
    /// That of an earlier operation.
    Reused { of: u32 },
    /// One from a future boot of its coordinator.
    Unissued(ClientId),
}

impl Clients {
    /// Returns the request ID of an operation that has started, if it sends one.
    pub(super) fn request_id(&self, cx: &Context, op: u32) -> Option<OperationId> {
        let sent = self.progress[op as usize].sent_id;
        let owner = if let SentId::Reused { of } = sent { of } else { op };
        let (planned_op, key) = self.op(owner);
        // A chain refuses the numbers below that of a client which it has evicted. If a run has many more clients
        // than a chain tracks, their numbers must therefore grow with time.
        let number = if self.failover.is_some() || self.has_small_client_table { owner } else { planned_op.client };
        planned_op.id.then(|| {
            let client = match (sent, cx.keys[key as usize].is_chained()) {
                (SentId::Unissued(client), _) => client.to_string(),
                // Build the client IDs as if one node had issued them all.
                (_, true) => ClientId { incarnation: Incarnation(1), boot: Boot(1), number: number.into() }.to_string(),
                (_, false) => format!("c{}", planned_op.client),
            };
            OperationId::checked(client.into(), u64::from(owner) + 1).expect("the client ID is short enough")
        })
    }

    /// Gives an operation that is starting a wrong ID, if it is its turn.
    pub(super) fn choose_id(&mut self, cx: &mut Context, hosts: &Hosts, op: u32) {
        let (planned_op, key) = self.op(op);
        let is_due = |every: &u32| is_named_write(planned_op) && planned_op.op.is_multiple_of(*every);
        let Some(every) = self.wrong_ids_every.filter(is_due) else { return };
        if cx.keys[key as usize].is_chained() && planned_op.op.is_multiple_of(every.saturating_mul(UNISSUED_EVERY)) {
            let coordinator = hosts.all[planned_op.via.0 as usize - 1].running();
            let Some(sender) = coordinator.and_then(|running| running.node.sender()) else { return };
            let client = ClientId { incarnation: sender.incarnation, boot: Boot(u64::MAX), number: op.into() };
            self.progress[op as usize].sent_id = SentId::Unissued(client);
            cx.observe(Observation::WrongId { op, reused: None });
        } else if let Some(of) = (0..op).rev().find(|earlier| self.can_reuse(cx, hosts, op, *earlier)) {
            self.progress[op as usize].sent_id = SentId::Reused { of };
            self.progress[of as usize].sent_id = SentId::Shared;
            cx.observe(Observation::WrongId { op, reused: Some(of) });
        }
    }

    /// Returns whether one table would see both operations, and must tell them apart.
    fn can_reuse(&self, cx: &Context, hosts: &Hosts, op: u32, earlier: u32) -> bool {
        let [(new, new_key), (old, old_key)] = [op, earlier].map(|op| self.op(op));
        let (new_info, old_info) = (&cx.keys[new_key as usize], &cx.keys[old_key as usize]);
        let shares_table = match new_info.is_chained() {
            true => new_info.partition == old_info.partition,
            false => !old_info.is_chained() && new.via == old.via,
        };
        let overwrite = |op: u32| match self.ops[op as usize].what {
            OpKind::Put => Some(self.written_value(op)),
            OpKind::Delete => Some(None),
            OpKind::Get | OpKind::Expire | OpKind::Swap => None,
        };
        let has_version_4 =
            || hosts.all.iter().all(|it| it.cluster().is_some_and(|it| it.version() >= ClusterVersion(4)));
        let differs = new_key != old_key
            || overwrite(op).zip(overwrite(earlier)).is_some_and(|(new, old)| new != old)
            || self.edits(op) != self.edits(earlier) && has_version_4();
        let progress = &self.progress[earlier as usize];
        is_named_write(old) && progress.attempts > 0 && progress.sent_id == SentId::Own && shares_table && differs
    }

    /// Returns the steps of an operation whose result depends on the old value. Only cluster version 4 compares them.
    fn edits(&self, op: u32) -> Vec<&KeyStep> {
        let steps = self.transaction_plan(op).into_iter().flat_map(|plan| &plan.steps);
        steps.filter(|step| matches!(step, KeyStep::Add(_) | KeyStep::Append(_))).collect()
    }
}

fn is_named_write(op: &Op) -> bool {
    op.id && matches!(op.what, OpKind::Put | OpKind::Delete | OpKind::Swap)
}
