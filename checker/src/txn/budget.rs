//! What judging transactions may use: bytes and time, asked for before they are spent.

use crate::linearizable::search::Clock;
use crate::options::{Budget, Stop};

/// The budget ended; what was found by then stands, nothing else is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ended(pub(crate) &'static str);

/// Counts what is taken.
#[derive(Debug)]
pub(crate) struct Meter {
    clock: Clock,
    bytes: usize,
    steps: u32,
}

/// Steps between two looks at the time: well under a millisecond.
const STEPS: u32 = 1 << 14;

impl Meter {
    pub(crate) fn start(budget: Budget, stop: &Stop) -> Self {
        Meter { clock: Clock::start(budget).stopped_by(stop), bytes: 0, steps: 0 }
    }

    /// Makes room for so many things of a type.
    pub(crate) fn take<T>(&mut self, count: usize) -> Result<(), Ended> {
        self.bytes = self.bytes.saturating_add(count.saturating_mul(size_of::<T>()));
        self.clock.ended(0, self.bytes).map_or(Ok(()), |budget| Err(Ended(budget)))
    }

    /// Gives room back.
    pub(crate) fn give<T>(&mut self, count: usize) {
        self.bytes = self.bytes.saturating_sub(count.saturating_mul(size_of::<T>()));
    }

    /// One step of a loop: now and then a look at the time.
    #[inline]
    pub(crate) fn step(&mut self) -> Result<(), Ended> {
        self.steps += 1;
        if self.steps < STEPS {
            return Ok(());
        }
        self.steps = 0;
        self.clock.ended(0, self.bytes).map_or(Ok(()), |budget| Err(Ended(budget)))
    }
}
