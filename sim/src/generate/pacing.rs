//! Fits a run's length and its background intervals to each other.
//!
//! Both are drawn independently, so a run could last hundreds of election timeouts and consist mostly of idle
//! heartbeats. Most runs are therefore shortened, with all their operations and faults. The others keep those ratios.

use super::outages::HUNG_DISK_LATENCY;
use super::topology::GeneratedShape;
use super::{GenerateOptions, Scenario};
use crate::rng::{Purpose, Stream};
use quorate_traces::{Fault, Plan, Shape};

const UNPACED_ONE_IN: u64 = 16;
/// The longest workload, in election timeouts.
const WORKLOAD_ELECTIONS: u64 = 8;
/// The longest request timeout and clock drift bound, in election timeouts.
const TIMEOUT_ELECTIONS: u64 = 4;
/// The most resends within a request timeout.
const RESENDS: u64 = 32;
/// The most anti-entropy rounds before healing.
const REPAIR_ROUNDS: u64 = 6;
/// The most changes of a flapping link.
const FLAPS: u64 = 50;
/// No interval is raised above this many microseconds, because the time allowed for healing is fixed.
const INTERVAL_MAX: u64 = 1_000_000;

pub(super) fn is_paced(seed: u64, options: &GenerateOptions) -> bool {
    options.ops.is_none()
        && !options.scenario.fails_on_purpose()
        && !Stream::new(seed, Purpose::Shape, 1).one_in(UNPACED_ONE_IN)
}

/// Returns the number of partitions. Moves, rebuilds and indexes cost the same for one that holds no key.
pub(super) fn partitions(seed: u64, options: &GenerateOptions) -> u16 {
    if is_paced(seed, options) { 4 } else { 16 }
}

/// Limits the resends, and shortens a run with a Raft log. Must run before the operations are generated.
pub(super) fn shorten(options: &GenerateOptions, generated: &mut GeneratedShape) {
    let GeneratedShape { shape, work_from, work_to, large_values, .. } = generated;
    let (election, timeouts) = (shape.timeouts.election, &mut shape.timeouts);
    if !is_paced(shape.seed, options) {
        return;
    }
    timeouts.resend = timeouts.resend.max(timeouts.request / RESENDS);
    if election == 0 {
        return;
    }
    timeouts.probe = timeouts.probe.max(election);
    let request = timeouts.request.min((TIMEOUT_ELECTIONS * election).max(if *large_values { 300_000 } else { 0 }));
    timeouts.client = timeouts.client * request / timeouts.request;
    timeouts.request = request;
    timeouts.resend = timeouts.resend.min(request / 4);
    timeouts.introduce = timeouts.introduce.clamp(election / 4, election);
    timeouts.drift_max = timeouts.drift_max.min((TIMEOUT_ELECTIONS * election).max(50_000));

    let span = *work_to - *work_from;
    let shorter = span.min(WORKLOAD_ELECTIONS * election);
    *work_to = *work_from + shorter;
    shape.service.iter_mut().for_each(|service| service.at = *work_from + (service.at - *work_from) * shorter / span);
    let pause = if options.scenario == Scenario::Elections { 20 * election } else { 2 * election };
    shape.phases.heal_at = shape.phases.heal_at.min(*work_to + pause);
}

/// Adapts a Raft log that is added after the faults are generated, when the run can no longer be shortened.
pub(super) fn lengthen_elections(options: &GenerateOptions, shape: &mut Shape) {
    if is_paced(shape.seed, options) {
        let timeouts = &mut shape.timeouts;
        let length = shape.phases.heal_at.max(timeouts.request);
        timeouts.election = timeouts.election.max((length / WORKLOAD_ELECTIONS).min(INTERVAL_MAX));
        timeouts.probe = timeouts.probe.max(timeouts.election);
    }
}

/// Slows down periodic activity in a long run. Must run after the faults are generated.
pub(super) fn thin_out(options: &GenerateOptions, plan: &mut Plan) {
    if !is_paced(plan.shape.seed, options) {
        return;
    }
    let (timeouts, length) = (&mut plan.shape.timeouts, plan.shape.phases.heal_at);
    if timeouts.repair > 0 {
        timeouts.repair = timeouts.repair.max((length / REPAIR_ROUNDS).min(INTERVAL_MAX));
    }
    for record in &mut plan.faults {
        match &mut record.fault {
            Fault::Flap { period, until, .. } => *period = (*period).max(until.saturating_sub(record.at) / FLAPS),
            Fault::SlowDisk { by: HUNG_DISK_LATENCY.., .. } => {}
            // The run waits for the last delayed message and the last slow write.
            Fault::Replay { within: delay, .. } | Fault::SlowDisk { by: delay, .. } => *delay = (*delay).min(length),
            _ => {}
        }
    }
}
