//! What a leader does: it brings every voter what that one lacks, counts who has what, and tends the committee.
//!
//! An entry is decided once a majority has it on their disks, and the leader has written it itself; what earlier leaders wrote is
//! decided with the first entry of its own, so it writes one at once that changes nothing.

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

/// Heartbeats in the shortest time after which a voter loses its patience.
const BEATS: u64 = 3;

/// So many elections the others may have had whose voters are taken for lost.
const TERMS_AHEAD: u64 = 1_000;

/// What a leader keeps of the others.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Led {
    /// The first entry that it wrote.
    first: Epoch,
    voters: BTreeMap<NodeId, Follower>,
    /// Leases of the members of chains.
    pub(super) granted: Granted,
    /// At which epoch it looked last whether partitions are to move, and until when that holds.
    balanced: Option<(Epoch, Instant)>,
}

/// One voter, as its leader knows it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Follower {
    /// It has all up to here, as the leader has it.
    has: Epoch,
    /// What it is brought next.
    next: Epoch,
    heard: Instant,
    /// When the last heartbeat was sent that it has answered.
    sent: Option<Instant>,
    /// It has said something since this leader was chosen.
    has_answered: bool,
    /// When it was brought something that it has not answered yet.
    brought: Option<Instant>,
}

impl ConfigLog {
    /// A majority has voted for this node.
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

    /// Its operator says that most voters are gone for good: this node leads without being chosen, and votes alone until it has
    /// chosen others. What it has written down and was never decided stays, since a majority may have had it. Should the others
    /// live on somewhere, there are two clusters from now on; a term far ahead makes them follow if they ever meet.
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

    /// The leader's record of a voter; absent where this node does not lead.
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

    /// Says something to every voter, so that none loses its patience. Who hears no majority any more leads nobody.
    pub(super) fn beat(&mut self, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Leader(_)) {
            return;
        }
        if !cx.shared.cluster.names(cx.shared.me) {
            // It has removed itself: whatever it has written since is nobody's any more.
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
            sometimes!(cx, "leading: a leader hears no majority");
            return self.give_up(cx);
        }
        // A voter may have become a member again since its last look.
        self.tend(cx);
        let wait = Duration::from_micros(shortest.as_micros() / BEATS);
        for node in others {
            let lacks = self.lacks(cx, node);
            let Some(led) = self.led(cx, node) else { return };
            // Who is silent is shown that there is a leader, and brought something once it answers.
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

    /// Sends a voter what comes next for it.
    fn bring(&mut self, cx: &mut Context<'_>, node: NodeId) {
        let (now, term, committed) = (cx.instant(), self.term(), self.committed);
        let Some(led) = self.led(cx, node) else { return };
        led.brought = Some(now);
        let next = led.next;
        let Some(before) = self.book.id(Epoch(next.0 - 1)) else {
            sometimes!(cx, "leading: a voter is further behind than entries are kept");
            let read = cx.shared.cluster.epoch();
            self.led(cx, node).expect("seen above").next = read.next();
            return self.tell_state(cx, node);
        };
        let entries = self.book.batch(next, cx.shared.config.record_bytes_max as usize / 2);
        let append = ConfigLogMessage::Append { term, before, entries, committed };
        cx.send(node, Body::ConfigLog(append));
    }

    pub(super) fn on_heard(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term, sent: Instant) {
        let is_over = term > self.term() && matches!(self.role, Role::Leader(_));
        sometimes!(cx, is_over, "leading: others have gone on without this leader");
        self.hear_of(term);
        let now = cx.instant();
        if term == self.term()
            && let Some(led) = self.led(cx, from)
        {
            (led.heard, led.has_answered) = (now, true);
            led.sent = led.sent.max((sent > Instant::ZERO).then_some(sent));
        }
    }

    /// When the last heartbeats were sent that a majority has answered, this leader among them.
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
            // An answer that came late, or again. If each of those were answered too, they would become ever more.
            return;
        }
        led.brought = None;
        sometimes!(cx, !is_fitting, "leading: a voter has something else");
        self.count(cx);
        if self.lacks(cx, from) {
            self.bring(cx, from);
        }
    }

    /// What a majority has on its disks is decided.
    pub(super) fn count(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(Led { voters: led, .. }) = &self.role else { return };
        let (me, written) = (cx.shared.me, Epoch(self.book.written().0 - 1));
        let has = |node: NodeId| if node == me { written } else { led.get(&node).map_or(Epoch(0), |led| led.has) };
        let is_decided = |epoch: &Epoch| self.is_majority(cx.shared, |node| has(node) >= *epoch);
        let unknown = (self.committed.0 + 1..=self.book.last().epoch.0).map(Epoch);
        let Some(committed) = unknown.rev().find(is_decided) else { return };
        if self.book.id(committed).is_none_or(|id| id.term != self.term()) {
            // An older entry waits for one of this term: section 5.4.2 of the Raft paper.
            return;
        }
        self.committed = committed;
        self.others(cx).into_iter().for_each(|node| self.beat_to(cx, node));
    }

    /// A leader writes down what is proposed, unless that is on its way already or cannot be.
    pub(super) fn append(&mut self, cx: &mut Context<'_>, known: Epoch, change: Change) {
        let Role::Leader(Led { first, .. }) = self.role else { return };
        let (read, last) = (cx.shared.cluster.epoch(), self.book.last().epoch);
        let unread = (read.0 + 1..=last.0).map(Epoch);
        let is_on_its_way = |epoch: Epoch| self.book.entry(epoch).is_some_and(|entry| entry.change == change);
        if unread.into_iter().any(is_on_its_way) {
            return sometimes!(cx, "leading: something is proposed again");
        }
        if !self.may_leave_out(cx, &change) || matches!(change, Change::Voters(_)) && self.must_keep_voters(cx) {
            return;
        }
        let entry = Entry { term: self.term(), known, change };
        // Two changes of the committee at once might leave two majorities that have nobody in common; and before an entry of
        // this term is decided, one of an earlier leader may be under way.
        let is_settled = read == last && first <= self.committed;
        let is_voters = matches!(entry.change, Change::Voters(_));
        let next = EntryId { term: entry.term, epoch: last.next() };
        let is_unfit = is_settled && cx.shared.cluster.rows_of(next, known, &entry.change).1.is_some();
        if is_unfit || is_voters && !is_settled || entry.bytes() > cx.shared.config.record_bytes_max as usize / 2 {
            return sometimes!(cx, "leading: what is proposed does not fit");
        }
        self.book.push(entry);
        for node in self.others(cx) {
            if self.led(cx, node).is_some_and(|led| led.brought.is_none()) {
                self.bring(cx, node);
            }
        }
    }

    /// Whether a leader may count on a member for what it decides.
    fn is_there(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let Role::Leader(Led { voters, .. }) = &self.role else { return false };
        let (now, patience) = (cx.instant(), cx.shared.config.election_timeout + cx.shared.config.election_timeout);
        // Of those who vote this leader knows best itself.
        let votes = cx.shared.cluster.voters().iter().any(|voter| voter.node == node);
        let answers = |led: &Follower| led.has_answered && now < led.heard + patience;
        let is_heard = !votes || voters.get(&node).is_some_and(answers);
        let (accepted, liveness) = (&cx.shared.accepted, &cx.shared.liveness);
        node == cx.shared.me || accepted.contains_key(&node) && liveness.does_its_work(node) && is_heard
    }

    /// Whether a member is there and, if it votes, has the newest entry. One that has just died still passes for being there: whoever
    /// lets another voter go on its word leaves a committee that can never decide again.
    fn keeps_up(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let Role::Leader(Led { voters, .. }) = &self.role else { return false };
        let lags = voters.get(&node).is_some_and(|led| led.has < self.book.last().epoch);
        self.is_there(cx, node) && !(lags && self.is_voter(cx.shared, node))
    }

    /// Asks another voter to lead, if there is one who could as well as this node: it has all entries, is there, and stays.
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

    /// The committee follows the members. Whoever is no voter any more leads nobody.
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
            sometimes!(cx, "leading: a voter comes or goes");
            return self.append(cx, epoch, Change::Voters(all));
        }
        // Only another leader can take this one off the committee. Nothing else is proposed until somebody has followed.
        if cx.shared.cluster.is_leaving(me) && self.hand_over(cx) {
            return;
        }
        let now = cx.instant();
        // To look through all partitions takes a while: once for each change, and now and then since somebody may be back.
        if balanced.is_some_and(|(at, until)| at == epoch && now < until) {
            return;
        }
        let change =
            cx.shared.cluster.next_moves(usize::from(cx.shared.config.moves_max), |node| self.is_there(cx, node));
        if let Role::Leader(led) = &mut self.role {
            led.balanced = Some((epoch, now + cx.shared.config.request_timeout));
        }
        if let Some(change) = change {
            sometimes!(cx, "leading: partitions move to other members");
            self.append(cx, epoch, change);
        }
    }
}

marks! {
    "leading: a leader hears no majority",
    "leading: a voter comes or goes",
    "leading: a voter has something else",
    "leading: a voter is further behind than entries are kept",
    "leading: others have gone on without this leader",
    "leading: partitions move to other members",
    "leading: something is proposed again",
    "leading: what is proposed does not fit",
}
