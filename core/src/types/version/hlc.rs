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

    /// Creates a timestamp without checking its range.
    pub(crate) const fn from_raw_ticks(ticks: u64) -> Self {
        Self(ticks)
    }

    /// Creates a timestamp from ticks. Returns `None` above [`Self::MAX`].
    pub const fn from_ticks(ticks: u64) -> Option<Self> {
        if ticks <= Self::MAX.0 { Some(Self(ticks)) } else { None }
    }
    /// Returns the timestamp in ticks.
    pub const fn as_ticks(self) -> u64 {
        self.0
    }
    /// Converts a wall-clock time to a timestamp, saturating at [`Self::MAX`].
    pub const fn of_wall_clock(wall_clock: WallTime) -> Self {
        let ticks = wall_clock.as_micros().saturating_mul(TICKS_PER_MICRO);
        if ticks <= Self::MAX.0 { Self(ticks) } else { Self::MAX }
    }
    /// Returns how far this timestamp is ahead of `wall_clock`, rounded up, or zero if it is not ahead.
    pub(crate) const fn ahead_of(self, wall_clock: WallTime) -> Duration {
        Duration::from_micros(self.0.saturating_sub(Self::of_wall_clock(wall_clock).0).div_ceil(TICKS_PER_MICRO))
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
pub(crate) struct HybridClock {
    last: Hlc,
    seen: Hlc,
    bound: Hlc,
}

impl HybridClock {
    /// Recovers a clock from its durable `bound`, above which it has never exposed a timestamp.
    pub(crate) fn recover(bound: Hlc) -> Self {
        Self { last: bound, seen: Hlc::ZERO, bound }
    }

    /// Returns the largest timestamp issued, or the bound this clock was recovered with.
    pub(crate) fn last(&self) -> Hlc {
        self.last
    }

    /// Returns the largest timestamp observed from a peer since recovery, capped at the durable bound.
    pub(crate) fn observed(&self) -> Hlc {
        self.seen.min(self.bound)
    }

    /// Returns the timestamp exposed to other nodes: the largest one issued or adopted, capped at the durable bound.
    pub(crate) fn shown(&self) -> Hlc {
        self.last.max(self.observed())
    }

    /// Returns the inclusive upper bound on the timestamps that may be issued.
    pub(crate) fn bound(&self) -> Hlc {
        self.bound
    }

    /// Raises the bound. Call this only once the new bound is durable.
    pub(crate) fn allow(&mut self, bound: Hlc) {
        assert!(bound >= self.bound, "the durable clock bound never decreases");
        self.bound = bound;
    }

    /// Resets the clock to an earlier timestamp, under a lower bound that is already durable. Used only for a clock
    /// that ran far ahead.
    pub(crate) fn set_back(&mut self, to: Hlc, bound: Hlc) {
        assert!(to <= bound && bound < self.bound, "a clock reset must lower the bound and stay within it");
        *self = Self { last: to, seen: Hlc::ZERO, bound };
    }

    /// Returns the next timestamp without issuing it: above every timestamp issued or adopted, and not behind the wall
    /// clock.
    pub(crate) fn preview(&self, wall_clock: WallTime) -> Hlc {
        self.last.max(self.seen).successor().max(Hlc::of_wall_clock(wall_clock))
    }

    /// Issues a timestamp above `floor` and above every timestamp issued or adopted. Returns `None` while the durable
    /// bound is too low.
    ///
    /// A `floor` ahead of this clock, such as a register's tag from another node, raises the result but does not
    /// advance the clock. Otherwise one node's fast clock would drag along every node that reads its versions.
    pub(crate) fn timestamp(&mut self, wall_clock: WallTime, floor: Hlc) -> Option<Hlc> {
        let own = self.preview(wall_clock);
        if own > self.bound {
            return None;
        }
        self.last = own;
        Some(own.max(floor.successor()))
    }

    /// Like [`Self::timestamp`], but as of an earlier [`Self::preview`]: later readings of the wall clock and of peers
    /// are ignored. The result is still above every timestamp issued.
    pub(crate) fn timestamp_as_of(&mut self, preview: Hlc, floor: Hlc) -> Option<Hlc> {
        self.last = Some(preview.max(self.last.successor())).filter(|issued| *issued <= self.bound)?;
        Some(self.last.max(floor.successor()))
    }

    /// Adopts a peer's timestamp, unless it is too far ahead of the local wall clock.
    ///
    /// # Errors
    /// Returns [`ClockAhead`] if the timestamp is more than `drift_max` ahead of `wall_clock`. The clock is unchanged.
    pub(crate) fn observe(&mut self, wall_clock: WallTime, seen: Hlc, drift_max: Duration) -> Result<(), ClockAhead> {
        check_drift(wall_clock, seen, drift_max)?;
        self.seen = self.seen.max(seen);
        Ok(())
    }
}

/// Checks that a timestamp is within the allowed drift of the local wall clock.
///
/// # Errors
/// Returns [`ClockAhead`] if `stamp` is more than `drift_max` ahead of `wall_clock`.
pub(crate) fn check_drift(wall_clock: WallTime, timestamp: Hlc, drift_max: Duration) -> Result<(), ClockAhead> {
    let limit = Hlc::of_wall_clock(wall_clock).later_by(drift_max);
    if timestamp <= limit {
        return Ok(());
    }
    Err(ClockAhead { by_micros: (timestamp.0 - Hlc::of_wall_clock(wall_clock).0) / TICKS_PER_MICRO })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRIFT: Duration = Duration::from_millis(500);

    fn wall_clock(millis: u64) -> WallTime {
        WallTime::from_micros(millis * 1_000)
    }
    fn unbounded_clock() -> HybridClock {
        let mut clock = HybridClock::recover(Hlc::ZERO);
        clock.allow(Hlc::MAX);
        clock
    }

    #[test]
    fn timestamps_increase_when_wall_clock_stalls_or_jumps_back() {
        let mut clock = unbounded_clock();
        let first = clock.timestamp(wall_clock(10), Hlc::ZERO).unwrap();
        let second = clock.timestamp(wall_clock(10), Hlc::ZERO).unwrap();
        let third = clock.timestamp(wall_clock(3), Hlc::ZERO).unwrap();
        assert_eq!(first, Hlc::of_wall_clock(wall_clock(10)));
        assert!(first < second);
        assert!(second < third);
    }

    #[test]
    fn no_timestamp_is_issued_above_durable_bound() {
        let mut clock = HybridClock::recover(Hlc::ZERO);
        assert_eq!(clock.timestamp(wall_clock(10), Hlc::ZERO), None);
        clock.allow(Hlc::of_wall_clock(wall_clock(11)));
        assert!(clock.timestamp(wall_clock(10), Hlc::ZERO).is_some());
        assert_eq!(clock.timestamp(wall_clock(12), Hlc::ZERO), None);
    }

    #[test]
    fn recovered_clock_starts_above_all_issued_timestamps() {
        let mut clock = unbounded_clock();
        clock.allow(Hlc::MAX);
        let shown = clock.timestamp(wall_clock(10), Hlc::ZERO).unwrap();
        let mut recovered = HybridClock::recover(Hlc::of_wall_clock(wall_clock(11)));
        recovered.allow(Hlc::of_wall_clock(wall_clock(2_000)));
        assert!(recovered.timestamp(wall_clock(1), Hlc::ZERO).unwrap() > shown);
    }

    #[test]
    fn far_future_peer_timestamp_is_rejected() {
        let mut clock = unbounded_clock();
        let far = Hlc::of_wall_clock(wall_clock(10_000));
        assert_eq!(clock.observe(wall_clock(1), far, DRIFT), Err(ClockAhead { by_micros: 9_999_000 }));
        assert!(clock.timestamp(wall_clock(2), Hlc::ZERO).unwrap() < far);
    }

    #[test]
    fn observed_timestamp_above_bound_is_remembered() {
        let mut clock = HybridClock::recover(Hlc::of_wall_clock(wall_clock(10)));
        let reading = Hlc::of_wall_clock(wall_clock(300));
        clock.observe(wall_clock(10), reading, DRIFT).unwrap();
        assert_eq!(
            clock.timestamp(wall_clock(11), Hlc::ZERO),
            None,
            "a timestamp below an observed one would violate causal order"
        );
        assert_eq!(
            clock.shown(),
            Hlc::of_wall_clock(wall_clock(10)),
            "a timestamp above the durable bound must not be exposed"
        );
        clock.allow(Hlc::of_wall_clock(wall_clock(400)));
        assert_eq!(clock.shown(), reading);
        assert_eq!(clock.timestamp(wall_clock(12), Hlc::ZERO), Some(reading.successor()));
    }

    #[test]
    fn floor_raises_timestamp_without_advancing_clock() {
        let mut clock = unbounded_clock();
        let far = Hlc::of_wall_clock(wall_clock(10_000));
        assert_eq!(clock.timestamp(wall_clock(1), far), Some(far.successor()));
        assert!(clock.timestamp(wall_clock(2), Hlc::ZERO).unwrap() < far);
    }
}
