//! All that a node knows about its members' disks and links, behind questions that name their purpose.
//!
//! The answers guide routing, timers and proposals. No quorum, acknowledgement or lease depends on one, so a wrong
//! answer costs only a refusal, a timeout or a needless exclusion.
//!
//! | the member | `is_reachable` | `is_up` | `can_store` | `has_space` | `can_vote` | `is_preferred` | `slowness` |
//! |---|---|---|---|---|---|---|---|
//! | is lost by the transport | no | no | yes | yes | no | yes | none |
//! | is declared down, but sends messages | yes | no | yes | yes | no | yes | none |
//! | has a full disk | yes | yes | yes | no | yes | yes | none |
//! | has a broken disk: it has failed or hangs | yes | yes | no | yes | no | no, beside a better one | `Disk`, if most are better |
//! | seems slow to this node alone | yes | yes | yes | yes | yes | no | none |
//! | seems slow to a majority, for its disk, its link or its stalls | yes | yes | yes | yes | yes | no | that cause |
//!
//! A node routes its own requests by `is_preferred`, since its own links are what they meet. Whatever concerns the whole
//! cluster goes by `slowness`: chains, readiness, the slot map, `can-stop` and the status.
//!
//! | file | contents |
//! |---|---|
//! | links, reachability, one_way_peers, outages | which peers answer |
//! | round_trips, slow_links | how fast they do |
//! | send_queues | how long messages wait before they are sent |
//! | disks, write_times, faulty_disks, full_disks | the members' disks |
//! | penalties | the memory of faults that come and go |
//! | verdict | the members' agreement on who is slow |
//!
//! State: the [`Observations`], all of them volatile.

pub(crate) mod faulty_disks;
pub(crate) mod full_disks;
pub(crate) mod one_way_peers;
pub(crate) mod outages;
pub(crate) mod penalties;
pub(crate) mod reachability;
pub(crate) mod round_trips;
pub(crate) mod send_queues;
pub(crate) mod verdict;
pub(crate) mod write_times;

mod disks;
mod links;
mod slow_links;

use crate::types::config::Config;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;

/// The writes of two members in a row, each of which may wait for another.
pub(crate) const WRITES_PER_CHANGE: u64 = 4;

#[derive(Clone, Debug)]
pub(crate) struct Health {
    me: NodeId,
    timeouts: Timeouts,
    seen: Observations,
}

/// The settings by which all thresholds scale.
#[derive(Clone, Copy, Debug)]
struct Timeouts {
    request: Duration,
    election: Duration,
}

/// The state of a [`Health`]. Other modules can save and restore its parts, but cannot look into them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observations {
    pub(crate) reachability: reachability::Reachability,
    pub(crate) round_trips: round_trips::RoundTrips,
    pub(crate) one_way_peers: one_way_peers::OneWayPeers,
    pub(crate) send_queues: send_queues::SendQueues,
    /// The time at which each peer last answered a heartbeat of the transport.
    pub(crate) heartbeat_answers: BTreeMap<NodeId, Instant>,
    /// The members that the failure detector has declared down.
    pub(crate) outages: outages::Outages,
    pub(crate) full_disks: full_disks::FullDisks,
    pub(crate) write_times: write_times::WriteTimes,
    pub(crate) faulty_disks: faulty_disks::FaultyDisks,
    /// The members whose disk is broken, this node included.
    pub(crate) broken_disks: outages::Outages,
    /// Whether the local disk is faulty, and clients are better served by other members.
    pub(crate) is_disk_avoided: bool,
    pub(crate) penalties: penalties::Penalties,
    pub(crate) verdict: verdict::Verdict,
}

impl Health {
    pub(crate) fn new(me: NodeId, config: &Config, seen: Observations) -> Self {
        Self { me, timeouts: Timeouts { request: config.request_timeout, election: config.election_timeout }, seen }
    }

    pub(crate) fn saved(&self) -> &Observations {
        &self.seen
    }

    /// Forgets what an earlier process of a peer has reported, and what it has cost.
    pub(crate) fn on_restarted(&mut self, peer: NodeId) {
        self.seen.faulty_disks.on_restarted(peer);
        self.seen.broken_disks.on_alive(peer);
        self.seen.penalties.forget(peer);
        self.forget_accusations_by(peer);
    }

    /// Records that a chain of this node has excluded a peer.
    pub(crate) fn on_excluded(&mut self, peer: NodeId, now: Instant) {
        self.seen.penalties.on_excluded(peer, self.timeouts.election, now);
    }

    pub(crate) fn on_readmitted(&mut self, peer: NodeId) {
        self.seen.penalties.on_readmitted(peer);
    }

    /// Records that a peer answers, but has held up a chain for seconds. If readmitted soon, it would do so again.
    pub(crate) fn on_chain_held_up(&mut self, peer: NodeId, now: Instant) {
        self.seen.penalties.raise_to_limit(peer, self.timeouts.election, now);
    }

    /// Returns whether this node knows no reason to choose another member in the place of this one, if it answers.
    #[inline]
    pub(crate) fn is_preferred(&self, member: NodeId) -> bool {
        !self.has_faulty_disk(member)
            && !self.is_link_slow(member)
            && self.slowness(member).is_none()
            && (member == self.me || self.accusation(member).is_none())
    }

    /// Returns the members that are not preferred, or have a broken disk. Some may be listed twice.
    pub(crate) fn avoided_members(&self) -> impl Iterator<Item = NodeId> {
        let accused = self.accusations().into_iter().filter(|(member, _)| *member != self.me);
        let slow = accused.chain(self.slow_members()).map(|(member, _)| member);
        let links = self.seen.verdict.slow_links.keys().copied();
        slow.chain(links).chain(self.seen.faulty_disks.members()).chain(self.broken_disks())
    }

    /// Returns how much later than a fast peer a slow one may answer, if it must store a vote or a configuration first.
    pub(crate) fn reply_delay(&self, peer: NodeId) -> Duration {
        if !self.can_store(peer) {
            return Duration::ZERO;
        }
        self.long_round_trip(peer) + self.slow_write_time(peer).times(WRITES_PER_CHANGE)
    }

    /// Returns whether a member can take part in an election or a commit, however slowly.
    pub(crate) fn can_vote(&self, member: NodeId) -> bool {
        self.is_up(member) && self.can_store(member)
    }

    /// Returns whether a member may answer a request that needs a write, or a configuration that it has yet to store.
    pub(crate) fn can_serve(&self, member: NodeId) -> bool {
        self.is_reachable(member) && self.can_store(member)
    }

    /// Returns the members that have been down, or have had a broken disk, for `down_after`.
    pub(crate) fn abandoned(&self, down_after: Duration, now: Instant) -> impl Iterator<Item = NodeId> {
        let all = [&self.seen.outages, &self.seen.broken_disks].into_iter();
        all.flat_map(move |outages| outages.abandoned(down_after, now)).filter(|member| *member != self.me)
    }
}
