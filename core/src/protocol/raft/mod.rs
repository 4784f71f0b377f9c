//! Which changes of the cluster are decided, and in which order.
//!
//! A committee that keeps minutes. A few members vote ([`crate::cluster::Voters`]); one of them leads and writes down what is
//! proposed, and what a majority has written down as well is decided, for ever. Everybody else reads the minutes. Clients need
//! neither: who keeps which keys is known everywhere, and while nobody leads it only stays as it is.
//!
//! | file | what it does |
//! |---|---|
//! | book | what this node has written down, and what of it is on its disk |
//! | election | who leads: trials, votes, and when a leader gives up |
//! | leading | what a leader does: it appends, counts, and tends the committee |
//! | following | what a leader says to the others |
//! | granting | leases of those who answer reads alone |
//! | reading | how everybody learns what was decided |
//! | mod | what these share |
//!
//! Nothing is said before what it promises is on the disk: a vote, a new term, entries that are acknowledged. So whatever
//! follows from a change of the book waits in `held` until the book is written.
//!
//! What is decided goes to [`crate::configuration`], which makes it durable and acts by it. That is also the snapshot: entries that
//! were read need not be kept, and whoever lacks them is told what they have made of the cluster.
//!
//! State: the book; up to where it is decided; who leads; what waits to be said.
//!
//! Sources: Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm* (2014); Ongaro's thesis, 4.1 (changes
//! of the committee by one), 3.10 (a leader that gives its place to another), 4.2.3 and 9.6 (trials). etcd#8501 and openraft#1796: a refusal in a trial has to tell its term,
//! or the longest log at a lower term and a shorter one at a higher term keep each other out for ever. openraft#2080: a leader
//! that hears no majority must say nothing at all, or it keeps voters loyal.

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

/// See the module's page.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConfigLog {
    book: Book,
    /// Entries up to here are decided.
    committed: Epoch,
    role: Role,
    /// When a leader was last heard; at first, when this boot began: it may have promised to wait.
    heard: Option<Instant>,
    /// When to stand for election if no leader is heard until then.
    patient_until: Instant,
    /// Up to here the book is known to be that of whoever leads in this term. He brings nothing twice, so whoever lost sight of
    /// him for a while must not forget it.
    same_as_leader: Epoch,
    /// What is said once the book is on the disk.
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
        // Its leader may still lead, and brings nothing again that was acknowledged. Only he has written entries of his term, and
        // what lies before one is the same in every book that has it: section 5.3 of the Raft paper.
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

    /// Whether the cluster decides by itself, and no host does it in its place.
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
                    // Whoever wants something by an old state of things is told what has changed: nobody else may speak to it.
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

    /// Something is to change. It is decided later, or never: whoever wants it looks at what the cluster is, and asks again.
    pub(crate) fn propose(&mut self, cx: &mut Context<'_>, change: Change) {
        if !Self::is_on(cx) {
            return;
        }
        let known = cx.shared.cluster.epoch();
        match self.known_leader() {
            _ if matches!(change, Change::Alone(_)) => self.take_over(cx, change),
            _ if matches!(self.role, Role::Leader(_)) => self.append(cx, known, change),
            Some(leader) => Self::pass_on(cx, leader, (known, change), true),
            // Some voter may know.
            None => {
                if let Some(voter) = self.some_voter(cx) {
                    Self::pass_on(cx, voter, (known, change), false);
                }
            }
        }
        self.write(cx);
    }

    /// A peer proposes something. What does not lead to somebody who decides is dropped: who knows no leader must not ask others
    /// who do not either, or it would go round between them until there is one.
    fn on_propose(&mut self, cx: &mut Context<'_>, known: Epoch, change: Change, is_passed_on: bool) {
        match self.known_leader() {
            // That is for the operator of the node itself to say.
            _ if matches!(change, Change::Alone(_)) => {}
            _ if matches!(self.role, Role::Leader(_)) => self.append(cx, known, change),
            Some(leader) if !is_passed_on => Self::pass_on(cx, leader, (known, change), true),
            Some(_) | None => sometimes!(cx, "config log: something is proposed to somebody who does not lead"),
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

    /// Somebody else who votes and is there.
    fn some_voter(&self, cx: &mut Context<'_>) -> Option<NodeId> {
        let me = cx.shared.me;
        let voters = cx.shared.cluster.voters().iter().map(|voter| voter.node);
        let there: Vec<NodeId> = voters.filter(|&node| node != me && cx.shared.liveness.reachable(node)).collect();
        let at = cx.draw().checked_rem(there.len() as u64)?;
        Some(there[at as usize])
    }

    /// The next change that is decided, for whoever acts by it.
    pub(crate) fn decided(&self, next: Epoch) -> Option<(EntryId, Entry)> {
        let entry = self.book.entry(next).filter(|_| next <= self.committed)?;
        Some((EntryId { term: entry.term, epoch: next }, entry.clone()))
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let durable = is_durable(&outcome);
        self.book.arrived(token, durable);
        if !durable {
            // What it carried may have been read meanwhile.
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

    /// The changes up to the present epoch were read, and act.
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

    /// Says something once all that stands in the book now is on the disk.
    fn say(&mut self, cx: &mut Context<'_>, to: NodeId, message: ConfigLogMessage) {
        match self.held.is_empty() && self.book.is_written() {
            true => cx.send(to, Body::ConfigLog(message)),
            false => self.held.push((to, message)),
        }
    }

    /// Carries what is new to the disk. There may be nothing, since all of it was read meanwhile: then nothing is held back for it.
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

    /// There is a later term: whatever was said or done in this one is void.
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

    /// Who votes by the last entry that says so, decided or not.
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

    /// Whether so many of the voters are a majority of them.
    fn is_majority(&self, shared: &NodeState, nodes: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.voters(shared);
        let speaks = |voter: &&Voter| nodes(voter.node) && shared.cluster.as_voter(voter.node) == Some(**voter);
        2 * voters.iter().filter(speaks).count() > voters.len()
    }

    /// Who leads, as far as is known, and since which election.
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
        assert!(self.held.is_empty() || !self.book.is_written(), "what may be said is said");
    }
}

marks! {
    "config log: something is proposed to somebody who does not lead",
}

/// The tables of marks of this folder.
pub(crate) const TABLES: &[&Marks] =
    &[&MARKS, &election::MARKS, &follower::MARKS, &leases::MARKS, &leader::MARKS, &catch_up::MARKS];
