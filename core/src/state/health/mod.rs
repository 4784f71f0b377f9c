//! All that a node knows about its members' disks and links, behind questions that name their purpose.
//!
//! The answers guide routing, timers and proposals. No quorum, acknowledgement or lease depends on one, so a wrong
//! answer costs only a refusal, a timeout or a needless exclusion.
//!
//! | the member | `is_reachable` | `is_up` | `can_store` | `has_space` | `can_vote` | `is_preferred` |
//! |---|---|---|---|---|---|---|
//! | is lost by the transport | no | no | yes | yes | no | yes |
//! | is declared down, but sends messages | yes | no | yes | yes | no | yes |
//! | has a full disk | yes | yes | yes | no | yes | yes |
//! | has a broken disk: it has failed or hangs | yes | yes | no | yes | no | no, beside a better one |
//! | has a much slower disk or link than others | yes | yes | yes | yes | yes | no |
//!
//! State: the [`Observations`], all of them volatile.

pub(crate) mod faulty_disks;
pub(crate) mod full_disks;
pub(crate) mod link_queues;
pub(crate) mod one_way_peers;
pub(crate) mod outages;
pub(crate) mod reachability;
pub(crate) mod round_trips;
mod slow_links;
pub(crate) mod write_times;

mod disks;
mod links;

use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(crate) struct Health {
    me: NodeId,
    seen: Observations,
}

/// The state of a [`Health`]. Other modules can save and restore its parts, but cannot look into them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observations {
    pub(crate) reachability: reachability::Reachability,
    pub(crate) round_trips: round_trips::RoundTrips,
    pub(crate) one_way_peers: one_way_peers::OneWayPeers,
    pub(crate) link_queues: link_queues::LinkQueues,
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
}

impl Health {
    pub(crate) fn new(me: NodeId, seen: Observations) -> Self {
        Self { me, seen }
    }

    pub(crate) fn saved(&self) -> &Observations {
        &self.seen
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
