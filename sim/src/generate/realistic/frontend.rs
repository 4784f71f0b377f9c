//! Generates the faults of a run whose requests come from the server's front end.
//!
//! Its clients cannot tell which losses the manual allows, so the store keeps all its promises under these faults: at most
//! one disk is lost, clocks keep their rate while their machine runs, and at most one clock is wrong.

use super::faults::{START, bad_disk, crash};
use super::{MS, SECOND};
use crate::generate::GenerateOptions;
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::NodeId;
use quorate_traces::{
    Cluster, ConnectionFault, ConnectionFaultKind, Connections, CrashPoint, DiskFate, Fault, FaultKind, FaultRecord,
    MemberPlan, Plan,
};

/// The time at which the clients start.
pub const CLIENTS_START: u64 = START;

/// Adds faults that begin within `span` of the clients' start, and sets the time at which they heal.
pub(super) fn add_faults(span: u64, options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let cluster = &plan.shape.cluster;
    let mut heal_at = START + span;

    for _ in 0..rng.pick(&[0, 1, 1, 2, 3, 4]) {
        let (at, until) = period(span, rng);
        let fault = cluster_fault(cluster, any_node(cluster, rng), (at, until), rng);
        if options.allows(fault.kind()) {
            heal_at = heal_at.max(until);
            plan.faults.push(FaultRecord { at, fault });
        }
    }

    for _ in 0..rng.pick(&[0, 1, 2, 3, 5]) {
        let fault = connection_fault(cluster, span, rng);
        if options.allows(FaultKind::ClientGone) {
            heal_at = heal_at.max(fault.until);
            plan.connection_faults.push(fault);
        }
    }

    // It takes a majority to tell which clock is wrong.
    if cluster.nodes >= 3 && rng.one_in(3) && options.allows(FaultKind::ClockStep) {
        let at = if rng.one_in(3) { period(span, rng).0 } else { START / 2 };
        let by = clock_step(rng);
        plan.faults.push(FaultRecord { at, fault: Fault::ClockStep { n: any_node(cluster, rng), by } });
    }
    plan.faults.sort_by_key(|record| record.at);
    plan.shape.phases.heal_at = heal_at + 1;
    super::suspend::stop_clocks(options, plan);
}

/// Adds what a cluster meets over its life to a plan of `add_faults`: GC, a lost disk, a new member, moves, a removal,
/// and partitions that divide the clients too. It also turns on the oracles on the nodes.
pub fn add_cluster_changes(span: u64, options: &GenerateOptions, plan: &mut Plan) {
    let rng = &mut Stream::new(plan.shape.seed, Purpose::Realistic, 4);
    plan.has_node_oracles = true;
    if rng.one_in(2) {
        plan.gc_delay = Some(rng.pick(&[SECOND, 3 * SECOND]));
    }
    if options.allows(FaultKind::ClientGone) {
        divide_clients(plan, rng);
    }

    let (at, until) = period(span, rng);
    if plan.shape.cluster.nodes < 3 {
        return;
    }
    if chains_keep_two_copies(plan) && rng.one_in(3) && options.allows(FaultKind::Wipe) {
        let fault = Fault::Wipe { n: any_node(&plan.shape.cluster, rng), down: until - at };
        plan.faults.push(FaultRecord { at, fault });
        plan.faults.sort_by_key(|record| record.at);
        plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(until + 1);
    } else if rng.one_in(4) && options.nodes.is_none() {
        let leaver = rng.one_in(2).then(|| any_node(&plan.shape.cluster, rng));
        change_members(at, leaver, plan);
    }
}

/// With a lower minimum, a chain that faults have shortened may acknowledge a write on one disk alone.
pub(super) fn chains_keep_two_copies(plan: &Plan) -> bool {
    plan.chain_members_min > Some(1)
}

/// Puts each machine of the clients on one side of some partitions. Its packets to the other side wait, as in TCP.
fn divide_clients(plan: &mut Plan, rng: &mut Stream) {
    for FaultRecord { at, fault } in &plan.faults {
        let &Fault::Partition { ref a, ref b, until } = fault else { continue };
        if rng.one_in(3) {
            continue;
        }
        for machine in 0..Connections::MACHINES {
            for node in rng.pick(&[a, b]) {
                let stall = |kind| ConnectionFault { at: *at, until, of: Connections::Between(machine, *node), kind };
                let stalls = [ConnectionFaultKind::StallRequests, ConnectionFaultKind::StallReplies].map(stall);
                plan.connection_faults.extend(stalls);
            }
        }
    }
}

/// Lets a new member join at `at` and take one replica of each partition. The `leaver` is then removed.
pub(super) fn change_members(at: u64, leaver: Option<NodeId>, plan: &mut Plan) {
    let shape = &mut plan.shape;
    let service = shape.service.as_mut().expect("a realistic plan has an operator");
    (service.at, service.moves_nothing) = (at, false);
    service.leaves = leaver.map_or(0, |node| node.0);
    service.told_after.push(0);
    shape.cluster.joins.push(at);
    shape.clocks.push(shape.clocks[0]);
    shape.phases.heal_at = shape.phases.heal_at.max(at + 1);

    if let Some(layout) = &mut plan.layout {
        let name = format!("n{}", shape.cluster.machines());
        layout.members.push(MemberPlan { name, ..layout.members[0].clone() });
    }
}

/// Returns a plan without the removal of a member if it has one, and otherwise without its new member, if any.
pub fn without_member_change(plan: &Plan) -> Option<Plan> {
    let mut smaller = plan.clone();
    let shape = &mut smaller.shape;
    let service = shape.service.as_mut()?;
    if std::mem::take(&mut service.leaves) > 0 {
        return Some(smaller);
    }

    shape.cluster.joins.pop()?;
    service.moves_nothing = true;
    service.told_after.pop();
    shape.clocks.pop();
    if let Some(layout) = &mut smaller.layout {
        layout.members.pop();
    }
    Some(smaller)
}

/// Returns the start and the end of a fault.
fn period(span: u64, rng: &mut Stream) -> (u64, u64) {
    let at = START + rng.between(0, span);
    (at, at + duration(rng))
}

/// Returns the length of a fault. Half of them outlast an election, and some the client's default timeout.
pub(super) fn duration(rng: &mut Stream) -> u64 {
    let shortest = rng.pick(&[20 * MS, 2 * SECOND]);
    rng.log_uniform(shortest, 12 * SECOND)
}

/// Returns the size of a clock's step.
pub(super) fn clock_step(rng: &mut Stream) -> i64 {
    rng.log_uniform(5 * SECOND, 3_600 * SECOND) as i64 * rng.pick(&[1, -1])
}

pub(super) fn connection_fault_kind(rng: &mut Stream) -> ConnectionFaultKind {
    use ConnectionFaultKind::{LoseReplies, LoseRequests, Split, StallReplies, StallRequests};
    rng.pick(&[Split, StallRequests, StallReplies, LoseRequests, LoseReplies])
}

/// Returns a fault of node `n`, of its links, or of the whole cluster.
pub(super) fn cluster_fault(cluster: &Cluster, n: NodeId, (at, until): (u64, u64), rng: &mut Stream) -> Fault {
    let others: Vec<NodeId> = (1..=cluster.nodes).map(NodeId).filter(|other| *other != n).collect();
    let down = until - at;
    let kinds = if cluster.regions > 1 { 18 } else { 15 };

    // A single node has no links.
    match rng.below(if others.is_empty() { 8 } else { kinds }) {
        0 => crash(n, down, rng),
        1 => {
            let point = rng.pick(&[CrashPoint::BeforeSync, CrashPoint::BeforeReport]);
            Fault::Crash { n, point, disk: DiskFate::AnySubset, down }
        }
        2 => Fault::PowerLoss { disk: DiskFate::AnySubset, down: down / 4 },
        3 | 4 => Fault::Pause { n, until },
        5 => bad_disk(n, (at, until), rng),
        6 => Fault::SlowDisk { n, by: rng.log_uniform(2 * MS, 200 * MS), until },
        7 => Fault::DiskFull { n, until },
        8..=10 => Fault::Partition { a: vec![n], b: others, until },
        11 => Fault::Partition { a: vec![n], b: vec![rng.pick(&others)], until },
        12 => Fault::OneWay { from: others, to: vec![n], until },
        13 => Fault::SlowLink { from: others, to: vec![n], by: rng.log_uniform(MS, 500 * MS), until },
        14 => Fault::Loss { per_million: rng.pick(&[20_000, 200_000]), until },
        _ => Fault::RegionCut { region: rng.below(cluster.regions.into()) as u32, until },
    }
}

fn connection_fault(cluster: &Cluster, span: u64, rng: &mut Stream) -> ConnectionFault {
    let (at, until) = period(span, rng);
    let of = match rng.below(5) {
        0 => Connections::All,
        1 | 2 => Connections::Node(any_node(cluster, rng)),
        _ => Connections::Machine(rng.below(Connections::MACHINES.into()) as u32),
    };
    ConnectionFault { at, until, of, kind: connection_fault_kind(rng) }
}

pub(super) fn any_node(cluster: &Cluster, rng: &mut Stream) -> NodeId {
    NodeId(rng.below(cluster.nodes.into()) as u32 + 1)
}
