//! Generates chain workloads: in some runs with a Raft configuration log, the linearizable keys use chain replication
//! and clients run compare-and-set.
//!
//! Chains meet every fault here but a disk that loses data unnoticed; realistic runs have old disks. Members serve local
//! reads only if the clocks are accurate enough for leases.

use super::{GenerateOptions, Scenario, sort_and_renumber_ops};
use crate::node_settings;
use crate::rng::Stream;
use quorate_core::types::config::Config;
use quorate_core::types::dedup::CLIENTS_MAX;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{
    ClockPlan, CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Level, Op, OpKind, Plan, Timeouts, Transition,
    TriggerPlan, TriggeredFault,
};

/// Returns whether a fault permanently damages a disk or makes it lie.
pub(super) fn is_permanent_damage(kind: FaultKind) -> bool {
    kind.can_lose_durable_data() || kind == FaultKind::Lying
}

/// Returns whether a fault rules out read leases.
pub(super) fn changes_clock_rate(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::ClockDrift | FaultKind::ClockFreeze | FaultKind::Suspend)
}

/// The maximum clock drift. Leases assume that no two clocks differ in rate by more than 1%.
const DRIFT_MAX_PPM: u64 = 5_000;

/// Uses its own random stream, so seeds without chains are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let is_enabled = match options.scenario {
        Scenario::Chains | Scenario::SlowClock => true,
        Scenario::Default => rng.one_in(2),
        _ => false,
    };
    if !is_enabled || plan.shape.timeouts.election == 0 {
        return;
    }
    let keyspace = plan.shape.cluster.keyspaces.iter_mut().find(|keyspace| keyspace.mode == Mode::Register);
    let Some(keyspace) = keyspace else { return };
    let before = std::mem::replace(&mut keyspace.prefix, "cas/".to_owned());
    keyspace.mode = Mode::Chain;
    if options.scenario != Scenario::SlowClock && !rng.one_in(4) {
        // Most runs would otherwise have a clock that rules out leases.
        plan.faults.retain(|record| !changes_clock_rate(record.fault.kind()));
        plan.shape.clocks.iter_mut().for_each(|clock| clock.drift_ppm %= DRIFT_MAX_PPM as i64);
    }
    let has_accurate_clocks = !plan.faults.iter().any(|record| changes_clock_rate(record.fault.kind()))
        && plan.shape.clocks.iter().all(|clock| clock.drift_ppm.unsigned_abs() <= DRIFT_MAX_PPM);
    if has_accurate_clocks && rng.below(4) > 0 {
        plan.shape.timeouts.lease = plan.shape.timeouts.election * rng.pick(&[1, 5, 20]) / 6;
    }
    let swap_percent = rng.pick(&[30, 60, 90]);
    for op in &mut plan.ops {
        let converts_all_keys = options.scenario != Scenario::Default;
        let other = op.key.0.iter().position(|byte| *byte == b'/').map_or(&b""[..], |at| &op.key.0[..=at]);
        let old = if converts_all_keys { other } else { before.as_bytes() };
        let Some(name) = op.key.0.strip_prefix(old) else { continue };
        let mut key = [b"cas/", name].concat();
        key.truncate(quorate_core::types::id::Key::BYTES_MAX);
        op.key = Blob(key.into());
        // A retry carries the write's request ID, whichever node it goes to.
        (op.context, op.forged, op.id, op.lasts) = (false, None, op.retry.is_some(), None);
        if converts_all_keys {
            op.level = Level::Keyspace;
        }
        match op.what {
            OpKind::Put if rng.below(100) < swap_percent => op.what = OpKind::Swap,
            OpKind::Expire => op.what = OpKind::Get,
            OpKind::Get | OpKind::Put | OpKind::Delete | OpKind::Swap => {}
        }
    }
    let may_lose = [FaultKind::TreeRot, FaultKind::Crash].iter().all(|kind| options.faults.contains(kind))
        && plan.shape.cluster.keyspaces.iter().all(|keyspace| keyspace.n > 2);
    match (options.scenario, rng.below(8)) {
        (Scenario::SlowClock, _) => {
            slow_one_clock(plan, rng);
            read_during_partition(plan, rng, true);
        }
        (_, 0) if has_accurate_clocks => read_during_partition(plan, rng, false),
        (_, 1) => pack_one_partition(plan, rng),
        (_, 2) if may_lose => lose_rows(plan, rng),
        (_, 3) if options.allows(FaultKind::SlowDisk) => stall_disk(plan, rng),
        (_, 5) if options.is_unrestricted() => interrupt_joins(plan, rng),
        (_, 6 | 7) if options.is_unrestricted() => lose_early_updates(plan, rng),
        (_, 4) if plan.shape.cluster.nodes >= 5 && options.allows(FaultKind::Partition) => {
            partition_two_nodes(plan, rng)
        }
        _ => {}
    }
    if plan.shape.timeouts.lease > 0 && options.scenario != Scenario::SlowClock && rng.one_in(2) {
        vary_leases(options, plan, rng);
    }
    if !options.leases {
        plan.shape.timeouts.lease = 0;
    }
}

/// Gives each node its own lease settings. A node with a longer lease than all others is partitioned and sent reads.
fn vary_leases(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    plan.shape.timeouts.lease = Timeouts::LEASE_PER_NODE;
    let nodes = 0..plan.shape.cluster.nodes;
    let lease = |node: u32| node_settings::generate(&plan.shape, &Config::default(), node as usize, 0).lease;
    let longest = nodes.clone().find(|&node| nodes.clone().all(|other| other == node || lease(other) < lease(node)));
    let has_disk_damage = plan.faults.iter().any(|record| is_permanent_damage(record.fault.kind()));
    if let Some(node) = longest.filter(|_| options.allows(FaultKind::Partition) && !has_disk_damage) {
        // A restart would change the settings.
        plan.faults.clear();
        isolate_reader(plan, rng, node, true);
    }
}

pub(super) fn is_chained(op: &Op) -> bool {
    op.key.0.starts_with(b"cas/")
}

/// Puts many keys in one partition and streams them one at a time, so that a joining member takes long to catch up.
fn pack_one_partition(plan: &mut Plan, rng: &mut Stream) {
    plan.shape.timeouts.hint_window_bytes = 1;
    let keys = rng.between(8, 24);
    for op in plan.ops.iter_mut().filter(|op| is_chained(op)) {
        op.key = Blob(format!("cas/{{all}}{}", rng.below(keys)).into_bytes().into());
    }
}

/// Makes one member miss writes to many keys of a partition, and crashes it or its source between the pages of its join.
/// Values differ in length and change meanwhile, so the pages of the next attempt end at other keys.
fn interrupt_joins(plan: &mut Plan, rng: &mut Stream) {
    pack_one_partition(plan, rng);
    // The largest pages exceed a record of a small WAL.
    let (page_bytes, value_bytes) = rng.pick(&[(200, 100), (400, 100), (256 << 10, 6_000)]);
    plan.shape.timeouts.hint_window_bytes = page_bytes;
    for op in plan.ops.iter_mut().filter(|op| is_chained(op) && op.lasts.is_none()) {
        let value = format!("v{}{}", op.op, ".".repeat(rng.below(value_bytes) as usize));
        (op.what, op.value) = (OpKind::Put, Some(Blob::text(&value)));
    }
    let (election, mut others) =
        (plan.shape.timeouts.election, Vec::from_iter((1..=plan.shape.cluster.machines()).map(NodeId)));
    let absent = others.swap_remove(rng.below(plan.shape.cluster.nodes.into()) as usize);
    let (at, last) = (plan.ops[0].at, plan.ops[plan.ops.len() - 1].at);
    let until = last.max(at + 4 * election);
    plan.faults = vec![FaultRecord { at, fault: Fault::Partition { a: vec![absent], b: others, until } }];
    let mut skip = 0;
    for _ in 0..3 {
        skip += rng.between(2, 4) as u16;
        let mut trigger = TriggerPlan::new(Transition::ChainJoin, 12);
        (trigger.skip, trigger.fault) = (skip, Some((TriggeredFault::Crash, (election / 4) as u32)));
        plan.triggers.push(trigger);
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(until + 12 * election);
}

/// Repeatedly crashes a node, or all nodes, while that node's slow disk is writing. If it is the head, it loses updates
/// that the other members have stored early.
fn lose_early_updates(plan: &mut Plan, rng: &mut Stream) {
    const ROUNDS: u64 = 6;
    pack_one_partition(plan, rng);
    let (election, begin) = (plan.shape.timeouts.election, plan.ops[0].at);
    let (delay, start_of) = (election / 8, |round: u64| begin + 5 * election * (round + 1));
    plan.faults.clear();
    for at in (0..ROUNDS).map(start_of) {
        let n = NodeId(rng.below(plan.shape.cluster.nodes.into()) as u32 + 1);
        let (disk, down) = (DiskFate::LoseUnsynced, rng.log_uniform(100, 2 * election));
        let crash = match rng.one_in(2) {
            true => Fault::Crash { n, point: CrashPoint::Now, disk, down },
            false => Fault::PowerLoss { disk, down: down / 4 },
        };
        plan.faults.push(FaultRecord { at, fault: Fault::SlowDisk { n, by: delay, until: at + delay } });
        plan.faults.push(FaultRecord { at: at + delay, fault: crash });
    }
    for op in plan.ops.iter_mut().filter(|op| is_chained(op)) {
        let within = rng.pick(&[delay, 2 * election]);
        op.at = start_of(rng.below(ROUNDS)) + rng.below(within);
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(start_of(ROUNDS));
    sort_and_renumber_ops(plan);
}

/// Occasionally adds one write by each of more clients than a partition remembers. Must run after all other operations
/// are final.
pub(super) fn overfill_client_table(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let is_plain_read = |op: &&Op| is_chained(op) && op.what == OpKind::Get;
    let Some(model) =
        plan.ops.iter().find(is_plain_read).filter(|_| options.is_unrestricted() && rng.one_in(40)).cloned()
    else {
        return;
    };
    let (first_op, last_at) = plan.ops.iter().fold((0, 0), |(next, at), op| (next.max(op.op + 1), at.max(op.at)));
    let (from, interval) =
        (last_at.max(plan.shape.phases.heal_at) + 4 * plan.shape.timeouts.election, plan.shape.timeouts.election / 12);
    let (first_client, count) = (plan.ops.iter().map(|op| op.client + 1).max().unwrap_or(0), CLIENTS_MAX as u32 + 40);
    let mut clients: Vec<u32> = (first_client..first_client + count).collect();
    // An evicted client stands for all that were registered before it, so the order is nearly that of their numbers.
    clients.chunks_mut(4).for_each(|neighbours| rng.shuffle(neighbours));
    for (number, client) in (0..).zip(clients) {
        let (at, value) = (from + number * interval, Some(Blob::text(&format!("c{client}"))));
        let (level, what, op) = (Level::Keyspace, OpKind::Put, first_op + number as u32);
        plan.ops.push(Op { at, op, client, what, value, level, id: true, gone: None, retry: None, ..model.clone() });
    }
    plan.shape.phases.heal_at = from + u64::from(count) * interval;

    // A member that has missed the last writes fetches the full table, which exceeds a record of a small WAL.
    if plan.shape.cluster.nodes >= 3 && !plan.faults.iter().any(|record| is_permanent_damage(record.fault.kind())) {
        let mut others = Vec::from_iter((1..=plan.shape.cluster.machines()).map(NodeId));
        let absent = others.swap_remove(rng.below(plan.shape.cluster.nodes.into()) as usize);
        let at = plan.shape.phases.heal_at - 2 * interval;
        let until = at + 6 * plan.shape.timeouts.election;
        plan.faults.push(FaultRecord { at, fault: Fault::Partition { a: vec![absent], b: others, until } });
        plan.shape.phases.heal_at = until;
    }
}

/// Makes one disk lose rows twice, the second time after its node has restarted and been rebuilt.
fn lose_rows(plan: &mut Plan, rng: &mut Stream) {
    // Use a long timeout, so that no member is removed for slow messages. Otherwise the damaged disk could hold the
    // last copy.
    let election = plan.shape.timeouts.election.max(2_000_000);
    let timeout = &mut plan.shape.timeouts;
    // Such a run lasts minutes. With the intervals of a short run it would consist of a million probes and little else.
    let slower = election / timeout.election;
    (timeout.election, timeout.probe) = (election, (timeout.probe * slower).min(election / 2));
    timeout.repair = (timeout.repair * slower).min(election / 2);
    plan.faults.clear();
    let n = NodeId(rng.below(u64::from(plan.shape.cluster.nodes)) as u32 + 1);
    let mut at = plan.ops.iter().map(|op| op.at).min().unwrap_or(0);
    for _ in 0..2 {
        at += rng.between(election, 10 * election);
        let (first, more) = (rng.below(1_000_000) as u32, rng.log_uniform(1, 100) as u32 - 1);
        plan.faults.push(FaultRecord { at, fault: Fault::TreeRot { n, first, more } });
        at += rng.between(1, election);
        // With the second fate, the restart replays records into the damage.
        let disk = rng.pick(&[DiskFate::KeepUnsynced, DiskFate::LoseUnsynced]);
        plan.faults.push(FaultRecord { at, fault: Fault::Crash { n, point: CrashPoint::Now, disk, down: 1_000 } });
        at += 30 * election;
    }
    // Move some operations into that period.
    for op in &mut plan.ops {
        if rng.one_in(2) {
            op.at = rng.between(op.at, at.max(op.at));
        }
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(at);
    sort_and_renumber_ops(plan);
}

/// Makes one disk so slow that its node is removed from the chain, although it still answers messages.
fn stall_disk(plan: &mut Plan, rng: &mut Stream) {
    let election = plan.shape.timeouts.election;
    let n = NodeId(rng.below(u64::from(plan.shape.cluster.nodes)) as u32 + 1);
    let writes: Vec<u64> =
        plan.ops.iter().filter(|op| is_chained(op) && op.what != OpKind::Get).map(|op| op.at).collect();
    let Some(&at) = writes.get(rng.below(writes.len().max(1) as u64) as usize) else { return };
    let until = at + 10 * election;
    plan.faults.push(FaultRecord { at, fault: Fault::SlowDisk { n, by: election * rng.between(2, 6), until } });
    plan.faults.sort_by_key(|record| record.at);
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(until);
}

/// Makes one node's clock run at half speed.
fn slow_one_clock(plan: &mut Plan, rng: &mut Stream) {
    plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    let slow = rng.below(u64::from(plan.shape.cluster.nodes)) as usize;
    plan.shape.clocks[slow].drift_ppm = -500_000;
}

/// Disables leases and partitions two nodes together, so that the isolated node still reaches one peer that is equally
/// out of date.
fn partition_two_nodes(plan: &mut Plan, rng: &mut Stream) {
    plan.faults.clear();
    read_during_partition(plan, rng, true);
    plan.shape.timeouts.lease = 0;
    for record in &mut plan.faults {
        if let Fault::Partition { a, b, .. } = &mut record.fault {
            a.push(b.remove(rng.below(b.len() as u64) as usize));
        }
    }
    // Removing two members takes longer.
    let election = plan.shape.timeouts.election;
    for op in plan.ops.iter_mut().filter(|op| is_chained(op)) {
        op.at += rng.below(2 * election);
    }
    sort_and_renumber_ops(plan);
}

/// Repeatedly partitions one node from all others, or from just one, and sends it reads when the others may have moved
/// on without it. If one node has a slow clock, that node is chosen.
fn read_during_partition(plan: &mut Plan, rng: &mut Stream, from_all: bool) {
    let (nodes, election) = (plan.shape.cluster.nodes, plan.shape.timeouts.election);
    plan.shape.timeouts.lease = election * 5 / 6;
    let slow = plan.shape.clocks.iter().position(|clock| clock.drift_ppm < 0).filter(|_| from_all);
    let isolated = slow.map_or_else(|| rng.below(u64::from(nodes)) as u32, |slow| slow as u32);
    isolate_reader(plan, rng, isolated, from_all);
}

fn isolate_reader(plan: &mut Plan, rng: &mut Stream, isolated: u32, from_all: bool) {
    // A long workload shares the rounds. With more, background activity alone would exceed the limit of events.
    const ROUNDS_MAX: usize = 50;
    let per_round = 12 * plan.ops.iter().filter(|op| is_chained(op)).count().div_ceil(12 * ROUNDS_MAX);
    let (nodes, election) = (plan.shape.cluster.nodes, plan.shape.timeouts.election);
    let others: Vec<NodeId> = (0..nodes).filter(|node| *node != isolated).map(|node| NodeId(node + 1)).collect();
    if others.is_empty() {
        return;
    }
    let (isolated, mut at) = (NodeId(isolated + 1), plan.ops.iter().map(|op| op.at).min().unwrap_or(0) + 10 * election);
    for (number, op) in plan.ops.iter_mut().filter(|op| is_chained(op)).enumerate() {
        if number % per_round == 0 {
            at += 10 * election;
            let b = if from_all { others.clone() } else { vec![others[rng.below(others.len() as u64) as usize]] };
            let fault = Fault::Partition { a: vec![isolated], b, until: at + 4 * election };
            plan.faults.push(FaultRecord { at, fault });
        }
        // A read before the partition makes the node acquire a lease.
        let (what, via, from, to) = match number % 4 {
            0 => (OpKind::Get, isolated, at - election / 2, at),
            1 => (OpKind::Put, others[number % others.len()], at + election / 2, at + election),
            _ => (OpKind::Get, isolated, at + election, at + 2 * election),
        };
        (op.what, op.via, op.at, op.gone) = (what, via, rng.between(from, to), None);
        if what == OpKind::Put {
            op.value = Some(Blob(format!("v{number}").into_bytes().into()));
        }
    }
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(at + 5 * election);
    sort_and_renumber_ops(plan);
}
