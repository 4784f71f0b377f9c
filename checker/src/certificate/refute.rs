//! Counterexamples of sets and queues that need no trying.
//!
//! *Too little was put in*: an answer shows an element that nobody put in, or more dequeues took it than put it in.
//! Whatever else happened, that has no order.
//!
//! *Never empty*: at each moment of an empty answer some element was surely inside. The elements that show it may be many,
//! too many to try every order; but each must only reach past where the one before it ended, so they are walked along once.

use std::collections::HashMap;

use super::Key;
use crate::Value;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::model::rules::interval;

impl Key<'_> {
    /// Do these answers show an element more often than it was put in?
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

    /// Was one of these elements surely inside at each moment of the empty answer?
    pub(super) fn covers(&self, empty: OperationId) -> bool {
        // When each element was in at the latest, and when it was gone at the earliest.
        let mut inside: HashMap<&Value, (Time, Time)> = HashMap::new();
        let mut untold = false;
        // Where something was there at first, an element may have been there beside its equal.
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
                    // Put in twice, it tells nothing.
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
