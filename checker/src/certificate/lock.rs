//! Closure of a lock counterexample: only whole critical sections may be omitted.
//!
//! A critical section is an acquire and the same client's next release. Removing whole sections from a valid lock
//! history leaves a valid one. The operations of a sequential client are paired in order. For any other client, either
//! all operations are included or none.

use std::collections::{BTreeMap, HashSet};

use super::KeyVerifier;
use crate::history::{Kind, OperationId, Outcome};
use crate::model::rules::interval;

impl KeyVerifier<'_> {
    /// Returns the operations that a counterexample containing `inside` must not omit.
    pub(super) fn required_lock_operations(&self, inside: &HashSet<OperationId>) -> HashSet<OperationId> {
        let mut by_client: BTreeMap<u32, Vec<OperationId>> = BTreeMap::new();
        for id in self.ids.iter().filter(|id| !self.is_unconstraining(**id)) {
            by_client.entry(self.history.operation(*id).client.0).or_default().push(*id);
        }
        let mut needed = HashSet::new();
        for calls in by_client.values_mut() {
            calls.sort_by_key(|id| (interval(self.history, *id).0, *id));
            let overlaps =
                |pair: &[OperationId]| interval(self.history, pair[1]).0 <= interval(self.history, pair[0]).1;
            let kind = |id: OperationId| self.history.operation(id).kind;
            // The pairing is ambiguous if operations overlap, or if anything follows an acquire with an unknown
            // outcome.
            let is_ambiguous = |pair: &[OperationId]| {
                overlaps(pair)
                    || kind(pair[0]) == Kind::Acquire && self.history.operation(pair[0]).outcome == Outcome::Unknown
            };
            if calls.windows(2).any(is_ambiguous) {
                // A client with no operation in the counterexample can be omitted entirely.
                let is_involved = calls.iter().any(|id| inside.contains(id));
                needed.extend(calls.iter().copied().filter(|_| is_involved));
                continue;
            }
            let is_section = |pair: &&[OperationId]| kind(pair[0]) == Kind::Acquire && kind(pair[1]) == Kind::Release;
            for pair in calls.windows(2).filter(is_section) {
                if pair.iter().any(|id| inside.contains(id)) {
                    needed.extend(pair.iter().copied());
                }
            }
        }
        needed
    }
}
