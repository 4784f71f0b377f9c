//! Direct methods: linearizability checks for models that can be decided by sorting, without a search.
//!
//! For a grow-only set, a queue, a counter or a lock, the conditions under which a valid order exists are known,
//! provided that each element is inserted once or all steps are equal. Checking them costs one sort. A search on the
//! same history would try many orders of indistinguishable operations, and blow up on operations with an unknown
//! outcome. Each submodule handles one model: its conditions, why they suffice, the witness they yield, and the small
//! counterexample when one fails.
//!
//! If a method's precondition (its premise) does not hold, for example because an element was inserted twice or
//! removed, a violation that it finds is still real: the elements that satisfy the precondition form an object of their
//! own. But finding none then proves nothing, and a search must decide. No method uses heuristics.

mod counter;
mod elements;
mod lock;
mod queue;
mod set;

use crate::Value;
use crate::history::{History, OperationId, Time};
use crate::linearizable::search::Clock;
use crate::model::ModelKind;
use crate::model::rules::{Rules, interval};
use crate::report::Anomaly;

/// The outcome of a direct method.
#[derive(Debug)]
pub(crate) enum DirectOutcome {
    /// A witness: an order that explains every result.
    Witness(Vec<OperationId>),
    /// A counterexample: operations that have no valid order.
    Violation(Counterexample),
    /// The given precondition does not hold and no violation was found. A search must decide.
    Inconclusive(&'static str),
    /// The given budget was exhausted.
    Exhausted(&'static str),
}

/// A violation found by a direct method.
#[derive(Debug)]
pub(crate) struct Counterexample {
    pub(crate) anomaly: Anomaly,
    /// The operations that show it, most relevant first.
    pub(crate) operations: Vec<OperationId>,
    /// The elements that the violation is restricted to.
    pub(crate) elements: Vec<Value>,
    /// A one-sentence explanation.
    pub(crate) explanation: String,
}

/// Upper bound on a method's memory per operation: its position and times in an order, twice over while sorting.
const OPERATION_BYTES: usize = 160;

/// Checks one key. Returns `None` if its model has no direct method.
pub(crate) fn check(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    model: ModelKind,
    clock: &Clock,
) -> Option<DirectOutcome> {
    let method = match model {
        ModelKind::Set => set::check,
        ModelKind::Queue => queue::check,
        ModelKind::UnorderedQueue => queue::check_unordered,
        ModelKind::Mutex => lock::check,
        ModelKind::FencedLock => lock::check_fenced,
        ModelKind::Counter => counter::check,
        ModelKind::Auto | ModelKind::Register | ModelKind::Kv | ModelKind::TotalQueue => return None,
        ModelKind::MultiRegister => return None,
        ModelKind::SetFull | ModelKind::Broadcast | ModelKind::UniqueIds | ModelKind::Kafka => return None,
    };
    let bytes = ids.len().saturating_mul(OPERATION_BYTES);
    if let Some(exhausted) = clock.exhausted_limit(0, bytes) {
        return Some(DirectOutcome::Exhausted(exhausted));
    }
    let key = KeyContext { history, ids, rules, clock };
    Some(method(&key).unwrap_or_else(|exit| match exit {
        EarlyExit::Violation(counterexample) => DirectOutcome::Violation(counterexample),
        EarlyExit::Inconclusive(premise) => DirectOutcome::Inconclusive(premise),
        EarlyExit::Exhausted(budget) => DirectOutcome::Exhausted(budget),
    }))
}

/// The reason a method stopped without a witness.
enum EarlyExit {
    Violation(Counterexample),
    Inconclusive(&'static str),
    Exhausted(&'static str),
}

/// The inputs that a direct method needs for one key.
struct KeyContext<'a> {
    history: &'a History,
    ids: &'a [OperationId],
    rules: &'a Rules,
    clock: &'a Clock,
}

impl KeyContext<'_> {
    fn start(&self, id: OperationId) -> Time {
        interval(self.history, id).0
    }

    fn end(&self, id: OperationId) -> Time {
        interval(self.history, id).1
    }

    /// Counts a step and periodically checks the time budget. It is cheap enough to call for every element.
    fn tick(&self, steps: &mut usize) -> Result<(), EarlyExit> {
        const STEPS_PER_BUDGET_CHECK: usize = 1 << 16;
        *steps += 1;
        match steps.is_multiple_of(STEPS_PER_BUDGET_CHECK).then(|| self.clock.exhausted_limit(0, 0)).flatten() {
            Some(budget) => Err(EarlyExit::Exhausted(budget)),
            None => Ok(()),
        }
    }

    /// Returns the operations sorted by position, with ties broken by start time so that none comes after an operation
    /// that started after it ended.
    fn sort_by_position<P: Ord + Copy>(&self, mut placed: Vec<(P, Time, OperationId)>) -> Vec<OperationId> {
        placed.sort_unstable();
        placed.into_iter().map(|(.., id)| id).collect()
    }
}
