//! Generates runs in which members fail one at a time, with quiet periods in between, so that the oracle knows which
//! failures must be detected and when.

use super::{GenerateOptions, Scenario};
use crate::oracle::outcomes::detection::{
    PAUSE_RECOVERY_PERIODS, RECOVERY_PERIODS, SHORT_PAUSE_PERIODS_MAX, detection_bound_periods,
};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{ClockPlan, CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Latency, Plan, Scheduler};

/// The probe period, in microseconds.
const PERIOD: u64 = 20_000;

pub(super) const FAULTS: [FaultKind; 4] =
    [FaultKind::Partition, FaultKind::PowerLoss, FaultKind::Pause, FaultKind::Crash];

/// Uses its own random stream, so other seeds are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let is_enabled = match options.scenario {
        Scenario::Gossip => true,
        Scenario::Default => rng.one_in(30),
        _ => false,
    };
    let shape = &mut plan.shape;
    let is_suitable = shape.service.is_none() && shape.timeouts.election == 0 && shape.cluster.nodes >= 3;
    if !is_enabled || !is_suitable || !FAULTS.iter().all(|kind| options.allows(*kind)) {
        return;
    }
    shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    (shape.timeouts.probe, shape.timeouts.introduce) = (PERIOD, PERIOD);
    (shape.net.latency, shape.scheduler) = (Latency::Uniform { min: 50, max: 500 }, Scheduler::Latency);
    (shape.net.rack_penalty, shape.net.region_penalty, shape.net.bandwidth) = (0, 0, 0);

    let nodes = shape.cluster.nodes;
    let mut all: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
    let (point, disk) = (CrashPoint::Now, DiskFate::AnySubset);
    let mut faults = Vec::new();
    // First, a fault that makes members declare each other dead and worsens their local health.
    rng.shuffle(&mut all);
    let (mut at, span) = (rng.between(10, 20) * PERIOD, rng.between(20, 120) * PERIOD);
    let (a, b) = all.split_at(rng.between(1, u64::from(nodes) / 2) as usize);
    let fault = match rng.below(4) {
        0 => Fault::PowerLoss { disk, down: span / u64::from(nodes) },
        1 => Fault::Crash { n: all[0], point, disk, down: span },
        _ => Fault::Partition { a: a.to_vec(), b: b.to_vec(), until: at + span },
    };
    faults.push(FaultRecord { at, fault });
    at += span + RECOVERY_PERIODS * PERIOD;
    // Then a minor fault, for which no member may be declared dead.
    rng.shuffle(&mut all);
    let fault = match rng.one_in(2) {
        true => Fault::Pause { n: all[0], until: at + SHORT_PAUSE_PERIODS_MAX * PERIOD },
        false => Fault::Partition { a: vec![all[0]], b: vec![all[1]], until: at + 20 * PERIOD },
    };
    let next = fault.until().expect("both faults have an end time") + PAUSE_RECOVERY_PERIODS * PERIOD;
    faults.push(FaultRecord { at, fault });
    // Finally, a crash.
    let down = (detection_bound_periods(nodes) + 11) * PERIOD;
    faults.push(FaultRecord { at: next, fault: Fault::Crash { n: rng.pick(&all), point, disk, down } });
    shape.phases.heal_at = shape.phases.heal_at.max(next + down);
    plan.faults = faults;
}
