//! Generates moves of partitions in which one replica has unreadable rows. No operator restarts its node meanwhile.

use super::GenerateOptions;
use super::chains::is_permanent_damage;
use crate::oracle::STRAGGLER_TIMEOUTS;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{Fault, FaultKind, FaultRecord, Plan};

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let shape = &mut plan.shape;
    let Some(service) = shape.service.as_mut().filter(|it| it.proposes && !it.moves_nothing) else { return };
    // Chain plans have their own scenario for disk damage.
    let is_within_budget = shape.cluster.keyspaces.iter().all(|it| it.n >= 3 && it.mode != Mode::Chain)
        && !plan.faults.iter().any(|record| is_permanent_damage(record.fault.kind()));
    if !is_within_budget || !options.allows(FaultKind::TreeRot) || !rng.one_in(2) {
        return;
    }

    let n = NodeId(rng.below(shape.cluster.nodes.into()) as u32 + 1);
    let fault = Fault::TreeRot { n, first: rng.below(500_000) as u32, more: rng.pick(&[0, 3, 100]) };
    plan.faults.push(FaultRecord { at: service.at, fault });
    plan.faults.sort_by_key(|record| record.at);
    service.mends = false;

    // Each partition may move twice, and each move waits for the damaged source before it does without.
    let moves = 2 * u64::from(shape.cluster.partitions);
    shape.phases.live_within =
        shape.phases.live_within.map(|within| within + moves * STRAGGLER_TIMEOUTS * shape.timeouts.request);
}
