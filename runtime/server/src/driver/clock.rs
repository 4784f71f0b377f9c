//! The monotonic clock and the wall clock of a real node.
//!
//! Deadlines and leases use a clock that keeps running while the machine is suspended (`CLOCK_BOOTTIME`), because a
//! lease must expire even on a suspended laptop. A hypervisor can stop that clock too, which is why leases are off by
//! default. It is read once for each group of inputs, after all of them have arrived. A reading is never used for a later
//! input: the process can be paused for hours in between, and with the stale reading the node would serve reads under a
//! lease that another node holds by then.
//!
//! The wall clock is read once per event loop iteration and advanced with the monotonic clock in between. It only
//! timestamps versions, whose rules tolerate clock jumps, and a jump is noticed by the next iteration at the latest.
//!
//! A reading costs 25 to 40 ns if it needs no system call, as for both clocks on Linux
//! (`cargo bench -p quorate-runtime --bench clock_cost`).

use std::time::{SystemTime, UNIX_EPOCH};

use quorate_core::types::time::{Instant, Now, WallTime};
use rustix::time::{ClockId, clock_gettime};

/// The clock that keeps running during suspend. On other systems, either the monotonic clock does so or no clock does.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// Reads both clocks. Monotonic time starts when this value is created.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    start_nanos: u64,
    /// The wall-clock time at monotonic time zero, in microseconds, according to the latest reading.
    wall_clock_at_start: i64,
}

impl Clock {
    pub(super) fn start() -> Self {
        let mut clock = Self { start_nanos: boot_nanos(), wall_clock_at_start: 0 };
        clock.read_wall_clock();
        clock
    }

    /// Reads the wall clock. Called once per iteration. A time before 1970 is treated as the Unix epoch, which is safe
    /// because the wall clock is never trusted beyond the drift bound.
    pub(super) fn read_wall_clock(&mut self) {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let wall_clock = i64::try_from(since_1970.as_micros()).unwrap_or(i64::MAX);
        self.wall_clock_at_start = wall_clock - self.monotonic().as_micros() as i64;
    }

    /// Returns the current time on both clocks.
    pub(super) fn now(&self) -> Now {
        let monotonic = self.monotonic();
        let wall_clock = self.wall_clock_at_start.saturating_add(monotonic.as_micros() as i64);
        Now { monotonic, wall: WallTime::from_micros(u64::try_from(wall_clock).unwrap_or(0)) }
    }

    fn monotonic(&self) -> Instant {
        Instant::from_micros((boot_nanos() - self.start_nanos) / 1_000)
    }

    /// Converts `at` for use with the async runtime's timers. Those stop during suspend, so a timer may fire late by
    /// that long; the woken task reads the clock again.
    pub(super) fn to_std(self, at: Instant) -> std::time::Instant {
        let now = std::time::Instant::now();
        let ahead = std::time::Duration::from_micros(at.since(self.monotonic()).as_micros());
        // If the deadline overflows, use one hour from now: extra ticks are harmless.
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
    fn wall_clock_advances_with_monotonic_clock() {
        let mut clock = Clock::start();
        let before = clock.now();
        std::thread::sleep(std::time::Duration::from_millis(20));
        let after = clock.now();
        let passed = after.monotonic.since(before.monotonic).as_micros();
        assert!((20_000..5_000_000).contains(&passed), "{passed}");
        assert_eq!(
            after.wall.as_micros() - before.wall.as_micros(),
            passed,
            "the wall clock advances with the monotonic clock"
        );
        clock.read_wall_clock();
        let system_micros = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
        assert!(system_micros.abs_diff(clock.now().wall.as_micros()) < 1_000_000);
    }

    #[test]
    fn to_std_preserves_time_until_deadline() {
        let clock = Clock::start();
        let ahead = |at| clock.to_std(at).duration_since(std::time::Instant::now()).as_millis();
        assert!(
            (900..=1_000).contains(&ahead(clock.now().monotonic + quorate_core::types::time::Duration::from_secs(1)))
        );
        assert_eq!(ahead(Instant::ZERO), 0, "a past deadline is due immediately");
        assert!(ahead(Instant::from_micros(u64::MAX)) >= 3_590_000);
    }
}
