//! Drawing chains: in some runs of a cluster that decides itself the linearizable keys are kept by chains, and clients compare and set.
//!
//! A chain goes on with a single member if it must, and then a single disk holds what was acknowledged. So there are chains only where
//! no disk is harmed for good, or one and nothing else happens. Their members answer reads alone where clocks run as leases need it.

use super::{DrawOptions, Scenario, put_in_order};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{ClockPlan, CrashPoint, DiskFate, Do, Fault, FaultKind, FaultRecord, Level, Op, Patience, Plan};

/// What costs a disk for good, or makes it lie.
pub(super) fn is_harm(kind: FaultKind) -> bool {
    kind.harms_disk() || kind == FaultKind::Lying
}

/// Leases count on clocks of which no two differ by more than 1 % over a span.
const DRIFT_MAX_PPM: u64 = 5_000;

/// A stream of its own: a seed without chains is what it would be without this file.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let wanted = match options.scenario {
        Scenario::Chains | Scenario::SlowClock => true,
        Scenario::Default => stream.one_in(2),
        _ => false,
    };
    let is_harmed = plan.faults.iter().any(|record| is_harm(record.fault.kind()));
    if !wanted || is_harmed || plan.shape.patience.election == 0 {
        return;
    }
    let space = plan.shape.cluster.keyspaces.iter_mut().find(|space| space.mode == Mode::Register);
    let Some(space) = space else { return };
    let before = std::mem::replace(&mut space.prefix, "cas/".to_owned());
    space.mode = Mode::Chain;
    // A chain takes in no more than half of what a node has room for, and must be able to take in anything.
    plan.shape.patience.waiting_bytes_max = 256 << 20;
    let bends = |kind: FaultKind| matches!(kind, FaultKind::ClockDrift | FaultKind::ClockFreeze);
    let is_true = !plan.faults.iter().any(|record| bends(record.fault.kind()))
        && plan.shape.clocks.iter().all(|clock| clock.drift_ppm.unsigned_abs() <= DRIFT_MAX_PPM);
    if is_true && stream.below(4) > 0 {
        plan.shape.patience.lease = plan.shape.patience.election * stream.pick(&[1, 5, 20]) / 6;
    }
    let swaps = stream.pick(&[30, 60, 90]);
    for op in &mut plan.ops {
        let every = options.scenario != Scenario::Default;
        let other = op.key.0.iter().position(|byte| *byte == b'/').map_or(&b""[..], |at| &op.key.0[..=at]);
        let old = if every { other } else { before.as_bytes() };
        let Some(name) = op.key.0.strip_prefix(old) else { continue };
        let mut key = [b"cas/", name].concat();
        key.truncate(quorate_core::types::id::Key::BYTES_MAX);
        op.key = Blob(key.into());
        // Who asks again does so under the name that the write has, wherever it asks.
        (op.context, op.forged, op.id, op.lasts) = (false, None, op.retry.is_some(), None);
        if every {
            op.level = Level::Keyspace;
        }
        match op.what {
            Do::Put if stream.below(100) < swaps => op.what = Do::Swap,
            Do::Expire => op.what = Do::Get,
            Do::Get | Do::Put | Do::Delete | Do::Swap => {}
        }
    }
    let may_lose = [FaultKind::TreeRot, FaultKind::Crash].iter().all(|kind| options.faults.contains(kind))
        && plan.shape.cluster.keyspaces.iter().all(|space| space.n > 2);
    match (options.scenario, stream.below(8)) {
        (Scenario::SlowClock, _) => {
            slow_down(plan, stream);
            ask_while_cut(plan, stream, true);
        }
        (_, 0) if is_true => ask_while_cut(plan, stream, false),
        (_, 1) => crowd(plan, stream),
        (_, 2) if may_lose => lose_rows(plan, stream),
        (_, 3) if options.allows(FaultKind::SlowDisk) => hold_up(plan, stream),
        (_, 4) if plan.shape.cluster.nodes >= 5 && options.allows(FaultKind::Partition) => cut_off_two(plan, stream),
        _ => {}
    }
    // Who was left out for being slow is let in again after a hundred elections.
    let slows = |record: &FaultRecord| matches!(record.fault.kind(), FaultKind::SlowDisk | FaultKind::SlowNode);
    if let Some(within) = plan.shape.phases.live_within.as_mut().filter(|_| plan.faults.iter().any(slows)) {
        *within += 110 * plan.shape.patience.election;
    }
    if plan.shape.patience.lease > 0 && options.scenario != Scenario::SlowClock && stream.one_in(2) {
        plan.shape.patience.lease = Patience::LEASE_PER_NODE;
    }
    if !options.leases {
        plan.shape.patience.lease = 0;
    }
}

fn is_chained(op: &Op) -> bool {
    op.key.0.starts_with(b"cas/")
}

/// Many keys of one partition, and whoever joins is brought them one by one: it takes its time until it has all.
fn crowd(plan: &mut Plan, stream: &mut Stream) {
    plan.shape.patience.hint_window_bytes = 1;
    let keys = stream.between(8, 24);
    for op in plan.ops.iter_mut().filter(|op| is_chained(op)) {
        op.key = Blob(format!("cas/{{all}}{}", stream.below(keys)).into_bytes().into());
    }
}

/// A disk loses rows, and once more after its node has started again and was brought the rest.
fn lose_rows(plan: &mut Plan, stream: &mut Stream) {
    // Nobody is left out for slow messages: the last copy must not be the one that loses something.
    let election = plan.shape.patience.election.max(2_000_000);
    let patience = &mut plan.shape.patience;
    // Such a run lasts for minutes: at the pace of a short one it would be a million probes, and nothing else.
    let slower = election / patience.election;
    (patience.election, patience.probe) = (election, (patience.probe * slower).min(election / 2));
    patience.repair = (patience.repair * slower).min(election / 2);
    plan.faults.clear();
    let n = NodeId(stream.below(u64::from(plan.shape.cluster.nodes)) as u32 + 1);
    let mut at = plan.ops.iter().map(|op| op.at).min().unwrap_or(0);
    for _ in 0..2 {
        at += stream.between(election, 10 * election);
        let (first, more) = (stream.below(1_000_000) as u32, stream.decades(1, 100) as u32 - 1);
        plan.faults.push(FaultRecord { at, fault: Fault::TreeRot { n, first, more } });
        at += stream.between(1, election);
        let fault = Fault::Crash { n, point: CrashPoint::Now, disk: DiskFate::KeepUnsynced, down: 1_000 };
        plan.faults.push(FaultRecord { at, fault });
        at += 30 * election;
    }
    // Some ask while that goes on.
    for op in &mut plan.ops {
        if stream.one_in(2) {
            op.at = stream.between(op.at, at.max(op.at));
        }
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(at);
    put_in_order(plan);
}

/// A disk takes so long for what clients write that its node is left out, though it answers as ever.
fn hold_up(plan: &mut Plan, stream: &mut Stream) {
    let election = plan.shape.patience.election;
    let n = NodeId(stream.below(u64::from(plan.shape.cluster.nodes)) as u32 + 1);
    let writes: Vec<u64> = plan.ops.iter().filter(|op| is_chained(op) && op.what != Do::Get).map(|op| op.at).collect();
    let Some(&at) = writes.get(stream.below(writes.len().max(1) as u64) as usize) else { return };
    let until = at + 10 * election;
    plan.faults.push(FaultRecord { at, fault: Fault::SlowDisk { n, by: election * stream.between(2, 6), until } });
    plan.faults.sort_by_key(|record| record.at);
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(until);
}

/// The clock of the last node goes at half the pace.
fn slow_down(plan: &mut Plan, stream: &mut Stream) {
    plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    let slow = stream.below(u64::from(plan.shape.cluster.nodes)) as usize;
    plan.shape.clocks[slow].drift_ppm = -500_000;
}

/// Nobody has a lease, and whoever is cut off still hears one other, who knows no more than he does.
fn cut_off_two(plan: &mut Plan, stream: &mut Stream) {
    plan.faults.clear();
    ask_while_cut(plan, stream, true);
    plan.shape.patience.lease = 0;
    for record in &mut plan.faults {
        if let Fault::Partition { a, b, .. } = &mut record.fault {
            a.push(b.remove(stream.below(b.len() as u64) as usize));
        }
    }
    // It takes longer to leave out two.
    let election = plan.shape.patience.election;
    for op in plan.ops.iter_mut().filter(|op| is_chained(op)) {
        op.at += stream.below(2 * election);
    }
    put_in_order(plan);
}

/// Now and then a node is cut off, from everybody or from one other alone, and is asked at the moments when the others may have gone on
/// without it. If a clock is slow, it is that of this node.
fn ask_while_cut(plan: &mut Plan, stream: &mut Stream, from_all: bool) {
    let (nodes, election) = (plan.shape.cluster.nodes, plan.shape.patience.election);
    plan.shape.patience.lease = election * 5 / 6;
    let slow = plan.shape.clocks.iter().position(|clock| clock.drift_ppm < 0).filter(|_| from_all);
    let asked = slow.map_or_else(|| stream.below(u64::from(nodes)) as u32, |slow| slow as u32);
    let others: Vec<NodeId> = (0..nodes).filter(|node| *node != asked).map(|node| NodeId(node + 1)).collect();
    let (asked, mut at) = (NodeId(asked + 1), plan.ops.iter().map(|op| op.at).min().unwrap_or(0) + 10 * election);
    for (number, op) in plan.ops.iter_mut().filter(|op| is_chained(op)).enumerate() {
        if number % 12 == 0 {
            at += 10 * election;
            let b = if from_all { others.clone() } else { vec![others[stream.below(others.len() as u64) as usize]] };
            let fault = Fault::Partition { a: vec![asked], b, until: at + 4 * election };
            plan.faults.push(FaultRecord { at, fault });
        }
        // Whoever reads before the cut has a lease there.
        let (what, via, from, to) = match number % 4 {
            0 => (Do::Get, asked, at - election / 2, at),
            1 => (Do::Put, others[number % others.len()], at + election / 2, at + election),
            _ => (Do::Get, asked, at + election, at + 2 * election),
        };
        (op.what, op.via, op.at, op.gone) = (what, via, stream.between(from, to), None);
        if what == Do::Put {
            op.value = Some(Blob(format!("v{number}").into_bytes().into()));
        }
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(at + 5 * election);
    put_in_order(plan);
}
