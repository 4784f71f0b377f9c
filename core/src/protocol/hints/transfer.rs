//! The state of one partition's transfer during hint replay: the scan position, the records still to send, and the
//! hints already delivered.

use super::{Note, Stands};
use crate::io::storage_op::{Kept, Lacking};
use crate::types::id::{Key, NodeId, StoreToken};
use crate::types::version::Record;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The phase of a partition transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Pass {
    /// Sends all records of one kind: regular data, or fallback records.
    Everything(Stands),
    /// Sends the records of the hinted keys.
    Notes,
}

/// A key queued for replay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Next {
    pub(super) note: Note,
    /// Other replicas in the target's region that also missed the write.
    pub(super) beside: Vec<NodeId>,
    /// The record, once it has been read.
    pub(super) record: Option<Record>,
}

/// The transfer of one partition to one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Leg {
    pub(super) of: Lacking,
    pub(super) pass: Pass,
    /// Whether the target is no longer a replica of the partition.
    pub(super) is_void: bool,
    /// The scan position. The scan is finished once `is_scan_done` is set.
    pub(super) after: Option<Bytes>,
    pub(super) is_read: bool,
    /// Bitmap of the Merkle leaves that already match on the target and are skipped. `None` while its hashes are
    /// awaited.
    pub(super) same: Option<[u64; 4]>,
    /// The storage operation that this transfer waits for. Completions with another token belong to an abandoned
    /// handoff to the same replica, and are ignored.
    pub(super) waits: Option<StoreToken>,
    pub(super) next: VecDeque<Next>,
    /// Keys that other replicas have missed since the transfer began. These are replayed to them directly instead of
    /// being forwarded.
    pub(super) apart: BTreeSet<(NodeId, Key)>,
    /// Hints that have been delivered and can be deleted.
    pub(super) settled: Vec<Note>,
    /// Whether new hints arrived during the transfer, so that another scan is needed.
    pub(super) once_more: bool,
    /// Whether a write was missed during the transfer that could not be hinted for lack of quota.
    pub(super) passed_over: bool,
    /// Whether the target may have missed more than the hinted keys, which anti-entropy will repair.
    pub(super) is_compared: bool,
    /// Progress in deleting fallback records: `None` before it starts, then the key to resume after, or `Some(None)`
    /// when done.
    pub(super) clears: Option<Option<Bytes>>,
}

impl Leg {
    pub(super) fn of(of: Lacking, kept: Kept, is_void: bool, is_compared: bool) -> Self {
        // A former fallback replica may have become a regular one, so its regular data is sent as well.
        let is_all = kept.everything && !is_void && !is_compared;
        let pass = if is_all { Pass::Everything(Stands::AmongData) } else { Pass::Notes };
        Self {
            of,
            pass,
            is_void,
            after: None,
            is_read: false,
            same: Some([0; 4]),
            waits: None,
            next: VecDeque::new(),
            apart: BTreeSet::new(),
            settled: Vec::new(),
            once_more: false,
            passed_over: false,
            is_compared,
            clears: None,
        }
    }

    pub(super) fn begin(&mut self, pass: Pass) {
        (self.pass, self.after, self.is_read) = (pass, None, false);
    }
}
