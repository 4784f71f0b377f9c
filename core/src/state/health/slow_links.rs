//! The peers behind a slow link, which answer every probe but would delay whatever waits for them.
//!
//! All other timers grow with the measured round trip, so a slow peer would raise its own allowance. It is therefore
//! *compared* with the others, as a slow disk is. The node behind a slow uplink finds all its peers alike, and learns of its
//! fault from the verdict (`verdict.rs`).

use super::Health;
use crate::cluster::ClusterState;
use crate::io::message::Slowness;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};

/// A link is slow only beside one that is this many times faster.
const SLOW_FACTOR: u64 = 4;
/// The time within which all links are measured once. Those to a slow zone seem to become slow one by one.
const MEASUREMENT_TIME: Duration = Duration::from_millis(1_250);

impl Health {
    /// Returns whether this node's link to a peer is slow, whichever end is at fault.
    #[inline]
    pub(crate) fn is_link_slow(&self, peer: NodeId) -> bool {
        self.seen.verdict.slow_links.contains_key(&peer)
    }

    /// Returns whether the link to a peer has been slow for long enough to know that most others are not.
    pub(crate) fn is_link_at_fault(&self, peer: NodeId, now: Instant) -> bool {
        self.accusation(peer) == Some(Slowness::Link)
            && self.seen.verdict.slow_links.get(&peer).is_some_and(|since| now >= *since + MEASUREMENT_TIME)
    }

    /// Returns whether the link to a peer is so slow that no answer can arrive within the request timeout.
    pub(crate) fn is_link_useless(&self, peer: NodeId) -> bool {
        self.is_link_slow(peer) && self.round_trip(peer) >= self.timeouts.request
    }

    /// Returns the round trip to a peer if it is too long for the fixed timeouts, and otherwise zero.
    pub(super) fn long_round_trip(&self, peer: NodeId) -> Duration {
        Some(self.round_trip(peer)).filter(|time| self.is_share_of_timeout(*time, 4)).unwrap_or_default()
    }

    pub(super) fn compare_links(&mut self, cluster: &ClusterState, now: Instant) {
        let may_have_any = self.is_share_of_timeout(self.longest_round_trip(), 4);
        let peers = self.seen.round_trips.peers().take_while(|_| may_have_any);
        let since = |peer| (peer, self.seen.verdict.slow_links.get(&peer).copied().unwrap_or(now));
        self.seen.verdict.slow_links = peers.filter(|peer| self.compare_link(cluster, *peer)).map(since).collect();
    }

    fn compare_link(&self, cluster: &ClusterState, member: NodeId) -> bool {
        let is_peer = |peer: &NodeId| cluster.is_member(*peer) && self.is_up(*peer);
        let others = || self.seen.round_trips.peers().filter(|peer| *peer != member).filter(is_peer);
        let round_trip = self.long_round_trip(member);
        // The longest sample counts, because the medians of links that all become slow do not rise at the same moment.
        let is_faster = |peer: NodeId| self.seen.round_trips.longest_sample(peer).times(SLOW_FACTOR) <= round_trip;
        let neighbours = || others().filter(|peer| cluster.region(*peer) == cluster.region(member));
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
    fn is_share_of_timeout(&self, time: Duration, divisor: u64) -> bool {
        time > self.timeouts.request.divided_by(divisor)
    }
}
