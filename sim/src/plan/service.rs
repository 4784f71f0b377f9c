//! Drawing the configuration service: whether there is one, when it replaces homes, and who hears of it when.

use super::shape::Drawn;
use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_core::id::NodeId;
use quorate_traces::{ClockPlan, ServicePlan};

/// A stream of its own: a seed without a service is what it would be without this file.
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
        return decide(drawn, stream);
    }
    if !wanted {
        let may_decide = matches!(options.scenario, Scenario::Default | Scenario::Network | Scenario::Disk);
        if may_decide && !drawn.may_lie && stream.one_in(4) {
            decide(drawn, stream);
        }
        return;
    }
    let (from, to) = (drawn.work_from, drawn.work_to);
    let cluster = &mut drawn.shape.cluster;
    let copies = || cluster.keyspaces.iter().map(|keyspace| u32::from(keyspace.n));
    // Where every node keeps everything, only a new one can take something over.
    let is_full = copies().max() == Some(cluster.nodes);
    let fewest = copies().min().unwrap_or(1);
    if options.scenario != Scenario::Elections && (is_full || stream.one_in(3)) {
        cluster.joins.push(stream.between(1, from.max(2)));
        drawn.shape.clocks.push(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    }
    let machines = cluster.machines();
    let told_after = (0..machines).map(|_| stream.decades(100, 200_000)).collect();
    let late = NodeId(stream.below(u64::from(machines)) as u32 + 1);
    // Without the late one there is still a quorum on both sides.
    let is_late = stream.one_in(2) && fewest >= 3;
    drawn.shape.service = Some(ServicePlan {
        at: stream.between(from, to.max(from + 1)),
        told_after,
        late: if is_late { vec![late] } else { Vec::new() },
        copies: true,
        proposes: false,
        chores: 0,
        leaves: 0,
    });
    if options.scenario == Scenario::Elections || stream.one_in(2) {
        decide(drawn, stream);
        let election = drawn.shape.patience.election;
        let service = drawn.shape.service.as_mut().expect("drawn just now");
        (service.proposes, service.late) = (true, Vec::new());
        // Partitions move one after the other, and each move is a change that has to be decided.
        if let Some(within) = &mut drawn.shape.phases.live_within {
            *within += 20 * election;
        }
        if stream.one_in(3) {
            service.leaves = stream.below(u64::from(machines)) as u32 + 1;
        }
        if options.scenario == Scenario::Elections {
            service.chores = stream.decades(election / 20, 2 * election).max(1);
            // Time for a few elections.
            let phases = &mut drawn.shape.phases;
            phases.heal_at = phases.heal_at.max(drawn.work_from + stream.between(10, 60) * election);
        }
    }
}

/// The cluster decides itself: a message there and back, with a write to the disk, takes a tenth of what a voter waits.
fn decide(drawn: &mut Drawn, stream: &mut Stream) {
    let shape = &mut drawn.shape;
    shape.patience.election = stream.pick(&[10, 20, 40]) * drawn.step.max(1_000);
    shape.patience.probe = stream.pick(&[10, 30, 100]) * drawn.step.max(1_000);
    if shape.cluster.nodes >= 7 && stream.one_in(2) {
        shape.patience.voters_max = 7;
    }
}
