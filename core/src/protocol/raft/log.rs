//! What a node has written down of the configuration log: its vote, and the entries that it has, decided or not.
//!
//! A minute book and a clerk who copies it into the safe. Protocols write in the book and go on; the clerk carries what has
//! changed to the disk, one load at a time, and whatever must not be said before it lies there waits for him. What is
//! written over meanwhile is carried once more: that an older entry has arrived says nothing of the one that took its place.
//!
//! Entries that were read ([`crate::cluster::ClusterState::epoch`]) are in what the cluster is, and leave the disk with the
//! next load; some stay in memory for those who are behind.

use crate::cluster::Entry;
use crate::io::storage_op::{DurableState, Fact, Step, StoreOp, Vote};
use crate::state::context::Context;
use crate::types::id::{EntryId, Epoch, Owner, StoreToken};
use crate::types::non_empty::Several;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// So many bytes of entries that were read stay in memory: whoever is further behind is told what has become of the cluster.
const KEPT_BYTES: usize = 1 << 20;
/// Rows that one load takes away at most.
const CLEARED_MAX: u64 = 256;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Book {
    vote: Vote,
    /// The entry before the first that is here.
    base: EntryId,
    entries: VecDeque<Entry>,
    /// What they come to.
    bytes: usize,
    /// The vote is not on the disk as it is here.
    is_vote_new: bool,
    /// Entries from here on are not on the disk as they are here.
    new_from: Epoch,
    /// Rows of entries may stand on the disk from the first of these on, up to before the second.
    rows: (Epoch, Epoch),
    load: Option<Load>,
}

/// What is on its way to the disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Load {
    token: StoreToken,
    has_vote: bool,
    /// The first entry of it; the end of the book if there is none.
    from: Epoch,
    /// Where rows may stand once it has arrived.
    rows: (Epoch, Epoch),
}

impl Book {
    /// As a disk holds it; `read` is the last change that was read.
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
        // What was decided may have reached the disk before the term in which it was. In that nobody was given a vote yet.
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

    /// The place behind the last entry.
    fn end(&self) -> Epoch {
        Epoch(self.base.epoch.0 + self.entries.len() as u64 + 1)
    }

    pub(super) fn entry(&self, epoch: Epoch) -> Option<&Entry> {
        let at = epoch.0.checked_sub(self.base.epoch.0 + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }

    /// The name of the entry at a place, if it is known here.
    pub(super) fn id(&self, epoch: Epoch) -> Option<EntryId> {
        match epoch == self.base.epoch {
            true => Some(self.base),
            false => self.entry(epoch).map(|entry| EntryId { term: entry.term, epoch }),
        }
    }

    /// Entries from a place on, as many as come to so many bytes; one at least where there is one.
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
        assert!(vote.term >= self.vote.term, "terms only rise");
        (self.vote, self.is_vote_new) = (vote, true);
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.entries.push_back(entry);
    }

    /// What stands here and behind will never be decided.
    pub(super) fn cut(&mut self, from: Epoch) {
        assert!(from > self.base.epoch, "what was read stays");
        let kept = (from.0 - self.base.epoch.0 - 1) as usize;
        self.bytes -= self.entries.iter().skip(kept).map(Entry::bytes).sum::<usize>();
        self.entries.truncate(kept);
        self.new_from = self.new_from.min(self.end());
    }

    /// Every change up to this one was read: what stands before it is kept for others only.
    pub(super) fn was_read(&mut self, read: EntryId) {
        if self.id(read.epoch) != Some(read) {
            // It was told what has become of the cluster, and had nothing of how.
            self.entries.clear();
            (self.base, self.bytes, self.new_from) = (read, 0, read.epoch.next());
        }
        while self.bytes > KEPT_BYTES && self.base.epoch < read.epoch {
            let first = self.entries.pop_front().expect("what was read since the first entry stands here");
            self.bytes -= first.bytes();
            self.base = EntryId { term: first.term, epoch: self.base.epoch.next() };
        }
        self.new_from = self.new_from.max(self.base.epoch.next());
    }

    /// Everything before this place is on the disk as it is here, or was read.
    pub(super) fn written(&self) -> Epoch {
        self.load.as_ref().map_or(self.new_from, |load| load.from.min(self.new_from))
    }

    /// Whether all that stands here is on the disk.
    pub(super) fn is_written(&self) -> bool {
        !self.is_vote_new && self.load.is_none() && self.new_from == self.end() && self.rows.1 <= self.end()
    }

    /// Carries what is new to the disk, unless a load is on its way already.
    pub(super) fn write(&mut self, cx: &mut Context<'_>) {
        if self.load.is_some() || self.is_written() {
            return;
        }
        let read = cx.shared.cluster.epoch();
        // What was read need not be written any more.
        let from = self.new_from.max(read.next()).min(self.end());
        let fact = |fact| Step::Fact(Box::new(fact));
        let mut steps: Vec<Step> = self.is_vote_new.then(|| fact(Fact::Vote(self.vote))).into_iter().collect();
        let entries = self.batch(from, cx.shared.config.record_bytes_max as usize / 2);
        let to = Epoch(from.0 + entries.len() as u64);
        let placed = (from.0..).map(Epoch).zip(entries);
        steps.extend(placed.map(|(epoch, entry)| fact(Fact::Entry { epoch, entry })));
        // What was read, and what stands behind the end, goes.
        let (first, end) = self.rows;
        let left = first.0.max(end.0.min(read.0 + 1).min(first.0 + CLEARED_MAX));
        let gone = (first.0..left).chain(self.end().0.max(left)..end.0);
        steps.extend(gone.map(|epoch| Step::Delete { row: Fact::entry_row(Epoch(epoch)) }));
        let Some(steps) = Several::of(steps) else {
            // All of it was read meanwhile.
            self.new_from = to;
            return;
        };
        let token = cx.store(Owner::ConfigLog, StoreOp::Apply { steps });
        let rows = hull((Epoch(left), end.min(self.end())), (from, to));
        self.load = Some(Load { token, has_vote: self.is_vote_new, from, rows });
        self.rows = hull(self.rows, (from, to));
        (self.is_vote_new, self.new_from) = (false, to);
    }

    /// A load has arrived, or was lost: then it is carried once more.
    pub(super) fn arrived(&mut self, token: StoreToken, is_durable: bool) {
        let load = self.load.take().expect("one load is on its way at a time");
        assert!(load.token == token, "storage ends what was asked for, once");
        if is_durable {
            self.rows = load.rows;
        } else {
            self.is_vote_new |= load.has_vote;
            self.new_from = self.new_from.min(load.from);
        }
    }

    pub(super) fn invariants(&self) {
        assert!(self.new_from <= self.end(), "what is new stands here");
        assert!(self.last().term <= self.vote.term, "entries are of terms that were heard of");
    }
}

/// The shortest stretch that holds both.
fn hull(a: (Epoch, Epoch), b: (Epoch, Epoch)) -> (Epoch, Epoch) {
    match (a.0 < a.1, b.0 < b.1) {
        (true, true) => (a.0.min(b.0), a.1.max(b.1)),
        (true, false) => a,
        (false, _) => b,
    }
}
