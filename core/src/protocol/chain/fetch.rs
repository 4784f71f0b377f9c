//! The source's side of a join: reads the rows that a joining member missed, one page per request.
//!
//! The stubs of the last updates name their keys, so a joiner that has missed only those causes no scan. Otherwise the
//! source scans the metadata of the partition. Either way, it reads only the values that it sends.
//!
//! A joiner in another region gets larger pages, which take several scans, because each page costs it a round trip.
//! Its first page is small, because updates wait until that has arrived.

use super::link::LinkState;
use super::timing::is_remote;
use super::{Chain, StorePurpose};
use crate::io::message::{Body, ChainId, ChainMessage, JoinBase};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::types::chain_update::{Forgotten, Update, forget, row_at, update_range};
use crate::types::id::{Key, NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::row::{Row, RowRange, RowValue, key_before};
use crate::types::version::Record;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Maximum scans for one page. Most rows are skipped if the joiner has missed few writes.
const PAGE_SCANS_MAX: usize = 64;
/// The first page for a joiner in another region is `hint_window_bytes` divided by this.
const FIRST_PAGE_DIVISOR: u32 = 16;
/// An upper bound on the size of a stub's row.
const STUB_ROW_BYTES: u64 = Row::KEY_BYTES_MAX as u64 + 512;

/// A page of rows that is being read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Page {
    chain: ChainId,
    to: NodeId,
    /// The joiner needs the writes after this sequence number, to the keys after the next field.
    above: u64,
    after: Option<Key>,
    rows: Vec<(Key, Record)>,
    scans: usize,
    /// The keys that may follow `rows`, each with its record if that is known.
    unread: VecDeque<(Key, Option<Record>)>,
    /// The key up to which `rows` and `unread` are complete, or `None` at the end of the partition.
    last: Option<Key>,
}

impl Page {
    fn is_missing(&self, record: &Record) -> bool {
        record.summary().newest().hlc.as_ticks() > self.above
    }

    fn bytes(&self) -> usize {
        self.rows.iter().map(|(key, record)| key.bytes().len() + record.encoded_bytes()).sum()
    }

    /// Returns the size of one scan.
    fn scan_bytes(&self, cx: &Context<'_>) -> u32 {
        let window = cx.shared.config.hint_window_bytes;
        if self.after.is_none() && is_remote(cx, self.to) { window.div_ceil(FIRST_PAGE_DIVISOR) } else { window }
    }
}

impl Chain {
    /// Handles a joining member's request for the rows that it missed.
    pub(super) fn on_fetch(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        from: NodeId,
        above: u64,
        after: Option<Key>,
    ) {
        let me = cx.shared.me;
        let open = self.links.get_mut(&partition).filter(|link| link.stage == LinkState::Open);
        let Some(link) = open.filter(|link| link.members.joins == Some(from)) else { return };
        if link.members.predecessor(from) != Some(me) {
            return;
        }
        link.successor_seen_at = cx.instant();
        link.pending_fetch = Some((from, above, after));
        if link.checkpoint.settled < link.committed {
            // Committed updates must be applied to the data rows before the scan.
            return self.apply_committed(cx, partition);
        }
        self.continue_fetch(cx, partition);
    }

    /// Scans rows for a joining member, once all committed updates have been applied.
    pub(super) fn continue_fetch(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        if link.checkpoint.settled < link.committed && link.pending_fetch.is_some() {
            return self.apply_committed(cx, partition);
        }
        let Some((to, above, after)) = link.pending_fetch.take() else { return };
        let last = after.clone();
        let page =
            Page { chain: link.chain, to, above, after, rows: Vec::new(), scans: 0, unread: VecDeque::new(), last };

        let settled = link.checkpoint.settled;
        let has_stubs =
            |missed: &u64| above > 0 && !cx.shared.config.limits.is_exceeded(Limit::ChainStubs, *missed as usize);
        match settled.checked_sub(above).filter(has_stubs) {
            Some(missed) => {
                let Row { range, key } = row_at(update_range(partition.group, partition.id), above);
                let op = StoreOp::Scan { range, after: Some(key), bytes_max: (missed * STUB_ROW_BYTES).max(1) as u32 };
                self.submit(cx, partition, op, StorePurpose::FetchStubs(page, settled));
            }
            None => self.scan_page(cx, partition, page),
        }
    }

    pub(super) fn on_stubs_read(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        page: Page,
        up_to: u64,
        outcome: StoreOutcome,
    ) {
        let rows = match outcome {
            StoreOutcome::Scanned { rows, .. } => rows,
            StoreOutcome::Failed { .. } => return self.scan_page(cx, partition, page),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };

        // A stub from before this member joined may be of an update that the chain has lost.
        let joined = self.links[&partition].checkpoint.joined;
        let mut rows = rows.into_iter();
        let key_at = |sequence: u64| {
            let (_, RowValue::Bytes(bytes)) = rows.next().filter(|(name, _)| name[..] == sequence.to_be_bytes())?
            else {
                return None;
            };
            Update::decode(&bytes).filter(|stub| stub.epoch() >= joined).map(|stub| stub.key)
        };
        let Some(keys) = (page.above + 1..=up_to).map(key_at).collect::<Option<BTreeSet<Key>>>() else {
            return self.scan_page(cx, partition, page);
        };

        let unread = keys.into_iter().filter(|key| Some(key) > page.after.as_ref()).map(|key| (key, None)).collect();
        self.fill_page(cx, partition, Page { unread, last: None, ..page });
    }

    fn scan_page(&mut self, cx: &mut Context<'_>, partition: PartitionRef, page: Page) {
        let range = RowRange::data(partition.group, partition.id);
        let op = StoreOp::ScanMetadata {
            range,
            after: page.last.clone().map(Key::into_bytes),
            bytes_max: page.scan_bytes(cx),
        };
        self.submit(cx, partition, op, StorePurpose::Fetch(Page { scans: page.scans + 1, ..page }));
    }

    pub(super) fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        mut page: Page,
        outcome: StoreOutcome,
    ) {
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            // The joiner asks again.
            StoreOutcome::Failed { .. } => return self.on_corrupt_rows(cx, partition),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };

        let key = |bytes| Key::new(bytes).expect("a data row has a valid key");
        let rows = rows.into_iter().filter_map(|(row_key, value)| Some((key(row_key), value.into_record()?)));
        let missing = rows.filter(|(_, record)| page.is_missing(record));
        page.unread = missing.map(|(key, record)| (key, (!record.has_empty_value()).then_some(record))).collect();
        page.last = resume.map(key);
        self.fill_page(cx, partition, page);
    }

    pub(super) fn on_row_read(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        mut page: Page,
        key: Key,
        outcome: StoreOutcome,
    ) {
        let record = match outcome {
            StoreOutcome::Found { value } => value.and_then(RowValue::into_record),
            StoreOutcome::Failed { .. } => {
                self.end_first_page_before(cx, partition, page, &key);
                // The joiner asks for the key again.
                return self.check_damage(cx, partition, key);
            }
            StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => {
                unreachable!("a read returns one row or fails")
            }
        };
        if let Some(record) = record.filter(|record| page.is_missing(record)) {
            page.rows.push((key, record));
        }
        self.fill_page(cx, partition, page);
    }

    /// Sends a first page without an unreadable key. Updates wait for that page, and the key's repair may wait for them.
    fn end_first_page_before(&self, cx: &mut Context<'_>, partition: PartitionRef, page: Page, key: &Key) {
        let prefix = &key.bytes()[..key.bytes().len().min(Key::BYTES_MAX - 1)];
        let last = page.rows.last().map(|(last, _)| last.clone()).or_else(|| Key::new(key_before(prefix)?).ok());
        if page.after.is_none() && last.is_some() && self.links[&partition].chain == page.chain {
            self.send_page(cx, partition, Page { last, ..page });
        }
    }

    /// Adds rows to a page until one must be read, and sends the page once it is complete.
    fn fill_page(&mut self, cx: &mut Context<'_>, partition: PartitionRef, mut page: Page) {
        if self.links[&partition].chain != page.chain {
            // The joiner starts again in each epoch.
            return;
        }

        let is_large = page.after.is_some() && is_remote(cx, page.to);
        let scan_bytes = page.scan_bytes(cx) as usize;
        let bytes_max = if is_large { self.join_page_bytes(cx, page.to).max(scan_bytes) } else { scan_bytes };
        let mut bytes = page.bytes();
        while let Some((key, record)) = page.unread.pop_front() {
            if let Some((last, _)) = page.rows.last().filter(|_| bytes >= bytes_max) {
                page.last = Some(last.clone());
                return self.send_page(cx, partition, page);
            }
            let Some(record) = record else {
                let row = Row::data(partition.group, partition.id, key.clone());
                return self.submit(cx, partition, StoreOp::Read { row }, StorePurpose::FetchRow(page, key));
            };
            bytes += key.bytes().len() + record.encoded_bytes();
            page.rows.push((key, record));
        }

        if page.last.is_some() && is_large && page.scans < PAGE_SCANS_MAX && bytes + scan_bytes <= bytes_max {
            return self.scan_page(cx, partition, page);
        }
        self.send_page(cx, partition, page);
    }

    fn send_page(&self, cx: &mut Context<'_>, partition: PartitionRef, page: Page) {
        let Page { chain, to, after, rows, last: resume, .. } = page;
        let link = &self.links[&partition];
        let mut forgotten: Forgotten = link.checkpoint.forgotten.clone();
        link.recorded_requests().for_each(|request_id| forget(&mut forgotten, request_id));
        // The client table is sent only with the first chunk.
        let clients = if after.is_none() { link.clients.all() } else { Vec::new() };
        let (settled, stored, evicted_clients) =
            (link.checkpoint.settled, link.stored, link.checkpoint.strangers.clone());
        let base = JoinBase { settled, stored, forgotten, strangers: evicted_clients, clients };
        cx.send(to, Body::Chain(ChainMessage::Rows { of: chain, after, rows, resume, base }));
    }
}
