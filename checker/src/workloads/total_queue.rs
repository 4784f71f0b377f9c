//! The `total-queue` check: every enqueued element must eventually be dequeued, in any order.
//!
//! Elements are lost if their enqueues were acknowledged before the last drain began and they were never returned. If
//! one that was acknowledged later is missing, the `total-queue` model has no verdict; Jepsen's checker fails such a run.
//! Dequeuing an element that was never enqueued is also a violation; dequeuing one twice is not.

use crate::Value;
use crate::explain::describe;
use crate::history::value::{FastMap, FastSet};
use crate::history::{History, Kind, Operation, OperationId, Outcome, Time};
use crate::model::rules::Rules;
use crate::report::{Anomaly, Conflict};

/// The outcome of checking one queue.
#[derive(Debug)]
pub(crate) enum TotalQueueOutcome {
    /// Every element is accounted for.
    Complete,
    /// An element was lost, or was dequeued without having been enqueued. Holds the conflict and its explanation.
    Violation(Conflict, String),
    /// No verdict, for the given reason.
    Unknown(&'static str),
}

/// The effect that a dequeue with an unknown outcome may have had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnknownDequeue {
    /// The `total-queue` model: the queue must deliver an element again until a client has received it.
    DeliversNothing,
    /// The weakest level of the other queue models. They allow this, so a level that they imply must too.
    MayRemoveOne,
}

/// Checks one key.
pub(crate) fn check(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    unknown: UnknownDequeue,
) -> TotalQueueOutcome {
    if let Some((conflict, explanation)) = find_unexpected_element(history, ids, rules) {
        return TotalQueueOutcome::Violation(conflict, explanation);
    }
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let ok = || operations().filter(|(_, operation)| operation.outcome == Outcome::Ok);
    let count_unknown = |kind: Kind| {
        operations().filter(|(_, operation)| operation.kind == kind && operation.outcome == Outcome::Unknown).count()
    };
    let last_drain_start =
        ok().filter(|(_, operation)| operation.kind == Kind::Drain).map(|(_, drain)| drain.invoke).max();
    let mut taken: FastMap<&Value, usize> = FastMap::default();
    for (_, operation) in ok() {
        match operation.kind {
            Kind::Dequeue => *taken.entry(&operation.value).or_default() += 1,
            Kind::Drain => {
                operation
                    .value
                    .items()
                    .unwrap_or_default()
                    .iter()
                    .for_each(|item| *taken.entry(item).or_default() += 1);
            }
            _ => {}
        }
    }
    // Only enqueues acknowledged before the last drain began must be accounted for, or all of them if there was no
    // drain.
    let cutoff = last_drain_start.unwrap_or(Time::MAX);
    let initial_items = rules.init.items().unwrap_or_default().iter().map(|item| (None, item));
    let enqueues = ok().filter(|(_, operation)| operation.kind == Kind::Enqueue && operation.ret < cutoff);
    let mut remaining = Vec::new();
    for (id, item) in initial_items.chain(enqueues.map(|(id, operation)| (Some(id), &operation.value))) {
        match taken.get_mut(item).filter(|count| **count > 0) {
            Some(count) => *count -= 1,
            None => remaining.push((id, item)),
        }
    }
    let Some((id, item)) = remaining.first() else {
        let mut late = ok().filter(|(_, operation)| operation.kind == Kind::Enqueue && operation.ret >= cutoff);
        let is_missing = |(_, enqueue): (OperationId, &Operation)| {
            let count = taken.get_mut(&enqueue.value).filter(|count| **count > 0);
            count.map(|count| *count -= 1).is_none()
        };
        if unknown == UnknownDequeue::DeliversNothing && late.any(is_missing) {
            return TotalQueueOutcome::Unknown(
                "an element was enqueued after the last drain began, and never dequeued",
            );
        }
        return TotalQueueOutcome::Complete;
    };
    if last_drain_start.is_none() {
        return TotalQueueOutcome::Unknown("there is no drain, so the remaining elements are unknown");
    }
    if count_unknown(Kind::Drain) > 0 {
        return TotalQueueOutcome::Unknown("a drain has an unknown outcome, so the elements it removed are unknown");
    }
    if unknown == UnknownDequeue::MayRemoveOne && remaining.len() <= count_unknown(Kind::Dequeue) {
        return TotalQueueOutcome::Complete;
    }
    let origin = id.map_or("it was in the initial value".to_string(), |id| describe(history, id));
    let more = if remaining.len() > 1 { format!(" (and {} more)", remaining.len() - 1) } else { String::new() };
    let operations = id.iter().copied().collect();
    let explanation = format!("{item} was enqueued but never dequeued{more}: {origin}");
    TotalQueueOutcome::Violation(Conflict { anomaly: Anomaly::Lost, operations }, explanation)
}

/// Finds a result that contains an element which no operation can have enqueued. Returns the conflict and its
/// explanation.
pub(crate) fn find_unexpected_element(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
) -> Option<(Conflict, String)> {
    let mut possible_items: FastSet<&Value> = rules.init.items().unwrap_or_default().iter().collect();
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let enqueues = || operations().filter(|(_, operation)| operation.kind == Kind::Enqueue);
    possible_items
        .extend(enqueues().filter(|(_, enqueue)| enqueue.outcome != Outcome::Fail).map(|(_, enqueue)| &enqueue.value));
    for (id, operation) in operations().filter(|(_, operation)| operation.outcome == Outcome::Ok) {
        let returned_items = match operation.kind {
            Kind::Drain | Kind::Read => operation.value.items().unwrap_or_default(),
            Kind::Dequeue if operation.value.is_absent() || operation.value == Value::Any => &[],
            Kind::Dequeue => std::slice::from_ref(&operation.value),
            _ => &[],
        };
        let Some(item) = returned_items.iter().find(|item| !possible_items.contains(item)) else { continue };
        let failed = enqueues().find(|(_, enqueue)| enqueue.value == *item).map(|(id, _)| id);
        let reason = match failed {
            Some(failed) => format!("the only enqueue of {item} failed ({})", describe(history, failed)),
            None => format!("{item} was never enqueued"),
        };
        let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
        let operations = [Some(id), failed].into_iter().flatten().collect();
        return Some((Conflict { anomaly, operations }, format!("{}, but {reason}", describe(history, id))));
    }
    None
}
