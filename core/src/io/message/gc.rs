//! Messages of tombstone GC. The order of their variants and fields is transmitted.

use super::kind::kinds;
use crate::types::id::{Epoch, Key, PartitionRef, RequestId};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Keys and their encoded tombstones.
pub type Page = Vec<(Key, Bytes)>;

/// A message between the collector of a partition and another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GcMessage {
    /// Asks a node to take part in a round.
    Request(RequestId, Request),
    /// The request's effect is durable. A node that cannot comply does not answer.
    Done(RequestId),
}

kinds! {
    /// Kinds of [`GcMessage`].
    GcKind of GcMessage
    176 Request "GcRequest" Data,
    177 Done "GcDone" Data,
}

/// One step of a round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The partition.
    pub partition: PartitionRef,
    /// The epoch in which the step is valid.
    pub epoch: Epoch,
    /// The step.
    pub action: Action,
}

/// The work that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Merge these tombstones.
    Confirm(Page),
    /// Delete the rows that equal these tombstones.
    Purge(Page),
    /// Answer once no hint for the partition is left.
    Drain,
}
