//! Generates a power failure of the whole cluster, after which one member returns from a snapshot of its disk.
//!
//! No peer then remembers that member's log position. The age of the snapshot decides what must expose it.

use super::faults::{START, crash};
use super::workload::without_value;
use super::{MS, SECOND, default_cluster_plan, put};
use crate::generate::{GenerateOptions, outages, sort_and_renumber_ops};
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::NodeId;
use quorate_traces::names::Blob;
use quorate_traces::{Fault, FaultRecord, Op, OpKind, Plan};

/// One in this many default seeds has such a failure.
const ONE_IN: u64 = 40;
const CHAIN_KEYS: u64 = 8;
/// The shortest and the longest age of a snapshot at the failure.
const AGES: [(u64, u64); 4] = [
    // The peers have saved a later position.
    (8 * SECOND, 10 * SECOND),
    // They may not have, but their checkpoints show that later updates are committed.
    (400 * MS, 2 * SECOND),
    // Not even those do.
    (20 * MS, 150 * MS),
    (20 * MS, 150 * MS),
];

pub(super) fn has_old_disk(seed: u64) -> bool {
    Stream::new(seed, Purpose::Realistic, 32).one_in(ONE_IN)
}

pub(super) fn generate(seed: u64, options: &GenerateOptions) -> Plan {
    let rng = &mut Stream::new(seed, Purpose::Realistic, 33);
    let mut plan = default_cluster_plan(seed, options, rng);
    let nodes: Vec<NodeId> = (1..=plan.shape.cluster.nodes).map(NodeId).collect();
    let (old, (age_min, age_max)) = (rng.pick(&nodes), rng.pick(&AGES));
    let fails_at = START + age_max + rng.below(4 * SECOND);
    let (taken, down) = (fails_at - rng.between(age_min, age_max), 200 * MS);

    let spread = rng.pick(&[10 * MS, 100 * MS, 2 * SECOND]);
    for &n in &nodes {
        let down = down + rng.below(spread);
        let fault = if n == old { Fault::Restore { n, taken, marked: false, down } } else { crash(n, down, rng) };
        plan.faults.push(FaultRecord { at: fails_at, fault });
    }
    plan.shape.phases.heal_at = fails_at + 8 * SECOND;

    // Writes crowd before the failure. Reads follow it, mostly through the old disk, before new writes hide a loss.
    let mut times: Vec<u64> = (START / 2..fails_at).step_by(300 * MS as usize).collect();
    times.extend((0..24).map(|_| fails_at - rng.log_uniform(2 * MS, SECOND)));
    times.extend((0..12).map(|_| fails_at + rng.between(3 * SECOND, 7 * SECOND)));
    for at in times {
        plan.ops.push(put(at, rng.pick(&nodes), &key(rng), Blob::text(&format!("v{at}"))));
    }
    for _ in 0..80 {
        let via = if rng.one_in(3) { rng.pick(&nodes) } else { old };
        let at = fails_at + down + rng.log_uniform(10 * MS, 7 * SECOND);
        plan.ops.push(without_value(OpKind::Get, at, via, &key(rng)));
    }

    plan.ops = (0..).zip(plan.ops).map(|(client, op)| Op { client, ..op }).collect();
    sort_and_renumber_ops(&mut plan);
    outages::add_steps(options, &mut plan);
    plan
}

fn key(rng: &mut Stream) -> String {
    format!("{}k{}", rng.pick(&["lww/", "cas/", "cas/"]), rng.below(CHAIN_KEYS))
}
