//! Verifies counterexamples to sequential consistency by trying every order that respects each client's program order.
//!
//! A set of operations is a counterexample for the whole history if it includes every operation that may explain one of
//! its results. Any valid order of the whole history, restricted to the set, would then be a valid order of the set.

use std::collections::{BTreeSet, HashSet};

use super::record::HistoryVerifier;
use super::{DEAD_ENDS_MAX, EXHAUSTIVE_OPERATIONS_MAX, Identity, KeyVerifier, State};
use crate::Value;
use crate::history::{KeyId, Kind, Operation, OperationId, Outcome};
use crate::model::ModelKind;
use crate::model::rules::{Role, role};

impl HistoryVerifier<'_> {
    /// Returns whether `calls`, together with every operation that may explain their results, have no valid order. With
    /// `per_key`, each key is ordered separately. Returns `None` if there are too many operations to try.
    pub(crate) fn has_no_order(&self, calls: &[OperationId], per_key: bool) -> Option<bool> {
        let all: BTreeSet<OperationId> = (0..self.history.len() as OperationId).collect();
        let mut outcome = Some(false);
        // If the search failed on every path, only the whole history may be unorderable, so try that too.
        for subset in [self.closure(calls), all] {
            let keys = if per_key { self.keys.len() as u32 } else { 1 };
            for key in 0..keys {
                let is_selected = |id: &&OperationId| !per_key || self.history.operation(**id).key == KeyId(key);
                let part: Vec<OperationId> = subset
                    .iter()
                    .filter(is_selected)
                    .copied()
                    .filter(|id| !self.verifier_of(*id).is_unconstraining(*id))
                    .collect();
                match self.is_orderable(&part) {
                    Some(false) => return Some(true),
                    Some(true) => {}
                    None => outcome = None,
                }
            }
        }
        outcome
    }

    fn verifier_of(&self, id: OperationId) -> &KeyVerifier<'_> {
        &self.keys[self.history.operation(id).key.0 as usize]
    }

    /// Returns `calls` together with every operation that may explain one of their results.
    fn closure(&self, calls: &[OperationId]) -> BTreeSet<OperationId> {
        let mut all: BTreeSet<OperationId> = calls.iter().copied().collect();
        while all.len() <= EXHAUSTIVE_OPERATIONS_MAX {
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
        match self.verifier_of(id).model {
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
        let is_selected =
            |call: &&Operation| matches!(call.kind, Kind::Add | Kind::Remove) && call.outcome != Outcome::Fail;
        calls.filter(is_selected).map(|call| call.value.clone()).collect()
    }

    /// Tries every order of at most [`EXHAUSTIVE_OPERATIONS_MAX`] operations. Returns `None` if a limit is exceeded.
    fn is_orderable(&self, calls: &[OperationId]) -> Option<bool> {
        if calls.len() > EXHAUSTIVE_OPERATIONS_MAX {
            return None;
        }
        let key = |id: OperationId| self.history.operation(id).key.0 as usize;
        let relevant_elements = |at: usize| match self.keys[at].model {
            ModelKind::Set => self.elements(calls.iter().copied().filter(|id| key(*id) == at)),
            _ => Vec::new(),
        };
        let relevant_elements: Vec<Vec<Value>> = (0..self.keys.len()).map(relevant_elements).collect();
        let restrict = |(verifier, relevant_elements)| {
            let KeyVerifier { history, ids, rules, model, .. }: &KeyVerifier<'_> = verifier;
            KeyVerifier::new(history, ids, rules, *model, Identity::Version).restricted_to(relevant_elements)
        };
        let keys: Vec<KeyVerifier<'_>> =
            self.keys.iter().zip(relevant_elements.iter().map(Vec::as_slice)).map(restrict).collect();
        let bits = |is_selected: &dyn Fn(OperationId) -> bool| -> u64 {
            calls.iter().enumerate().filter(|(_, id)| is_selected(**id)).map(|(at, _)| 1 << at).sum()
        };
        let required = bits(&|id| keys[key(id)].is_required(id));
        let before: Vec<u64> =
            calls.iter().map(|id| required & bits(&|other| self.precedes_in_session(other, *id))).collect();
        let mut dead_ends: HashSet<(u64, Vec<State<'_>>)> = HashSet::new();
        let mut stack = vec![(0u64, keys.iter().map(KeyVerifier::initial).collect::<Vec<_>>())];
        while let Some((done, states)) = stack.pop() {
            if done & required == required {
                return Some(true);
            }
            if dead_ends.len() > DEAD_ENDS_MAX {
                return None;
            }
            if !dead_ends.insert((done, states.clone())) {
                continue;
            }
            for (at, id) in calls.iter().enumerate().filter(|(at, _)| done >> at & 1 == 0 && before[*at] & !done == 0) {
                let mut next = states.clone();
                if keys[key(*id)].apply(&mut next[key(*id)], *id) {
                    stack.push((done | 1 << at, next));
                }
            }
        }
        Some(false)
    }
}
