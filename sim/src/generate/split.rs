//! Generates runs whose only fault is a network partition into two sides.
//!
//! With additional faults it is unclear which requests must be served. In these runs the availability oracle can decide
//! that for every request.

use super::{GenerateOptions, Scenario, sort_and_renumber_ops};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Levels;
use quorate_traces::{ClockPlan, Fault, FaultKind, FaultRecord, Latency, Plan, Scheduler};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;
/// The time allowed for bootstrap, which needs every member to be reachable.
const BOOTSTRAP_TIME: u64 = 2 * SECOND;

/// Uses its own random stream, so seeds without a split are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let is_enabled = match options.scenario {
        Scenario::CutOff => true,
        Scenario::Default => rng.one_in(20),
        _ => false,
    };
    let nodes = plan.shape.cluster.nodes;
    let is_allowed = [FaultKind::Partition, FaultKind::RegionCut].iter().all(|kind| options.allows(*kind));
    if !is_enabled || nodes < 5 || plan.shape.service.is_some() || plan.ops.is_empty() || !is_allowed {
        return;
    }
    plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    let timeout = &mut plan.shape.timeouts;
    (timeout.in_flight_max, timeout.siblings_max, timeout.hint_bytes_max) = (16_384, 64, 64 << 20);
    timeout.waiting_bytes_max = 256 << 20;
    // One WAL record must fit a hint of the longest key for every unreachable replica.
    let disk = &mut plan.shape.disk;
    (disk.batch_bytes_max, disk.segment_bytes) =
        (disk.batch_bytes_max.max(256 << 10), disk.segment_bytes.max(512 << 10));
    // Keep latencies low, and allow time for two phases with one resend each.
    let net = &mut plan.shape.net;
    (net.latency, plan.shape.scheduler) = (Latency::Uniform { min: 100, max: 5 * MS }, Scheduler::Latency);
    timeout.request = timeout.request.max(300 * MS + 10 * (net.rack_penalty + net.region_penalty));
    timeout.resend = timeout.resend.min(timeout.request / 4);
    let request = timeout.request;
    for keyspace in &mut plan.shape.cluster.keyspaces {
        let may_be_sloppy = keyspace.mode.rules().levels == Levels::PerRequest && !keyspace.linearizable;
        keyspace.sloppy = may_be_sloppy && !rng.one_in(3);
    }
    // The first and the last requests see a fully connected cluster.
    let first = plan.ops.iter().map(|op| op.at).min().unwrap_or(0);
    let at = first.max(BOOTSTRAP_TIME) + rng.between(0, 300) * MS;
    let until = at + SECOND + request + rng.between(1_000, 3_000) * MS;
    let regions = plan.shape.cluster.regions;
    let fault = if regions > 1 && !rng.one_in(3) {
        Fault::RegionCut { region: rng.below(u64::from(regions)) as u32, until }
    } else {
        let mut all: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        rng.shuffle(&mut all);
        let (a, b) = all.split_at(rng.between(1, u64::from(nodes) - 1) as usize);
        let sorted = |side: &[NodeId]| {
            let mut side = side.to_vec();
            side.sort_unstable();
            side
        };
        Fault::Partition { a: sorted(a), b: sorted(b), until }
    };
    plan.faults = vec![FaultRecord { at, fault }];
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(until + 100 * MS);
    for op in &mut plan.ops {
        op.at = rng.between(first, until);
        op.forged = None;
    }
    sort_and_renumber_ops(plan);
}
