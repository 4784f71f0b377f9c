//! How many requests of clients are at work at once: as many as a turn carries out in a moment.
//!
//! Whoever takes all that is offered makes turns so long that answers come when nobody waits for them any more, and
//! nothing else has its turn meanwhile: heartbeats, timers, health. What is not taken waits in its connection.
//!
//! The rule is that of TCP's congestion control: carefully up while turns are short, down by half when one was long. It
//! knows nothing of the machine, so it holds on slow and busy ones too.

use quorate_core::types::time::Duration;

/// A turn that takes longer had too much to do, or too little of the processor.
const TURN_LONG: Duration = Duration::from_millis(50);
/// More than this make batches no cheaper.
const REQUESTS_MAX: usize = 1_024;
const REQUESTS_MIN: usize = 16;

#[derive(Debug)]
pub(super) struct Pace {
    requests: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self { requests: REQUESTS_MAX / 4 }
    }
}

impl Pace {
    /// How many requests may be at work now.
    pub(super) fn requests(&self) -> usize {
        self.requests
    }

    /// A turn has taken so long.
    pub(super) fn on_turn(&mut self, took: Duration) {
        let wanted = if took > TURN_LONG { self.requests / 2 } else { self.requests + 1 + self.requests / 16 };
        self.requests = wanted.clamp(REQUESTS_MIN, REQUESTS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_turns_make_room_for_few_and_short_ones_for_many() {
        let mut pace = Pace::default();
        let turns = |pace: &mut Pace, count, millis| {
            (0..count).for_each(|_| pace.on_turn(Duration::from_millis(millis)));
            pace.requests()
        };
        assert_eq!(turns(&mut pace, 60, 1), REQUESTS_MAX);
        assert_eq!(turns(&mut pace, 1, 400), REQUESTS_MAX / 2);
        assert_eq!(turns(&mut pace, 20, 400), REQUESTS_MIN, "somebody is always served");
        assert!((64..200).contains(&turns(&mut pace, 20, 1)), "and it recovers");
    }
}
