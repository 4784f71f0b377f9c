//! Generates scans. Most cover only the partition of a key in use, because a scan of all keys takes dozens of pages.
//!
//! A scan can go wrong only where replicas differ, so many are aimed at a node that has just missed writes or lost data.

use super::GenerateOptions;
use crate::rng::Stream;
use quorate_core::cluster::placement::{SLOTS, slot};
use quorate_core::io::message::{HintKind, Kind};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{Fault, FaultKind, FaultRecord, Level, OpKind, Plan, ScanPlan};

const MS: u64 = 1_000;

/// Spreads the operations over more keys that share one partition, so that pages split. In some runs the values are so
/// long that a replica's reply ends before the limit. Must run before faults are aimed at keys.
pub(super) fn pack_keys(plan: &mut Plan, rng: &mut Stream) {
    let (keys, delete_percent, has_long_values) = (rng.between(3, 10), rng.pick(&[0, 20]), rng.one_in(2));
    for op in &mut plan.ops {
        let prefix = op.key.0.iter().position(|byte| *byte == b'/').map_or(&b""[..], |at| &op.key.0[..=at]);
        op.key = Blob([prefix, format!("{{s}}{}", rng.below(keys)).as_bytes()].concat().into());
        if op.value.is_some() && rng.below(100) < delete_percent {
            (op.what, op.value) = (OpKind::Delete, None);
        }
        if let Some(value) = op.value.as_mut().filter(|_| has_long_values) {
            let mut padded = value.0.to_vec();
            padded.resize(padded.len().max(rng.between(300, 500) as usize), b'.');
            *value = Blob(padded.into());
        }
    }
}

/// Must run once the operations and faults have their final times.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let Some(first) = plan.ops.first().map(|op| op.at) else { return };
    let mut aims = damaged_nodes(plan);
    if aims.is_empty() && rng.one_in(3) {
        aims.extend(make_one_node_lag(options, plan, rng));
    }
    let (machines, request) = (plan.shape.cluster.machines(), plan.shape.timeouts.request);
    // Replicas differ most just after a write, a fault or a change of the configuration.
    let fault_times = plan.faults.iter().flat_map(|record| [Some(record.at), record.fault.until()]);
    let mut changes: Vec<u64> = fault_times.flatten().collect();
    changes.extend(plan.shape.service.iter().map(|service| service.at));
    changes.extend(plan.operator.iter().map(|step| step.at));
    changes.retain(|at| (first..plan.shape.phases.heal_at).contains(at));
    changes.push(plan.shape.phases.heal_at);
    for number in 0..rng.between(4, 12) {
        let op_at = plan.ops[rng.below(plan.ops.len() as u64) as usize].at;
        let after = if rng.one_in(2) { op_at } else { rng.pick(&changes) };
        let at = after + rng.log_uniform(request / 1_000 + 1, request);
        let via = (0..rng.between(1, 3)).map(|_| NodeId(rng.between(1, machines.into()) as u32)).collect();
        let mut scan = scan_of_a_key(plan, at, via, rng);
        if number == 0 && rng.one_in(4) {
            scan.partition = None;
        }
        plan.scans.push(scan);
    }
    for (after, node) in aims.into_iter().take(2) {
        for _ in 0..8 {
            let longest = (4 * plan.shape.timeouts.election).max(50 * MS);
            let scan = scan_of_a_key(plan, after + rng.log_uniform(longest / 16, longest), vec![node], rng);
            plan.scans.push(scan);
        }
    }
}

/// Returns a scan of the partition of a random operation.
fn scan_of_a_key(plan: &Plan, at: u64, via: Vec<NodeId>, rng: &mut Stream) -> ScanPlan {
    let key = &plan.ops[rng.below(plan.ops.len() as u64) as usize].key;
    let mut scan = ScanPlan::new(at, via, rng.pick(&[1, 2, 3, 3, 1_000]));
    scan.values = rng.one_in(2);
    scan.level = rng.pick(&[Level::Keyspace, Level::Keyspace, Level::Quorum, Level::Quorum, Level::All, Level::One]);
    scan.partition = Some(slot(&key.0) / (SLOTS / plan.shape.cluster.partitions));
    if rng.one_in(3) {
        // The prefix selects the key alone, the key and its neighbours, or any number of keyspaces.
        let bytes = key.0.len() as u64;
        let lengths = [bytes, bytes - 1, rng.between(1, bytes)];
        scan.prefix = Some(Blob(key.0.slice(..rng.pick(&lengths) as usize)));
    }
    scan
}

/// Returns each node that may lose data, with the time at which it is running again.
fn damaged_nodes(plan: &Plan) -> Vec<(u64, NodeId)> {
    let damage = plan.faults.iter().filter(|record| record.fault.kind().can_lose_durable_data());
    let aim = |FaultRecord { at, fault }: &FaultRecord| {
        Some((at + fault.clone().down_mut().map_or(0, |down| *down), *fault.nodes().first()?))
    };
    damage.filter_map(aim).collect()
}

/// Partitions one node during many of the operations, and then stalls hint replay and streaming. Returns the time at
/// which the node is back, and the node.
fn make_one_node_lag(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) -> Option<(u64, NodeId)> {
    // Chains and operators have their own schedules of faults.
    let has_chains = plan.shape.cluster.keyspaces.iter().any(|keyspace| keyspace.mode == Mode::Chain);
    let is_allowed = [FaultKind::Partition, FaultKind::Filter].into_iter().all(|kind| options.allows(kind));
    if has_chains || !is_allowed || plan.shape.cluster.nodes < 3 || !plan.operator.is_empty() {
        return None;
    }
    let count = plan.ops.len() as u64;
    let (at, until) =
        (plan.ops[rng.below(count / 4 + 1) as usize].at, plan.ops[rng.between(count / 2, count - 1) as usize].at);
    let node = NodeId(rng.between(1, plan.shape.cluster.nodes.into()) as u32);
    let others = (1..=plan.shape.cluster.machines()).map(NodeId).filter(|other| *other != node).collect();
    let partition = Fault::Partition { a: vec![node], b: others, until };
    let stall = Fault::Filter { kind: Kind::Hint(HintKind::Bring).name().to_owned(), until: plan.shape.phases.heal_at };
    plan.faults.extend([partition, stall].map(|fault| FaultRecord { at, fault }));
    plan.faults.sort_by_key(|record| record.at);
    Some((until, node))
}
