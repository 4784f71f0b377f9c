//! Verifies `total-queue` counterexamples by recounting all elements.

use std::collections::HashMap;

use super::{Key, drained};
use crate::Value;
use crate::history::{Kind, Operation, OperationId, Outcome};
use crate::report::Anomaly;

/// Returns the elements in a queue operation's result.
fn shown(operation: &Operation) -> &[Value] {
    match operation.kind {
        Kind::Drain | Kind::Read => drained(&operation.value).unwrap_or_default(),
        Kind::Dequeue if operation.value != Value::Any && !operation.value.is_absent() => {
            std::slice::from_ref(&operation.value)
        }
        _ => &[],
    }
}

impl Key<'_> {
    /// Returns whether `calls` show an element that was dequeued but never enqueued, or enqueued but never dequeued.
    pub(super) fn breaks_total(&self, anomaly: Anomaly, calls: &[OperationId]) -> bool {
        match anomaly {
            Anomaly::NeverWritten | Anomaly::AbortedRead => {
                calls.first().is_some_and(|id| self.shows_what_nobody_put(*id))
            }
            Anomaly::Lost => self.is_lost_for_good(calls.first().copied()),
            _ => false,
        }
    }

    /// Returns whether the result of operation `id` contains an element that no operation can have inserted.
    pub(super) fn shows_what_nobody_put(&self, id: OperationId) -> bool {
        let answer = self.history.operation(id);
        let at_first = self.rules.init.items().unwrap_or_default();
        let puts = |put: &Operation, item: &Value| {
            matches!(put.kind, Kind::Enqueue | Kind::Add) && put.outcome != Outcome::Fail && put.value == *item
        };
        let is_known = |item: &Value| {
            at_first.contains(item) || self.ids.iter().any(|other| puts(self.history.operation(*other), item))
        };
        answer.outcome == Outcome::Ok && !shown(answer).iter().all(is_known)
    }

    /// Returns whether the element of `enqueue` (or, for `None`, an initial element) is lost: it was definitely
    /// enqueued before the last drain began, and dequeued fewer times than enqueued. It is not lost if operations with
    /// an unknown outcome may have taken all missing elements.
    fn is_lost_for_good(&self, put: Option<OperationId>) -> bool {
        let all = || self.ids.iter().map(|id| self.history.operation(*id));
        let open = |kind: Kind| all().filter(|call| call.kind == kind && call.outcome == Outcome::Unknown).count();
        let drains = all().filter(|call| call.kind == Kind::Drain && call.outcome == Outcome::Ok);
        let Some(drained) = drains.map(|drain| drain.invoke).max() else { return false };
        let mut inside: HashMap<&Value, i64> = HashMap::new();
        let surely =
            |call: &&Operation| call.kind == Kind::Enqueue && call.outcome == Outcome::Ok && call.ret < drained;
        let at_first = self.rules.init.items().unwrap_or_default();
        for item in at_first.iter().chain(all().filter(surely).map(|call| &call.value)) {
            *inside.entry(item).or_default() += 1;
        }
        for item in all().filter(|call| call.outcome == Outcome::Ok && call.kind != Kind::Read).flat_map(shown) {
            *inside.entry(item).or_default() -= 1;
        }
        let missing = |item: &Value| inside.get(item).is_some_and(|count| *count > 0);
        let is_named = match put {
            Some(put) => {
                let put = self.history.operation(put);
                surely(&put) && missing(&put.value)
            }
            None => at_first.iter().any(missing),
        };
        let left: i64 = inside.values().filter(|count| **count > 0).sum();
        is_named && open(Kind::Drain) == 0 && left > open(Kind::Dequeue) as i64
    }
}
