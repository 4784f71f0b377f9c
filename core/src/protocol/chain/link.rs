//! A chain link: one member's replica of a partition, with the updates that it has accepted but not yet applied.

use super::read_queue::Reading;
use crate::cluster::ChainMembers;
use crate::io::message::{ChainId, There};
use crate::types::chain_update::{Attempt, Page, STUBS, Update, forget};
use crate::types::dedup::{ClientChanges, Clients, Remembered, Verdict};
use crate::types::id::{Epoch, Key, Named, NodeId, RequestId};
use crate::types::time::{Duration, Instant};
use crate::types::version::{Content, Version};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum bytes of out-of-order updates buffered. Further ones are dropped, and the predecessor resends them.
const EARLY_BYTES_MAX: usize = 4 << 20;

/// Committed updates are applied in batches, once this many (or `UNAPPLIED_BYTES_MAX` bytes) have accumulated.
const UNSETTLED_MAX: u64 = 32;
const UNSETTLED_BYTES_MAX: usize = 64 << 10;

/// This node's replica of one chain partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Link {
    /// Distinguishes this link from earlier ones for the same partition, whose storage completions must be ignored.
    pub(super) born: u64,
    /// The replica's generation.
    pub(super) life: Epoch,
    pub(super) of: ChainId,
    pub(super) members: ChainMembers,
    pub(super) stage: Stage,
    /// The checkpoint on disk.
    pub(super) page: Page,
    /// The deduplication table of the applied updates.
    pub(super) clients: Clients,
    /// The checkpoint and table changes being written. At most one such write is in flight.
    pub(super) next_page: Option<NextPage>,
    /// All members have the updates up to this sequence number.
    pub(super) committed: u64,
    /// All updates up to this sequence number are on the local disk.
    pub(super) stored: u64,
    /// The unapplied updates: those after the checkpoint, without gaps.
    pub(super) updates: BTreeMap<u64, Held>,
    /// Total bytes of `updates`.
    pub(super) held_bytes: usize,
    /// For each key that `updates` changes, the sequence number of its latest change.
    newest: BTreeMap<Key, u64>,
    /// The results of recent requests, including those in `updates`.
    requests: BTreeMap<RequestId, Verdict>,
    /// The results of the entries in `updates` that have a client-chosen id.
    named: BTreeMap<Named, Verdict>,
    /// The ids in `requests`, by sequence number.
    places: BTreeMap<u64, RequestId>,
    /// Updates that arrived out of order.
    early: BTreeMap<u64, Update>,
    early_bytes: usize,
    /// Requests waiting for a read of their key, in arrival order.
    pub(super) looking: BTreeMap<Key, VecDeque<Order>>,
    pub(super) reading: Reading,
    /// When the successor last responded, or was last sent an update while none was outstanding.
    pub(super) heard: Instant,
    /// The last update sent to the successor. The next field is the last one that it reported receiving.
    pub(super) handed: u64,
    pub(super) has: u64,
    /// The last update that the successor reported as durable.
    pub(super) theirs: u64,
    /// The first update that is durable here but not on the successor, and since when.
    pub(super) lags: Option<(u64, Instant)>,
    /// When to resend the uncommitted updates.
    pub(super) again: Instant,
    /// When updates were last applied to the data rows.
    pub(super) settled_at: Instant,
    /// Since when update writes have been failing on the local disk.
    pub(super) failing: Option<Instant>,
    /// The pending fetch of a joining successor: its id, the sequence number above which it needs writes, and the key
    /// to resume after.
    pub(super) fetched: Option<(NodeId, u64, Option<Key>)>,
}

/// The state of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// The update log is being loaded from disk.
    Opening,
    /// The replica is fetching the writes that it missed.
    Joining(Joining),
    /// The replica has every acknowledged update.
    Open,
    /// Part of the replica is unreadable.
    Damaged,
}

/// The progress of a joining replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Joining {
    /// The replica has all writes up to this sequence number.
    pub(super) above: u64,
    /// Whether the updates that it never saw committed have been deleted.
    pub(super) is_cleared: bool,
    /// Whether the base checkpoint is durable, so that it accepts updates. Earlier updates are covered by the fetched
    /// rows.
    pub(super) is_based: bool,
    /// The last key fetched. `has_all_rows` is set after the final chunk.
    pub(super) after: Option<Key>,
    pub(super) has_all: bool,
    /// The replica must have all updates up to this sequence number before it serves.
    pub(super) until: u64,
    /// The send time of the outstanding fetch request, if any.
    pub(super) asked: Option<Instant>,
    /// The wait before the fetch is resent. It grows with each retry, since the predecessor may be overloaded.
    pub(super) patience: Duration,
    /// Whether a fetched chunk is being written.
    pub(super) is_writing: bool,
}

/// An update that has not been applied yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) update: Update,
    pub(super) disk: OnDisk,
    /// On the head: the coordinator waiting for the result, and the key's previous state.
    pub(super) asked_by: Option<(NodeId, Option<There>)>,
    /// Other coordinators that sent the same client-chosen id, with their request ids.
    pub(super) also: Vec<(NodeId, RequestId)>,
}

/// The state of an update's write to the local disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum OnDisk {
    Writing,
    Has,
    /// The write failed and must be retried.
    Failed,
}

/// A checkpoint being written, with the accompanying changes to the deduplication table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct NextPage {
    pub(super) page: Page,
    pub(super) clients: ClientChanges,
}

/// A write request that has no sequence number yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) from: NodeId,
    pub(super) once: RequestId,
    pub(super) named: Option<Named>,
    pub(super) attempt: Attempt,
}

/// The status of an incoming request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Known {
    /// It has not been seen before.
    New,
    /// It is waiting for a sequence number.
    Waits,
    /// It has been sequenced, with this result.
    Ordered(Verdict),
    /// It may have been sequenced, but its result has been evicted.
    Forgotten,
}

impl Link {
    pub(super) fn new(born: u64, life: Epoch, of: ChainId, members: ChainMembers, now: Instant) -> Self {
        Self {
            born,
            life,
            of,
            members,
            stage: Stage::Opening,
            page: Page::default(),
            clients: Clients::default(),
            next_page: None,
            committed: 0,
            stored: 0,
            updates: BTreeMap::new(),
            held_bytes: 0,
            newest: BTreeMap::new(),
            requests: BTreeMap::new(),
            named: BTreeMap::new(),
            places: BTreeMap::new(),
            early: BTreeMap::new(),
            early_bytes: 0,
            looking: BTreeMap::new(),
            reading: Reading::default(),
            heard: now,
            handed: 0,
            has: 0,
            theirs: 0,
            lags: None,
            again: now,
            settled_at: now,
            failing: None,
            fetched: None,
        }
    }

    /// Returns the sequence number of the last accepted update.
    pub(super) fn last(&self) -> u64 {
        self.updates.last_key_value().map_or(self.page.settled, |(place, _)| *place)
    }

    /// Appends the next update.
    pub(super) fn take(&mut self, update: Update, asked_by: Option<(NodeId, Option<There>)>) {
        let place = update.place();
        assert!(place == self.last() + 1, "updates must be consecutive");
        self.remember(&update);
        self.named.extend(update.named.map(|named| (named, Verdict::of(&update))));
        if update.content.is_some() {
            self.newest.insert(update.key.clone(), place);
        }
        self.held_bytes += update.bytes();
        self.updates.insert(place, Held { update, disk: OnDisk::Writing, asked_by, also: Vec::new() });
    }

    /// Records a request's result for deduplication.
    pub(super) fn remember(&mut self, update: &Update) {
        self.requests.insert(update.once, Verdict::of(update));
        self.places.insert(update.place(), update.once);
    }

    /// Returns an incoming update if it is the next in sequence. Otherwise buffers it, space permitting, and returns
    /// `None`.
    pub(super) fn in_turn(&mut self, update: Update) -> Option<Update> {
        let place = update.place();
        if place == self.last() + 1 {
            return Some(update);
        }
        if place > self.last() && self.early_bytes + update.bytes() <= EARLY_BYTES_MAX {
            self.early_bytes += update.bytes();
            if let Some(before) = self.early.insert(place, update) {
                self.early_bytes -= before.bytes();
            }
        }
        None
    }

    /// Removes and returns the next update in sequence, if it is buffered.
    pub(super) fn next_early(&mut self) -> Option<Update> {
        let last = self.last();
        while let Some(entry) = self.early.first_entry().filter(|entry| *entry.key() <= last + 1) {
            let update = entry.remove();
            self.early_bytes -= update.bytes();
            if update.place() == last + 1 {
                return Some(update);
            }
        }
        None
    }

    /// Discards the out-of-order updates, because the predecessor may have changed.
    pub(super) fn forget_early(&mut self) {
        (self.early_bytes, self.early) = (0, BTreeMap::new());
    }

    /// Looks up the status of a request.
    pub(super) fn known(&self, Order { once, named, .. }: &Order, key: &Key) -> Known {
        let in_flight = named.as_ref().and_then(|named| self.named.get(named));
        if let Some(verdict) = self.requests.get(once).or(in_flight) {
            return Known::Ordered(*verdict);
        }
        let is_same = |order: &Order| order.once == *once || named.is_some() && order.named == *named;
        if self.looking.get(key).is_some_and(|orders| orders.iter().any(is_same)) {
            return Known::Waits;
        }
        match named.as_ref().map(|named| self.clients.recall(named, &self.page.strangers)) {
            Some(Remembered::Done(verdict)) => return Known::Ordered(verdict),
            Some(Remembered::Forgotten) => return Known::Forgotten,
            Some(Remembered::New) | None => {}
        }
        let forgotten = self.page.forgotten.get(&once.incarnation);
        match forgotten.is_some_and(|last| (once.boot, once.counter) <= *last) {
            true => Known::Forgotten,
            false => Known::New,
        }
    }

    /// Returns the latest unapplied update that changes a key.
    pub(super) fn newest(&self, key: &Key) -> Option<&Update> {
        self.newest.get(key).map(|place| &self.updates[place].update)
    }

    /// Returns the latest committed but unapplied update that changes a key.
    pub(super) fn newest_committed(&self, key: &Key) -> Option<&Update> {
        let last = *self.newest.get(key)?;
        if last <= self.committed {
            return Some(&self.updates[&last].update);
        }
        let of_key = |update: &&Update| update.key == *key && update.content.is_some();
        self.updates.range(..=self.committed).rev().map(|(_, held)| &held.update).find(of_key)
    }

    /// Returns whether each key with a pending update exists. An update that is not known here to be committed may have
    /// been acknowledged already or may never be, so an uncommitted write counts and an uncommitted delete does not.
    pub(super) fn unapplied_keys(&self) -> BTreeMap<Key, bool> {
        let changes = self.updates.iter().filter_map(|(place, Held { update, .. })| {
            let exists = matches!(update.content.as_ref()?, Content::Value(_));
            (exists || *place <= self.committed).then(|| (update.key.clone(), exists))
        });
        let mut keys = BTreeMap::new();
        // In order, so that the last change of a key wins.
        keys.extend(changes);
        keys
    }

    /// Returns the version and content that an update writes, if any.
    pub(super) fn held_by(update: &Update) -> Option<(Version, Content)> {
        update.content.clone().map(|content| (update.version, content))
    }

    /// Returns whether enough updates have accumulated for the next write to apply them. Batching lets one checkpoint
    /// cover many updates.
    pub(super) fn is_much_unsettled(&self) -> bool {
        self.committed - self.page.settled >= UNSETTLED_MAX || self.held_bytes >= UNSETTLED_BYTES_MAX
    }

    /// Returns the checkpoint that results from applying all updates up to `settled`.
    pub(super) fn page_at(&self, settled: u64) -> NextPage {
        let mut page = Page { settled, ..self.page.clone() };
        let gone = self.places.range(..=settled.saturating_sub(STUBS));
        gone.for_each(|(_, once)| forget(&mut page.forgotten, once));
        let settles = self.updates.range(..=settled).map(|(_, held)| &held.update);
        let clients = self.clients.after(settles, &mut page.strangers);
        NextPage { page, clients }
    }

    /// Installs a checkpoint that has become durable, and drops the updates that it covers.
    pub(super) fn turn_page(&mut self, NextPage { page, clients }: NextPage) {
        self.clients.take(clients);
        for place in self.page.settled + 1..=page.settled {
            // A replica that has just joined does not hold these updates.
            let Some(held) = self.updates.remove(&place) else { continue };
            self.held_bytes -= held.update.bytes();
            if let Some(named) = &held.update.named {
                self.named.remove(named);
            }
            if self.newest.get(&held.update.key) == Some(&place) {
                self.newest.remove(&held.update.key);
            }
        }
        let kept = self.places.split_off(&(page.settled.saturating_sub(STUBS) + 1));
        for once in core::mem::replace(&mut self.places, kept).values() {
            self.requests.remove(once);
        }
        self.page = page;
    }

    /// Returns whether the link needs periodic checks even without new requests.
    pub(super) fn has_work(&self) -> bool {
        self.stage != Stage::Open || !self.updates.is_empty() || self.reading.is_open() || !self.looking.is_empty()
    }

    /// Discards all unapplied updates and the recorded results.
    pub(super) fn drop_updates(&mut self) {
        (self.updates, self.newest, self.held_bytes) = Default::default();
        (self.requests, self.places, self.named, self.clients) = Default::default();
        (self.committed, self.stored) = (self.page.settled, self.page.settled);
    }

    /// Returns the ids of the requests whose results are recorded.
    pub(super) fn remembered(&self) -> impl Iterator<Item = &RequestId> {
        self.requests.keys()
    }

    /// Updates the record of how long the successor has been lagging.
    pub(super) fn note_lag(&mut self, now: Instant) {
        let theirs = self.theirs.max(self.committed);
        self.lags = self.lags.filter(|(first, _)| theirs < *first);
        if self.stored > theirs {
            self.lags.get_or_insert((theirs + 1, now));
        }
    }

    /// Returns the updates whose write failed, and marks them as being written again.
    pub(super) fn take_failed(&mut self) -> Vec<u64> {
        if self.failing.is_none() {
            return Vec::new();
        }
        let failed = self.updates.iter_mut().filter(|(_, held)| held.disk == OnDisk::Failed);
        failed.map(|(place, held)| (held.disk = OnDisk::Writing, *place).1).collect()
    }

    /// Returns whether a joining replica has caught up and has persisted that fact.
    pub(super) fn is_whole(&self) -> bool {
        self.has_joined() && self.page.lacks.is_none()
    }

    /// Returns whether a joining replica has caught up, even if that is not persisted yet.
    pub(super) fn has_joined(&self) -> bool {
        matches!(&self.stage, Stage::Joining(joining) if joining.has_all && self.stored >= joining.until)
    }

    pub(super) fn invariants(&self) {
        assert!(self.page.settled <= self.committed || self.stage != Stage::Open);
        assert!(
            self.committed <= self.stored && self.stored <= self.last(),
            "expected committed <= stored <= last accepted"
        );
        assert!(self.updates.first_key_value().is_none_or(|(first, _)| *first == self.page.settled + 1));
        assert!(self.updates.len() as u64 == self.last() - self.page.settled);
        assert!(self.held_bytes == self.updates.values().map(|held| held.update.bytes()).sum::<usize>());
    }
}
