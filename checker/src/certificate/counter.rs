//! What a counter can show: limits that one read, or two, must keep.
//!
//! A counterexample of a counter names reads only, since every add of the key plays its part: the limits are counted here
//! again, over the whole key.

use super::Key;
use crate::Value;
use crate::history::{History, Kind, NEVER, OperationId, Outcome};
use crate::model::rules::interval;

/// Beyond this no sum is judged: as many as there can be do not leave 128 bits.
pub(crate) const NUMBER_MAX: u128 = 1 << 90;

/// The limits of what a read can show beyond what was there before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// What was there: at first, or in the earlier read.
    pub(crate) before: i128,
    pub(crate) shown: i128,
    pub(crate) least: i128,
    pub(crate) most: i128,
    /// Divides every amount.
    pub(crate) divisor: u128,
}

impl Limits {
    /// Counts them for a read; since an earlier read, if that was over before this one began.
    pub(crate) fn of(
        history: &History,
        ids: &[OperationId],
        init: &Value,
        earlier: Option<OperationId>,
        read: OperationId,
    ) -> Option<Self> {
        let shown = |id: OperationId| match history.operation(id) {
            operation if operation.kind != Kind::Read || operation.outcome != Outcome::Ok => None,
            operation => number(&operation.value),
        };
        let before = earlier.map_or_else(|| Some(number(init).unwrap_or(0)), shown)?;
        let mut limits = Limits { before, shown: shown(read)?, least: 0, most: 0, divisor: 0 };
        let (from, until) = interval(history, read);
        if earlier.is_some_and(|earlier| interval(history, earlier).1 >= from) {
            return None;
        }
        let adds = ids.iter().map(|id| (history.operation(*id), interval(history, *id)));
        for (add, (start, end)) in adds.filter(|(add, _)| add.kind == Kind::Add && add.outcome != Outcome::Fail) {
            let since = |id: OperationId| interval(history, id);
            let surely = end != NEVER && end < from && earlier.is_none_or(|earlier| start > since(earlier).1);
            let maybe = start <= until && earlier.is_none_or(|earlier| end >= since(earlier).0);
            let amount = number(&add.value)?;
            let [counts_as_least, counts_as_most] = if amount > 0 { [surely, maybe] } else { [maybe, surely] };
            limits.least += if counts_as_least { amount } else { 0 };
            limits.most += if counts_as_most { amount } else { 0 };
            limits.divisor = gcd(limits.divisor, amount.unsigned_abs());
        }
        Some(limits)
    }

    /// Does the read keep them?
    pub(crate) fn hold(&self) -> bool {
        let added = self.shown - self.before;
        let divides = if self.divisor == 0 { added == 0 } else { added.unsigned_abs().is_multiple_of(self.divisor) };
        divides && self.least <= added && added <= self.most
    }
}

fn number(value: &Value) -> Option<i128> {
    let number = if value.is_absent() { Some(0) } else { value.as_integer() };
    number.filter(|number| number.unsigned_abs() <= NUMBER_MAX)
}

pub(crate) fn gcd(mut a: u128, mut b: u128) -> u128 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

impl Key<'_> {
    /// Does one read, or a second after a first, break the limits of a counter?
    pub(super) fn breaks_limits(&self, reads: &[OperationId]) -> bool {
        let (earlier, read) = match reads {
            [read] => (None, *read),
            [earlier, read] => (Some(*earlier), *read),
            _ => return false,
        };
        let limits = Limits::of(self.history, self.ids, &self.rules.init, earlier, read);
        limits.is_some_and(|limits| !limits.hold())
    }
}
