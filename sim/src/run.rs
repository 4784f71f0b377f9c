//! Runs one plan and produces its report.

use crate::oracle::{Observation, Property, Violation};
use crate::report::{Report, key_names};
use crate::world::{Phase, World};
use quorate_core::types::id::NodeId;
use quorate_traces::{Act, Directive, NodeTrace, Plan, VerdictWord};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The event limit of a run. A run that reaches it is considered livelocked.
pub const EVENTS_MAX: u64 = 5_000_000;

/// Runs a plan. The same plan gives the same report in any process, in any build and on any machine.
///
/// A panic in a node, the store or the simulator is reported as a violation like any other.
pub fn run(plan: &Plan) -> Report {
    run_cancellable(plan, &|| false).expect("the run is never cancelled")
}

/// The number of events between checks for cancellation.
const CANCEL_CHECK_INTERVAL: u64 = 8_192;

/// Like [`run`], but returns `None` if `is_cancelled` returns `true` before the run ends.
pub(crate) fn run_cancellable(plan: &Plan, is_cancelled: &dyn Fn() -> bool) -> Option<Report> {
    let mut world = match catch_panic(plan.shape.seed, || World::new(plan)) {
        Ok(Ok(world)) => world,
        Ok(Err(message)) => {
            let violation = Violation { property: Property::NoPanic, key: None, words: message, at: 0, ops: vec![] };
            return Some(Report::invalid_plan(plan.shape.seed, &plan.scenario, violation));
        }
        Err(violation) => return Some(Report::invalid_plan(plan.shape.seed, &plan.scenario, *violation)),
    };
    let mut until = 0;
    let result = catch_panic(plan.shape.seed, || {
        // If a slice ends with fewer events than it was allowed, the event queue is empty.
        while world.events == until && until < EVENTS_MAX && !world.is_over() && !is_cancelled() {
            until = EVENTS_MAX.min(until + CANCEL_CHECK_INTERVAL);
            world.run(until);
        }
    });
    match result {
        Err(violation) => world.cx.violations.push(Violation { at: world.cx.now, ..*violation }),
        Ok(()) if world.events == until && until < EVENTS_MAX && !world.is_over() => return None,
        Ok(()) => {}
    }
    Some(build_report(plan, world))
}

/// Runs a plan and records what its random fault rates did to individual messages. The returned directives have the
/// same effect without the rates.
pub(crate) fn record_directives(plan: &Plan) -> Vec<Directive> {
    let Ok(mut world) = World::new(plan) else { return Vec::new() };
    world.hosts.network.recorded_decisions = Some(Vec::new());
    // After a panic, the decisions recorded so far are the ones that led to it.
    let _ = catch_panic(plan.shape.seed, || world.run(EVENTS_MAX));
    let recorded = world.hosts.network.recorded_decisions.take().unwrap_or_default();
    let directive = |(name, act, by): (crate::world::network::MessageId, Act, u64)| {
        let by = (act == Act::Repeat).then_some(by);
        Directive { message: name.to_trace_name(), act, by }
    };
    recorded.into_iter().map(directive).collect()
}

/// Runs a plan and records the inputs and effects of `node` since its last start, or the last change of its GC delay.
pub fn record(plan: &Plan, node: NodeId) -> (Report, Option<NodeTrace>) {
    let mut world = match World::new(plan) {
        Ok(world) => world,
        Err(message) => {
            let violation = Violation { property: Property::NoPanic, key: None, words: message, at: 0, ops: vec![] };
            return (Report::invalid_plan(plan.shape.seed, &plan.scenario, violation), None);
        }
    };
    world.hosts.recording = Some((node.0 as usize - 1, None));
    if let Err(violation) = catch_panic(plan.shape.seed, || world.run(EVENTS_MAX)) {
        world.cx.violations.push(Violation { at: world.cx.now, ..*violation });
    }
    let trace = world.hosts.recording.take().and_then(|(_, trace)| trace);
    (build_report(plan, world), trace)
}

pub(crate) fn catch_panic<T>(seed: u64, run: impl FnOnce() -> T) -> Result<T, Box<Violation>> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let message = match (panic.downcast_ref::<&str>(), panic.downcast_ref::<String>()) {
            (Some(message), _) => (*message).to_owned(),
            (None, Some(message)) => message.clone(),
            (None, None) => "panic without a message".to_owned(),
        };
        let message = format!("panicked with seed {seed:#x}: {message}");
        Box::new(Violation { property: Property::NoPanic, key: None, words: message, at: 0, ops: vec![] })
    })
}

pub(crate) fn build_report(plan: &Plan, mut world: World) -> Report {
    if world.events >= EVENTS_MAX && !world.is_over() {
        let words = format!("the run did not finish within {EVENTS_MAX} events: probable livelock");
        if world.phase.is_healed() && world.cx.oracles.has_undetected_rollback() {
            // A lying disk can cost a quorum for good. The run ends as at its deadline, which a long one cannot reach.
            world.phase = Phase::Over { complete: false };
            world.cx.observe(Observation::TimedOut { property: Property::Liveness, reason: words });
        } else {
            let at = world.cx.now;
            world.cx.violations.push(Violation { property: Property::Liveness, key: None, words, at, ops: vec![] });
        }
    }
    if let Err(violation) = catch_panic(plan.shape.seed, || world.run_final_checks()) {
        world.cx.violations.push(*violation);
    }
    world.cx.audit.record_checked(world.cx.oracles.checked_properties());
    world.cx.audit.requests = world.cx.oracles.requests;
    world.cx.audit.record_exemptions(world.cx.oracles.exemptions.used);
    let has_diverged = world.cx.frontend.as_ref().is_some_and(|calls| !calls.matches_recording());
    let is_undecided = !world.phase.is_over() || has_diverged || world.cx.audit.has_undecided_history();
    let (keys, history) = match world.cx.frontend.take() {
        Some(calls) => (calls.key_names(), calls.history),
        None => (key_names(&world.cx.keys), world.clients.history(&world.cx)),
    };
    let verdict = match (world.cx.violations.is_empty(), is_undecided) {
        (false, _) => VerdictWord::Violation,
        (true, true) => VerdictWord::Unknown,
        (true, false) => VerdictWord::Ok,
    };
    Report {
        scenario: plan.scenario.clone(),
        seed: plan.shape.seed,
        verdict,
        history,
        keys,
        violations: world.cx.violations,
        digest: world.digest.value(),
        events: world.events,
        deliveries: world.hosts.deliveries,
        sim_time: world.cx.now,
        audit: world.cx.audit,
        checkpoints: world.checkpoints,
        directives_matched: world.hosts.network.matched,
    }
}
