//! The source's side of a join: reads the rows that a joining member missed, one page per request.
//!
//! A joiner in another region gets larger pages, which take several scans, because each page costs it a round trip.
//! Its first page is small, because updates wait until that has arrived.

use super::link::LinkState;
use super::timing::is_remote;
use super::{Chain, ReplicaInstance, StorePurpose};
use crate::io::message::{Body, ChainId, ChainMessage, JoinBase};
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::types::chain_update::{Forgotten, forget};
use crate::types::id::{Key, NodeId, Owner, PartitionRef};
use crate::types::row::RowRange;
use crate::types::version::Record;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum scans for one page. Most rows are skipped if the joiner has missed few writes.
const PAGE_SCANS_MAX: usize = 64;

/// The first page for a joiner in another region is `hint_window_bytes` divided by this.
const FIRST_PAGE_DIVISOR: u32 = 16;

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
        let from = after.as_ref().map(|key| key.bytes().clone());
        let page = Page { chain: link.chain, to, above, after, rows: Vec::new(), scans: 0 };
        self.scan_page(cx, partition, page, from);
    }

    fn scan_page(&mut self, cx: &mut Context<'_>, partition: PartitionRef, page: Page, after: Option<Bytes>) {
        let window = cx.shared.config.hint_window_bytes;
        let is_small = page.after.is_none() && is_remote(cx, page.to);
        let bytes_max = if is_small { window.div_ceil(FIRST_PAGE_DIVISOR) } else { window };
        let range = RowRange::data(partition.group, partition.id);
        let token = cx.store(Owner::Chain, StoreOp::Scan { range, after, bytes_max });
        let instance = ReplicaInstance { partition, instance: self.links[&partition].instance };
        self.in_flight.insert(token, (instance, StorePurpose::Fetch(Page { scans: page.scans + 1, ..page })));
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
            StoreOutcome::Failed { .. } => return self.mark_damaged(cx, partition),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        let link = &self.links[&partition];
        if link.chain != page.chain {
            // The joiner starts again in each epoch.
            return;
        }
        let above = page.above;
        let key = |bytes| Key::new(bytes).expect("a data row has a valid key");
        let is_missing = |record: &Record| record.summary().newest().hlc.as_ticks() > above;
        let rows = rows.into_iter().filter_map(|(row_key, value)| Some((key(row_key), value.into_record()?)));
        page.rows.extend(rows.filter(|(_, record)| is_missing(record)));
        if resume.is_some() && self.has_room(cx, &page) {
            return self.scan_page(cx, partition, page, resume);
        }
        let Page { to, after, rows, .. } = page;
        let mut forgotten: Forgotten = link.checkpoint.forgotten.clone();
        link.recorded_requests().for_each(|request_id| forget(&mut forgotten, request_id));
        // The client table is sent only with the first chunk.
        let clients = if after.is_none() { link.clients.all() } else { Vec::new() };
        let (settled, stored, evicted_clients) =
            (link.checkpoint.settled, link.stored, link.checkpoint.strangers.clone());
        let base = JoinBase { settled, stored, forgotten, strangers: evicted_clients, clients };
        let (chain, resume) = (link.chain, resume.map(key));
        cx.send(to, Body::Chain(ChainMessage::Rows { of: chain, after, rows, resume, base }));
    }

    /// Returns whether a page can take the rows of another scan.
    fn has_room(&self, cx: &Context<'_>, page: &Page) -> bool {
        let bytes = || page.rows.iter().map(|(key, record)| key.bytes().len() + record.encoded_bytes()).sum::<usize>();
        page.after.is_some()
            && is_remote(cx, page.to)
            && page.scans < PAGE_SCANS_MAX
            && bytes() + cx.shared.config.hint_window_bytes as usize <= self.join_page_bytes(cx, page.to)
    }
}
