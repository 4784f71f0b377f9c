//! Generates triggers, which aim bursts of operations and short faults at the transitions of a run.

use super::chains::{is_chained, is_permanent_damage};
use super::{GenerateOptions, Scenario};
use crate::oracle::has_timing_bounds;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{Fault, FaultKind, FaultRecord, OperatorAction, Plan, Transition, TriggerPlan, TriggeredFault};

const FAULTS: [(TriggeredFault, FaultKind); 4] = [
    (TriggeredFault::Crash, FaultKind::Crash),
    (TriggeredFault::Pause, FaultKind::Pause),
    (TriggeredFault::Partition, FaultKind::Partition),
    (TriggeredFault::SlowDisk, FaultKind::SlowDisk),
];

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let has_chains = plan.ops.iter().any(is_chained);
    let is_fixed =
        options.scenario.fails_on_purpose() || options.scenario == Scenario::Quiet || has_timing_bounds(plan);
    if is_fixed || rng.below(4) >= if has_chains { 3 } else { 2 } {
        return;
    }
    // One more fault could shrink a chain to the member whose disk is damaged.
    let may_fail = !(has_chains && plan.faults.iter().any(|record| is_permanent_damage(record.fault.kind())));
    let aims = activity_transitions(plan);
    let shape = &mut plan.shape;
    let (request, election) = (shape.timeouts.request, shape.timeouts.election);
    let mut transitions = vec![Transition::Handoff, Transition::Handoff, Transition::Rejoin, Transition::Removal];
    transitions.extend(aims);
    if election > 0 || shape.service.is_some() {
        transitions.extend([Transition::Move, Transition::Move, Transition::Election, Transition::Acknowledgement]);
    }
    if has_chains {
        transitions.extend([Transition::ChainJoin; 4]);
        if options.allows(FaultKind::Partition) && may_fail && shape.cluster.nodes > 1 {
            // A join needs an exclusion, and has rows to fetch only if the chain has been written meanwhile.
            let mut others: Vec<NodeId> = (1..=shape.cluster.machines()).map(NodeId).collect();
            let excluded = others.swap_remove(rng.below(shape.cluster.nodes.into()) as usize);
            let at = plan.ops[rng.below(plan.ops.len() as u64) as usize].at;
            let until = at + 4 * election;
            plan.faults.push(FaultRecord { at, fault: Fault::Partition { a: vec![excluded], b: others, until } });
            plan.faults.sort_by_key(|record| record.at);
        }
    }

    let longest = if election > 0 { 4 * election } else { request };
    for _ in 0..rng.between(2, 8) {
        let ops = if options.ops.is_some() { 0 } else { rng.pick(&[0, 4, 8, 16]) };
        let mut trigger = TriggerPlan::new(rng.pick(&transitions), ops);
        let ((fault, kind), micros) = (rng.pick(&FAULTS), rng.log_uniform(longest / 30, longest) as u32);
        let occurrences = match trigger.on {
            Transition::Upgrade | Transition::NewKeyspace => 2,
            Transition::ChainJoin | Transition::Stream => 4,
            _ => 12,
        };
        trigger.skip = rng.log_uniform(1, occurrences) as u16 - 1;
        trigger.fault = (may_fail && options.allows(kind) && (ops == 0 || rng.one_in(2))).then_some((fault, micros));
        plan.triggers.extend((ops > 0 || trigger.fault.is_some()).then_some(trigger));
    }
    // Most transitions follow the end of a fault, and triggers end with the healing.
    shape.phases.heal_at += 2 * longest;
}

/// Returns the starts of the activities that only some plans have.
fn activity_transitions(plan: &Plan) -> Vec<Transition> {
    let mut transitions = Vec::new();
    if plan.gc_delay.is_some() {
        transitions.extend([Transition::GcConfirm, Transition::GcFence]);
        transitions.extend(plan.shape.cluster.keyspaces.iter().any(|it| it.sloppy).then_some(Transition::GcDrain));
    }
    transitions.extend((!plan.scans.is_empty()).then_some(Transition::Scan));
    transitions.extend(plan.shape.service.is_some().then_some(Transition::Stream));
    for step in &plan.operator {
        match step.action {
            OperatorAction::Upgrade => transitions.push(Transition::Upgrade),
            OperatorAction::AddKeyspace(_) => transitions.push(Transition::NewKeyspace),
            _ => {}
        }
    }
    transitions
}
