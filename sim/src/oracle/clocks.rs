//! Clock oracle: a node's hybrid logical clock (HLC) never goes back, even across restarts, and stays close to the
//! node's own wall clock. New writes get timestamps only from a wall clock that a majority may have agreed with.
//!
//! The upper bound on the HLC is the largest wall-clock reading so far, plus the allowed drift, plus one tick per
//! timestamp issued, plus one millisecond of ticks per process start (which the timestamp lease adds while the wall
//! clock is behind).
//!
//! There is one exception. An HLC that has run far ahead may be reset to the wall clock, once for each reset that the
//! node has announced, and only if that wall clock can be trusted. The reset is permanent: from then on, even after a
//! crash, the bound uses only later wall-clock readings.
//!
//! Across nodes, a node that has received an HLC value that was not far ahead must issue larger timestamps. So if a
//! write reached a node before that node issued a second write, the second write wins, however wrong the wall clocks
//! are.
//!
//! The oracle cannot know which peers a wall clock actually agreed with, because replies take time and silence does not
//! revoke trust. It does know that wall clocks that were never close have never agreed. A node stores its peers'
//! readings relative to its monotonic clock, so if that clock drifts, it may consider wall clocks close that were close
//! only at another time.

use super::property::{Judgement, Property, broken};
use super::ttl::Walls;
use quorate_core::types::time::{Duration, Now, WallTime};
use quorate_core::types::version::Hlc;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const TICKS_PER_BOOT: u64 = 1_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Clocks {
    drift_max: u64,
    /// The smallest cluster size seen so far. Trust gained from a majority of that size persists.
    members: usize,
    /// The maximum age of a peer's wall-clock reading on arrival.
    age_max: i64,
    nodes: Vec<Seen>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Seen {
    last: u64,
    wall_max_ticks: u64,
    /// The largest wall-clock reading ever, regardless of resets.
    wall_ever_ticks: u64,
    allowance: u64,
    /// The largest HLC value that the node has received and had to adopt, since its last start or reset.
    heard: Hlc,
    /// An announced reset: the lowest value the HLC may go back to, and the largest wall-clock reading since the
    /// announcement.
    back: Option<(u64, u64)>,
    wall: WallTime,
    /// The real time at which the clocks were last read.
    at: u64,
    stands: Stand,
    /// Every offset that the wall clock has had, in units of [`Clocks::step`].
    stood: BTreeSet<Stand>,
    /// The minimum and maximum lead of the monotonic clock over real time, in the same units.
    drifted: Option<(i64, i64)>,
}

/// The lead of a wall clock over the node's monotonic clock and over real time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Stand {
    lead: i64,
    off: i64,
}

impl Clocks {
    pub(crate) fn new(founders: usize, nodes: usize, drift_max: u64, age_max: u64) -> Self {
        Self { drift_max, members: founders, age_max: age_max as i64, nodes: vec![Seen::default(); nodes] }
    }

    /// Records that some node has applied a configuration with `members` members.
    pub(crate) fn configured(&mut self, members: usize) {
        self.members = members.min(self.members);
    }

    /// Returns the granularity with which wall-clock offsets are distinguished.
    fn step(&self) -> i64 {
        (self.drift_max / 8).max(1) as i64
    }

    pub(crate) fn booted(&mut self, node: usize) {
        self.nodes[node].allowance += TICKS_PER_BOOT;
        self.nodes[node].heard = Hlc::ZERO;
    }

    /// Records that `node` processed a message that carried the HLC value `clock`.
    pub(crate) fn heard(&mut self, node: usize, read: Now, clock: Hlc) {
        let is_near = clock <= Hlc::of_wall(read.wall).later_by(Duration::from_micros(self.drift_max / 2));
        if is_near {
            self.nodes[node].heard = clock.max(self.nodes[node].heard);
        }
    }

    /// Checks that a new timestamp is larger than every HLC value that the node had to adopt.
    pub(crate) fn follows(&self, node: usize, stamp: Hlc) -> Judgement {
        let heard = self.nodes[node].heard;
        if stamp > heard {
            return Ok(());
        }
        let (stamp, heard) = (stamp.as_ticks(), heard.as_ticks());
        broken(
            Property::StampsFollow,
            format!("a write got timestamp {stamp} from a node that had already received clock value {heard}"),
        )
    }

    /// Records that `node` issued a timestamp, and checks that its wall clock can be trusted. `by_wall_clock` is false
    /// if the timestamp is instead the successor of the version that a majority holds.
    pub(crate) fn stamped(&mut self, node: usize, by_wall: bool) -> Judgement {
        self.nodes[node].allowance += 1;
        if !by_wall || self.may_be_trusted(node) {
            return Ok(());
        }
        broken(
            Property::TrustedStamps,
            "a write got its timestamp from a wall clock that was never close to those of a majority",
        )
    }

    /// Returns the limit above which timestamps are too far ahead of the node's wall clock.
    pub(crate) fn bound(&self, node: usize) -> Hlc {
        Hlc::of_wall(self.nodes[node].wall).later_by(Duration::from_micros(self.drift_max))
    }

    /// Returns the range that wall clocks could show now, given every offset from real time that any of them has had.
    pub(crate) fn walls(&self, node: usize) -> Walls {
        let (now, step) = (self.nodes[node].at as i64, self.step());
        let offs = self.nodes.iter().flat_map(|seen| &seen.stood).map(|stand| stand.off.saturating_mul(step));
        let (least, most) = offs.fold((i64::MAX, 0), |(least, most), off| (least.min(off), most.max(off + step)));
        let wall = |off: i64| Hlc::of_wall(WallTime::from_micros(now.saturating_add(off).max(0) as u64));
        Walls { least: wall(least), most: wall(most) }
    }

    /// Returns the real time at which the node's clocks were last read.
    pub(crate) fn now(&self, node: usize) -> u64 {
        self.nodes[node].at
    }

    /// Returns the node's last wall-clock reading.
    pub(crate) fn wall(&self, node: usize) -> Hlc {
        Hlc::of_wall(self.nodes[node].wall)
    }

    /// Returns whether a majority may have agreed with the node's wall clock since its last jump.
    fn may_be_trusted(&self, node: usize) -> bool {
        let own = &self.nodes[node];
        // Allow a quarter of the drift bound each for agreement and for changes too small to be a jump, plus two units
        // for rounding.
        let (same, near) = (2 + 2, 2 + 2 + self.age_max / self.step() + 1);
        let (slowest, fastest) = own.drifted.unwrap_or_default();
        let since = own.stood.iter().filter(|stand| (stand.lead - own.stands.lead).abs() <= same);
        since.into_iter().any(|own| {
            let looks_near = own.lead + slowest - near..=own.lead + fastest + near;
            let agreed = |other: &Seen| other.stood.iter().any(|other| looks_near.contains(&other.off));
            let others = self.nodes.iter().enumerate().filter(|(other, seen)| *other != node && agreed(seen)).count();
            2 * (others + 1) > self.members
        })
    }

    /// Resets the bounds for a new incarnation, which need not continue the old one's clock. An older copy of the disk
    /// may hold a timestamp lease based on wall-clock readings from before a reset, so the largest reading ever
    /// applies.
    pub(crate) fn reborn(&mut self, node: usize) {
        let seen = &mut self.nodes[node];
        (seen.last, seen.wall_max_ticks, seen.back) = (0, seen.wall_ever_ticks, None);
    }

    /// Records a reading of the node's clocks at real time `at`.
    pub(crate) fn read(&mut self, node: usize, at: u64, read: Now) {
        let step = self.step();
        let seen = &mut self.nodes[node];
        (seen.wall, seen.at) = (read.wall, at);
        let monotonic = read.monotonic.as_micros();
        let ahead = |one: u64, other: u64| (one as i64).saturating_sub(other as i64).div_euclid(step);
        let drift = ahead(monotonic, at);
        let (slowest, fastest) = seen.drifted.unwrap_or((drift, drift));
        seen.drifted = Some((slowest.min(drift), fastest.max(drift)));
        let wall = read.wall.as_micros();
        let stands = Stand { lead: ahead(wall, monotonic), off: ahead(wall, at) };
        if seen.stands != stands || seen.stood.is_empty() {
            seen.stands = stands;
            seen.stood.insert(stands);
        }
    }

    /// Checks the node's HLC value after it has handled an input.
    pub(crate) fn shows(&mut self, node: usize, at: u64, read: Now, clock: Hlc) -> Judgement {
        self.read(node, at, read);
        let drift_max_ticks = self.drift_max.saturating_mul(1_000);
        let seen = &mut self.nodes[node];
        let ticks = clock.as_ticks();
        let wall = Hlc::of_wall(read.wall).as_ticks();
        seen.wall_max_ticks = seen.wall_max_ticks.max(wall);
        seen.wall_ever_ticks = seen.wall_ever_ticks.max(wall);
        let goes_back = ticks < seen.last;
        if let Some((to, wall_max)) = &mut seen.back {
            *wall_max = wall.max(*wall_max);
            if goes_back && ticks >= *to {
                (seen.last, seen.wall_max_ticks, seen.back, seen.heard) = (ticks, *wall_max, None, Hlc::ZERO);
            }
        }
        if ticks < seen.last {
            let words = format!("the hybrid logical clock went back from {} to {ticks}", seen.last);
            return broken(Property::ClockForward, words);
        }
        seen.last = ticks;
        let limit = seen.wall_max_ticks.saturating_add(drift_max_ticks).saturating_add(seen.allowance);
        if ticks > limit {
            return broken(
                Property::ClockForward,
                format!("the hybrid logical clock is at {ticks}, above its bound of {limit}"),
            );
        }
        Ok(())
    }

    /// Checks a node's announcement that its HLC has run ahead and will be reset.
    pub(crate) fn set_back(&mut self, node: usize, read: Now) -> Judgement {
        let is_trusted = self.may_be_trusted(node);
        let wall = Hlc::of_wall(read.wall).as_ticks();
        let has_run_away = self.nodes[node].last > wall.saturating_add(self.drift_max.saturating_mul(500));
        if is_trusted && has_run_away {
            self.nodes[node].back = Some((wall, wall));
            return Ok(());
        }
        let why =
            if is_trusted { "that it was already close to" } else { "that was never close to those of a majority" };
        let words =
            format!("the hybrid logical clock is being reset from {} to a wall clock {why}", self.nodes[node].last);
        broken(Property::ClockForward, words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::time::Instant;

    fn read(wall: u64) -> Now {
        Now { monotonic: Instant::from_micros(wall), wall: WallTime::from_micros(wall) }
    }
    fn ticks(ticks: u64) -> Hlc {
        Hlc::from_ticks(ticks).unwrap()
    }

    #[test]
    fn a_clock_that_goes_back_or_runs_away_is_seen() {
        let mut clocks = Clocks::new(1, 1, 500, 1);
        let shows = |clocks: &mut Clocks, wall, clock| clocks.shows(0, wall, read(wall), ticks(clock));
        assert!(shows(&mut clocks, 10, 10_000).is_ok());
        assert!(shows(&mut clocks, 3, 10_001).is_ok());
        assert!(shows(&mut clocks, 3, 10_000).is_err(), "the clock went back");
        assert!(shows(&mut clocks, 3, 510_000).is_ok());
        assert!(shows(&mut clocks, 3, 510_001).is_err(), "the clock exceeded its bound");
        clocks.booted(0);
        assert!(shows(&mut clocks, 3, 1_510_000).is_ok());
        // A reset is allowed once and is permanent.
        assert!(clocks.set_back(0, read(4)).is_ok());
        assert!(shows(&mut clocks, 4, 1_510_000).is_ok(), "the reset is not durable yet");
        assert!(shows(&mut clocks, 4, 5_000).is_ok());
        assert!(shows(&mut clocks, 4, 4_999).is_err(), "only one reset was announced");
        assert!(clocks.set_back(0, read(4)).is_err(), "the clock had not run ahead");
        assert!(shows(&mut clocks, 4, 1_510_000).is_err(), "the clock returned to its value before the reset");
    }

    #[test]
    fn a_stamp_by_a_wall_that_nobody_was_ever_near_is_seen() {
        const HOUR: u64 = 3_600_000_000;
        let mut clocks = Clocks::new(3, 3, 500_000, 1_000);
        let show = |clocks: &mut Clocks, node, at, off| {
            let now = Now { monotonic: Instant::from_micros(at), wall: WallTime::from_micros(at + off) };
            clocks.shows(node, at, now, Hlc::ZERO).map_err(drop).unwrap();
        };
        (0..3).for_each(|node| show(&mut clocks, node, 1_000, 0));
        assert!(clocks.stamped(0, true).is_ok());
        show(&mut clocks, 0, 2_000, HOUR);
        assert!(clocks.stamped(0, true).is_err());
        assert!(clocks.set_back(0, read(0)).is_err());
        assert!(clocks.stamped(0, false).is_ok());
        show(&mut clocks, 1, 3_000, HOUR);
        assert!(clocks.stamped(0, true).is_ok(), "two of three wall clocks agree");
    }
}
