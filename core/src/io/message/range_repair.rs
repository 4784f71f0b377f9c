//! Messages of range repair. They need cluster version 4. The order of their variants and fields is transmitted.

use super::kind::kinds;
use crate::types::id::{Epoch, Key, RequestId};
use crate::types::span::Span;
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A message between a replica that has lost rows and one of its sources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeRepairMessage {
    /// Asks for the first page of a span.
    Request(Box<PageRequest>),
    /// The reply. A source that cannot answer stays silent.
    Reply(RequestId, Box<Page>),
}

kinds! {
    /// Kinds of [`RangeRepairMessage`].
    RangeRepairKind of RangeRepairMessage
    200 Request "RangeRepairRequest" Data,
    201 Reply "RangeRepairReply" Data,
}

/// Asks for the records of lost keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// Identifies the request.
    pub id: RequestId,
    /// The data rows.
    pub span: Span,
    /// The partition epoch under which they must be read.
    pub epoch: Epoch,
    /// In a chain, the page must include the updates up to this sequence number.
    pub settled: u64,
    /// The size of the page.
    pub bytes_max: u32,
}

/// What a source can read of the start of a span.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The keys, each with its encoded record.
    pub rows: Vec<(Key, Bytes)>,
    /// As [`Span::to`].
    pub to: Option<Bytes>,
    /// False if the source has lost rows there too. It then sends those that are intact.
    pub is_complete: bool,
}
