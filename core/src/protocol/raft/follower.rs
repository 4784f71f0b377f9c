//! Raft follower: handles the leader's heartbeats and entries.

use super::{ConfigLog, Role};
use crate::cluster::Entry;
use crate::io::message::ConfigLogMessage;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{EntryId, Epoch, NodeId, Term};
use crate::types::time::Instant;
use alloc::vec::Vec;

impl ConfigLog {
    /// Returns whether `from` is the current leader, and if so follows it. A leader of an older term is sent the
    /// current term.
    fn is_led(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term) -> bool {
        self.hear_of(term);
        if term < self.term() {
            sometimes!(cx, "follower: a message comes from a stale leader");
            let term = self.term();
            self.say(cx, from, ConfigLogMessage::Heard { term, sent: Instant::ZERO });
            return false;
        }
        // Two leaders in one term are possible only if a disk has lost a vote.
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
        // Committed entries match on every node, so only later ones need the consistency check.
        if before.epoch > self.committed && self.book.id(before.epoch) != Some(before) {
            sometimes!(cx, "follower: an append fails the log consistency check");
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

    /// Stores an entry from the leader or from a peer's committed log, truncating any conflicting suffix.
    pub(super) fn take(&mut self, cx: &mut Context<'_>, epoch: Epoch, entry: Entry) {
        match self.book.id(epoch) {
            _ if epoch <= self.committed => return,
            Some(held) if held.term == entry.term => return,
            Some(_) => {
                sometimes!(cx, "follower: conflicting entries of an earlier leader are truncated");
                self.book.cut(epoch);
            }
            None => {}
        }
        self.book.push(entry);
    }
}

marks! {
    "follower: a message comes from a stale leader",
    "follower: an append fails the log consistency check",
    "follower: conflicting entries of an earlier leader are truncated",
}
