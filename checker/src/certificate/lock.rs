//! Closure of a lock counterexample: only whole critical sections may be omitted.
//!
//! A critical section is an acquire and the same client's next release. Removing whole sections from a valid lock
//! history leaves a valid one. The operations of a sequential client are paired in order. For any other client, either
//! all operations are included or none.

use std::collections::{BTreeMap, HashSet};

use super::Key;
use crate::history::{Kind, OperationId, Outcome};
use crate::model::rules::interval;

impl Key<'_> {
    /// Returns the operations that a counterexample containing `inside` must not omit.
    pub(super) fn partners(&self, inside: &HashSet<OperationId>) -> HashSet<OperationId> {
        let mut of_client: BTreeMap<u32, Vec<OperationId>> = BTreeMap::new();
        for id in self.ids.iter().filter(|id| !self.is_nothing(**id)) {
            of_client.entry(self.history.operation(*id).client.0).or_default().push(*id);
        }
        let mut needed = HashSet::new();
        for calls in of_client.values_mut() {
            calls.sort_by_key(|id| (interval(self.history, *id).0, *id));
            let overlaps =
                |pair: &[OperationId]| interval(self.history, pair[1]).0 <= interval(self.history, pair[0]).1;
            let kind = |id: OperationId| self.history.operation(id).kind;
            // The pairing is ambiguous if operations overlap, or if anything follows an acquire with an unknown
            // outcome.
            let unclear = |pair: &[OperationId]| {
                overlaps(pair)
                    || kind(pair[0]) == Kind::Acquire && self.history.operation(pair[0]).outcome == Outcome::Unknown
            };
            if calls.windows(2).any(unclear) {
                // A client with no operation in the counterexample can be omitted entirely.
                let takes_part = calls.iter().any(|id| inside.contains(id));
                needed.extend(calls.iter().copied().filter(|_| takes_part));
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
