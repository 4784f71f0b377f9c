//! Direct methods: objects whose histories have an order exactly if one sort says so.
//!
//! A set that only grows, a queue, a counter: where each element is put in once, or every step is alike, the conditions
//! under which an order exists are known and cost a sort. A search over the same history tries orders of calls that
//! nobody can tell apart, and drowns in calls of unknown outcome. Each file here is one object: its conditions, why they
//! suffice, the order that they give, and the few operations that break one of them.
//!
//! Where a premise of a method fails (an element put in twice, one removed) what it finds wrong is still wrong, since the
//! elements that keep the premise are an object of their own; but that nothing is wrong is then no proof, and a search
//! decides. Nothing here guesses.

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

/// What a direct method found out.
#[derive(Debug)]
pub(crate) enum Ruling {
    /// An order that explains every answer.
    Order(Vec<OperationId>),
    /// Operations that have no order.
    Broken(Broken),
    /// A premise does not hold, and without it nothing is wrong. A search must decide.
    Open(&'static str),
    /// This part of the budget ended.
    Ended(&'static str),
}

/// A condition that does not hold.
#[derive(Debug)]
pub(crate) struct Broken {
    pub(crate) anomaly: Anomaly,
    /// The operations that show it, the telling ones first.
    pub(crate) operations: Vec<OperationId>,
    /// The elements that it is about; no other plays a part.
    pub(crate) about: Vec<Value>,
    /// The same in one sentence.
    pub(crate) words: String,
}

/// What a method holds for each operation at most: its place in an order, with times, twice where it is sorted.
const OPERATION_BYTES: usize = 160;

/// Judges one key, if there is a direct method for the object.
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

/// Why a method ended without an order.
enum Stopped {
    Broken(Broken),
    Open(&'static str),
    Ended(&'static str),
}

/// One key, as the methods see it.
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

    /// Looks at the time now and then: costs little enough to be asked for every element.
    fn tick(&self, steps: &mut usize) -> Result<(), Stopped> {
        const STEPS_A_LOOK: usize = 1 << 16;
        *steps += 1;
        match steps.is_multiple_of(STEPS_A_LOOK).then(|| self.clock.ended(0, 0)).flatten() {
            Some(budget) => Err(Stopped::Ended(budget)),
            None => Ok(()),
        }
    }

    /// The operations in the order of their places; of one place by start, so that nothing stands behind what began after
    /// its end.
    fn in_order<P: Ord + Copy>(&self, mut placed: Vec<(P, Time, OperationId)>) -> Vec<OperationId> {
        placed.sort_unstable();
        placed.into_iter().map(|(.., id)| id).collect()
    }
}
