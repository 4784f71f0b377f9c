//! Messages of quorum scans. The order of their variants and fields is transmitted.

use super::chain::ChainId;
use super::kind::kinds;
use crate::types::id::{Epoch, Key, RequestId};
use crate::types::time::Duration;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A message between the coordinator of a scan and a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScanMessage {
    /// Asks for rows.
    Request(RowsRequest),
    /// Answers a request.
    Reply(RequestId, RowsReply),
    /// A chain member has read the rows, but stopped serving before it could confirm them.
    Abandoned(RequestId),
}

kinds! {
    /// Kinds of [`ScanMessage`].
    ScanKind of ScanMessage
    160 Request "ScanRequest" Data,
    161 Reply "ScanReply" Data,
    162 Abandoned "ScanAbandoned" Data,
}

/// Asks a replica for its rows after a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsRequest {
    /// The request's id.
    pub id: RequestId,
    /// The partition, in the coordinator's epoch.
    pub of: ChainId,
    /// The time until the coordinator stops waiting.
    pub within: Duration,
    /// The rows.
    pub selection: Selection,
}

/// The rows that a request wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// The exclusive start.
    pub after: Option<Key>,
    /// The prefix of the keys.
    pub prefix: Bytes,
    /// The maximum number of keys.
    pub limit: u32,
    /// Whether the records include their values.
    pub has_values: bool,
}

/// A replica's reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowsReply {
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rows {
    /// Keys and encoded records in key order, including tombstones and expired values.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The key up to which `rows` is complete, or `None` if it is complete to the end of the partition.
    pub last: Option<Key>,
}

impl Selection {
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && self.after.as_ref().is_none_or(|after| key > &after.bytes()[..])
    }
}
