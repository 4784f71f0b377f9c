//! Election liveness: a connected majority of voters elects a leader within a bound, without waiting for the other
//! voters.
//!
//! A bound exists only if messages and disks are fast. The property is therefore checked only for plans whose last
//! fault crashes one of three or more nodes, and whose earlier faults affect only the network.

use super::property::{Judgement, Property, broken};
use quorate_core::io::message::ConfigLogMessage;
use quorate_traces::{CrashPoint, Fault, FaultKind, FaultRecord, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};

/// The bound, in election timeouts: two to notice that the leader is gone, then twenty elections, few of which have
/// split votes.
pub(crate) const ELECTED_WITHIN: u64 = 24;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Elects {
    /// The interval in which some voter must acknowledge a leader. `None` once one has.
    span: Option<(u64, u64)>,
}

impl Elects {
    pub(super) fn of(plan: &Plan) -> Self {
        Self { span: span(plan).filter(|_| is_prompt(plan)) }
    }

    /// Records a Raft message that a voter sends at real time `at`, and checks the deadline.
    pub(super) fn says(&mut self, at: u64, said: &ConfigLogMessage) -> Judgement {
        self.at(at)?;
        self.span.take_if(|(from, _)| at >= *from && matches!(said, ConfigLogMessage::Heard { .. }));
        Ok(())
    }

    /// Checks the deadline. Also called as time passes, because the voters may send nothing at all.
    pub(super) fn at(&self, at: u64) -> Judgement {
        let Some((from, until)) = self.span.filter(|(_, until)| at > *until) else { return Ok(()) };
        let words = format!("all voters but one have been connected for {} µs without electing a leader", until - from);
        broken(Property::Liveness, words)
    }
}

fn span(plan: &Plan) -> Option<(u64, u64)> {
    let (&FaultRecord { at, fault: Fault::Crash { down, point: CrashPoint::Now, .. } }, before) =
        plan.faults.split_last()?
    else {
        return None;
    };
    let is_over = |record: &FaultRecord| {
        let kinds = [FaultKind::Filter, FaultKind::LeaderCut, FaultKind::Partition];
        // Bootstrap needs every node, so faults must start after it has finished.
        kinds.contains(&record.fault.kind()) && record.at >= founded(plan) && record.fault.until() <= Some(at)
    };
    let after = |times: u64| at.saturating_add(plan.shape.patience.election.saturating_mul(times));
    let stays_down = after(ELECTED_WITHIN) <= at.saturating_add(down).min(plan.shape.phases.heal_at);
    // At first, voters may still acknowledge messages from the old leader.
    (at >= founded(plan) && stays_down && before.iter().all(is_over)).then(|| (after(3), after(ELECTED_WITHIN)))
}

fn founded(plan: &Plan) -> u64 {
    plan.shape.patience.introduce.saturating_mul(4)
}

/// Returns whether clocks do not drift, membership is fixed, and a vote takes a small fraction of the election timeout.
fn is_prompt(plan: &Plan) -> bool {
    let (shape, net) = (&plan.shape, &plan.shape.net);
    let is_short = |time: &Latency| matches!(time, Latency::Uniform { max, .. } if *max < shape.patience.election / 50);
    [&net.latency, &shape.disk.write, &shape.disk.sync].into_iter().all(is_short)
        && (net.rack_penalty, net.region_penalty, net.bandwidth, &shape.scheduler) == (0, 0, 0, &Scheduler::Latency)
        && shape.clocks.iter().all(|clock| clock.drift_ppm == 0)
        && shape.cluster.nodes >= 3
        && shape.cluster.joins.is_empty()
        && shape.service.as_ref().is_none_or(|service| service.leaves == 0)
        && plan.directives.is_empty()
}
