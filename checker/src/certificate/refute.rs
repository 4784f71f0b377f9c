//! Verifies set and queue counterexamples that need no exhaustive search.
//!
//! *Too few insertions*: a result contains an element that was never inserted, or an element was dequeued more often
//! than it was enqueued. No order can explain that, whatever else happened.
//!
//! *Never empty*: throughout a dequeue that returned empty, some element was definitely in the queue. There may be too
//! many such elements to try every order, but their intervals only need to cover that of the dequeue, which one pass
//! can check.

use std::collections::HashMap;

use super::KeyVerifier;
use crate::Value;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::model::rules::interval;

impl KeyVerifier<'_> {
    /// Returns whether `observers` return an element more often than it was inserted.
    pub(super) fn returns_more_than_inserted(&self, observers: &[OperationId]) -> bool {
        let [element] = self.restricted_to.iter().copied().collect::<Vec<_>>()[..] else { return false };
        let is_on_element = |id: &OperationId, kinds: &[Kind]| {
            let operation = self.history.operation(*id);
            operation.value == *element && kinds.contains(&operation.kind) && operation.outcome != Outcome::Fail
        };
        let initial_items = self.rules.init.items().unwrap_or_default();
        let insertions = self.ids.iter().filter(|id| is_on_element(id, &[Kind::Add, Kind::Enqueue])).count()
            + initial_items.iter().filter(|item| *item == element).count();
        let returns_element = |id: &&OperationId| {
            let operation = self.history.operation(**id);
            let in_read =
                operation.kind == Kind::Read && operation.value.items().is_some_and(|all| all.contains(element));
            operation.outcome == Outcome::Ok && (is_on_element(id, &[Kind::Dequeue]) || in_read && insertions == 0)
        };
        observers.iter().filter(returns_element).count() > insertions
    }

    /// Returns whether one of the relevant elements was definitely in the queue at every moment of the dequeue `empty`.
    pub(super) fn is_never_empty_during(&self, empty: OperationId) -> bool {
        // For each element, the latest time by which it was enqueued and the earliest time at which it may have been
        // dequeued.
        let mut inside: HashMap<&Value, (Time, Time)> = HashMap::new();
        let mut has_unknown_dequeue = false;
        // With a non-empty initial value, an element may have been in the queue twice.
        if self.rules.init.items().is_some_and(|items| !items.is_empty()) {
            return false;
        }
        for id in self.ids {
            let operation = self.history.operation(*id);
            let (start, end) = interval(self.history, *id);
            match (operation.kind, operation.outcome) {
                (_, Outcome::Fail) | (Kind::Read, _) => {}
                (Kind::Enqueue, _) if self.restricted_to.contains(&operation.value) => {
                    let presence = inside.entry(&operation.value).or_insert((Time::MIN, NEVER));
                    // An element that was enqueued twice proves nothing.
                    presence.0 = if presence.0 == Time::MIN { end } else { NEVER };
                }
                (Kind::Dequeue, Outcome::Unknown) => has_unknown_dequeue = true,
                (Kind::Dequeue, _) if self.restricted_to.contains(&operation.value) => {
                    let presence = inside.entry(&operation.value).or_insert((Time::MIN, NEVER));
                    presence.0 = presence.0.min(end);
                    presence.1 = start.min(presence.1);
                }
                _ => {}
            }
        }
        let mut inside: Vec<(Time, Time)> = inside.into_values().filter(|(from, _)| *from != Time::MIN).collect();
        inside.retain(|(_, until)| *until != NEVER || !has_unknown_dequeue);
        inside.sort_unstable();
        let (start, end) = interval(self.history, empty);
        let mut covered = start;
        for (from, until) in inside {
            if from < covered && until >= covered {
                covered = covered.max(until);
            }
        }
        if self.ids.iter().any(|id| self.history.operation(*id).kind == Kind::Drain) {
            return false;
        }
        let dequeue = self.history.operation(empty);
        let is_empty = dequeue.kind == Kind::Dequeue && dequeue.outcome == Outcome::Ok && dequeue.value.is_absent();
        is_empty && covered > end
    }
}
