//! Turns on tombstone GC, with a delay so short that its rounds race with requests, faults and moves.

use super::topology::GeneratedShape;
use crate::rng::Stream;
use quorate_traces::names::Blob;
use quorate_traces::{KeyStep, Level, Op, OpKind, Plan, TransactionPlan};

/// The length of the workload in resend intervals. A pass starts at most once per interval.
const WORKLOAD_RESENDS: u64 = 30;

/// Makes the workload long enough for several rounds.
pub(super) fn stretch_workload(generated: &mut GeneratedShape) {
    let timeouts = &mut generated.shape.timeouts;
    if timeouts.election == 0 {
        return;
    }
    timeouts.resend = timeouts.resend.min(timeouts.election / 2);
    let extra = (generated.work_from + WORKLOAD_RESENDS * timeouts.resend).saturating_sub(generated.work_to);
    generated.work_to += extra;
    generated.shape.phases.heal_at += extra;
    generated.shape.service.iter_mut().for_each(|service| service.at += extra / 2);
}

pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) {
    // A fence is a Raft entry.
    if plan.shape.timeouts.election == 0 {
        return;
    }
    let delay = rng.pick(&[1, 1, 1, plan.shape.timeouts.resend, plan.shape.timeouts.request]);
    plan.gc_delay = Some(delay);
    let percent = rng.pick(&[10, 30, 50]);
    for op in plan.ops.iter_mut().filter(|op| op.what == OpKind::Put && op.lasts.is_none()) {
        if rng.below(100) < percent {
            (op.what, op.value) = (OpKind::Delete, None);
        }
    }
    if rng.one_in(2) {
        watch_across_purge(plan, rng);
    }
}

/// Makes one client write and delete a chain key, read it before or after that, and much later send a transaction that
/// watches the read.
fn watch_across_purge(plan: &mut Plan, rng: &mut Stream) {
    let mut plain: Vec<&mut Op> =
        plan.ops.iter_mut().filter(|op| super::chains::is_chained(op) && op.what != OpKind::Swap).collect();
    let [first, second, third, .., exec] = &mut plain[..] else { return };
    let (read, kinds) = match rng.one_in(4) {
        true => (third.op, [OpKind::Put, OpKind::Delete, OpKind::Get, OpKind::Swap]),
        false => (first.op, [OpKind::Get, OpKind::Put, OpKind::Delete, OpKind::Swap]),
    };
    let (client, mut transaction) = (first.client, TransactionPlan::new(exec.op, vec![KeyStep::Add(1)]));
    (transaction.watch, transaction.since) = (true, Some(read));
    for (op, what) in [first, second, third, exec].into_iter().zip(kinds) {
        (op.key, op.client, op.level, op.lasts) = (Blob::text("cas/watched"), client, Level::Keyspace, None);
        (op.what, op.value) = (what, (what == OpKind::Put).then(|| Blob::text("1")));
    }
    plan.transactions.push(transaction);
}
