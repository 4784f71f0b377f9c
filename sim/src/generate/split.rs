//! Generates runs whose only fault is a network partition into two sides.
//!
//! With additional faults it is unclear which requests must be served. In these runs the availability oracle can decide
//! that for every request.

use super::{DrawOptions, Scenario, put_in_order};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Levels;
use quorate_traces::{ClockPlan, Fault, FaultKind, FaultRecord, Latency, Plan, Scheduler};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;
/// The time allowed for bootstrap, which needs every member to be reachable.
const FOUNDED_AFTER: u64 = 2 * SECOND;

/// Uses its own random stream, so seeds without a split are unaffected.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let wanted = match options.scenario {
        Scenario::CutOff => true,
        Scenario::Default => stream.one_in(20),
        _ => false,
    };
    let nodes = plan.shape.cluster.nodes;
    let is_allowed = [FaultKind::Partition, FaultKind::RegionCut].iter().all(|kind| options.allows(*kind));
    if !wanted || nodes < 5 || plan.shape.service.is_some() || plan.ops.is_empty() || !is_allowed {
        return;
    }
    plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    let patience = &mut plan.shape.patience;
    (patience.in_flight_max, patience.siblings_max, patience.hint_bytes_max) = (16_384, 64, 64 << 20);
    patience.waiting_bytes_max = 256 << 20;
    // One WAL record must fit a hint of the longest key for every unreachable replica.
    let disk = &mut plan.shape.disk;
    (disk.batch_bytes_max, disk.segment_bytes) =
        (disk.batch_bytes_max.max(256 << 10), disk.segment_bytes.max(512 << 10));
    // Keep latencies low, and allow time for two phases with one resend each.
    let net = &mut plan.shape.net;
    (net.latency, plan.shape.scheduler) = (Latency::Uniform { min: 100, max: 5 * MS }, Scheduler::Latency);
    patience.request = patience.request.max(300 * MS + 10 * (net.rack_penalty + net.region_penalty));
    patience.resend = patience.resend.min(patience.request / 4);
    let request = patience.request;
    for keyspace in &mut plan.shape.cluster.keyspaces {
        let may = keyspace.mode.rules().levels == Levels::PerRequest && !keyspace.linearizable;
        keyspace.sloppy = may && !stream.one_in(3);
    }
    // The first and the last requests see a fully connected cluster.
    let first = plan.ops.iter().map(|op| op.at).min().unwrap_or(0);
    let at = first.max(FOUNDED_AFTER) + stream.between(0, 300) * MS;
    let until = at + SECOND + request + stream.between(1_000, 3_000) * MS;
    let regions = plan.shape.cluster.regions;
    let fault = if regions > 1 && !stream.one_in(3) {
        Fault::RegionCut { region: stream.below(u64::from(regions)) as u32, until }
    } else {
        let mut all: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        stream.shuffle(&mut all);
        let (a, b) = all.split_at(stream.between(1, u64::from(nodes) - 1) as usize);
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
        op.at = stream.between(first, until);
        op.forged = None;
    }
    put_in_order(plan);
}
