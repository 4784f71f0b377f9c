//! Generates runs in which only one of hinted handoff, anti-entropy and read repair can repair a replica.
//!
//! A node misses the last writes. Hints are switched off by losing the requests for them, which works for the keys of
//! which the coordinator is not a replica. Read repair is switched off by not reading.

use super::large_counters::rely_on_read_repair;
use super::{GenerateOptions, Scenario, sort_and_renumber_ops};
use crate::rng::Stream;
use quorate_core::io::message::{HintKind, Kind};
use quorate_core::types::id::NodeId;
use quorate_traces::{Fault, FaultRecord, LastReads, OpKind, Plan};

const REPAIR_INTERVAL: u64 = 300_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mechanism {
    Hints,
    AntiEntropy,
    ReadRepair,
}

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let shape = &mut plan.shape;
    let is_suitable =
        shape.service.is_none() && shape.timeouts.probe == 0 && shape.cluster.nodes > shape.cluster.rf.into();
    if options.scenario != Scenario::Default || !options.is_unrestricted() || !is_suitable || !rng.one_in(3) {
        return;
    }
    let mechanism = rng.pick(&[Mechanism::Hints, Mechanism::AntiEntropy, Mechanism::ReadRepair]);
    let (at, until) = (plan.ops[plan.ops.len() / 2].at, shape.phases.heal_at + 2 * shape.timeouts.request);
    let mut others: Vec<NodeId> = (1..=shape.cluster.nodes).map(NodeId).collect();
    rng.shuffle(&mut others);
    let isolated = others.split_off(others.len() - 1);
    plan.ops.retain(|op| op.what != OpKind::Get || op.at <= at);
    plan.ops.iter_mut().filter(|op| op.at >= at).for_each(|op| op.via = others[0]);
    plan.faults = vec![FaultRecord { at, fault: Fault::Partition { a: isolated, b: others, until } }];
    (shape.phases.heal_at, shape.phases.last_reads, shape.timeouts.repair) = (until, LastReads::Nobody, 0);
    match mechanism {
        Mechanism::Hints => {}
        Mechanism::AntiEntropy => shape.timeouts.repair = REPAIR_INTERVAL,
        Mechanism::ReadRepair => {
            shape.phases.last_reads = LastReads::OneNode;
            rely_on_read_repair(shape);
        }
    }
    if mechanism != Mechanism::Hints {
        let kind = Kind::Hint(HintKind::Keep).name().to_owned();
        plan.faults.push(FaultRecord { at, fault: Fault::Filter { kind, until } });
    }
    sort_and_renumber_ops(plan);
}
