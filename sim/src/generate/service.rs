//! Generates the configuration service: whether there is one, when it replaces replicas, and when each node learns of a
//! change.

use super::topology::Drawn;
use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{ClockPlan, LastReads, Plan, ServicePlan, Shape};

/// Uses its own random stream, so seeds without a service are unaffected.
pub(super) fn draw(options: &DrawOptions, drawn: &mut Drawn, stream: &mut Stream) {
    let wanted = match options.scenario {
        Scenario::ReplaceHome | Scenario::Elections => true,
        Scenario::Default | Scenario::Siblings => stream.one_in(4) && !drawn.may_lie,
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
        | Scenario::Unlimited => false,
    };
    if matches!(options.scenario, Scenario::Chains | Scenario::SlowClock) {
        return decide(&mut drawn.shape, drawn.step, stream);
    }
    if !wanted {
        let may_decide = matches!(options.scenario, Scenario::Default | Scenario::Network | Scenario::Disk);
        if may_decide && !drawn.may_lie && stream.one_in(4) {
            decide(&mut drawn.shape, drawn.step, stream);
        }
        return;
    }
    let (from, to) = (drawn.work_from, drawn.work_to);
    let cluster = &mut drawn.shape.cluster;
    let copies = || cluster.keyspaces.iter().map(|keyspace| u32::from(keyspace.n));
    // If every node is already a replica of everything, only a new node can take over a partition.
    let is_full = copies().max() == Some(cluster.nodes);
    let fewest = copies().min().unwrap_or(1);
    if options.scenario != Scenario::Elections && (is_full || stream.one_in(3)) {
        cluster.joins.push(stream.between(1, from.max(2)));
        drawn.shape.clocks.push(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    }
    let machines = cluster.machines();
    let told_after = (0..machines).map(|_| stream.decades(100, 200_000)).collect();
    let late = NodeId(stream.below(u64::from(machines)) as u32 + 1);
    // Both the old and the new replica set must have a quorum without the late node.
    let is_late = stream.one_in(2) && fewest >= 3;
    drawn.shape.service = Some(ServicePlan {
        at: stream.between(from, to.max(from + 1)),
        told_after,
        late: if is_late { vec![late] } else { Vec::new() },
        copies: true,
        ..ServicePlan::default()
    });
    if options.scenario == Scenario::Elections || stream.one_in(2) {
        decide(&mut drawn.shape, drawn.step, stream);
        let election = drawn.shape.patience.election;
        let service = drawn.shape.service.as_mut().expect("the service was just set");
        (service.proposes, service.mends, service.late) = (true, true, Vec::new());
        // Partitions move one at a time, and each move is a change that must be committed.
        if let Some(within) = &mut drawn.shape.phases.live_within {
            *within += 20 * election;
        }
        if stream.one_in(3) {
            service.leaves = stream.below(u64::from(machines)) as u32 + 1;
        }
        if options.scenario == Scenario::Elections {
            service.chores = stream.decades(election / 20, 2 * election).max(1);
            // Allow time for a few elections.
            let phases = &mut drawn.shape.phases;
            phases.heal_at = phases.heal_at.max(drawn.work_from + stream.between(10, 60) * election);
        }
    }
}

/// Adds an operator that repairs damaged disks, so that the run must end with all its replicas.
///
/// Runs with non-default final reads get no operator. They check instead that the damaged node stays fenced and that
/// the others work without it.
pub(super) fn attend(options: &DrawOptions, drawn: &Drawn, plan: &mut Plan, stream: &mut Stream) {
    let shape = &mut plan.shape;
    let Some(harm) = plan.faults.iter().find(|record| record.fault.kind().harms_disk()) else { return };
    let may = matches!(options.scenario, Scenario::Default | Scenario::Disk | Scenario::Siblings) && !drawn.may_lie;
    // Chain plans have their own scenario for disk damage.
    let has_chains = shape.cluster.keyspaces.iter().any(|space| space.mode == Mode::Chain);
    if !may || has_chains || shape.service.is_some() || shape.phases.last_reads != LastReads::default() {
        return;
    }
    if shape.patience.election == 0 {
        decide(shape, drawn.step, stream);
    }
    shape.service = Some(ServicePlan {
        at: stream.between(harm.at, shape.phases.heal_at.max(harm.at)),
        told_after: vec![0; shape.cluster.machines() as usize],
        proposes: true,
        moves_nothing: true,
        mends: true,
        ..ServicePlan::default()
    });
    shape.phases.live_within = shape.phases.live_within.map(|within| within + 20 * shape.patience.election);
}

/// Enables the Raft configuration log. The election timeout is at least ten times a round trip with a disk write.
fn decide(shape: &mut Shape, step: u64, stream: &mut Stream) {
    shape.patience.election = stream.pick(&[10, 20, 40]) * step.max(1_000);
    shape.patience.probe = stream.pick(&[10, 30, 100]) * step.max(1_000);
    if shape.cluster.nodes >= 7 && stream.one_in(2) {
        shape.patience.voters_max = 7;
    }
}
