//! A simulated machine's monotonic and wall clocks, and their faults.
//!
//! Real time is the simulator's own time. The *monotonic* clock may drift but never goes back, and keeps running while
//! the node is down, as on a real machine. The *wall clock* shows calendar time. It is subject to drift, skew, steps in
//! either direction, coarse ticks, and freezes during which the monotonic clock keeps running. Both stop while
//! the machine is suspended.

use quorate_core::types::time::{Instant, Now, WallTime};
use quorate_core::types::version::Hlc;
use quorate_traces::{ClockPlan, Fault};
use serde::{Deserialize, Serialize};

/// The correct wall-clock time at the start of a run, in microseconds since 1970.
pub const WALL_CLOCK_START: u64 = 1_700_000_000_000_000;

/// Returns what a correct wall clock reads at real time `at`.
pub(crate) fn correct_time(at: u64) -> Hlc {
    Hlc::of_wall_clock(WallTime::from_micros(WALL_CLOCK_START + at))
}

/// The two clocks of one machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HostClock {
    /// The real time of the last change to the clocks. The next two fields are their readings at that time.
    since: u64,
    monotonic: u64,
    wall_clock: u64,
    drift_ppm: i64,
    tick: u64,
    frozen: bool,
    /// The real time until which neither clock runs.
    suspended_until: u64,
    /// The time that the wall clock has lost to that, until the time service corrects it.
    lost: u64,
}

impl HostClock {
    /// Creates the clocks as they are at the start of the run.
    pub(crate) fn new(plan: &ClockPlan) -> Self {
        let wall_clock = WALL_CLOCK_START.saturating_add_signed(plan.skew);
        Self {
            since: 0,
            monotonic: 0,
            wall_clock,
            drift_ppm: plan.drift_ppm,
            tick: plan.tick.max(1),
            frozen: false,
            suspended_until: 0,
            lost: 0,
        }
    }

    /// Returns both readings at real time `at`.
    pub(crate) fn read(&self, at: u64) -> Now {
        let local_elapsed = self.local_elapsed(at);
        let wall_clock = if self.frozen { self.wall_clock } else { self.wall_clock.saturating_add(local_elapsed) };
        let wall_clock = wall_clock.saturating_add(self.correction(at));
        Now {
            monotonic: Instant::from_micros(self.monotonic.saturating_add(local_elapsed)),
            wall: WallTime::from_micros(wall_clock - wall_clock % self.tick),
        }
    }

    /// Returns how far the wall clock is ahead of the correct time at real time `at`.
    pub(crate) fn lead(&self, at: u64) -> i64 {
        self.read(at).wall.as_micros() as i64 - (WALL_CLOCK_START + at) as i64
    }

    /// Returns whether the clocks have stopped since the last [`Self::correct`].
    pub(crate) fn was_suspended(&self) -> bool {
        self.suspended_until > 0
    }

    /// Returns what the time service has added to the wall clock since the last change.
    fn correction(&self, at: u64) -> u64 {
        if at >= self.suspended_until + Fault::WALL_CLOCK_CORRECTION { self.lost } else { 0 }
    }

    fn local_elapsed(&self, at: u64) -> u64 {
        let elapsed = at.saturating_sub(self.since.max(self.suspended_until));
        if self.drift_ppm == 0 {
            return elapsed;
        }
        (i128::from(elapsed) * i128::from(1_000_000 + self.drift_ppm) / 1_000_000) as u64
    }

    /// Returns the first real time, not before `at`, at which the monotonic clock reaches `deadline`.
    pub(crate) fn real_time_of(&self, deadline: Instant, at: u64) -> u64 {
        let ahead = deadline.as_micros().saturating_sub(self.monotonic);
        let elapsed = match self.drift_ppm {
            0 => ahead,
            ppm => {
                let rate = u128::from((1_000_000 + ppm).max(1) as u64);
                u64::try_from((u128::from(ahead) * 1_000_000).div_ceil(rate)).unwrap_or(u64::MAX)
            }
        };
        let from = if ahead == 0 { self.since } else { self.since.max(self.suspended_until) };
        from.saturating_add(elapsed).max(at)
    }

    /// Changes the rate of both clocks.
    pub(crate) fn set_drift(&mut self, at: u64, ppm: i64) {
        self.rebase(at);
        self.drift_ppm = ppm.max(-999_999);
    }

    /// Steps the wall clock by `by` microseconds.
    pub(crate) fn step(&mut self, at: u64, by: i64) {
        self.rebase(at);
        self.wall_clock = self.wall_clock.saturating_add_signed(by);
    }

    /// Freezes the wall clock, or lets it continue from its frozen value.
    pub(crate) fn set_frozen(&mut self, at: u64, frozen: bool) {
        self.rebase(at);
        self.frozen = frozen;
    }

    /// Stops both clocks from `at` to `until`.
    pub(crate) fn suspend(&mut self, at: u64, until: u64) {
        self.rebase(at);
        self.lost += until.saturating_sub(at.max(self.suspended_until));
        self.suspended_until = self.suspended_until.max(until);
    }

    /// Sets the wall clock to the correct time, and removes any drift, freeze, suspension and coarse ticks.
    pub(crate) fn correct(&mut self, at: u64) {
        self.rebase(at);
        (self.wall_clock, self.drift_ppm, self.tick, self.frozen) = (WALL_CLOCK_START.saturating_add(at), 0, 1, false);
        (self.suspended_until, self.lost) = (0, 0);
    }

    fn rebase(&mut self, at: u64) {
        let local_elapsed = self.local_elapsed(at);
        self.monotonic = self.monotonic.saturating_add(local_elapsed);
        if !self.frozen {
            self.wall_clock = self.wall_clock.saturating_add(local_elapsed);
        }
        let correction = self.correction(at);
        (self.wall_clock, self.lost) = (self.wall_clock.saturating_add(correction), self.lost - correction);
        self.since = at;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_exact_at_any_drift() {
        for drift_ppm in [-500_000, -37, 0, 41, 1_000_000] {
            let mut clock = HostClock::new(&ClockPlan { skew: 5, drift_ppm, tick: 1 });
            clock.set_drift(1_003, drift_ppm / 2);
            for deadline in [0, 1, 999, 5_000, 1_234_567] {
                let deadline = Instant::from_micros(deadline);
                let at = clock.real_time_of(deadline, 1_003);
                assert!(clock.read(at).monotonic >= deadline, "{drift_ppm}");
                assert!(at == 1_003 || clock.read(at - 1).monotonic < deadline, "{drift_ppm}");
            }
        }
    }

    #[test]
    fn suspension_stops_both_clocks_and_only_the_wall_clock_catches_up() {
        let mut clock = HostClock::new(&ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
        clock.suspend(1_000, 5_000);
        assert_eq!((clock.read(5_500).monotonic.as_micros(), clock.lead(5_500)), (1_500, -4_000));
        assert_eq!(clock.real_time_of(Instant::from_micros(1_500), 2_000), 5_500);

        let later = 5_000 + Fault::WALL_CLOCK_CORRECTION;
        clock.step(later, 0);
        assert_eq!((clock.read(later).monotonic.as_micros(), clock.lead(later)), (later - 4_000, 0));
    }

    #[test]
    fn wall_clock_faults_do_not_affect_monotonic_time() {
        let mut clock = HostClock::new(&ClockPlan { skew: 0, drift_ppm: 0, tick: 1_000 });
        clock.step(10_000, -3_600_000_000);
        clock.set_frozen(20_000, true);
        let frozen = clock.read(30_500);
        assert_eq!(frozen.wall.as_micros(), WALL_CLOCK_START + 20_000 - 3_600_000_000);
        assert_eq!(frozen.monotonic.as_micros(), 30_500);
        clock.set_frozen(40_000, false);
        assert_eq!(clock.read(41_999).wall.as_micros(), WALL_CLOCK_START + 21_000 - 3_600_000_000);
        clock.correct(50_000);
        assert_eq!(clock.read(50_007).wall.as_micros(), WALL_CLOCK_START + 50_007);
        assert_eq!(clock.read(50_007).monotonic.as_micros(), 50_007);
    }
}
