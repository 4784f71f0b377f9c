//! Metrics for background work: gossip, hinted handoff, anti-entropy and partition moves.

use super::labels::{DirectionLabel, GossipLabels, PeerLabel, ReasonLabel, ResultLabel, ToLabel};
use super::{Direction, DropReason, MerkleResult, Metrics, PeerChange};
use prometheus_client::metrics::counter::Counter;
use quorate_core::io::message::MembershipKind;

impl Metrics {
    /// Returns the counter of failure detector (SWIM) messages of one kind and direction.
    pub(crate) fn swim_messages(&self, kind: MembershipKind, direction: Direction) -> Counter {
        let kind = match kind {
            MembershipKind::Ping => "ping",
            MembershipKind::Ack => "ack",
            MembershipKind::PingFor => "ping_for",
            MembershipKind::Asking => "asking",
        };
        self.gossip_messages.get_or_create(&GossipLabels { kind, dir: direction.label() }).clone()
    }

    /// Returns the counter of member transitions to the state `to`.
    pub(crate) fn peer_changes(&self, to: PeerChange) -> Counter {
        self.peer_changes.get_or_create(&ToLabel { to: to.label() }).clone()
    }

    /// Sets a member's state according to gossip: 0 for up, 1 for suspected, 2 for down.
    pub(crate) fn set_suspicion(&self, peer: String, degree: i64) {
        self.peer_suspicion.get_or_create(&PeerLabel { peer }).set(degree);
    }

    /// Returns the counter of partitions for which a member exceeded the hint limits.
    pub(crate) fn hints_dropped(&self, reason: DropReason) -> Counter {
        self.hints_dropped.get_or_create(&ReasonLabel { reason: reason.label() }).clone()
    }

    /// Returns the counter of anti-entropy comparisons with this result.
    pub(crate) fn merkle_exchanges(&self, result: MerkleResult) -> Counter {
        self.merkle_exchanges.get_or_create(&ResultLabel { result: result.label() }).clone()
    }

    /// Returns the counter of key and value bytes streamed to replicas that are not in sync yet.
    pub(crate) fn rebalance_bytes(&self, direction: Direction) -> Counter {
        self.rebalance_bytes.get_or_create(&DirectionLabel { dir: direction.label() }).clone()
    }

    /// Creates every series of these counters with the value 0.
    pub(super) fn init_background_series(&self) {
        for &direction in Direction::ALL {
            self.rebalance_bytes(direction);
            MembershipKind::ALL.iter().for_each(|&kind| drop(self.swim_messages(kind, direction)));
        }
        PeerChange::ALL.iter().for_each(|&to| drop(self.peer_changes(to)));
        DropReason::ALL.iter().for_each(|&reason| drop(self.hints_dropped(reason)));
        MerkleResult::ALL.iter().for_each(|&result| drop(self.merkle_exchanges(result)));
    }
}
