//! The peer messages of a scan.
//!
//! The message enums are released, so a request travels as an envelope in a chain `Order`, and a reply in a chain
//! `Answer`, in every keyspace mode. The slot of the request id tells them from real chain messages.

use super::chunk_bytes;
use crate::io::message::{Body, ChainAnswer, ChainId, ChainMessage};
use crate::io::scan::placeholder_key;
use crate::io::storage_op::StoreOp;
use crate::types::codec;
use crate::types::envelope::Envelope;
use crate::types::id::{Epoch, Key, RequestId};
use crate::types::row::{RowRange, key_before};
use crate::types::time::Duration;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The slot of every scan's request id. Chain requests use slot 0.
pub(super) const SLOT: u32 = u32::MAX;

/// A message of the scan protocol.
pub(crate) enum ScanMessage {
    Request(RowsRequest),
    Reply(RequestId, RowsReply),
}

/// Asks a replica for its rows after a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RowsRequest {
    pub(super) id: RequestId,
    /// The partition, in the coordinator's epoch.
    pub(super) of: ChainId,
    /// The time until the coordinator stops waiting.
    pub(super) within: Duration,
    pub(super) selection: Selection,
}

/// The rows that a request wants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Selection {
    pub(super) after: Option<Key>,
    pub(super) prefix: Bytes,
    pub(super) limit: u32,
    pub(super) has_values: bool,
}

/// A replica's reply. The order of the variants is transmitted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RowsReply {
    /// The rows, read in this partition epoch.
    Rows(Epoch, Rows),
    /// The replica cannot serve the partition in this epoch.
    Refused(Epoch),
    /// The replica does not know the request's epoch yet.
    Behind,
    /// The node is not a serving member of the chain.
    Elsewhere,
}

/// One replica's part of a page.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rows {
    /// Keys and encoded records in key order, including tombstones and expired values.
    pub(super) rows: Vec<(Bytes, Bytes)>,
    /// The key up to which `rows` is complete, or `None` if it is complete to the end of the partition.
    pub(super) last: Option<Key>,
}

impl ScanMessage {
    /// Returns whether a chain message carries a scan message.
    pub(crate) fn is_carried_by(message: &ChainMessage) -> bool {
        matches!(message, ChainMessage::Order { once: id, .. } | ChainMessage::Answer { request: id, .. } if id.slot == SLOT)
    }

    /// Unwraps a message. Returns `None` if it is malformed.
    pub(crate) fn open(message: ChainMessage) -> Option<Self> {
        match message {
            ChainMessage::Order { of, once: id, within, attempt, .. } => {
                Some(Self::Request(RowsRequest { id, of, within, selection: Envelope::Scan.open(&attempt)? }))
            }
            ChainMessage::Answer { request, answer: ChainAnswer::Found { value: Some(payload), .. } } => {
                Some(Self::Reply(request, postcard::from_bytes(&payload).ok()?))
            }
            ChainMessage::Answer { request, answer: ChainAnswer::Elsewhere } => {
                Some(Self::Reply(request, RowsReply::Elsewhere))
            }
            _ => None,
        }
    }
}

impl RowsRequest {
    pub(super) fn to_body(&self) -> Body {
        let Self { id, of, within, selection } = self;
        let (key, attempt) = (placeholder_key(), Envelope::Scan.seal(selection));
        Body::Chain(ChainMessage::Order { of: *of, once: *id, named: None, within: *within, key, attempt })
    }

    /// Returns the storage operation that reads the rows.
    pub(super) fn to_store_op(&self) -> StoreOp {
        let Selection { after, prefix, limit, .. } = &self.selection;
        let after = after.clone().map(Key::into_bytes).max(key_before(prefix));
        let range = RowRange::data(self.of.group, self.of.partition);
        StoreOp::Scan { range, after, bytes_max: chunk_bytes(*limit).max(1) as u32 }
    }
}

impl Selection {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && self.after.as_ref().is_none_or(|after| key > &after.bytes()[..])
    }
}

impl RowsReply {
    pub(super) fn to_answer(&self) -> ChainAnswer {
        ChainAnswer::Found { version: Envelope::Scan.marker(), value: Some(codec::encode(self)) }
    }

    pub(super) fn to_body(&self, request: RequestId) -> Body {
        Body::Chain(ChainMessage::Answer { request, answer: self.to_answer() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{CHAIN, REQUEST, TIMEOUT, VALUE, assert_golden, frame, key, record};

    #[test]
    fn messages_have_golden_bytes() {
        let id = RequestId { slot: SLOT, ..REQUEST };
        let selection = Selection { after: Some(key()), prefix: VALUE, limit: 200, has_values: true };
        let rows = Rows { rows: Vec::from([(key().into_bytes(), record().encode())]), last: Some(key()) };
        let bodies = [
            ("request", RowsRequest { id, of: CHAIN, within: TIMEOUT, selection }.to_body()),
            ("rows", RowsReply::Rows(CHAIN.epoch, rows).to_body(id)),
            ("refused", RowsReply::Refused(CHAIN.epoch).to_body(id)),
            ("behind", RowsReply::Behind.to_body(id)),
            ("elsewhere", RowsReply::Elsewhere.to_body(id)),
        ];
        assert_golden("scan", bodies.map(|(name, body)| (name, frame(body))));
    }
}
