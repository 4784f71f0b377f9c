//! The local Raft log: this node's vote and its entries, committed or not.
//!
//! Callers modify the in-memory log and continue. Changes are flushed to disk with one write in flight at a time, and
//! messages that depend on them wait for the flush. An entry that is overwritten during a flush is written again, since
//! the durability of the old entry says nothing about its replacement.
//!
//! Applied entries are reflected in the cluster metadata, and are deleted from disk by the next flush. Some stay in
//! memory for lagging nodes.

use crate::cluster::Entry;
use crate::io::storage_op::{DurableState, Fact, Step, StoreOp, Vote};
use crate::state::context::Context;
use crate::types::id::{EntryId, Epoch, Owner, StoreToken};
use crate::types::non_empty::Several;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum bytes of entries kept in memory before applied ones are dropped. A node that is further behind gets a
/// snapshot.
const KEPT_BYTES: usize = 1 << 20;
/// Maximum number of applied entries that one flush deletes.
const CLEARED_MAX: u64 = 256;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Book {
    vote: Vote,
    /// The id of the entry just before the first one in `entries`.
    base: EntryId,
    entries: VecDeque<Entry>,
    /// Total size of `entries`.
    bytes: usize,
    /// Whether the vote has changed since the last flush.
    is_vote_new: bool,
    /// The first entry that has changed since the last flush.
    new_from: Epoch,
    /// The half-open range of indexes that may have rows on disk.
    rows: (Epoch, Epoch),
    load: Option<Load>,
}

/// The flush in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Load {
    token: StoreToken,
    has_vote: bool,
    /// The first entry written, or the end of the log if there is none.
    from: Epoch,
    /// The range of indexes that may have rows once the flush completes.
    rows: (Epoch, Epoch),
}

impl Book {
    /// Recovers the log from disk. `applied` is the last applied entry.
    pub(super) fn recover(durable: &DurableState, read: EntryId) -> Self {
        let behind = |epoch: &&Epoch| **epoch > read.epoch;
        let rows = (durable.entries.keys().next(), durable.entries.keys().next_back());
        let rows = rows.0.zip(rows.1).map_or((read.epoch.next(), read.epoch.next()), |(a, b)| (*a, b.next()));
        let later = durable.entries.keys().filter(behind).zip(read.epoch.0 + 1..);
        let entries: VecDeque<Entry> = later
            .take_while(|(epoch, expected)| epoch.0 == *expected)
            .map(|(epoch, _)| durable.entries[epoch].clone())
            .collect();
        let end = Epoch(read.epoch.0 + entries.len() as u64 + 1);
        let bytes = entries.iter().map(Entry::bytes).sum();
        // A committed entry may have become durable before its term did. This node has cast no vote in that term.
        let vote = match durable.vote.term < read.term {
            true => Vote { term: read.term, given_to: None },
            false => durable.vote,
        };
        Self { vote, base: read, entries, bytes, is_vote_new: false, new_from: end, rows, load: None }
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
        (self.vote, self.is_vote_new) = (vote, true);
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
    }

    /// Removes the entries from index `from` on, which can never be committed.
    pub(super) fn cut(&mut self, from: Epoch) {
        assert!(from > self.base.epoch, "applied entries cannot be truncated");
        let kept = (from.0 - self.base.epoch.0 - 1) as usize;
        self.bytes -= self.entries.iter().skip(kept).map(Entry::bytes).sum::<usize>();
        self.entries.truncate(kept);
        self.new_from = self.new_from.min(self.end());
    }

    /// Records that all entries up to `applied` have been applied. They are kept only for lagging nodes, within the
    /// size limit.
    pub(super) fn was_read(&mut self, read: EntryId) {
        if self.id(read.epoch) != Some(read) {
            // A snapshot was installed that the log does not contain: discard the log.
            self.entries.clear();
            (self.base, self.bytes, self.new_from) = (read, 0, read.epoch.next());
        }
        while self.bytes > KEPT_BYTES && self.base.epoch < read.epoch {
            let first =
                self.entries.pop_front().expect("the log holds every entry between its base and the applied index");
            self.bytes -= first.bytes();
            self.base = EntryId { term: first.term, epoch: self.base.epoch.next() };
        }
        self.new_from = self.new_from.max(self.base.epoch.next());
    }

    /// Returns the index before which every entry is durable or applied.
    pub(super) fn written(&self) -> Epoch {
        self.load.as_ref().map_or(self.new_from, |load| load.from.min(self.new_from))
    }

    /// Returns whether the vote and all entries are durable.
    pub(super) fn is_written(&self) -> bool {
        !self.is_vote_new && self.load.is_none() && self.new_from == self.end() && self.rows.1 <= self.end()
    }

    /// Starts a flush of the changes, unless one is already in flight.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) {
        if self.load.is_some() || self.is_written() {
            return;
        }
        let read = cx.shared.cluster.epoch();
        // Applied entries need not be written.
        let from = self.new_from.max(read.next()).min(self.end());
        let fact = |fact| Step::Fact(Box::new(fact));
        let mut steps: Vec<Step> = self.is_vote_new.then(|| fact(Fact::Vote(self.vote))).into_iter().collect();
        let entries = self.batch(from, cx.shared.config.record_bytes_max as usize / 2);
        let to = Epoch(from.0 + entries.len() as u64);
        let placed = (from.0..).map(Epoch).zip(entries);
        steps.extend(placed.map(|(epoch, entry)| fact(Fact::Entry { epoch, entry })));
        // Delete the rows of applied entries and of truncated ones.
        let (first, end) = self.rows;
        let left = first.0.max(end.0.min(read.0 + 1).min(first.0 + CLEARED_MAX));
        let gone = (first.0..left).chain(self.end().0.max(left)..end.0);
        steps.extend(gone.map(|epoch| Step::Delete { row: Fact::entry_row(Epoch(epoch)) }));
        let Some(steps) = Several::of(steps) else {
            // All new entries have been applied meanwhile.
            self.new_from = to;
            return;
        };
        let token = cx.store(Owner::ConfigLog, StoreOp::Apply { steps });
        let rows = hull((Epoch(left), end.min(self.end())), (from, to));
        self.load = Some(Load { token, has_vote: self.is_vote_new, from, rows });
        self.rows = hull(self.rows, (from, to));
        (self.is_vote_new, self.new_from) = (false, to);
    }

    /// Handles completion of a flush. After a failure, its contents are written again.
    pub(super) fn arrived(&mut self, token: StoreToken, is_durable: bool) {
        let load = self.load.take().expect("exactly one flush is in flight");
        assert!(load.token == token, "each storage operation completes exactly once");
        if is_durable {
            self.rows = load.rows;
        } else {
            self.is_vote_new |= load.has_vote;
            self.new_from = self.new_from.min(load.from);
        }
    }

    pub(super) fn invariants(&self) {
        assert!(self.new_from <= self.end(), "the first dirty index is within the log");
        assert!(self.last().term <= self.vote.term, "no entry has a term above the current one");
    }
}

/// Returns the smallest half-open range that contains both ranges.
fn hull(a: (Epoch, Epoch), b: (Epoch, Epoch)) -> (Epoch, Epoch) {
    match (a.0 < a.1, b.0 < b.1) {
        (true, true) => (a.0.min(b.0), a.1.max(b.1)),
        (true, false) => a,
        (false, _) => b,
    }
}
