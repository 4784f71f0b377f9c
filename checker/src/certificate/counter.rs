//! Verifies counter counterexamples: bounds that a read, or the difference between two reads, must satisfy.
//!
//! A counter counterexample lists only reads, because every add on the key contributes. The bounds are recomputed here
//! over the whole key.

use super::KeyVerifier;
use crate::Value;
use crate::history::{History, Kind, NEVER, OperationId, Outcome};
use crate::model::rules::interval;

/// Largest supported magnitude of a number. With this limit, the sum over any history fits in 128 bits.
pub(crate) const NUMBER_MAX: u128 = 1 << 90;

/// Bounds on the difference between a read's value and a baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CounterBounds {
    /// The baseline: the initial value, or the value of the earlier read.
    pub(crate) baseline: i128,
    pub(crate) observed: i128,
    pub(crate) min_delta: i128,
    pub(crate) max_delta: i128,
    /// The greatest common divisor of all amounts.
    pub(crate) divisor: u128,
}

impl CounterBounds {
    /// Computes the bounds for `read`, relative to the read `earlier` if given. Returns `None` if `earlier` did not end
    /// before `read` began, or if a value is not a supported number.
    pub(crate) fn of(
        history: &History,
        ids: &[OperationId],
        init: &Value,
        earlier: Option<OperationId>,
        read: OperationId,
    ) -> Option<Self> {
        let value_read = |id: OperationId| match history.operation(id) {
            operation if operation.kind != Kind::Read || operation.outcome != Outcome::Ok => None,
            operation => number(&operation.value),
        };
        let baseline = earlier.map_or_else(|| Some(number(init).unwrap_or(0)), value_read)?;
        let mut bounds =
            CounterBounds { baseline, observed: value_read(read)?, min_delta: 0, max_delta: 0, divisor: 0 };
        let (from, until) = interval(history, read);
        if earlier.is_some_and(|earlier| interval(history, earlier).1 >= from) {
            return None;
        }
        let adds = ids.iter().map(|id| (history.operation(*id), interval(history, *id)));
        for (add, (start, end)) in adds.filter(|(add, _)| add.kind == Kind::Add && add.outcome != Outcome::Fail) {
            let interval_of = |id: OperationId| interval(history, id);
            let is_certain = end != NEVER && end < from && earlier.is_none_or(|earlier| start > interval_of(earlier).1);
            let is_possible = start <= until && earlier.is_none_or(|earlier| end >= interval_of(earlier).0);
            let amount = number(&add.value)?;
            let [affects_min, affects_max] =
                if amount > 0 { [is_certain, is_possible] } else { [is_possible, is_certain] };
            bounds.min_delta += if affects_min { amount } else { 0 };
            bounds.max_delta += if affects_max { amount } else { 0 };
            bounds.divisor = gcd(bounds.divisor, amount.unsigned_abs());
        }
        Some(bounds)
    }

    /// Returns whether the read satisfies the bounds.
    pub(crate) fn are_satisfied(&self) -> bool {
        let added = self.observed - self.baseline;
        let divides = if self.divisor == 0 { added == 0 } else { added.unsigned_abs().is_multiple_of(self.divisor) };
        divides && self.min_delta <= added && added <= self.max_delta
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

impl KeyVerifier<'_> {
    /// Returns whether one read, or the second of two reads, violates the counter's bounds.
    pub(super) fn violates_counter_bounds(&self, reads: &[OperationId]) -> bool {
        let (earlier, read) = match reads {
            [read] => (None, *read),
            [earlier, read] => (Some(*earlier), *read),
            _ => return false,
        };
        let bounds = CounterBounds::of(self.history, self.ids, &self.rules.init, earlier, read);
        bounds.is_some_and(|bounds| !bounds.are_satisfied())
    }
}
