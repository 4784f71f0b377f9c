//! The state of one partition's transfer during hint replay: the scan position, the records still to send, and the
//! hints already delivered.

use super::{KeyHint, RecordLocation};
use crate::io::storage_op::{HintBacklog, HintTarget};
use crate::types::id::{Key, NodeId, StoreToken};
use crate::types::time::Instant;
use crate::types::version::Record;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The phase of a partition transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum TransferPhase {
    /// Sends all records of one kind: regular data, or fallback records.
    AllRecords(RecordLocation),
    /// Sends the records of the hinted keys.
    HintedKeys,
}

/// A key queued for replay.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct QueuedRecord {
    pub(super) hint: KeyHint,
    /// Other replicas in the target's region that also missed the write.
    pub(super) region_peers: Vec<NodeId>,
    /// The record, once it has been read.
    pub(super) record: Option<Record>,
}

/// The transfer of one partition to one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PartitionTransfer {
    pub(super) target: HintTarget,
    pub(super) phase: TransferPhase,
    /// Whether the target is no longer a replica of the partition.
    pub(super) is_obsolete: bool,
    /// The scan position. The scan is finished once `is_scan_done` is set.
    pub(super) after: Option<Bytes>,
    pub(super) is_scan_done: bool,
    /// Bitmap of the Merkle leaves that already match on the target and are skipped. `None` while its hashes are
    /// awaited.
    pub(super) matching_leaves: Option<[u64; 4]>,
    /// When the target's hashes were requested, and then when they arrived.
    pub(super) compared_at: Option<Instant>,
    /// The storage operation that this transfer waits for. Completions with another token belong to an abandoned
    /// handoff to the same replica, and are ignored.
    pub(super) pending_store: Option<StoreToken>,
    pub(super) queue: VecDeque<QueuedRecord>,
    /// The number of records in flight.
    pub(super) unacknowledged: usize,
    /// The keys that each replica has missed since the transfer began. The record that this transfer reads may be older, so
    /// it neither deletes the target's hint for them nor forwards them to another replica.
    pub(super) missed_since: BTreeSet<(NodeId, Key)>,
    /// Hints that have been delivered.
    pub(super) delivered: Vec<KeyHint>,
    /// Whether new hints arrived during the transfer or a record could not be read, so that another scan is needed.
    pub(super) needs_rescan: bool,
    /// Whether a write was missed during the transfer that could not be hinted for lack of quota.
    pub(super) has_dropped_hints: bool,
    /// Whether the target may have missed more than the hinted keys, which anti-entropy will repair.
    pub(super) uses_anti_entropy: bool,
    /// Progress in deleting fallback records: `None` before it starts, then the key to resume after, or `Some(None)`
    /// when done.
    pub(super) cleanup_cursor: Option<Option<Bytes>>,
}

impl PartitionTransfer {
    pub(super) fn new(target: HintTarget, backlog: HintBacklog, is_obsolete: bool, uses_anti_entropy: bool) -> Self {
        // A former fallback replica may have become a regular one, so its regular data is sent as well.
        let is_full_transfer = backlog.everything && !is_obsolete && !uses_anti_entropy;
        let phase = if is_full_transfer {
            TransferPhase::AllRecords(RecordLocation::DataRows)
        } else {
            TransferPhase::HintedKeys
        };
        Self {
            target,
            phase,
            is_obsolete,
            after: None,
            is_scan_done: false,
            matching_leaves: Some([0; 4]),
            compared_at: None,
            pending_store: None,
            queue: VecDeque::new(),
            unacknowledged: 0,
            missed_since: BTreeSet::new(),
            delivered: Vec::new(),
            needs_rescan: false,
            has_dropped_hints: false,
            uses_anti_entropy,
            cleanup_cursor: None,
        }
    }

    /// Returns whether the transfer waits for storage or for the target's leaf hashes.
    pub(super) fn is_waiting(&self) -> bool {
        self.pending_store.is_some() || self.matching_leaves.is_none()
    }

    /// Takes the delivered hints that can be deleted. The others wait for the next pass, which starts with a barrier.
    pub(super) fn take_delivered(&mut self) -> Vec<KeyHint> {
        let mut delivered = core::mem::take(&mut self.delivered);
        delivered.retain(|hint| !self.missed_since.contains(&(self.target.replica, hint.key.clone())));
        delivered
    }

    pub(super) fn start_phase(&mut self, phase: TransferPhase) {
        (self.phase, self.after, self.is_scan_done, self.compared_at) = (phase, None, false, None);
    }
}
