//! The local Raft log: this node's vote and its entries, committed or not.
//!
//! Callers modify the in-memory log and continue. Changes are flushed to disk with one write in flight at a time, and
//! messages that depend on them wait for the flush. An entry that is overwritten during a flush is written again, since
//! the durability of the old entry says nothing about its replacement.
//!
//! Applied entries are reflected in the cluster metadata, and are deleted from disk by the next flush. Some stay in
//! memory for lagging nodes. The rows of forced recoveries are not part of this log, and stay on disk.

use crate::cluster::Entry;
use crate::io::storage_op::{DurableState, Fact, Step, StoreOp, Vote};
use crate::state::context::Context;
use crate::state::history::Recoveries;
use crate::types::id::{EntryId, Epoch, Owner, StoreToken};
use crate::types::limits::{Limit, Limits};
use crate::types::non_empty::NonEmpty;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RaftLog {
    vote: Vote,
    /// The id of the entry just before the first one in `entries`.
    base: EntryId,
    entries: VecDeque<Entry>,
    /// Total size of `entries`.
    bytes: usize,
    /// Whether the vote has changed since the last flush.
    is_vote_dirty: bool,
    /// The first entry that has changed since the last flush.
    dirty_from: Epoch,
    /// The half-open range of indexes that may have rows on disk.
    rows: (Epoch, Epoch),
    flush: Option<Flush>,
}

/// The flush in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Flush {
    token: StoreToken,
    has_vote: bool,
    /// The first entry written, or the end of the log if there is none.
    from: Epoch,
    /// The range of indexes that may have rows once the flush completes.
    rows: (Epoch, Epoch),
}

impl RaftLog {
    /// Recovers the log from disk. `applied` is the last applied entry.
    pub(super) fn recover(durable: &DurableState, applied: EntryId, recoveries: &Recoveries) -> Self {
        let is_unapplied = |epoch: &&Epoch| **epoch > applied.epoch;
        let stored = || durable.entries.keys().filter(|epoch| !recoveries.contains(**epoch));
        let rows = (stored().next(), stored().next_back());
        let rows = rows.0.zip(rows.1).map_or((applied.epoch.next(), applied.epoch.next()), |(a, b)| (*a, b.next()));
        let later = durable.entries.keys().filter(is_unapplied).zip(applied.epoch.0 + 1..);
        let entries: VecDeque<Entry> = later
            .take_while(|(epoch, expected)| epoch.0 == *expected)
            .map(|(epoch, _)| durable.entries[epoch].clone())
            .collect();
        let end = Epoch(applied.epoch.0 + entries.len() as u64 + 1);
        let bytes = entries.iter().map(Entry::bytes).sum();
        // A committed entry may have become durable before its term did. This node has cast no vote in that term.
        let vote = match durable.vote.term < applied.term {
            true => Vote { term: applied.term, given_to: None },
            false => durable.vote,
        };
        Self { vote, base: applied, entries, bytes, is_vote_dirty: false, dirty_from: end, rows, flush: None }
    }

    pub(super) fn vote(&self) -> Vote {
        self.vote
    }

    pub(super) fn last(&self) -> EntryId {
        match self.entries.back() {
            Some(entry) => EntryId { term: entry.term, epoch: Epoch(self.end().0 - 1) },
            None => self.base,
        }
    }

    /// Returns the index after the last entry.
    fn end(&self) -> Epoch {
        Epoch(self.base.epoch.0 + self.entries.len() as u64 + 1)
    }

    pub(super) fn entry(&self, epoch: Epoch) -> Option<&Entry> {
        let at = epoch.0.checked_sub(self.base.epoch.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    /// Returns the id of the entry at an index, if it is known here.
    pub(super) fn id(&self, epoch: Epoch) -> Option<EntryId> {
        match epoch == self.base.epoch {
            true => Some(self.base),
            false => self.entry(epoch).map(|entry| EntryId { term: entry.term, epoch }),
        }
    }

    /// Returns the entries from `first` on, up to `bytes_max` bytes, but at least one if there is any.
    pub(super) fn batch(&self, first: Epoch, bytes_max: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let within = |entry: &&Entry| {
            let is_first = bytes == 0;
            bytes += entry.bytes();
            is_first || bytes <= bytes_max
        };
        (first.0..self.end().0).map_while(|epoch| self.entry(Epoch(epoch))).take_while(within).cloned().collect()
    }

    pub(super) fn set_vote(&mut self, vote: Vote) {
        assert!(vote.term >= self.vote.term, "the term never decreases");
        (self.vote, self.is_vote_dirty) = (vote, true);
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
    }

    /// Removes the entries from index `from` on, which can never be committed.
    pub(super) fn truncate(&mut self, from: Epoch) {
        assert!(from > self.base.epoch, "applied entries cannot be truncated");
        let kept = (from.0 - self.base.epoch.0 - 1) as usize;
        self.bytes -= self.entries.iter().skip(kept).map(Entry::bytes).sum::<usize>();
        self.entries.truncate(kept);
        self.dirty_from = self.dirty_from.min(self.end());
    }

    /// Records that all entries up to `applied` have been applied. They are kept only for lagging nodes, within the
    /// size limit.
    pub(super) fn on_applied(&mut self, applied: EntryId, limits: &Limits) {
        if self.id(applied.epoch) != Some(applied) {
            // A snapshot was installed that the log does not contain: discard the log.
            self.entries.clear();
            (self.base, self.bytes, self.dirty_from) = (applied, 0, applied.epoch.next());
        }
        while self.base.epoch < applied.epoch && limits.is_exceeded(Limit::RaftLogBytes, self.bytes) {
            let first =
                self.entries.pop_front().expect("the log holds every entry between its base and the applied index");
            self.bytes -= first.bytes();
            self.base = EntryId { term: first.term, epoch: self.base.epoch.next() };
        }
        self.dirty_from = self.dirty_from.max(self.base.epoch.next());
    }

    /// Returns the index before which every entry is durable or applied.
    pub(super) fn durable_end(&self) -> Epoch {
        self.flush.as_ref().map_or(self.dirty_from, |flush| flush.from.min(self.dirty_from))
    }

    /// Returns whether the vote and all entries are durable.
    pub(super) fn is_durable(&self) -> bool {
        !self.is_vote_dirty && self.flush.is_none() && self.dirty_from == self.end() && self.rows.1 <= self.end()
    }

    pub(super) fn is_vote_durable(&self) -> bool {
        !self.is_vote_dirty && self.flush.as_ref().is_none_or(|flush| !flush.has_vote)
    }

    /// Starts a flush of the changes, unless one is already in flight.
    pub(super) fn start_flush(&mut self, cx: &mut Context<'_>) {
        if self.flush.is_some() || self.is_durable() {
            return;
        }
        let applied = cx.shared.cluster.epoch();
        // Applied entries need not be written.
        let from = self.dirty_from.max(applied.next()).min(self.end());
        let fact = |fact| Step::Fact(Box::new(fact));
        let mut steps: Vec<Step> = self.is_vote_dirty.then(|| fact(Fact::Vote(self.vote))).into_iter().collect();
        let entries = self.batch(from, cx.shared.config.record_bytes_max as usize / 2);
        let to = Epoch(from.0 + entries.len() as u64);
        let indexed = (from.0..).map(Epoch).zip(entries);
        steps.extend(indexed.map(|(epoch, entry)| fact(Fact::Entry { epoch, entry })));
        // Delete the rows of applied entries and of truncated ones.
        let (first, end) = self.rows;
        let applied_rows = end.0.min(applied.0 + 1).saturating_sub(first.0);
        let first_retained = first.0 + cx.shared.config.limits.cap(Limit::RaftDeletes, applied_rows as usize) as u64;
        let obsolete = (first.0..first_retained).chain(self.end().0.max(first_retained)..end.0);
        steps.extend(obsolete.map(|epoch| Step::Delete { row: Fact::entry_row(Epoch(epoch)) }));
        let Some(steps) = NonEmpty::of(steps) else {
            // All new entries have been applied meanwhile.
            self.dirty_from = to;
            return;
        };
        let token = cx.store(Owner::ConfigLog, StoreOp::Apply { steps });
        let rows = covering_range((Epoch(first_retained), end.min(self.end())), (from, to));
        self.flush = Some(Flush { token, has_vote: self.is_vote_dirty, from, rows });
        self.rows = covering_range(self.rows, (from, to));
        (self.is_vote_dirty, self.dirty_from) = (false, to);
    }

    /// Handles completion of a flush. After a failure, its contents are written again.
    pub(super) fn on_flushed(&mut self, token: StoreToken, succeeded: bool) {
        let flush = self.flush.take().expect("exactly one flush is in flight");
        assert!(flush.token == token, "each storage operation completes exactly once");
        if succeeded {
            self.rows = flush.rows;
        } else {
            self.is_vote_dirty |= flush.has_vote;
            self.dirty_from = self.dirty_from.min(flush.from);
        }
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.dirty_from <= self.end(), "the first dirty index is within the log");
        assert!(self.last().term <= self.vote.term, "no entry has a term above the current one");
    }
}

/// Returns the smallest half-open range that contains both ranges.
fn covering_range(a: (Epoch, Epoch), b: (Epoch, Epoch)) -> (Epoch, Epoch) {
    match (a.0 < a.1, b.0 < b.1) {
        (true, true) => (a.0.min(b.0), a.1.max(b.1)),
        (true, false) => a,
        (false, _) => b,
    }
}
