//! A majority of the voters that hear each other has a leader soon, without waiting for the rest.
//!
//! How soon can be said only where messages and disks are prompt. So this is demanded of plans in which the network alone has failed
//! before, and the last fault is the death of one of three or more.

use super::property::{Judgement, Property, broken};
use quorate_core::io::message::ConfigLogMessage;
use quorate_traces::{CrashPoint, Fault, FaultKind, FaultRecord, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};

/// In times that a voter waits for its leader: two until that is missed, and then twenty elections of which few are split.
pub(crate) const ELECTED_WITHIN: u64 = 24;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Elects {
    /// Between these times some voter has to answer a leader; absent once one has.
    span: Option<(u64, u64)>,
}

impl Elects {
    pub(super) fn of(plan: &Plan) -> Self {
        Self { span: span(plan).filter(|_| is_prompt(plan)) }
    }

    /// A voter says something, at that true time.
    pub(super) fn says(&mut self, at: u64, said: &ConfigLogMessage) -> Judgement {
        self.at(at)?;
        self.span.take_if(|(from, _)| at >= *from && matches!(said, ConfigLogMessage::Heard { .. }));
        Ok(())
    }

    /// Time passes, though voters may say nothing at all.
    pub(super) fn at(&self, at: u64) -> Judgement {
        let Some((from, until)) = self.span.filter(|(_, until)| at > *until) else { return Ok(()) };
        let words = format!("all voters but one have heard each other for {} µs, and have no leader", until - from);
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
        // A founding needs everybody, and is done by then.
        kinds.contains(&record.fault.kind()) && record.at >= founded(plan) && record.fault.until() <= Some(at)
    };
    let after = |times: u64| at.saturating_add(plan.shape.patience.election.saturating_mul(times));
    let stays_down = after(ELECTED_WITHIN) <= at.saturating_add(down).min(plan.shape.phases.heal_at);
    // A leader whose time is over may still be answered at first.
    (at >= founded(plan) && stays_down && before.iter().all(is_over)).then(|| (after(3), after(ELECTED_WITHIN)))
}

fn founded(plan: &Plan) -> u64 {
    plan.shape.patience.introduce.saturating_mul(4)
}

/// Whether clocks are true, members stay the same, and a vote takes a small part of an election.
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
