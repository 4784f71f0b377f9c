//! Who leads.
//!
//! A voter that hears no leader for a while asks the others whether they would vote for it, and stands only if a majority
//! would: one that was cut off does not come back with a later term and a claim. Nobody votes while he hears a leader, nor just
//! after a start: he may have heard one before, and forgotten it.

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
    /// A voter looks again when it has waited long enough; nobody else has to look.
    pub(super) fn wait_for_leader(&self, cx: &mut Context<'_>) {
        let leads = matches!(self.role, Role::Leader(_));
        if !leads && !cx.shared.timers.is_set(ConfigLogTimer::Election) && self.is_voter(cx.shared, cx.shared.me) {
            cx.shared.timers.set(ConfigLogTimer::Election, self.patient_until.max(cx.instant()));
        }
    }

    /// Voters do not all lose their patience at the same moment.
    pub(super) fn be_patient(&mut self, cx: &mut Context<'_>) {
        self.wait(cx, cx.shared.config.election_timeout);
    }

    /// So long at least, and less than twice as long.
    fn wait(&mut self, cx: &mut Context<'_>, shortest: Duration) {
        let shortest = shortest.as_micros().max(1);
        self.patient_until = cx.instant() + Duration::from_micros(shortest + cx.draw() % shortest);
    }

    /// Has a leader been heard in time? A node that does not count yet looks again later.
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
            sometimes!(cx, matches!(self.role, Role::Candidate { .. }), "election: nobody was chosen");
            self.stand(cx, true, false);
        }
        self.wait_for_leader(cx);
    }

    /// Asks for votes; or whether there would be any.
    fn stand(&mut self, cx: &mut Context<'_>, is_trial: bool, is_called: bool) {
        let term = Term(self.term().0 + 1);
        let me = cx.shared.me;
        // Some voters may have heard the last leader a little later: they are asked again soon.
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
        // Its own vote is one like any other: it counts when it is on the disk.
        let vote = ConfigLogMessage::Vote { term: self.term(), asked: term, is_trial, is_given: true };
        self.say(cx, me, vote);
    }

    /// The leader wants this node to lead in its place.
    pub(super) fn on_call(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term) {
        let is_from_leader = term == self.term() && self.known_leader() == Some(from);
        if is_from_leader && self.is_voter(cx.shared, cx.shared.me) && !self.is_catching_up() {
            sometimes!(cx, "election: a leader gives its place to another");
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
            return sometimes!(cx, "election: a voter hears a leader, or may have before its start");
        }
        if !is_trial {
            self.hear_of(asked);
        }
        let Vote { term, given_to } = self.book.vote();
        let is_free = asked > term || asked == term && given_to.is_none_or(|given_to| given_to == from);
        let is_given = is_free && last >= self.book.last();
        sometimes!(cx, is_free && !is_given, "election: a candidate lacks what a voter has");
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
        // Those who refuse may know of a later term: whoever stands below it would be refused for ever.
        sometimes!(cx, was_trial && term > self.term(), "election: a trial tells of a later term");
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
    "election: a candidate lacks what a voter has",
    "election: a leader gives its place to another",
    "election: a trial tells of a later term",
    "election: a voter hears a leader, or may have before its start",
    "election: nobody was chosen",
}
