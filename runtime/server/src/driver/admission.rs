//! Admission control: limits in-flight client requests to what one event loop iteration can process quickly.
//!
//! Accepting every request would make iterations so long that replies arrive after clients have given up, and would
//! starve heartbeats, timers and health checks. Requests that are not admitted wait in their connection.
//!
//! The limit adapts like TCP's congestion window: it grows gradually while iterations are short, and halves after a
//! long one. It needs no knowledge of the machine, so it also works on slow or busy ones.

use quorate_core::types::time::Duration;

/// An iteration that takes longer than this had too much work or too little CPU time.
const TURN_LONG: Duration = Duration::from_millis(50);
/// Upper bound on the limit. Larger batches are no more efficient.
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
    /// Returns the current limit on in-flight requests.
    pub(super) fn requests(&self) -> usize {
        self.requests
    }

    /// Adjusts the limit after an iteration that lasted `took`.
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
        assert_eq!(turns(&mut pace, 20, 400), REQUESTS_MIN, "the limit never drops to zero");
        assert!((64..200).contains(&turns(&mut pace, 20, 1)), "the limit grows again");
    }
}
