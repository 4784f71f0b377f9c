//! Verifies counter counterexamples: bounds that a read, or the difference between two reads, must satisfy.
//!
//! A counter counterexample lists only reads, because every add on the key contributes. The bounds are recomputed here
//! over the whole key.

use super::Key;
use crate::Value;
use crate::history::{History, Kind, NEVER, OperationId, Outcome};
use crate::model::rules::interval;

/// Largest supported magnitude of a number. With this limit, the sum over any history fits in 128 bits.
pub(crate) const NUMBER_MAX: u128 = 1 << 90;

/// Bounds on the difference between a read's value and a baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The baseline: the initial value, or the value of the earlier read.
    pub(crate) before: i128,
    pub(crate) shown: i128,
    pub(crate) least: i128,
    pub(crate) most: i128,
    /// The greatest common divisor of all amounts.
    pub(crate) divisor: u128,
}

impl Limits {
    /// Computes the bounds for `read`, relative to the read `earlier` if given. Returns `None` if `earlier` did not end
    /// before `read` began, or if a value is not a supported number.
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

    /// Returns whether the read satisfies the bounds.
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
    /// Returns whether one read, or the second of two reads, violates the counter's bounds.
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
