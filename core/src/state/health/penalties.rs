//! Penalties: what each member's stalls have cost lately, so that a fault that comes and goes is not forgotten in between.
//!
//! An *incident* is a run of late replies, or an exclusion from a chain. It costs as much as its longest reply, up to a
//! limit, so one outage or one steady fault never adds up. The penalty is a time, and falls by a second per second. A
//! member is accused while it is above a limit. With the default election timeout of 300 ms:
//!
//! | | |
//! |---|--:|
//! | a reply is late after two round trips and | 200 ms |
//! | each second of an incident adds | 45 s |
//! | one incident adds at most | 40.5 s |
//! | a member is accused above | 120 s |
//! | the penalty is at most | 150 s |
//!
//! So a member is accused after four stalls of a second, or once it stalls for over 2 % of the time. It is forgiven at most
//! 30 s after the last one, but for some time after that a single stall is enough to accuse it again.
//!
//! The replies are the transport's heartbeats for a peer, and the disk's writes for this node itself.
//!
//! State: the members that have a penalty. See RFC 2439, *BGP Route Flap Damping*.

use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The penalty for each unit of time that an incident costs.
const WEIGHT: u64 = 45;
/// These are in election timeouts.
const INCIDENT_TIMEOUTS_MAX: u64 = 3;
const ACCUSED_TIMEOUTS: u64 = 400;
const PENALTY_TIMEOUTS_MAX: u64 = 500;

/// The methods take the election timeout, which scales all times. If it is zero, no member gets a penalty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Penalties {
    members: BTreeMap<NodeId, Penalty>,
    /// The shortest round trip to each peer, against which its replies are late.
    shortest_round_trips: BTreeMap<NodeId, Duration>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Penalty {
    zero_at: Instant,
    /// The cost of the current incident so far.
    incident: Duration,
    /// Whether it has joined no chain since its last exclusion. One fault excludes it from many, and counts once.
    is_excluded: bool,
    /// An exclusion before this time belongs to the same incident as the last one.
    next_exclusion_at: Instant,
}

impl Penalties {
    pub(super) fn on_round_trip(&mut self, peer: NodeId, round_trip: Duration, election: Duration, now: Instant) {
        let shortest = self.shortest_round_trips.entry(peer).or_insert(round_trip);
        *shortest = round_trip.min(*shortest);
        let delay = round_trip.saturating_sub(shortest.times(2));
        self.on_reply(peer, delay, election, now);
    }

    #[inline]
    pub(super) fn on_reply(&mut self, member: NodeId, delay: Duration, election: Duration, now: Instant) {
        if delay.times(3) > election.times(2) {
            self.members.entry(member).or_default().charge(delay, election, now);
        } else if let Some(penalty) = self.members.get_mut(&member) {
            penalty.incident = Duration::ZERO;
        }
    }

    pub(super) fn on_excluded(&mut self, member: NodeId, election: Duration, now: Instant) {
        let penalty = self.members.entry(member).or_default();
        let cost = election.times(INCIDENT_TIMEOUTS_MAX);
        // The exclusion of an accused member is no new evidence. Others may accuse it for a moment longer than this node.
        let is_accused = penalty.zero_at + cost > now + election.times(ACCUSED_TIMEOUTS);
        if !core::mem::replace(&mut penalty.is_excluded, true) && now >= penalty.next_exclusion_at && !is_accused {
            penalty.next_exclusion_at = now + cost;
            penalty.charge(cost, election, now);
        }
    }

    pub(super) fn on_readmitted(&mut self, member: NodeId) {
        if let Some(penalty) = self.members.get_mut(&member).filter(|it| it.is_excluded) {
            (penalty.is_excluded, penalty.incident) = (false, Duration::ZERO);
        }
    }

    pub(super) fn raise_to_limit(&mut self, member: NodeId, election: Duration, now: Instant) {
        self.members.entry(member).or_default().zero_at = now + election.times(PENALTY_TIMEOUTS_MAX);
    }

    pub(super) fn forget(&mut self, member: NodeId) {
        self.members.remove(&member);
        self.shortest_round_trips.remove(&member);
    }

    /// Returns the members whose penalty is above the limit, each with the time for which it stays so.
    pub(super) fn accused(&self, election: Duration, now: Instant) -> impl Iterator<Item = (NodeId, Duration)> {
        let limit = now + election.times(ACCUSED_TIMEOUTS);
        self.members
            .iter()
            .filter(move |(_, it)| it.zero_at > limit)
            .map(move |(member, it)| (*member, it.zero_at.since(limit)))
    }
}

impl Penalty {
    fn charge(&mut self, cost: Duration, election: Duration, now: Instant) {
        let cost = cost.min(election.times(INCIDENT_TIMEOUTS_MAX)).max(self.incident);
        let added = (cost - core::mem::replace(&mut self.incident, cost)).times(WEIGHT);
        self.zero_at = (self.zero_at.max(now) + added).min(now + election.times(PENALTY_TIMEOUTS_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: NodeId = NodeId(2);
    const ELECTION: Duration = Duration::from_millis(300);

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    fn accused_for(penalties: &Penalties, millis: u64) -> Option<Duration> {
        penalties.accused(ELECTION, at(millis)).next().map(|(_, time)| time)
    }

    #[test]
    fn one_fault_of_any_length_accuses_no_member() {
        let mut penalties = Penalties::default();
        for second in 0..600 {
            penalties.on_reply(MEMBER, Duration::from_secs(second + 1), ELECTION, at(second * 1_000));
            penalties.on_excluded(MEMBER, ELECTION, at(second * 1_000));
            assert_eq!(accused_for(&penalties, second * 1_000), None);
        }
    }

    #[test]
    fn member_is_accused_if_it_stalls_for_over_two_percent_of_the_time() {
        for stall in [150, 250, 500, 900] {
            for period in [1_000, 5_000, 10_000, 20_000, 30_000, 60_000] {
                let mut penalties = Penalties::default();
                for start in (0..=200).map(|number| number * period) {
                    penalties.on_reply(MEMBER, Duration::ZERO, ELECTION, at(start));
                    penalties.on_reply(MEMBER, Duration::from_millis(stall), ELECTION, at(start));
                }

                let end = 200 * period;
                assert_eq!(
                    accused_for(&penalties, end).is_some(),
                    stall > 200 && 45 * stall > period,
                    "{stall} {period}"
                );
                assert_eq!(accused_for(&penalties, end + 30_000), None);
            }
        }
    }

    #[test]
    fn forgiven_member_is_accused_again_after_one_exclusion() {
        let mut penalties = Penalties::default();
        let mut flap = |millis| {
            penalties.on_readmitted(MEMBER);
            penalties.on_excluded(MEMBER, ELECTION, at(millis));
            accused_for(&penalties, millis).map(|time| time.as_micros() / 1_000_000)
        };
        assert_eq!(
            [0, 2_000, 4_000, 6_000, 40_000, 200_000].map(&mut flap),
            [None, None, None, Some(30), Some(30), None]
        );
    }
}
