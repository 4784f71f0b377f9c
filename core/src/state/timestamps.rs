//! Issues HLC timestamps and dots for new writes, always under a durable lease.
//!
//! A lease is an upper bound on timestamps and dot sequence numbers, written to the log before any value below it is
//! used. After a crash the node resumes from the last bound. No dot is therefore issued twice, and the hybrid logical
//! clock (HLC) never goes back across restarts.
//!
//! The timestamp lease extends `clock_drift_max` beyond the wall clock, so a restarted node never starts further in the
//! future than its peers accept. Under load the lease is renewed early, when half of it is used.
//!
//! If a sync takes longer than that, the clock has passed the new bound by the time it is durable. A write that had to
//! wait then gets the timestamp that it would have had when it began to wait, which the first renewal since then covers.
//! To all other nodes this looks like a write whose messages were delayed.
//!
//! A restarted HLC does start ahead of the wall clock, and a timestamp from it would win over writes that begin later
//! on other nodes. Until the wall clock has caught up (or has had time to), new timestamps for `lww` keyspaces are held
//! back. During that time peers are sent only the highest reading that this boot has received, so that they do not
//! follow a time that no real clock has shown.
//!
//! A runaway HLC (a majority of wall clocks was wrong and has been corrected) would produce versions that no replica
//! accepts. It is set back once the wall clock is trusted: the lowered bound is made durable first, and nothing is
//! issued meanwhile. Earlier timestamps may then be ahead of new ones, so until the wall clock has passed them, writes
//! first read the current version.
//!
//! State: the HLC, the next dot, the durable lease, the renewal in flight, and the hold after a restart.
//!
//! Sources: riak_kv#679 and pull requests 1094 and 1643 there (silent loss through reused dots). CockroachDB waits for
//! its clock's upper bound after a restart in the same way.

use crate::io::storage_op::Leases;
use crate::types::config::Config;
use crate::types::time::{Duration, Instant, Now, WallTime};
use crate::types::version::{Actor, ClockAhead, Dot, Hlc, HybridClock, Version};
use serde::{Deserialize, Serialize};

/// How far a lease extends beyond the HLC's own reading: enough for a million timestamps while the wall clock stands
/// still.
const TICKS_LEASE: Duration = Duration::from_millis(1);

/// The node's timestamp and dot allocator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimestampAllocator {
    clock: HybridClock,
    next_sequence: u64,
    leased: Leases,
    /// The lease being made durable.
    pending: Option<PendingLease>,
    hold: RestartHold,
    /// The highest timestamp reached before the HLC was set back.
    highest_before_set_back: Hlc,
}

/// A lease that is being made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PendingLease {
    leases: Leases,
    /// The time to set the HLC back to, if this lease is for a set-back.
    back_to: Option<Hlc>,
}

/// The hold on `lww` timestamps while a restarted HLC is ahead of the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RestartHold {
    /// The wall clock has not been read yet in this boot.
    Uninitialized,
    /// Timestamps are held until this instant, which may be in the past.
    Until(Instant),
}

impl TimestampAllocator {
    /// Starts above every timestamp and dot that may have been issued.
    pub(crate) fn recover(leases: Leases) -> Self {
        Self {
            clock: HybridClock::recover(leases.hlc),
            // Sequence number 0 is reserved for the dot of an absent value.
            next_sequence: leases.sequence.max(1),
            leased: leases,
            pending: None,
            hold: RestartHold::Uninitialized,
            highest_before_set_back: Hlc::ZERO,
        }
    }

    /// Computes the restart hold from the first wall-clock reading of this boot. The hold is at most `clock_drift_max`:
    /// a wall clock that was set back further will not catch up soon, so logical ticks have to do.
    pub(crate) fn init_hold(&mut self, now: Now, config: &Config) {
        if self.hold == RestartHold::Uninitialized {
            let ahead = self.clock.last().successor().ahead_of(now.wall);
            self.hold = RestartHold::Until(now.monotonic + ahead.min(config.clock_drift_max));
        }
    }

    /// Returns the end of the hold on `lww` timestamps, or `None` if it has ended.
    pub(crate) fn held_until(&self, now: Instant) -> Option<Instant> {
        match self.hold {
            RestartHold::Until(at) if now < at => Some(at),
            RestartHold::Until(_) => None,
            RestartHold::Uninitialized => unreachable!("the hold is initialized before the first input is handled"),
        }
    }

    /// Returns whether the wall clock is past every timestamp that may have been issued.
    pub(crate) fn is_bound_passed(&self, wall_clock: WallTime) -> bool {
        self.leased.hlc <= Hlc::of_wall_clock(wall_clock)
    }

    /// Returns the highest reading of the HLC.
    pub(crate) fn clock(&self) -> Hlc {
        self.clock.shown()
    }

    /// Returns the HLC reading to send to peers.
    pub(crate) fn reading_for_peers(&self, now: Instant) -> Hlc {
        if self.held_until(now).is_some() { self.clock.observed() } else { self.clock.shown() }
    }

    /// Returns the timestamp that a write would get now if the lease covered it.
    pub(crate) fn preview(&self, wall_clock: WallTime) -> Hlc {
        self.clock.preview(wall_clock)
    }

    /// Returns a version for a new write, above the HLC's readings and above `floor`. Returns `None` until a sufficient
    /// lease is durable. `earliest` is a [`Self::preview`] from during the request, for use if the lease ends before now.
    pub(crate) fn next_version(
        &mut self,
        actor: Actor,
        wall_clock: WallTime,
        earliest: Hlc,
        floor: Hlc,
    ) -> Option<Version> {
        if self.next_sequence >= self.leased.sequence || self.is_setting_back() {
            return None;
        }
        let hlc = self.clock.timestamp(wall_clock, floor).or_else(|| self.clock.timestamp_as_of(earliest, floor))?;
        let dot = Dot { actor, sequence: self.next_sequence };
        self.next_sequence += 1;
        Some(Version { hlc, dot })
    }

    /// Advances the HLC to a peer's reading, unless that is ahead by more than half the drift that replicas accept.
    pub(crate) fn observe(&mut self, wall_clock: WallTime, remote: Hlc, config: &Config) -> Result<(), ClockAhead> {
        self.clock.observe(wall_clock, remote, half(config.clock_drift_max))
    }

    /// Starts a set-back if the HLC is too far ahead of a trusted wall clock. Returns the distance and the lease to
    /// persist.
    pub(crate) fn begin_set_back(&mut self, now: Now, config: &Config) -> Option<(Duration, Leases)> {
        let ahead = self.clock.shown().ahead_of(now.wall);
        if ahead <= half(config.clock_drift_max) || self.pending.is_some() || self.held_until(now.monotonic).is_some() {
            return None;
        }
        let back_to = Hlc::of_wall_clock(now.wall);
        let leases = Leases { hlc: back_to.later_by(config.clock_drift_max), ..self.leased };
        if leases.hlc >= self.leased.hlc {
            return None;
        }
        self.pending = Some(PendingLease { leases, back_to: Some(back_to) });
        Some((ahead, leases))
    }

    fn is_setting_back(&self) -> bool {
        self.pending.is_some_and(|pending| pending.back_to.is_some())
    }

    /// Returns whether a new timestamp may be lower than one issued before the HLC was set back.
    pub(crate) fn is_behind_earlier_timestamps(&self, wall_clock: WallTime) -> bool {
        self.highest_before_set_back > Hlc::of_wall_clock(wall_clock)
    }

    /// Returns the lease extension to persist now, if any. Renewals start early and run one at a time.
    pub(crate) fn begin_renewal(&mut self, wall_clock: WallTime, config: &Config) -> Option<Leases> {
        if self.pending.is_some() {
            return None;
        }
        let next = self.clock.preview(wall_clock);
        let half_drift = half(config.clock_drift_max);
        let is_time_low = Hlc::of_wall_clock(wall_clock).later_by(half_drift) > self.leased.hlc;
        let is_ticks_low = next.later_by(half(TICKS_LEASE)) > self.leased.hlc;
        let is_sequence_low = self.next_sequence + config.sequence_lease / 2 >= self.leased.sequence;
        if !is_time_low && !is_ticks_low && !is_sequence_low {
            return None;
        }
        // An HLC that is ahead of the wall clock (after a restart or a backward step) gets only more ticks. Adding the
        // drift bound again would let a node in a crash loop run away from its peers.
        let hlc = Hlc::of_wall_clock(wall_clock).later_by(config.clock_drift_max).max(next.later_by(TICKS_LEASE));
        let hlc = self.leased.hlc.max(hlc);
        let sequence = self.leased.sequence.max(self.next_sequence + config.sequence_lease);
        let leases = Leases { hlc, sequence };
        self.pending = Some(PendingLease { leases, back_to: None });
        Some(leases)
    }

    /// Installs the pending lease, which is now durable, and sets the HLC back if the lease was for that.
    pub(crate) fn on_lease_durable(&mut self) {
        let PendingLease { leases, back_to } = self.pending.take().expect("a completed lease write was pending");
        self.leased = leases;
        match back_to {
            None => self.clock.allow(leases.hlc),
            Some(to) => {
                self.highest_before_set_back = self.highest_before_set_back.max(self.clock.shown());
                self.clock.set_back(to, leases.hlc);
            }
        }
    }

    /// Discards the pending lease after its write failed. The next client write requests a new one.
    pub(crate) fn on_lease_failed(&mut self) {
        let pending = self.pending.take();
        assert!(pending.is_some(), "a completed lease write was pending");
    }

    /// Returns whether a lease is being made durable.
    pub(crate) fn is_renewing(&self) -> bool {
        self.pending.is_some()
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.next_sequence <= self.leased.sequence.max(1), "no dot is issued beyond the durable lease");
        assert!(self.clock.shown() <= self.leased.hlc, "no timestamp is issued above the durable bound");
        assert!(self.clock.bound() == self.leased.hlc);
    }
}

fn half(span: Duration) -> Duration {
    Duration::from_micros(span.as_micros() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wall_clock(millis: u64) -> WallTime {
        WallTime::from_micros(millis * 1_000)
    }
    fn renew(timestamps: &mut TimestampAllocator, wall_clock: WallTime, config: &Config) -> Leases {
        let leases = timestamps.begin_renewal(wall_clock, config).expect("a renewal is due");
        timestamps.on_lease_durable();
        leases
    }

    #[test]
    fn no_version_is_issued_before_the_lease_is_durable() {
        let config = Config::default();
        let mut timestamps = TimestampAllocator::recover(Leases::default());
        assert_eq!(timestamps.next_version(Actor::default(), wall_clock(1), Hlc::MAX, Hlc::ZERO), None);
        assert!(timestamps.begin_renewal(wall_clock(1), &config).is_some());
        assert_eq!(timestamps.next_version(Actor::default(), wall_clock(1), Hlc::MAX, Hlc::ZERO), None);
        assert_eq!(timestamps.begin_renewal(wall_clock(1), &config), None, "one renewal at a time");
        timestamps.on_lease_durable();
        assert!(timestamps.next_version(Actor::default(), wall_clock(1), Hlc::MAX, Hlc::ZERO).is_some());
        timestamps.check_invariants();
    }

    #[test]
    fn renewal_that_outlasts_its_bound_covers_only_the_writes_that_waited_for_it() {
        let (config, mut timestamps) = (Config::default(), TimestampAllocator::recover(Leases::default()));
        let earliest = timestamps.preview(wall_clock(1_000));
        renew(&mut timestamps, wall_clock(1_000), &config);
        timestamps.observe(wall_clock(5_000), Hlc::of_wall_clock(wall_clock(5_000)), &config).unwrap();
        let later = timestamps.preview(wall_clock(5_000));
        let mut next = |earliest| {
            timestamps.next_version(Actor::default(), wall_clock(5_000), earliest, Hlc::ZERO).map(|version| version.hlc)
        };
        assert_eq!([next(earliest), next(earliest), next(later)], [Some(earliest), Some(earliest.successor()), None]);
        timestamps.check_invariants();
    }

    #[test]
    fn restart_hold_waits_for_wall_clock_up_to_drift_bound() {
        let config = Config::default();
        let restarted = |leases, micros, wall_time| {
            let mut timestamps = TimestampAllocator::recover(leases);
            timestamps.init_hold(Now { monotonic: Instant::from_micros(micros), wall: wall_time }, &config);
            timestamps
        };
        let mut timestamps = restarted(Leases::default(), 5, wall_clock(1_000));
        assert_eq!(timestamps.held_until(Instant::from_micros(5)), None, "a new node has no hold");
        let durable = renew(&mut timestamps, wall_clock(1_000), &config);

        // The lease extended 500 ms beyond the wall clock, and 100 ms of that have passed.
        let mut timestamps = restarted(durable, 7, wall_clock(1_100));
        let (before, after) = (Instant::from_micros(400_007), Instant::from_micros(400_008));
        assert_eq!(timestamps.held_until(before), Some(after));
        assert_eq!(timestamps.held_until(after), None);
        assert_eq!(
            (timestamps.reading_for_peers(before), timestamps.reading_for_peers(after)),
            (Hlc::ZERO, durable.hlc)
        );
        let remote = Hlc::of_wall_clock(wall_clock(1_101));
        timestamps.observe(wall_clock(1_100), remote, &config).unwrap();
        assert_eq!(timestamps.reading_for_peers(before), remote);

        // The wall clock was set back by an hour.
        let timestamps =
            restarted(Leases { hlc: Hlc::of_wall_clock(wall_clock(3_600_000)), ..durable }, 0, wall_clock(1));
        assert_eq!(timestamps.held_until(Instant::ZERO), Some(Instant::ZERO + config.clock_drift_max));
    }

    #[test]
    fn dots_and_timestamps_increase_across_crashes() {
        let config = Config { sequence_lease: 4, ..Config::default() };
        let mut timestamps = TimestampAllocator::recover(Leases::default());
        let mut durable = renew(&mut timestamps, wall_clock(10), &config);
        let mut highest = Version::ABSENT;
        for restart in 0..20 {
            // The wall clock steps back after every crash.
            let wall_clock = wall_clock(1_000 - restart * 50);
            for _ in 0..7 {
                if let Some(version) = timestamps.next_version(Actor::default(), wall_clock, Hlc::MAX, Hlc::ZERO) {
                    assert!(version.hlc > highest.hlc);
                    assert!(version.dot > highest.dot);
                    highest = version;
                }
                if timestamps.begin_renewal(wall_clock, &config).is_some() {
                    durable = timestamps.pending.unwrap().leases;
                    timestamps.on_lease_durable();
                }
                timestamps.check_invariants();
            }
            timestamps = TimestampAllocator::recover(durable);
        }
        assert!(highest.dot.sequence >= 20);
    }

    #[test]
    fn crash_loop_keeps_lease_near_wall_clock() {
        let config = Config::default();
        let mut durable = Leases::default();
        for _ in 0..100 {
            let mut timestamps = TimestampAllocator::recover(durable);
            durable = renew(&mut timestamps, wall_clock(1_000), &config);
        }
        let limit =
            Hlc::of_wall_clock(wall_clock(1_000)).later_by(config.clock_drift_max).later_by(Duration::from_millis(101));
        assert!(durable.hlc <= limit);
    }
}
