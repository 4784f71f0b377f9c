//! Raft log for cluster configuration, with pre-vote, leadership transfer and single-server membership changes.
//!
//! Only a few members, the voters, replicate the log; all other nodes fetch committed entries. Quorum reads and writes
//! need no leader: every node knows the placement, and without a leader it simply cannot change.
//!
//! | file | contents |
//! |---|---|
//! | log | the local log and vote, and which parts of them are durable |
//! | election | pre-votes, votes and election timeouts |
//! | leader | replication, commit, and maintenance of the voter set |
//! | balance_check | when the leader plans moves, and how long it waits for their targets |
//! | follower | handling of the leader's messages |
//! | leases | read leases for chain members |
//! | catch_up | fetching committed entries and snapshots |
//! | recovery | forced recovery, and the move to its history |
//! | slow_members | elections and leadership with slow disks and links |
//! | mod | shared state and message dispatch |
//!
//! A message that depends on a vote, a new term or acknowledged entries is sent only after they are durable. Until then
//! it waits in `deferred`.
//!
//! Committed entries are handed to `Configuration`, which persists and applies them. The resulting cluster metadata
//! also serves as the snapshot: applied entries need not be kept, and a node that lacks them is sent the metadata
//! instead.
//!
//! State: the log, the commit index, the role and the deferred messages.
//!
//! Sources: Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm* (2014); Ongaro's thesis,
//! sections 4.1 (single-server changes), 3.10 (leadership transfer), 4.2.3 and 9.6 (pre-vote). etcd#8501 and
//! openraft#1796: a pre-vote rejection must carry its term, or a node with the longest log at a lower term and one with
//! a shorter log at a higher term block each other forever. openraft#2080: a leader that has lost contact with a
//! majority must stop sending altogether, or it keeps voters from starting an election.

mod balance_check;
mod catch_up;
mod election;
mod follower;
mod leader;
mod leases;
mod log;
mod recovery;
mod slow_members;

use crate::cluster::{Change, Entry, Voter};
use crate::io::message::{Body, ConfigLogMessage};
use crate::io::storage_op::{DurableState, StoreOutcome, Vote};
use crate::io::timers::ConfigLogTimer;
use crate::state::context::{Context, NodeState, is_durable};
use crate::state::history::Recoveries;
use crate::types::coverage::sometimes;
use crate::types::id::{EntryId, Epoch, NodeId, StoreToken, Term};
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use catch_up::CatchUp;
use leader::LeaderState;
use log::RaftLog;
use serde::{Deserialize, Serialize};

/// The Raft state of this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Raft {
    log: RaftLog,
    /// The commit index.
    committed: Epoch,
    role: Role,
    /// The time of the last message from a leader. Initially the start of this boot, because a promise made to a leader
    /// before the restart may still hold.
    leader_contact_at: Option<Instant>,
    /// The time at which to start an election, unless a message from the leader arrives first.
    election_deadline: Instant,
    /// The log is known to match the current leader's up to this index. The leader does not resend acknowledged
    /// entries, so this must survive a temporary loss of contact.
    matched_up_to: Epoch,
    /// Messages to send once the log is durable.
    deferred: Vec<(NodeId, ConfigLogMessage)>,
    fetching: Option<CatchUp>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Role {
    Follower { leader: Option<NodeId> },
    Candidate { is_pre_vote: bool, granted: BTreeSet<NodeId> },
    Leader(LeaderState),
}

impl Raft {
    pub(crate) fn recover(durable: &DurableState, applied: EntryId, recoveries: &Recoveries) -> Self {
        let log = RaftLog::recover(durable, applied, recoveries);
        // The same leader may still be in office, and will not resend acknowledged entries. Only it can have written
        // entries of this term, and logs that share an entry share all earlier ones (Raft paper, section 5.3).
        let last = log.last();
        Self {
            matched_up_to: if last.term == log.vote().term { last.epoch } else { Epoch(0) },
            log,
            committed: applied.epoch,
            role: Role::Follower { leader: None },
            leader_contact_at: None,
            election_deadline: Instant::ZERO,
            deferred: Vec::new(),
            fetching: None,
        }
    }

    /// Returns whether Raft is enabled. If not, the host delivers committed changes itself.
    fn is_enabled(cx: &Context<'_>) -> bool {
        cx.shared.config.election_timeout > Duration::ZERO
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: ConfigLogMessage) {
        if !Self::is_enabled(cx) || self.ignores_slow_sender(cx, from, &message) {
            return;
        }
        match message {
            ConfigLogMessage::RequestVote { term, last, pre_vote: is_pre_vote, is_called: is_transfer } => {
                self.on_request_vote(cx, from, (term, last), (is_pre_vote, is_transfer));
            }
            ConfigLogMessage::TimeoutNow { term } => self.on_timeout_now(cx, from, term),
            ConfigLogMessage::Vote { term, asked: requested_term, pre_vote: is_pre_vote, is_given: is_granted } => {
                self.on_vote(cx, from, term, (requested_term, is_pre_vote, is_granted));
            }
            ConfigLogMessage::Append { term, before, entries, committed } => {
                self.on_append(cx, from, (term, committed), before, entries);
            }
            ConfigLogMessage::Heartbeat { term, committed, sent } => {
                self.on_heartbeat(cx, from, (term, committed), sent);
            }
            ConfigLogMessage::Appended { term, is_fitting: is_match, up_to } => {
                self.on_appended(cx, from, term, is_match, up_to);
            }
            ConfigLogMessage::Heard { term, sent } => self.on_heartbeat_ack(cx, from, term, sent),
            ConfigLogMessage::AskLease { name: request_id } => self.on_lease_request(cx, from, request_id),
            ConfigLogMessage::Lease { name: request_id, since } => Self::on_lease(cx, from, request_id, since),
            ConfigLogMessage::Propose { known, change, is_passed_on: is_forwarded } => {
                if !is_forwarded {
                    // The proposer may have stale metadata. Send it the newer entries, since no other node may be
                    // talking to it.
                    self.on_fetch(cx, from, known);
                }
                self.on_propose(cx, known, change, is_forwarded);
            }
            ConfigLogMessage::Fetch { after } => self.on_fetch(cx, from, after),
            ConfigLogMessage::Entries { after, entries } => self.on_entries(cx, after, entries),
            ConfigLogMessage::State { read: applied, rows } => self.on_snapshot(cx, applied, rows),
        }
        self.arm_election_timer(cx);
        self.flush(cx);
    }

    /// Proposes a change. It may be committed later or never: the caller must check the cluster state and retry.
    pub(crate) fn propose(&mut self, cx: &mut Context<'_>, change: Change) {
        if !Self::is_enabled(cx) {
            return;
        }
        let known = cx.shared.cluster.epoch();
        // The heartbeats of a leader that gets nothing from this node keep it a follower, so it must try other voters.
        let is_one_way = |leader| cx.shared.health.is_reachable(leader) && cx.shared.health.is_deaf(leader);
        match self.known_leader().filter(|leader| !is_one_way(*leader)) {
            _ if matches!(change, Change::Alone(_)) => self.force_recovery(cx, change),
            _ if matches!(self.role, Role::Leader(_)) => self.append_proposal(cx, known, change),
            // The leader sends entries only to voters. Others get them in reply to a proposal that is not forwarded.
            Some(leader) => Self::forward_proposal(cx, leader, (known, change), self.is_voter(cx.shared, cx.shared.me)),
            // A voter may know the leader.
            None => {
                if let Some(voter) = self.random_voter(cx) {
                    Self::forward_proposal(cx, voter, (known, change), false);
                }
            }
        }
        self.flush(cx);
    }

    /// Handles a peer's proposal. It is forwarded at most once, and only to a known leader; otherwise it could
    /// circulate among leaderless nodes until the next election.
    fn on_propose(&mut self, cx: &mut Context<'_>, known: Epoch, change: Change, is_forwarded: bool) {
        match self.known_leader() {
            // Only the node's own operator may force recovery.
            _ if matches!(change, Change::Alone(_)) => {}
            _ if matches!(self.role, Role::Leader(_)) => self.append_proposal(cx, known, change),
            Some(leader) if !is_forwarded => Self::forward_proposal(cx, leader, (known, change), true),
            Some(_) | None => sometimes!(cx, "raft: a non-leader drops a proposal"),
        }
    }

    fn forward_proposal(cx: &mut Context<'_>, to: NodeId, (known, change): (Epoch, Change), is_forwarded: bool) {
        cx.send(to, Body::ConfigLog(ConfigLogMessage::Propose { known, change, is_passed_on: is_forwarded }));
    }

    fn known_leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower { leader } => *leader,
            Role::Candidate { .. } | Role::Leader(_) => None,
        }
    }

    /// Returns a random reachable voter other than this node.
    fn random_voter(&self, cx: &mut Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        let voters = cx.shared.cluster.voters().iter().map(|voter| voter.node);
        let reachable: Vec<NodeId> = voters.filter(|&node| node != me && cx.shared.health.is_reachable(node)).collect();
        let at = cx.random_u64().checked_rem(reachable.len() as u64)?;
        Some(reachable[at as usize])
    }

    /// Returns the entry at `next` if it is committed.
    pub(crate) fn committed_entry(&self, next: Epoch) -> Option<(EntryId, Entry)> {
        let entry = self.log.entry(next).filter(|_| next <= self.committed)?;
        Some((EntryId { term: entry.term, epoch: next }, entry.clone()))
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let durable = is_durable(&outcome);
        self.log.on_flushed(token, durable);
        if !durable {
            // The entries of the failed write may have been applied meanwhile, and need no longer be written.
            self.send_deferred(cx);
            let retry_at = cx.instant() + cx.shared.config.resend_interval;
            return cx.shared.timers.set(ConfigLogTimer::Write, retry_at);
        }
        self.flush(cx);
        self.advance_commit(cx);
        self.flush(cx);
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: ConfigLogTimer, is_serving: bool) {
        match timer {
            ConfigLogTimer::Write => {}
            ConfigLogTimer::Election => self.on_election_timer(cx, is_serving),
            ConfigLogTimer::Heartbeat => self.broadcast_heartbeat(cx),
        }
        self.flush(cx);
    }

    /// Updates the Raft state after the entries up to the current epoch have been applied.
    pub(crate) fn on_applied(&mut self, cx: &mut Context<'_>) {
        if !Self::is_enabled(cx) {
            return;
        }
        let applied = cx.shared.cluster.last_applied();
        self.committed = self.committed.max(applied.epoch);
        self.observe_term(applied.term);
        self.log.on_applied(applied, &cx.shared.config.limits);
        self.finish_snapshot(applied.epoch);
        self.arm_election_timer(cx);
        self.maintain_cluster(cx);
        self.flush(cx);
    }

    /// Sends a message once everything now in the log is durable.
    fn send_when_durable(&mut self, cx: &mut Context<'_>, to: NodeId, message: ConfigLogMessage) {
        match self.deferred.is_empty() && self.log.is_durable() {
            true => cx.send(to, Body::ConfigLog(message)),
            false => self.deferred.push((to, message)),
        }
        if cx.shared.config.limits.is_exceeded(Limit::DeferredMessages, self.deferred.len()) {
            // The newest message to each node stays. Otherwise the nodes that come first in a broadcast could get none.
            let has_later = |at: &usize| self.deferred[at + 1..].iter().any(|(to, _)| *to == self.deferred[*at].0);
            if let Some(oldest) = (0..self.deferred.len()).find(has_later) {
                self.deferred.remove(oldest);
            }
        }
    }

    /// Persists the log's changes. If all new entries have already been applied, there is nothing to write and the
    /// deferred messages are sent at once.
    fn flush(&mut self, cx: &mut Context<'_>) {
        self.log.start_flush(cx);
        self.send_deferred(cx);
    }

    fn send_deferred(&mut self, cx: &mut Context<'_>) {
        if self.log.is_durable() {
            for (to, message) in core::mem::take(&mut self.deferred) {
                cx.send(to, Body::ConfigLog(message));
            }
        }
    }

    /// Steps down to follower if `term` is newer than the current term.
    fn observe_term(&mut self, term: Term) {
        if term > self.term() {
            self.set_vote(Vote { term, given_to: None });
            self.become_follower(None);
        }
    }

    fn set_vote(&mut self, vote: Vote) {
        if vote.term > self.term() {
            self.matched_up_to = Epoch(0);
        }
        self.log.set_vote(vote);
    }

    fn become_follower(&mut self, leader: Option<NodeId>) {
        self.role = Role::Follower { leader };
        self.deferred.clear();
    }

    fn term(&self) -> Term {
        self.log.vote().term
    }

    /// Returns the voters according to the latest voter change in the log, committed or not.
    fn voters<'a>(&self, shared: &'a NodeState) -> Cow<'a, [Voter]> {
        let unapplied = (shared.cluster.epoch().0 + 1..=self.log.last().epoch.0).rev();
        let voter_sets = unapplied.filter_map(|epoch| match self.log.entry(Epoch(epoch)) {
            Some(Entry { change: Change::Voters(all), .. }) => Some(all.clone()),
            Some(Entry { change: Change::Alone(voter), .. }) => Some(Vec::from([*voter])),
            _ => None,
        });
        voter_sets.into_iter().next().map_or(Cow::Borrowed(shared.cluster.voters()), Cow::Owned)
    }

    fn is_voter(&self, shared: &NodeState, node: NodeId) -> bool {
        shared.cluster.as_voter(node).is_some_and(|voter| self.voters(shared).contains(&voter))
    }

    /// Returns whether the nodes that satisfy the predicate include a majority of the voters.
    fn is_majority(&self, shared: &NodeState, nodes: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.voters(shared);
        let supports = |voter: &&Voter| nodes(voter.node) && shared.cluster.as_voter(voter.node) == Some(**voter);
        2 * voters.iter().filter(supports).count() > voters.len()
    }

    /// Returns the current term and its leader, if known.
    pub(crate) fn leader(&self, shared: &NodeState) -> (Term, Option<NodeId>) {
        let is_leader = matches!(self.role, Role::Leader(_));
        (self.term(), self.known_leader().or(is_leader.then_some(shared.me)))
    }

    pub(crate) fn pending_voters(&self, shared: &NodeState) -> Vec<NodeId> {
        let voters = self.voters(shared);
        voters.iter().filter(|_| *voters != *shared.cluster.voters()).map(|voter| voter.node).collect()
    }

    pub(crate) fn last_entry(&self) -> EntryId {
        self.log.last()
    }

    pub(crate) fn can_transfer_leadership(&self, shared: &NodeState) -> bool {
        matches!(self.role, Role::Leader(_)) && shared.cluster.voters().len() > 1
    }

    pub(crate) fn check_invariants(&self) {
        self.log.check_invariants();
        assert!(
            self.deferred.is_empty() || !self.log.is_durable(),
            "no message stays deferred once the log is durable"
        );
    }
}
