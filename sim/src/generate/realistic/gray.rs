//! Generates bursts of load, faults that come and go, and slowness of several members at once.
//!
//! Every request has a client of its own, so the load does not wait for the store.

use super::faults::START;
use super::workload::without_value;
use super::{MS, SECOND, default_cluster_plan, put};
use crate::generate::outages::{self, HUNG_DISK_LATENCY};
use crate::generate::{GenerateOptions, sort_and_renumber_ops};
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{Fault, FaultRecord, KeyspacePlan, Op, OpKind, Plan};

/// One in this many default seeds has one of the patterns.
const ONE_IN: u64 = 28;
/// In bytes per second. A thin uplink keeps the run small, and a frame takes as long on it as a full socket buffer at 20 Mbit/s.
const UPLINK_BANDWIDTH: u64 = 400_000;
const MODES: [(&str, Mode); 4] =
    [("cas/", Mode::Chain), ("lww/", Mode::Lww), ("sib/", Mode::Siblings), ("reg/", Mode::Register)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pattern {
    /// For some seconds, the clients send several times as much as the uplinks carry.
    Burst,
    /// One member pauses, is cut off or has a hung disk, again and again.
    Stalls,
    /// The links between some members and the rest are slow.
    SlowZone,
    /// All links are.
    SlowNetwork,
    /// Two disks are slow, and a chain may shrink to one member.
    SlowDisks,
    /// Large messages are lost, while probes get through.
    LargeLoss,
}

const PATTERNS: [(Pattern, usize); 6] = [
    (Pattern::Burst, 4),
    (Pattern::Stalls, 3),
    (Pattern::SlowZone, 2),
    (Pattern::SlowNetwork, 1),
    (Pattern::SlowDisks, 2),
    (Pattern::LargeLoss, 1),
];

pub(super) fn is_gray(seed: u64) -> bool {
    Stream::new(seed, Purpose::Realistic, 40).one_in(ONE_IN)
}

pub(super) fn generate(seed: u64, options: &GenerateOptions) -> Plan {
    let rng = &mut Stream::new(seed, Purpose::Realistic, 41);
    let shares: Vec<Pattern> =
        PATTERNS.iter().flat_map(|&(pattern, share)| std::iter::repeat_n(pattern, share)).collect();
    let pattern = rng.pick(&shares);
    let mut plan = default_cluster_plan(seed, options, rng);
    if pattern == Pattern::SlowDisks {
        resize(&mut plan, 5);
    }
    let keyspace = |(prefix, mode): (&str, Mode)| {
        let linearizable = matches!(mode, Mode::Register | Mode::Chain);
        KeyspacePlan { prefix: prefix.to_owned(), mode, linearizable, ..plan.shape.cluster.keyspaces[0].clone() }
    };
    plan.shape.cluster.keyspaces = MODES.map(keyspace).into();

    let mut nodes: Vec<NodeId> = (1..=plan.shape.cluster.nodes).map(NodeId).collect();
    rng.shuffle(&mut nodes);
    if pattern == Pattern::Burst {
        add_burst(&nodes, &mut plan, rng);
    } else {
        add_faults(pattern, &nodes, &mut plan, rng);
        add_steady_load(pattern, &nodes, &mut plan, rng);
    }

    plan.ops = (0..).zip(plan.ops).map(|(client, op)| Op { client, ..op }).collect();
    sort_and_renumber_ops(&mut plan);
    outages::add_steps(options, &mut plan);
    if pattern == Pattern::SlowDisks {
        (plan.chain_members_min, plan.own_chain_minimums) = (Some(1), Vec::new());
    }
    plan
}

fn resize(plan: &mut Plan, nodes: u32) {
    let shape = &mut plan.shape;
    shape.cluster.nodes = nodes;
    shape.clocks.resize(nodes as usize, shape.clocks[0]);
    shape.service.as_mut().expect("a realistic plan has a service").told_after.resize(nodes as usize, 0);
}

/// Writes new keys at a quarter of what the uplinks carry, before and after a burst of writes or of reads.
fn add_burst(nodes: &[NodeId], plan: &mut Plan, rng: &mut Stream) {
    let bytes = rng.pick(&[12_000, 20_000, 20_000, 40_000]);
    let (length, factor) = rng.pick(&[(2, 4), (2, 6), (4, 2)]);
    let modes = rng.pick(&[&MODES[..1], &MODES[..1], &MODES[1..2], &MODES[1..], &MODES[..]]);
    let (burst_end, is_reading) = (START + length * SECOND, nodes.len() > 3 && rng.one_in(3));
    plan.uplink_bandwidth = Some(UPLINK_BANDWIDTH);
    plan.shape.phases.heal_at = burst_end + 9 * SECOND;

    let interval = 4 * bytes * SECOND / UPLINK_BANDWIDTH;
    let write = |at: u64, rng: &mut Stream| {
        let value = Blob::text(&format!("{at:-<0$}", bytes as usize));
        put(at, rng.pick(nodes), &format!("{}k{at}", rng.pick(modes).0), value)
    };
    let steady: Vec<Op> =
        (START - 2 * SECOND..plan.shape.phases.heal_at).step_by(interval as usize).map(|at| write(at, rng)).collect();

    let coordinators = if rng.one_in(4) { &nodes[..1] } else { nodes };
    let step = interval / (2 * factor * coordinators.len().min(3) as u64);
    for at in (START + 1..burst_end).step_by(step as usize) {
        let (via, written) = (rng.pick(coordinators), steady[rng.below(4) as usize].key.clone());
        let op =
            if is_reading { Op { key: written, ..without_value(OpKind::Get, at, via, "") } } else { write(at, rng) };
        plan.ops.push(Op { via, ..op });
    }
    plan.ops.extend(steady);
}

fn add_faults(pattern: Pattern, nodes: &[NodeId], plan: &mut Plan, rng: &mut Stream) {
    let (n, until) = (nodes[0], START + 11 * SECOND);
    let slow_link =
        |from: &[NodeId], to: &[NodeId], by| Fault::SlowLink { from: from.into(), to: to.into(), by, until };
    let faults = match pattern {
        Pattern::Burst => unreachable!("a burst has no fault"),
        Pattern::Stalls => {
            let (length, kind) = (rng.between(800 * MS, 1_200 * MS), rng.below(3));
            let period = length + rng.between(500 * MS, SECOND);
            let stall = |at| {
                let fault = match (kind, at + length) {
                    (0, until) => Fault::Pause { n, until },
                    (1, until) => Fault::SlowDisk { n, by: HUNG_DISK_LATENCY, until },
                    (_, until) => Fault::Partition { a: vec![n], b: nodes[1..].into(), until },
                };
                FaultRecord { at, fault }
            };
            plan.faults = (0..13).map(|round| stall(START + round * period)).collect();
            plan.shape.phases.heal_at = START + 13 * period;
            return;
        }
        Pattern::SlowZone => {
            let (zone, rest) = nodes.split_at(nodes.len() / 2);
            vec![slow_link(zone, rest, rng.pick(&[600, 700, 1_300]) * MS)]
        }
        Pattern::SlowNetwork => vec![slow_link(nodes, nodes, rng.pick(&[300, 550]) * MS)],
        Pattern::SlowDisks => nodes[..2].iter().map(|&n| Fault::SlowDisk { n, by: 80 * MS, until }).collect(),
        Pattern::LargeLoss => vec![Fault::LargeLost { bytes: 1_500, until: START + rng.between(SECOND, 4 * SECOND) }],
    };
    plan.faults = faults.into_iter().map(|fault| FaultRecord { at: START, fault }).collect();
    plan.shape.phases.heal_at = until + SECOND;
}

fn add_steady_load(pattern: Pattern, nodes: &[NodeId], plan: &mut Plan, rng: &mut Stream) {
    let interval = if pattern == Pattern::Stalls { 70 * MS } else { 120 * MS };
    let bytes = if pattern == Pattern::LargeLoss { 2_000 } else { 0 };
    for (number, at) in (0..).zip((START - SECOND..plan.shape.phases.heal_at).step_by(interval as usize)) {
        // Half of the writes go to chains. Each key gets few, so that the checker's search stays short.
        let (prefix, _) = MODES[if rng.one_in(2) { 0 } else { rng.below(4) as usize }];
        let value = Blob::text(&format!("{at:-<bytes$}"));
        plan.ops.push(put(at, rng.pick(nodes), &format!("{prefix}k{}", number % 24), value));
    }
}
