//! What goes on beside the requests: gossip, hints, comparisons and moves.

use super::labels::{DirectionLabel, GossipLabels, PeerLabel, ReasonLabel, ResultLabel, ToLabel};
use super::{Direction, DropReason, MerkleResult, Metrics, PeerChange};
use prometheus_client::metrics::counter::Counter;
use quorate_core::io::message::MembershipKind;

impl Metrics {
    /// The messages of one kind by which members find out who is there.
    pub fn gossip_messages(&self, kind: MembershipKind, direction: Direction) -> Counter {
        let kind = match kind {
            MembershipKind::Ping => "ping",
            MembershipKind::Ack => "ack",
            MembershipKind::PingFor => "ping_for",
            MembershipKind::Asking => "asking",
        };
        self.gossip_messages.get_or_create(&GossipLabels { kind, dir: direction.label() }).clone()
    }

    /// The times that this has become of a member.
    pub fn peer_changes(&self, to: PeerChange) -> Counter {
        self.peer_changes.get_or_create(&ToLabel { to: to.label() }).clone()
    }

    /// Notes what gossip says of a member: 0 that it is there, 1 that it is suspected, 2 that it is down.
    pub fn set_suspicion(&self, peer: String, degree: i64) {
        self.peer_suspicion.get_or_create(&PeerLabel { peer }).set(degree);
    }

    /// The partitions of which a member has missed more than is noted by key.
    pub fn hints_dropped(&self, reason: DropReason) -> Counter {
        self.hints_dropped.get_or_create(&ReasonLabel { reason: reason.label() }).clone()
    }

    /// The comparisons of copies that ended so.
    pub fn merkle_exchanges(&self, result: MerkleResult) -> Counter {
        self.merkle_exchanges.get_or_create(&ResultLabel { result: result.label() }).clone()
    }

    /// The bytes of keys and values for copies that are not whole yet.
    pub fn rebalance_bytes(&self, direction: Direction) -> Counter {
        self.rebalance_bytes.get_or_create(&DirectionLabel { dir: direction.label() }).clone()
    }

    /// Makes every series of these counters, at 0.
    pub(super) fn zero_upkeep(&self) {
        for &direction in Direction::ALL {
            self.rebalance_bytes(direction);
            MembershipKind::ALL.iter().for_each(|&kind| drop(self.gossip_messages(kind, direction)));
        }
        PeerChange::ALL.iter().for_each(|&to| drop(self.peer_changes(to)));
        DropReason::ALL.iter().for_each(|&reason| drop(self.hints_dropped(reason)));
        MerkleResult::ALL.iter().for_each(|&result| drop(self.merkle_exchanges(result)));
    }
}
