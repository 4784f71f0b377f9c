//! Leader election with pre-vote.
//!
//! A voter that has no contact with a leader for an election timeout first asks the others whether they would vote for
//! it, and starts an election only if a majority would. A node that was partitioned away therefore does not come back
//! with a higher term. A voter grants no vote while it is in contact with a leader, nor right after a restart, when it
//! may have forgotten such contact.

use super::{Raft, Role};
use crate::io::message::ConfigLogMessage;
use crate::io::storage_op::Vote;
use crate::io::timers::ConfigLogTimer;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{EntryId, NodeId, Term};
use crate::types::time::Duration;
use alloc::collections::BTreeSet;

impl Raft {
    /// Sets the election timer if this node is a voter and not the leader.
    pub(super) fn arm_election_timer(&self, cx: &mut Context<'_>) {
        let is_leader = matches!(self.role, Role::Leader(_));
        if !is_leader && !cx.shared.timers.is_set(ConfigLogTimer::Election) && self.is_voter(cx.shared, cx.shared.me) {
            // A deadline that allows for slow disks becomes earlier again once there is a leader.
            let latest = cx.instant() + cx.shared.config.election_timeout.times(2);
            cx.shared.timers.set(ConfigLogTimer::Election, self.election_deadline.clamp(cx.instant(), latest));
        }
    }

    /// Resets the election deadline, randomized so that voters do not all time out at once.
    pub(super) fn reset_election_deadline(&mut self, cx: &mut Context<'_>) {
        self.set_random_deadline(cx, cx.shared.config.election_timeout);
    }

    /// Sets the election deadline to between one and two times `shortest` from now.
    fn set_random_deadline(&mut self, cx: &mut Context<'_>, shortest: Duration) {
        let shortest = shortest.as_micros().max(1);
        self.election_deadline = cx.instant() + Duration::from_micros(shortest + cx.random_u64() % shortest);
    }

    /// Starts a pre-vote if the election deadline has passed. A node that is not serving yet checks again later.
    pub(super) fn on_election_timer(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        if self.leader_contact_at.is_none() {
            self.leader_contact_at = Some(cx.instant());
            self.reset_election_deadline(cx);
            Self::expect_leases(cx);
        }
        if matches!(self.role, Role::Leader(_)) || !is_serving && cx.shared.cluster.as_voter(cx.shared.me).is_none() {
            return;
        }
        if !is_serving || self.is_changing_history(cx.shared) {
            self.reset_election_deadline(cx);
        } else if cx.instant() >= self.election_deadline && self.is_voter(cx.shared, cx.shared.me) {
            sometimes!(cx, matches!(self.role, Role::Candidate { .. }), "election: a round ends without a leader");
            if self.should_yield(cx) {
                self.become_follower(None);
                self.reset_election_deadline(cx);
            } else {
                self.campaign(cx, true, false);
            }
        }
        self.arm_election_timer(cx);
    }

    /// Lets the only voter lead without waiting for a timeout, when clients wait for that: after a forced recovery, or
    /// before the cluster version is finalized.
    pub(crate) fn campaign_if_alone(&mut self, cx: &mut Context<'_>) {
        if Self::is_enabled(cx) && self.is_majority(cx.shared, |node| node == cx.shared.me) {
            self.campaign(cx, false, false);
            self.flush(cx);
        }
    }

    /// Starts an election or a pre-vote.
    pub(super) fn campaign(&mut self, cx: &mut Context<'_>, is_pre_vote: bool, is_transfer: bool) {
        let term = Term(self.term().0 + 1);
        let me = cx.shared.me;
        // Retry soon: some voters may have had contact with the old leader slightly later, and reject this round.
        let shortest = cx.shared.config.election_timeout.as_micros();
        let wait = match is_pre_vote {
            true => Duration::from_micros(shortest / 4),
            false => Duration::from_micros(shortest / 2) + self.election_delay(cx),
        };
        self.set_random_deadline(cx, wait);
        self.become_follower(None);
        self.role = Role::Candidate { is_pre_vote, granted: BTreeSet::new() };
        if !is_pre_vote {
            self.set_vote(Vote { term, given_to: Some(me) });
        }
        let last = self.log.last();
        for voter in self.voters(cx.shared).into_owned() {
            if voter.node != me {
                self.send_when_durable(
                    cx,
                    voter.node,
                    ConfigLogMessage::RequestVote { term, last, pre_vote: is_pre_vote, is_called: is_transfer },
                );
            }
        }
        // Like any other vote, the candidate's own counts only once it is durable.
        let vote = ConfigLogMessage::Vote { term: self.term(), asked: term, pre_vote: is_pre_vote, is_given: true };
        self.send_when_durable(cx, me, vote);
    }

    /// Handles a leadership transfer to this node.
    pub(super) fn on_timeout_now(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term) {
        let is_from_leader = term == self.term() && self.known_leader() == Some(from);
        if is_from_leader && self.is_voter(cx.shared, cx.shared.me) && !self.is_installing_snapshot() {
            sometimes!(cx, "election: leadership is transferred");
            self.campaign(cx, false, true);
        }
    }

    pub(super) fn on_request_vote(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (requested_term, last): (Term, EntryId),
        (is_pre_vote, is_transfer): (bool, bool),
    ) {
        // A leader transfers leadership only when that is safe.
        if !is_transfer && cx.shared.lease_guard.is_unsafe_leader(from, cx.instant()) {
            return;
        }
        let shortest = cx.shared.config.election_timeout;
        let has_leader_contact =
            |contact_at| cx.instant() < contact_at + shortest || matches!(self.role, Role::Leader(_));
        if self.leader_contact_at.is_none_or(|contact_at| !is_transfer && has_leader_contact(contact_at)) {
            return sometimes!(cx, "election: a voter ignores a candidate after recent leader contact or a restart");
        }
        if !is_pre_vote {
            self.observe_term(requested_term);
        }
        let Vote { term, given_to: voted_for } = self.log.vote();
        let can_vote =
            requested_term > term || requested_term == term && voted_for.is_none_or(|voted_for| voted_for == from);
        let is_granted = can_vote && last >= self.log.last();
        sometimes!(cx, can_vote && !is_granted, "election: a candidate's log is behind a voter's");
        if is_granted && !is_pre_vote {
            // A late request must not postpone the timeout of a leader that is already known.
            let delay = if self.known_leader().is_none() { self.election_delay(cx) } else { Duration::ZERO };
            self.set_random_deadline(cx, shortest + delay);
            self.set_vote(Vote { term: requested_term, given_to: Some(from) });
        }
        let term = self.term();
        self.send_when_durable(
            cx,
            from,
            ConfigLogMessage::Vote { term, asked: requested_term, pre_vote: is_pre_vote, is_given: is_granted },
        );
    }

    pub(super) fn on_vote(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        term: Term,
        (requested_term, was_pre_vote, is_granted): (Term, bool, bool),
    ) {
        // Adopt the term of a rejection, or a candidate with a lower term would be rejected forever.
        sometimes!(cx, was_pre_vote && term > self.term(), "election: a pre-vote reply has a newer term");
        self.observe_term(term);
        let campaign_term = Term(self.term().0 + u64::from(was_pre_vote));
        let Role::Candidate { is_pre_vote, granted } = &mut self.role else { return };
        if !is_granted || *is_pre_vote != was_pre_vote || requested_term != campaign_term {
            return;
        }
        granted.insert(from);
        let granted = granted.clone();
        if self.is_majority(cx.shared, |node| granted.contains(&node)) {
            match was_pre_vote {
                true => self.campaign(cx, false, false),
                false => self.become_leader(cx),
            }
        }
    }
}
