//! What [`Health`] learns of the links to the peers, and what it answers about them.

use super::Health;
use crate::cluster::quorum::Tally;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::time::{Duration, Instant};

/// The transport reports an answer to its heartbeats about once per second.
const UNANSWERED_HEARTBEATS_TIME: Duration = Duration::from_secs(3);
/// How long an answer to a heartbeat outweighs the failure detector.
const ANSWER_TTL: Duration = Duration::from_secs(5);

impl Health {
    #[inline]
    pub(crate) fn on_message(&mut self, peer: NodeId, now: Instant) {
        self.seen.reachability.on_message(peer, now);
    }

    pub(crate) fn on_peer_lost(&mut self, peer: NodeId) {
        self.seen.reachability.mark_unreachable(peer);
        self.seen.one_way_peers.disconnected.insert(peer);
        self.forget_queue(peer);
    }

    pub(crate) fn on_peer_back(&mut self, peer: NodeId) {
        self.seen.reachability.mark_reachable(peer);
        self.seen.one_way_peers.disconnected.remove(&peer);
    }

    pub(crate) fn on_round_trip(&mut self, peer: NodeId, round_trip: Duration, now: Instant) {
        self.seen.round_trips.on_sample(peer, round_trip);
        self.seen.heartbeat_answers.insert(peer, now);
        // A heartbeat overtakes the queue, but not the data that the connection has already taken from it.
        if self.queue_delay(peer, now) == Duration::ZERO {
            self.seen.penalties.on_round_trip(peer, round_trip, self.timeouts.election, now);
        }
    }

    /// Records that a member has not answered a request in time.
    pub(crate) fn on_overdue(&mut self, member: NodeId) {
        self.seen.reachability.mark_slow(member);
    }

    /// Records that a peer has turned a message of this boot away.
    pub(crate) fn on_rejected_by(&mut self, peer: NodeId) {
        self.seen.one_way_peers.rejecting.insert(peer);
    }

    pub(crate) fn on_accepted_by(&mut self, peer: NodeId) {
        self.seen.one_way_peers.rejecting.remove(&peer);
    }

    pub(crate) fn on_declared_down(&mut self, member: NodeId, now: Instant) {
        self.seen.reachability.on_member_state(member, true);
        self.seen.outages.on_down(member, now);
    }

    pub(crate) fn on_declared_alive(&mut self, member: NodeId) {
        self.seen.reachability.on_member_state(member, false);
        self.seen.outages.on_alive(member);
    }

    /// Returns whether a message to a member is worth sending.
    #[inline]
    pub(crate) fn is_reachable(&self, member: NodeId) -> bool {
        self.seen.reachability.is_reachable(member)
    }

    /// Returns whether a member is reachable and not declared down, as a node chosen to hold data should be.
    pub(crate) fn is_up(&self, member: NodeId) -> bool {
        self.seen.reachability.is_healthy(member)
    }

    /// Returns the members that the failure detector has declared down.
    pub(crate) fn down_members(&self) -> impl Iterator<Item = NodeId> {
        self.seen.reachability.down_members()
    }

    /// Returns 0 for a responsive member, 1 for an overdue one and 2 for an unreachable one. Callers that must pick a
    /// member prefer the lowest.
    pub(crate) fn suspicion(&self, member: NodeId) -> u8 {
        self.seen.reachability.suspicion(member)
    }

    /// Returns the time of the last message from any peer. A node that receives nothing cannot tell which peers are up.
    pub(crate) fn last_message_at(&self) -> Instant {
        self.seen.reachability.last_message_at()
    }

    /// Returns whether a peer is known not to get this node's messages, even if its own arrive.
    pub(crate) fn is_deaf(&self, peer: NodeId) -> bool {
        self.seen.one_way_peers.contains(peer)
    }

    /// Like [`Self::is_deaf`], and also if the peer has merely stopped answering heartbeats.
    pub(crate) fn may_be_deaf(&self, peer: NodeId, now: Instant) -> bool {
        let is_overdue = |answered_at: &Instant| now >= *answered_at + UNANSWERED_HEARTBEATS_TIME;
        self.is_deaf(peer) || self.seen.heartbeat_answers.get(&peer).is_some_and(is_overdue)
    }

    /// Returns the usual round trip to a peer, or zero if none has been measured.
    pub(crate) fn round_trip(&self, peer: NodeId) -> Duration {
        self.seen.round_trips.to(peer)
    }

    /// Returns the usual round trip to the most distant peer.
    pub(crate) fn longest_round_trip(&self) -> Duration {
        self.seen.round_trips.longest()
    }

    /// Returns how long to wait for a peer's reply: two round trips, and at least the configured `minimum`.
    pub(crate) fn reply_timeout(&self, peer: NodeId, minimum: Duration) -> Duration {
        self.seen.round_trips.timeout(peer, minimum)
    }

    /// Checks whether enough of a partition's replicas are reachable to send a request. If not, returns how many could
    /// respond and how many must. With `may_probe`, an occasional request passes regardless.
    pub(crate) fn check_quorum(
        &mut self,
        (partition, may_probe): (PartitionRef, bool),
        tally: impl FnOnce() -> Tally,
        is_accepted: impl Fn(NodeId) -> bool,
        now: Instant,
    ) -> Result<(), (u8, u8)> {
        let super::Observations { reachability, one_way_peers, heartbeat_answers, .. } = &mut self.seen;
        let has_answered = |peer| heartbeat_answers.get(&peer).is_some_and(|at| now < *at + ANSWER_TTL);
        let is_connected = |peer| has_answered(peer) && is_accepted(peer) && !one_way_peers.contains(peer);
        match may_probe {
            true => reachability.check_quorum_reachable(partition, tally, is_connected, now),
            false => reachability.check_quorum_connected(tally(), is_connected, &one_way_peers.disconnected),
        }
    }
}
