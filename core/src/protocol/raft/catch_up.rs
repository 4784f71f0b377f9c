//! Catch-up: nodes that are not following a leader fetch committed entries from any peer that is ahead.
//!
//! Every message carries its sender's applied epoch, so a node notices by itself that it is behind. It asks that
//! sender, which replies with the missing entries or, if it no longer keeps them, with a snapshot of the cluster
//! metadata.

use super::{ConfigLog, Role};
use crate::cluster::{ClusterRow, Entry};
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{EntryId, Epoch, NodeId};
use crate::types::time::Instant;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The catch-up state of a lagging node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Fetching {
    /// Waiting for the reply to a fetch, until the given time.
    Answer { until: Instant },
    /// A snapshot has arrived. Conflicting uncommitted entries must be deleted from disk before it is applied.
    State { read: EntryId, rows: Option<Vec<ClusterRow>> },
}

impl ConfigLog {
    /// Starts a fetch from a peer that has applied more changes than this node.
    pub(crate) fn on_behind(&mut self, cx: &mut Context<'_>, peer: NodeId, epoch: Epoch) {
        // A voter gets entries from its leader. Check for recent contact, because a removed voter may not know that it
        // was removed.
        let hears = self.heard.is_some_and(|heard| cx.instant() < heard + cx.shared.config.election_timeout);
        let has_leader = matches!(self.role, Role::Follower { leader: Some(_) });
        let is_led = has_leader && hears && self.is_voter(cx.shared, cx.shared.me);
        let waits = match &self.fetching {
            Some(Fetching::Answer { until }) => cx.instant() < *until,
            Some(Fetching::State { .. }) => true,
            None => false,
        };
        if !Self::is_on(cx) || epoch <= self.committed || is_led || waits {
            return;
        }
        sometimes!(cx, "catch-up: a peer has applied more changes");
        let until = cx.instant() + cx.shared.config.resend_interval;
        self.fetching = Some(Fetching::Answer { until });
        cx.send(peer, Body::ConfigLog(ConfigLogMessage::Fetch { after: self.committed }));
    }

    pub(crate) fn on_fetch(&mut self, cx: &mut Context<'_>, from: NodeId, after: Epoch) {
        let read = cx.shared.cluster.epoch();
        if after >= read {
            return;
        }
        if self.book.entry(after.next()).is_none() {
            return self.tell_state(cx, from);
        }
        let mut entries = self.book.batch(after.next(), cx.shared.config.record_bytes_max as usize / 2);
        entries.truncate((read.0 - after.0) as usize);
        cx.send(from, Body::ConfigLog(ConfigLogMessage::Entries { after, entries }));
    }

    /// Sends a node a snapshot of the applied cluster metadata.
    pub(super) fn tell_state(&self, cx: &mut Context<'_>, to: NodeId) {
        sometimes!(cx, "catch-up: a snapshot is sent");
        let (read, rows) = (cx.shared.cluster.last_read(), cx.shared.cluster.rows().all().collect());
        cx.send(to, Body::ConfigLog(ConfigLogMessage::State { read, rows }));
    }

    pub(super) fn on_entries(&mut self, cx: &mut Context<'_>, after: Epoch, entries: Vec<Entry>) {
        if after > self.committed || self.is_catching_up() {
            return;
        }
        self.fetching = None;
        for (epoch, entry) in (after.0 + 1..).map(Epoch).zip(entries) {
            self.hear_of(entry.term);
            self.take(cx, epoch, entry);
            self.committed = self.committed.max(epoch);
        }
    }

    pub(super) fn on_state(&mut self, cx: &mut Context<'_>, read: EntryId, rows: Vec<ClusterRow>) {
        let could_be = |row: &ClusterRow| match row {
            ClusterRow::Partition(config) => cx.shared.cluster.could_be(config),
            ClusterRow::Learned(_) => false,
            ClusterRow::Member(_) | ClusterRow::Replaced(..) | ClusterRow::Voters(_) => true,
            ClusterRow::Read(last) => *last == read,
        };
        let is_whole = rows.last() == Some(&ClusterRow::Read(read)) && rows.iter().all(could_be);
        if read.epoch <= self.committed || !is_whole || self.is_catching_up() {
            return;
        }
        self.hear_of(read.term);
        if self.book.id(read.epoch) != Some(read) && self.book.last().epoch >= read.epoch {
            self.book.cut(read.epoch);
            self.same_as_leader = self.same_as_leader.min(self.book.last().epoch);
        }
        self.fetching = Some(Fetching::State { read, rows: Some(rows) });
    }

    /// Returns whether a snapshot is being installed. Nothing may be added to the log until it is applied, because a
    /// crash in between would leave those entries behind.
    pub(super) fn is_catching_up(&self) -> bool {
        matches!(self.fetching, Some(Fetching::State { .. }))
    }

    /// Takes the received snapshot once the log's truncation is durable.
    pub(crate) fn take_state(&mut self) -> Option<(EntryId, Vec<ClusterRow>)> {
        let is_ready = self.book.is_written();
        match &mut self.fetching {
            Some(Fetching::State { read, rows }) if is_ready => Some((*read, rows.take()?)),
            _ => None,
        }
    }

    /// Completes the snapshot installation if it is covered by the applied `epoch`.
    pub(super) fn has_caught_up(&mut self, epoch: Epoch) {
        if matches!(&self.fetching, Some(Fetching::State { read, .. }) if read.epoch <= epoch) {
            self.fetching = None;
        }
    }
}

marks! {
    "catch-up: a peer has applied more changes",
    "catch-up: a snapshot is sent",
}
