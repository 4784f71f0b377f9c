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
pub(crate) enum Ruling {
    /// A witness: an order that explains every result.
    Order(Vec<OperationId>),
    /// A counterexample: operations that have no valid order.
    Broken(Broken),
    /// The given precondition does not hold and no violation was found. A search must decide.
    Open(&'static str),
    /// The given budget was exhausted.
    Ended(&'static str),
}

/// A violation found by a direct method.
#[derive(Debug)]
pub(crate) struct Broken {
    pub(crate) anomaly: Anomaly,
    /// The operations that show it, most relevant first.
    pub(crate) operations: Vec<OperationId>,
    /// The elements that the violation is restricted to.
    pub(crate) about: Vec<Value>,
    /// A one-sentence explanation.
    pub(crate) words: String,
}

/// Upper bound on a method's memory per operation: its position and times in an order, twice over while sorting.
const OPERATION_BYTES: usize = 160;

/// Checks one key. Returns `None` if its model has no direct method.
pub(crate) fn judge(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    model: ModelKind,
    clock: &Clock,
) -> Option<Ruling> {
    let method = match model {
        ModelKind::Set => set::judge,
        ModelKind::Queue => queue::judge,
        ModelKind::UnorderedQueue => queue::judge_unordered,
        ModelKind::Mutex => lock::judge,
        ModelKind::FencedLock => lock::judge_fenced,
        ModelKind::Counter => counter::judge,
        ModelKind::Auto | ModelKind::Register | ModelKind::Kv | ModelKind::TotalQueue => return None,
        ModelKind::MultiRegister => return None,
        ModelKind::SetFull | ModelKind::Broadcast | ModelKind::UniqueIds | ModelKind::Kafka => return None,
    };
    let bytes = ids.len().saturating_mul(OPERATION_BYTES);
    if let Some(ended) = clock.ended(0, bytes) {
        return Some(Ruling::Ended(ended));
    }
    let key = Key { history, ids, rules, clock };
    Some(method(&key).unwrap_or_else(|stopped| match stopped {
        Stopped::Broken(broken) => Ruling::Broken(broken),
        Stopped::Open(premise) => Ruling::Open(premise),
        Stopped::Ended(budget) => Ruling::Ended(budget),
    }))
}

/// The reason a method stopped without a witness.
enum Stopped {
    Broken(Broken),
    Open(&'static str),
    Ended(&'static str),
}

/// The inputs that a direct method needs for one key.
struct Key<'a> {
    history: &'a History,
    ids: &'a [OperationId],
    rules: &'a Rules,
    clock: &'a Clock,
}

impl Key<'_> {
    fn start(&self, id: OperationId) -> Time {
        interval(self.history, id).0
    }

    fn end(&self, id: OperationId) -> Time {
        interval(self.history, id).1
    }

    /// Counts a step and periodically checks the time budget. It is cheap enough to call for every element.
    fn tick(&self, steps: &mut usize) -> Result<(), Stopped> {
        const STEPS_A_LOOK: usize = 1 << 16;
        *steps += 1;
        match steps.is_multiple_of(STEPS_A_LOOK).then(|| self.clock.ended(0, 0)).flatten() {
            Some(budget) => Err(Stopped::Ended(budget)),
            None => Ok(()),
        }
    }

    /// Returns the operations sorted by position, with ties broken by start time so that none comes after an operation
    /// that started after it ended.
    fn in_order<P: Ord + Copy>(&self, mut placed: Vec<(P, Time, OperationId)>) -> Vec<OperationId> {
        placed.sort_unstable();
        placed.into_iter().map(|(.., id)| id).collect()
    }
}
