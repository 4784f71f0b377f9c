//! Generates the fault schedule: which kinds of fault occur, how many of each, and when.

use super::topology::GeneratedShape;
use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_core::io::message::{HintKind, Kind};
use quorate_core::types::id::NodeId;
use quorate_traces::names::Blob;
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Plan};

const SECOND: u64 = 1_000_000;
const MILLION: u64 = 1_000_000;

/// The nodes and times that faults may target.
struct FaultTargets {
    nodes: Vec<NodeId>,
    /// The nodes whose disks may be permanently damaged.
    victims: Vec<NodeId>,
    /// The times of fault bursts. Empty if faults occur independently.
    bursts: Vec<u64>,
    from: u64,
    to: u64,
    trip: u64,
    request: u64,
    racks: u32,
    regions: u32,
    /// The key of the first operation, which is often the hot key.
    key: Option<Blob>,
}

pub(super) fn generate(options: &GenerateOptions, generated: &GeneratedShape, plan: &mut Plan, rng: &mut Stream) {
    let mut targets = fault_targets(options, generated, rng);
    targets.key = plan.ops.first().map(|op| op.key.clone());
    // Usually enable a few fault kinds, rarely many, and sometimes none.
    let odds = rng.pick(&[0, 3, 5, 8, 12]);
    for &kind in FaultKind::ALL {
        let (is_enabled, count) = (rng.below(20) < odds, rng.log_uniform(1, 5));
        let is_silent_disk_fault = matches!(kind, FaultKind::Misdirect | FaultKind::Restore | FaultKind::Lying);
        let forced = match options.scenario {
            Scenario::UnsafeQuorum => kind == FaultKind::Partition,
            Scenario::Elections => {
                matches!(kind, FaultKind::LeaderCut | FaultKind::LeaderCrash | FaultKind::Partition) && rng.one_in(2)
            }
            // A run in which disks may lie should always include such faults.
            _ => generated.may_lie && is_silent_disk_fault,
        };
        if !options.allows(kind) || !(is_enabled || forced) {
            continue;
        }
        for _ in 0..count {
            let at = targets.time(rng);
            if let Some(fault) = fault(kind, at, &targets, generated, rng) {
                if options.allows(FaultKind::Crash) && rng.one_in(2) {
                    plan.faults.extend(follow_up_crashes(&fault, at, &targets, rng));
                }
                if rng.one_in(2) {
                    plan.faults.extend(correlated_clock_steps(&fault, at, &targets, rng));
                }
                plan.faults.push(FaultRecord { at, fault });
            }
        }
    }
    if options.scenario == Scenario::ReplaceHome {
        match rng.below(4) {
            0 | 1 => stale_incarnation_replies(options, generated, &targets, plan, rng),
            2 => late_replies(options, generated, &targets, plan, rng),
            _ => stalled_moves(options, &targets, plan, rng),
        }
    }
    plan.faults.sort_by_key(|record| record.at);
}

/// Generates replies to an earlier incarnation. Many clients use a node that is wiped and readmitted, and the replies
/// to its old incarnation are delivered again while the new one has requests in flight.
fn stale_incarnation_replies(
    options: &GenerateOptions,
    generated: &GeneratedShape,
    targets: &FaultTargets,
    plan: &mut Plan,
    rng: &mut Stream,
) {
    let Some(n) = targets.victim(rng) else { return };
    if !options.allows(FaultKind::Wipe) || !options.allows(FaultKind::Replay) {
        return;
    }
    let (from, to) = (generated.work_from, generated.work_to);
    let at = rng.between(from + (to - from) / 8, from + (to - from) / 2);
    let replay = Fault::Replay { per_million: 700_000, within: to - from, until: at };
    plan.faults.push(FaultRecord { at: from.min(at), fault: replay });
    plan.faults.push(FaultRecord { at, fault: Fault::Wipe { n, down: rng.log_uniform(100, 5_000) } });
    plan.ops.iter_mut().filter(|_| !rng.one_in(4)).for_each(|op| op.via = n);

    // The moves then lose one of their replicas.
    if let Some(service) = plan.shape.service.as_mut().filter(|service| !service.proposes) {
        service.at = at.saturating_sub(1);
    }
}

/// Generates moves that cannot finish: all record transfers are dropped, but other messages arrive. One node is
/// partitioned before the moves start, so that the sources differ. Another then receives messages late, so that
/// concurrent writes must wait for it.
fn stalled_moves(options: &GenerateOptions, targets: &FaultTargets, plan: &mut Plan, rng: &mut Stream) {
    let kinds = [FaultKind::Filter, FaultKind::Partition, FaultKind::SlowLink];
    let is_allowed = kinds.iter().all(|kind| options.allows(*kind)) && targets.nodes.len() > 1;
    let Some(service) = plan.shape.service.as_mut().filter(|service| service.proposes && is_allowed) else { return };
    let (election, machines) = (plan.shape.timeouts.election, plan.shape.cluster.machines());
    let (cut_at, at) = (targets.from + 2 * election, targets.to + 4 * election);
    let until = at + 4 * (election + targets.request);
    let all_except = |one: NodeId| (1..=machines).map(NodeId).filter(|node| *node != one).collect();
    let (partitioned, late) = (targets.node(rng), NodeId(machines));
    plan.faults = vec![
        FaultRecord { at: cut_at, fault: Fault::Filter { kind: Kind::Hint(HintKind::Bring).name().to_owned(), until } },
        FaultRecord {
            at: cut_at,
            fault: Fault::Partition { a: vec![partitioned], b: all_except(partitioned), until: at },
        },
        FaultRecord {
            at,
            fault: Fault::SlowLink { from: all_except(late), to: vec![late], by: targets.request / 8, until },
        },
    ];
    (service.at, plan.shape.phases.heal_at) = (at, until);
    let count = plan.ops.len() as u64;
    (0..).zip(&mut plan.ops).for_each(|(number, op)| op.at = cut_at + (until - cut_at) * number / count);
}

/// Generates replies to a phase that has since restarted. A node is partitioned and misses writes, then receives
/// messages late from the moment the replica set changes. A reply that a new replica sent before it was filled reaches
/// that node after the move has completed. There are no other faults: the case needs exactly these, in this order.
fn late_replies(
    options: &GenerateOptions,
    generated: &GeneratedShape,
    targets: &FaultTargets,
    plan: &mut Plan,
    rng: &mut Stream,
) {
    let Some(service) = &mut plan.shape.service else { return };
    if !options.allows(FaultKind::SlowLink) || !options.allows(FaultKind::Partition) {
        return;
    }
    let late = targets.node(rng);
    let others: Vec<NodeId> =
        (1..=generated.shape.cluster.machines()).map(NodeId).filter(|&node| node != late).collect();
    // All nodes learn of the change before any data is copied, and requests wait until the move is complete.
    service.told_after.iter_mut().for_each(|after| *after = rng.log_uniform(100, 4_000));
    let request = targets.request.max(SECOND);
    let wait = request / 2;
    // Make the change just after a request, with many writes before it.
    let op_index = plan.ops.len() / 2 + rng.below(plan.ops.len().div_ceil(2) as u64) as usize;
    let change = plan.ops.get(op_index).map_or(service.at, |op| op.at) + rng.below(wait / 2) + 1;
    let until = targets.to.max(change + 2 * request);
    service.at = change;
    (plan.shape.timeouts.request, plan.shape.phases.heal_at) = (request, until);
    let partition = Fault::Partition { a: vec![late], b: others.clone(), until: change };
    let slow = Fault::SlowLink { from: others, to: vec![late], by: rng.between(wait / 2, wait), until };
    let from = generated.work_from.min(change);
    plan.faults = vec![FaultRecord { at: from, fault: partition }, FaultRecord { at: change, fault: slow }];
    for op in &mut plan.ops {
        if op.at + wait > change {
            op.via = late;
        } else if op.via == late {
            op.via = NodeId(late.0 % generated.shape.cluster.nodes + 1);
        }
    }
}

fn fault_targets(options: &GenerateOptions, generated: &GeneratedShape, rng: &mut Stream) -> FaultTargets {
    let cluster = &generated.shape.cluster;
    let nodes: Vec<NodeId> = (1..=cluster.nodes).map(NodeId).collect();
    let min_replicas = cluster.keyspaces.iter().map(|keyspace| keyspace.n).min().unwrap_or(1);
    let minority = (min_replicas.saturating_sub(1) / 2) as usize;
    // At least one disk must survive: a cluster whose disks were all wiped is a new cluster.
    let victims_max = if options.scenario == Scenario::Unlimited { nodes.len() - 1 } else { minority };
    let mut victims = nodes.clone();
    rng.shuffle(&mut victims);
    victims.truncate(rng.below(victims_max as u64 + 1).max(u64::from(victims_max > 0)) as usize);
    // Sometimes faults start before bootstrap has finished.
    let from = if rng.one_in(8) { 1 } else { generated.work_from };
    let to = generated.shape.phases.heal_at;
    let bursts = match rng.one_in(2) {
        true => (0..rng.between(1, 3)).map(|_| rng.between(from, to - 1)).collect(),
        false => Vec::new(),
    };
    FaultTargets {
        nodes,
        victims,
        bursts,
        from,
        to,
        trip: generated.one_way_latency,
        request: generated.shape.timeouts.request,
        racks: cluster.racks,
        regions: cluster.regions,
        key: None,
    }
}

impl FaultTargets {
    fn time(&self, rng: &mut Stream) -> u64 {
        match self.bursts.is_empty() {
            true => rng.between(self.from, self.to - 1),
            false => (rng.pick(&self.bursts) + rng.below(4 * self.trip + 1)).min(self.to - 1),
        }
    }

    fn node(&self, rng: &mut Stream) -> NodeId {
        rng.pick(&self.nodes)
    }

    fn victim(&self, rng: &mut Stream) -> Option<NodeId> {
        (!self.victims.is_empty()).then(|| rng.pick(&self.victims))
    }

    /// Splits the nodes into two non-empty sides. Sometimes one node is left out and can reach both.
    fn sides(&self, rng: &mut Stream) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        if self.nodes.len() < 2 {
            return None;
        }
        let mut shuffled = self.nodes.clone();
        rng.shuffle(&mut shuffled);
        let bridge = usize::from(self.nodes.len() > 2 && rng.one_in(5));
        let split_at = rng.between(1, (shuffled.len() - bridge - 1) as u64) as usize;
        let (mut a, mut b) = (shuffled[..split_at].to_vec(), shuffled[split_at..shuffled.len() - bridge].to_vec());
        a.sort_unstable();
        b.sort_unstable();
        Some((a, b))
    }

    fn until(&self, at: u64, rng: &mut Stream) -> u64 {
        let length = rng.log_uniform((2 * self.trip).max(100), (self.to - self.from).max(4 * self.trip).max(200));
        (at + length).min(self.to)
    }
}

fn fault(
    kind: FaultKind,
    at: u64,
    targets: &FaultTargets,
    generated: &GeneratedShape,
    rng: &mut Stream,
) -> Option<Fault> {
    let until = targets.until(at, rng);
    let n = targets.node(rng);
    let down = rng.log_uniform(100, SECOND);
    let per_million = rng.log_uniform(2_000, 400_000) as u32;
    Some(match kind {
        FaultKind::Partition => {
            let (a, b) = targets.sides(rng)?;
            Fault::Partition { a, b, until }
        }
        FaultKind::OneWay => {
            let (from, to) = targets.sides(rng)?;
            Fault::OneWay { from, to, until }
        }
        FaultKind::Ring => Fault::Ring { until },
        FaultKind::Flap => {
            let (a, b) = targets.sides(rng)?;
            Fault::Flap { a, b, period: rng.log_uniform(targets.trip, 100 * targets.trip), until }
        }
        FaultKind::Filter => Fault::Filter { kind: rng.pick(&frame_kind_names()).to_owned(), until },
        FaultKind::Loss => Fault::Loss { per_million, until },
        FaultKind::Duplicate => Fault::Duplicate { per_million, until },
        FaultKind::Replay => {
            Fault::Replay { per_million, within: rng.log_uniform(10 * targets.trip, 3 * SECOND), until }
        }
        FaultKind::Corrupt => Fault::Corrupt { per_million, until },
        FaultKind::SlowLink => {
            let (from, to) = targets.sides(rng)?;
            Fault::SlowLink { from, to, by: rng.log_uniform(targets.trip, 2 * targets.request), until }
        }
        FaultKind::Crash => Fault::Crash { n, point: crash_point(rng), disk: disk_fate(rng), down },
        FaultKind::PowerLoss => Fault::PowerLoss { disk: disk_fate(rng), down },
        FaultKind::Pause => Fault::Pause { n, until },
        FaultKind::Suspend => Fault::Suspend { n, until },
        FaultKind::SyncFails => Fault::SyncFails { n, persisted: rng.next_u64(), visible: rng.one_in(2), down },
        FaultKind::WriteFails => Fault::WriteFails { n, sectors: rng.below(4) as u32, down },
        FaultKind::DiskFull => Fault::DiskFull { n, until },
        FaultKind::SlowDisk => Fault::SlowDisk { n, by: rng.log_uniform(100, SECOND), until },
        FaultKind::Rot => {
            // Often target the newest sectors, which are the part of the WAL that is still needed.
            let (from, reach) = if rng.one_in(2) { (Fault::FROM_THE_NEWEST, 32) } else { (0, MILLION) };
            let sector = from + rng.log_uniform(1, reach) - 1;
            // A batch header is at the start of a sector, and a short record follows it directly.
            let bits = rng.pick(&[512, 1_024, 4_096]);
            Fault::Rot { n: targets.victim(rng)?, sector, bit: rng.below(bits) as u32, down: None }
        }
        FaultKind::TreeRot => {
            let (first, more) = (rng.below(MILLION) as u32, rng.log_uniform(1, 100) as u32 - 1);
            let first = if first.is_multiple_of(2) { Fault::NEWEST_KEY } else { first / 2 };
            Fault::TreeRot { n: targets.victim(rng)?, first, more }
        }
        FaultKind::Misdirect => {
            let sectors = rng.between(0, 16) as i32 - 8;
            let fault = Fault::Misdirect { n: targets.victim(rng)?, sectors, write: rng.one_in(2) };
            return generated.may_lie.then_some(fault);
        }
        FaultKind::Wipe => Fault::Wipe { n: targets.victim(rng)?, down },
        FaultKind::Restore => {
            let taken = rng.between(0, at);
            let marked = !rng.one_in(3);
            Fault::Restore { n: targets.victim(rng)?, taken, marked, down }
        }
        FaultKind::Lying => {
            let fault = Fault::Lying { n, until };
            return generated.may_lie.then_some(fault);
        }
        FaultKind::ClockStep => {
            let by = rng.log_uniform(100, 3_600 * SECOND) as i64;
            Fault::ClockStep { n, by: if rng.one_in(2) { by } else { -by } }
        }
        FaultKind::ClockFreeze => Fault::ClockFreeze { n, until },
        FaultKind::ClockDrift => {
            let ppm = rng.log_uniform(10, MILLION) as i64;
            Fault::ClockDrift { n, ppm: if rng.one_in(2) { ppm } else { -(ppm / 2) } }
        }
        FaultKind::RackCut if targets.racks < 2 => return None,
        FaultKind::RackCut => Fault::RackCut { rack: rng.below(u64::from(targets.racks)) as u32, until },
        FaultKind::RegionCut if targets.regions < 2 => return None,
        FaultKind::RegionCut => Fault::RegionCut { region: rng.below(u64::from(targets.regions)) as u32, until },
        FaultKind::HomesCut => Fault::HomesCut { key: targets.key.clone()?, until },
        FaultKind::LeaderCut | FaultKind::LeaderCrash if generated.shape.timeouts.election == 0 => return None,
        FaultKind::LeaderCut => Fault::LeaderCut { one_way: rng.one_in(3), until },
        FaultKind::LeaderCrash => Fault::LeaderCrash { is_planned: rng.one_in(3), disk: disk_fate(rng), down },
        FaultKind::Throttle => Fault::Throttle { bytes: rng.log_uniform(20_000, 20_000_000), until },
        FaultKind::LargeLost => Fault::LargeLost { bytes: rng.pick(&[150, 200, 300, 1_500]), until },
        FaultKind::Reset => {
            let (a, b) = targets.sides(rng)?;
            Fault::Reset { a: a[0], b: b[0] }
        }
        FaultKind::SlowNode => Fault::SlowNode { n, by: rng.log_uniform(10, 5_000), until },
        FaultKind::ReadFails => Fault::ReadFails { n, down },
        FaultKind::CreateFails => Fault::CreateFails { n, down },
        FaultKind::Truncate => {
            let left = rng.below(MILLION) as u32;
            Fault::Truncate { n: targets.victim(rng)?, file: rng.below(64), left, down }
        }
        // These are generated with the clocks and the operations.
        FaultKind::ClockSkew | FaultKind::ClientGone | FaultKind::ClientRetry | FaultKind::ClientForged => return None,
    })
}

/// Extends a clock step to a majority of nodes, which then agree and trust each other, and later corrects them all at
/// once.
fn correlated_clock_steps(fault: &Fault, at: u64, targets: &FaultTargets, rng: &mut Stream) -> Vec<FaultRecord> {
    let Fault::ClockStep { n, by } = *fault else { return Vec::new() };
    let mut others: Vec<NodeId> = targets.nodes.iter().copied().filter(|other| *other != n).collect();
    rng.shuffle(&mut others);
    others.truncate(targets.nodes.len() / 2);
    let corrected_at = rng.between(at, targets.to.max(at));
    let step = |at, n, by| FaultRecord { at, fault: Fault::ClockStep { n, by } };
    let steps = others.iter().map(|&other| step(at, other, by));
    let back = others.iter().chain([&n]).map(|&node| step(corrected_at, node, -by));
    steps.chain(back).collect()
}

/// Adds two crashes after a disk is damaged or rolled back, so that the second recovery sees what the first one left.
fn follow_up_crashes(fault: &Fault, at: u64, targets: &FaultTargets, rng: &mut Stream) -> Vec<FaultRecord> {
    let (Fault::Rot { n, .. }
    | Fault::TreeRot { n, .. }
    | Fault::Truncate { n, .. }
    | Fault::Restore { n, marked: false, .. }) = *fault
    else {
        return Vec::new();
    };
    let mut crash = |at: u64| {
        // Crash either soon, while the damaged data is still needed, or at any time.
        let latest = if rng.one_in(2) { at + 20 * targets.trip } else { targets.to };
        let later = rng.between(at, latest.max(at));
        let (disk, down) = (disk_fate(rng), rng.log_uniform(100, SECOND / 10));
        FaultRecord { at: later, fault: Fault::Crash { n, point: CrashPoint::Now, disk, down } }
    };
    let first = crash(at);
    let second = crash(first.at);
    vec![first, second]
}

fn crash_point(rng: &mut Stream) -> CrashPoint {
    match rng.below(6) {
        0 | 1 => CrashPoint::Now,
        2 => CrashPoint::Handling { after: rng.below(30) as u32, effects: rng.below(4) as u32 },
        3 => CrashPoint::BeforeWrite,
        4 => CrashPoint::BeforeSync,
        _ => CrashPoint::BeforeReport,
    }
}

fn disk_fate(rng: &mut Stream) -> DiskFate {
    rng.pick(&[DiskFate::LoseUnsynced, DiskFate::KeepUnsynced, DiskFate::AnySubset, DiskFate::AnySubset])
}

/// Returns the names by which a filter can address messages, in table order.
fn frame_kind_names() -> Vec<&'static str> {
    let mut kinds: Vec<Kind> = (0..=u8::MAX).filter_map(Kind::from_number).collect();
    kinds.retain(|kind| kind.in_frames() == *kind);
    kinds.sort_by_key(|kind| kind.index());
    kinds.into_iter().map(Kind::name).collect()
}
