//! Clock oracle: a node's hybrid logical clock (HLC) never goes back, even across restarts, and stays close to the
//! node's own wall clock. New writes get timestamps only from a wall clock that a majority may have agreed with.
//! For a node that serves only its region, or was admitted, it may be a majority of the region.
//!
//! The upper bound on the HLC is the largest wall-clock reading so far, plus the allowed drift, plus one tick per
//! timestamp issued, plus one millisecond of ticks per process start (which the timestamp lease adds while the wall
//! clock is behind).
//!
//! There is one exception. An HLC that has run far ahead may be reset to the wall clock, once for each reset that the
//! node has announced, and only if that wall clock can be trusted. The reset is permanent: from then on, even after a
//! crash, the bound uses only later wall-clock readings.
//!
//! Across nodes, a node that has received an HLC value that was not far ahead must give larger timestamps to later
//! requests. So if a write reached a node before that node accepted a second write, the second write wins, however
//! wrong the wall clocks are.
//!
//! The oracle cannot know which peers a wall clock actually agreed with, because replies take time and silence does not
//! revoke trust. It does know that wall clocks that were never close have never agreed. A node stores its peers'
//! readings relative to its monotonic clock, so if that clock drifts, it may consider wall clocks close that were close
//! only at another time.

use super::ttl::WallClockRange;
use crate::oracle::property::{CheckResult, Property, fail_check};
use quorate_core::types::time::{Duration, Now, WallTime};
use quorate_core::types::version::Hlc;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const TICKS_PER_BOOT: u64 = 1_000_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ClockOracle {
    drift_max: u64,
    /// The smallest cluster size seen so far. Trust gained from a majority of that size persists.
    min_members: usize,
    /// The maximum age of a peer's wall-clock reading on arrival.
    age_max: i64,
    /// Whether any node has distrusted its wall clock. Such a node checks TTLs against an estimate of its peers' time.
    has_estimates: bool,
    nodes: Vec<NodeClocks>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct NodeClocks {
    last_ticks: u64,
    wall_clock_max_ticks: u64,
    /// The largest wall-clock reading ever, regardless of resets.
    wall_clock_ever_ticks: u64,
    allowance: u64,
    /// The largest HLC value that the node has received and had to adopt, since its last start or reset.
    max_received: Hlc,
    /// The value of `max_received` when each request began, by request counter.
    received_before: BTreeMap<u64, Hlc>,
    /// An announced reset: the lowest value the HLC may go back to, and the largest wall-clock reading since the
    /// announcement.
    pending_reset: Option<(u64, u64)>,
    wall_clock: WallTime,
    /// The real time at which the clocks were last read.
    read_at: u64,
    offset: WallClockOffset,
    /// Every offset that the wall clock has had, in units of [`ClockOracle::offset_unit`].
    past_offsets: BTreeSet<WallClockOffset>,
    /// The minimum and maximum lead of the monotonic clock over real time, in the same units.
    drift_range: Option<(i64, i64)>,
    /// The other members of its region, if their agreement suffices for this process.
    region_peers: Vec<usize>,
}

/// The lead of a wall clock over the node's monotonic clock and over real time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct WallClockOffset {
    from_monotonic: i64,
    from_real_time: i64,
}

impl ClockOracle {
    pub(crate) fn new(bootstrap_nodes: usize, nodes: usize, drift_max: u64, age_max: u64) -> Self {
        Self {
            drift_max,
            min_members: bootstrap_nodes,
            age_max: age_max as i64,
            has_estimates: false,
            nodes: vec![NodeClocks::default(); nodes],
        }
    }

    /// Records that some node has applied a configuration with `members` members.
    pub(crate) fn on_config_applied(&mut self, members: usize) {
        self.min_members = members.min(self.min_members);
    }

    /// Returns the granularity with which wall-clock offsets are distinguished.
    fn offset_unit(&self) -> i64 {
        (self.drift_max / 8).max(1) as i64
    }

    pub(crate) fn on_node_started(&mut self, node: usize) {
        self.nodes[node].allowance += TICKS_PER_BOOT;
        self.nodes[node].max_received = Hlc::ZERO;
        self.nodes[node].received_before.clear();
        self.nodes[node].region_peers.clear();
    }

    pub(crate) fn on_distrust(&mut self) {
        self.has_estimates = true;
    }

    pub(crate) fn on_trusts_region(&mut self, node: usize, peers: Vec<usize>) {
        self.nodes[node].region_peers = peers;
    }

    pub(crate) fn on_request_started(&mut self, node: usize, counter: u64) {
        let state = &mut self.nodes[node];
        state.received_before.insert(counter, state.max_received);
    }

    /// Records that `node` processed a message that carried the HLC value `clock`.
    pub(crate) fn on_clock_received(&mut self, node: usize, read: Now, clock: Hlc) {
        let is_near = clock <= Hlc::of_wall_clock(read.wall).later_by(Duration::from_micros(self.drift_max / 2));
        if is_near {
            self.nodes[node].max_received = clock.max(self.nodes[node].max_received);
        }
    }

    /// Checks that a new timestamp is larger than every HLC value that the node had to adopt before the request.
    pub(crate) fn check_timestamp_order(&self, node: usize, counter: u64, timestamp: Hlc) -> CheckResult {
        let max_received = self.nodes[node].received_before.get(&counter).copied().unwrap_or(Hlc::ZERO);
        if timestamp > max_received {
            return Ok(());
        }
        let (timestamp, max_received) = (timestamp.as_ticks(), max_received.as_ticks());
        fail_check(
            Property::StampsFollow,
            format!(
                "a write got timestamp {timestamp} from a node that had already received clock value {max_received}"
            ),
        )
    }

    /// Records that `node` issued a timestamp, and checks that its wall clock can be trusted. `by_wall_clock` is false
    /// if the timestamp is instead the successor of the version that a majority holds.
    pub(crate) fn on_timestamp_issued(&mut self, node: usize, by_wall_clock: bool) -> CheckResult {
        self.nodes[node].allowance += 1;
        if !by_wall_clock || self.may_be_trusted(node) {
            return Ok(());
        }
        fail_check(
            Property::TrustedStamps,
            "a write got its timestamp from a wall clock that was never close to those of a majority",
        )
    }

    /// Returns the limit above which timestamps are too far ahead of the node's wall clock.
    pub(crate) fn future_bound(&self, node: usize) -> Hlc {
        Hlc::of_wall_clock(self.nodes[node].wall_clock).later_by(Duration::from_micros(self.drift_max))
    }

    /// Returns the range that wall clocks could show now, given every offset from real time that any of them has had.
    pub(crate) fn wall_clock_range(&self, node: usize) -> WallClockRange {
        let (now, step) = (self.nodes[node].read_at as i64, self.offset_unit());
        let offsets = self
            .nodes
            .iter()
            .flat_map(|state| &state.past_offsets)
            .map(|offset| offset.from_real_time.saturating_mul(step));
        let (min, max) = offsets.fold((i64::MAX, 0), |(min, max), offset| (min.min(offset), max.max(offset + step)));
        let wall_clock =
            |offset: i64| Hlc::of_wall_clock(WallTime::from_micros(now.saturating_add(offset).max(0) as u64));
        // An estimate assumes that a reading has half of its maximum age, although it may have none.
        let error = if self.has_estimates { self.age_max / 2 } else { 0 };
        // It also ages a peer's reading by this node's monotonic clock, which stands still in a suspended machine.
        let lag = self.nodes[node].drift_range.filter(|_| self.has_estimates).map_or(0, |(slowest, _)| slowest);
        let peers = self.nodes.iter().enumerate().filter(|(peer, _)| *peer != node);
        let estimates = peers.flat_map(|(_, peer)| &peer.past_offsets).map(|offset| offset.from_real_time + lag);
        let min = estimates.map(|offset| offset.saturating_mul(step)).fold(min, i64::min);
        WallClockRange { min: wall_clock(min), max: wall_clock(max.saturating_add(error)) }
    }

    /// Returns the real time at which the node's clocks were last read.
    pub(crate) fn now(&self, node: usize) -> u64 {
        self.nodes[node].read_at
    }

    /// Returns the node's last wall-clock reading.
    pub(crate) fn wall_clock(&self, node: usize) -> Hlc {
        Hlc::of_wall_clock(self.nodes[node].wall_clock)
    }

    /// Returns whether a majority may have agreed with the node's wall clock since its last jump.
    pub(in crate::oracle) fn may_be_trusted(&self, node: usize) -> bool {
        let own = &self.nodes[node];
        let region_peers = &own.region_peers;
        // Allow a quarter of the drift bound each for agreement and for changes too small to be a jump, plus two units
        // for rounding.
        let (same, near) = (2 + 2, 2 + 2 + self.age_max / self.offset_unit() + 1);
        let (slowest, fastest) = own.drift_range.unwrap_or_default();
        let since =
            own.past_offsets.iter().filter(|offset| (offset.from_monotonic - own.offset.from_monotonic).abs() <= same);
        since.into_iter().any(|own| {
            let close_range = own.from_monotonic + slowest - near..=own.from_monotonic + fastest + near;
            let agreed =
                |other: &NodeClocks| other.past_offsets.iter().any(|other| close_range.contains(&other.from_real_time));
            let others = self.nodes.iter().enumerate().filter(|(other, state)| *other != node && agreed(state)).count();
            let in_region = region_peers.iter().filter(|&&peer| agreed(&self.nodes[peer])).count();
            2 * (others + 1) > self.min_members || in_region > 0 && 2 * (in_region + 1) > region_peers.len() + 1
        })
    }

    /// Resets the bounds for a new incarnation, which need not continue the old one's clock. An older copy of the disk
    /// may hold a timestamp lease based on wall-clock readings from before a reset, so the largest reading ever
    /// applies.
    pub(crate) fn on_new_incarnation(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        (state.last_ticks, state.wall_clock_max_ticks, state.pending_reset) = (0, state.wall_clock_ever_ticks, None);
    }

    /// Records the round trip of a heartbeat, to within which its reading is known. A node ignores one of over a second.
    pub(crate) fn on_round_trip(&mut self, micros: u64) {
        if micros <= 1_000_000 {
            self.age_max = self.age_max.max(micros as i64);
        }
    }

    /// Records a reading of the node's clocks at real time `at`.
    pub(crate) fn record_reading(&mut self, node: usize, at: u64, read: Now) {
        let step = self.offset_unit();
        let state = &mut self.nodes[node];
        (state.wall_clock, state.read_at) = (read.wall, at);
        let monotonic = read.monotonic.as_micros();
        let ahead = |one: u64, other: u64| (one as i64).saturating_sub(other as i64).div_euclid(step);
        let drift = ahead(monotonic, at);
        let (slowest, fastest) = state.drift_range.unwrap_or((drift, drift));
        state.drift_range = Some((slowest.min(drift), fastest.max(drift)));
        let wall_clock = read.wall.as_micros();
        let offset =
            WallClockOffset { from_monotonic: ahead(wall_clock, monotonic), from_real_time: ahead(wall_clock, at) };
        if state.offset != offset || state.past_offsets.is_empty() {
            state.offset = offset;
            state.past_offsets.insert(offset);
        }
    }

    /// Checks the node's HLC value after it has handled an input.
    pub(crate) fn check_clock(&mut self, node: usize, at: u64, read: Now, clock: Hlc) -> CheckResult {
        self.record_reading(node, at, read);
        let drift_max_ticks = self.drift_max.saturating_mul(1_000);
        let state = &mut self.nodes[node];
        let ticks = clock.as_ticks();
        let wall_clock = Hlc::of_wall_clock(read.wall).as_ticks();
        state.wall_clock_max_ticks = state.wall_clock_max_ticks.max(wall_clock);
        state.wall_clock_ever_ticks = state.wall_clock_ever_ticks.max(wall_clock);
        let goes_back = ticks < state.last_ticks;
        if let Some((to, wall_clock_max)) = &mut state.pending_reset {
            *wall_clock_max = wall_clock.max(*wall_clock_max);
            if goes_back && ticks >= *to {
                (state.last_ticks, state.wall_clock_max_ticks, state.pending_reset, state.max_received) =
                    (ticks, *wall_clock_max, None, Hlc::ZERO);
                state.received_before.clear();
            }
        }
        if ticks < state.last_ticks {
            let message = format!("the hybrid logical clock went back from {} to {ticks}", state.last_ticks);
            return fail_check(Property::ClockForward, message);
        }
        state.last_ticks = ticks;
        let limit = state.wall_clock_max_ticks.saturating_add(drift_max_ticks).saturating_add(state.allowance);
        if ticks > limit {
            return fail_check(
                Property::ClockForward,
                format!("the hybrid logical clock is at {ticks}, above its bound of {limit}"),
            );
        }
        Ok(())
    }

    /// Checks a node's announcement that its HLC has run ahead and will be reset.
    pub(crate) fn check_reset(&mut self, node: usize, read: Now) -> CheckResult {
        let is_trusted = self.may_be_trusted(node);
        let wall_clock = Hlc::of_wall_clock(read.wall).as_ticks();
        let has_run_ahead = self.nodes[node].last_ticks > wall_clock.saturating_add(self.drift_max.saturating_mul(500));
        if is_trusted && has_run_ahead {
            self.nodes[node].pending_reset = Some((wall_clock, wall_clock));
            return Ok(());
        }
        let reason =
            if is_trusted { "that it was already close to" } else { "that was never close to those of a majority" };
        let message = format!(
            "the hybrid logical clock is being reset from {} to a wall clock {reason}",
            self.nodes[node].last_ticks
        );
        fail_check(Property::ClockForward, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::time::Instant;

    fn read(wall_clock: u64) -> Now {
        Now { monotonic: Instant::from_micros(wall_clock), wall: WallTime::from_micros(wall_clock) }
    }
    fn ticks(ticks: u64) -> Hlc {
        Hlc::from_ticks(ticks).unwrap()
    }

    #[test]
    fn clock_regression_and_runaway_are_detected() {
        let mut clocks = ClockOracle::new(1, 1, 500, 1);
        let shows = |clocks: &mut ClockOracle, wall_clock, clock| {
            clocks.check_clock(0, wall_clock, read(wall_clock), ticks(clock))
        };
        assert!(shows(&mut clocks, 10, 10_000).is_ok());
        assert!(shows(&mut clocks, 3, 10_001).is_ok());
        assert!(shows(&mut clocks, 3, 10_000).is_err(), "the clock went back");
        assert!(shows(&mut clocks, 3, 510_000).is_ok());
        assert!(shows(&mut clocks, 3, 510_001).is_err(), "the clock exceeded its bound");
        clocks.on_node_started(0);
        assert!(shows(&mut clocks, 3, 1_510_000).is_ok());
        // A reset is allowed once and is permanent.
        assert!(clocks.check_reset(0, read(4)).is_ok());
        assert!(shows(&mut clocks, 4, 1_510_000).is_ok(), "the reset is not durable yet");
        assert!(shows(&mut clocks, 4, 5_000).is_ok());
        assert!(shows(&mut clocks, 4, 4_999).is_err(), "only one reset was announced");
        assert!(clocks.check_reset(0, read(4)).is_err(), "the clock had not run ahead");
        assert!(shows(&mut clocks, 4, 1_510_000).is_err(), "the clock returned to its value before the reset");
    }

    #[test]
    fn timestamp_from_untrusted_wall_clock_is_detected() {
        const HOUR: u64 = 3_600_000_000;
        let mut clocks = ClockOracle::new(3, 3, 500_000, 1_000);
        let show = |clocks: &mut ClockOracle, node, at, offset| {
            let now = Now { monotonic: Instant::from_micros(at), wall: WallTime::from_micros(at + offset) };
            clocks.check_clock(node, at, now, Hlc::ZERO).map_err(drop).unwrap();
        };
        (0..3).for_each(|node| show(&mut clocks, node, 1_000, 0));
        assert!(clocks.on_timestamp_issued(0, true).is_ok());
        show(&mut clocks, 0, 2_000, HOUR);
        assert!(clocks.on_timestamp_issued(0, true).is_err());
        assert!(clocks.check_reset(0, read(0)).is_err());
        assert!(clocks.on_timestamp_issued(0, false).is_ok());
        show(&mut clocks, 1, 3_000, HOUR);
        assert!(clocks.on_timestamp_issued(0, true).is_ok(), "two of three wall clocks agree");
    }
}
