//! Closure of a counterexample: the operations that it must include.
//!
//! A set of operations without a valid order is a counterexample for its key only if each of their results must come
//! from an operation in the set. Any valid order of the whole key, restricted to the set, would then be a valid order
//! of the set. So the counterexample must include every operation that one of its results may have observed.
//!
//! A result cannot have observed a write that began after the result returned, nor a write that was definitely
//! overwritten: a second write began after the first ended, and ended before the observer was invoked. That second
//! write must itself be in the counterexample. So must one write of each observed value, to make the explanation
//! complete.
//!
//! For cumulative models (texts, sets, counters, queues) every change is visible to every later result, unless a write
//! of the whole text lies between them.

use std::collections::{HashMap, HashSet};

use super::Key;
use crate::Value;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::{Role, interval, role};

/// Time bounds on the operations that the results of a counterexample may have observed.
struct Times {
    /// The writes that overwrite earlier values, sorted by end time. Each entry holds the write's end, and the latest
    /// start among it and the writes that ended before it.
    hiding: Vec<(Time, Time)>,
    /// The latest return of a definite result. An operation that starts later explains nothing.
    last: Time,
}

impl Times {
    fn of(key: &Key<'_>, conflict: &[OperationId]) -> Self {
        // A write with an unknown outcome has no end, so it never definitely overwrites another.
        let hides = |id: &&OperationId| matches!(role(key.history, **id, key.rules), Role::Write(_) | Role::Swap(..));
        let times = |id: &OperationId| interval(key.history, *id);
        let mut hiding: Vec<_> = conflict.iter().filter(hides).map(times).map(|(start, end)| (end, start)).collect();
        hiding.sort_unstable();
        let mut latest = Time::MIN;
        for (_, start) in &mut hiding {
            latest = latest.max(*start);
            *start = latest;
        }
        let answers = conflict.iter().filter(|id| key.answers(**id));
        let last = answers.map(|id| interval(key.history, *id).1).max().unwrap_or(Time::MIN);
        Times { hiding, last }
    }

    /// Returns the time such that any write that ended before it is definitely overwritten for an operation invoked at
    /// `start`.
    fn since(&self, start: Time) -> Time {
        let over = self.hiding.partition_point(|(end, _)| *end < start);
        over.checked_sub(1).map_or(Time::MIN, |last| self.hiding[last].1)
    }
}

/// Results that may have observed the same operations, sorted by end time. Each entry holds the result's end, and the
/// earliest time that is visible to it or to a result that ended later.
#[derive(Default)]
struct Answers(Vec<(Time, Time)>);

impl Answers {
    fn push(&mut self, key: &Key<'_>, id: OperationId, times: &Times) {
        let (start, end) = interval(key.history, id);
        self.0.push((end.min(times.last), times.since(start)));
    }

    fn settle(&mut self) {
        self.0.sort_unstable();
        let mut earliest = Time::MAX;
        for (_, since) in self.0.iter_mut().rev() {
            earliest = earliest.min(*since);
            *since = earliest;
        }
    }

    /// Returns whether one of the results may have observed operation `id`.
    fn may_have_seen(&self, key: &Key<'_>, id: OperationId) -> bool {
        let (start, end) = interval(key.history, id);
        let asked = self.0.partition_point(|(over, _)| *over < start);
        self.0.get(asked).is_some_and(|(_, since)| end >= *since)
    }
}

impl Key<'_> {
    /// Returns `conflict` with all missing operations added. For example, if a value was observed before any write of
    /// it began, one such write is added.
    pub(crate) fn closed(&self, conflict: Vec<OperationId>) -> Vec<OperationId> {
        let (mut added, mut all) = (Vec::new(), conflict.clone());
        while let Some(missing) = self.missing_from(&all) {
            added.push(missing);
            all.push(missing);
        }
        [added, conflict].concat()
    }

    /// Returns an operation outside `conflict` that could explain one of its results.
    pub(crate) fn missing_from(&self, conflict: &[OperationId]) -> Option<OperationId> {
        let inside: HashSet<OperationId> = conflict.iter().copied().collect();
        let of_elements = |id: &OperationId| self.about.is_empty() || self.touches(*id, &inside);
        let outside = self.ids.iter().copied().filter(|id| !inside.contains(id) && !self.is_nothing(*id));
        let mut outside = outside.filter(of_elements);
        if matches!(self.model, ModelKind::Mutex | ModelKind::FencedLock) {
            let needed = self.partners(&inside);
            return outside.find(|id| needed.contains(id));
        }
        let times = Times::of(self, conflict);
        if !matches!(self.model, ModelKind::Auto | ModelKind::Register) {
            let mut answers = Answers::default();
            conflict.iter().filter(|id| self.answers(**id)).for_each(|id| answers.push(self, *id, &times));
            answers.settle();
            return outside.find(|id| self.changes(*id) && answers.may_have_seen(self, *id));
        }
        let mut by_value: HashMap<&Value, Answers> = HashMap::new();
        let (mut shown, mut wanted) = (HashSet::from([&self.rules.init]), HashSet::new());
        let mut choosy = Vec::new();
        for id in conflict {
            let role = role(self.history, *id, self.rules);
            if let Role::Write(value) | Role::Swap(_, value) = role {
                shown.insert(value);
            }
            match role {
                Role::Nothing | Role::Write(_) => {}
                Role::Observe(_) | Role::Differ(_) if self.history.operation(*id).version().is_some() => {
                    choosy.push(*id);
                }
                Role::Swap(value, _) | Role::Observe(value) => {
                    wanted.extend(self.is_required(*id).then_some(value));
                    by_value.entry(value).or_default().push(self, *id, &times);
                }
                Role::Differ(_) => choosy.push(*id),
            }
        }
        by_value.values_mut().for_each(Answers::settle);
        outside.find(|id| match role(self.history, *id, self.rules) {
            Role::Write(value) | Role::Swap(_, value) => {
                wanted.contains(value) && !shown.contains(value)
                    || by_value.get(value).is_some_and(|answers| answers.may_have_seen(self, *id))
                    || choosy.iter().any(|observer| self.could_observe(*observer, *id, value, &times))
            }
            Role::Nothing | Role::Observe(_) | Role::Differ(_) => false,
        })
    }

    /// Returns whether the operation may change an element that the counterexample is restricted to.
    fn touches(&self, id: OperationId, inside: &HashSet<OperationId>) -> bool {
        let operation = self.history.operation(id);
        if operation.kind != Kind::Dequeue || operation.outcome != Outcome::Unknown {
            return self.about.contains(&operation.value);
        }
        // The dequeued element is unknown. It cannot be a relevant element if each of those has a known dequeue.
        let of_these = |id: &&OperationId| self.about.contains(&self.history.operation(**id).value);
        let count = |kind: Kind, ids: &mut dyn Iterator<Item = &OperationId>| {
            ids.filter(of_these).filter(|id| self.history.operation(**id).kind == kind).count()
        };
        let at_first = self.rules.init.items().is_some_and(|items| !items.is_empty());
        at_first || count(Kind::Enqueue, &mut inside.iter()) > count(Kind::Dequeue, &mut inside.iter())
    }

    fn could_observe(&self, observer: OperationId, writer: OperationId, value: &Value, times: &Times) -> bool {
        let same = match role(self.history, observer, self.rules) {
            Role::Observe(seen) => seen == value,
            // The observer only reports a value that it did not see, so it may have observed any visible write.
            _ => {
                let mut answer = Answers::default();
                answer.push(self, observer, times);
                answer.may_have_seen(self, writer)
            }
        };
        same && self.may_see(observer, writer)
    }

    /// Returns whether the operation definitely took effect and observed the state.
    fn answers(&self, id: OperationId) -> bool {
        self.is_required(id) && self.history.operation(id).kind.observes()
    }

    /// Returns whether the operation may have changed the state of a cumulative model.
    fn changes(&self, id: OperationId) -> bool {
        let operation = self.history.operation(id);
        let found_nothing = operation.kind == Kind::Dequeue && operation.end() != NEVER && operation.value.is_absent();
        operation.kind != Kind::Read && operation.outcome != Outcome::Fail && !found_nothing
    }
}
