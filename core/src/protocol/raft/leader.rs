//! Raft leader: replicates entries to the voters, advances the commit index, and maintains the voter set and the
//! placement.
//!
//! An entry is committed once it is durable on a majority and belongs to the leader's own term. Entries of earlier
//! terms commit with the first entry of the current one, so a new leader immediately appends a no-op.

use super::balance_check::BalanceCheck;
use super::leases::LeaseGrants;
use super::{Raft, Role};
use crate::cluster::{Amendment, Change, ClusterVersion, Entry, Voter};
use crate::io::effect::ConfigLogNotice;
use crate::io::message::{Body, ConfigLogMessage};
use crate::io::timers::ConfigLogTimer;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{EntryId, Epoch, NodeId, Term};
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Number of heartbeats per election timeout.
const HEARTBEATS_PER_TIMEOUT: u64 = 3;
/// How long a voter may be silent before another member takes its place: longer than a restart.
const VOTER_SILENCE_MAX: Duration = Duration::from_secs(30);

/// The leader's volatile state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LeaderState {
    /// The index of this leader's first entry.
    first_index: Epoch,
    voters: BTreeMap<NodeId, Progress>,
    /// The read leases granted to chain members.
    pub(super) granted: LeaseGrants,
    last_balance_check: BalanceCheck,
}

/// The leader's view of one voter's progress.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Progress {
    /// The voter's log matches the leader's up to this index.
    matched: Epoch,
    /// The next index to send.
    next: Epoch,
    last_contact: Instant,
    /// The send time of the latest heartbeat that the voter has acknowledged.
    acked_heartbeat_at: Option<Instant>,
    /// Whether the voter has responded to this leader at all.
    has_responded: bool,
    /// The send time of the unacknowledged append, if any.
    append_sent_at: Option<Instant>,
}

impl Raft {
    /// Becomes leader after winning an election.
    pub(super) fn become_leader(&mut self, cx: &mut Context<'_>) {
        let (term, last) = (self.term(), self.log.last());
        let first = last.epoch.next();
        Self::expect_leases(cx);
        self.role = Role::Leader(LeaderState {
            first_index: first,
            voters: BTreeMap::new(),
            granted: LeaseGrants::new(cx.instant()),
            last_balance_check: BalanceCheck::Due,
        });
        cx.shared.timers.cancel(ConfigLogTimer::Election);
        cx.notice(ConfigLogNotice::Leads { term, last });
        self.log.push(Entry { term, known: last.epoch, change: Change::Nothing });
        self.broadcast_heartbeat(cx);
    }

    /// Returns a voter's progress, or `None` if this node is not the leader.
    fn progress_of(&mut self, cx: &Context<'_>, node: NodeId) -> Option<&mut Progress> {
        let Role::Leader(LeaderState { first_index: first, voters, .. }) = &mut self.role else { return None };
        let new = Progress {
            matched: Epoch(0),
            next: *first,
            last_contact: cx.instant(),
            acked_heartbeat_at: None,
            has_responded: false,
            append_sent_at: None,
        };
        Some(voters.entry(node).or_insert(new))
    }

    fn other_voters(&self, cx: &Context<'_>) -> Vec<NodeId> {
        let voters = self.voters(cx.shared);
        voters.iter().map(|voter| voter.node).filter(|&node| node != cx.shared.me).collect()
    }

    /// Sends every voter a heartbeat or entries, to prevent election timeouts. Steps down if a majority no longer
    /// responds.
    pub(super) fn broadcast_heartbeat(&mut self, cx: &mut Context<'_>) {
        if !matches!(self.role, Role::Leader(_)) {
            return;
        }
        if !cx.shared.cluster.is_member(cx.shared.me) {
            // The leader has removed itself from the cluster; the entries that it appended since then are abandoned.
            return self.step_down(cx);
        }
        if self.should_yield(cx) {
            sometimes!(cx, "leader: steps down because its disk is faulty");
            self.transfer_leadership(cx);
            return self.step_down(cx);
        }
        let (now, shortest) = (cx.instant(), cx.shared.config.election_timeout);
        let others = self.other_voters(cx);
        let is_responsive = |node: &NodeId| {
            self.progress_of(cx, *node).is_some_and(|progress| {
                // Later replies follow each other at the interval of the heartbeats, however late they are.
                let delay = if progress.has_responded { Duration::ZERO } else { cx.shared.health.reply_delay(*node) };
                now < progress.last_contact + shortest + shortest + delay
            })
        };
        let responsive: Vec<NodeId> = others.iter().copied().filter(is_responsive).collect();
        let me = cx.shared.me;
        if !self.is_majority(cx.shared, |node| node == me || responsive.contains(&node)) && self.is_voter(cx.shared, me)
        {
            sometimes!(cx, "leader: steps down after losing contact with a majority");
            return self.step_down(cx);
        }
        self.finalize_served_version(cx);
        // A voter may have been readmitted since the last check.
        self.maintain_cluster(cx);
        let wait = Duration::from_micros(shortest.as_micros() / HEARTBEATS_PER_TIMEOUT);
        for node in others {
            let is_behind = self.is_behind(cx, node);
            let Some(progress) = self.progress_of(cx, node) else { return };
            // A silent voter gets only heartbeats until it responds.
            match is_behind
                && responsive.contains(&node)
                && progress.append_sent_at.is_none_or(|append_sent_at| now >= append_sent_at + wait)
            {
                true => self.send_append(cx, node),
                false => self.send_heartbeat(cx, node),
            }
        }
        cx.shared.timers.set(ConfigLogTimer::Heartbeat, now + wait);
    }

    /// Finalizes the oldest served version, which every disk allows, and so needs no word from absent members.
    ///
    /// It follows a heartbeat, not the election: the host of a new cluster can then finalize a later version first.
    fn finalize_served_version(&mut self, cx: &mut Context<'_>) {
        if cx.shared.awaits_finalization() {
            let (epoch, version) = (cx.shared.cluster.epoch(), ClusterVersion::OLDEST_SERVED);
            self.append(cx, epoch, Change::amend(Amendment::Finalize { version }, epoch));
        }
    }

    fn send_heartbeat(&self, cx: &mut Context<'_>, node: NodeId) {
        let (term, committed, sent) = (self.term(), self.committed, cx.instant());
        let heartbeat = ConfigLogMessage::Heartbeat { term, committed, sent };
        cx.send(node, Body::ConfigLog(heartbeat));
    }

    fn step_down(&mut self, cx: &mut Context<'_>) {
        self.become_follower(None);
        self.reset_election_deadline(cx);
        self.arm_election_timer(cx);
    }

    fn is_behind(&mut self, cx: &Context<'_>, node: NodeId) -> bool {
        let last = self.log.last().epoch;
        self.progress_of(cx, node).is_some_and(|progress| progress.matched < last)
    }

    /// Sends a voter its next entries, or a snapshot if they are no longer kept.
    fn send_append(&mut self, cx: &mut Context<'_>, node: NodeId) {
        let (now, term, committed) = (cx.instant(), self.term(), self.committed);
        let Some(progress) = self.progress_of(cx, node) else { return };
        progress.append_sent_at = Some(now);
        let next = progress.next;
        let Some(previous) = self.log.id(Epoch(next.0 - 1)) else {
            sometimes!(cx, "leader: a voter needs a snapshot");
            let applied = cx.shared.cluster.epoch();
            self.progress_of(cx, node).expect("this node is the leader, as checked above").next = applied.next();
            return self.send_snapshot(cx, node);
        };
        let entries = self.log.batch(next, cx.shared.config.record_bytes_max as usize / 2);
        let append = ConfigLogMessage::Append { term, before: previous, entries, committed };
        cx.send(node, Body::ConfigLog(append));
    }

    pub(super) fn on_heartbeat_ack(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term, sent: Instant) {
        let is_deposed = term > self.term() && matches!(self.role, Role::Leader(_));
        sometimes!(cx, is_deposed, "leader: a reply has a newer term");
        self.observe_term(term);
        let now = cx.instant();
        if term == self.term()
            && let Some(progress) = self.progress_of(cx, from)
        {
            (progress.last_contact, progress.has_responded) = (now, true);
            progress.acked_heartbeat_at = progress.acked_heartbeat_at.max((sent > Instant::ZERO).then_some(sent));
        }
    }

    /// Returns the send time of the latest heartbeat that a majority, including this leader, has acknowledged.
    pub(super) fn majority_heartbeat_time(&self, cx: &Context<'_>) -> Option<Instant> {
        let Role::Leader(LeaderState { voters, .. }) = &self.role else { return None };
        let sent = |node: NodeId| match node == cx.shared.me {
            true => Some(cx.instant()),
            false => voters.get(&node).and_then(|progress| progress.acked_heartbeat_at),
        };
        let times = self.voters(cx.shared).iter().filter_map(|voter| sent(voter.node)).collect::<Vec<_>>();
        times.into_iter().filter(|time| self.is_majority(cx.shared, |node| sent(node) >= Some(*time))).max()
    }

    pub(super) fn on_appended(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term, is_match: bool, up_to: Epoch) {
        self.on_heartbeat_ack(cx, from, term, Instant::ZERO);
        if term != self.term() {
            return;
        }
        let end = self.log.last().epoch.next();
        let Some(progress) = self.progress_of(cx, from) else { return };
        let before = (progress.matched, progress.next);
        if is_match {
            progress.matched = progress.matched.max(up_to);
            progress.next = progress.matched.next().min(end);
        } else {
            progress.next = up_to.next().clamp(progress.matched.next(), progress.next);
        }
        if before == (progress.matched, progress.next) {
            // A late or duplicate reply. Sending entries in response would multiply the messages in flight.
            return;
        }
        progress.append_sent_at = None;
        sometimes!(cx, !is_match, "leader: a voter rejects an append");
        self.advance_commit(cx);
        if self.is_behind(cx, from) {
            self.send_append(cx, from);
        }
    }

    /// Advances the commit index to the highest entry that is durable on a majority.
    pub(super) fn advance_commit(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(LeaderState { voters: progress, .. }) = &self.role else { return };
        let (me, durable_index) = (cx.shared.me, Epoch(self.log.durable_end().0 - 1));
        let matched = |node: NodeId| {
            if node == me { durable_index } else { progress.get(&node).map_or(Epoch(0), |progress| progress.matched) }
        };
        let is_on_majority = |epoch: &Epoch| self.is_majority(cx.shared, |node| matched(node) >= *epoch);
        let uncommitted = (self.committed.0 + 1..=self.log.last().epoch.0).map(Epoch);
        let Some(committed) = uncommitted.rev().find(is_on_majority) else { return };
        if self.log.id(committed).is_none_or(|id| id.term != self.term()) {
            // An entry of an older term commits only together with one of this term (Raft paper, section 5.4.2).
            return;
        }
        self.committed = committed;
        self.other_voters(cx).into_iter().for_each(|node| self.send_heartbeat(cx, node));
    }

    /// Appends a proposal, unless it is already in the log or is not allowed now.
    pub(super) fn append(&mut self, cx: &mut Context<'_>, known: Epoch, change: Change) {
        let Role::Leader(LeaderState { first_index: first, .. }) = self.role else { return };
        let (applied, last) = (cx.shared.cluster.epoch(), self.log.last().epoch);
        let unapplied = (applied.0 + 1..=last.0).map(Epoch);
        let is_duplicate = |epoch: Epoch| self.log.entry(epoch).is_some_and(|entry| entry.change == change);
        if unapplied.into_iter().any(is_duplicate) {
            return sometimes!(cx, "leader: a duplicate proposal is ignored");
        }
        if !self.can_exclude(cx, known, &change) || matches!(change, Change::Voters(_)) && self.must_keep_voters(cx) {
            return;
        }
        let entry = Entry { term: self.term(), known, change };
        // Two concurrent voter changes could create disjoint majorities. Until an entry of this term has committed, a
        // voter change of an earlier leader may still be pending.
        let is_quiescent = applied == last && first <= self.committed;
        let is_voter_change = matches!(entry.change, Change::Voters(_));
        // A finalization must be known to be valid, or a member that was just admitted might not be able to read it.
        if entry.change.min_version() > cx.shared.cluster.version() && !is_quiescent {
            return;
        }
        let next = EntryId { term: entry.term, epoch: last.next() };
        let is_invalid = is_quiescent && cx.shared.cluster.rows_for(next, known, &entry.change).1.is_some();
        if is_invalid
            || is_voter_change && !is_quiescent
            || entry.bytes() > cx.shared.config.record_bytes_max as usize / 2
        {
            return sometimes!(cx, "leader: an invalid or premature proposal is dropped");
        }
        if let (Change::Voters(all), Role::Leader(leader)) = (&entry.change, &mut self.role) {
            // A former voter's silence must not count against it if it is added again.
            leader.voters.retain(|node, _| all.iter().any(|voter| voter.node == *node));
        }
        self.log.push(entry);
        for node in self.other_voters(cx) {
            if self.progress_of(cx, node).is_some_and(|progress| progress.append_sent_at.is_none()) {
                self.send_append(cx, node);
            }
        }
    }

    /// Returns whether the leader considers a member to be up, for planning changes. It may be slow.
    fn is_up(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let Role::Leader(LeaderState { voters, .. }) = &self.role else { return false };
        let (now, timeout) = (cx.instant(), cx.shared.config.election_timeout + cx.shared.config.election_timeout);
        // For voters, the leader's own heartbeats are the best evidence.
        let is_voter = cx.shared.cluster.voters().iter().any(|voter| voter.node == node);
        let is_recent = |progress: &Progress| progress.has_responded && now < progress.last_contact + timeout;
        let is_responsive = !is_voter || voters.get(&node).is_some_and(is_recent);
        node == cx.shared.me
            || cx.shared.accepted_peers.contains_key(&node) && cx.shared.health.can_vote(node) && is_responsive
    }

    /// Returns whether a member is up and, if it is a voter, has the latest entry. A voter that has just crashed still
    /// appears to be up, and removing another voter on that basis could leave a set that never has a majority again.
    fn is_up_to_date(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let Role::Leader(LeaderState { voters, .. }) = &self.role else { return false };
        let lags = voters.get(&node).is_some_and(|progress| progress.matched < self.log.last().epoch);
        self.is_up(cx, node) && !(lags && self.is_voter(cx.shared, node))
    }

    /// Returns whether `new` leaves out a voter that has the latest entry, and has no majority with that entry. A voter
    /// whose disk hangs does not count as up, but its vote may still be needed.
    fn removes_needed_voter(&self, cx: &Context<'_>, new: &[Voter]) -> bool {
        let Role::Leader(LeaderState { voters, .. }) = &self.role else { return false };
        let cluster = &cx.shared.cluster;
        let has_latest = |voter: &&Voter| {
            let is_matched = voters.get(&voter.node).is_some_and(|it| it.matched >= self.log.last().epoch);
            voter.node == cx.shared.me || is_matched && cluster.as_voter(voter.node) == Some(**voter)
        };

        cluster.voters().iter().filter(has_latest).any(|voter| !new.contains(voter))
            && 2 * new.iter().filter(has_latest).count() <= new.len()
    }

    /// Returns whether a voter has not answered this leader for so long that it should be replaced.
    fn is_dead_voter(&self, cx: &Context<'_>, node: NodeId) -> bool {
        let Role::Leader(LeaderState { voters, .. }) = &self.role else { return false };
        let is_silent = |progress: &Progress| cx.instant() >= progress.last_contact + VOTER_SILENCE_MAX;
        voters.get(&node).is_some_and(is_silent) && !self.is_up(cx, node)
    }

    /// Starts a leadership transfer to a voter that has all entries, is up and is not leaving. Returns false if there
    /// is none.
    pub(crate) fn transfer_leadership(&mut self, cx: &mut Context<'_>) -> bool {
        let Role::Leader(LeaderState { voters, .. }) = &self.role else { return false };
        let last = self.log.last().epoch;
        let can_lead = |(node, state): &(&NodeId, &Progress)| {
            let is_safe = !cx.shared.lease_guard.is_unsafe_leader(**node, cx.instant());
            is_safe && state.matched >= last && !cx.shared.cluster.is_leaving(**node) && self.is_up(cx, **node)
        };
        let mut candidates: Vec<NodeId> = voters.iter().filter(can_lead).map(|(node, _)| *node).collect();
        // A slow voter would step down again, unless this node is leaving and no other is left.
        let is_fast = |node: &NodeId| cx.shared.health.is_preferred(*node);
        if !cx.shared.cluster.is_leaving(cx.shared.me)
            || voters.keys().any(|node| is_fast(node) && self.is_up(cx, *node))
        {
            candidates.retain(is_fast);
        }
        if candidates.is_empty() {
            return false;
        }
        let target = candidates[cx.random_u64() as usize % candidates.len()];
        cx.send(target, Body::ConfigLog(ConfigLogMessage::TimeoutNow { term: self.term() }));
        if let Role::Leader(state) = &mut self.role {
            state.granted.is_transferring = true;
        }
        true
    }

    /// Proposes the next voter change or partition moves. Steps down if this node is no longer a voter.
    pub(super) fn maintain_cluster(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(LeaderState { first_index: first, .. }) = self.role else { return };
        if first > self.committed || cx.shared.cluster.epoch() < self.log.last().epoch {
            return;
        }
        let me = cx.shared.me;
        if !self.is_voter(cx.shared, me) {
            return self.step_down(cx);
        }
        if cx.shared.awaits_finalization() {
            return;
        }
        // A configuration ahead of the leader's log is from entries that a member of release 0.2.0 gave up in a forced
        // recovery, which starts no new history. It stays in effect until the log has passed its epoch.
        if cx.shared.cluster.learned().next().is_some() {
            return self.append(cx, cx.shared.cluster.epoch(), Change::Nothing);
        }
        // After forced recovery, another restarted survivor is reachable but cannot vote until a majority of the members is
        // back. As the second voter it would block the admissions that bring them back.
        let has_majority = cx.shared.cluster.is_member_majority(cx.shared.accepted_peers.keys().copied().chain([me]));
        let may_grow = has_majority || cx.shared.cluster.voters().len() > 1;
        let voters_max = if may_grow { usize::from(cx.shared.config.voters_max) } else { 1 };
        let epoch = cx.shared.cluster.epoch();
        let (cluster, is_up) = (&cx.shared.cluster, |node| self.is_up_to_date(cx, node));
        let is_slow = |node| node != me && !cx.shared.health.is_preferred(node);
        let replacement = || cluster.without_dead_voter(|node| self.is_dead_voter(cx, node), is_up);
        let next_voters = cluster.next_voters_avoiding(voters_max, me, is_up, is_slow).or_else(replacement);
        if let Some(all) = next_voters.filter(|all| !self.removes_needed_voter(cx, all)) {
            sometimes!(cx, "leader: a voter is added or removed");
            return self.append(cx, epoch, Change::Voters(all));
        }
        // Only another leader can remove this one from the voters. Propose nothing else until the transfer completes.
        if cx.shared.cluster.is_leaving(me) && self.transfer_leadership(cx) {
            return;
        }
        let Role::Leader(LeaderState { last_balance_check, .. }) = &self.role else { return };
        if !last_balance_check.is_due(epoch, cx.instant()) {
            return;
        }
        let (check, change) = last_balance_check.next(cx, |node| self.is_up(cx, node));
        if let Role::Leader(leader) = &mut self.role {
            leader.last_balance_check = check;
        }
        if let Some(change) = change {
            sometimes!(cx, "leader: partition moves are proposed");
            self.append(cx, epoch, change);
        }
    }

    /// Appends a change that the leader has not planned itself.
    pub(super) fn append_proposal(&mut self, cx: &mut Context<'_>, known: Epoch, change: Change) {
        if let Role::Leader(leader) = &mut self.role {
            leader.last_balance_check.on_proposal(cx, &change);
        }
        self.append(cx, known, change);
    }
}
