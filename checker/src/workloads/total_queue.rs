//! A queue judged by its end: everything that went in comes out, in any order.
//!
//! Lost is what was acknowledged before the last drain began and never came out, more of it than calls of unknown outcome
//! can have taken. What came out and never went in is a violation too; what came out twice is none.

use crate::Value;
use crate::explain::describe;
use crate::history::value::{FastMap, FastSet};
use crate::history::{History, Kind, OperationId, Outcome, Time};
use crate::model::rules::Rules;
use crate::report::{Anomaly, Conflict};

/// What became of one queue.
#[derive(Debug)]
pub(crate) enum Total {
    /// All came out.
    Whole,
    /// Something was lost, or came out that never went in.
    Broken(Conflict, String),
    /// Nobody knows.
    Unknown(&'static str),
}

/// Judges one key.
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
    // Before a drain began that took all, or at any time where there was none.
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
        return Total::Unknown("no drain tells what was left inside");
    }
    if unknown(Kind::Drain) > 0 {
        return Total::Unknown("a drain has no end, so nobody knows what it took");
    }
    if left.len() <= unknown(Kind::Dequeue) {
        return Total::Whole;
    }
    let how = id.map_or("it was there at first".to_string(), |id| describe(history, id));
    let more = if left.len() > 1 { format!(" (and {} more)", left.len() - 1) } else { String::new() };
    let operations = id.iter().copied().collect();
    let words = format!("{item} went in and never came out{more}: {how}");
    Total::Broken(Conflict { anomaly: Anomaly::Lost, operations }, words)
}

/// An answer with an element that no call can have put there.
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
            Some(failed) => format!("the only call that put {item} there failed ({})", describe(history, failed)),
            None => format!("nobody ever put {item} there"),
        };
        let anomaly = if failed.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
        let operations = [Some(id), failed].into_iter().flatten().collect();
        return Some((Conflict { anomaly, operations }, format!("{}, but {why}", describe(history, id))));
    }
    None
}
