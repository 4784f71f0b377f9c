//! Generates hinted handoff settings (sloppy quorums, hint limits and replay windows) and the partitions that exercise
//! them.

use super::{GenerateOptions, Scenario, sort_and_renumber_ops};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Levels;
use quorate_traces::{Fault, FaultKind, FaultRecord, Plan};

const MS: u64 = 1_000;

/// Chooses the hint settings. Runs are short, so some get a limit that fits only a few records, one hint per replica or
/// nothing, and some get a very short maximum hint age.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let timeout = &mut plan.shape.timeouts;
    timeout.hint_bytes_max = rng.pick(&[64 << 20, 64 << 20, 64 << 20, 64 << 20, 1_000, 200, 100, 0]);
    timeout.hint_window_bytes = rng.pick(&[256 << 10, 256 << 10, 150, 1]);
    timeout.repair = rng.pick(&[0, 0, 50 * MS, 300 * MS]);
    let is_enabled = match options.scenario {
        Scenario::Default | Scenario::ReplaceHome | Scenario::Siblings | Scenario::Network | Scenario::Disk => {
            rng.one_in(2)
        }
        Scenario::Hints | Scenario::CutOff => true,
        Scenario::UnsafeQuorum
        | Scenario::Quiet
        | Scenario::OneClock
        | Scenario::Unlimited
        | Scenario::Gossip
        | Scenario::Elections
        | Scenario::Chains
        | Scenario::SlowClock
        | Scenario::Realistic => false,
    };
    for keyspace in &mut plan.shape.cluster.keyspaces {
        let is_allowed = keyspace.mode.rules().levels == Levels::PerRequest && !keyspace.linearizable;
        keyspace.sloppy = is_enabled && is_allowed;
    }
    if options.scenario != Scenario::CutOff && rng.one_in(4) {
        plan.shape.timeouts.hint_age_max = rng.pick(&[300 * MS, 0]);
    }
}

/// Chooses the intervals in which replicas are partitioned away, each long enough for all nodes to notice. Moves most
/// operations into those intervals and onto the first key.
pub(super) fn choose_outages(plan: &mut Plan, rng: &mut Stream) -> Vec<(u64, u64)> {
    let Some(first) = plan.ops.first().cloned() else { return Vec::new() };
    let (times, mut at) = (rng.between(2, 4), first.at + rng.below(100 * MS));
    let mut intervals = Vec::new();
    for _ in 0..times {
        let until = at + rng.between(500, 1_200) * MS;
        intervals.push((at, until));
        at = until + rng.between(200, 1_500) * MS;
    }
    for op in &mut plan.ops {
        let (from, to) = rng.pick(&intervals);
        op.at = match rng.below(3) {
            0 => rng.between(first.at, at),
            // Replicas return during the request, and reply alongside their fallbacks.
            1 => rng.between(to, to + 60 * MS),
            _ => rng.between(from + 400 * MS, to),
        };
        if !rng.one_in(4) {
            op.key = first.key.clone();
        }
    }
    sort_and_renumber_ops(plan);
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(at);
    intervals
}

/// Partitions the replicas of the most frequently used key during `intervals`.
pub(super) fn partition_replicas(plan: &mut Plan, intervals: Vec<(u64, u64)>) {
    let mut op_counts = std::collections::BTreeMap::new();
    plan.ops.iter().for_each(|op| *op_counts.entry(&op.key).or_insert(0u32) += 1);
    let Some(key) = op_counts.into_iter().max_by_key(|(_, count)| *count).map(|(key, _)| key.clone()) else { return };
    let to_fault = |(at, until)| FaultRecord { at, fault: Fault::HomesCut { key: key.clone(), until } };
    plan.faults.extend(intervals.into_iter().map(to_fault));
    plan.faults.sort_by_key(|record| record.at);
}

/// Occasionally replaces all faults with this case: one replica is unreachable, and the other disks fill up between a
/// write and its hint, or before the hints are replayed.
pub(super) fn fill_disks(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let shape = &mut plan.shape;
    let is_suitable = shape.service.is_none() && shape.timeouts.election == 0 && shape.cluster.nodes == 3;
    let is_allowed = [FaultKind::Partition, FaultKind::DiskFull].into_iter().all(|kind| options.allows(kind));
    let (Some(first), Some(last)) = (plan.ops.first(), plan.ops.last()) else { return };
    if options.scenario != Scenario::Default || !is_suitable || !is_allowed || !rng.one_in(24) {
        return;
    }
    let until = last.at + 2 * shape.timeouts.request;
    // A node notices a full disk when it flushes.
    (shape.disk.flush_after_batches, shape.timeouts.repair) = (1, 0);
    shape.phases.heal_at = shape.phases.heal_at.max(until);
    let (unreachable_node, others) = (NodeId(3), [NodeId(1), NodeId(2)]);
    let at = rng.between(first.at, last.at.max(first.at + 1));
    let (cut_at, back_at) = if rng.one_in(2) { (at, until) } else { (first.at, at + (last.at - first.at) / 8) };
    let partition = FaultRecord {
        at: cut_at,
        fault: Fault::Partition { a: vec![unreachable_node], b: others.to_vec(), until: back_at.min(until) },
    };
    plan.faults = vec![partition];
    plan.faults.extend(others.map(|n| FaultRecord { at, fault: Fault::DiskFull { n, until } }));
}
