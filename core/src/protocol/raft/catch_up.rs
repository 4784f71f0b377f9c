//! Catch-up: nodes that are not following a leader fetch committed entries from any peer that is ahead.
//!
//! Every message carries its sender's applied epoch, so a node notices by itself that it is behind. It asks that
//! sender, which replies with the missing entries or, if it no longer keeps them, with a snapshot of the cluster
//! metadata.

use super::{Raft, Role};
use crate::cluster::{ClusterRow, Entry};
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{EntryId, Epoch, NodeId};
use crate::types::time::Instant;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The catch-up state of a lagging node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum CatchUp {
    /// Waiting for the reply to a fetch, until the given time.
    AwaitingReply { until: Instant },
    /// A snapshot has arrived. Conflicting uncommitted entries must be deleted from disk before it is applied.
    Snapshot { applied: EntryId, rows: Option<Vec<ClusterRow>> },
}

impl Raft {
    /// Starts a fetch from a peer that has applied more changes than this node.
    pub(crate) fn on_peer_ahead(&mut self, cx: &mut Context<'_>, peer: NodeId, epoch: Epoch) {
        // A voter gets entries from its leader. Check for recent contact, because a removed voter may not know that it
        // was removed.
        let has_recent_contact = self
            .leader_contact_at
            .is_some_and(|contact_at| cx.instant() < contact_at + cx.shared.config.election_timeout);
        let has_leader = matches!(self.role, Role::Follower { leader: Some(_) });
        let is_following = has_leader
            && has_recent_contact
            && self.is_voter(cx.shared, cx.shared.me)
            && cx.shared.is_own_history(epoch);
        let is_fetching = match &self.fetching {
            Some(CatchUp::AwaitingReply { until }) => cx.instant() < *until,
            Some(CatchUp::Snapshot { .. }) => true,
            None => false,
        };
        if !Self::is_enabled(cx) || epoch <= self.committed || is_following || is_fetching {
            return;
        }
        sometimes!(cx, "catch-up: a peer has applied more changes");
        let until = cx.instant() + cx.shared.config.resend_interval;
        self.fetching = Some(CatchUp::AwaitingReply { until });
        cx.send(peer, Body::ConfigLog(ConfigLogMessage::Fetch { after: self.committed }));
    }

    pub(crate) fn on_fetch(&mut self, cx: &mut Context<'_>, from: NodeId, after: Epoch) {
        let applied = cx.shared.cluster.epoch();
        if after >= applied {
            return;
        }
        if !cx.shared.is_own_history(after) {
            return self.answer_earlier_history(cx, from, after);
        }
        if self.log.entry(after.next()).is_none() {
            return self.send_snapshot(cx, from);
        }
        let mut entries = self.log.batch(after.next(), cx.shared.config.record_bytes_max as usize / 2);
        entries.truncate((applied.0 - after.0) as usize);
        cx.send(from, Body::ConfigLog(ConfigLogMessage::Entries { after, entries }));
    }

    /// Sends a node a snapshot of the applied cluster metadata.
    pub(super) fn send_snapshot(&self, cx: &mut Context<'_>, to: NodeId) {
        sometimes!(cx, "catch-up: a snapshot is sent");
        let (applied, rows) = (cx.shared.cluster.last_applied(), cx.shared.cluster.snapshot().collect());
        cx.send(to, Body::ConfigLog(ConfigLogMessage::State { read: applied, rows }));
    }

    pub(super) fn on_entries(&mut self, cx: &mut Context<'_>, after: Epoch, entries: Vec<Entry>) {
        if after > self.committed || self.is_installing_snapshot() {
            return;
        }
        self.fetching = None;
        for (epoch, entry) in (after.0 + 1..).map(Epoch).zip(entries) {
            self.observe_term(entry.term);
            self.store_entry(cx, epoch, entry);
            self.committed = self.committed.max(epoch);
        }
    }

    pub(super) fn on_snapshot(&mut self, cx: &mut Context<'_>, applied: EntryId, rows: Vec<ClusterRow>) {
        let is_complete = cx.shared.cluster.is_valid_snapshot(applied, &rows);
        if applied.epoch <= self.committed || !is_complete || self.is_installing_snapshot() {
            return;
        }
        self.observe_term(applied.term);
        if self.log.id(applied.epoch) != Some(applied) && self.log.last().epoch >= applied.epoch {
            self.log.truncate(applied.epoch);
            self.matched_up_to = self.matched_up_to.min(self.log.last().epoch);
        }
        self.fetching = Some(CatchUp::Snapshot { applied, rows: Some(rows) });
    }

    /// Returns whether a snapshot is being installed. Nothing may be added to the log until it is applied, because a
    /// crash in between would leave those entries behind.
    pub(super) fn is_installing_snapshot(&self) -> bool {
        matches!(self.fetching, Some(CatchUp::Snapshot { .. }))
    }

    /// Takes the received snapshot once the log's truncation is durable.
    pub(crate) fn take_snapshot(&mut self) -> Option<(EntryId, Vec<ClusterRow>)> {
        let is_ready = self.log.is_durable();
        match &mut self.fetching {
            Some(CatchUp::Snapshot { applied, rows }) if is_ready => Some((*applied, rows.take()?)),
            _ => None,
        }
    }

    /// Completes the snapshot installation if it is covered by the applied `epoch`.
    pub(super) fn finish_snapshot(&mut self, epoch: Epoch) {
        if matches!(&self.fetching, Some(CatchUp::Snapshot { applied, .. }) if applied.epoch <= epoch) {
            self.fetching = None;
        }
    }
}
