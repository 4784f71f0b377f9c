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
//! | follower | handling of the leader's messages |
//! | leases | read leases for chain members |
//! | catch_up | fetching committed entries and snapshots |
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

mod catch_up;
mod election;
mod follower;
mod leader;
mod leases;
mod log;

use crate::cluster::{Change, Entry, Voter};
use crate::io::message::{Body, ConfigLogMessage};
use crate::io::storage_op::{DurableState, StoreOutcome, Vote};
use crate::io::timers::ConfigLogTimer;
use crate::state::context::{Context, NodeState, is_durable};
use crate::types::coverage::{Marks, marks, sometimes};
use crate::types::id::{EntryId, Epoch, NodeId, StoreToken, Term};
use crate::types::time::{Duration, Instant};
use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use catch_up::Fetching;
use leader::Led;
use log::Book;
use serde::{Deserialize, Serialize};

/// The Raft state of this node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConfigLog {
    book: Book,
    /// The commit index.
    committed: Epoch,
    role: Role,
    /// The time of the last message from a leader. Initially the start of this boot, because a promise made to a leader
    /// before the restart may still hold.
    heard: Option<Instant>,
    /// The time at which to start an election, unless a message from the leader arrives first.
    patient_until: Instant,
    /// The log is known to match the current leader's up to this index. The leader does not resend acknowledged
    /// entries, so this must survive a temporary loss of contact.
    same_as_leader: Epoch,
    /// Messages to send once the log is durable.
    held: Vec<(NodeId, ConfigLogMessage)>,
    fetching: Option<Fetching>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Role {
    Follower { leader: Option<NodeId> },
    Candidate { is_trial: bool, granted: BTreeSet<NodeId> },
    Leader(Led),
}

impl ConfigLog {
    pub(crate) fn recover(durable: &DurableState, read: EntryId) -> Self {
        let book = Book::recover(durable, read);
        // The same leader may still be in office, and will not resend acknowledged entries. Only it can have written
        // entries of this term, and logs that share an entry share all earlier ones (Raft paper, section 5.3).
        let last = book.last();
        Self {
            same_as_leader: if last.term == book.vote().term { last.epoch } else { Epoch(0) },
            book,
            committed: read.epoch,
            role: Role::Follower { leader: None },
            heard: None,
            patient_until: Instant::ZERO,
            held: Vec::new(),
            fetching: None,
        }
    }

    /// Returns whether Raft is enabled. If not, the host delivers committed changes itself.
    fn is_on(cx: &Context<'_>) -> bool {
        cx.shared.config.election_timeout > Duration::ZERO
    }

    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: ConfigLogMessage) {
        if !Self::is_on(cx) {
            return;
        }
        match message {
            ConfigLogMessage::RequestVote { term, last, is_trial, is_called } => {
                self.on_request(cx, from, (term, last), (is_trial, is_called));
            }
            ConfigLogMessage::TimeoutNow { term } => self.on_call(cx, from, term),
            ConfigLogMessage::Vote { term, asked, is_trial, is_given } => {
                self.on_vote(cx, from, term, (asked, is_trial, is_given));
            }
            ConfigLogMessage::Append { term, before, entries, committed } => {
                self.on_append(cx, from, (term, committed), before, entries);
            }
            ConfigLogMessage::Heartbeat { term, committed, sent } => {
                self.on_heartbeat(cx, from, (term, committed), sent);
            }
            ConfigLogMessage::Appended { term, is_fitting, up_to } => {
                self.on_appended(cx, from, term, is_fitting, up_to);
            }
            ConfigLogMessage::Heard { term, sent } => self.on_heard(cx, from, term, sent),
            ConfigLogMessage::AskLease { name } => self.on_ask_lease(cx, from, name),
            ConfigLogMessage::Lease { name, since } => Self::on_lease(cx, from, name, since),
            ConfigLogMessage::Propose { known, change, is_passed_on } => {
                if !is_passed_on {
                    // The proposer may have stale metadata. Send it the newer entries, since no other node may be
                    // talking to it.
                    self.on_fetch(cx, from, known);
                }
                self.on_propose(cx, known, change, is_passed_on);
            }
            ConfigLogMessage::Fetch { after } => self.on_fetch(cx, from, after),
            ConfigLogMessage::Entries { after, entries } => self.on_entries(cx, after, entries),
            ConfigLogMessage::State { read, rows } => self.on_state(cx, read, rows),
        }
        self.wait_for_leader(cx);
        self.write(cx);
    }

    /// Proposes a change. It may be committed later or never: the caller must check the cluster state and retry.
    pub(crate) fn propose(&mut self, cx: &mut Context<'_>, change: Change) {
        if !Self::is_on(cx) {
            return;
        }
        let known = cx.shared.cluster.epoch();
        match self.known_leader() {
            _ if matches!(change, Change::Alone(_)) => self.take_over(cx, change),
            _ if matches!(self.role, Role::Leader(_)) => self.append(cx, known, change),
            Some(leader) => Self::pass_on(cx, leader, (known, change), true),
            // A voter may know the leader.
            None => {
                if let Some(voter) = self.some_voter(cx) {
                    Self::pass_on(cx, voter, (known, change), false);
                }
            }
        }
        self.write(cx);
    }

    /// Handles a peer's proposal. It is forwarded at most once, and only to a known leader; otherwise it could
    /// circulate among leaderless nodes until the next election.
    fn on_propose(&mut self, cx: &mut Context<'_>, known: Epoch, change: Change, is_passed_on: bool) {
        match self.known_leader() {
            // Only the node's own operator may force recovery.
            _ if matches!(change, Change::Alone(_)) => {}
            _ if matches!(self.role, Role::Leader(_)) => self.append(cx, known, change),
            Some(leader) if !is_passed_on => Self::pass_on(cx, leader, (known, change), true),
            Some(_) | None => sometimes!(cx, "raft: a non-leader drops a proposal"),
        }
    }

    fn pass_on(cx: &mut Context<'_>, to: NodeId, (known, change): (Epoch, Change), is_passed_on: bool) {
        cx.send(to, Body::ConfigLog(ConfigLogMessage::Propose { known, change, is_passed_on }));
    }

    fn known_leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower { leader } => *leader,
            Role::Candidate { .. } | Role::Leader(_) => None,
        }
    }

    /// Returns a random reachable voter other than this node.
    fn some_voter(&self, cx: &mut Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        let voters = cx.shared.cluster.voters().iter().map(|voter| voter.node);
        let there: Vec<NodeId> = voters.filter(|&node| node != me && cx.shared.liveness.reachable(node)).collect();
        let at = cx.draw().checked_rem(there.len() as u64)?;
        Some(there[at as usize])
    }

    /// Returns the entry at `next` if it is committed.
    pub(crate) fn decided(&self, next: Epoch) -> Option<(EntryId, Entry)> {
        let entry = self.book.entry(next).filter(|_| next <= self.committed)?;
        Some((EntryId { term: entry.term, epoch: next }, entry.clone()))
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let durable = is_durable(&outcome);
        self.book.arrived(token, durable);
        if !durable {
            // The entries of the failed write may have been applied meanwhile, and need no longer be written.
            self.say_held(cx);
            let again = cx.instant() + cx.shared.config.resend_interval;
            return cx.shared.timers.set(ConfigLogTimer::Write, again);
        }
        self.write(cx);
        self.count(cx);
        self.write(cx);
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: ConfigLogTimer, counts: bool) {
        match timer {
            ConfigLogTimer::Write => {}
            ConfigLogTimer::Election => self.look_for_leader(cx, counts),
            ConfigLogTimer::Heartbeat => self.beat(cx),
        }
        self.write(cx);
    }

    /// Updates the Raft state after the entries up to the current epoch have been applied.
    pub(crate) fn on_read(&mut self, cx: &mut Context<'_>) {
        if !Self::is_on(cx) {
            return;
        }
        let read = cx.shared.cluster.last_read();
        self.committed = self.committed.max(read.epoch);
        self.hear_of(read.term);
        self.book.was_read(read);
        self.has_caught_up(read.epoch);
        self.wait_for_leader(cx);
        self.tend(cx);
        self.write(cx);
    }

    /// Sends a message once everything now in the log is durable.
    fn say(&mut self, cx: &mut Context<'_>, to: NodeId, message: ConfigLogMessage) {
        match self.held.is_empty() && self.book.is_written() {
            true => cx.send(to, Body::ConfigLog(message)),
            false => self.held.push((to, message)),
        }
    }

    /// Persists the log's changes. If all new entries have already been applied, there is nothing to write and the
    /// deferred messages are sent at once.
    fn write(&mut self, cx: &mut Context<'_>) {
        self.book.write(cx);
        self.say_held(cx);
    }

    fn say_held(&mut self, cx: &mut Context<'_>) {
        if self.book.is_written() {
            for (to, message) in core::mem::take(&mut self.held) {
                cx.send(to, Body::ConfigLog(message));
            }
        }
    }

    /// Steps down to follower if `term` is newer than the current term.
    fn hear_of(&mut self, term: Term) {
        if term > self.term() {
            self.vote(Vote { term, given_to: None });
            self.follow(None);
        }
    }

    fn vote(&mut self, vote: Vote) {
        if vote.term > self.term() {
            self.same_as_leader = Epoch(0);
        }
        self.book.set_vote(vote);
    }

    fn follow(&mut self, leader: Option<NodeId>) {
        self.role = Role::Follower { leader };
        self.held.clear();
    }

    fn term(&self) -> Term {
        self.book.vote().term
    }

    /// Returns the voters according to the latest voter change in the log, committed or not.
    fn voters<'a>(&self, shared: &'a NodeState) -> Cow<'a, [Voter]> {
        let unread = (shared.cluster.epoch().0 + 1..=self.book.last().epoch.0).rev();
        let chosen = unread.filter_map(|epoch| match self.book.entry(Epoch(epoch)) {
            Some(Entry { change: Change::Voters(all), .. }) => Some(all.clone()),
            Some(Entry { change: Change::Alone(voter), .. }) => Some(Vec::from([*voter])),
            _ => None,
        });
        chosen.into_iter().next().map_or(Cow::Borrowed(shared.cluster.voters()), Cow::Owned)
    }

    fn is_voter(&self, shared: &NodeState, node: NodeId) -> bool {
        shared.cluster.as_voter(node).is_some_and(|voter| self.voters(shared).contains(&voter))
    }

    /// Returns whether the nodes that satisfy the predicate include a majority of the voters.
    fn is_majority(&self, shared: &NodeState, nodes: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.voters(shared);
        let speaks = |voter: &&Voter| nodes(voter.node) && shared.cluster.as_voter(voter.node) == Some(**voter);
        2 * voters.iter().filter(speaks).count() > voters.len()
    }

    /// Returns the current term and its leader, if known.
    pub(crate) fn leader(&self, shared: &NodeState) -> (Term, Option<NodeId>) {
        let leads = matches!(self.role, Role::Leader(_));
        (self.term(), self.known_leader().or(leads.then_some(shared.me)))
    }

    pub(crate) fn last_entry(&self) -> EntryId {
        self.book.last()
    }

    pub(crate) fn leads_others(&self, shared: &NodeState) -> bool {
        matches!(self.role, Role::Leader(_)) && shared.cluster.voters().len() > 1
    }

    pub(crate) fn invariants(&self) {
        self.book.invariants();
        assert!(self.held.is_empty() || !self.book.is_written(), "no message stays deferred once the log is durable");
    }
}

marks! {
    "raft: a non-leader drops a proposal",
}

/// The coverage tables of this module.
pub(crate) const TABLES: &[&Marks] =
    &[&MARKS, &election::MARKS, &follower::MARKS, &leases::MARKS, &leader::MARKS, &catch_up::MARKS];
