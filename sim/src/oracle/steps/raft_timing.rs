//! Raft timing oracles: heartbeats, election timeouts and read leases. Times are in microseconds.

use super::raft::Voters;
use super::topics::{CONFIGURATION, DISK, IDENTITY, RAFT, ROUND_TRIP, TICK, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{Liveness, MembersAlone, VotesWait};
use quorate_core::io::effect::Notice;
use quorate_core::io::message::{Body, ConfigLogMessage, DiskHealth, DiskMessage};
use quorate_core::types::id::{EntryId, Epoch, NodeId, Term};
use quorate_core::{Effect, Input};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Follows one process, by its own clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RaftTimingOracle {
    /// When the node's role or the voters may last have changed. All timeouts count from then at the earliest.
    changed_at: u64,
    voters: Voters,
    /// The applied epoch and the end of the log when `voters` was last read. They determine it.
    voters_as_of: (Epoch, Option<EntryId>),
    /// The last message that may have postponed an election.
    postponed_at: u64,
    peers: BTreeMap<NodeId, Peer>,
    is_transferring: bool,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Peer {
    sent_at: u64,
    replied_at: u64,
    /// The term of its last reply that the node has accepted.
    replied_in: Term,
    /// The send time of the latest heartbeat that the peer has acknowledged.
    acknowledged: Option<u64>,
    /// The longest round trip and slow write that a new leader may wait for.
    round_trip: u64,
    write_time: u64,
}

/// Follows the read leases of all nodes, in real time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LeaseOracle {
    /// The ID of each node's last request, and the time until which that lease would last.
    requests: BTreeMap<NodeId, (u64, u64)>,
    /// The end of each node's leases, by the epoch that it must have applied to use them.
    granted: BTreeMap<NodeId, BTreeMap<Epoch, u64>>,
}

impl Subscriber for RaftTimingOracle {
    const TOPICS: Topics = CONFIGURATION | DISK | IDENTITY | RAFT | ROUND_TRIP | TICK;
}

impl RaftTimingOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        let now = check.now();
        if let Some((from, Body::ConfigLog(message))) = check.received() {
            let peer = self.peers.entry(from).or_default();
            if let ConfigLogMessage::Heard { term, .. } | ConfigLogMessage::Appended { term, .. } = message
                && check.is_admitted_message()
            {
                peer.replied_in = *term;
            }
            match message {
                ConfigLogMessage::Heard { sent, .. } => {
                    (peer.replied_at, peer.acknowledged) = (now, peer.acknowledged.max(Some(sent.as_micros())));
                }
                ConfigLogMessage::Appended { .. } => peer.replied_at = now,
                ConfigLogMessage::RequestVote { pre_vote: true, .. } => {}
                _ => self.postponed_at = now,
            }
        }
        self.record_slowness(check);
        for effect in check.effects {
            match effect {
                Effect::Notice(Notice::ConfigLog(_)) => (self.changed_at, self.is_transferring) = (now, false),
                Effect::Notice(Notice::Configuration(_) | Notice::Identity(_)) => self.changed_at = now,
                Effect::Send { to, message } => self.on_sent(check, *to, &message.body),
                _ => {}
            }
        }
        if check.has_run_timers() {
            self.check_timeouts(check);
        }
    }

    fn record_slowness(&mut self, check: &Check<'_>) {
        let timeout = check.view.config.request_timeout.as_micros();
        if let Some(&Input::PeerWallClock { peer, within, .. }) = check.input
            && 4 * within.as_micros() > timeout
        {
            let known = &mut self.peers.entry(peer).or_default().round_trip;
            *known = within.as_micros().max(*known);
        }
        if let Some((peer, Body::Disk(DiskMessage::Space { health: Some(DiskHealth::Slow(time)), .. }))) =
            check.received()
        {
            let known = &mut self.peers.entry(peer).or_default().write_time;
            *known = time.as_micros().min(timeout).max(*known);
        }
    }

    fn on_sent(&mut self, check: &Check<'_>, to: NodeId, body: &Body) {
        let Body::ConfigLog(message) = body else { return };
        self.peers.entry(to).or_default().sent_at = check.now();
        self.is_transferring |= matches!(message, ConfigLogMessage::TimeoutNow { .. });
        if let ConfigLogMessage::Lease { .. } = message {
            let is_recent = |sent: u64| check.now() < sent + check.view.config.election_timeout.as_micros();
            let withholds_vote = |voter| voter == check.id || self.peer(voter).acknowledged.is_some_and(is_recent);
            check.require(
                VotesWait,
                None,
                !self.is_transferring && Voters::of(check).is_majority(withholds_vote),
                || format!("grants {to} a read lease while another leader could be elected"),
            );
        }
    }

    fn check_timeouts(&mut self, check: &Check<'_>) {
        let Some(leader) = check.view.node.leader().1 else { return };
        let timeout = check.view.config.election_timeout.as_micros();
        let log = (check.cluster.epoch(), check.view.node.last_entry());
        if std::mem::replace(&mut self.voters_as_of, log) != log {
            let voters = Voters::of(check);
            if voters != self.voters {
                (self.voters, self.changed_at) = (voters, check.now());
            }
        }
        if !self.voters.able.contains(&check.id) {
            return;
        }
        let age = |time: u64| check.now() - time.max(self.changed_at);
        if leader != check.id {
            // A pending change may list an earlier incarnation of this node.
            let is_in_time = age(self.postponed_at) <= 2 * timeout || !check.view.node.pending_voters().is_empty();
            return check.require(Liveness, None, is_in_time, || {
                format!("still follows {leader}, which has been silent for two election timeouts")
            });
        }
        let is_informed = |voter: &NodeId| *voter == check.id || age(self.peer(*voter).sent_at) <= timeout / 2;
        check.require(Liveness, None, self.voters.able.iter().all(is_informed), || {
            "leads, but has sent a voter nothing for half an election timeout".to_owned()
        });
        let has_replied = |voter| {
            let Peer { replied_at, replied_in, round_trip, write_time, .. } = self.peer(voter);
            // Only the first reply of a slow voter comes later than those of others.
            let is_first = replied_in != check.view.node.leader().0 || replied_at <= self.changed_at;
            voter == check.id || age(replied_at) <= 3 * timeout + if is_first { round_trip + 4 * write_time } else { 0 }
        };
        check.require(Liveness, None, self.voters.is_majority(has_replied), || {
            "still leads, although no majority has replied for three election timeouts".to_owned()
        });
    }

    fn peer(&self, node: NodeId) -> Peer {
        self.peers.get(&node).copied().unwrap_or_default()
    }
}

impl Subscriber for LeaseOracle {
    const TOPICS: Topics = RAFT;
}

impl LeaseOracle {
    pub(super) fn on_started(&mut self, check: &Check<'_>) {
        self.requests.remove(&check.id);
        self.granted.remove(&check.id);
    }

    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        for (to, body) in check.sent() {
            match *body {
                Body::ConfigLog(ConfigLogMessage::AskLease { name: request }) => {
                    self.requests.insert(check.id, (request, check.view.at + check.view.config.lease.as_micros()));
                }
                Body::ConfigLog(ConfigLogMessage::Lease { name: request, since }) => {
                    if let Some(&(_, until)) = self.requests.get(&to).filter(|(last, _)| *last == request) {
                        self.granted.entry(to).or_default().insert(since, until);
                    }
                }
                _ => {}
            }
        }
    }

    /// Checks that `member` has no lease from before the change that has just excluded it from a chain.
    pub(super) fn check_excluded(&self, check: &Check<'_>, member: NodeId) {
        let leases = self.granted.get(&member).into_iter().flat_map(|all| all.range(..check.cluster.epoch()));
        if let Some(until) = leases.map(|(_, until)| *until).max() {
            check.require(MembersAlone, None, until <= check.view.at, || {
                format!("excludes {member} from a chain {} µs before its read lease ends", until - check.view.at)
            });
        }
    }
}
