//! Paged storage scans behind `SCAN` (the keys stored on this node) and `Q.MISSED` (the replicas that missed a write of
//! a key).
//!
//! Partitions are read one after another, as they are on disk, by the shared reader thread. A cursor encodes a
//! partition and a bookmark. This module maps the bookmark to the key after which the next reply continues, until newer
//! bookmarks evict it. A client that returns with an evicted bookmark restarts the partition. A key may therefore be
//! returned twice, but a key that existed throughout the scan is never omitted.
//!
//! A replica that is not in sync fails the request. One that is in sync may still lack the latest writes.
//!
//! State: the requests in progress and the most recent bookmarks.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::io::storage_op::{StoreOp, StoreOutcome};
use quorate_core::types::id::{CallId, Key, NodeId, Owner, StoreToken};
use quorate_core::types::row::{RowKind, RowRange, RowValue};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::{Hlc, Record};
use quorate_core::{Standing, who_missed};

use super::Driver;
use super::callers::Caller;
use crate::resp::{Listed, Wanted, matches};

/// Bytes of rows per storage read.
const PIECE_BYTES: u32 = 256 << 10;
/// Maximum bytes of keys in one reply.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Maximum number of partitions that one request scans.
const PARTITIONS_MAX: u32 = 256;
const BOOKMARKS: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Listings {
    begun: u64,
    open: BTreeMap<u64, Listing>,
    searches: BTreeMap<u64, Search>,
    bookmarks: VecDeque<(u32, Bytes)>,
    last_bookmark: u32,
}

/// A `SCAN` request in progress.
#[derive(Debug)]
pub(super) struct Listing {
    call: CallId,
    wanted: Wanted,
    /// Index of the current partition among all partitions. `after` is the key after which reading continues.
    pub(super) place: u32,
    after: Option<Bytes>,
    /// Chain updates that were not in the stored rows when the current read began, and whether each key exists.
    unapplied: BTreeMap<Key, bool>,
    looked_into: u32,
    keys: Vec<Bytes>,
    bytes: usize,
}

/// A `Q.MISSED` request in progress: scans the key-only hints of the key's partition for replicas that missed a write.
#[derive(Debug)]
pub(super) struct Search {
    pub(super) call: CallId,
    pub(super) key: Key,
    pub(super) range: RowRange,
    pub(super) after: Option<Bytes>,
    pub(super) homes: Vec<NodeId>,
}

/// The state of a request after a storage read has completed.
#[derive(Debug)]
pub(super) enum Progress {
    InKeys(Listing),
    InNotes(Search),
    Done(CallId, Listed),
}

impl Listings {
    pub(super) fn begin(&mut self, call: CallId, wanted: Wanted) -> Listing {
        let (place, bookmark) = ((wanted.cursor >> 32) as u32, wanted.cursor as u32);
        let after = self.bookmarks.iter().find(|(known, _)| *known == bookmark).map(|(_, key)| key.clone());
        let place = place.saturating_sub(1);
        Listing { call, wanted, place, after, unapplied: BTreeMap::new(), looked_into: 0, keys: Vec::new(), bytes: 0 }
    }

    /// Returns the storage operation that reads the next page of a partition.
    pub(super) fn read(&mut self, listing: Listing, range: RowRange) -> (StoreToken, StoreOp) {
        self.begun += 1;
        let op = StoreOp::Scan { range, after: listing.after.clone(), bytes_max: PIECE_BYTES };
        self.open.insert(self.begun, listing);
        (StoreToken { owner: Owner::Host, number: self.begun }, op)
    }

    /// Returns the storage operation that reads the next page of hints.
    pub(super) fn ask(&mut self, search: Search) -> (StoreToken, StoreOp) {
        self.begun += 1;
        let op = StoreOp::Scan { range: search.range, after: search.after.clone(), bytes_max: PIECE_BYTES };
        self.searches.insert(self.begun, search);
        (StoreToken { owner: Owner::Host, number: self.begun }, op)
    }

    /// Processes a completed storage read.
    pub(super) fn read_some(&mut self, token: StoreToken, outcome: StoreOutcome, wall: WallTime) -> Progress {
        if let Some(search) = self.searches.remove(&token.number) {
            return search.go_on(outcome);
        }
        match self.list_some(token, outcome, wall) {
            Ok(listing) => Progress::InKeys(listing),
            Err((call, listed)) => Progress::Done(call, listed),
        }
    }

    /// Adds a page of rows to a listing. Returns `Ok` with the listing if it needs more rows, or `Err` with the call
    /// and its reply.
    fn list_some(
        &mut self,
        token: StoreToken,
        outcome: StoreOutcome,
        wall: WallTime,
    ) -> Result<Listing, (CallId, Listed)> {
        let mut listing = self.open.remove(&token.number).expect("storage completes each submitted read exactly once");
        let StoreOutcome::Scanned { rows, resume, .. } = outcome else {
            return Err((listing.call, Listed::Unreadable));
        };
        let mut page: BTreeMap<Bytes, bool> =
            rows.into_iter().map(|(key, value)| (key, is_there(&value, wall))).collect();
        let is_in_page =
            |key: &Bytes| listing.after.as_ref() < Some(key) && resume.as_ref().is_none_or(|last| key <= last);
        let unapplied = listing.unapplied.iter().map(|(key, exists)| (key.bytes().clone(), *exists));
        page.extend(unapplied.filter(|(key, _)| is_in_page(key)));
        for (key, exists) in page {
            if exists && matches(&listing.wanted.pattern, &key) {
                listing.bytes += key.len();
                listing.keys.push(key.clone());
            }
            if listing.keys.len() >= listing.wanted.count || listing.bytes >= ANSWER_BYTES_MAX {
                listing.after = Some(key);
                return Err(self.answer(listing));
            }
        }
        match resume {
            Some(resume) => listing.after = Some(resume),
            None => listing.next_place(),
        }
        if listing.looked_into >= PARTITIONS_MAX { Err(self.answer(listing)) } else { Ok(listing) }
    }

    /// Builds the reply: the keys found so far and the cursor from which to continue.
    fn answer(&mut self, listing: Listing) -> (CallId, Listed) {
        let Listing { call, place, after, keys, .. } = listing;
        let mut bookmark = 0;
        if let Some(key) = after {
            self.last_bookmark = self.last_bookmark.checked_add(1).unwrap_or(1);
            bookmark = self.last_bookmark;
            self.bookmarks.push_front((bookmark, key));
            self.bookmarks.truncate(BOOKMARKS);
        }
        (call, Listed::Keys { cursor: (u64::from(place) + 1) << 32 | u64::from(bookmark), keys })
    }
}

impl Listing {
    pub(super) fn next_place(&mut self) {
        (self.place, self.after) = (self.place + 1, None);
        self.looked_into += 1;
    }

    /// Builds the final reply, after the last partition.
    pub(super) fn end(self) -> (CallId, Listed) {
        (self.call, Listed::Keys { cursor: 0, keys: self.keys })
    }
}

impl Driver {
    /// Continues a listing in the next partition that this node must list. Fails if keys could be missing.
    pub(super) fn list(&mut self, mut listing: Listing) {
        let me = self.peers.me();
        let Some(cluster) = self.node.cluster().filter(|_| self.node.standing() == Standing::Member) else {
            return self.refuse_listing(listing.call, "this node is not serving");
        };
        let is_reachable = |replica: &NodeId| *replica == me || self.cluster.is_reachable(*replica);
        let next = cluster.places().enumerate().skip(listing.place as usize).find(|&(_, (group, partition))| {
            let mut replicas = cluster.replicas(group, partition).old_homes().map(|replica| replica.node);
            match listing.wanted.own {
                // No node would list a partition without a reachable replica, so every node reports it.
                true => replicas.find(is_reachable).is_none_or(|owner| owner == me),
                false => replicas.any(|replica| replica == me),
            }
        });
        let Some((place, (group, partition))) = next else { return self.listed(listing.end()) };
        let Some(unapplied) = self.node.unapplied_keys(group, partition) else {
            let reason = format!("this node has no in-sync replica of partition {}", partition.0);
            return self.refuse_listing(listing.call, &reason);
        };
        // The bookmark belongs to a partition that has since moved to another node.
        if place as u32 != listing.place {
            listing.after = None;
        }
        (listing.place, listing.unapplied) = (place as u32, unapplied);
        let asked = self.listings.read(listing, RowRange::data(group, partition));
        self.read(asked);
    }

    fn refuse_listing(&mut self, call: CallId, reason: &str) {
        let Caller::Resp(id) = Caller::of(call);
        let error = format!("TRYAGAIN {reason}, so the listing would be incomplete; see quorate cluster status");
        self.clients.listed(id, call.sequence, Err(error));
    }

    /// Submits a storage read on behalf of a listing or hint search.
    fn read(&mut self, (token, op): (StoreToken, StoreOp)) {
        if let Some(outcome) = self.engine.submit(token, op) {
            self.ended_at_once.push_back((token, outcome));
        }
    }

    fn listed(&mut self, (call, listed): (CallId, Listed)) {
        let Caller::Resp(id) = Caller::of(call);
        self.clients.listed(id, call.sequence, Ok(listed));
    }

    /// Starts a search of the hints in the partition of `key`.
    pub(super) fn search(&mut self, call: CallId, key: Key) {
        let place = self.node.cluster().and_then(|cluster| cluster.place(&key));
        let Some((group, partition)) = place.map(|place| (place.group, place.partition)) else {
            return self.listed((call, Listed::Missed(Vec::new())));
        };
        let range = RowRange { kind: RowKind::Missed, group, partition };
        let asked = self.listings.ask(Search { call, key, range, after: None, homes: Vec::new() });
        self.read(asked);
    }

    /// Continues the listing or hint search whose storage read has completed.
    pub(super) fn listed_some(&mut self, token: StoreToken, outcome: StoreOutcome) {
        match self.listings.read_some(token, outcome, self.now.wall) {
            Progress::InKeys(listing) => self.list(listing),
            Progress::InNotes(search) => {
                let asked = self.listings.ask(search);
                self.read(asked);
            }
            Progress::Done(call, answer) => self.listed((call, answer)),
        }
    }
}

impl Search {
    fn go_on(mut self, outcome: StoreOutcome) -> Progress {
        let StoreOutcome::Scanned { rows, resume, .. } = outcome else {
            return Progress::Done(self.call, Listed::Unreadable);
        };
        self.homes.extend(rows.iter().filter_map(|(name, _)| who_missed(name, self.key.bytes())));
        self.after = resume;
        if self.after.is_some() {
            return Progress::InNotes(self);
        }
        // A replica can appear twice: it may have missed both a value in the regular data and one held for it as a
        // fallback.
        self.homes.sort_unstable();
        self.homes.dedup();
        Progress::Done(self.call, Listed::Missed(self.homes))
    }
}

/// Returns whether a row holds a live value: not deleted and not expired. Expiry is ignored for siblings, since the
/// others may outlive an expired one.
fn is_there(value: &RowValue, wall: WallTime) -> bool {
    match value.record() {
        Some(record @ Record::Stamped(_)) => {
            !record.is_deleted() && record.ends().is_none_or(|ends| ends > Hlc::of_wall(wall))
        }
        record => record.is_some_and(|record| !record.is_deleted()),
    }
}
