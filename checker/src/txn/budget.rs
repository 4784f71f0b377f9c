//! Budget accounting for the transaction checker: memory is reserved before it is allocated, and time is checked
//! periodically.

use crate::linearizable::search::Clock;
use crate::options::{Budget, Stop};

/// The budget ran out; carries the name of the limit. Findings so far remain valid, and the rest is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BudgetExhausted(pub(crate) &'static str);

/// Tracks memory use and elapsed time against a budget.
#[derive(Debug)]
pub(crate) struct Meter {
    clock: Clock,
    bytes: usize,
    steps: u32,
}

/// Steps between two time checks. They take well under a millisecond.
const STEPS_PER_TIME_CHECK: u32 = 1 << 14;

impl Meter {
    pub(crate) fn start(budget: Budget, stop: &Stop) -> Self {
        Meter { clock: Clock::start(budget).with_stop(stop), bytes: 0, steps: 0 }
    }

    /// Reserves memory for `count` values of `T`.
    pub(crate) fn reserve<T>(&mut self, count: usize) -> Result<(), BudgetExhausted> {
        self.bytes = self.bytes.saturating_add(count.saturating_mul(size_of::<T>()));
        self.clock.exhausted_limit(0, self.bytes).map_or(Ok(()), |budget| Err(BudgetExhausted(budget)))
    }

    /// Releases the memory reserved for `count` values of `T`.
    pub(crate) fn release<T>(&mut self, count: usize) {
        self.bytes = self.bytes.saturating_sub(count.saturating_mul(size_of::<T>()));
    }

    /// Counts one loop iteration, and periodically checks the time.
    #[inline]
    pub(crate) fn step(&mut self) -> Result<(), BudgetExhausted> {
        self.steps += 1;
        if self.steps < STEPS_PER_TIME_CHECK {
            return Ok(());
        }
        self.steps = 0;
        self.clock.exhausted_limit(0, self.bytes).map_or(Ok(()), |budget| Err(BudgetExhausted(budget)))
    }
}
