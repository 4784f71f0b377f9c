//! Failure detection oracle: a crashed member is declared dead within a bound, a live member is not, and a refuted
//! claim never returns.
//!
//! The last property holds in every run. The first two can be bounded only if messages are fast and faults occur one at
//! a time. Such a plan is divided into *spans*, in each of which every member must consider either exactly one member
//! dead, or none. A short pause or one broken link does not end a span, because refutation and indirect probes should
//! mask those.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::types::id::NodeId;
use quorate_core::types::member_state::{MemberState as Word, Rank, Rumour};
use quorate_traces::{CrashPoint, Fault, FaultRecord, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of probe periods after a start or a partition until all members see each other and probe at the normal
/// rate. The local health score drops from 8 by one per acknowledgement, which takes 9 + 8 + … + 2 = 44 periods, and
/// rises again with each refutation.
pub(crate) const RECOVERY_PERIODS: u64 = 80;
/// The recovery time, in probe periods, after a short pause, which costs one or two points of local health.
pub(crate) const PAUSE_RECOVERY_PERIODS: u64 = 12;
/// The longest pause, in probe periods, that counts as short. A suspect has four periods to refute the suspicion.
pub(crate) const SHORT_PAUSE_PERIODS_MAX: u64 = 2;

/// Returns the number of probe periods until all members have declared a crashed member dead: up to two rounds until it
/// is probed (it may be first in one round and last in the next), one period without a reply, four of suspicion, and
/// the rest for confirmation by others.
pub(crate) fn detection_bound_periods(members: u32) -> u64 {
    2 * u64::from(members) + 6
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DetectionOracle {
    members: usize,
    spans: Vec<Span>,
    /// Pairs of an observer and a member that it considers dead.
    considered_dead: BTreeSet<(usize, usize)>,
    /// The last state that each process has gossiped about each member.
    last_gossiped: BTreeMap<(usize, NodeId), (Rank, Word)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Span {
    from: u64,
    until: u64,
    /// The crashed member, and the time by which all others must know.
    dead: Option<(usize, u64)>,
}

impl DetectionOracle {
    pub(crate) fn new(plan: &Plan) -> Self {
        let spans = if has_low_latency(plan) { spans(plan) } else { Vec::new() };
        Self { members: plan.shape.cluster.nodes as usize, spans, ..Self::default() }
    }

    pub(in crate::oracle) fn has_deadline(&self) -> bool {
        self.spans.iter().any(|span| span.from < span.until)
    }

    /// Disables the timing checks, because the run has deviated from its plan.
    pub(crate) fn on_plan_abandoned(&mut self) {
        self.spans.clear();
    }

    pub(crate) fn on_node_started(&mut self, node: usize) {
        self.considered_dead.retain(|(by, _)| *by != node);
        self.last_gossiped.retain(|(by, _), _| *by != node);
    }

    /// Records that `by` declares `node` dead or alive, and checks that this is neither late nor wrong.
    pub(crate) fn on_state_changed(&mut self, at: u64, by: usize, node: usize, is_dead: bool) -> CheckResult {
        self.check_views(at)?;
        match is_dead {
            true => self.considered_dead.insert((by, node)),
            false => self.considered_dead.remove(&(by, node)),
        };
        self.check_views(at)
    }

    /// Returns a member that considers another dead, and that other member.
    pub(crate) fn considered_dead(&self) -> Option<(usize, usize)> {
        self.considered_dead.first().copied()
    }

    /// Checks that the members' views at time `at` are correct.
    pub(crate) fn check_views(&self, at: u64) -> CheckResult {
        let Some(&Span { from, dead, .. }) = self.spans.iter().find(|span| (span.from..span.until).contains(&at))
        else {
            return Ok(());
        };
        let is_alive = |node: usize| dead.is_none_or(|(dead, _)| dead != node);
        if let Some(&(by, node)) = self.considered_dead.iter().find(|(by, node)| is_alive(*by) && is_alive(*node)) {
            return Self::report_false_positive(by, node);
        }
        let Some((dead, _)) = dead.filter(|(_, deadline)| at >= *deadline) else { return Ok(()) };
        match (0..self.members).find(|&by| is_alive(by) && !self.considered_dead.contains(&(by, dead))) {
            None => Ok(()),
            Some(by) => {
                let (by, dead) = (node_id_at(by), node_id_at(dead));
                fail_check(
                    Property::DetectionBound,
                    format!("{dead} crashed {} µs ago, but {by} has not declared it dead", at - from),
                )
            }
        }
    }

    pub(crate) fn report_false_positive(by: usize, node: usize) -> CheckResult {
        let (by, node) = (node_id_at(by), node_id_at(node));
        fail_check(Property::NoFlapping, format!("{node} has long been reachable, but {by} considers it dead"))
    }

    /// Checks that the membership updates that `by` gossips never go back to an older state.
    pub(crate) fn check_gossip(&mut self, by: usize, updates: &[Rumour]) -> CheckResult {
        for &Rumour { of, rank, presence: state, .. } in updates {
            let update = (rank, state);
            if let Some(before) = self.last_gossiped.insert((by, of), update).filter(|before| *before > update) {
                return fail_check(
                    Property::NoFlapping,
                    format!("{} gossips {update:?} about {of} after the newer {before:?}", node_id_at(by)),
                );
            }
        }
        Ok(())
    }
}

/// Returns whether clocks do not drift, membership is fixed, and an indirect probe is answered well within its third of
/// a period.
fn has_low_latency(plan: &Plan) -> bool {
    let (shape, net) = (&plan.shape, &plan.shape.net);
    let Latency::Uniform { max, .. } = net.latency else { return false };
    let trip = max.saturating_add(net.rack_penalty).saturating_add(net.region_penalty);
    trip < shape.timeouts.probe / 20
        && shape.timeouts.introduce <= shape.timeouts.probe
        && (net.bandwidth, &shape.scheduler) == (0, &Scheduler::Latency)
        && shape.clocks.iter().all(|clock| clock.drift_ppm == 0)
        && shape.cluster.nodes >= 3
        && shape.service.is_none()
        && plan.is_workload_only()
}

/// Computes the spans of a plan, up to the first fault whose effect on the members' views cannot be predicted.
fn spans(plan: &Plan) -> Vec<Span> {
    let (period, members) = (plan.shape.timeouts.probe, plan.shape.cluster.nodes);
    let after = |at: u64, periods: u64| at.saturating_add(period.saturating_mul(periods));
    let heal_at = plan.shape.phases.heal_at;
    let mut faults: Vec<&FaultRecord> = plan.faults.iter().filter(|record| record.at < heal_at).collect();
    faults.sort_by_key(|record| record.at);
    // The time from which all members see each other, and the time from which they probe at the normal rate.
    let (mut from, mut steady) = (after(0, RECOVERY_PERIODS), after(0, RECOVERY_PERIODS));
    let mut spans = Vec::new();
    for (number, &&FaultRecord { at, ref fault }) in faults.iter().enumerate() {
        let minor_fault_end = match fault {
            Fault::Pause { until, .. } if *until <= after(at, SHORT_PAUSE_PERIODS_MAX) => Some(*until),
            Fault::Partition { a, b, until } if a.len() + b.len() == 2 => Some(*until),
            _ => None,
        };
        if let Some(until) = minor_fault_end.filter(|_| at >= steady) {
            steady = after(until, PAUSE_RECOVERY_PERIODS);
            continue;
        }
        spans.push(Span { from, until: at, dead: None });
        let fault_end = match *fault {
            Fault::Crash { n, point: CrashPoint::Now, down, .. } => {
                let restart_at = at.saturating_add(down);
                let until = restart_at.min(faults.get(number + 1).map_or(heal_at, |next| next.at));
                let dead = Some((n.0 as usize - 1, after(at, detection_bound_periods(members))));
                spans.extend((at >= steady).then_some(Span { from: at, until, dead }));
                restart_at
            }
            // Machines restart one after another.
            Fault::PowerLoss { down, .. } => at.saturating_add(down.saturating_mul(members.into())),
            Fault::Partition { until, .. } | Fault::Pause { until, .. } => until,
            _ => return spans,
        };
        steady = after(fault_end, RECOVERY_PERIODS).max(after(steady, RECOVERY_PERIODS * u64::from(steady > from)));
        from = steady;
    }
    spans.push(Span { from, until: heal_at, dead: None });
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{GenerateOptions, Scenario, generate};

    #[test]
    fn every_gossip_plan_checks_a_crash_and_a_recovery() {
        for seed in 0..200 {
            let plan = generate(seed, &GenerateOptions::of(Scenario::Gossip));
            let spans = DetectionOracle::new(&plan).spans;
            assert!(spans.iter().any(|span| span.dead.is_some_and(|(_, deadline)| deadline < span.until)), "{seed}");
            assert!(spans.iter().any(|span| span.dead.is_none() && span.from < span.until), "{seed}");
        }
    }

    #[test]
    fn late_detection_and_false_positive_are_detected() {
        let spans = vec![Span { from: 100, until: 300, dead: Some((2, 200)) }];
        let mut oracle = DetectionOracle { members: 3, spans, ..DetectionOracle::default() };
        assert!(oracle.on_state_changed(150, 0, 2, true).is_ok());
        assert!(oracle.clone().on_state_changed(200, 1, 2, true).is_err(), "detected too late");
        assert!(oracle.clone().on_state_changed(160, 0, 1, true).is_err(), "the member is alive");
        assert!(oracle.on_state_changed(199, 1, 2, true).is_ok() && oracle.check_views(299).is_ok());
        assert!(
            oracle.on_state_changed(250, 1, 2, false).is_err(),
            "a crashed member must not be considered alive again"
        );
    }
}
