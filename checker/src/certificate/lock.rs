//! Which calls a counterexample of a lock may leave out: whole sections.
//!
//! A lock without some of its sections, each an acquire and the release of the same client that follows it, is a lock.
//! Where a client calls one after the other, its calls are paired in their order; of other clients all calls matter, or
//! none.

use std::collections::{BTreeMap, HashSet};

use super::Key;
use crate::history::{Kind, OperationId, Outcome};
use crate::model::rules::interval;

impl Key<'_> {
    /// The calls outside that may not be left out.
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
            // An acquire that may not have happened is followed by nothing, or its pair is unclear.
            let unclear = |pair: &[OperationId]| {
                overlaps(pair)
                    || kind(pair[0]) == Kind::Acquire && self.history.operation(pair[0]).outcome == Outcome::Unknown
            };
            if calls.windows(2).any(unclear) {
                // Without any of its calls a client has no part in the lock.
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
