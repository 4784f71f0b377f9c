//! The source of a range repair: sends what it can read of the start of a span.
//!
//! A page is either complete, or lies within rows that the source has lost too. It reads large values one by one, so a
//! damaged value counts as one lost key.

use crate::io::message::range_repair::{Page, PageRequest};
use crate::io::message::{Body, RangeRepairMessage};
use crate::io::storage_op::{SpanRows, StoreError, StoreOp, StoreOutcome};
use crate::protocol::chain::Chain;
use crate::state::context::Context;
use crate::types::id::{Key, NodeId, Owner, StoreToken};
use crate::types::limits::Limit;
use crate::types::row::{RowKind, RowValue};
use crate::types::span::{Span, successor};
use crate::types::version::Record;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Source {
    reads: BTreeMap<StoreToken, Read>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Read {
    to: NodeId,
    /// Its span is that of the page.
    request: PageRequest,
    is_complete: bool,
    /// The records that have their values. A chain begins with the committed updates that its rows may lack.
    records: BTreeMap<Bytes, Record>,
    /// The keys whose values have yet to be read, in descending order. The last one is being read.
    unread: Vec<Bytes>,
}

impl Source {
    pub(super) fn on_request(&mut self, cx: &mut Context<'_>, chain: &Chain, to: NodeId, mut request: PageRequest) {
        if !can_answer(cx, &request) || cx.shared.config.limits.is_reached(Limit::StreamScans, self.reads.len()) {
            return;
        }
        let (partition, span) = (request.span.range.partition_ref(), &request.span);
        let records = match (cx.shared.cluster.is_chain(partition.group), chain.progress(cx, partition)) {
            (false, _) => BTreeMap::new(),
            (true, Some((committed, _))) if committed >= request.settled => {
                chain.committed_records(partition, |key| span.contains(key))
            }
            (true, _) => return,
        };

        let (page, rows) = match cx.shared.losses.first_within(span) {
            Some(lost) if lost.from == span.from => (lost, SpanRows::Intact),
            lost => (span.before(lost.map(|lost| lost.from)), SpanRows::All),
        };
        let scan = StoreOp::ScanSpan { span: Box::new(page.clone()), rows, bytes_max: request.bytes_max };
        request.span = page;
        let read = Read { to, request, is_complete: rows == SpanRows::All, records, unread: Vec::new() };
        self.reads.insert(cx.store(Owner::RangeRepair, scan), read);
    }

    pub(super) fn awaits(&self, token: StoreToken) -> bool {
        self.reads.contains_key(&token)
    }

    pub(super) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let mut read = self.reads.remove(&token).expect("each storage operation completes exactly once");
        match (read.unread.pop(), outcome) {
            // Checked again: once a replica has applied a newer epoch, it sends no old value under an older one.
            _ if !can_answer(cx, &read.request) => return,
            (None, StoreOutcome::Scanned { rows, resume, .. }) => read.on_scanned(rows, resume),
            (Some(key), StoreOutcome::Found { value }) => {
                value.and_then(RowValue::into_record).into_iter().for_each(|record| read.add(key.clone(), record))
            }
            (Some(key), StoreOutcome::Failed { error: StoreError::Corrupt }) => read.end_at_damaged_value(key),
            // The request is repeated. By then, rows that were found corrupt have been reported as lost.
            (_, StoreOutcome::Failed { .. }) => return,
            (key, outcome) => unreachable!("the read of {key:?} cannot have the outcome {outcome:?}"),
        }

        match read.unread.last() {
            Some(key) => {
                let row = read.request.span.range.row(key.clone());
                self.reads.insert(cx.store(Owner::RangeRepair, StoreOp::Read { row }), read);
            }
            None => read.reply(cx),
        }
    }
}

impl Read {
    fn on_scanned(&mut self, rows: Vec<(Bytes, RowValue)>, resume: Option<Bytes>) {
        self.request.span = self.request.span.before(resume.map(|last| successor(&last)));
        for (key, record) in rows.into_iter().rev().filter_map(|(key, value)| Some((key, value.into_record()?))) {
            if record.has_empty_value() { self.unread.push(key) } else { self.add(key, record) }
        }
    }

    fn add(&mut self, key: Bytes, record: Record) {
        let record = Record::joined(self.records.remove(&key), record);
        self.records.insert(key, record);
    }

    /// Ends the page before a key, or makes that key an incomplete page of its own.
    fn end_at_damaged_value(&mut self, key: Bytes) {
        let is_first = key == self.request.span.from;
        self.is_complete &= !is_first;
        self.request.span = self.request.span.before(Some(if is_first { successor(&key) } else { key }));
        self.unread.clear();
    }

    fn reply(self, cx: &mut Context<'_>) {
        let Self { to, request: PageRequest { id, span, .. }, is_complete, records, .. } = self;
        let within = records.into_iter().filter(|(key, _)| span.contains(key));
        let rows = within.map(|(key, record)| (Key::new(key).expect("a data row has a valid key"), record.encode()));
        let page = Page { rows: rows.collect(), to: span.to.clone(), is_complete };
        cx.send(to, Body::RangeRepair(RangeRepairMessage::Reply(id, Box::new(page))));
    }
}

/// Returns whether this node has a replica in the request's epoch. The side that is behind catches up by itself.
fn can_answer(cx: &Context<'_>, PageRequest { span: Span { range, .. }, epoch, .. }: &PageRequest) -> bool {
    let (cluster, partition) = (&cx.shared.cluster, range.partition_ref());
    range.kind == RowKind::Data
        && cluster.has_partition(range.group, range.partition)
        && cluster.partition_epoch(range.group, range.partition) == *epoch
        && cluster.replicas(range.group, range.partition).replica_on(cx.shared.me).is_some()
        && cx.is_screened(partition)
        && cx.shared.clearing != Some(partition)
}
