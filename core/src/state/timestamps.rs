//! Issues HLC timestamps and dots for new writes, always under a durable lease.
//!
//! A lease is an upper bound on timestamps and dot sequence numbers, written to the log before any value below it is
//! used. After a crash the node resumes from the last bound. No dot is therefore issued twice, and the hybrid logical
//! clock (HLC) never goes back across restarts.
//!
//! The timestamp lease extends `clock_drift_max` beyond the wall clock, so a restarted node never starts further in the
//! future than its peers accept. Under load the lease is renewed early, when half of it is used.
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
pub(crate) struct Stamps {
    clock: HybridClock,
    next_sequence: u64,
    leased: Leases,
    /// The lease being made durable.
    asked: Option<Asked>,
    hold: Hold,
    /// The highest timestamp reached before the HLC was set back.
    ran_ahead_to: Hlc,
}

/// A lease that is being made durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Asked {
    leases: Leases,
    /// The time to set the HLC back to, if this lease is for a set-back.
    back_to: Option<Hlc>,
}

/// The hold on `lww` timestamps while a restarted HLC is ahead of the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Hold {
    /// The wall clock has not been read yet in this boot.
    Unjudged,
    /// Timestamps are held until this instant, which may be in the past.
    Until(Instant),
}

impl Stamps {
    /// Starts above every timestamp and dot that may have been issued.
    pub(crate) fn recover(leases: Leases) -> Self {
        Self {
            clock: HybridClock::recover(leases.hlc),
            // Sequence number 0 is reserved for the dot of an absent value.
            next_sequence: leases.sequence.max(1),
            leased: leases,
            asked: None,
            hold: Hold::Unjudged,
            ran_ahead_to: Hlc::ZERO,
        }
    }

    /// Computes the restart hold from the first wall-clock reading of this boot. The hold is at most `clock_drift_max`:
    /// a wall clock that was set back further will not catch up soon, so logical ticks have to do.
    pub(crate) fn look_at_wall(&mut self, now: Now, config: &Config) {
        if self.hold == Hold::Unjudged {
            let ahead = self.clock.last().successor().ahead_of(now.wall);
            self.hold = Hold::Until(now.monotonic + ahead.min(config.clock_drift_max));
        }
    }

    /// Returns the end of the hold on `lww` timestamps, or `None` if it has ended.
    pub(crate) fn held_until(&self, now: Instant) -> Option<Instant> {
        match self.hold {
            Hold::Until(at) if now < at => Some(at),
            Hold::Until(_) => None,
            Hold::Unjudged => unreachable!("the hold is initialized before the first input is handled"),
        }
    }

    /// Returns the highest reading of the HLC.
    pub(crate) fn clock(&self) -> Hlc {
        self.clock.shown()
    }

    /// Returns the HLC reading to send to peers.
    pub(crate) fn reading(&self, now: Instant) -> Hlc {
        if self.held_until(now).is_some() { self.clock.heard() } else { self.clock.shown() }
    }

    /// Returns a version for a new write, above the HLC's readings and above `floor`. Returns `None` until a sufficient
    /// lease is durable.
    pub(crate) fn version(&mut self, actor: Actor, wall: WallTime, floor: Hlc) -> Option<Version> {
        if self.next_sequence >= self.leased.sequence || self.is_going_back() {
            return None;
        }
        let hlc = self.clock.stamp(wall, floor)?;
        let dot = Dot { actor, sequence: self.next_sequence };
        self.next_sequence += 1;
        Some(Version { hlc, dot })
    }

    /// Advances the HLC to a peer's reading, unless that is ahead by more than half the drift that replicas accept.
    pub(crate) fn observe(&mut self, wall: WallTime, seen: Hlc, config: &Config) -> Result<(), ClockAhead> {
        self.clock.observe(wall, seen, half(config.clock_drift_max))
    }

    /// Starts a set-back if the HLC is too far ahead of a trusted wall clock. Returns the distance and the lease to
    /// persist.
    pub(crate) fn set_back(&mut self, now: Now, config: &Config) -> Option<(Duration, Leases)> {
        let ahead = self.clock.shown().ahead_of(now.wall);
        if ahead <= half(config.clock_drift_max) || self.asked.is_some() || self.held_until(now.monotonic).is_some() {
            return None;
        }
        let back_to = Hlc::of_wall(now.wall);
        let leases = Leases { hlc: back_to.later_by(config.clock_drift_max), ..self.leased };
        if leases.hlc >= self.leased.hlc {
            return None;
        }
        self.asked = Some(Asked { leases, back_to: Some(back_to) });
        Some((ahead, leases))
    }

    fn is_going_back(&self) -> bool {
        self.asked.is_some_and(|asked| asked.back_to.is_some())
    }

    /// Returns whether a new timestamp may be lower than one issued before the HLC was set back.
    pub(crate) fn is_behind_itself(&self, wall: WallTime) -> bool {
        self.ran_ahead_to > Hlc::of_wall(wall)
    }

    /// Returns the lease extension to persist now, if any. Renewals start early and run one at a time.
    pub(crate) fn renewal(&mut self, wall: WallTime, config: &Config) -> Option<Leases> {
        if self.asked.is_some() {
            return None;
        }
        let next = self.clock.preview(wall);
        let half_drift = half(config.clock_drift_max);
        let wall_short = Hlc::of_wall(wall).later_by(half_drift) > self.leased.hlc;
        let ticks_short = next.later_by(half(TICKS_LEASE)) > self.leased.hlc;
        let sequence_short = self.next_sequence + config.sequence_lease / 2 >= self.leased.sequence;
        if !wall_short && !ticks_short && !sequence_short {
            return None;
        }
        // An HLC that is ahead of the wall clock (after a restart or a backward step) gets only more ticks. Adding the
        // drift bound again would let a node in a crash loop run away from its peers.
        let hlc = Hlc::of_wall(wall).later_by(config.clock_drift_max).max(next.later_by(TICKS_LEASE));
        let hlc = self.leased.hlc.max(hlc);
        let sequence = self.leased.sequence.max(self.next_sequence + config.sequence_lease);
        let leases = Leases { hlc, sequence };
        self.asked = Some(Asked { leases, back_to: None });
        Some(leases)
    }

    /// Installs the pending lease, which is now durable, and sets the HLC back if the lease was for that.
    pub(crate) fn leased(&mut self) {
        let Asked { leases, back_to } = self.asked.take().expect("a completed lease write was pending");
        self.leased = leases;
        match back_to {
            None => self.clock.allow(leases.hlc),
            Some(to) => {
                self.ran_ahead_to = self.ran_ahead_to.max(self.clock.shown());
                self.clock.set_back(to, leases.hlc);
            }
        }
    }

    /// Discards the pending lease after its write failed. The next client write requests a new one.
    pub(crate) fn lease_failed(&mut self) {
        let asked = self.asked.take();
        assert!(asked.is_some(), "a completed lease write was pending");
    }

    /// Returns whether a lease is being made durable.
    pub(crate) fn is_renewing(&self) -> bool {
        self.asked.is_some()
    }

    pub(crate) fn invariants(&self) {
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

    fn wall(millis: u64) -> WallTime {
        WallTime::from_micros(millis * 1_000)
    }
    fn renew(stamps: &mut Stamps, wall: WallTime, config: &Config) -> Leases {
        let leases = stamps.renewal(wall, config).expect("a renewal is due");
        stamps.leased();
        leases
    }

    #[test]
    fn nothing_is_given_out_before_the_lease_is_durable() {
        let config = Config::default();
        let mut stamps = Stamps::recover(Leases::default());
        assert_eq!(stamps.version(Actor::default(), wall(1), Hlc::ZERO), None);
        assert!(stamps.renewal(wall(1), &config).is_some());
        assert_eq!(stamps.version(Actor::default(), wall(1), Hlc::ZERO), None);
        assert_eq!(stamps.renewal(wall(1), &config), None, "one renewal at a time");
        stamps.leased();
        assert!(stamps.version(Actor::default(), wall(1), Hlc::ZERO).is_some());
        stamps.invariants();
    }

    #[test]
    fn a_restarted_clock_lets_its_wall_catch_up_but_not_for_ever() {
        let config = Config::default();
        let restarted = |leases, micros, wall| {
            let mut stamps = Stamps::recover(leases);
            stamps.look_at_wall(Now { monotonic: Instant::from_micros(micros), wall }, &config);
            stamps
        };
        let mut stamps = restarted(Leases::default(), 5, wall(1_000));
        assert_eq!(stamps.held_until(Instant::from_micros(5)), None, "a new node has no hold");
        let durable = renew(&mut stamps, wall(1_000), &config);

        // The lease extended 500 ms beyond the wall clock, and 100 ms of that have passed.
        let mut stamps = restarted(durable, 7, wall(1_100));
        let (before, after) = (Instant::from_micros(400_007), Instant::from_micros(400_008));
        assert_eq!(stamps.held_until(before), Some(after));
        assert_eq!(stamps.held_until(after), None);
        assert_eq!((stamps.reading(before), stamps.reading(after)), (Hlc::ZERO, durable.hlc));
        let heard = Hlc::of_wall(wall(1_101));
        stamps.observe(wall(1_100), heard, &config).unwrap();
        assert_eq!(stamps.reading(before), heard);

        // The wall clock was set back by an hour.
        let stamps = restarted(Leases { hlc: Hlc::of_wall(wall(3_600_000)), ..durable }, 0, wall(1));
        assert_eq!(stamps.held_until(Instant::ZERO), Some(Instant::ZERO + config.clock_drift_max));
    }

    #[test]
    fn a_crash_never_repeats_a_dot_or_goes_back_in_time() {
        let config = Config { sequence_lease: 4, ..Config::default() };
        let mut stamps = Stamps::recover(Leases::default());
        let mut durable = renew(&mut stamps, wall(10), &config);
        let mut highest = Version::ABSENT;
        for life in 0..20 {
            // The wall clock steps back after every crash.
            let wall = wall(1_000 - life * 50);
            for _ in 0..7 {
                if let Some(version) = stamps.version(Actor::default(), wall, Hlc::ZERO) {
                    assert!(version.hlc > highest.hlc);
                    assert!(version.dot > highest.dot);
                    highest = version;
                }
                if stamps.renewal(wall, &config).is_some() {
                    durable = stamps.asked.unwrap().leases;
                    stamps.leased();
                }
                stamps.invariants();
            }
            stamps = Stamps::recover(durable);
        }
        assert!(highest.dot.sequence >= 20);
    }

    #[test]
    fn a_crash_loop_does_not_run_away_from_the_wall() {
        let config = Config::default();
        let mut durable = Leases::default();
        for _ in 0..100 {
            let mut stamps = Stamps::recover(durable);
            durable = renew(&mut stamps, wall(1_000), &config);
        }
        let limit = Hlc::of_wall(wall(1_000)).later_by(config.clock_drift_max).later_by(Duration::from_millis(101));
        assert!(durable.hlc <= limit);
    }
}
