//! Generates the configuration service: whether there is one, when it replaces replicas, and when each node learns of a
//! change.

use super::pacing;
use super::topology::GeneratedShape;
use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_core::io::message::{HintKind, Kind};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{ClockPlan, CrashPoint, DiskFate, Fault, FaultRecord, LastReads, Plan, ServicePlan, Shape};

/// Uses its own random stream, so seeds without a service are unaffected.
pub(super) fn generate(options: &GenerateOptions, needs_raft: bool, generated: &mut GeneratedShape, rng: &mut Stream) {
    let is_enabled = match options.scenario {
        Scenario::ReplaceHome | Scenario::Elections => true,
        Scenario::Default | Scenario::Siblings => rng.one_in(4) && !generated.may_lie,
        Scenario::UnsafeQuorum
        | Scenario::Quiet
        | Scenario::Hints
        | Scenario::CutOff
        | Scenario::Gossip
        | Scenario::Network
        | Scenario::Disk
        | Scenario::OneClock
        | Scenario::Chains
        | Scenario::SlowClock
        | Scenario::Realistic
        | Scenario::Unlimited => false,
    };
    if matches!(options.scenario, Scenario::Chains | Scenario::SlowClock) {
        return enable_raft(&mut generated.shape, generated.step, rng);
    }
    if !is_enabled {
        let may_use_raft = matches!(options.scenario, Scenario::Default | Scenario::Network | Scenario::Disk);
        if may_use_raft && !generated.may_lie && rng.one_in(4) {
            enable_raft(&mut generated.shape, generated.step, rng);
        }
        return;
    }
    let (from, to) = (generated.work_from, generated.work_to);
    let cluster = &mut generated.shape.cluster;
    let replication_factors = || cluster.keyspaces.iter().map(|keyspace| u32::from(keyspace.n));
    // If every node is already a replica of everything, only a new node can take over a partition.
    let is_fully_replicated = replication_factors().max() == Some(cluster.nodes);
    let min_replicas = replication_factors().min().unwrap_or(1);
    if options.scenario != Scenario::Elections && (is_fully_replicated || rng.one_in(3)) {
        cluster.joins.push(rng.between(1, from.max(2)));
        generated.shape.clocks.push(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    }
    let machines = cluster.machines();
    let notify_delays = (0..machines).map(|_| rng.log_uniform(100, 200_000)).collect();
    let late = NodeId(rng.below(u64::from(machines)) as u32 + 1);
    // Both the old and the new replica set must have a quorum without the late node.
    let is_late = rng.one_in(2) && min_replicas >= 3;
    generated.shape.service = Some(ServicePlan {
        at: rng.between(from, to.max(from + 1)),
        told_after: notify_delays,
        late: if is_late { vec![late] } else { Vec::new() },
        copies: true,
        ..ServicePlan::default()
    });
    if options.scenario == Scenario::Elections || rng.one_in(2) || needs_raft {
        enable_raft(&mut generated.shape, generated.step, rng);
        let election = generated.shape.timeouts.election;
        let service = generated.shape.service.as_mut().expect("the service was just set");
        (service.proposes, service.mends, service.late) = (true, true, Vec::new());
        // Partitions move one at a time, and each move is a change that must be committed.
        if let Some(within) = &mut generated.shape.phases.live_within {
            *within += 20 * election;
        }
        if rng.one_in(3) {
            service.leaves = rng.below(u64::from(machines)) as u32 + 1;
        }
        if options.scenario == Scenario::Elections {
            service.chores = rng.log_uniform(election / 20, 2 * election).max(1);
            // Allow time for a few elections.
            let phases = &mut generated.shape.phases;
            phases.heal_at = phases.heal_at.max(generated.work_from + rng.between(10, 60) * election);
        }
    }
}

/// Gives a plan that is otherwise complete a Raft log and a failure detector, which a server always has.
pub(super) fn ensure_raft(options: &GenerateOptions, shape: &mut Shape, step: u64, rng: &mut Stream) {
    if shape.timeouts.election > 0 {
        return;
    }

    // A run that measures failure detection has chosen its probe interval.
    let probe = shape.timeouts.probe;
    enable_raft(shape, step, rng);
    pacing::lengthen_elections(options, shape);
    if probe > 0 {
        shape.timeouts.probe = probe;
    }
    shape.phases.live_within = shape.phases.live_within.map(|within| within + 20 * shape.timeouts.election);
}

/// Adds an operator that repairs damaged disks, so that the run must end with all its replicas.
///
/// Runs with non-default final reads get no operator. They check instead that the damaged node stays fenced and that
/// the others work without it.
pub(super) fn add_operator(options: &GenerateOptions, generated: &GeneratedShape, plan: &mut Plan, rng: &mut Stream) {
    let shape = &mut plan.shape;
    let Some(damage) = plan.faults.iter().find(|record| record.fault.kind().can_lose_durable_data()) else { return };
    let is_allowed =
        matches!(options.scenario, Scenario::Default | Scenario::Disk | Scenario::Siblings) && !generated.may_lie;
    // A chain must repair damaged rows without an operator.
    let repairs_itself = matches!(damage.fault, Fault::TreeRot { .. })
        && shape.cluster.keyspaces.iter().any(|keyspace| keyspace.mode == Mode::Chain);
    if !is_allowed || repairs_itself || shape.service.is_some() || shape.phases.last_reads != LastReads::default() {
        return;
    }
    if shape.timeouts.election == 0 {
        enable_raft(shape, generated.step, rng);
        pacing::lengthen_elections(options, shape);
    }
    shape.service = Some(ServicePlan {
        at: rng.between(damage.at, shape.phases.heal_at.max(damage.at)),
        told_after: vec![0; shape.cluster.machines() as usize],
        proposes: true,
        moves_nothing: true,
        mends: true,
        ..ServicePlan::default()
    });
    shape.phases.live_within = shape.phases.live_within.map(|within| within + 20 * shape.timeouts.election);
    if let Some(&n) = damage.fault.nodes().first().filter(|_| options.is_unrestricted() && rng.one_in(4)) {
        rebuild_slowly(plan, n, rng);
    }
}

/// Replaces the faults with a loss of data late in the workload, a slow rebuild, and a restart soon after it.
/// Meanwhile, the peer that answers the node first is one that has missed most writes.
fn rebuild_slowly(plan: &mut Plan, n: NodeId, rng: &mut Stream) {
    let election = plan.shape.timeouts.election;
    let at = plan.ops[plan.ops.len() * 3 / 4].at.max(3 * election);
    let (down, until) = (1_000, at + 5 * election);
    let loss = match rng.below(4) {
        0 | 1 => Fault::Wipe { n, down },
        2 => Fault::TreeRot { n, first: Fault::NEWEST_KEY, more: 0 },
        _ => Fault::TreeRot { n, first: rng.below(500_000) as u32, more: rng.below(8) as u32 },
    };
    let restart = Fault::Crash { n, point: CrashPoint::Now, disk: DiskFate::KeepUnsynced, down };
    let mut others: Vec<NodeId> = (1..=plan.shape.cluster.nodes).map(NodeId).filter(|other| *other != n).collect();
    rng.shuffle(&mut others);
    let lagging = others.split_off(others.len() - 1);
    let faults = [
        (plan.ops[plan.ops.len() / 8].at, Fault::Partition { a: lagging, b: [&others[..], &[n]].concat(), until: at }),
        (at, loss),
        (at, Fault::Filter { kind: Kind::Hint(HintKind::Bring).name().to_owned(), until }),
        (at, Fault::SlowLink { from: others, to: vec![n], by: election / 3, until }),
        (until, restart),
    ];
    plan.faults = faults.map(|(at, fault)| FaultRecord { at, fault }).into();
    plan.shape.service.iter_mut().for_each(|service| service.at = at);
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(until + down);
}

/// Enables the Raft configuration log. The election timeout is at least ten times a round trip with a disk write.
fn enable_raft(shape: &mut Shape, step: u64, rng: &mut Stream) {
    shape.timeouts.election = rng.pick(&[10, 20, 40]) * step.max(1_000);
    shape.timeouts.probe = rng.pick(&[10, 30, 100]) * step.max(1_000);
    if shape.cluster.nodes >= 7 && rng.one_in(2) {
        shape.timeouts.voters_max = 7;
    }
}
