//! The two clocks of a real node.
//!
//! The clock for deadlines and leases is the one that goes on while the machine sleeps (`CLOCK_BOOTTIME`): a lease must
//! not outlive a suspended laptop or a paused virtual machine. It is read for each input, after the input is there, and
//! never for several at once: between a reading and an input that comes behind it the process can be stopped for hours,
//! and a node that still believed the old reading would serve on a lease that somebody else holds by then.
//!
//! The calendar is read once per turn and carried forward with the other clock: it only stamps versions, whose rules
//! expect a calendar that jumps, and a jump is seen at the next turn at the latest.
//!
//! A reading costs 25 to 40 ns where the kernel answers without a system call, as it does for both clocks on Linux
//! (`cargo run --release --example clock_cost`). A replicated write is eight inputs on three nodes.

use std::time::{SystemTime, UNIX_EPOCH};

use quorate_core::types::time::{Instant, Now, WallTime};
use rustix::time::{ClockId, clock_gettime};

/// The clock that never stands still. Other systems' monotonic clock goes on in sleep by itself, or there is none that
/// does.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Reads both clocks. Monotonic time begins when this is made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    start_nanos: u64,
    /// What the calendar showed at the start of monotonic time, by its newest reading.
    wall_at_start: i64,
}

impl Clock {
    pub(super) fn start() -> Self {
        let mut clock = Self { start_nanos: boot_nanos(), wall_at_start: 0 };
        clock.read_wall();
        clock
    }

    /// Looks at the calendar: once per turn. One before 1970 reads as its beginning: nothing of ours trusts it further
    /// than the drift rule does.
    pub(super) fn read_wall(&mut self) {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let wall = i64::try_from(since_1970.as_micros()).unwrap_or(i64::MAX);
        self.wall_at_start = wall - self.monotonic().as_micros() as i64;
    }

    /// This moment.
    pub(super) fn now(&self) -> Now {
        let monotonic = self.monotonic();
        let wall = self.wall_at_start.saturating_add(monotonic.as_micros() as i64);
        Now { monotonic, wall: WallTime::from_micros(u64::try_from(wall).unwrap_or(0)) }
    }

    fn monotonic(&self) -> Instant {
        Instant::from_micros((boot_nanos() - self.start_nanos) / 1_000)
    }

    /// The moment in the words of the runtime's timers. Those stand still in sleep, so an alarm may be late by as much;
    /// whoever is woken reads the clock.
    pub(super) fn to_std(self, at: Instant) -> std::time::Instant {
        let now = std::time::Instant::now();
        let ahead = std::time::Duration::from_micros(at.since(self.monotonic()).as_micros());
        // A deadline beyond the end of time: an hour from now is as good, since extra ticks are harmless.
        now.checked_add(ahead).unwrap_or(now + std::time::Duration::from_secs(3_600))
    }
}

fn boot_nanos() -> u64 {
    let now = clock_gettime(CLOCK);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_and_the_calendar_with_it() {
        let mut clock = Clock::start();
        let before = clock.now();
        std::thread::sleep(std::time::Duration::from_millis(20));
        let after = clock.now();
        let passed = after.monotonic.since(before.monotonic).as_micros();
        assert!((20_000..5_000_000).contains(&passed), "{passed}");
        assert_eq!(after.wall.as_micros() - before.wall.as_micros(), passed, "carried forward");
        clock.read_wall();
        let calendar = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
        assert!(calendar.abs_diff(clock.now().wall.as_micros()) < 1_000_000);
    }

    #[test]
    fn an_alarm_lies_as_far_ahead_as_its_moment() {
        let clock = Clock::start();
        let ahead = |at| clock.to_std(at).duration_since(std::time::Instant::now()).as_millis();
        assert!(
            (900..=1_000).contains(&ahead(clock.now().monotonic + quorate_core::types::time::Duration::from_secs(1)))
        );
        assert_eq!(ahead(Instant::ZERO), 0, "what has passed is due");
        assert!(ahead(Instant::from_micros(u64::MAX)) >= 3_590_000);
    }
}
