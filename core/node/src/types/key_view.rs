//! A local view of one chain key that buffers writes, for optimistic read-modify-write cycles such as scripts.
//!
//! Operations are evaluated with the code of the chain head. Their net effect is committed as one write that is
//! conditional on the version that was read, so its size does not depend on their number. A relative TTL stays
//! relative, and the head resolves it.

use super::chain_update::{Condition, Edit};
use super::operation::{Environment, KeyState, Operation, Ttl};
use super::time::{Duration, WallTime};
use super::transaction::{OperationResult, Transaction};
use super::version::{Hlc, Version};
use alloc::vec;
use bytes::Bytes;

/// A key as it was read, with the operations applied since.
#[derive(Clone, Debug)]
pub struct KeyView {
    state: KeyState,
    env: Environment,
    /// The TTL to commit. `None` until an operation has written.
    ttl: Option<Ttl>,
}

impl KeyView {
    /// Creates the view of a key whose read returned `value`, the remaining `ttl` and `version` at `now`.
    pub fn new(
        (value, ttl): (Option<Bytes>, Option<Duration>),
        version: Version,
        now: WallTime,
        value_bytes_max: usize,
    ) -> Self {
        let expires_at = ttl.map(|ttl| Hlc::of_wall_clock(now).expiry_after(ttl));
        Self { state: KeyState { value, expires_at }, env: Environment { version, now, value_bytes_max }, ttl: None }
    }

    /// Returns the time of the read, at which all operations are evaluated.
    pub const fn now(&self) -> WallTime {
        self.env.now
    }

    /// Applies one operation.
    pub fn apply(&mut self, operation: &Operation) -> OperationResult {
        let before = self.state.clone();
        let is_applied = operation.apply(&before, self.env).map(|after| {
            let Some(after) = after else { return false };
            self.ttl = Some(match operation.ttl() {
                _ if after.expires_at.is_none() => Ttl::Clear,
                Ttl::Keep => self.ttl.unwrap_or(Ttl::Keep),
                ttl => ttl,
            });
            self.state = after;
            true
        });
        OperationResult { is_applied, before, after: self.state.clone(), now: self.env.now }
    }

    /// Returns the transaction that commits the buffered writes, if there are any.
    ///
    /// A missing key may be written, deleted and purged in between without a conflict. That is harmless, because the
    /// operations would have had the same results at the time of the commit.
    pub fn into_commit(self) -> Option<Transaction> {
        let then = self.state.value.map_or(Edit::Delete, Edit::Put);
        let write = Operation::Write { when: Condition::Always, then, ttl: self.ttl? };
        Some(Transaction::new(vec![write]).watching(self.env.version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::operation::TtlCondition;
    use crate::types::transaction::Observation;
    use alloc::vec::Vec;
    use proptest::prelude::*;

    const NOW: WallTime = WallTime::from_micros(5_000_000);

    fn operations() -> Vec<Operation> {
        let times = [0, 9_000_000].map(|micros| Ttl::At(WallTime::from_micros(micros)));
        let ttls = [Ttl::Keep, Ttl::Clear, Ttl::After(Duration::from_secs(7))].into_iter().chain(times);
        let with_ttl = |ttl| {
            let edits = [Edit::Put("1".into()), Edit::Add(2), Edit::Delete];
            let writes = edits.map(|then| Operation::Write { when: Condition::Always, then, ttl });
            writes.into_iter().chain([Operation::Expire { when: TtlCondition::default(), ttl }, Operation::Read])
        };
        ttls.flat_map(with_ttl).collect()
    }

    proptest! {
        #[test]
        fn commit_has_the_effect_of_its_operations_unless_the_key_has_changed(
            operations in prop::collection::vec(prop::sample::select(operations()), 0..5),
            start in 0..3,
        ) {
            let read = ((start > 0).then(|| "5".into()), (start > 1).then_some(Duration::from_secs(3)));
            let mut view = KeyView::new(read, Version::ABSENT, NOW, 100);
            let mut observed = Observation { state: view.state.clone(), env: view.env };
            for operation in &operations {
                view.apply(operation);
            }
            let commit = view.into_commit().unwrap_or_default();
            let state_after = |transaction: &Transaction| transaction.written(observed.clone()).map(|it| it.state);
            prop_assert_eq!(state_after(&commit), state_after(&Transaction::new(operations)));
            observed.env.version = "17.n2.i9.4".parse().unwrap();
            prop_assert_eq!(commit.written(observed), None);
        }
    }
}
