//! How everybody learns what was decided: voters from their leader, all others from whoever has read more.
//!
//! Every message says how far its sender has read, so a node notices by itself that it is behind. It asks that sender, and is told
//! the entries that it lacks, or, where these are not kept any more, what they have made of the cluster.

use super::{ConfigLog, Role};
use crate::cluster::{ClusterRow, Entry};
use crate::io::message::{Body, ConfigLogMessage};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{EntryId, Epoch, NodeId};
use crate::types::time::Instant;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// What a node that is behind waits for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Fetching {
    /// An answer, until then.
    Answer { until: Instant },
    /// It was told what the cluster is by now. Before it acts by that, whatever stands in its book and was never decided
    /// has to be off its disk.
    State { read: EntryId, rows: Option<Vec<ClusterRow>> },
}

impl ConfigLog {
    /// A peer has read more changes than this node.
    pub(crate) fn on_behind(&mut self, cx: &mut Context<'_>, peer: NodeId, epoch: Epoch) {
        // A voter is told by its leader; one that has been taken off the committee may not know that yet.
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
        sometimes!(cx, "reading: somebody has read more");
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

    /// Tells a node what all changes that were read here have made of the cluster.
    pub(super) fn tell_state(&self, cx: &mut Context<'_>, to: NodeId) {
        sometimes!(cx, "reading: somebody is told what the cluster is by now");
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

    /// Until it acts by what it was told, nothing new may stand in the book: a crash in between would leave it there.
    pub(super) fn is_catching_up(&self) -> bool {
        matches!(self.fetching, Some(Fetching::State { .. }))
    }

    /// What this node was told of the cluster, once its book is ready for it.
    pub(crate) fn take_state(&mut self) -> Option<(EntryId, Vec<ClusterRow>)> {
        let is_ready = self.book.is_written();
        match &mut self.fetching {
            Some(Fetching::State { read, rows }) if is_ready => Some((*read, rows.take()?)),
            _ => None,
        }
    }

    /// All changes up to the present epoch were read.
    pub(super) fn has_caught_up(&mut self, epoch: Epoch) {
        if matches!(&self.fetching, Some(Fetching::State { read, .. }) if read.epoch <= epoch) {
            self.fetching = None;
        }
    }
}

marks! {
    "reading: somebody has read more",
    "reading: somebody is told what the cluster is by now",
}
