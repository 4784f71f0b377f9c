//! Election liveness: a connected majority of voters elects a leader within a bound, without waiting for the other
//! voters.
//!
//! A bound exists only if messages and disks are fast. The property is therefore checked only for plans whose last
//! fault crashes one of three or more nodes, and whose earlier faults affect only the network.

use crate::oracle::property::{CheckResult, Property, fail_check};
use quorate_core::io::message::ConfigLogMessage;
use quorate_traces::{CrashPoint, Fault, FaultKind, FaultRecord, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};

/// The bound, in election timeouts: two to notice that the leader is gone, then twenty elections, few of which have
/// split votes.
pub(crate) const ELECTION_BOUND_TIMEOUTS: u64 = 24;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct ElectionOracle {
    /// The interval in which some voter must acknowledge a leader. `None` once one has.
    window: Option<(u64, u64)>,
}

impl ElectionOracle {
    pub(in crate::oracle) fn new(plan: &Plan) -> Self {
        Self { window: election_window(plan).filter(|_| has_low_latency(plan)) }
    }

    pub(in crate::oracle) fn has_deadline(&self) -> bool {
        self.window.is_some()
    }

    /// Records a Raft message that a voter sends at real time `at`, and checks the deadline.
    pub(in crate::oracle) fn on_raft_message(&mut self, at: u64, message: &ConfigLogMessage) -> CheckResult {
        self.check_deadline(at)?;
        self.window.take_if(|(from, _)| at >= *from && matches!(message, ConfigLogMessage::Heard { .. }));
        Ok(())
    }

    /// Checks the deadline. Also called as time passes, because the voters may send nothing at all.
    pub(in crate::oracle) fn check_deadline(&self, at: u64) -> CheckResult {
        let Some((from, until)) = self.window.filter(|(_, until)| at > *until) else { return Ok(()) };
        let description =
            format!("all voters but one have been connected for {} µs without electing a leader", until - from);
        fail_check(Property::ElectionBound, description)
    }
}

fn election_window(plan: &Plan) -> Option<(u64, u64)> {
    let (&FaultRecord { at, fault: Fault::Crash { down, point: CrashPoint::Now, .. } }, before) =
        plan.faults.split_last()?
    else {
        return None;
    };
    let is_over = |record: &FaultRecord| {
        let kinds = [FaultKind::Filter, FaultKind::LeaderCut, FaultKind::Partition];
        // Bootstrap needs every node, so faults must start after it has finished.
        kinds.contains(&record.fault.kind())
            && record.at >= bootstrap_deadline(plan)
            && record.fault.until() <= Some(at)
    };
    let after = |times: u64| at.saturating_add(plan.shape.timeouts.election.saturating_mul(times));
    let stays_down = after(ELECTION_BOUND_TIMEOUTS) <= at.saturating_add(down).min(plan.shape.phases.heal_at);
    // At first, voters may still acknowledge messages from the old leader.
    (at >= bootstrap_deadline(plan) && stays_down && before.iter().all(is_over))
        .then(|| (after(3), after(ELECTION_BOUND_TIMEOUTS)))
}

fn bootstrap_deadline(plan: &Plan) -> u64 {
    plan.shape.timeouts.introduce.saturating_mul(4)
}

/// Returns whether clocks do not drift, membership is fixed, and a vote takes a small fraction of the election timeout.
fn has_low_latency(plan: &Plan) -> bool {
    let (shape, net) = (&plan.shape, &plan.shape.net);
    let is_short = |time: &Latency| matches!(time, Latency::Uniform { max, .. } if *max < shape.timeouts.election / 50);
    [&net.latency, &shape.disk.write, &shape.disk.sync].into_iter().all(is_short)
        && (net.rack_penalty, net.region_penalty, net.bandwidth, &shape.scheduler) == (0, 0, 0, &Scheduler::Latency)
        && shape.clocks.iter().all(|clock| clock.drift_ppm == 0)
        && shape.cluster.nodes >= 3
        && shape.cluster.joins.is_empty()
        && shape.service.as_ref().is_none_or(|service| service.leaves == 0)
        && plan.is_workload_only()
}
