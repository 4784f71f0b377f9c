//! The client history of a run: each operation and its outcome.

use bytes::Bytes;
use quorate_core::types::id::NodeId;
use quorate_core::types::version::Version;
use quorate_traces::OpKind;
use serde::{Deserialize, Serialize};

/// The outcome of an operation as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// The write took effect, or the read returned a result.
    Ok,
    /// The operation did not take effect and never will.
    Failed,
    /// The operation may have taken effect, or may still do so.
    Unknown,
}

/// One client operation, including all its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OpRecord {
    /// The operation's number in the plan. The reads of the final phase continue the numbering.
    pub op: u32,
    /// The client that issued the operation.
    pub client: u32,
    /// The key, as an index into [`crate::Report::keys`].
    pub key: u32,
    /// The kind of operation.
    pub what: OpKind,
    /// The value written or read.
    pub value: Option<Bytes>,
    /// The time of the first attempt, in microseconds.
    pub invoke: u64,
    /// The time at which the client learned the outcome.
    pub ret: Option<u64>,
    /// The outcome.
    pub ending: Ending,
    /// The version that was read, or assigned to the write.
    pub version: Option<Version>,
    /// The coordinator of the last attempt.
    pub via: NodeId,
    /// The number of replicas that acknowledged the operation.
    pub acks: u8,
    /// The number of replicas for which a fallback replica acknowledged instead.
    pub hints: u8,
    /// The value that a compare-and-set expected; `None` if it expected the key to be absent.
    pub expected: Option<Bytes>,
    /// For a failed compare-and-set, the state it found: another value, or `Some(None)` for an absent key.
    pub found: Option<Option<Bytes>>,
}
