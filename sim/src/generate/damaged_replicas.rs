//! Damages neighbouring keys on several replicas: at once, during each other's repair, or beside a lost disk.
//!
//! Mostly every key keeps an intact copy, and the cluster must heal by itself. Otherwise an operator gives up the rest.

use super::chains::is_permanent_damage;
use super::{GenerateOptions, Scenario};
use crate::oracle::has_timing_bounds;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultRecord, LastReads, Plan, ServicePlan};

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let shape = &plan.shape;
    let is_suitable =
        matches!(options.scenario, Scenario::Default | Scenario::Chains | Scenario::Siblings | Scenario::Disk)
            && options.is_unrestricted()
            && shape.timeouts.election > 0
            && shape.phases.last_reads == LastReads::default()
            && shape.service.as_ref().is_none_or(|service| service.proposes && service.leaves == 0)
            && shape.cluster.keyspaces.iter().all(|keyspace| keyspace.n >= 3)
            && !plan.ops.is_empty()
            && !has_timing_bounds(plan);
    if !is_suitable || !rng.one_in(3) {
        return;
    }

    let (election, nodes) = (shape.timeouts.election, shape.cluster.nodes);
    let start =
        plan.ops[rng.between(plan.ops.len() as u64 / 3, plan.ops.len() as u64 - 1) as usize].at.max(3 * election);
    let period = rng.pick(&[1, election, 5 * election]);
    let mut victims = Vec::from_iter((1..=nodes).map(NodeId));
    rng.shuffle(&mut victims);
    let wiped = victims.pop_if(|_| rng.one_in(3));

    let (base, spacing) = (rng.below(500_000) as u32, rng.pick(&[0, 1, 1, 1, 2, 2]));
    let mut faults = Vec::from_iter(wiped.map(|n| Fault::Wipe { n, down: rng.log_uniform(1_000, 4 * election) }));
    for (number, n) in (0..).zip(victims) {
        let first = if rng.one_in(8) { Fault::NO_KEY } else { base + spacing * (number % 3) };
        faults.push(Fault::TreeRot { n, first, more: rng.pick(&[0, 0, 1, 3]) });
        let (disk, down) =
            (rng.pick(&[DiskFate::KeepUnsynced, DiskFate::LoseUnsynced]), rng.log_uniform(100, election));
        faults.extend(rng.one_in(6).then_some(Fault::Crash { n, point: CrashPoint::Now, disk, down }));
    }
    plan.faults.retain(|record| !is_permanent_damage(record.fault.kind()));
    plan.faults.extend(faults.into_iter().map(|fault| FaultRecord { at: start + rng.below(period), fault }));
    plan.faults.sort_by_key(|record| record.at);
    (plan.first_version, plan.unindexed_until, plan.version4_at) = (None, None, Some(0));

    let shape = &mut plan.shape;
    let told_after = vec![0; shape.cluster.machines() as usize];
    let operator = ServicePlan { at: start, told_after, proposes: true, moves_nothing: true, ..ServicePlan::default() };
    shape.service.get_or_insert(operator).mends = true;
    shape.phases.heal_at = shape.phases.heal_at.max(start + period + rng.between(1, 6) * election);
    shape.phases.live_within =
        shape.phases.live_within.map(|within| within + 40 * election + 8 * shape.timeouts.request);
}

/// Gives the WAL room for the restore of a row. That holds its key four times: in both bounds, a deletion and a merge.
pub(super) fn fit_long_keys(plan: &mut Plan) {
    let has_lost_rows = plan.faults.iter().any(|record| matches!(record.fault, Fault::TreeRot { .. }));
    if has_lost_rows && plan.ops.iter().any(|op| op.key.0.len() > 1 << 10) {
        let disk = &mut plan.shape.disk;
        (disk.batch_bytes_max, disk.segment_bytes) =
            (disk.batch_bytes_max.max(128 << 10), disk.segment_bytes.max(256 << 10));
    }
}
