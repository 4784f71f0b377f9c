//! Hybrid logical clock (HLC): follows the wall clock when it can, and counts logically otherwise.
//!
//! A timestamp is a `u64` of *ticks*, 1,000 per microsecond. The next timestamp is the larger of the last timestamp
//! plus one tick and the current wall-clock time. The clock therefore never goes back, respects causality and stays
//! close to the wall clock. If the wall clock jumps back, the HLC counts ticks until the wall clock catches up.
//!
//! State: the largest timestamp issued, the largest timestamp observed from a peer, and an upper bound on the
//! timestamps that may be issued. The bound is made durable before use, so a restarted clock starts above every
//! timestamp it ever exposed.
//!
//! A peer's timestamp may exceed the bound. It is remembered but not exposed to other nodes, and the next timestamp
//! waits for a bound that covers it. A timestamp that is ahead of the local wall clock by more than the allowed drift
//! is never adopted.

use crate::types::time::{Duration, WallTime};
use serde::{Deserialize, Serialize};

/// An HLC timestamp, in ticks of nominally one nanosecond (1,000 per microsecond of wall-clock time).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hlc(u64);

const TICKS_PER_MICRO: u64 = 1_000;

impl Hlc {
    /// The lowest timestamp.
    pub const ZERO: Self = Self(0);
    /// The largest timestamp accepted from outside: half the range, so that successors cannot overflow.
    pub const MAX: Self = Self(u64::MAX / 2);

    /// Creates a timestamp from ticks. Returns `None` above [`Self::MAX`].
    pub const fn from_ticks(ticks: u64) -> Option<Self> {
        if ticks <= Self::MAX.0 { Some(Self(ticks)) } else { None }
    }
    /// Returns the timestamp in ticks.
    pub const fn as_ticks(self) -> u64 {
        self.0
    }
    /// Converts a wall-clock time to a timestamp, saturating at [`Self::MAX`].
    pub const fn of_wall(wall: WallTime) -> Self {
        let ticks = wall.as_micros().saturating_mul(TICKS_PER_MICRO);
        if ticks <= Self::MAX.0 { Self(ticks) } else { Self::MAX }
    }
    /// Returns how far this timestamp is ahead of `wall`, rounded up, or zero if it is not ahead.
    pub const fn ahead_of(self, wall: WallTime) -> Duration {
        Duration::from_micros(self.0.saturating_sub(Self::of_wall(wall).0).div_ceil(TICKS_PER_MICRO))
    }
    /// Returns the time since `earlier`, rounded down, or zero if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0) / TICKS_PER_MICRO)
    }
    /// Returns the timestamp one tick later.
    #[must_use]
    pub const fn successor(self) -> Self {
        Self(self.0 + 1)
    }
    /// Subtracts `span`, saturating at [`Self::ZERO`].
    #[must_use]
    pub const fn earlier_by(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(span.as_micros().saturating_mul(TICKS_PER_MICRO)))
    }
    /// Adds `span`, saturating at [`Self::MAX`].
    #[must_use]
    pub const fn later_by(self, span: Duration) -> Self {
        let ticks = self.0.saturating_add(span.as_micros().saturating_mul(TICKS_PER_MICRO));
        if ticks <= Self::MAX.0 { Self(ticks) } else { Self::MAX }
    }
}

/// A timestamp was rejected because it is ahead of the local wall clock by more than the allowed drift.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockAhead {
    /// The distance ahead of the wall clock, in microseconds.
    pub by_micros: u64,
}

/// A node's hybrid logical clock. See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HybridClock {
    last: Hlc,
    seen: Hlc,
    bound: Hlc,
}

impl HybridClock {
    /// Recovers a clock from its durable `bound`, above which it has never exposed a timestamp.
    pub fn recover(bound: Hlc) -> Self {
        Self { last: bound, seen: Hlc::ZERO, bound }
    }

    /// Returns the largest timestamp issued, or the bound this clock was recovered with.
    pub fn last(&self) -> Hlc {
        self.last
    }

    /// Returns the largest timestamp observed from a peer since recovery, capped at the durable bound.
    pub fn heard(&self) -> Hlc {
        self.seen.min(self.bound)
    }

    /// Returns the timestamp exposed to other nodes: the largest one issued or adopted, capped at the durable bound.
    pub fn shown(&self) -> Hlc {
        self.last.max(self.heard())
    }

    /// Returns the inclusive upper bound on the timestamps that may be issued.
    pub fn bound(&self) -> Hlc {
        self.bound
    }

    /// Raises the bound. Call this only once the new bound is durable.
    pub fn allow(&mut self, bound: Hlc) {
        assert!(bound >= self.bound, "the durable clock bound never decreases");
        self.bound = bound;
    }

    /// Resets the clock to an earlier timestamp, under a lower bound that is already durable. Used only for a clock
    /// that ran far ahead.
    pub fn set_back(&mut self, to: Hlc, bound: Hlc) {
        assert!(to <= bound && bound < self.bound, "a clock reset must lower the bound and stay within it");
        *self = Self { last: to, seen: Hlc::ZERO, bound };
    }

    /// Returns the next timestamp without issuing it: above every timestamp issued or adopted, and not behind the wall
    /// clock.
    pub fn preview(&self, wall: WallTime) -> Hlc {
        self.last.max(self.seen).successor().max(Hlc::of_wall(wall))
    }

    /// Issues a timestamp above `floor` and above every timestamp issued or adopted. Returns `None` while the durable
    /// bound is too low.
    ///
    /// A `floor` ahead of this clock, such as a register's tag from another node, raises the result but does not
    /// advance the clock. Otherwise one node's fast clock would drag along every node that reads its versions.
    pub fn stamp(&mut self, wall: WallTime, floor: Hlc) -> Option<Hlc> {
        let own = self.preview(wall);
        if own > self.bound {
            return None;
        }
        self.last = own;
        Some(own.max(floor.successor()))
    }

    /// Adopts a peer's timestamp, unless it is too far ahead of the local wall clock.
    ///
    /// # Errors
    /// Returns [`ClockAhead`] if the timestamp is more than `drift_max` ahead of `wall`. The clock is unchanged.
    pub fn observe(&mut self, wall: WallTime, seen: Hlc, drift_max: Duration) -> Result<(), ClockAhead> {
        judge(wall, seen, drift_max)?;
        self.seen = self.seen.max(seen);
        Ok(())
    }
}

/// Checks that a timestamp is within the allowed drift of the local wall clock.
///
/// # Errors
/// Returns [`ClockAhead`] if `stamp` is more than `drift_max` ahead of `wall`.
pub(crate) fn judge(wall: WallTime, stamp: Hlc, drift_max: Duration) -> Result<(), ClockAhead> {
    let limit = Hlc::of_wall(wall).later_by(drift_max);
    if stamp <= limit {
        return Ok(());
    }
    Err(ClockAhead { by_micros: (stamp.0 - Hlc::of_wall(wall).0) / TICKS_PER_MICRO })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRIFT: Duration = Duration::from_millis(500);

    fn wall(millis: u64) -> WallTime {
        WallTime::from_micros(millis * 1_000)
    }
    fn open_clock() -> HybridClock {
        let mut clock = HybridClock::recover(Hlc::ZERO);
        clock.allow(Hlc::MAX);
        clock
    }

    #[test]
    fn stamps_rise_while_the_wall_stands_still_or_jumps_back() {
        let mut clock = open_clock();
        let first = clock.stamp(wall(10), Hlc::ZERO).unwrap();
        let second = clock.stamp(wall(10), Hlc::ZERO).unwrap();
        let third = clock.stamp(wall(3), Hlc::ZERO).unwrap();
        assert_eq!(first, Hlc::of_wall(wall(10)));
        assert!(first < second);
        assert!(second < third);
    }

    #[test]
    fn nothing_is_stamped_above_the_durable_bound() {
        let mut clock = HybridClock::recover(Hlc::ZERO);
        assert_eq!(clock.stamp(wall(10), Hlc::ZERO), None);
        clock.allow(Hlc::of_wall(wall(11)));
        assert!(clock.stamp(wall(10), Hlc::ZERO).is_some());
        assert_eq!(clock.stamp(wall(12), Hlc::ZERO), None);
    }

    #[test]
    fn a_recovered_clock_starts_above_all_it_showed() {
        let mut clock = open_clock();
        clock.allow(Hlc::MAX);
        let shown = clock.stamp(wall(10), Hlc::ZERO).unwrap();
        let mut recovered = HybridClock::recover(Hlc::of_wall(wall(11)));
        recovered.allow(Hlc::of_wall(wall(2_000)));
        assert!(recovered.stamp(wall(1), Hlc::ZERO).unwrap() > shown);
    }

    #[test]
    fn a_far_future_peer_is_refused_and_not_adopted() {
        let mut clock = open_clock();
        let far = Hlc::of_wall(wall(10_000));
        assert_eq!(clock.observe(wall(1), far, DRIFT), Err(ClockAhead { by_micros: 9_999_000 }));
        assert!(clock.stamp(wall(2), Hlc::ZERO).unwrap() < far);
    }

    #[test]
    fn a_reading_above_the_bound_is_not_forgotten() {
        let mut clock = HybridClock::recover(Hlc::of_wall(wall(10)));
        let reading = Hlc::of_wall(wall(300));
        clock.observe(wall(10), reading, DRIFT).unwrap();
        assert_eq!(
            clock.stamp(wall(11), Hlc::ZERO),
            None,
            "a timestamp below an observed one would violate causal order"
        );
        assert_eq!(clock.shown(), Hlc::of_wall(wall(10)), "a timestamp above the durable bound must not be exposed");
        clock.allow(Hlc::of_wall(wall(400)));
        assert_eq!(clock.shown(), reading);
        assert_eq!(clock.stamp(wall(12), Hlc::ZERO), Some(reading.successor()));
    }

    #[test]
    fn a_floor_shapes_the_stamp_but_does_not_move_the_clock() {
        let mut clock = open_clock();
        let far = Hlc::of_wall(wall(10_000));
        assert_eq!(clock.stamp(wall(1), far), Some(far.successor()));
        assert!(clock.stamp(wall(2), Hlc::ZERO).unwrap() < far);
    }
}
