//! Generates the fault schedule: which kinds of fault occur, how many of each, and when.

use super::topology::Drawn;
use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_core::io::message::{HintKind, Kind};
use quorate_core::types::id::NodeId;
use quorate_traces::names::Blob;
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Plan};

const SECOND: u64 = 1_000_000;
const MILLION: u64 = 1_000_000;

/// The nodes and times that faults may target.
struct Field {
    nodes: Vec<NodeId>,
    /// The nodes whose disks may be permanently damaged.
    victims: Vec<NodeId>,
    /// The times of fault bursts. Empty if faults occur independently.
    storms: Vec<u64>,
    from: u64,
    to: u64,
    trip: u64,
    request: u64,
    racks: u32,
    regions: u32,
    /// The key of the first operation, which is often the hot key.
    key: Option<Blob>,
}

pub(super) fn draw(options: &DrawOptions, drawn: &Drawn, plan: &mut Plan, stream: &mut Stream) {
    let mut field = field(options, drawn, stream);
    field.key = plan.ops.first().map(|op| op.key.clone());
    // Usually enable a few fault kinds, rarely many, and sometimes none.
    let odds = stream.pick(&[0, 3, 5, 8, 12]);
    for &kind in FaultKind::ALL {
        let (on, count) = (stream.below(20) < odds, stream.decades(1, 5));
        let is_deceitful = matches!(kind, FaultKind::Misdirect | FaultKind::Restore | FaultKind::Lying);
        let forced = match options.scenario {
            Scenario::UnsafeQuorum => kind == FaultKind::Partition,
            Scenario::Elections => {
                matches!(kind, FaultKind::LeaderCut | FaultKind::LeaderCrash | FaultKind::Partition) && stream.one_in(2)
            }
            // A run in which disks may lie should always include such faults.
            _ => drawn.may_lie && is_deceitful,
        };
        if !options.allows(kind) || !(on || forced) {
            continue;
        }
        for _ in 0..count {
            let at = field.time(stream);
            if let Some(fault) = fault(kind, at, &field, drawn, stream) {
                if options.allows(FaultKind::Crash) && stream.one_in(2) {
                    plan.faults.extend(again(&fault, at, &field, stream));
                }
                if stream.one_in(2) {
                    plan.faults.extend(together(&fault, at, &field, stream));
                }
                plan.faults.push(FaultRecord { at, fault });
            }
        }
    }
    if options.scenario == Scenario::ReplaceHome {
        match stream.below(4) {
            0 | 1 => old_life(options, drawn, &field, plan, stream),
            2 => late_answers(options, drawn, &field, plan, stream),
            _ => stalled_moves(options, &field, plan, stream),
        }
    }
    plan.faults.sort_by_key(|record| record.at);
}

/// Generates replies to an earlier incarnation. Many clients use a node that is wiped and readmitted, and the replies
/// to its old incarnation are delivered again while the new one has requests in flight.
fn old_life(options: &DrawOptions, drawn: &Drawn, field: &Field, plan: &mut Plan, stream: &mut Stream) {
    let Some(n) = field.victim(stream) else { return };
    if !options.allows(FaultKind::Wipe) || !options.allows(FaultKind::Replay) {
        return;
    }
    let (from, to) = (drawn.work_from, drawn.work_to);
    let at = stream.between(from + (to - from) / 8, from + (to - from) / 2);
    let replay = Fault::Replay { per_million: 700_000, within: to - from, until: at };
    plan.faults.push(FaultRecord { at: from.min(at), fault: replay });
    plan.faults.push(FaultRecord { at, fault: Fault::Wipe { n, down: stream.decades(100, 5_000) } });
    plan.ops.iter_mut().filter(|_| !stream.one_in(4)).for_each(|op| op.via = n);
}

/// Generates moves that cannot finish: all record transfers are dropped, but other messages arrive. One node is
/// partitioned before the moves start, so that the sources differ. Another then receives messages late, so that
/// concurrent writes must wait for it.
fn stalled_moves(options: &DrawOptions, field: &Field, plan: &mut Plan, stream: &mut Stream) {
    let kinds = [FaultKind::Filter, FaultKind::Partition, FaultKind::SlowLink];
    let is_allowed = kinds.iter().all(|kind| options.allows(*kind)) && field.nodes.len() > 1;
    let Some(service) = plan.shape.service.as_mut().filter(|service| service.proposes && is_allowed) else { return };
    let (election, machines) = (plan.shape.patience.election, plan.shape.cluster.machines());
    let (cut_at, at) = (field.from + 2 * election, field.to + 4 * election);
    let until = at + 4 * (election + field.request);
    let but = |one: NodeId| (1..=machines).map(NodeId).filter(|node| *node != one).collect();
    let (apart, late) = (field.node(stream), NodeId(machines));
    plan.faults = vec![
        FaultRecord { at: cut_at, fault: Fault::Filter { kind: Kind::Hint(HintKind::Bring).name().to_owned(), until } },
        FaultRecord { at: cut_at, fault: Fault::Partition { a: vec![apart], b: but(apart), until: at } },
        FaultRecord { at, fault: Fault::SlowLink { from: but(late), to: vec![late], by: field.request / 8, until } },
    ];
    (service.at, plan.shape.phases.heal_at) = (at, until);
    let count = plan.ops.len() as u64;
    (0..).zip(&mut plan.ops).for_each(|(number, op)| op.at = cut_at + (until - cut_at) * number / count);
}

/// Generates replies to a phase that has since restarted. A node is partitioned and misses writes, then receives
/// messages late from the moment the replica set changes. A reply that a new replica sent before it was filled reaches
/// that node after the move has completed. There are no other faults: the case needs exactly these, in this order.
fn late_answers(options: &DrawOptions, drawn: &Drawn, field: &Field, plan: &mut Plan, stream: &mut Stream) {
    let Some(service) = &mut plan.shape.service else { return };
    if !options.allows(FaultKind::SlowLink) || !options.allows(FaultKind::Partition) {
        return;
    }
    let late = field.node(stream);
    let others: Vec<NodeId> = (1..=drawn.shape.cluster.machines()).map(NodeId).filter(|&node| node != late).collect();
    // All nodes learn of the change before any data is copied, and requests wait until the move is complete.
    service.told_after.iter_mut().for_each(|after| *after = stream.decades(100, 4_000));
    let request = field.request.max(SECOND);
    let wait = request / 2;
    // Make the change just after a request, with many writes before it.
    let asked = plan.ops.len() / 2 + stream.below(plan.ops.len().div_ceil(2) as u64) as usize;
    let change = plan.ops.get(asked).map_or(service.at, |op| op.at) + stream.below(wait / 2) + 1;
    let until = field.to.max(change + 2 * request);
    service.at = change;
    (plan.shape.patience.request, plan.shape.phases.heal_at) = (request, until);
    let cut = Fault::Partition { a: vec![late], b: others.clone(), until: change };
    let slow = Fault::SlowLink { from: others, to: vec![late], by: stream.between(wait / 2, wait), until };
    let from = drawn.work_from.min(change);
    plan.faults = vec![FaultRecord { at: from, fault: cut }, FaultRecord { at: change, fault: slow }];
    for op in &mut plan.ops {
        if op.at + wait > change {
            op.via = late;
        } else if op.via == late {
            op.via = NodeId(late.0 % drawn.shape.cluster.nodes + 1);
        }
    }
}

fn field(options: &DrawOptions, drawn: &Drawn, stream: &mut Stream) -> Field {
    let cluster = &drawn.shape.cluster;
    let nodes: Vec<NodeId> = (1..=cluster.nodes).map(NodeId).collect();
    let copies = cluster.keyspaces.iter().map(|keyspace| keyspace.n).min().unwrap_or(1);
    let minority = (copies.saturating_sub(1) / 2) as usize;
    // At least one disk must survive: a cluster whose disks were all wiped is a new cluster.
    let most = if options.scenario == Scenario::Unlimited { nodes.len() - 1 } else { minority };
    let mut victims = nodes.clone();
    stream.shuffle(&mut victims);
    victims.truncate(stream.below(most as u64 + 1).max(u64::from(most > 0)) as usize);
    // Sometimes faults start before bootstrap has finished.
    let from = if stream.one_in(8) { 1 } else { drawn.work_from };
    let to = drawn.shape.phases.heal_at;
    let storms = match stream.one_in(2) {
        true => (0..stream.between(1, 3)).map(|_| stream.between(from, to - 1)).collect(),
        false => Vec::new(),
    };
    Field {
        nodes,
        victims,
        storms,
        from,
        to,
        trip: drawn.trip,
        request: drawn.shape.patience.request,
        racks: cluster.racks,
        regions: cluster.regions,
        key: None,
    }
}

impl Field {
    fn time(&self, stream: &mut Stream) -> u64 {
        match self.storms.is_empty() {
            true => stream.between(self.from, self.to - 1),
            false => (stream.pick(&self.storms) + stream.below(4 * self.trip + 1)).min(self.to - 1),
        }
    }

    fn node(&self, stream: &mut Stream) -> NodeId {
        stream.pick(&self.nodes)
    }

    fn victim(&self, stream: &mut Stream) -> Option<NodeId> {
        (!self.victims.is_empty()).then(|| stream.pick(&self.victims))
    }

    /// Splits the nodes into two non-empty sides. Sometimes one node is left out and can reach both.
    fn sides(&self, stream: &mut Stream) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
        if self.nodes.len() < 2 {
            return None;
        }
        let mut shuffled = self.nodes.clone();
        stream.shuffle(&mut shuffled);
        let bridge = usize::from(self.nodes.len() > 2 && stream.one_in(5));
        let cut = stream.between(1, (shuffled.len() - bridge - 1) as u64) as usize;
        let (mut a, mut b) = (shuffled[..cut].to_vec(), shuffled[cut..shuffled.len() - bridge].to_vec());
        a.sort_unstable();
        b.sort_unstable();
        Some((a, b))
    }

    fn until(&self, at: u64, stream: &mut Stream) -> u64 {
        let length = stream.decades((2 * self.trip).max(100), (self.to - self.from).max(4 * self.trip).max(200));
        (at + length).min(self.to)
    }
}

fn fault(kind: FaultKind, at: u64, field: &Field, drawn: &Drawn, stream: &mut Stream) -> Option<Fault> {
    let until = field.until(at, stream);
    let n = field.node(stream);
    let down = stream.decades(100, SECOND);
    let per_million = stream.decades(2_000, 400_000) as u32;
    Some(match kind {
        FaultKind::Partition => {
            let (a, b) = field.sides(stream)?;
            Fault::Partition { a, b, until }
        }
        FaultKind::OneWay => {
            let (from, to) = field.sides(stream)?;
            Fault::OneWay { from, to, until }
        }
        FaultKind::Ring => Fault::Ring { until },
        FaultKind::Flap => {
            let (a, b) = field.sides(stream)?;
            Fault::Flap { a, b, period: stream.decades(field.trip, 100 * field.trip), until }
        }
        FaultKind::Filter => Fault::Filter { kind: stream.pick(&Kind::NAMES).to_owned(), until },
        FaultKind::Loss => Fault::Loss { per_million, until },
        FaultKind::Duplicate => Fault::Duplicate { per_million, until },
        FaultKind::Replay => Fault::Replay { per_million, within: stream.decades(10 * field.trip, 3 * SECOND), until },
        FaultKind::Corrupt => Fault::Corrupt { per_million, until },
        FaultKind::SlowLink => {
            let (from, to) = field.sides(stream)?;
            Fault::SlowLink { from, to, by: stream.decades(field.trip, 2 * field.request), until }
        }
        FaultKind::Crash => Fault::Crash { n, point: crash_point(stream), disk: disk_fate(stream), down },
        FaultKind::PowerLoss => Fault::PowerLoss { disk: disk_fate(stream), down },
        FaultKind::Pause => Fault::Pause { n, until },
        FaultKind::SyncFails => Fault::SyncFails { n, persisted: stream.word(), visible: stream.one_in(2), down },
        FaultKind::WriteFails => Fault::WriteFails { n, sectors: stream.below(4) as u32, down },
        FaultKind::DiskFull => Fault::DiskFull { n, until },
        FaultKind::SlowDisk => Fault::SlowDisk { n, by: stream.decades(100, SECOND), until },
        FaultKind::Rot => {
            // Often target the newest sectors, which are the part of the WAL that is still needed.
            let (from, reach) = if stream.one_in(2) { (Fault::FROM_THE_NEWEST, 32) } else { (0, MILLION) };
            let sector = from + stream.decades(1, reach) - 1;
            // A batch header is at the start of a sector, and a short record follows it directly.
            let bits = stream.pick(&[512, 1_024, 4_096]);
            Fault::Rot { n: field.victim(stream)?, sector, bit: stream.below(bits) as u32, down: None }
        }
        FaultKind::TreeRot => {
            let (first, more) = (stream.below(MILLION) as u32, stream.decades(1, 100) as u32 - 1);
            let first = if first.is_multiple_of(2) { Fault::NEWEST_KEY } else { first / 2 };
            Fault::TreeRot { n: field.victim(stream)?, first, more }
        }
        FaultKind::Misdirect => {
            let sectors = stream.between(0, 16) as i32 - 8;
            let fault = Fault::Misdirect { n: field.victim(stream)?, sectors, write: stream.one_in(2) };
            return drawn.may_lie.then_some(fault);
        }
        FaultKind::Wipe => Fault::Wipe { n: field.victim(stream)?, down },
        FaultKind::Restore => {
            let taken = stream.between(0, at);
            let marked = !stream.one_in(3);
            Fault::Restore { n: field.victim(stream)?, taken, marked, down }
        }
        FaultKind::Lying => {
            let fault = Fault::Lying { n, until };
            return drawn.may_lie.then_some(fault);
        }
        FaultKind::ClockStep => {
            let by = stream.decades(100, 3_600 * SECOND) as i64;
            Fault::ClockStep { n, by: if stream.one_in(2) { by } else { -by } }
        }
        FaultKind::ClockFreeze => Fault::ClockFreeze { n, until },
        FaultKind::ClockDrift => {
            let ppm = stream.decades(10, MILLION) as i64;
            Fault::ClockDrift { n, ppm: if stream.one_in(2) { ppm } else { -(ppm / 2) } }
        }
        FaultKind::RackCut if field.racks < 2 => return None,
        FaultKind::RackCut => Fault::RackCut { rack: stream.below(u64::from(field.racks)) as u32, until },
        FaultKind::RegionCut if field.regions < 2 => return None,
        FaultKind::RegionCut => Fault::RegionCut { region: stream.below(u64::from(field.regions)) as u32, until },
        FaultKind::HomesCut => Fault::HomesCut { key: field.key.clone()?, until },
        FaultKind::LeaderCut | FaultKind::LeaderCrash if drawn.shape.patience.election == 0 => return None,
        FaultKind::LeaderCut => Fault::LeaderCut { one_way: stream.one_in(3), until },
        FaultKind::LeaderCrash => Fault::LeaderCrash { is_planned: stream.one_in(3), disk: disk_fate(stream), down },
        FaultKind::Throttle => Fault::Throttle { bytes: stream.decades(20_000, 20_000_000), until },
        FaultKind::LargeLost => Fault::LargeLost { bytes: stream.pick(&[150, 200, 300, 1_500]), until },
        FaultKind::Reset => {
            let (a, b) = field.sides(stream)?;
            Fault::Reset { a: a[0], b: b[0] }
        }
        FaultKind::SlowNode => Fault::SlowNode { n, by: stream.decades(10, 5_000), until },
        FaultKind::ReadFails => Fault::ReadFails { n, down },
        FaultKind::CreateFails => Fault::CreateFails { n, down },
        FaultKind::Truncate => {
            let left = stream.below(MILLION) as u32;
            Fault::Truncate { n: field.victim(stream)?, file: stream.below(64), left, down }
        }
        // These are generated with the clocks and the operations.
        FaultKind::ClockSkew | FaultKind::ClientGone | FaultKind::ClientRetry | FaultKind::ClientForged => return None,
    })
}

/// Extends a clock step to a majority of nodes, which then agree and trust each other, and later corrects them all at
/// once.
fn together(fault: &Fault, at: u64, field: &Field, stream: &mut Stream) -> Vec<FaultRecord> {
    let Fault::ClockStep { n, by } = *fault else { return Vec::new() };
    let mut others: Vec<NodeId> = field.nodes.iter().copied().filter(|other| *other != n).collect();
    stream.shuffle(&mut others);
    others.truncate(field.nodes.len() / 2);
    let mended = stream.between(at, field.to.max(at));
    let step = |at, n, by| FaultRecord { at, fault: Fault::ClockStep { n, by } };
    let steps = others.iter().map(|&other| step(at, other, by));
    let back = others.iter().chain([&n]).map(|&node| step(mended, node, -by));
    steps.chain(back).collect()
}

/// Adds two crashes after a disk is damaged or rolled back, so that the second recovery sees what the first one left.
fn again(fault: &Fault, at: u64, field: &Field, stream: &mut Stream) -> Vec<FaultRecord> {
    let (Fault::Rot { n, .. }
    | Fault::TreeRot { n, .. }
    | Fault::Truncate { n, .. }
    | Fault::Restore { n, marked: false, .. }) = *fault
    else {
        return Vec::new();
    };
    let mut crash = |at: u64| {
        // Crash either soon, while the damaged data is still needed, or at any time.
        let latest = if stream.one_in(2) { at + 20 * field.trip } else { field.to };
        let later = stream.between(at, latest.max(at));
        let (disk, down) = (disk_fate(stream), stream.decades(100, SECOND / 10));
        FaultRecord { at: later, fault: Fault::Crash { n, point: CrashPoint::Now, disk, down } }
    };
    let first = crash(at);
    let second = crash(first.at);
    vec![first, second]
}

fn crash_point(stream: &mut Stream) -> CrashPoint {
    match stream.below(6) {
        0 | 1 => CrashPoint::Now,
        2 => CrashPoint::Handling { after: stream.below(30) as u32, effects: stream.below(4) as u32 },
        3 => CrashPoint::BeforeWrite,
        4 => CrashPoint::BeforeSync,
        _ => CrashPoint::BeforeReport,
    }
}

fn disk_fate(stream: &mut Stream) -> DiskFate {
    stream.pick(&[DiskFate::LoseUnsynced, DiskFate::KeepUnsynced, DiskFate::AnySubset, DiskFate::AnySubset])
}
