//! Clock skew detection: decides whether this node's wall clock can be trusted to timestamp new writes.
//!
//! A node compares its wall clock with those of the other members. Once a majority, including the node itself, agrees,
//! the wall clock is trusted until it *steps* relative to the monotonic clock or a majority disagrees. Silence does not
//! revoke trust, so an isolated node keeps issuing timestamps. A small step keeps it too, while a majority of the node's
//! region agrees: the time service of an isolated region may step all its clocks at once.
//! A node that restarts or is admitted in such a region needs only its majority. A region that boots with a common wrong clock
//! is therefore not detected until it reaches the others.
//!
//! Without trust, new writes to `lww` keyspaces are forwarded to a replica: a timestamp that is an hour ahead would hide all later writes
//! for an hour, and one that is an hour behind would never become visible. Registers do not use the wall clock and are
//! still served.
//!
//! The transport delivers peers' wall-clock readings ([`crate::Input::PeerWallClock`]). Each was taken at some point in the
//! last round trip, so the offset is known to within an interval of that length. Readings are stored relative to the
//! local monotonic clock, so a step of the local wall clock is detected immediately, without any messages.
//!
//! Bounds: two clocks agree if they are within a quarter of `clock_drift_max`, and a step is a change of more than a
//! quarter. A region vouches for steps of up to a half in total. Replicas reject only timestamps that are more than the
//! full `clock_drift_max` ahead, and sweeps wait that long, which leaves room for these differences.

use crate::cluster::ClusterState;
use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant, Now, WallTime};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum uncertainty of a reading. A reading that may be older than this on arrival is ignored.
const READING_WIDTH_MAX: Duration = Duration::from_secs(1);
/// How long a reading stays valid. The transport delivers about one per second.
const READING_TTL: Duration = Duration::from_secs(10);
/// Bound on clock offsets, about 70,000 years, so that adding offsets cannot overflow.
const OFFSET_MAX: i64 = i64::MAX / 4;

/// Peers' wall-clock readings, and the resulting trust in the local wall clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClockSkew {
    readings: BTreeMap<NodeId, Reading>,
    /// The offset of the local wall clock from the monotonic clock when a majority last agreed, in microseconds.
    agreed_offset: Option<i64>,
    /// Whether a majority disagrees with the local wall clock.
    is_refuted: bool,
    /// The time of this boot's first input.
    started_at: Option<Instant>,
}

/// Lower and upper bounds on the offset of a peer's wall clock from the local monotonic clock, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Reading {
    at: Instant,
    low: i64,
    high: i64,
}

/// Whether the wall clock may timestamp new writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    Trusted,
    /// The node has just started and has no readings from a majority yet. Writes should wait until `until`.
    AwaitingPeers {
        until: Instant,
    },
    Untrusted(SkewEstimate),
}

/// The region's say on the wall clock of a node that has started to serve without readings from a majority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RegionalClock {
    /// The region has no say, or a majority has decided since.
    #[default]
    Unused,
    /// The region may vouch for the clock.
    Awaited,
    /// The region first agreed at this offset, from which steps are measured as from a majority's.
    Agreed(i64),
}

/// How far the local wall clock is ahead of the peers' median, in microseconds, if known.
pub(crate) type SkewEstimate = Option<i64>;

/// Returns the offset of a wall clock from a monotonic clock.
fn offset(wall_clock: WallTime, monotonic: Instant) -> i64 {
    let number = |micros: u64| i64::try_from(micros).unwrap_or(i64::MAX);
    (number(wall_clock.as_micros()) - number(monotonic.as_micros())).clamp(-OFFSET_MAX, OFFSET_MAX)
}

impl Reading {
    fn width(&self) -> i64 {
        self.high - self.low
    }
    fn midpoint(&self) -> i64 {
        self.low + self.width() / 2
    }
    /// Returns whether the peer's clock may be within `tolerance` of the local one.
    fn agrees(&self, local_offset: i64, tolerance: i64) -> bool {
        self.low - tolerance <= local_offset && local_offset <= self.high + tolerance
    }
}

impl ClockSkew {
    /// Returns whether the wall clock may timestamp new writes. Takes one comparison in the normal case.
    pub(crate) fn trust(&mut self, now: Now, me: NodeId, cluster: &ClusterState, config: &Config) -> Trust {
        let local_offset = offset(now.wall, now.monotonic);
        if self.matches_agreed_offset(local_offset, config) {
            return Trust::Trusted;
        }
        self.recount(now, cluster, config);
        if self.matches_agreed_offset(local_offset, config) || self.is_regional_step(local_offset, me, cluster, config)
        {
            return Trust::Trusted;
        }
        let until = self.started_at.unwrap_or_default() + config.request_timeout;
        if self.agreed_offset.is_none() && !self.is_refuted && now.monotonic < until {
            return Trust::AwaitingPeers { until };
        }
        // Peers that agree show no skew: there are just too few of them.
        Trust::Untrusted(self.estimate_skew(local_offset).filter(|ahead| ahead.abs() > tolerance(config)))
    }

    /// Returns whether [`Self::trust`] would trust the wall clock without counting the readings again.
    pub(crate) fn is_agreed(&self, now: Now, config: &Config) -> bool {
        self.matches_agreed_offset(offset(now.wall, now.monotonic), config)
    }

    /// Returns whether the wall clock has not stepped since a majority last agreed.
    fn matches_agreed_offset(&self, local_offset: i64, config: &Config) -> bool {
        self.agreed_offset.is_some_and(|agreed_offset| (local_offset - agreed_offset).abs() <= tolerance(config))
    }

    /// Returns whether the wall clock has made a small step together with a majority of its region. The step is measured
    /// from the last agreement of the whole cluster, so a region cannot drift away in several steps.
    fn is_regional_step(&self, local_offset: i64, me: NodeId, cluster: &ClusterState, config: &Config) -> bool {
        let is_small = self.has_made_small_step(local_offset, config);
        !self.is_refuted && is_small && self.region_agrees(local_offset, me, cluster, config)
    }

    fn has_made_small_step(&self, local_offset: i64, config: &Config) -> bool {
        !self.matches_agreed_offset(local_offset, config)
            && self.agreed_offset.is_some_and(|agreed| (local_offset - agreed).abs() <= 2 * tolerance(config))
    }

    /// Updates the region's say after [`Self::trust`], and returns whether the region vouches for the wall clock.
    pub(crate) fn is_trusted_in_region(
        &self,
        now: Now,
        regional: &mut RegionalClock,
        me: NodeId,
        cluster: &ClusterState,
        config: &Config,
    ) -> bool {
        let local_offset = offset(now.wall, now.monotonic);
        let agrees = self.region_agrees(local_offset, me, cluster, config);
        if *regional == RegionalClock::Awaited && agrees && !self.is_majority(self.readings.len(), cluster) {
            *regional = RegionalClock::Agreed(local_offset);
        }
        let step = if let RegionalClock::Agreed(first) = *regional { (local_offset - first).abs() } else { i64::MAX };
        // Readings from before a small step refute the clock only until they are replaced.
        let is_small_step = (tolerance(config) + 1..=2 * tolerance(config)).contains(&step);
        if self.agreed_offset.is_some() || self.is_refuted && !is_small_step {
            *regional = RegionalClock::Unused;
            return false;
        }
        !self.is_refuted && (step <= tolerance(config) || is_small_step && agrees)
    }

    /// Returns whether a majority of the region agrees with the wall clock, and includes another member.
    fn region_agrees(&self, local_offset: i64, me: NodeId, cluster: &ClusterState, config: &Config) -> bool {
        let tolerance = tolerance(config);
        let is_local = |node: NodeId| cluster.region(node) == cluster.region(me);
        let agrees =
            |(peer, reading): &(&NodeId, &Reading)| is_local(**peer) && reading.agrees(local_offset, tolerance);
        let agreeing = self.readings.iter().filter(agrees).count();
        agreeing > 0 && 2 * (agreeing + 1) > cluster.members().filter(|member| is_local(member.id)).count()
    }

    fn is_majority(&self, others: usize, cluster: &ClusterState) -> bool {
        2 * (others + 1) > cluster.members_len()
    }

    /// Drops stale readings and recounts the peers that agree with the local wall clock.
    fn recount(&mut self, now: Now, cluster: &ClusterState, config: &Config) {
        let (local_offset, tolerance) = (offset(now.wall, now.monotonic), tolerance(config));
        self.readings.retain(|peer, reading| now.monotonic <= reading.at + READING_TTL && cluster.is_member(*peer));
        let agreeing = self.readings.values().filter(|reading| reading.agrees(local_offset, tolerance)).count();
        let disagreeing = self.readings.len() - agreeing;
        self.is_refuted = 2 * disagreeing > cluster.members_len();
        if self.is_majority(agreeing, cluster) {
            self.agreed_offset = Some(local_offset);
        } else if self.is_refuted && !self.has_made_small_step(local_offset, config) {
            // Readings from before a step all disagree, even those of peers that made it too. The offset is therefore
            // kept after a small one, so that the region can vouch for it once they have been replaced or have expired.
            self.agreed_offset = None;
        }
    }

    /// Records the time of this boot's first input. Later calls have no effect.
    pub(crate) fn mark_started(&mut self, now: Now) {
        self.started_at.get_or_insert(now.monotonic);
    }

    /// Records a reading of a peer's wall clock, taken at some point in the last `within`. Returns how far that clock
    /// is ahead of the local one in microseconds, or `None` if the reading is unusable.
    pub(crate) fn on_reading(
        &mut self,
        now: Now,
        peer: NodeId,
        within: Duration,
        wall_clock: WallTime,
        cluster: &ClusterState,
        config: &Config,
    ) -> Option<i64> {
        if within > READING_WIDTH_MAX {
            return None;
        }
        let low = offset(wall_clock, now.monotonic);
        let incoming = Reading { at: now.monotonic, low, high: low + within.as_micros() as i64 };
        // Keep a much more precise earlier reading, as long as it is consistent with the new one.
        let is_more_precise = |old: &Reading| {
            let fresh = now.monotonic <= old.at + READING_TTL;
            fresh && 2 * old.width() < incoming.width() && old.low <= incoming.high && incoming.low <= old.high
        };
        if !self.readings.get(&peer).is_some_and(is_more_precise) {
            self.readings.insert(peer, incoming);
        }
        self.recount(now, cluster, config);
        Some(self.readings.get(&peer)?.midpoint() - offset(now.wall, now.monotonic))
    }

    /// Returns whether a peer's wall clock agrees with a majority of the members, and the local one does not agree with it.
    pub(crate) fn is_better_than_local(&self, peer: NodeId, now: Now, cluster: &ClusterState, config: &Config) -> bool {
        let (Some(reading), tolerance) = (self.readings.get(&peer), tolerance(config)) else { return false };
        let agreeing = self.readings.values().filter(|other| other.agrees(reading.midpoint(), tolerance));
        !reading.agrees(offset(now.wall, now.monotonic), tolerance) && 2 * agreeing.count() > cluster.members_len()
    }

    /// Returns how far the local wall clock is ahead of the peers' median.
    fn estimate_skew(&self, local_offset: i64) -> SkewEstimate {
        let mut others: Vec<i64> = self.readings.values().map(Reading::midpoint).collect();
        others.sort_unstable();
        others.get(others.len() / 2).map(|midpoint| local_offset - midpoint)
    }
}

/// Returns the largest offset at which two clocks agree, which is also the largest change that is not a step.
fn tolerance(config: &Config) -> i64 {
    (config.clock_drift_max.as_micros() / 4) as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::config::{BootstrapConfig, Member};
    use crate::types::id::ClusterId;
    use crate::types::keyspace::{Keyspace, Mode};

    const HOUR: i64 = 3_600_000_000;
    const START: i64 = 1_700_000_000_000_000;
    const MS: Duration = Duration::from_millis(1);

    fn cluster(nodes: u32) -> ClusterState {
        let member = |id| Member::new(NodeId(id), "z", "r");
        let n = nodes.min(3) as u8;
        let keyspace = Keyspace::new(bytes::Bytes::new(), Mode::Lww, [n, 1, 1]);
        let members = (1..=nodes).map(member).collect();
        ClusterState::bootstrapped(
            BootstrapConfig::checked(ClusterId(1), members, 16, n, alloc::vec![keyspace]).unwrap(),
        )
    }
    /// Returns the time `millis` after the start, with a wall clock that is off by `off` microseconds.
    fn at(millis: u64, off: i64) -> Now {
        let monotonic = Instant::from_micros(millis * 1_000);
        Now { monotonic, wall: wall_clock(millis, off) }
    }
    fn wall_clock(millis: u64, off: i64) -> WallTime {
        WallTime::from_micros((START + off) as u64 + millis * 1_000)
    }

    /// Each row has the cluster size, the local clock's error, the errors of the responding peers, and the expected
    /// trust.
    #[test]
    fn wall_clock_is_trusted_while_a_majority_agrees() {
        let config = Config::default();
        for (nodes, local_offset, others, trusted) in [
            (1, HOUR, &[][..], true),
            (2, 0, &[][..], false),
            (2, 0, &[100_000][..], true),
            (3, 0, &[0][..], true),
            (3, 0, &[HOUR][..], false),
            (3, 0, &[HOUR, 0][..], true),
            (3, HOUR, &[0, 0][..], false),
            (3, -HOUR, &[0, 0][..], false),
            (3, 130_000, &[0, 0][..], false),
            (3, HOUR, &[HOUR, 0][..], true),
            (5, 0, &[0][..], false),
            (5, 0, &[0, 0, HOUR, -HOUR][..], true),
        ] {
            let (cluster, mut skew) = (cluster(nodes), ClockSkew::default());
            for (peer, off) in (2..).zip(others) {
                skew.on_reading(at(1_001, local_offset), NodeId(peer), MS, wall_clock(1_000, *off), &cluster, &config);
            }
            let trust = skew.trust(at(1_001, local_offset), NodeId(1), &cluster, &config);
            assert_eq!(trust == Trust::Trusted, trusted, "{nodes} {local_offset} {others:?}: {trust:?}");
        }
    }

    #[test]
    fn step_revokes_trust_but_silence_does_not() {
        let (config, cluster, mut skew) = (Config::default(), cluster(3), ClockSkew::default());
        skew.mark_started(at(0, 0));
        assert_eq!(
            skew.trust(at(0, 0), NodeId(1), &cluster, &config),
            Trust::AwaitingPeers { until: Instant::from_micros(1_000_000) },
            "a starting node waits for readings"
        );
        assert_eq!(
            skew.trust(at(1_000, 0), NodeId(1), &cluster, &config),
            Trust::Untrusted(None),
            "the wait is bounded"
        );
        skew.on_reading(at(2_000, 0), NodeId(2), MS, wall_clock(2_000, 0), &cluster, &config);
        let day = 24 * 3_600_000;
        assert_eq!(skew.trust(at(day, 100_000), NodeId(1), &cluster, &config), Trust::Trusted);
        assert_eq!(
            skew.trust(at(day, -HOUR), NodeId(1), &cluster, &config),
            Trust::Untrusted(None),
            "a step revokes trust"
        );
        assert_eq!(
            skew.trust(at(day + 1, 0), NodeId(1), &cluster, &config),
            Trust::Trusted,
            "stepping back restores trust"
        );
        // With readings from two peers, a step and its size are detected immediately.
        for peer in [2, 3] {
            skew.on_reading(at(day + 1, 0), NodeId(peer), MS, wall_clock(day, 0), &cluster, &config);
        }
        let Trust::Untrusted(Some(ahead)) = skew.trust(at(day + 2, HOUR), NodeId(1), &cluster, &config) else {
            panic!()
        };
        assert!((ahead - HOUR).abs() < 2_000, "{ahead}");
    }

    #[test]
    fn readings_from_before_a_common_step_do_not_revoke_trust_for_good() {
        let in_region = |id| Member { region: alloc::format!("{}", id % 2), ..Member::new(NodeId(id), "z", "r") };
        let keyspace = Keyspace::new(bytes::Bytes::new(), Mode::Lww, [3, 1, 1]);
        let bootstrap =
            BootstrapConfig::checked(ClusterId(1), (1..=4).map(in_region).collect(), 16, 3, alloc::vec![keyspace]);
        let cluster = ClusterState::bootstrapped(bootstrap.unwrap());
        let (config, mut skew) = (Config::default(), ClockSkew::default());
        for peer in 2..=4 {
            skew.on_reading(at(1_000, 0), NodeId(peer), MS, wall_clock(1_000, 0), &cluster, &config);
        }
        assert_ne!(skew.trust(at(1_500, 200_000), NodeId(1), &cluster, &config), Trust::Trusted);
        skew.on_reading(at(2_000, 200_000), NodeId(3), MS, wall_clock(2_000, 200_000), &cluster, &config);
        assert_eq!(skew.trust(at(2_000, 200_000), NodeId(1), &cluster, &config), Trust::Trusted);
    }

    #[test]
    fn imprecise_readings_are_ignored() {
        let (config, cluster, mut skew) = (Config::default(), cluster(3), ClockSkew::default());
        let mut observe = |millis, reading| {
            // The request was sent at time 0.
            let within = Duration::from_millis(millis);
            skew.on_reading(at(millis, 0), NodeId(2), within, reading, &cluster, &config)?;
            Some(skew.readings[&NodeId(2)].width())
        };
        assert_eq!(observe(3_000, wall_clock(0, HOUR)), None);
        observe(10, wall_clock(5, 0));
        assert_eq!(observe(900, wall_clock(0, 0)), Some(10_000), "the more precise reading is kept");
        assert_eq!(observe(900, wall_clock(0, HOUR)), Some(900_000), "an inconsistent reading replaces it");
    }
}
