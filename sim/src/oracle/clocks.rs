//! A4: a node's clock never goes back, not across restarts either, and never runs away from the node's own wall. And new
//! writes are stamped only by a wall that a majority may have agreed with.
//!
//! The bound: the largest wall reading so far, the allowed drift, one tick for each stamp given out, and for each boot
//! the millisecond of ticks that its lease adds while the wall stands behind.
//!
//! One exception: a clock that has run away may go back to its wall, once for each time that its node has said so before,
//! under a wall that can be trusted, and for good. From then on it is bound by the walls that it has read since, after a
//! crash too.
//!
//! Clocks promise something across nodes as well: whoever has heard of a clock that was not far ahead stamps later than
//! that one showed. So of two writes, the later by a node that the first one had come to, the later wins, however wrong walls
//! are.
//!
//! Whom a wall agreed with no oracle can know: answers take time, and silence takes no trust away. What it can know is
//! that walls which have never been near each other have never agreed. A node keeps what it was told against its monotonic
//! clock, so one whose monotonic clock drifts takes walls for near that were so at another time.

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
    /// The fewest members that a majority has been one of: trust that was won then lasts.
    members: usize,
    /// How old a reading of a peer's wall may be when it comes.
    age_max: i64,
    nodes: Vec<Seen>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Seen {
    last: u64,
    wall_max_ticks: u64,
    /// The largest wall reading ever, whatever was set back since.
    wall_ever_ticks: u64,
    allowance: u64,
    /// The largest clock that it has heard of and had to follow, in this boot and since it was set back.
    heard: Hlc,
    /// It may go back so far, as its node has said; and the largest wall reading since then.
    back: Option<(u64, u64)>,
    wall: WallTime,
    /// When it was read last, in true time.
    at: u64,
    stands: Stand,
    /// Every way in which its wall has stood, in steps of [`Clocks::step`].
    stood: BTreeSet<Stand>,
    /// How far its monotonic clock was ahead of the true time, at least and at most, in the same steps.
    drifted: Option<(i64, i64)>,
}

/// How far a wall is ahead of the node's own monotonic clock, and of the true time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Stand {
    lead: i64,
    off: i64,
}

impl Clocks {
    pub(crate) fn new(founders: usize, nodes: usize, drift_max: u64, age_max: u64) -> Self {
        Self { drift_max, members: founders, age_max: age_max as i64, nodes: vec![Seen::default(); nodes] }
    }

    /// Some node counts so many members.
    pub(crate) fn configured(&mut self, members: usize) {
        self.members = members.min(self.members);
    }

    /// Ways in which a wall stands are told apart by this much.
    fn step(&self) -> i64 {
        (self.drift_max / 8).max(1) as i64
    }

    pub(crate) fn booted(&mut self, node: usize) {
        self.nodes[node].allowance += TICKS_PER_BOOT;
        self.nodes[node].heard = Hlc::ZERO;
    }

    /// A node has acted on a message that was sent when a clock showed this.
    pub(crate) fn heard(&mut self, node: usize, read: Now, clock: Hlc) {
        let is_near = clock <= Hlc::of_wall(read.wall).later_by(Duration::from_micros(self.drift_max / 2));
        if is_near {
            self.nodes[node].heard = clock.max(self.nodes[node].heard);
        }
    }

    /// A node stamps a write.
    pub(crate) fn follows(&self, node: usize, stamp: Hlc) -> Judgement {
        let heard = self.nodes[node].heard;
        if stamp > heard {
            return Ok(());
        }
        let (stamp, heard) = (stamp.as_ticks(), heard.as_ticks());
        broken(Property::StampsFollow, format!("a write was stamped {stamp} by a node that had heard of {heard}"))
    }

    /// A node stamps a write. `by_wall`: by its clock, not as the successor of what a majority holds.
    pub(crate) fn stamped(&mut self, node: usize, by_wall: bool) -> Judgement {
        self.nodes[node].allowance += 1;
        if !by_wall || self.may_be_trusted(node) {
            return Ok(());
        }
        broken(Property::TrustedStamps, "a write was stamped by a wall that no majority was ever near")
    }

    /// Stamps above this are too far ahead for the node's wall.
    pub(crate) fn bound(&self, node: usize) -> Hlc {
        Hlc::of_wall(self.nodes[node].wall).later_by(Duration::from_micros(self.drift_max))
    }

    /// What walls would show now if each stood to the true time as any of them ever has.
    pub(crate) fn walls(&self, node: usize) -> Walls {
        let (now, step) = (self.nodes[node].at as i64, self.step());
        let offs = self.nodes.iter().flat_map(|seen| &seen.stood).map(|stand| stand.off.saturating_mul(step));
        let (least, most) = offs.fold((i64::MAX, 0), |(least, most), off| (least.min(off), most.max(off + step)));
        let wall = |off: i64| Hlc::of_wall(WallTime::from_micros(now.saturating_add(off).max(0) as u64));
        Walls { least: wall(least), most: wall(most) }
    }

    /// The true time at which a node's clocks were read last.
    pub(crate) fn now(&self, node: usize) -> u64 {
        self.nodes[node].at
    }

    /// The wall of a node, as it was read last.
    pub(crate) fn wall(&self, node: usize) -> Hlc {
        Hlc::of_wall(self.nodes[node].wall)
    }

    /// Whether a majority may have agreed with the node's wall since it stands as it does.
    fn may_be_trusted(&self, node: usize) -> bool {
        let own = &self.nodes[node];
        // A quarter of the drift each for agreement and for what is no step, two steps for rounding.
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

    /// A new life of a node owes nothing to the one before; and an older copy of its disk has leased stamps by the walls of its
    /// time, which may have been set back since.
    pub(crate) fn reborn(&mut self, node: usize) {
        let seen = &mut self.nodes[node];
        (seen.last, seen.wall_max_ticks, seen.back) = (0, seen.wall_ever_ticks, None);
    }

    /// Somebody reads a node's clocks.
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

    /// What a node's clock shows after an input.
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
            let words = format!("the clock went back from {} to {ticks}", seen.last);
            return broken(Property::ClockForward, words);
        }
        seen.last = ticks;
        let limit = seen.wall_max_ticks.saturating_add(drift_max_ticks).saturating_add(seen.allowance);
        if ticks > limit {
            return broken(Property::ClockForward, format!("the clock shows {ticks}, above its bound {limit}"));
        }
        Ok(())
    }

    /// A node says that its clock has run away and goes back.
    pub(crate) fn set_back(&mut self, node: usize, read: Now) -> Judgement {
        let is_trusted = self.may_be_trusted(node);
        let wall = Hlc::of_wall(read.wall).as_ticks();
        let has_run_away = self.nodes[node].last > wall.saturating_add(self.drift_max.saturating_mul(500));
        if is_trusted && has_run_away {
            self.nodes[node].back = Some((wall, wall));
            return Ok(());
        }
        let why = if is_trusted { "that it was near to" } else { "that no majority was ever near" };
        let words = format!("the clock goes back from {} to a wall {why}", self.nodes[node].last);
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
        assert!(shows(&mut clocks, 3, 10_000).is_err(), "it went back");
        assert!(shows(&mut clocks, 3, 510_000).is_ok());
        assert!(shows(&mut clocks, 3, 510_001).is_err(), "it ran away");
        clocks.booted(0);
        assert!(shows(&mut clocks, 3, 1_510_000).is_ok());
        // Set back, once and for good.
        assert!(clocks.set_back(0, read(4)).is_ok());
        assert!(shows(&mut clocks, 4, 1_510_000).is_ok(), "not durable yet");
        assert!(shows(&mut clocks, 4, 5_000).is_ok());
        assert!(shows(&mut clocks, 4, 4_999).is_err(), "that was told once");
        assert!(clocks.set_back(0, read(4)).is_err(), "it had not run away");
        assert!(shows(&mut clocks, 4, 1_510_000).is_err(), "it is back where it was");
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
        assert!(clocks.stamped(0, true).is_ok(), "two of three");
    }
}
