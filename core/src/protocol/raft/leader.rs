//! Raft leader: replicates entries to the voters, advances the commit index, and maintains the voter set and the
//! placement.
//!
//! An entry is committed once it is durable on a majority and belongs to the leader's own term. Entries of earlier
//! terms commit with the first entry of the current one, so a new leader immediately appends a no-op.

use super::leases::Granted;
use super::{ConfigLog, Role};
use crate::cluster::{Change, Entry};
use crate::io::effect::ConfigLogNotice;
use crate::io::message::{Body, ConfigLogMessage};
use crate::io::storage_op::Vote;
use crate::io::timers::ConfigLogTimer;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{EntryId, Epoch, NodeId, Term};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Number of heartbeats per election timeout.
const BEATS: u64 = 3;

/// The term increment of a forced recovery: an allowance for elections that the voters presumed lost may have held.
const TERMS_AHEAD: u64 = 1_000;

/// The leader's volatile state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Led {
    /// The index of this leader's first entry.
    first: Epoch,
    voters: BTreeMap<NodeId, Follower>,
    /// The read leases granted to chain members.
    pub(super) granted: Granted,
    /// The epoch of the last rebalancing check, and the time until which its result holds.
    balanced: Option<(Epoch, Instant)>,
}

/// The leader's view of one voter's progress.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Follower {
    /// The voter's log matches the leader's up to this index.
    has: Epoch,
    /// The next index to send.
    next: Epoch,
    heard: Instant,
    /// The send time of the latest heartbeat that the voter has acknowledged.
    sent: Option<Instant>,
    /// Whether the voter has responded to this leader at all.
    has_answered: bool,
    /// The send time of the unacknowledged append, if any.
    brought: Option<Instant>,
}

impl ConfigLog {
    /// Becomes leader after winning an election.
    pub(super) fn lead(&mut self, cx: &mut Context<'_>) {
        let (term, last) = (self.term(), self.book.last());
        let first = last.epoch.next();
        Self::expect_leases(cx);
        self.role =
            Role::Leader(Led { first, voters: BTreeMap::new(), granted: Granted::new(cx.instant()), balanced: None });
        cx.shared.timers.cancel(ConfigLogTimer::Election);
        cx.notice(ConfigLogNotice::Leads { term, last });
        self.book.push(Entry { term, known: last.epoch, change: Change::Nothing });
        self.beat(cx);
    }

    /// Forces recovery after the operator has declared a majority of the voters permanently lost. This node becomes
    /// leader without an election, and is the only voter until it adds others. Its uncommitted entries are kept, since
    /// a majority may have had them. If the other voters are in fact alive, there are now two clusters; the large term
    /// jump makes them follow this one if they ever reconnect.
    pub(super) fn take_over(&mut self, cx: &mut Context<'_>, alone: Change) {
        let me = cx.shared.me;
        if cx.shared.cluster.as_voter(me).map(Change::Alone).as_ref() != Some(&alone) {
            return;
        }
        let term = Term(self.term().0 + TERMS_AHEAD);
        self.vote(Vote { term, given_to: Some(me) });
        let last = self.book.last();
        self.follow(None);
        self.role = Role::Leader(Led {
            first: last.epoch.next(),
            voters: BTreeMap::new(),
            granted: Granted::new(cx.instant()),
            balanced: None,
        });
        cx.shared.timers.cancel(ConfigLogTimer::Election);
        cx.notice(ConfigLogNotice::Leads { term, last });
        self.book.push(Entry { term, known: last.epoch, change: alone });
        self.beat(cx);
    }

    /// Returns a voter's progress, or `None` if this node is not the leader.
    fn led(&mut self, cx: &Context<'_>, node: NodeId) -> Option<&mut Follower> {
        let Role::Leader(Led { first, voters, .. }) = &mut self.role else { return None };
        let new = Follower {
            has: Epoch(0),
            next: *first,
            heard: cx.instant(),
            sent: None,
            has_answered: false,
            brought: None,
        };
        Some(voters.entry(node).or_insert(new))
    }

    fn others(&self, cx: &Context<'_>) -> Vec<NodeId> {
        let voters = self.voters(cx.shared);
        voters.iter().map(|voter| voter.node).filter(|&node| node != cx.shared.me).collect()
    }

    /// Sends every voter a heartbeat or entries, to prevent election timeouts. Steps down if a majority no longer
    /// responds.
    pub(super) fn beat(&mut self, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Leader(_)) {
            return;
        }
        if !cx.shared.cluster.names(cx.shared.me) {
            // The leader has removed itself from the cluster; the entries that it appended since then are abandoned.
            return self.give_up(cx);
        }
        let (now, shortest) = (cx.instant(), cx.shared.config.election_timeout);
        let others = self.others(cx);
        let patience = shortest + shortest;
        let heard: Vec<NodeId> = others
            .iter()
            .copied()
            .filter(|&node| self.led(cx, node).is_some_and(|led| now < led.heard + patience))
            .collect();
        let me = cx.shared.me;
        if !self.is_majority(cx.shared, |node| node == me || heard.contains(&node)) && self.is_voter(cx.shared, me) {
            sometimes!(cx, "leader: steps down after losing contact with a majority");
            return self.give_up(cx);
        }
        // A voter may have been readmitted since the last check.
        self.tend(cx);
        let wait = Duration::from_micros(shortest.as_micros() / BEATS);
        for node in others {
            let lacks = self.lacks(cx, node);
            let Some(led) = self.led(cx, node) else { return };
            // A silent voter gets only heartbeats until it responds.
            match lacks && heard.contains(&node) && led.brought.is_none_or(|brought| now >= brought + wait) {
                true => self.bring(cx, node),
                false => self.beat_to(cx, node),
            }
        }
        cx.shared.timers.set(ConfigLogTimer::Heartbeat, now + wait);
    }

    fn beat_to(&self, cx: &mut Context<'_>, node: NodeId) {
        let (term, committed, sent) = (self.term(), self.committed, cx.instant());
        let heartbeat = ConfigLogMessage::Heartbeat { term, committed, sent };
        cx.send(node, Body::ConfigLog(heartbeat));
    }

    fn give_up(&mut self, cx: &mut Context<'_>) {
        self.follow(None);
        self.be_patient(cx);
        self.wait_for_leader(cx);
    }

    fn lacks(&mut self, cx: &Context<'_>, node: NodeId) -> bool {
        let last = self.book.last().epoch;
        self.led(cx, node).is_some_and(|led| led.has < last)
    }

    /// Sends a voter its next entries, or a snapshot if they are no longer kept.
    fn bring(&mut self, cx: &mut Context<'_>, node: NodeId) {
        let (now, term, committed) = (cx.instant(), self.term(), self.committed);
        let Some(led) = self.led(cx, node) else { return };
        led.brought = Some(now);
        let next = led.next;
        let Some(before) = self.book.id(Epoch(next.0 - 1)) else {
            sometimes!(cx, "leader: a voter needs a snapshot");
            let read = cx.shared.cluster.epoch();
            self.led(cx, node).expect("this node is the leader, as checked above").next = read.next();
            return self.tell_state(cx, node);
        };
        let entries = self.book.batch(next, cx.shared.config.record_bytes_max as usize / 2);
        let append = ConfigLogMessage::Append { term, before, entries, committed };
        cx.send(node, Body::ConfigLog(append));
    }

    pub(super) fn on_heard(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term, sent: Instant) {
        let is_over = term > self.term() && matches!(self.role, Role::Leader(_));
        sometimes!(cx, is_over, "leader: a reply has a newer term");
        self.hear_of(term);
        let now = cx.instant();
        if term == self.term()
            && let Some(led) = self.led(cx, from)
        {
            (led.heard, led.has_answered) = (now, true);
            led.sent = led.sent.max((sent > Instant::ZERO).then_some(sent));
        }
    }

    /// Returns the send time of the latest heartbeat that a majority, including this leader, has acknowledged.
    pub(super) fn heard_by_majority(&self, cx: &Context<'_>) -> Option<Instant> {
        let Role::Leader(Led { voters, .. }) = &self.role else { return None };
        let sent = |node: NodeId| match node == cx.shared.me {
            true => Some(cx.instant()),
            false => voters.get(&node).and_then(|led| led.sent),
        };
        let times = self.voters(cx.shared).iter().filter_map(|voter| sent(voter.node)).collect::<Vec<_>>();
        times.into_iter().filter(|time| self.is_majority(cx.shared, |node| sent(node) >= Some(*time))).max()
    }

    pub(super) fn on_appended(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        term: Term,
        is_fitting: bool,
        up_to: Epoch,
    ) {
        self.on_heard(cx, from, term, Instant::ZERO);
        if term != self.term() {
            return;
        }
        let end = self.book.last().epoch.next();
        let Some(led) = self.led(cx, from) else { return };
        let before = (led.has, led.next);
        if is_fitting {
            led.has = led.has.max(up_to);
            led.next = led.has.next().min(end);
        } else {
            led.next = up_to.next().clamp(led.has.next(), led.next);
        }
        if before == (led.has, led.next) {
            // A late or duplicate reply. Sending entries in response would multiply the messages in flight.
            return;
        }
        led.brought = None;
        sometimes!(cx, !is_fitting, "leader: a voter rejects an append");
        self.count(cx);
        if self.lacks(cx, from) {
            self.bring(cx, from);
        }
    }

    /// Advances the commit index to the highest entry that is durable on a majority.
    pub(super) fn count(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(Led { voters: led, .. }) = &self.role else { return };
        let (me, written) = (cx.shared.me, Epoch(self.book.written().0 - 1));
        let has = |node: NodeId| if node == me { written } else { led.get(&node).map_or(Epoch(0), |led| led.has) };
        let is_decided = |epoch: &Epoch| self.is_majority(cx.shared, |node| has(node) >= *epoch);
        let unknown = (self.committed.0 + 1..=self.book.last().epoch.0).map(Epoch);
        let Some(committed) = unknown.rev().find(is_decided) else { return };
        if self.book.id(committed).is_none_or(|id| id.term != self.term()) {
            // An entry of an older term commits only together with one of this term (Raft paper, section 5.4.2).
            return;
        }
        self.committed = committed;
        self.others(cx).into_iter().for_each(|node| self.beat_to(cx, node));
    }

    /// Appends a proposal, unless it is already in the log or is not allowed now.
    pub(super) fn append(&mut self, cx: &mut Context<'_>, known: Epoch, change: Change) {
        let Role::Leader(Led { first, .. }) = self.role else { return };
        let (read, last) = (cx.shared.cluster.epoch(), self.book.last().epoch);
        let unread = (read.0 + 1..=last.0).map(Epoch);
        let is_on_its_way = |epoch: Epoch| self.book.entry(epoch).is_some_and(|entry| entry.change == change);
        if unread.into_iter().any(is_on_its_way) {
            return sometimes!(cx, "leader: a duplicate proposal is ignored");
        }
        if !self.may_leave_out(cx, &change) || matches!(change, Change::Voters(_)) && self.must_keep_voters(cx) {
            return;
        }
        let entry = Entry { term: self.term(), known, change };
        // Two concurrent voter changes could create disjoint majorities. Until an entry of this term has committed, a
        // voter change of an earlier leader may still be pending.
        let is_settled = read == last && first <= self.committed;
        let is_voters = matches!(entry.change, Change::Voters(_));
        let next = EntryId { term: entry.term, epoch: last.next() };
        let is_unfit = is_settled && cx.shared.cluster.rows_of(next, known, &entry.change).1.is_some();
        if is_unfit || is_voters && !is_settled || entry.bytes() > cx.shared.config.record_bytes_max as usize / 2 {
            return sometimes!(cx, "leader: an invalid or premature proposal is dropped");
        }
        self.book.push(entry);
        for node in self.others(cx) {
            if self.led(cx, node).is_some_and(|led| led.brought.is_none()) {
                self.bring(cx, node);
            }
        }
    }

    /// Returns whether the leader considers a member to be up, for planning changes.
    fn is_there(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let Role::Leader(Led { voters, .. }) = &self.role else { return false };
        let (now, patience) = (cx.instant(), cx.shared.config.election_timeout + cx.shared.config.election_timeout);
        // For voters, the leader's own heartbeats are the best evidence.
        let votes = cx.shared.cluster.voters().iter().any(|voter| voter.node == node);
        let answers = |led: &Follower| led.has_answered && now < led.heard + patience;
        let is_heard = !votes || voters.get(&node).is_some_and(answers);
        let (accepted, liveness) = (&cx.shared.accepted, &cx.shared.liveness);
        node == cx.shared.me || accepted.contains_key(&node) && liveness.does_its_work(node) && is_heard
    }

    /// Returns whether a member is up and, if it is a voter, has the latest entry. A voter that has just crashed still
    /// appears to be up, and removing another voter on that basis could leave a set that never has a majority again.
    fn keeps_up(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let Role::Leader(Led { voters, .. }) = &self.role else { return false };
        let lags = voters.get(&node).is_some_and(|led| led.has < self.book.last().epoch);
        self.is_there(cx, node) && !(lags && self.is_voter(cx.shared, node))
    }

    /// Starts a leadership transfer to a voter that has all entries, is up and is not leaving. Returns false if there
    /// is none.
    pub(crate) fn hand_over(&mut self, cx: &mut Context<'_>) -> bool {
        let Role::Leader(Led { voters, .. }) = &self.role else { return false };
        let last = self.book.last().epoch;
        let can_lead = |(node, led): &(&NodeId, &Follower)| {
            let is_safe = !cx.lease_guard.is_unsafe_leader(**node, cx.instant());
            is_safe && led.has >= last && !cx.shared.cluster.is_leaving(**node) && self.is_there(cx, **node)
        };
        let heirs: Vec<NodeId> = voters.iter().filter(can_lead).map(|(node, _)| *node).collect();
        if heirs.is_empty() {
            return false;
        }
        let heir = heirs[cx.draw() as usize % heirs.len()];
        cx.send(heir, Body::ConfigLog(ConfigLogMessage::TimeoutNow { term: self.term() }));
        if let Role::Leader(led) = &mut self.role {
            led.granted.has_called = true;
        }
        true
    }

    /// Proposes the next voter change or partition moves. Steps down if this node is no longer a voter.
    pub(super) fn tend(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(Led { first, balanced, .. }) = self.role else { return };
        if first > self.committed || cx.shared.cluster.epoch() < self.book.last().epoch {
            return;
        }
        let me = cx.shared.me;
        if !self.is_voter(cx.shared, me) {
            return self.give_up(cx);
        }
        // After forced recovery, another restarted survivor is reachable but cannot vote until a majority of the members is
        // back. As the second voter it would block the admissions that bring them back.
        let has_majority = 2 * (cx.shared.accepted.len() + 1) > cx.shared.cluster.members_len();
        let may_grow = has_majority || cx.shared.cluster.voters().len() > 1;
        let most = if may_grow { usize::from(cx.shared.config.voters_max) } else { 1 };
        let epoch = cx.shared.cluster.epoch();
        if let Some(all) = cx.shared.cluster.next_voters(most, me, |node| self.keeps_up(cx, node)) {
            sometimes!(cx, "leader: a voter is added or removed");
            return self.append(cx, epoch, Change::Voters(all));
        }
        // Only another leader can remove this one from the voters. Propose nothing else until the transfer completes.
        if cx.shared.cluster.is_leaving(me) && self.hand_over(cx) {
            return;
        }
        let now = cx.instant();
        // Checking all partitions is slow. Do it once per change, and periodically in case a member has come back.
        if balanced.is_some_and(|(at, until)| at == epoch && now < until) {
            return;
        }
        let change =
            cx.shared.cluster.next_moves(usize::from(cx.shared.config.moves_max), |node| self.is_there(cx, node));
        if let Role::Leader(led) = &mut self.role {
            led.balanced = Some((epoch, now + cx.shared.config.request_timeout));
        }
        if let Some(change) = change {
            sometimes!(cx, "leader: partition moves are proposed");
            self.append(cx, epoch, change);
        }
    }
}

marks! {
    "leader: steps down after losing contact with a majority",
    "leader: a voter is added or removed",
    "leader: a voter rejects an append",
    "leader: a voter needs a snapshot",
    "leader: a reply has a newer term",
    "leader: partition moves are proposed",
    "leader: a duplicate proposal is ignored",
    "leader: an invalid or premature proposal is dropped",
}
