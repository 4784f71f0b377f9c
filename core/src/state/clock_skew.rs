//! Whether this node's wall can be trusted to stamp new writes.
//!
//! A watch is believed while it agrees with most others in the room, and afterwards, alone, for as long as nobody has
//! touched its hands. A node compares its wall with the walls of the members. Once a majority, itself included, agrees,
//! the wall is trusted until it *steps* against the clock that never does (the monotonic one), or until a majority
//! disagrees. Silence takes no trust away: a node that is cut off goes on stamping.
//!
//! Without trust no new write of an `lww` keyspace is stamped: a stamp from an hour ahead would hide every later write
//! for an hour, one from an hour behind would itself never be seen. Registers need no wall and are served all the same.
//!
//! The transport brings what peers' walls show ([`crate::Input::PeerWall`]): each was read somewhere within the last round
//! trip, so its distance from ours lies in an interval as long. Readings are kept against our monotonic clock, so that a
//! step of our own wall shows at once, without asking anybody.
//!
//! Bounds, in parts of `clock_drift_max`: walls agree within a quarter, a step is more than a quarter. Homes refuse
//! stamps that run ahead by more than the whole, so that two trusted walls never refuse each other.

use crate::cluster::ClusterState;
use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant, Now, WallTime};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A reading that may be older than this when it comes says nothing.
const READING_WIDTH_MAX: Duration = Duration::from_secs(1);
/// How long a reading counts: the transport brings one about each second.
const READING_LASTS: Duration = Duration::from_secs(10);
/// Differences of clocks are held below this, so that no sum of them overflows: some 70,000 years.
const LEAD_MAX: i64 = i64::MAX / 4;

/// See the module's page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Walls {
    readings: BTreeMap<NodeId, Reading>,
    /// How far our wall was ahead of our monotonic clock when a majority last agreed, in microseconds.
    agreed: Option<i64>,
    /// A majority disagrees with our wall.
    refuted: bool,
    /// When this boot began.
    since: Option<Instant>,
}

/// How far a peer's wall is ahead of our monotonic clock, in microseconds: at least and at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Reading {
    at: Instant,
    low: i64,
    high: i64,
}

/// Whether new writes may be stamped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    Trusted,
    /// This boot has just begun, and no majority was heard yet: until then it is worth waiting.
    Unheard {
        until: Instant,
    },
    Doubted(Doubt),
}

/// How far our wall is ahead of most others, in microseconds, if that is known.
pub(crate) type Doubt = Option<i64>;

/// How far a wall is ahead of a monotonic clock.
fn lead(wall: WallTime, monotonic: Instant) -> i64 {
    let number = |micros: u64| i64::try_from(micros).unwrap_or(i64::MAX);
    (number(wall.as_micros()) - number(monotonic.as_micros())).clamp(-LEAD_MAX, LEAD_MAX)
}

impl Reading {
    fn width(&self) -> i64 {
        self.high - self.low
    }
    fn middle(&self) -> i64 {
        self.low + self.width() / 2
    }
    /// Whether the peer's wall may be as near to one of ours as walls that agree are.
    fn agrees(&self, own: i64, near: i64) -> bool {
        self.low - near <= own && own <= self.high + near
    }
}

impl Walls {
    /// Whether the wall may stamp new writes. Costs a comparison while nothing is wrong.
    pub(crate) fn trust(&mut self, now: Now, cluster: &ClusterState, config: &Config) -> Trust {
        let own = lead(now.wall, now.monotonic);
        if self.is_as_agreed(own, config) {
            return Trust::Trusted;
        }
        self.judge(now, cluster, config);
        if self.is_as_agreed(own, config) {
            return Trust::Trusted;
        }
        let until = self.since.unwrap_or_default() + config.request_timeout;
        if self.agreed.is_none() && !self.refuted && now.monotonic < until {
            return Trust::Unheard { until };
        }
        Trust::Doubted(self.doubt(own))
    }

    /// Whether our wall stands to our monotonic clock as it did when a majority agreed.
    fn is_as_agreed(&self, own: i64, config: &Config) -> bool {
        self.agreed.is_some_and(|agreed| (own - agreed).abs() <= near(config))
    }

    fn is_majority(&self, others: usize, cluster: &ClusterState) -> bool {
        2 * (others + 1) > cluster.members_len()
    }

    /// Counts who agrees with our wall as it is now.
    fn judge(&mut self, now: Now, cluster: &ClusterState, config: &Config) {
        let (own, near) = (lead(now.wall, now.monotonic), near(config));
        self.readings.retain(|peer, reading| now.monotonic <= reading.at + READING_LASTS && cluster.names(*peer));
        let agreeing = self.readings.values().filter(|reading| reading.agrees(own, near)).count();
        let disagreeing = self.readings.len() - agreeing;
        self.refuted = 2 * disagreeing > cluster.members_len();
        if self.is_majority(agreeing, cluster) {
            self.agreed = Some(own);
        } else if self.refuted {
            self.agreed = None;
        }
    }

    /// This boot takes its first input, or a later one.
    pub(crate) fn begin(&mut self, now: Now) {
        self.since.get_or_insert(now.monotonic);
    }

    /// A peer's wall showed this somewhere within the last `within`. Returns how far it is ahead of ours, in microseconds,
    /// if that can be said.
    pub(crate) fn told(
        &mut self,
        now: Now,
        peer: NodeId,
        within: Duration,
        wall: WallTime,
        cluster: &ClusterState,
        config: &Config,
    ) -> Option<i64> {
        if within > READING_WIDTH_MAX {
            return None;
        }
        let low = lead(wall, now.monotonic);
        let came = Reading { at: now.monotonic, low, high: low + within.as_micros() as i64 };
        // A quick answer says more than a slow one, as long as both can be true.
        let better = |old: &Reading| {
            let fresh = now.monotonic <= old.at + READING_LASTS;
            fresh && 2 * old.width() < came.width() && old.low <= came.high && came.low <= old.high
        };
        if !self.readings.get(&peer).is_some_and(better) {
            self.readings.insert(peer, came);
        }
        self.judge(now, cluster, config);
        Some(self.readings.get(&peer)?.middle() - lead(now.wall, now.monotonic))
    }

    /// How far our wall is ahead of the one in the middle of the others.
    fn doubt(&self, own: i64) -> Doubt {
        let mut others: Vec<i64> = self.readings.values().map(Reading::middle).collect();
        others.sort_unstable();
        others.get(others.len() / 2).map(|middle| own - middle)
    }
}

/// The most by which walls agree, and the most that is no step.
fn near(config: &Config) -> i64 {
    (config.clock_drift_max.as_micros() / 4) as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::config::{Founding, Member};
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
        ClusterState::founded(Founding::checked(ClusterId(1), members, 16, n, alloc::vec![keyspace]).unwrap())
    }
    /// So many milliseconds after the start, by a wall that is so far off.
    fn at(millis: u64, off: i64) -> Now {
        let monotonic = Instant::from_micros(millis * 1_000);
        Now { monotonic, wall: wall(millis, off) }
    }
    fn wall(millis: u64, off: i64) -> WallTime {
        WallTime::from_micros((START + off) as u64 + millis * 1_000)
    }

    /// Each row: how far our wall is off, how far those of the peers are that answer, and whether it is trusted.
    #[test]
    fn a_wall_is_trusted_while_a_majority_agrees_with_it() {
        let config = Config::default();
        for (nodes, own, others, trusted) in [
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
            let (cluster, mut walls) = (cluster(nodes), Walls::default());
            for (peer, off) in (2..).zip(others) {
                walls.told(at(1_001, own), NodeId(peer), MS, wall(1_000, *off), &cluster, &config);
            }
            let trust = walls.trust(at(1_001, own), &cluster, &config);
            assert_eq!(trust == Trust::Trusted, trusted, "{nodes} {own} {others:?}: {trust:?}");
        }
    }

    #[test]
    fn silence_takes_no_trust_away_and_a_step_does() {
        let (config, cluster, mut walls) = (Config::default(), cluster(3), Walls::default());
        walls.begin(at(0, 0));
        assert_eq!(
            walls.trust(at(0, 0), &cluster, &config),
            Trust::Unheard { until: Instant::from_micros(1_000_000) },
            "a start waits"
        );
        assert_eq!(walls.trust(at(1_000, 0), &cluster, &config), Trust::Doubted(None), "not for ever");
        walls.told(at(2_000, 0), NodeId(2), MS, wall(2_000, 0), &cluster, &config);
        let day = 24 * 3_600_000;
        assert_eq!(walls.trust(at(day, 100_000), &cluster, &config), Trust::Trusted);
        assert_eq!(walls.trust(at(day, -HOUR), &cluster, &config), Trust::Doubted(None), "it stepped");
        assert_eq!(walls.trust(at(day + 1, 0), &cluster, &config), Trust::Trusted, "and back");
        // Two others say so: the step shows at once, and how long it is.
        for peer in [2, 3] {
            walls.told(at(day + 1, 0), NodeId(peer), MS, wall(day, 0), &cluster, &config);
        }
        let Trust::Doubted(Some(ahead)) = walls.trust(at(day + 2, HOUR), &cluster, &config) else { panic!() };
        assert!((ahead - HOUR).abs() < 2_000, "{ahead}");
    }

    #[test]
    fn what_takes_long_proves_little() {
        let (config, cluster, mut walls) = (Config::default(), cluster(3), Walls::default());
        let mut told = |millis, wall| {
            // Asked at the beginning.
            let within = Duration::from_millis(millis);
            walls.told(at(millis, 0), NodeId(2), within, wall, &cluster, &config)?;
            Some(walls.readings[&NodeId(2)].width())
        };
        assert_eq!(told(3_000, wall(0, HOUR)), None);
        told(10, wall(5, 0));
        assert_eq!(told(900, wall(0, 0)), Some(10_000), "the quicker one is kept");
        assert_eq!(told(900, wall(0, HOUR)), Some(900_000), "unless the peer's wall has stepped");
    }
}
