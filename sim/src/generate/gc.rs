//! Turns on tombstone GC, with a delay so short that its rounds race with requests, faults and moves.

use super::topology::GeneratedShape;
use crate::rng::Stream;
use quorate_traces::{OpKind, Plan, WorkloadStep};

/// The length of the workload in resend intervals. A pass starts at most once per interval.
const WORKLOAD_RESENDS: u64 = 30;

/// Makes the workload long enough for several rounds.
pub(super) fn stretch_workload(generated: &mut GeneratedShape) {
    let timeouts = &mut generated.shape.patience;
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
    if plan.shape.patience.election == 0 {
        return;
    }
    let delay = rng.pick(&[1, 1, 1, plan.shape.patience.resend, plan.shape.patience.request]);
    plan.directives.push(WorkloadStep::Gc { delay }.into());
    let percent = rng.pick(&[10, 30, 50]);
    for op in plan.ops.iter_mut().filter(|op| op.what == OpKind::Put && op.lasts.is_none()) {
        if rng.below(100) < percent {
            (op.what, op.value) = (OpKind::Delete, None);
        }
    }
}
