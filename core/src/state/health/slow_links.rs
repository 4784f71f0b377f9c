//! The peers behind a slow link, which answer every probe but would delay whatever waits for them.
//!
//! All other timers grow with the measured round trip, so a slow peer would raise its own allowance. It is therefore
//! *compared* with the others, as a slow disk is. The node behind a slow uplink finds all its peers alike, and blames none.
//!
//! | reader | effect |
//! |---|---|
//! | Raft | a follower does without such a leader or candidate, if the other voters are a majority |
//! | chains | the other members exclude it, and requests go through a relay |
//! | coordinator | no read, forwarded write or resend timer depends on it |
//! | host | it is not ready, and the status and `can-stop` do not count on it |
//!
//! State: none of its own. No quorum or lease depends on the result.

use crate::state::context::NodeState;
use crate::types::id::NodeId;
use crate::types::time::Duration;

/// A link is slow only beside one that is this many times faster.
const SLOW_FACTOR: u64 = 4;

impl NodeState {
    /// Returns whether a member's disk is faulty or its link is slow, so that others should be preferred to it.
    #[inline]
    pub(crate) fn is_degraded(&self, member: NodeId) -> bool {
        self.health.has_faulty_disk(member) || self.is_link_slow(member)
    }

    /// Returns whether the link to a peer is slow, or for this node itself, whether all of its links are.
    #[inline]
    pub(crate) fn is_link_slow(&self, member: NodeId) -> bool {
        self.may_have_slow_links() && self.compare_link(member)
    }

    #[inline]
    pub(crate) fn may_have_slow_links(&self) -> bool {
        self.is_share_of_timeout(self.health.longest_round_trip(), 4)
    }

    /// Returns the round trip to a peer if it is too long for the fixed timeouts, and otherwise zero.
    pub(crate) fn long_round_trip(&self, peer: NodeId) -> Duration {
        Some(self.health.round_trip(peer)).filter(|time| self.is_share_of_timeout(*time, 4)).unwrap_or_default()
    }

    /// Returns whether no answer of a peer can arrive within the request timeout.
    pub(crate) fn is_link_too_slow(&self, peer: NodeId) -> bool {
        self.health.round_trip(peer) >= self.config.request_timeout
    }

    fn compare_link(&self, member: NodeId) -> bool {
        let is_peer = |peer: &NodeId| self.cluster.is_member(*peer) && self.health.is_up(*peer);
        let others = || self.health.seen.round_trips.peers().filter(|peer| *peer != member).filter(is_peer);
        if member == self.me {
            // With one peer, either end may be at fault.
            return others().nth(1).is_some()
                && others().all(|it| self.is_share_of_timeout(self.health.round_trip(it), 2));
        }

        let round_trip = self.long_round_trip(member);
        // The longest sample counts, because the medians of links that all become slow do not rise at the same moment.
        let is_faster =
            |peer: NodeId| self.health.seen.round_trips.longest_sample(peer).times(SLOW_FACTOR) <= round_trip;
        let neighbours = || others().filter(|peer| self.cluster.region(*peer) == self.cluster.region(member));
        if round_trip == Duration::ZERO || !is_peer(&member) {
            false
        } else if neighbours().next().is_some() {
            neighbours().any(is_faster)
        } else {
            // Its region may just be far away.
            self.is_share_of_timeout(round_trip, 2) && others().any(is_faster)
        }
    }

    /// Returns whether `time` exceeds the request timeout divided by `divisor`.
    #[inline]
    fn is_share_of_timeout(&self, time: Duration, divisor: u64) -> bool {
        time.as_micros() > self.config.request_timeout.as_micros() / divisor
    }
}
