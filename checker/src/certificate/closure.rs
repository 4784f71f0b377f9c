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

use super::KeyVerifier;
use crate::Value;
use crate::history::{Kind, NEVER, OperationId, Outcome, Time};
use crate::model::ModelKind;
use crate::model::rules::{Role, interval, role};

/// Time bounds on the operations that the results of a counterexample may have observed.
struct VisibilityBounds {
    /// The writes that overwrite earlier values, sorted by end time. Each entry holds the write's end, and the latest
    /// start among it and the writes that ended before it.
    overwrites: Vec<(Time, Time)>,
    /// The latest return of a definite result. An operation that starts later explains nothing.
    last_return: Time,
}

impl VisibilityBounds {
    fn of(key: &KeyVerifier<'_>, conflict: &[OperationId]) -> Self {
        // A write with an unknown outcome has no end, so it never definitely overwrites another.
        let is_overwrite =
            |id: &&OperationId| matches!(role(key.history, **id, key.rules), Role::Write(_) | Role::Swap(..));
        let times = |id: &OperationId| interval(key.history, *id);
        let mut overwrites: Vec<_> =
            conflict.iter().filter(is_overwrite).map(times).map(|(start, end)| (end, start)).collect();
        overwrites.sort_unstable();
        let mut latest = Time::MIN;
        for (_, start) in &mut overwrites {
            latest = latest.max(*start);
            *start = latest;
        }
        let observers = conflict.iter().filter(|id| key.is_definite_observation(**id));
        let last = observers.map(|id| interval(key.history, *id).1).max().unwrap_or(Time::MIN);
        VisibilityBounds { overwrites, last_return: last }
    }

    /// Returns the time such that any write that ended before it is definitely overwritten for an operation invoked at
    /// `start`.
    fn visible_since(&self, start: Time) -> Time {
        let ended_count = self.overwrites.partition_point(|(end, _)| *end < start);
        ended_count.checked_sub(1).map_or(Time::MIN, |last| self.overwrites[last].1)
    }
}

/// Results that may have observed the same operations, sorted by end time. Each entry holds the result's end, and the
/// earliest time that is visible to it or to a result that ended later.
#[derive(Default)]
struct Observations(Vec<(Time, Time)>);

impl Observations {
    fn push(&mut self, key: &KeyVerifier<'_>, id: OperationId, bounds: &VisibilityBounds) {
        let (start, end) = interval(key.history, id);
        self.0.push((end.min(bounds.last_return), bounds.visible_since(start)));
    }

    fn finalize(&mut self) {
        self.0.sort_unstable();
        let mut earliest = Time::MAX;
        for (_, since) in self.0.iter_mut().rev() {
            earliest = earliest.min(*since);
            *since = earliest;
        }
    }

    /// Returns whether one of the results may have observed operation `id`.
    fn may_have_observed(&self, key: &KeyVerifier<'_>, id: OperationId) -> bool {
        let (start, end) = interval(key.history, id);
        let first_candidate = self.0.partition_point(|(observer_end, _)| *observer_end < start);
        self.0.get(first_candidate).is_some_and(|(_, since)| end >= *since)
    }
}

impl KeyVerifier<'_> {
    /// Returns `conflict` with all missing operations added. For example, if a value was observed before any write of
    /// it began, one such write is added.
    pub(crate) fn close_conflict(&self, conflict: Vec<OperationId>) -> Vec<OperationId> {
        let (mut added, mut all) = (Vec::new(), conflict.clone());
        while let Some(missing) = self.find_missing_operation(&all) {
            added.push(missing);
            all.push(missing);
        }
        [added, conflict].concat()
    }

    /// Returns an operation outside `conflict` that could explain one of its results.
    pub(crate) fn find_missing_operation(&self, conflict: &[OperationId]) -> Option<OperationId> {
        let inside: HashSet<OperationId> = conflict.iter().copied().collect();
        let is_relevant =
            |id: &OperationId| self.restricted_to.is_empty() || self.may_change_relevant_element(*id, &inside);
        let outside = self.ids.iter().copied().filter(|id| !inside.contains(id) && !self.is_unconstraining(*id));
        let mut outside = outside.filter(is_relevant);
        if matches!(self.model, ModelKind::Mutex | ModelKind::FencedLock) {
            let needed = self.required_lock_operations(&inside);
            return outside.find(|id| needed.contains(id));
        }
        let bounds = VisibilityBounds::of(self, conflict);
        if !matches!(self.model, ModelKind::Auto | ModelKind::Register) {
            let mut observations = Observations::default();
            conflict
                .iter()
                .filter(|id| self.is_definite_observation(**id))
                .for_each(|id| observations.push(self, *id, &bounds));
            observations.finalize();
            return outside.find(|id| self.may_change_state(*id) && observations.may_have_observed(self, *id));
        }
        let mut by_value: HashMap<&Value, Observations> = HashMap::new();
        let (mut written, mut observed) = (HashSet::from([&self.rules.init]), HashSet::new());
        let mut individually_checked = Vec::new();
        for id in conflict {
            let role = role(self.history, *id, self.rules);
            if let Role::Write(value) | Role::Swap(_, value) = role {
                written.insert(value);
            }
            match role {
                Role::Nothing | Role::Write(_) => {}
                Role::Observe(_) | Role::Differ(_) if self.history.operation(*id).version().is_some() => {
                    individually_checked.push(*id);
                }
                Role::Swap(value, _) | Role::Observe(value) => {
                    observed.extend(self.is_required(*id).then_some(value));
                    by_value.entry(value).or_default().push(self, *id, &bounds);
                }
                Role::Differ(_) => individually_checked.push(*id),
            }
        }
        by_value.values_mut().for_each(Observations::finalize);
        outside.find(|id| match role(self.history, *id, self.rules) {
            Role::Write(value) | Role::Swap(_, value) => {
                observed.contains(value) && !written.contains(value)
                    || by_value.get(value).is_some_and(|observations| observations.may_have_observed(self, *id))
                    || individually_checked.iter().any(|observer| self.could_observe(*observer, *id, value, &bounds))
            }
            Role::Nothing | Role::Observe(_) | Role::Differ(_) => false,
        })
    }

    /// Returns whether the operation may change an element that the counterexample is restricted to.
    fn may_change_relevant_element(&self, id: OperationId, inside: &HashSet<OperationId>) -> bool {
        let operation = self.history.operation(id);
        if operation.kind != Kind::Dequeue || operation.outcome != Outcome::Unknown {
            return self.restricted_to.contains(&operation.value);
        }
        // The dequeued element is unknown. It cannot be a relevant element if each of those has a known dequeue.
        let is_relevant = |id: &&OperationId| self.restricted_to.contains(&self.history.operation(**id).value);
        let count = |kind: Kind, ids: &mut dyn Iterator<Item = &OperationId>| {
            ids.filter(is_relevant).filter(|id| self.history.operation(**id).kind == kind).count()
        };
        let has_initial_items = self.rules.init.items().is_some_and(|items| !items.is_empty());
        has_initial_items || count(Kind::Enqueue, &mut inside.iter()) > count(Kind::Dequeue, &mut inside.iter())
    }

    fn could_observe(
        &self,
        observer: OperationId,
        writer: OperationId,
        value: &Value,
        bounds: &VisibilityBounds,
    ) -> bool {
        let same = match role(self.history, observer, self.rules) {
            Role::Observe(seen) => seen == value,
            // The observer only reports a value that it did not see, so it may have observed any visible write.
            _ => {
                let mut observation = Observations::default();
                observation.push(self, observer, bounds);
                observation.may_have_observed(self, writer)
            }
        };
        same && self.may_observe_version(observer, writer)
    }

    /// Returns whether the operation definitely took effect and observed the state.
    fn is_definite_observation(&self, id: OperationId) -> bool {
        self.is_required(id) && self.history.operation(id).kind.observes_state()
    }

    /// Returns whether the operation may have changed the state of a cumulative model.
    fn may_change_state(&self, id: OperationId) -> bool {
        let operation = self.history.operation(id);
        let found_nothing = operation.kind == Kind::Dequeue && operation.end() != NEVER && operation.value.is_absent();
        operation.kind != Kind::Read && operation.outcome != Outcome::Fail && !found_nothing
    }
}
