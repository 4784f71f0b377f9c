//! Raft follower: handles the leader's heartbeats and entries.

use super::{Raft, Role};
use crate::cluster::Entry;
use crate::io::message::ConfigLogMessage;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{EntryId, Epoch, NodeId, Term};
use crate::types::time::Instant;
use alloc::vec::Vec;

impl Raft {
    /// Returns whether `from` is the current leader, and if so follows it. A leader of an older term is sent the
    /// current term.
    fn accept_leader(&mut self, cx: &mut Context<'_>, from: NodeId, term: Term) -> bool {
        self.observe_term(term);
        if term < self.term() {
            sometimes!(cx, "follower: a message comes from a stale leader");
            let term = self.term();
            self.send_when_durable(cx, from, ConfigLogMessage::Heard { term, sent: Instant::ZERO });
            return false;
        }
        // Two leaders in one term are possible only if a disk has lost a vote.
        if matches!(self.role, Role::Leader(_)) {
            return false;
        }
        if !matches!(self.role, Role::Follower { leader: Some(leader) } if leader == from) {
            self.become_follower(Some(from));
        }
        if !cx.shared.lease_guard.is_mismatched(from) {
            Self::expect_leases(cx);
        }
        self.leader_contact_at = Some(cx.instant());
        self.reset_election_deadline(cx);
        true
    }

    pub(super) fn on_heartbeat(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (term, committed): (Term, Epoch),
        sent: Instant,
    ) {
        if self.accept_leader(cx, from, term) {
            self.committed = self.committed.max(committed.min(self.matched_up_to));
            if !self.acknowledge_early(cx, from, sent) {
                self.send_when_durable(cx, from, ConfigLogMessage::Heard { term, sent });
            }
        }
    }

    pub(super) fn on_append(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        (term, committed): (Term, Epoch),
        previous: EntryId,
        entries: Vec<Entry>,
    ) {
        if entries.iter().any(|entry| entry.term > term)
            || !self.accept_leader(cx, from, term)
            || self.is_installing_snapshot()
        {
            return;
        }
        // A voter that is behind gets entries in place of heartbeats.
        self.acknowledge_early(cx, from, Instant::ZERO);

        let last = self.log.last().epoch;
        // Committed entries match on every node, so only later ones need the consistency check.
        if previous.epoch > self.committed && self.log.id(previous.epoch) != Some(previous) {
            sometimes!(cx, "follower: an append fails the log consistency check");
            let up_to = last.min(Epoch(previous.epoch.0 - 1)).max(self.committed);
            return self.send_when_durable(cx, from, ConfigLogMessage::Appended { term, is_fitting: false, up_to });
        }
        let up_to = Epoch(previous.epoch.0 + entries.len() as u64);
        for (epoch, entry) in (previous.epoch.0 + 1..).map(Epoch).zip(entries) {
            self.store_entry(cx, epoch, entry);
        }
        self.matched_up_to = self.matched_up_to.max(up_to);
        self.committed = self.committed.max(committed.min(self.matched_up_to));
        self.send_when_durable(cx, from, ConfigLogMessage::Appended { term, is_fitting: true, up_to });
    }

    /// Stores an entry from the leader or from a peer's committed log, truncating any conflicting suffix.
    pub(super) fn store_entry(&mut self, cx: &mut Context<'_>, epoch: Epoch, entry: Entry) {
        match self.log.id(epoch) {
            _ if epoch <= self.committed => return,
            Some(existing) if existing.term == entry.term => return,
            Some(_) => {
                sometimes!(cx, "follower: conflicting entries of an earlier leader are truncated");
                self.log.truncate(epoch);
            }
            None => {}
        }
        self.log.push(entry);
    }
}
