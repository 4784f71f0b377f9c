//! The `total-queue` check: every enqueued element must eventually be dequeued, in any order.
//!
//! Elements are lost if their enqueues were acknowledged before the last drain began, they were never dequeued, and
//! there are more of them than dequeues with an unknown outcome could have taken. Dequeuing an element that was never
//! enqueued is also a violation; dequeuing one twice is not.

use crate::Value;
use crate::explain::describe;
use crate::history::value::{FastMap, FastSet};
use crate::history::{History, Kind, OperationId, Outcome, Time};
use crate::model::rules::Rules;
use crate::report::{Anomaly, Conflict};

/// The outcome of checking one queue.
#[derive(Debug)]
pub(crate) enum Total {
    /// Every element is accounted for.
    Whole,
    /// An element was lost, or was dequeued without having been enqueued. Holds the conflict and its explanation.
    Broken(Conflict, String),
    /// No verdict, for the given reason.
    Unknown(&'static str),
}

/// Checks one key.
pub(crate) fn judge(history: &History, ids: &[OperationId], rules: &Rules) -> Total {
    if let Some((conflict, words)) = unexpected(history, ids, rules) {
        return Total::Broken(conflict, words);
    }
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let ok = || operations().filter(|(_, operation)| operation.outcome == Outcome::Ok);
    let unknown = |kind: Kind| {
        operations().filter(|(_, operation)| operation.kind == kind && operation.outcome == Outcome::Unknown).count()
    };
    let drained = ok().filter(|(_, operation)| operation.kind == Kind::Drain).map(|(_, drain)| drain.invoke).max();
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
    let before = drained.unwrap_or(Time::MAX);
    let at_first = rules.init.items().unwrap_or_default().iter().map(|item| (None, item));
    let puts = ok().filter(|(_, operation)| operation.kind == Kind::Enqueue && operation.ret < before);
    let mut left = Vec::new();
    for (id, item) in at_first.chain(puts.map(|(id, operation)| (Some(id), &operation.value))) {
        match taken.get_mut(item).filter(|count| **count > 0) {
            Some(count) => *count -= 1,
            None => left.push((id, item)),
        }
    }
    let Some((id, item)) = left.first() else { return Total::Whole };
    if drained.is_none() {
        return Total::Unknown("there is no drain, so the remaining elements are unknown");
    }
    if unknown(Kind::Drain) > 0 {
        return Total::Unknown("a drain has an unknown outcome, so the elements it removed are unknown");
    }
    if left.len() <= unknown(Kind::Dequeue) {
        return Total::Whole;
    }
    let how = id.map_or("it was in the initial value".to_string(), |id| describe(history, id));
    let more = if left.len() > 1 { format!(" (and {} more)", left.len() - 1) } else { String::new() };
    let operations = id.iter().copied().collect();
    let words = format!("{item} was enqueued but never dequeued{more}: {how}");
    Total::Broken(Conflict { anomaly: Anomaly::Lost, operations }, words)
}

/// Finds a result that contains an element which no operation can have enqueued. Returns the conflict and its
/// explanation.
pub(crate) fn unexpected(history: &History, ids: &[OperationId], rules: &Rules) -> Option<(Conflict, String)> {
    let mut there: FastSet<&Value> = rules.init.items().unwrap_or_default().iter().collect();
    let operations = || ids.iter().map(|id| (*id, history.operation(*id)));
    let puts = || operations().filter(|(_, operation)| operation.kind == Kind::Enqueue);
    there.extend(puts().filter(|(_, put)| put.outcome != Outcome::Fail).map(|(_, put)| &put.value));
    for (id, operation) in operations().filter(|(_, operation)| operation.outcome == Outcome::Ok) {
        let shown = match operation.kind {
            Kind::Drain | Kind::Read => operation.value.items().unwrap_or_default(),
            Kind::Dequeue if operation.value.is_absent() || operation.value == Value::Any => &[],
            Kind::Dequeue => std::slice::from_ref(&operation.value),
            _ => &[],
        };
        let Some(item) = shown.iter().find(|item| !there.contains(item)) else { continue };
        let failed = puts().find(|(_, put)| put.value == *item).map(|(id, _)| id);
        let why = match failed {
            Some(failed) => format!("the only enqueue of {item} failed ({})", describe(history, failed)),
            None => format!("{item} was never enqueued"),
        };
        let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
        let operations = [Some(id), failed].into_iter().flatten().collect();
        return Some((Conflict { anomaly, operations }, format!("{}, but {why}", describe(history, id))));
    }
    None
}
