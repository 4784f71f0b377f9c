//! E7: whoever has died is missed within a bound, nobody is given up who is there, and what was refuted never returns.
//!
//! The last holds in every run. How soon members must agree can be said only where messages are prompt and one thing goes wrong at a
//! time: of such a plan follow *spans*, in each of which every member must take exactly one for gone, or nobody. A short pause and one
//! broken link end no span: refutation and questions through others are there for these.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::types::id::NodeId;
use quorate_core::types::member_state::{Presence as Word, Rank, Rumour};
use quorate_traces::{CrashPoint, Fault, FaultRecord, Latency, Plan, Scheduler};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Periods after a start or a cut until all see each other and ask at their usual pace: local health comes down from 8 by one with each
/// answer, which takes 9 + 8 + … + 2 = 44 of them, and goes up again with each denial.
pub(crate) const RECOVERED: u64 = 80;
/// The same after a short pause, which costs one or two steps of health.
pub(crate) const SHAKEN: u64 = 12;
/// A pause of so many periods is short: a suspect has four to speak up.
pub(crate) const PAUSE_MAX: u64 = 2;

/// Periods until all have given up a member that has died: the last of a round may have been the first of the round before; then one
/// without an answer, four of suspicion, and the rest for others to confirm it.
pub(crate) fn missed_within(members: u32) -> u64 {
    2 * u64::from(members) + 6
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Presence {
    members: usize,
    spans: Vec<Span>,
    /// Who takes whom for gone.
    missed: BTreeSet<(usize, usize)>,
    /// The last that each process has said of each member.
    said: BTreeMap<(usize, NodeId), (Rank, Word)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Span {
    from: u64,
    until: u64,
    /// Who is dead, and from when on all must know.
    dead: Option<(usize, u64)>,
}

impl Presence {
    pub(crate) fn of(plan: &Plan) -> Self {
        let spans = if is_prompt(plan) { spans(plan) } else { Vec::new() };
        Self { members: plan.shape.cluster.nodes as usize, spans, ..Self::default() }
    }

    /// The run leaves its plan.
    pub(crate) fn unplanned(&mut self) {
        self.spans.clear();
    }

    pub(crate) fn booted(&mut self, node: usize) {
        self.missed.retain(|(by, _)| *by != node);
        self.said.retain(|(by, _), _| *by != node);
    }

    /// A member gives another up, or sees it again: neither too late nor wrongly.
    pub(crate) fn finds(&mut self, at: u64, by: usize, node: usize, is_gone: bool) -> Judgement {
        self.at(at)?;
        match is_gone {
            true => self.missed.insert((by, node)),
            false => self.missed.remove(&(by, node)),
        };
        self.at(at)
    }

    /// Somebody who takes another for gone, and whom.
    pub(crate) fn missed(&self) -> Option<(usize, usize)> {
        self.missed.first().copied()
    }

    /// Whether members believe what is true by now.
    pub(crate) fn at(&self, at: u64) -> Judgement {
        let Some(&Span { from, dead, .. }) = self.spans.iter().find(|span| (span.from..span.until).contains(&at))
        else {
            return Ok(());
        };
        let lives = |node: usize| dead.is_none_or(|(dead, _)| dead != node);
        if let Some(&(by, node)) = self.missed.iter().find(|(by, node)| lives(*by) && lives(*node)) {
            return Self::wrongly_missed(by, node);
        }
        let Some((dead, _)) = dead.filter(|(_, known)| at >= *known) else { return Ok(()) };
        match (0..self.members).find(|&by| lives(by) && !self.missed.contains(&(by, dead))) {
            None => Ok(()),
            Some(by) => {
                let (by, dead) = (node_name(by), node_name(dead));
                broken(
                    Property::DetectionBound,
                    format!("{dead} died {} µs ago, and {by} has not given it up", at - from),
                )
            }
        }
    }

    pub(crate) fn wrongly_missed(by: usize, node: usize) -> Judgement {
        let (by, node) = (node_name(by), node_name(node));
        broken(Property::NoFlapping, format!("{node} has been there for long, and {by} takes it for gone"))
    }

    /// A member passes on what it knows of others.
    pub(crate) fn says(&mut self, by: usize, rumours: &[Rumour]) -> Judgement {
        for &Rumour { of, rank, presence, .. } in rumours {
            let word = (rank, presence);
            if let Some(before) = self.said.insert((by, of), word).filter(|before| *before > word) {
                return broken(
                    Property::NoFlapping,
                    format!("{} says {word:?} of {of} after {before:?}", node_name(by)),
                );
            }
        }
        Ok(())
    }
}

/// Whether clocks are true, members stay the same, and a question through others is answered well within its third of a period.
fn is_prompt(plan: &Plan) -> bool {
    let (shape, net) = (&plan.shape, &plan.shape.net);
    let Latency::Uniform { max, .. } = net.latency else { return false };
    let trip = max.saturating_add(net.rack_penalty).saturating_add(net.region_penalty);
    trip < shape.patience.probe / 20
        && shape.patience.introduce <= shape.patience.probe
        && (net.bandwidth, &shape.scheduler) == (0, &Scheduler::Latency)
        && shape.clocks.iter().all(|clock| clock.drift_ppm == 0)
        && shape.cluster.nodes >= 3
        && shape.service.is_none()
        && plan.directives.is_empty()
}

/// What must be believed when, up to the first fault of which that cannot be said.
fn spans(plan: &Plan) -> Vec<Span> {
    let (period, members) = (plan.shape.patience.probe, plan.shape.cluster.nodes);
    let after = |at: u64, periods: u64| at.saturating_add(period.saturating_mul(periods));
    let heal_at = plan.shape.phases.heal_at;
    let mut faults: Vec<&FaultRecord> = plan.faults.iter().filter(|record| record.at < heal_at).collect();
    faults.sort_by_key(|record| record.at);
    // From when on all see each other, and from when on they ask at their usual pace.
    let (mut from, mut steady) = (after(0, RECOVERED), after(0, RECOVERED));
    let mut spans = Vec::new();
    for (number, &&FaultRecord { at, ref fault }) in faults.iter().enumerate() {
        let slight_until = match fault {
            Fault::Pause { until, .. } if *until <= after(at, PAUSE_MAX) => Some(*until),
            Fault::Partition { a, b, until } if a.len() + b.len() == 2 => Some(*until),
            _ => None,
        };
        if let Some(until) = slight_until.filter(|_| at >= steady) {
            steady = after(until, SHAKEN);
            continue;
        }
        spans.push(Span { from, until: at, dead: None });
        let over = match *fault {
            Fault::Crash { n, point: CrashPoint::Now, down, .. } => {
                let back = at.saturating_add(down);
                let until = back.min(faults.get(number + 1).map_or(heal_at, |next| next.at));
                let dead = Some((n.0 as usize - 1, after(at, missed_within(members))));
                spans.extend((at >= steady).then_some(Span { from: at, until, dead }));
                back
            }
            // Machines come back one after the other.
            Fault::PowerLoss { down, .. } => at.saturating_add(down.saturating_mul(members.into())),
            Fault::Partition { until, .. } | Fault::Pause { until, .. } => until,
            _ => return spans,
        };
        steady = after(over, RECOVERED).max(after(steady, RECOVERED * u64::from(steady > from)));
        from = steady;
    }
    spans.push(Span { from, until: heal_at, dead: None });
    spans
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{DrawOptions, Scenario, draw};

    #[test]
    fn every_plan_that_is_drawn_for_it_demands_a_death_and_a_return() {
        for seed in 0..200 {
            let spans = Presence::of(&draw(seed, &DrawOptions::of(Scenario::Gossip))).spans;
            assert!(spans.iter().any(|span| span.dead.is_some_and(|(_, known)| known < span.until)), "{seed}");
            assert!(spans.iter().any(|span| span.dead.is_none() && span.from < span.until), "{seed}");
        }
    }

    #[test]
    fn a_death_that_is_noticed_late_is_seen_and_one_that_never_was() {
        let spans = vec![Span { from: 100, until: 300, dead: Some((2, 200)) }];
        let mut presence = Presence { members: 3, spans, ..Presence::default() };
        assert!(presence.finds(150, 0, 2, true).is_ok());
        assert!(presence.clone().finds(200, 1, 2, true).is_err(), "too late");
        assert!(presence.clone().finds(160, 0, 1, true).is_err(), "it is there");
        assert!(presence.finds(199, 1, 2, true).is_ok() && presence.at(299).is_ok());
        assert!(presence.finds(250, 1, 2, false).is_err(), "the dead do not come back");
    }
}
