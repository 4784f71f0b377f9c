//! Verifies `total-queue` counterexamples by recounting all elements.

use std::collections::HashMap;

use super::{KeyVerifier, drained_items};
use crate::Value;
use crate::history::{Kind, Operation, OperationId, Outcome};
use crate::model::ModelKind;
use crate::report::Anomaly;

/// Returns the elements in a queue operation's result.
fn returned_elements(operation: &Operation) -> &[Value] {
    match operation.kind {
        Kind::Drain | Kind::Read => drained_items(&operation.value).unwrap_or_default(),
        Kind::Dequeue if operation.value != Value::Any && !operation.value.is_absent() => {
            std::slice::from_ref(&operation.value)
        }
        _ => &[],
    }
}

impl KeyVerifier<'_> {
    /// Returns whether `calls` show an element that was dequeued but never enqueued, or enqueued but never dequeued.
    pub(super) fn violates_total_queue(&self, anomaly: Anomaly, calls: &[OperationId]) -> bool {
        match anomaly {
            Anomaly::NeverWritten | Anomaly::AbortedRead => {
                calls.first().is_some_and(|id| self.returns_uninserted_element(*id))
            }
            Anomaly::Lost => self.is_definitely_lost(calls.first().copied()),
            _ => false,
        }
    }

    /// Returns whether the result of operation `id` contains an element that no operation can have inserted.
    pub(super) fn returns_uninserted_element(&self, id: OperationId) -> bool {
        let operation = self.history.operation(id);
        let initial_items = self.rules.init.items().unwrap_or_default();
        let inserts = |put: &Operation, item: &Value| {
            matches!(put.kind, Kind::Enqueue | Kind::Add) && put.outcome != Outcome::Fail && put.value == *item
        };
        let is_known = |item: &Value| {
            initial_items.contains(item) || self.ids.iter().any(|other| inserts(self.history.operation(*other), item))
        };
        operation.outcome == Outcome::Ok && !returned_elements(operation).iter().all(is_known)
    }

    /// Returns whether the element of `enqueue` (or, for `None`, an initial element) is lost: it was definitely
    /// enqueued before the last drain began, and dequeued fewer times than enqueued. It is not lost if a drain with an
    /// unknown outcome may have returned it or, outside the `total-queue` model, such dequeues took all missing elements.
    fn is_definitely_lost(&self, enqueue: Option<OperationId>) -> bool {
        let all = || self.ids.iter().map(|id| self.history.operation(*id));
        let count_unknown =
            |kind: Kind| all().filter(|call| call.kind == kind && call.outcome == Outcome::Unknown).count();
        let drains = all().filter(|call| call.kind == Kind::Drain && call.outcome == Outcome::Ok);
        let Some(last_drain_start) = drains.map(|drain| drain.invoke).max() else { return false };
        let mut balance: HashMap<&Value, i64> = HashMap::new();
        let is_certain_enqueue = |call: &&Operation| {
            call.kind == Kind::Enqueue && call.outcome == Outcome::Ok && call.ret < last_drain_start
        };
        let initial_items = self.rules.init.items().unwrap_or_default();
        for item in initial_items.iter().chain(all().filter(is_certain_enqueue).map(|call| &call.value)) {
            *balance.entry(item).or_default() += 1;
        }
        for item in
            all().filter(|call| call.outcome == Outcome::Ok && call.kind != Kind::Read).flat_map(returned_elements)
        {
            *balance.entry(item).or_default() -= 1;
        }
        let missing = |item: &Value| balance.get(item).is_some_and(|count| *count > 0);
        let is_element_missing = match enqueue {
            Some(enqueue) => {
                let enqueue = self.history.operation(enqueue);
                is_certain_enqueue(&enqueue) && missing(&enqueue.value)
            }
            None => initial_items.iter().any(missing),
        };
        let missing_count: i64 = balance.values().filter(|count| **count > 0).sum();
        let excused = if self.model == ModelKind::TotalQueue { 0 } else { count_unknown(Kind::Dequeue) };
        is_element_missing && count_unknown(Kind::Drain) == 0 && missing_count > excused as i64
    }
}
