//! Causal analysis of a failing run: which plan records are necessary, and when the failure became inevitable.
//!
//! A record or message is *necessary* if the violation disappears when the run is repeated without it. A failure is
//! *inevitable* from a point in the run if every branch from that point fails in the same way: several with different
//! random seeds, and one in which all faults heal at once. Stepping back from the end by 1, 2, 4, ... events finds the
//! latest point at which some branch still passes.

use crate::Stopwatch;
use crate::debug::Session;
use crate::oracle::Property;
use crate::run::{EVENTS_MAX, run};
use quorate_traces::{Act, Directive, FaultRecord, MessageName, Op, Plan, PlanStep};
use std::collections::BTreeSet;

/// The number of reseeded branches tried from each point.
const BRANCHES: u64 = 8;
/// The maximum number of messages that are dropped in turn, starting with the last.
const MESSAGES_MAX: usize = 1_000;

/// The result of a causal analysis.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CausalAnalysis {
    /// The violated property.
    pub property: Property,
    /// The faults that are necessary for the violation.
    pub faults: Vec<FaultRecord>,
    /// The operations that are necessary for the violation.
    pub ops: Vec<Op>,
    /// The steps, such as settings and message directives, that are necessary for the violation.
    pub steps: Vec<PlanStep>,
    /// The messages that are necessary for the violation, in order: the event number and time of each delivery, and the
    /// message's name.
    pub messages: Vec<(u64, u64, MessageName)>,
    /// The event count after which every branch failed, and the simulated time at that point.
    pub inevitable_from: Option<(u64, u64)>,
    /// The number of events in the whole run.
    pub events: u64,
    /// Whether the time budget ran out, in which case some records were not tested.
    pub out_of_time: bool,
}

/// Analyses why `plan` fails, for at most `budget_ms` milliseconds. Returns `None` if it passes.
pub fn analyze_causes(plan: &Plan, stopwatch: &dyn Stopwatch, budget_ms: u64) -> Option<CausalAnalysis> {
    // A recorded result says nothing about a changed run.
    if plan.frontend.is_some() {
        return None;
    }
    let report = run(plan);
    let property = report.first()?.property;
    let deadline = stopwatch.elapsed_ms().saturating_add(budget_ms);
    let in_time = || stopwatch.elapsed_ms() < deadline;
    let fails = |plan: &Plan| run(plan).first().is_some_and(|violation| violation.property == property);
    let passes_after = |edit: &dyn Fn(&mut Plan)| {
        let mut other = plan.clone();
        edit(&mut other);
        !fails(&other)
    };
    let faults = (0..plan.faults.len()).filter(|&at| in_time() && passes_after(&|plan| drop(plan.faults.remove(at))));
    let faults = faults.map(|at| plan.faults[at].clone()).collect();
    let ops = (0..plan.ops.len()).filter(|&at| in_time() && passes_after(&|plan| drop(plan.ops.remove(at))));
    let ops = ops.map(|at| plan.ops[at].clone()).collect();
    let steps = plan.steps().into_iter().enumerate();
    let steps = steps.filter(|&(at, _)| in_time() && passes_after(&|plan| plan.remove_steps(at..at + 1)));
    let steps = steps.map(|(_, step)| step).collect();
    let inevitable_from = inevitable_from(plan, property, report.events, &in_time);
    let is_necessary = |message: &MessageName| {
        let message = message.clone();
        passes_after(&|plan| plan.directives.push(Directive { message: message.clone(), act: Act::Drop, by: None }))
    };
    let first_deliveries = first_deliveries(plan);
    let last = first_deliveries.into_iter().rev().take(MESSAGES_MAX);
    let mut messages: Vec<_> = last.filter(|(_, _, message)| in_time() && is_necessary(message)).collect();
    messages.reverse();
    let out_of_time = !in_time();
    Some(CausalAnalysis { property, faults, ops, steps, messages, inevitable_from, events: report.events, out_of_time })
}

/// Returns the first delivery of every message.
fn first_deliveries(plan: &Plan) -> Vec<(u64, u64, MessageName)> {
    let Ok(mut session) = Session::new(plan) else { return Vec::new() };
    let (mut first_deliveries, mut seen) = (Vec::new(), BTreeSet::new());
    while let Some(event) = session.next_event() {
        if let Some(message) = event.message
            && seen.insert(message.clone())
        {
            first_deliveries.push((event.step, event.at, message));
        }
        session.step();
    }
    first_deliveries
}

/// Returns the earliest point found from which every branch fails.
fn inevitable_from(plan: &Plan, property: Property, events: u64, in_time: &dyn Fn() -> bool) -> Option<(u64, u64)> {
    let at = |step: u64| {
        let mut session = Session::new(plan).ok()?;
        session.run_to_event(step);
        Some(session)
    };
    let always_fails_from = |step: u64| {
        let Some(session) = at(step) else { return false };
        let fails = |change: &dyn Fn(&mut Session)| {
            let mut branch = session.clone();
            change(&mut branch);
            branch.run_to_event(EVENTS_MAX);
            branch.report().first().is_some_and(|violation| violation.property == property)
        };
        let reseed = |seed: u64| seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ step;
        fails(&Session::heal) && (0..BRANCHES).all(|seed| fails(&|branch| branch.reseed(reseed(seed))))
    };
    // The last event causes the violation. Step back by doubling distances while every branch fails.
    let (mut earliest, mut back) = (None, 1);
    let mut last_passing = 0;
    while in_time() && back <= events {
        let step = events - back;
        if !always_fails_from(step) {
            last_passing = step;
            break;
        }
        earliest = Some(step);
        back *= 2;
    }
    let mut latest = earliest?;
    while latest > last_passing + 1 && in_time() {
        let middle = last_passing + (latest - last_passing) / 2;
        if always_fails_from(middle) { latest = middle } else { last_passing = middle }
    }
    Some((latest, at(latest)?.now()))
}
