//! Linearizability search, for keys whose read results do not identify a unique write.
//!
//! The problem is NP-complete, so a search may take exponential time. It therefore runs under a budget of states, bytes
//! and time, and returns `unknown` with the proven prefix when the budget is exhausted. In practice the cost depends on
//! the number of concurrent operations, not on the length of the history.
//!
//! There are two engines. Breadth-first search (`frontier`) tracks every possible state and is good at proving
//! violations. Depth-first search (`depth`) follows one order and is good at finding witnesses. Either can be
//! intractable where the other is fast, so each gets a short attempt, and then they race. If a register must hold a
//! known value at a quiescent point, the history is split there and the parts are checked in parallel (`parts`).
//!
//! The engines see only a list of [`Call`]s and a [`Model`] that numbers its states.

mod depth;
mod explorer;
mod frontier;
mod parts;
mod window;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use crate::history::{History, OperationId, Time};
use crate::model::rules::Rules;
use crate::model::{self, AnyModel, Call, Model, ModelKind};
use crate::options::{Budget, Options, Stop};
use crate::report::Blocked;
use explorer::Explorer;
use window::Window;

/// The result of a search.
#[derive(Debug)]
pub(crate) enum Answer {
    /// Linearizable, with a witness order of all required calls and some optional ones.
    Ok(Vec<OperationId>),
    /// Not linearizable. Lists the operations invoked by the time no valid order remained; the last one to return comes
    /// last.
    Violation(Vec<OperationId>),
    /// The budget was exhausted.
    Unknown(Blocked),
}

/// A search result and the number of states explored.
#[derive(Debug)]
pub(crate) struct SearchOutcome {
    pub(crate) answer: Answer,
    pub(crate) states: u64,
}

/// A running budget: its limits, deadline and stop signal.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    pub(crate) budget: Budget,
    deadline: Option<Instant>,
    stop: Stop,
}

impl Clock {
    pub(crate) fn start(budget: Budget) -> Self {
        Clock { budget, deadline: budget.time.and_then(|time| Instant::now().checked_add(time)), stop: Stop::default() }
    }

    /// Starts the full budget of `options` now, with their stop signal.
    pub(crate) fn from_options(options: &Options) -> Self {
        Clock::start(options.budget).with_stop(&options.stop)
    }

    /// Attaches a stop signal that cancels the run.
    pub(crate) fn with_stop(self, stop: &Stop) -> Self {
        Clock { stop: stop.clone(), ..self }
    }

    /// Returns the name of the exhausted limit, if any.
    pub(crate) fn exhausted_limit(&self, states: u64, bytes: usize) -> Option<&'static str> {
        let is_late = || self.deadline.is_some_and(|deadline| Instant::now() >= deadline);
        let stopped = || self.stop.is_set().then_some("a signal");
        self.exhausted_size_limit(states, bytes).or_else(stopped).or_else(|| is_late().then_some("time"))
    }

    /// Like `exhausted_limit`, but checks only states and memory. Reading the time costs as much as exploring a state.
    fn exhausted_size_limit(&self, states: u64, bytes: usize) -> Option<&'static str> {
        if states > self.budget.states {
            Some("states")
        } else if bytes > self.budget.bytes {
            Some("memory")
        } else {
            None
        }
    }

    fn with_limits(&self, states: u64, bytes: usize) -> Self {
        Clock { budget: Budget { states, bytes, ..self.budget }, ..self.clone() }
    }
}

/// Memory per call during a search: the call itself (in the full list and in its part), its events and slots, and its
/// position in the order.
pub(crate) const CALL_BYTES: usize = 2 * size_of::<Call>() + 2 * size_of::<window::Event>() + 32;

/// Checks one key by search. The error is an operation that the model does not support.
pub(crate) fn check_key(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    kind: ModelKind,
    parallel: bool,
    clock: &Clock,
) -> Result<SearchOutcome, OperationId> {
    let Some(bytes_left) = clock.budget.bytes.checked_sub(ids.len().saturating_mul(CALL_BYTES)) else {
        let blocked = Blocked { budget: "memory", proven_until: Time::MIN, window: Vec::new() };
        return Ok(SearchOutcome { answer: Answer::Unknown(blocked), states: 0 });
    };
    let clock = clock.with_limits(clock.budget.states, bytes_left);
    let (model, calls) = model::compile(history, ids, rules, kind)?;
    if let (true, AnyModel::Register(register)) = (parallel, &model)
        && let Some(found) = parts::check_in_parts(&calls, register, &clock, parts::PART_CALLS_MIN)
    {
        return Ok(found);
    }
    Ok(run(&calls, model, parallel, &clock))
}

/// Runs the engines with a bit set wide enough for the maximum number of concurrent calls.
fn run(calls: &[Call], model: impl Model + Sync, parallel: bool, clock: &Clock) -> SearchOutcome {
    let window = Window::new(calls);
    match window.width() {
        0..=64 => run_engines::<_, 1>(calls, window, model, parallel, clock),
        65..=256 => run_engines::<_, 4>(calls, window, model, parallel, clock),
        257..=1024 => run_engines::<_, 16>(calls, window, model, parallel, clock),
        _ => {
            let budget = "more than 1024 operations open at once";
            let blocked = Blocked { budget, proven_until: Time::MIN, window: Vec::new() };
            SearchOutcome { answer: Answer::Unknown(blocked), states: 0 }
        }
    }
}

/// Returns the state budget of each engine's initial attempt (breadth-first goes first), before the race. It suffices
/// for a key with little concurrency and is cheap compared with waking threads.
fn attempt_states(calls: usize) -> u64 {
    2_000 + 8 * calls as u64
}

/// The initial attempts get 1/`ATTEMPT_MEMORY_DIVISOR` of the memory budget.
const ATTEMPT_MEMORY_DIVISOR: usize = 4;

fn run_engines<M: Model + Sync, const N: usize>(
    calls: &[Call],
    window: Window,
    model: M,
    parallel: bool,
    clock: &Clock,
) -> SearchOutcome {
    let never_stop = AtomicBool::new(false);
    // The process may keep memory that an engine has freed, so the shares of all phases add up to the budget.
    let attempt = |engine: fn(&mut Explorer<'_, M, N>) -> Answer, states: u64| {
        let attempt_clock =
            clock.with_limits(attempt_states(calls.len()).min(states), clock.budget.bytes / ATTEMPT_MEMORY_DIVISOR);
        let mut explorer = Explorer::<_, N>::new(calls, window.clone(), model.clone(), &attempt_clock, &never_stop);
        (engine(&mut explorer), explorer.states)
    };
    // If one engine ran out of memory, the other may still find an order with less.
    let is_final = |answer: &Answer, spent: u64| {
        let more = matches!(answer, Answer::Unknown(blocked) if !["time", "a signal"].contains(&blocked.budget));
        !more || spent >= clock.budget.states
    };
    let (broad, spent) = attempt(frontier::search, clock.budget.states);
    if is_final(&broad, spent) {
        return SearchOutcome { answer: broad, states: spent };
    }
    let (deep, more) = attempt(depth::search, clock.budget.states - spent);
    let (answer, spent) = (best_answer(broad, deep), spent + more);
    if is_final(&answer, spent) {
        return SearchOutcome { answer, states: spent };
    }
    let rest = clock.budget.states - spent;
    let half = clock.with_limits(rest / 2, (clock.budget.bytes - clock.budget.bytes / ATTEMPT_MEMORY_DIVISOR) / 2);
    let stop = AtomicBool::new(false);
    let breadth = || {
        let mut explorer = Explorer::<_, N>::new(calls, window.clone(), model.clone(), &half, &stop);
        (stop_if_conclusive(frontier::search(&mut explorer), &stop, parallel), explorer.states)
    };
    let depth = || {
        let mut explorer = Explorer::<_, N>::new(calls, window.clone(), model.clone(), &half, &stop);
        (stop_if_conclusive(depth::search(&mut explorer), &stop, parallel), explorer.states)
    };
    // Without threads, run them in sequence. Start depth-first, because the cases that are easy for breadth-first are
    // already solved.
    let ((broad, broad_states), (deep, deep_states)) = if parallel {
        rayon::join(breadth, depth)
    } else {
        let deep = depth();
        if matches!(deep.0, Answer::Unknown(_)) { (breadth(), deep) } else { ((answer, 0), deep) }
    };
    let states = spent + broad_states + deep_states;
    SearchOutcome { answer: best_answer(broad, deep), states }
}

/// Stops the other engine if `answer` is conclusive.
fn stop_if_conclusive(answer: Answer, stop: &AtomicBool, parallel: bool) -> Answer {
    if parallel && !matches!(answer, Answer::Unknown(_)) {
        stop.store(true, Ordering::Relaxed);
    }
    answer
}

fn best_answer(broad: Answer, deep: Answer) -> Answer {
    match (broad, deep) {
        (Answer::Unknown(broad), Answer::Unknown(deep)) => {
            Answer::Unknown(if broad.proven_until >= deep.proven_until { broad } else { deep })
        }
        // Prefer breadth-first: it finds the earliest violation.
        (Answer::Unknown(_), deep) => deep,
        (broad, _) => broad,
    }
}

#[cfg(test)]
#[path = "../../../tests/common/mod.rs"]
mod common;

#[cfg(test)]
#[path = "../../../tests/scaled.rs"]
mod scaled;

#[cfg(test)]
mod tests;
