//! Verifies counterexamples to sequential consistency by trying every order that respects each client's program order.
//!
//! A set of operations is a counterexample for the whole history if it includes every operation that may explain one of
//! its results. Any valid order of the whole history, restricted to the set, would then be a valid order of the set.

use std::collections::{BTreeSet, HashSet};

use super::record::Record;
use super::{DEAD_ENDS_MAX, Identity, Key, State, TRIED_MAX};
use crate::Value;
use crate::history::{KeyId, Kind, Operation, OperationId, Outcome};
use crate::model::ModelKind;
use crate::model::rules::{Role, role};

impl Record<'_> {
    /// Returns whether `calls`, together with every operation that may explain their results, have no valid order. With
    /// `per_key`, each key is ordered separately. Returns `None` if there are too many operations to try.
    pub(crate) fn has_no_order(&self, calls: &[OperationId], per_key: bool) -> Option<bool> {
        let all: BTreeSet<OperationId> = (0..self.history.len() as OperationId).collect();
        let mut tried = Some(false);
        // If the search failed on every path, only the whole history may be unorderable, so try that too.
        for some in [self.closed(calls), all] {
            let keys = if per_key { self.keys.len() as u32 } else { 1 };
            for key in 0..keys {
                let is_meant = |id: &&OperationId| !per_key || self.history.operation(**id).key == KeyId(key);
                let part: Vec<OperationId> =
                    some.iter().filter(is_meant).copied().filter(|id| !self.key_of(*id).is_nothing(*id)).collect();
                match self.is_orderable(&part) {
                    Some(false) => return Some(true),
                    Some(true) => {}
                    None => tried = None,
                }
            }
        }
        tried
    }

    fn key_of(&self, id: OperationId) -> &Key<'_> {
        &self.keys[self.history.operation(id).key.0 as usize]
    }

    /// Returns `calls` together with every operation that may explain one of their results.
    fn closed(&self, calls: &[OperationId]) -> BTreeSet<OperationId> {
        let mut all: BTreeSet<OperationId> = calls.iter().copied().collect();
        while all.len() <= TRIED_MAX {
            let is_missing = |id: &OperationId| !all.contains(id) && self.is_write(*id) && self.may_explain(*id, &all);
            let missing: Vec<OperationId> = (0..self.history.len() as OperationId).filter(is_missing).collect();
            if missing.is_empty() {
                break;
            }
            all.extend(missing);
        }
        all
    }

    /// Returns whether operation `id` may explain a result in `inside`. A register read observes one write, a set is
    /// one object per element, and all other models are cumulative.
    fn may_explain(&self, id: OperationId, inside: &BTreeSet<OperationId>) -> bool {
        let call = self.history.operation(id);
        let of_key = || inside.iter().copied().filter(|other| self.history.operation(*other).key == call.key);
        match self.key_of(id).model {
            ModelKind::Register => of_key().any(|other| match role(self.history, other, self.rules) {
                Role::Observe(value) | Role::Swap(value, _) => *value == call.value,
                Role::Differ(_) => true,
                Role::Nothing | Role::Write(_) => false,
            }),
            ModelKind::Set => {
                let elements = self.elements(of_key());
                of_key().next().is_some() && (elements.is_empty() || elements.contains(&call.value))
            }
            _ => of_key().next().is_some(),
        }
    }

    /// Returns the set elements that `calls` add or remove.
    fn elements(&self, calls: impl Iterator<Item = OperationId>) -> Vec<Value> {
        let calls = calls.map(|id| self.history.operation(id));
        let is_meant =
            |call: &&Operation| matches!(call.kind, Kind::Add | Kind::Remove) && call.outcome != Outcome::Fail;
        calls.filter(is_meant).map(|call| call.value.clone()).collect()
    }

    /// Tries every order of at most [`TRIED_MAX`] operations. Returns `None` if a limit is exceeded.
    fn is_orderable(&self, calls: &[OperationId]) -> Option<bool> {
        if calls.len() > TRIED_MAX {
            return None;
        }
        let key = |id: OperationId| self.history.operation(id).key.0 as usize;
        let about = |at: usize| match self.keys[at].model {
            ModelKind::Set => self.elements(calls.iter().copied().filter(|id| key(*id) == at)),
            _ => Vec::new(),
        };
        let about: Vec<Vec<Value>> = (0..self.keys.len()).map(about).collect();
        let with_eye_on = |(known, about)| {
            let Key { history, ids, rules, model, .. }: &Key<'_> = known;
            Key::new(history, ids, rules, *model, Identity::Version).about(about)
        };
        let keys: Vec<Key<'_>> = self.keys.iter().zip(about.iter().map(Vec::as_slice)).map(with_eye_on).collect();
        let bits = |is_meant: &dyn Fn(OperationId) -> bool| -> u64 {
            calls.iter().enumerate().filter(|(_, id)| is_meant(**id)).map(|(at, _)| 1 << at).sum()
        };
        let required = bits(&|id| keys[key(id)].is_required(id));
        let before: Vec<u64> = calls.iter().map(|id| required & bits(&|other| self.is_earlier(other, *id))).collect();
        let mut dead: HashSet<(u64, Vec<State<'_>>)> = HashSet::new();
        let mut stack = vec![(0u64, keys.iter().map(Key::initial).collect::<Vec<_>>())];
        while let Some((done, held)) = stack.pop() {
            if done & required == required {
                return Some(true);
            }
            if dead.len() > DEAD_ENDS_MAX {
                return None;
            }
            if !dead.insert((done, held.clone())) {
                continue;
            }
            for (at, id) in calls.iter().enumerate().filter(|(at, _)| done >> at & 1 == 0 && before[*at] & !done == 0) {
                let mut next = held.clone();
                if keys[key(*id)].apply(&mut next[key(*id)], *id) {
                    stack.push((done | 1 << at, next));
                }
            }
        }
        Some(false)
    }
}
