//! Generates hinted handoff settings (sloppy quorums, hint limits and replay windows) and the partitions that exercise
//! them.

use super::{DrawOptions, Scenario, put_in_order};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Levels;
use quorate_traces::{Fault, FaultKind, FaultRecord, Plan};

const MS: u64 = 1_000;

/// Chooses the hint settings. Runs are short, so some get a limit that fits only a few records, one hint per replica or
/// nothing, and some get a very short maximum hint age.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let patience = &mut plan.shape.patience;
    patience.hint_bytes_max = stream.pick(&[64 << 20, 64 << 20, 64 << 20, 64 << 20, 1_000, 200, 100, 0]);
    patience.hint_window_bytes = stream.pick(&[256 << 10, 256 << 10, 1]);
    patience.repair = stream.pick(&[0, 0, 50 * MS, 300 * MS]);
    let wanted = match options.scenario {
        Scenario::Default | Scenario::ReplaceHome | Scenario::Siblings | Scenario::Network | Scenario::Disk => {
            stream.one_in(2)
        }
        Scenario::Hints | Scenario::CutOff => true,
        Scenario::UnsafeQuorum
        | Scenario::Quiet
        | Scenario::OneClock
        | Scenario::Unlimited
        | Scenario::Gossip
        | Scenario::Elections
        | Scenario::Chains
        | Scenario::SlowClock => false,
    };
    for keyspace in &mut plan.shape.cluster.keyspaces {
        let may = keyspace.mode.rules().levels == Levels::PerRequest && !keyspace.linearizable;
        keyspace.sloppy = wanted && may;
    }
    if options.scenario != Scenario::CutOff && stream.one_in(4) {
        plan.shape.patience.hint_age_max = stream.pick(&[300 * MS, 0]);
    }
}

/// Chooses the intervals in which replicas are partitioned away, each long enough for all nodes to notice. Moves most
/// operations into those intervals and onto the first key.
pub(super) fn gather(plan: &mut Plan, stream: &mut Stream) -> Vec<(u64, u64)> {
    let Some(first) = plan.ops.first().cloned() else { return Vec::new() };
    let (times, mut at) = (stream.between(2, 4), first.at + stream.below(100 * MS));
    let mut cuts = Vec::new();
    for _ in 0..times {
        let until = at + stream.between(500, 1_200) * MS;
        cuts.push((at, until));
        at = until + stream.between(200, 1_500) * MS;
    }
    for op in &mut plan.ops {
        let (from, to) = stream.pick(&cuts);
        op.at = match stream.below(3) {
            0 => stream.between(first.at, at),
            // Replicas return during the request, and reply alongside their fallbacks.
            1 => stream.between(to, to + 60 * MS),
            _ => stream.between(from + 400 * MS, to),
        };
        if !stream.one_in(4) {
            op.key = first.key.clone();
        }
    }
    put_in_order(plan);
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(at);
    cuts
}

/// Partitions the replicas of the most frequently used key during `intervals`.
pub(super) fn cut(plan: &mut Plan, cuts: Vec<(u64, u64)>) {
    let mut asked = std::collections::BTreeMap::new();
    plan.ops.iter().for_each(|op| *asked.entry(&op.key).or_insert(0u32) += 1);
    let Some(key) = asked.into_iter().max_by_key(|(_, count)| *count).map(|(key, _)| key.clone()) else { return };
    let cut = |(at, until)| FaultRecord { at, fault: Fault::HomesCut { key: key.clone(), until } };
    plan.faults.extend(cuts.into_iter().map(cut));
    plan.faults.sort_by_key(|record| record.at);
}

/// Occasionally replaces all faults with this case: one replica is unreachable, and the other disks fill up between a
/// write and its hint.
pub(super) fn fill_disks(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let shape = &mut plan.shape;
    let is_plain = shape.service.is_none() && shape.patience.election == 0 && shape.cluster.nodes == 3;
    let may = [FaultKind::Partition, FaultKind::DiskFull].into_iter().all(|kind| options.allows(kind));
    let (Some(first), Some(last)) = (plan.ops.first(), plan.ops.last()) else { return };
    if options.scenario != Scenario::Default || !is_plain || !may || !stream.one_in(24) {
        return;
    }
    let until = last.at + 2 * shape.patience.request;
    // A node notices a full disk when it flushes.
    (shape.disk.flush_after_batches, shape.patience.repair) = (1, 0);
    shape.phases.heal_at = shape.phases.heal_at.max(until);
    let (away, others) = (NodeId(3), [NodeId(1), NodeId(2)]);
    let at = stream.between(first.at, last.at.max(first.at + 1));
    let cut = FaultRecord { at, fault: Fault::Partition { a: vec![away], b: others.to_vec(), until } };
    plan.faults = vec![cut];
    plan.faults.extend(others.map(|n| FaultRecord { at, fault: Fault::DiskFull { n, until } }));
}
