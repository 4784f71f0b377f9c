//! One member's copy of a partition: the updates that it has taken and that are not among the data yet.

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

/// So many bytes of updates that came before their turn are kept; whoever sent them sends them again.
const EARLY_BYTES_MAX: usize = 4 << 20;

/// So many updates that everybody has may wait until they come to the data, and so many bytes.
const UNSETTLED_MAX: u64 = 32;
const UNSETTLED_BYTES_MAX: usize = 64 << 10;

/// See the module's page.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Link {
    /// Tells it from the one before it at the same place: what storage was asked for by that one says nothing of this.
    pub(super) born: u64,
    /// The replica life of the copy.
    pub(super) life: Epoch,
    pub(super) of: ChainId,
    pub(super) members: ChainMembers,
    pub(super) stage: Stage,
    /// As it stands on the disk.
    pub(super) page: Page,
    /// What clients have named that is among the data.
    pub(super) clients: Clients,
    /// As both will, once the operation has ended that writes it: there is one at a time.
    pub(super) next_page: Option<NextPage>,
    /// Everybody has all updates up to here.
    pub(super) committed: u64,
    /// All updates up to here are on this disk.
    pub(super) stored: u64,
    /// Those behind `page.settled`, without a gap.
    pub(super) updates: BTreeMap<u64, Held>,
    /// Bytes of these.
    pub(super) held_bytes: usize,
    /// Of each key among them that one changes, the last that does.
    newest: BTreeMap<Key, u64>,
    /// What came of the last requests, those among `updates` too.
    requests: BTreeMap<RequestId, Verdict>,
    /// Those among `updates` that a client has named.
    named: BTreeMap<Named, Verdict>,
    /// The same by their places.
    places: BTreeMap<u64, RequestId>,
    /// What came before its turn.
    early: BTreeMap<u64, Update>,
    early_bytes: usize,
    /// Requests that wait until it is known what a key holds; in the order in which they came.
    pub(super) looking: BTreeMap<Key, VecDeque<Order>>,
    pub(super) reading: Reading,
    /// When the member behind this one was last heard, or last given something while nothing was open.
    pub(super) heard: Instant,
    /// The last update that it was given, and the last that it has said to have.
    pub(super) handed: u64,
    pub(super) has: u64,
    /// Up to where it has them on its disk, as it says.
    pub(super) theirs: u64,
    /// The first update that it lacks there though this disk has it, and since when.
    pub(super) lags: Option<(u64, Instant)>,
    /// When it is given again what is not committed.
    pub(super) again: Instant,
    /// When something last came to the data.
    pub(super) settled_at: Instant,
    /// Since when this disk has not taken an update.
    pub(super) failing: Option<Instant>,
    /// Who joins behind this member, and what he wants next: written behind a place, of keys behind one.
    pub(super) fetched: Option<(NodeId, u64, Option<Key>)>,
}

/// How far a copy is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// It is read from the disk what it has taken.
    Opening,
    /// It lacks what was written while it was away.
    Joining(Joining),
    /// It holds everything that was acknowledged.
    Open,
    /// Something of it cannot be read.
    Damaged,
}

/// How far somebody who joins has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Joining {
    /// It has all that was written up to here.
    pub(super) above: u64,
    /// What it had taken, and never saw committed, is gone.
    pub(super) is_cleared: bool,
    /// It takes updates: those before are among the rows that it is brought.
    pub(super) is_based: bool,
    /// Everything up to this key was brought; all, if `has_all`.
    pub(super) after: Option<Key>,
    pub(super) has_all: bool,
    /// It must have all updates up to here before it serves.
    pub(super) until: u64,
    /// When it has asked for more, unless that has come.
    pub(super) asked: Option<Instant>,
    /// So long it waits for that until it asks again: longer each time, since whoever is asked may have too much to do.
    pub(super) patience: Duration,
    /// What has come is being written.
    pub(super) is_writing: bool,
}

/// An update on its way.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) update: Update,
    pub(super) disk: OnDisk,
    /// At the head: who waits for the answer, and what was there before.
    pub(super) asked_by: Option<(NodeId, Option<There>)>,
    /// Whoever else has asked for it by the name that its client gave it, and under which request.
    pub(super) also: Vec<(NodeId, RequestId)>,
}

/// Whether this disk has an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum OnDisk {
    Writing,
    Has,
    /// It is to be written once more.
    Failed,
}

/// A page that is being written, and what changes with it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct NextPage {
    pub(super) page: Page,
    pub(super) clients: ClientChanges,
}

/// A request that has no place yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) from: NodeId,
    pub(super) once: RequestId,
    pub(super) named: Option<Named>,
    pub(super) attempt: Attempt,
}

/// What is known of a request that comes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Known {
    /// It was never heard of.
    New,
    /// It waits for its place.
    Waits,
    /// It has one.
    Ordered(Verdict),
    /// It may have had one: nobody remembers.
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

    /// The place of the last update that it has taken.
    pub(super) fn last(&self) -> u64 {
        self.updates.last_key_value().map_or(self.page.settled, |(place, _)| *place)
    }

    /// Takes the next update.
    pub(super) fn take(&mut self, update: Update, asked_by: Option<(NodeId, Option<There>)>) {
        let place = update.place();
        assert!(place == self.last() + 1, "updates have no gap");
        self.remember(&update);
        self.named.extend(update.named.map(|named| (named, Verdict::of(&update))));
        if update.content.is_some() {
            self.newest.insert(update.key.clone(), place);
        }
        self.held_bytes += update.bytes();
        self.updates.insert(place, Held { update, disk: OnDisk::Writing, asked_by, also: Vec::new() });
    }

    /// Remembers what came of a request.
    pub(super) fn remember(&mut self, update: &Update) {
        self.requests.insert(update.once, Verdict::of(update));
        self.places.insert(update.place(), update.once);
    }

    /// Updates from elsewhere that have their turn now, given one that came; nothing where others are missing before it.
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

    /// The next one, if it came before its turn.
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

    /// Whoever stands before this member may be another one.
    pub(super) fn forget_early(&mut self) {
        (self.early_bytes, self.early) = (0, BTreeMap::new());
    }

    /// What is known of a request.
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

    /// The last update that changes a key, if it is not among the data yet.
    pub(super) fn newest(&self, key: &Key) -> Option<&Update> {
        self.newest.get(key).map(|place| &self.updates[place].update)
    }

    /// The same of those that everybody has.
    pub(super) fn newest_committed(&self, key: &Key) -> Option<&Update> {
        let last = *self.newest.get(key)?;
        if last <= self.committed {
            return Some(&self.updates[&last].update);
        }
        let of_key = |update: &&Update| update.key == *key && update.content.is_some();
        self.updates.range(..=self.committed).rev().map(|(_, held)| &held.update).find(of_key)
    }

    /// Whether each key with a pending update exists. An update that is not known here to be committed may have been
    /// acknowledged already or may never be, so an uncommitted write counts and an uncommitted delete does not.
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

    /// What a key holds by an update.
    pub(super) fn held_by(update: &Update) -> Option<(Version, Content)> {
        update.content.clone().map(|content| (update.version, content))
    }

    /// Whether so much is not among the data yet that the next write takes it there; what is less waits, so that one page does for many.
    pub(super) fn is_much_unsettled(&self) -> bool {
        self.committed - self.page.settled >= UNSETTLED_MAX || self.held_bytes >= UNSETTLED_BYTES_MAX
    }

    /// The page as it will be once everything up to a place is among the data.
    pub(super) fn page_at(&self, settled: u64) -> NextPage {
        let mut page = Page { settled, ..self.page.clone() };
        let gone = self.places.range(..=settled.saturating_sub(STUBS));
        gone.for_each(|(_, once)| forget(&mut page.forgotten, once));
        let settles = self.updates.range(..=settled).map(|(_, held)| &held.update);
        let clients = self.clients.after(settles, &mut page.strangers);
        NextPage { page, clients }
    }

    /// The page is on the disk, and all that it says.
    pub(super) fn turn_page(&mut self, NextPage { page, clients }: NextPage) {
        self.clients.take(clients);
        for place in self.page.settled + 1..=page.settled {
            // Of somebody who has just joined there is nothing to take out.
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

    /// Whether something is to be done for it before long, though nobody asks.
    pub(super) fn has_work(&self) -> bool {
        self.stage != Stage::Open || !self.updates.is_empty() || self.reading.is_open() || !self.looking.is_empty()
    }

    /// Forgets what it has taken that is not among the data.
    pub(super) fn drop_updates(&mut self) {
        (self.updates, self.newest, self.held_bytes) = Default::default();
        (self.requests, self.places, self.named, self.clients) = Default::default();
        (self.committed, self.stored) = (self.page.settled, self.page.settled);
    }

    /// Requests of which it is known what came of them.
    pub(super) fn remembered(&self) -> impl Iterator<Item = &RequestId> {
        self.requests.keys()
    }

    /// Looks whether the member behind this one keeps up.
    pub(super) fn note_lag(&mut self, now: Instant) {
        let theirs = self.theirs.max(self.committed);
        self.lags = self.lags.filter(|(first, _)| theirs < *first);
        if self.stored > theirs {
            self.lags.get_or_insert((theirs + 1, now));
        }
    }

    /// Updates that the disk has not taken: they are to be written once more.
    pub(super) fn take_failed(&mut self) -> Vec<u64> {
        if self.failing.is_none() {
            return Vec::new();
        }
        let failed = self.updates.iter_mut().filter(|(_, held)| held.disk == OnDisk::Failed);
        failed.map(|(place, held)| (held.disk = OnDisk::Writing, *place).1).collect()
    }

    /// Whether somebody who joins has everything now, and has written that down.
    pub(super) fn is_whole(&self) -> bool {
        self.has_joined() && self.page.lacks.is_none()
    }

    /// The same before it is written down.
    pub(super) fn has_joined(&self) -> bool {
        matches!(&self.stage, Stage::Joining(joining) if joining.has_all && self.stored >= joining.until)
    }

    pub(super) fn invariants(&self) {
        assert!(self.page.settled <= self.committed || self.stage != Stage::Open);
        assert!(self.committed <= self.stored && self.stored <= self.last(), "on all disks, on this one, taken");
        assert!(self.updates.first_key_value().is_none_or(|(first, _)| *first == self.page.settled + 1));
        assert!(self.updates.len() as u64 == self.last() - self.page.settled);
        assert!(self.held_bytes == self.updates.values().map(|held| held.update.bytes()).sum::<usize>());
    }
}
