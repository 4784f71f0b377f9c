//! Paged storage scans behind `SCAN LOCAL` (the keys stored on this node) and `Q.MISSED` (the replicas that missed a
//! write of a key).
//!
//! Partitions are read one after another, as they are on disk. [`Bookmarks`] describes the
//! cursor.
//!
//! A replica that is not in sync fails the request. One that is in sync may still lack the latest writes. A chain
//! replica reads its log for a moment after a restart, and the request waits for that.
//!
//! State: the requests in progress and the most recent bookmarks.

use crate::frontend_limits::{FrontendLimit, FrontendLimits};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::io::storage_op::{StoreOp, StoreOutcome};
use quorate_core::types::id::{CallId, Key, NodeId, Owner, StoreToken};
use quorate_core::types::row::{RowKind, RowRange, RowValue};
use quorate_core::types::time::{Duration, Instant, Now, WallTime};
use quorate_core::types::version::{Hlc, Record};
use quorate_core::{IdentityStatus, Node, hint_target};

use super::callers::CallOrigin;
use super::{Action, Frontend, Transport};
use crate::resp::{Bookmarks, ListingResult, Position, ScanRequest, matches, require_serving};
use crate::security::{Right, User};

/// How long a request waits for chain replicas to open before it fails.
const OPENING_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Listings {
    last_token: u64,
    in_progress: BTreeMap<u64, Listing>,
    /// The requests that wait for a chain replica to open.
    waiting: Vec<Listing>,
    searches: BTreeMap<u64, HintSearch>,
    bookmarks: Bookmarks,
    limits: FrontendLimits,
}

/// A `SCAN` request in progress.
#[derive(Debug)]
pub(super) struct Listing {
    call: CallId,
    wanted: ScanRequest,
    /// Keys that this user may not read are not counted, because the cursor would then reveal them.
    user: Arc<User>,
    /// Index of the current partition among all partitions. `after` is the key after which reading continues.
    pub(super) partition_index: u32,
    after: Option<Bytes>,
    /// Chain updates that were not in the stored rows when the current read began, and whether each key exists.
    unapplied: BTreeMap<Key, bool>,
    /// When the request first had to wait.
    waiting_since: Option<Instant>,
    partitions_scanned: u32,
    keys: Vec<Bytes>,
    bytes: usize,
}

/// A `Q.MISSED` request in progress: scans the key-only hints of the key's partition for replicas that missed a write.
#[derive(Debug)]
pub(super) struct HintSearch {
    pub(super) call: CallId,
    pub(super) key: Key,
    pub(super) range: RowRange,
    pub(super) after: Option<Bytes>,
    pub(super) replicas: Vec<NodeId>,
}

/// The state of a request after a storage read has completed.
#[derive(Debug)]
pub(super) enum ScanProgress {
    ReadingKeys(Listing),
    ReadingHints(HintSearch),
    Done(CallId, ListingResult),
}

impl Listings {
    pub(super) fn new(limits: FrontendLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    fn begin(&mut self, call: CallId, wanted: ScanRequest, user: Arc<User>) -> Listing {
        let Position { partition_index, after } = self.bookmarks.position(&user, wanted.cursor);
        Listing {
            call,
            wanted,
            user,
            partition_index,
            after,
            unapplied: BTreeMap::new(),
            waiting_since: None,
            partitions_scanned: 0,
            keys: Vec::new(),
            bytes: 0,
        }
    }

    /// Returns the storage operation that reads the next page of a partition.
    pub(super) fn next_key_read(&mut self, listing: Listing, range: RowRange) -> (StoreToken, StoreOp) {
        self.last_token += 1;
        let bytes_max = self.limits.chunk_bytes(FrontendLimit::LocalReadBytes, listing.after.is_some());
        let op = StoreOp::ScanMetadata { range, after: listing.after.clone(), bytes_max };
        self.in_progress.insert(self.last_token, listing);
        (StoreToken { owner: Owner::Host, number: self.last_token }, op)
    }

    /// Returns the storage operation that reads the next page of hints.
    pub(super) fn next_hint_read(&mut self, search: HintSearch) -> (StoreToken, StoreOp) {
        self.last_token += 1;
        let bytes_max = self.limits.chunk_bytes(FrontendLimit::LocalReadBytes, search.after.is_some());
        let op = StoreOp::Scan { range: search.range, after: search.after.clone(), bytes_max };
        self.searches.insert(self.last_token, search);
        (StoreToken { owner: Owner::Host, number: self.last_token }, op)
    }

    /// Processes a completed storage read.
    pub(super) fn on_rows_read(
        &mut self,
        token: StoreToken,
        outcome: StoreOutcome,
        wall_clock: WallTime,
    ) -> ScanProgress {
        if let Some(search) = self.searches.remove(&token.number) {
            return search.add_hints(outcome);
        }
        match self.add_page(token, outcome, wall_clock) {
            Ok(listing) => ScanProgress::ReadingKeys(listing),
            Err((call, listed)) => ScanProgress::Done(call, listed),
        }
    }

    /// Adds a page of rows to a listing. Returns `Ok` with the listing if it needs more rows, or `Err` with the call
    /// and its reply.
    fn add_page(
        &mut self,
        token: StoreToken,
        outcome: StoreOutcome,
        wall_clock: WallTime,
    ) -> Result<Listing, (CallId, ListingResult)> {
        let mut listing =
            self.in_progress.remove(&token.number).expect("storage completes each submitted read exactly once");
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            StoreOutcome::Failed { .. } => return Err((listing.call, ListingResult::Unreadable)),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        let mut page: BTreeMap<Bytes, bool> =
            rows.into_iter().map(|(key, value)| (key, is_live(&value, wall_clock))).collect();
        let is_in_page =
            |key: &Bytes| listing.after.as_ref() < Some(key) && resume.as_ref().is_none_or(|last| key <= last);
        let unapplied = listing.unapplied.iter().map(|(key, exists)| (key.bytes().clone(), *exists));
        page.extend(unapplied.filter(|(key, _)| is_in_page(key)));
        for (key, exists) in page {
            if exists && listing.user.has(Right::Read(&key)) && matches(&listing.wanted.pattern, &key) {
                listing.bytes += key.len();
                listing.keys.push(key.clone());
            }
            if listing.keys.len() >= listing.wanted.count
                || self.limits.is_reached(FrontendLimit::LocalReplyBytes, listing.bytes)
            {
                listing.after = Some(key);
                return Err(self.build_reply(listing));
            }
        }
        match resume {
            Some(resume) => listing.after = Some(resume),
            None => listing.next_partition(),
        }
        let is_last = self.limits.is_reached(FrontendLimit::LocalPartitions, listing.partitions_scanned as usize);
        if is_last { Err(self.build_reply(listing)) } else { Ok(listing) }
    }

    /// Builds the reply: the keys found so far and the cursor from which to continue.
    fn build_reply(&mut self, listing: Listing) -> (CallId, ListingResult) {
        let Listing { call, user, partition_index, after, keys, .. } = listing;
        let cursor = self.bookmarks.save(&user, &Position { partition_index, after }, &self.limits);
        (call, ListingResult::Keys { cursor, keys })
    }
}

impl Listing {
    pub(super) fn next_partition(&mut self) {
        (self.partition_index, self.after) = (self.partition_index + 1, None);
        self.partitions_scanned += 1;
    }

    /// Builds the final reply, after the last partition.
    pub(super) fn finish(self) -> (CallId, ListingResult) {
        (self.call, ListingResult::Keys { cursor: 0, keys: self.keys })
    }
}

impl<T: Transport> Frontend<T> {
    /// Starts a listing of the keys that the user of the calling connection may read.
    pub(super) fn begin_listing(&mut self, node: &Node, now: Now, call: CallId, wanted: ScanRequest) {
        let CallOrigin::Resp(id) = CallOrigin::from_call_id(call) else {
            unreachable!("only RESP sessions request listings")
        };
        let Some(user) = self.clients.user(id) else { return self.refuse_listing(now, call, "the login has ended") };
        let listing = self.listings.begin(call, wanted, user);
        self.continue_listing(node, now, listing);
    }

    /// Continues a listing in the next partition that this node must list. Fails if keys could be missing.
    fn continue_listing(&mut self, node: &Node, now: Now, mut listing: Listing) {
        let me = self.me();
        let Some(cluster) = node.cluster().filter(|_| node.standing() == IdentityStatus::Member) else {
            return match require_serving(&self.endpoint.cluster) {
                Err(error) => self.complete_listing(now, listing.call, Err(error)),
                Ok(()) => self.refuse_listing(now, listing.call, "this node is not serving"),
            };
        };
        let is_reachable = |replica: &NodeId| *replica == me || self.endpoint.cluster.is_reachable(*replica);
        let next = cluster.all_partitions().enumerate().skip(listing.partition_index as usize).find(
            |&(_, (group, partition))| {
                let mut replicas = cluster.replicas(group, partition).old_replicas().map(|replica| replica.node);
                match listing.wanted.own {
                    // No node would list a partition without a reachable replica, so every node reports it.
                    true => replicas.find(is_reachable).is_none_or(|owner| owner == me),
                    false => replicas.any(|replica| replica == me),
                }
            },
        );
        let Some((partition_index, (group, partition))) = next else {
            return self.reply_to_listing(now, listing.finish());
        };
        let Some(unapplied) = node.unapplied_keys(group, partition) else {
            let may_be_opening =
                cluster.is_chain(group) && cluster.replicas(group, partition).chain().serving.contains(&me);
            if may_be_opening && now.monotonic < *listing.waiting_since.get_or_insert(now.monotonic) + OPENING_WAIT {
                return self.listings.waiting.push(listing);
            }
            let reason = format!("this node has no in-sync replica of partition {}", partition.0);
            return self.refuse_listing(now, listing.call, &reason);
        };
        // The bookmark belongs to a partition that has since moved to another node.
        if partition_index as u32 != listing.partition_index {
            listing.after = None;
        }
        (listing.partition_index, listing.unapplied) = (partition_index as u32, unapplied);
        let scan = self.listings.next_key_read(listing, RowRange::data(group, partition));
        self.submit_scan(scan);
    }

    /// Tries the waiting listings again.
    pub fn resume_listings(&mut self, node: &Node, now: Now) {
        for listing in std::mem::take(&mut self.listings.waiting) {
            self.continue_listing(node, now, listing);
        }
    }

    fn refuse_listing(&mut self, now: Now, call: CallId, reason: &str) {
        let error = format!("TRYAGAIN {reason}, so the listing would be incomplete; see quorate cluster status");
        self.complete_listing(now, call, Err(error));
    }

    fn complete_listing(&mut self, now: Now, call: CallId, listed: Result<ListingResult, String>) {
        match CallOrigin::from_call_id(call) {
            CallOrigin::Resp(id) => self.clients.complete_listing(now, id, call.sequence, listed),
            CallOrigin::Service | CallOrigin::Scripts => unreachable!("only RESP sessions request listings"),
        }
    }

    /// Submits a storage read on behalf of a listing or hint search.
    fn submit_scan(&mut self, (token, op): (StoreToken, StoreOp)) {
        self.actions.push(Action::Read(token, op));
    }

    fn reply_to_listing(&mut self, now: Now, (call, listed): (CallId, ListingResult)) {
        self.complete_listing(now, call, Ok(listed));
    }

    /// Starts a search of the hints in the partition of `key`.
    pub(super) fn search_hints(&mut self, node: &Node, now: Now, call: CallId, key: Key) {
        let partition_ref = node.cluster().and_then(|cluster| cluster.locate(&key));
        let Some((group, partition)) =
            partition_ref.map(|partition_ref| (partition_ref.group, partition_ref.partition))
        else {
            return self.reply_to_listing(now, (call, ListingResult::Missed(Vec::new())));
        };
        let range = RowRange { kind: RowKind::Missed, group, partition };
        let scan = self.listings.next_hint_read(HintSearch { call, key, range, after: None, replicas: Vec::new() });
        self.submit_scan(scan);
    }

    /// Continues the listing or hint search whose storage read has completed.
    pub fn on_read(&mut self, node: &Node, now: Now, token: StoreToken, outcome: StoreOutcome) {
        match self.listings.on_rows_read(token, outcome, self.endpoint.clock.get().corrected(now.wall)) {
            ScanProgress::ReadingKeys(listing) => self.continue_listing(node, now, listing),
            ScanProgress::ReadingHints(search) => {
                let scan = self.listings.next_hint_read(search);
                self.submit_scan(scan);
            }
            ScanProgress::Done(call, answer) => self.reply_to_listing(now, (call, answer)),
        }
    }
}

impl HintSearch {
    fn add_hints(mut self, outcome: StoreOutcome) -> ScanProgress {
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            StoreOutcome::Failed { .. } => return ScanProgress::Done(self.call, ListingResult::Unreadable),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        self.replicas.extend(rows.iter().filter_map(|(name, _)| hint_target(name, self.key.bytes())));
        self.after = resume;
        if self.after.is_some() {
            return ScanProgress::ReadingHints(self);
        }
        // A replica can appear twice: it may have missed both a value in the regular data and one held for it as a
        // fallback.
        self.replicas.sort_unstable();
        self.replicas.dedup();
        ScanProgress::Done(self.call, ListingResult::Missed(self.replicas))
    }
}

/// Returns whether a row holds a live value: not deleted and not expired. Expiry is ignored for siblings, since the
/// others may outlive an expired one.
fn is_live(value: &RowValue, wall_clock: WallTime) -> bool {
    match value.record() {
        Some(record @ Record::Stamped(_)) => {
            !record.is_deleted()
                && record.earliest_expiry().is_none_or(|expires_at| expires_at > Hlc::of_wall_clock(wall_clock))
        }
        record => record.is_some_and(|record| !record.is_deleted()),
    }
}
