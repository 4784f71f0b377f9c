//! A local view of one chain key that buffers writes, for optimistic read-modify-write cycles such as scripts.
//!
//! Operations are evaluated with the code of the chain head. Their net effect is committed as one write that is
//! conditional on the version that was read, so its size does not depend on their number. A relative TTL stays
//! relative, and the head resolves it, so that it cannot end early if this node's clock is behind the head's. The
//! exception is one that was computed from the key's remaining TTL; see [`KeyView::resolve_derived_ttl`].

use super::chain_update::{Condition, Edit};
use super::operation::{Environment, KeyState, Operation, Ttl};
use super::time::{Duration, WallTime};
use super::transaction::{OperationResult, Transaction};
use super::version::{Hlc, Version};
use alloc::vec;
use bytes::Bytes;

/// The unit in which clients see a remaining TTL. They see it rounded up.
const TTL_UNIT_MICROS: u64 = 1_000;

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

    /// Turns a relative TTL into an expiry time if it was computed from the remaining TTL. Counted from the commit, such
    /// a TTL would move the expiry by the time since the read, again with every update of the key.
    ///
    /// `before` is this view before the operations, and `repeat` must compute and apply them again on its argument.
    /// That is `before` as if it had been read a millisecond earlier: a TTL is derived if it still ends at the same time.
    pub fn resolve_derived_ttl(&mut self, before: &Self, repeat: impl FnOnce(Self) -> Option<Self>) {
        let is_relative = |view: &Self| matches!(view.ttl, Some(Ttl::After(_)));
        let (Some(old), Some(new)) = (before.state.expires_at, self.state.expires_at) else { return };
        if is_relative(before) || !is_relative(self) {
            return;
        }

        let mut earlier = before.clone();
        earlier.env.now = WallTime::from_micros(self.env.now.as_micros().saturating_sub(TTL_UNIT_MICROS));
        if repeat(earlier).is_none_or(|repeated| repeated.state.expires_at != Some(new)) {
            return;
        }

        let remaining = old.ttl_at(Hlc::of_wall_clock(self.env.now)).as_micros();
        let rounding = (TTL_UNIT_MICROS - remaining % TTL_UNIT_MICROS) % TTL_UNIT_MICROS;
        let time = WallTime::from_micros(new.expiry_time().as_micros().saturating_sub(rounding));
        let expires_at = Hlc::of_expiry_time(time);
        self.state.expires_at = Some(expires_at);
        self.ttl = Some(if expires_at == old { before.ttl.unwrap_or(Ttl::Keep) } else { Ttl::At(time) });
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

    /// Returns the TTL that is committed if a key that expires in 2,999.3 ms gets `millis_of` its remaining milliseconds.
    fn committed_ttl(millis_of: fn(u64) -> u64) -> Ttl {
        let set = |mut view: KeyView| {
            let remaining = view.state.expires_at.unwrap().ttl_at(Hlc::of_wall_clock(view.now()));
            let ttl = Ttl::After(Duration::from_millis(millis_of(remaining.as_micros().div_ceil(1_000))));
            view.apply(&Operation::Write { when: Condition::Always, then: Edit::Put("2".into()), ttl });
            view
        };
        let before = KeyView::new((Some("1".into()), Some(Duration::from_micros(2_999_300))), Version::ABSENT, NOW, 9);
        let mut view = set(before.clone());
        view.resolve_derived_ttl(&before, |earlier| Some(set(earlier)));
        view.into_commit().unwrap().operations()[0].ttl()
    }

    #[test]
    fn only_a_derived_ttl_counts_from_the_old_expiry_time() {
        assert_eq!(committed_ttl(|remaining| remaining), Ttl::Keep);
        assert_eq!(committed_ttl(|remaining| remaining + 500), Ttl::At(WallTime::from_micros(8_499_300)));
        assert_eq!(committed_ttl(|remaining| remaining - 1), Ttl::At(WallTime::from_micros(7_998_300)));
        assert_eq!(committed_ttl(|_| 3_000), Ttl::After(Duration::from_secs(3)));
        assert_eq!(committed_ttl(|remaining| remaining.min(7)), Ttl::After(Duration::from_millis(7)));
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
