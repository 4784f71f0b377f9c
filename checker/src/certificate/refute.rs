//! Verifies set and queue counterexamples that need no exhaustive search.
//!
//! *Too few insertions*: a result contains an element that was never inserted, or an element was dequeued more often
//! than it was enqueued. No order can explain that, whatever else happened.
//!
//! *Never empty*: throughout a dequeue that returned empty, some element was definitely in the queue. There may be too
//! many such elements to try every order, but their intervals only need to cover that of the dequeue, which one pass
//! can check.

use std::collections::HashMap;

use super::Key;
use crate::Value;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::model::rules::interval;

impl Key<'_> {
    /// Returns whether `observers` return an element more often than it was inserted.
    pub(super) fn shows_too_much(&self, answers: &[OperationId]) -> bool {
        let [element] = self.about.iter().copied().collect::<Vec<_>>()[..] else { return false };
        let is_of = |id: &OperationId, kinds: &[Kind]| {
            let operation = self.history.operation(*id);
            operation.value == *element && kinds.contains(&operation.kind) && operation.outcome != Outcome::Fail
        };
        let at_first = self.rules.init.items().unwrap_or_default();
        let put = self.ids.iter().filter(|id| is_of(id, &[Kind::Add, Kind::Enqueue])).count()
            + at_first.iter().filter(|item| *item == element).count();
        let is_shown = |id: &&OperationId| {
            let operation = self.history.operation(**id);
            let in_read =
                operation.kind == Kind::Read && operation.value.items().is_some_and(|all| all.contains(element));
            operation.outcome == Outcome::Ok && (is_of(id, &[Kind::Dequeue]) || in_read && put == 0)
        };
        answers.iter().filter(is_shown).count() > put
    }

    /// Returns whether one of the relevant elements was definitely in the queue at every moment of the dequeue `empty`.
    pub(super) fn covers(&self, empty: OperationId) -> bool {
        // For each element, the latest time by which it was enqueued and the earliest time at which it may have been
        // dequeued.
        let mut inside: HashMap<&Value, (Time, Time)> = HashMap::new();
        let mut untold = false;
        // With a non-empty initial value, an element may have been in the queue twice.
        if self.rules.init.items().is_some_and(|items| !items.is_empty()) {
            return false;
        }
        for id in self.ids {
            let operation = self.history.operation(*id);
            let (start, end) = interval(self.history, *id);
            match (operation.kind, operation.outcome) {
                (_, Outcome::Fail) | (Kind::Read, _) => {}
                (Kind::Enqueue, _) if self.about.contains(&operation.value) => {
                    let way = inside.entry(&operation.value).or_insert((Time::MIN, NEVER));
                    // An element that was enqueued twice proves nothing.
                    way.0 = if way.0 == Time::MIN { end } else { NEVER };
                }
                (Kind::Dequeue, Outcome::Unknown) => untold = true,
                (Kind::Dequeue, _) if self.about.contains(&operation.value) => {
                    let way = inside.entry(&operation.value).or_insert((Time::MIN, NEVER));
                    way.0 = way.0.min(end);
                    way.1 = start.min(way.1);
                }
                _ => {}
            }
        }
        let mut inside: Vec<(Time, Time)> = inside.into_values().filter(|(from, _)| *from != Time::MIN).collect();
        inside.retain(|(_, until)| *until != NEVER || !untold);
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
        let answer = self.history.operation(empty);
        let is_empty = answer.kind == Kind::Dequeue && answer.outcome == Outcome::Ok && answer.value.is_absent();
        is_empty && covered > end
    }
}
