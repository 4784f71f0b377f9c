//! What a voter makes of its leader's words.

use super::{ConfigLog, Role};
use crate::cluster::Entry;
use crate::io::message::ConfigLogMessage;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{EntryId, Epoch, NodeId, Term};
use crate::types::time::Instant;
use alloc::vec::Vec;

impl ConfigLog {
    /// Whether somebody leads in whose name this is said; whoever led before is told.
    fn is_led(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term) -> bool {
        self.hear_of(term);
        if term < self.term() {
            sometimes!(cx, "following: a leader speaks whose time is over");
            let term = self.term();
            self.say(cx, from, ConfigLogMessage::Heard { term, sent: Instant::ZERO });
            return false;
        }
        // Two may lead in one term only where a disk has forgotten a vote.
        if matches!(self.role, Role::Leader(_)) {
            return false;
        }
        if !matches!(self.role, Role::Follower { leader: Some(leader) } if leader == from) {
            self.follow(Some(from));
        }
        if !cx.lease_guard.is_mismatched(from) {
            Self::expect_leases(cx);
        }
        self.heard = Some(cx.instant());
        self.be_patient(cx);
        true
    }

    pub(super) fn on_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (term, committed): (Term, Epoch),
        sent: Instant,
    ) {
        if self.is_led(cx, from, term) {
            self.committed = self.committed.max(committed.min(self.same_as_leader));
            self.say(cx, from, ConfigLogMessage::Heard { term, sent });
        }
    }

    pub(super) fn on_append(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (term, committed): (Term, Epoch),
        before: EntryId,
        entries: Vec<Entry>,
    ) {
        if entries.iter().any(|entry| entry.term > term) || !self.is_led(cx, from, term) || self.is_catching_up() {
            return;
        }
        let last = self.book.last().epoch;
        // What is decided is the same everywhere.
        if before.epoch > self.committed && self.book.id(before.epoch) != Some(before) {
            sometimes!(cx, "following: a leader's entries do not fit");
            let up_to = last.min(Epoch(before.epoch.0 - 1)).max(self.committed);
            return self.say(cx, from, ConfigLogMessage::Appended { term, is_fitting: false, up_to });
        }
        let up_to = Epoch(before.epoch.0 + entries.len() as u64);
        for (epoch, entry) in (before.epoch.0 + 1..).map(Epoch).zip(entries) {
            self.take(cx, epoch, entry);
        }
        self.same_as_leader = self.same_as_leader.max(up_to);
        self.committed = self.committed.max(committed.min(self.same_as_leader));
        self.say(cx, from, ConfigLogMessage::Appended { term, is_fitting: true, up_to });
    }

    /// An entry that belongs at this place, by somebody's word who knows.
    pub(super) fn take(&mut self, cx: &mut Context<'_>, epoch: Epoch, entry: Entry) {
        match self.book.id(epoch) {
            _ if epoch <= self.committed => return,
            Some(held) if held.term == entry.term => return,
            Some(_) => {
                sometimes!(cx, "following: what an earlier leader wrote is cut off");
                self.book.cut(epoch);
            }
            None => {}
        }
        self.book.push(entry);
    }
}

marks! {
    "following: a leader speaks whose time is over",
    "following: a leader's entries do not fit",
    "following: what an earlier leader wrote is cut off",
}
