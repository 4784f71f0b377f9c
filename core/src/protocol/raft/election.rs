//! Leader election with pre-vote.
//!
//! A voter that has no contact with a leader for an election timeout first asks the others whether they would vote for
//! it, and starts an election only if a majority would. A node that was partitioned away therefore does not come back
//! with a higher term. A voter grants no vote while it is in contact with a leader, nor right after a restart, when it
//! may have forgotten such contact.

use super::{ConfigLog, Role};
use crate::io::message::ConfigLogMessage;
use crate::io::storage_op::Vote;
use crate::io::timers::ConfigLogTimer;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{EntryId, NodeId, Term};
use crate::types::time::Duration;
use alloc::collections::BTreeSet;

impl ConfigLog {
    /// Sets the election timer if this node is a voter and not the leader.
    pub(super) fn wait_for_leader(&self, cx: &mut Context<'_>) {
        let leads = matches!(self.role, Role::Leader(_));
        if !leads && !cx.shared.timers.is_set(ConfigLogTimer::Election) && self.is_voter(cx.shared, cx.shared.me) {
            cx.shared.timers.set(ConfigLogTimer::Election, self.patient_until.max(cx.instant()));
        }
    }

    /// Resets the election deadline, randomized so that voters do not all time out at once.
    pub(super) fn be_patient(&mut self, cx: &mut Context<'_>) {
        self.wait(cx, cx.shared.config.election_timeout);
    }

    /// Sets the election deadline to between one and two times `shortest` from now.
    fn wait(&mut self, cx: &mut Context<'_>, shortest: Duration) {
        let shortest = shortest.as_micros().max(1);
        self.patient_until = cx.instant() + Duration::from_micros(shortest + cx.draw() % shortest);
    }

    /// Starts a pre-vote if the election deadline has passed. A node that is not serving yet checks again later.
    pub(super) fn look_for_leader(&mut self, cx: &mut Context<'_>, counts: bool) {
        if self.heard.is_none() {
            self.heard = Some(cx.instant());
            self.be_patient(cx);
            Self::expect_leases(cx);
        }
        if matches!(self.role, Role::Leader(_)) || !counts && cx.shared.cluster.as_voter(cx.shared.me).is_none() {
            return;
        }
        if !counts {
            self.be_patient(cx);
        } else if cx.instant() >= self.patient_until && self.is_voter(cx.shared, cx.shared.me) {
            sometimes!(cx, matches!(self.role, Role::Candidate { .. }), "election: a round ends without a leader");
            self.stand(cx, true, false);
        }
        self.wait_for_leader(cx);
    }

    /// Starts an election or a pre-vote.
    fn stand(&mut self, cx: &mut Context<'_>, is_trial: bool, is_called: bool) {
        let term = Term(self.term().0 + 1);
        let me = cx.shared.me;
        // Retry soon: some voters may have had contact with the old leader slightly later, and reject this round.
        let shortest = cx.shared.config.election_timeout.as_micros();
        self.wait(cx, Duration::from_micros(if is_trial { shortest / 4 } else { shortest / 2 }));
        self.follow(None);
        self.role = Role::Candidate { is_trial, granted: BTreeSet::new() };
        if !is_trial {
            self.vote(Vote { term, given_to: Some(me) });
        }
        let last = self.book.last();
        for voter in self.voters(cx.shared).into_owned() {
            if voter.node != me {
                self.say(cx, voter.node, ConfigLogMessage::RequestVote { term, last, is_trial, is_called });
            }
        }
        // Like any other vote, the candidate's own counts only once it is durable.
        let vote = ConfigLogMessage::Vote { term: self.term(), asked: term, is_trial, is_given: true };
        self.say(cx, me, vote);
    }

    /// Handles a leadership transfer to this node.
    pub(super) fn on_call(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term) {
        let is_from_leader = term == self.term() && self.known_leader() == Some(from);
        if is_from_leader && self.is_voter(cx.shared, cx.shared.me) && !self.is_catching_up() {
            sometimes!(cx, "election: leadership is transferred");
            self.stand(cx, false, true);
        }
    }

    pub(super) fn on_request(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (asked, last): (Term, EntryId),
        (is_trial, is_called): (bool, bool),
    ) {
        // A leader transfers leadership only when that is safe.
        if !is_called && cx.lease_guard.is_unsafe_leader(from, cx.instant()) {
            return;
        }
        let shortest = cx.shared.config.election_timeout;
        let hears = |heard| cx.instant() < heard + shortest || matches!(self.role, Role::Leader(_));
        if self.heard.is_none_or(|heard| !is_called && hears(heard)) {
            return sometimes!(cx, "election: a voter ignores a candidate after recent leader contact or a restart");
        }
        if !is_trial {
            self.hear_of(asked);
        }
        let Vote { term, given_to } = self.book.vote();
        let is_free = asked > term || asked == term && given_to.is_none_or(|given_to| given_to == from);
        let is_given = is_free && last >= self.book.last();
        sometimes!(cx, is_free && !is_given, "election: a candidate's log is behind a voter's");
        if is_given && !is_trial {
            self.be_patient(cx);
            self.vote(Vote { term: asked, given_to: Some(from) });
        }
        let term = self.term();
        self.say(cx, from, ConfigLogMessage::Vote { term, asked, is_trial, is_given });
    }

    pub(super) fn on_vote(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        term: Term,
        (asked, was_trial, is_given): (Term, bool, bool),
    ) {
        // Adopt the term of a rejection, or a candidate with a lower term would be rejected forever.
        sometimes!(cx, was_trial && term > self.term(), "election: a pre-vote reply has a newer term");
        self.hear_of(term);
        let standing = Term(self.term().0 + u64::from(was_trial));
        let Role::Candidate { is_trial, granted } = &mut self.role else { return };
        if !is_given || *is_trial != was_trial || asked != standing {
            return;
        }
        granted.insert(from);
        let granted = granted.clone();
        if self.is_majority(cx.shared, |node| granted.contains(&node)) {
            match was_trial {
                true => self.stand(cx, false, false),
                false => self.lead(cx),
            }
        }
    }
}

marks! {
    "election: a candidate's log is behind a voter's",
    "election: leadership is transferred",
    "election: a pre-vote reply has a newer term",
    "election: a voter ignores a candidate after recent leader contact or a restart",
    "election: a round ends without a leader",
}
