//! Generates faults of single nodes that leave them half working, with many requests where the store is weakest: just
//! around the beginning and the end of each fault.
//!
//! The other nodes owe the service that they would if that node were dead. So most of these requests have a deadline.

use super::faults::{START, bad_disk, crash};
use super::restore::DOWN_AFTER;
use super::workload::random_op;
use super::{MS, SECOND, Theme, empty_plan, shape};
use crate::generate::outages::{self, HUNG_DISK_LATENCY};
use crate::generate::{GenerateOptions, sockets, sort_and_renumber_ops};
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{
    Cluster, CrashPoint, DiskFate, Fault, FaultRecord, KeyspacePlan, Level, Op, OpKind, Plan, RealisticPlan, Ttl,
};

/// One in this many of the default seeds that are not realistic otherwise.
const ONE_IN: u64 = 6;
/// The keys of each keyspace. Few writes of one key overlap, so that the checker's search stays short.
const KEYS: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultPattern {
    /// Many short faults, one after another.
    Series,
    /// One fault that lasts beyond every settling time.
    Lasting,
    /// Of three voters, one is slow and has missed entries when another dies.
    NeededVoter,
    /// The replicas of a dead or leaving member move, and a slow one is their source or their only target.
    NeededReplica,
    /// `down_after` restores the replicas of a member whose disk has failed or hangs.
    BrokenDisk,
    /// Two disks are bad at once.
    TwoDisks,
    /// Several links are cut, and every node still reaches another.
    CutLinks,
    /// One of three hosts is down for so long that its voters and replicas could go to the other two.
    HostOutage,
}

/// Each pattern with its share of the runs.
const PATTERNS: [(FaultPattern, usize); 8] = [
    (FaultPattern::Series, 14),
    (FaultPattern::Lasting, 18),
    (FaultPattern::NeededVoter, 2),
    (FaultPattern::NeededReplica, 2),
    (FaultPattern::BrokenDisk, 2),
    (FaultPattern::TwoDisks, 3),
    (FaultPattern::CutLinks, 3),
    (FaultPattern::HostOutage, 1),
];

impl FaultPattern {
    /// Returns whether its runs have `down_after`.
    fn restores(self) -> bool {
        matches!(self, Self::NeededReplica | Self::BrokenDisk | Self::HostOutage)
    }
}

pub(in crate::generate) fn is_half_failed(seed: u64) -> bool {
    Stream::new(seed, Purpose::Realistic, 16).one_in(ONE_IN)
}

pub(super) fn generate(seed: u64, options: &GenerateOptions) -> Plan {
    let rng = &mut Stream::new(seed, Purpose::Realistic, 17);
    let shares: Vec<FaultPattern> =
        PATTERNS.iter().flat_map(|&(pattern, share)| std::iter::repeat_n(pattern, share)).collect();
    let pattern = rng.pick(&shares);
    let settings =
        RealisticPlan { region_bandwidth: 12_500_000, down_after: if pattern.restores() { DOWN_AFTER } else { 0 } };
    let mut plan = empty_plan(shape(seed, Theme::RegionCut, cluster(pattern, rng), options, rng), settings);

    let mut nodes: Vec<NodeId> = (1..=plan.shape.cluster.nodes).map(NodeId).collect();
    rng.shuffle(&mut nodes);
    let transitions = add_faults(pattern, &nodes, &mut plan, rng);
    plan.faults.sort_by_key(|record| record.at);
    add_ops(&transitions, &nodes, &mut plan, &mut Stream::new(seed, Purpose::Realistic, 18));
    super::suspend::stop_clocks(options, &mut plan);
    sockets::generate(options, &mut plan);
    outages::add_steps(options, &mut plan);
    plan
}

fn cluster(pattern: FaultPattern, rng: &mut Stream) -> Cluster {
    let (nodes, regions) = match pattern {
        FaultPattern::Series | FaultPattern::Lasting => {
            rng.pick(&[(3, 1), (3, 1), (3, 1), (4, 1), (5, 1), (5, 1), (3, 3), (6, 2)])
        }
        FaultPattern::NeededVoter => (3, 1),
        FaultPattern::NeededReplica | FaultPattern::BrokenDisk => (rng.pick(&[4, 5]), 1),
        FaultPattern::TwoDisks => (rng.pick(&[3, 3, 5]), 1),
        FaultPattern::CutLinks => rng.pick(&[(5, 1), (5, 1), (6, 3)]),
        FaultPattern::HostOutage => (7, 1),
    };
    let racks = if pattern == FaultPattern::HostOutage { 3 } else { 1 };
    let keyspace = |(prefix, mode, sloppy): (&str, Mode, bool)| {
        let linearizable = matches!(mode, Mode::Register | Mode::Chain);
        KeyspacePlan { prefix: prefix.to_owned(), mode, n: 3, r: 2, w: 2, sloppy, regions: Vec::new(), linearizable }
    };
    // `down_after` restores no replica of a sloppy keyspace.
    let is_sloppy = nodes > 3 && !pattern.restores() && rng.one_in(3);
    let modes = [
        ("lww/", Mode::Lww, is_sloppy),
        ("sib/", Mode::Siblings, false),
        ("reg/", Mode::Register, false),
        ("cas/", Mode::Chain, false),
    ];
    Cluster { nodes, rf: 3, partitions: 4, racks, regions, keyspaces: modes.map(keyspace).into(), joins: Vec::new() }
}

/// Adds the faults, mostly of the first of `nodes`, and sets the time at which they heal. Returns the times at which one
/// begins or ends.
fn add_faults(pattern: FaultPattern, nodes: &[NodeId], plan: &mut Plan, rng: &mut Stream) -> Vec<u64> {
    let (one, other, regions) = (nodes[0], nodes[1], u64::from(plan.shape.cluster.regions));
    let mut transitions = Vec::new();
    let mut add = |at: u64, until: u64, faults: Vec<(u64, Fault)>| {
        transitions.extend([at, until]);
        plan.faults.extend(faults.into_iter().map(|(at, fault)| FaultRecord { at, fault }));
        until
    };
    let span = |seconds: u64| (START, START + seconds * SECOND);

    let heal_at = match pattern {
        FaultPattern::Series => {
            let (mut at, mut victim) = (START, one);
            for _ in 0..5 {
                let until = at + rng.between(300 * MS, 2 * SECOND);
                at = add(at, until, fault_of_one(victim, nodes, (at, until), rng))
                    + rng.between(500 * MS, 3 * SECOND / 2);
                if rng.one_in(4) {
                    (at, victim) = (at + 3 * SECOND, rng.pick(nodes));
                }
            }
            at
        }
        FaultPattern::Lasting => {
            let (at, until) = span(if regions > 1 { 16 } else { 11 });
            add(at, until, fault_of_one(one, nodes, (at, until), rng)) + rng.pick(&[1, 1, 8]) * SECOND
        }
        FaultPattern::NeededVoter => {
            let (at, until) = (START + 3 * SECOND, START + 52 * SECOND);
            let outages = [(START, crash(one, 4 * SECOND, rng)), (at, crash(other, until - at, rng))];
            let slowness = (at, usable_slowness(one, nodes, until, rng));
            add(at, until, outages.into_iter().chain([slowness]).collect())
        }
        FaultPattern::NeededReplica => {
            let (at, until) = span(78);
            let mut faults = vec![(at, usable_slowness(one, nodes, until, rng))];
            match plan.shape.service.as_mut().filter(|_| rng.one_in(2)) {
                Some(service) => (service.at, service.leaves) = (at + 4 * SECOND, rng.pick(&[one, other]).0),
                None => faults.push((at + 4 * SECOND, crash(other, until - at - 4 * SECOND, rng))),
            }
            add(at, until, faults)
        }
        FaultPattern::BrokenDisk => {
            let (at, until) = span(60);
            add(at, until, vec![(at, broken_disk(one, (at, until), rng))])
        }
        FaultPattern::TwoDisks => {
            let (at, until) = span(18);
            let disk = |n| {
                if rng.one_in(4) {
                    Fault::SlowDisk { n, by: 200 * MS, until }
                } else {
                    broken_disk(n, (at, until), rng)
                }
            };
            add(at, until, [one, other].map(disk).map(|fault| (at, fault)).into())
        }
        FaultPattern::CutLinks => {
            let (at, until) = span(if regions > 1 { 18 } else { 12 });
            let in_region = |region: u32| nodes.iter().copied().filter(|node| node.0 % 3 == region).collect();
            let (a, b) = if regions > 1 {
                (in_region(one.0 % 3), in_region((one.0 + 1) % 3))
            } else {
                (vec![one], nodes[1..3].into())
            };
            add(at, until, vec![(at, Fault::Partition { a, b, until })])
        }
        FaultPattern::HostOutage => {
            let (at, until) = span(42);
            // These are the second host. The first has two voters too, and a spare member.
            add(at, until, [2, 5].map(|n| (at, crash(NodeId(n), until - at, rng))).into())
        }
    };
    plan.shape.phases.heal_at = heal_at;
    transitions
}

/// Returns a fault that touches one node, with what undoes it.
fn fault_of_one(n: NodeId, nodes: &[NodeId], (at, until): (u64, u64), rng: &mut Stream) -> Vec<(u64, Fault)> {
    let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != n).collect();
    let lag = rng.pick(&[300, 700, 1_300, 1_300, 2_100, 2_100]) * MS;
    let fault = match rng.below(20) {
        0..=2 => Fault::SlowLink { from: vec![n], to: others, by: lag, until },
        3 => Fault::SlowLink { from: others, to: vec![n], by: lag, until },
        4 => Fault::SlowLink { from: vec![n], to: vec![others[0]], by: lag, until },
        5 | 6 => Fault::SlowDisk { n, by: rng.pick(&[80, 200, 200]) * MS, until },
        7 | 8 => bad_disk(n, (at, until), rng),
        9 | 10 => {
            let by = rng.pick(&[300 * MS, SECOND, 3_600 * SECOND]) as i64 * rng.pick(&[1, -1]);
            return vec![(at, Fault::ClockStep { n, by }), (until, Fault::ClockStep { n, by: -by })];
        }
        11 => Fault::Pause { n, until },
        12 => crash(n, until - at, rng),
        13 => Fault::Crash { n, point: CrashPoint::BeforeSync, disk: DiskFate::AnySubset, down: until - at },
        14 => Fault::Partition { a: vec![n], b: others, until },
        15 if rng.one_in(2) => Fault::OneWay { from: vec![n], to: others, until },
        15 => Fault::OneWay { from: others, to: vec![n], until },
        16 => Fault::Flap { a: vec![n], b: others, period: rng.pick(&[200, 900]) * MS, until },
        17 => Fault::SlowNode { n, by: rng.pick(&[1, 5]) * MS, until },
        18 if rng.one_in(2) => {
            Fault::LeaderCrash { is_planned: rng.one_in(2), disk: DiskFate::AnySubset, down: until - at }
        }
        18 => Fault::LeaderCut { one_way: rng.one_in(2), until },
        _ => Fault::Duplicate { per_million: 200_000, until },
    };
    vec![(at, fault)]
}

/// Returns a fault after which a node still completes a write within the request timeout.
fn usable_slowness(n: NodeId, nodes: &[NodeId], until: u64, rng: &mut Stream) -> Fault {
    let to = nodes.iter().copied().filter(|node| *node != n).collect();
    match rng.one_in(3) {
        true => Fault::SlowLink { from: vec![n], to, by: 650 * MS, until },
        false => Fault::SlowDisk { n, by: rng.pick(&[170, 300]) * MS, until },
    }
}

fn broken_disk(n: NodeId, (at, until): (u64, u64), rng: &mut Stream) -> Fault {
    match rng.one_in(2) {
        true => Fault::SyncFails { n, persisted: rng.next_u64(), visible: true, down: until - at },
        false => Fault::SlowDisk { n, by: HUNG_DISK_LATENCY, until },
    }
}

/// Adds a steady load, and a burst around each of the `transitions`. Few requests go through the first of `nodes`.
fn add_ops(transitions: &[u64], nodes: &[NodeId], plan: &mut Plan, rng: &mut Stream) {
    let (from, heal_at) = (START / 2, plan.shape.phases.heal_at);
    let mut times: Vec<u64> = (0..560).map(|_| rng.between(from, heal_at)).collect();
    for transition in transitions {
        // Some of these are open when the fault begins or ends.
        times.extend((0..20).map(|_| transition + rng.log_uniform(MS, 700 * MS) - 5 * MS));
    }

    for (client, at) in (0..).zip(times.into_iter().filter(|at| *at < heal_at)) {
        let keyspace = &plan.shape.cluster.keyspaces[rng.pick(&[0, 0, 0, 1, 1, 2, 2, 3, 3])];
        let via = if rng.one_in(8) { nodes[0] } else { rng.pick(&nodes[1..]) };
        let op = random_op(at, via, keyspace, rng);
        let key = Blob::text(&format!("{}k{}", keyspace.prefix, rng.below(KEYS)));
        let level = if rng.one_in(6) { op.level } else { Level::Keyspace };
        let has_ttl = keyspace.mode == Mode::Chain && op.what == OpKind::Put && rng.one_in(3);
        plan.ops.push(Op { client, key, level, lasts: has_ttl.then_some(Ttl::For(SECOND)), ..op });
    }
    sort_and_renumber_ops(plan);
}
