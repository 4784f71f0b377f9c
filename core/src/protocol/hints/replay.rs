//! The sending pass of hint replay: scans one partition, reads its records and sends them.
//!
//! The hints are scanned in order, and the current record of each hinted key is read and sent, within the handoff's
//! window. A hint is deleted once the replica has its record durably. If a key is hinted again during replay, its hint
//! is kept and the partition is scanned again, because the record already sent may be older than the new write. A hint
//! whose record cannot be read is kept too, and tried again later.
//!
//! If the replica needs the whole partition, all records are sent first, except for Merkle leaves that already match,
//! and then the hints. If anti-entropy covers the two replicas, only the hints are replayed, and anti-entropy repairs
//! the rest.
//!
//! If the target is no longer a replica of the partition, its hints are deleted without reading their records. Records
//! that this node holds as a fallback replica are first hinted for the current replicas, because they may exist nowhere
//! else.

use super::handoff::InFlightRecord;
use super::region_fanout::decode_region_peers;
use super::transfer::{PartitionTransfer, QueuedRecord, TransferPhase};
use super::{Hints, KeyHint, RecordLocation, StorePurpose, is_local_replica};
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage};
use crate::io::storage_op::{HintTarget, StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::state::merkle::contains_leaf;
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId, Owner, PartitionRef, StoreToken};
use crate::types::limits::{Limit, Limits};
use crate::types::row::RowValue;
use crate::types::version::Record;
use alloc::vec::Vec;
use bytes::Bytes;

impl Hints {
    /// Reads and sends the records of the transfer whose turn it is. Returns true once its pass has been sent, and false
    /// if it has to wait for storage or for the window.
    pub(super) fn send_records(&mut self, cx: &mut Context<'_>, target: HintTarget) -> bool {
        let HintTarget { replica, group, partition } = target;
        loop {
            let handoff = self.handoffs.get_mut(&replica).expect("the reader belongs to a handoff");
            let transfer = handoff.transfer_mut(target).expect("the reader is a transfer");
            if transfer.is_waiting() {
                return false;
            }
            match transfer.queue.pop_front() {
                Some(QueuedRecord { hint, .. }) if transfer.is_obsolete => {
                    transfer.delivered.push(hint.clone());
                    self.retarget_hint(cx, target, &hint);
                }
                Some(next @ QueuedRecord { record: None, .. }) => {
                    let token = cx.store(Owner::Hints, StoreOp::Read { row: next.hint.record_row(target) });
                    transfer.pending_store = Some(token);
                    self.in_flight.insert(token, StorePurpose::Read { replica, next });
                }
                Some(QueuedRecord { hint, record: Some(record), .. }) if !may_send(cx, target, &hint, &record) => {
                    transfer.delivered.extend((transfer.phase == TransferPhase::HintedKeys).then_some(hint));
                }
                Some(QueuedRecord { hint, mut region_peers, record: Some(record) }) => {
                    let bytes = hint.key.bytes().len() + record.encoded_bytes();
                    region_peers.retain(|&replica| !transfer.missed_since.contains(&(replica, hint.key.clone())));
                    let bytes_max = cx.shared.health.transfer_bytes_max(replica);
                    if !handoff.fits_window(cx.link(replica), (bytes, bytes_max), &cx.shared.config.limits) {
                        let transfer = handoff.transfer_mut(target).expect("the transfer was looked up above");
                        transfer.queue.push_front(QueuedRecord { hint, region_peers, record: Some(record) });
                        return false;
                    }
                    self.replay_counter += 1;
                    let (number, key) = (self.replay_counter, hint.key.clone());
                    let epoch = cx.shared.cluster.partition_epoch(group, partition);
                    let route = self.relayed.route(cx, &self.backlogs, (target, number), &hint, region_peers);
                    handoff.on_sent(cx.instant(), (target, number), hint, bytes);
                    cx.send(replica, Body::Hint(HintMessage::Bring { number, epoch, key, record, route }));
                }
                None if !transfer.is_scan_done => {
                    let token = cx.store(Owner::Hints, next_scan(transfer, &cx.shared.config.limits));
                    transfer.pending_store = Some(token);
                    self.in_flight.insert(token, StorePurpose::Scan { replica });
                }
                None => {
                    handoff.reader = None;
                    return true;
                }
            }
        }
    }

    /// Re-hints a fallback record for the current replicas, after its original target has stopped replicating the
    /// partition.
    fn retarget_hint(&mut self, cx: &mut Context<'_>, target: HintTarget, hint: &KeyHint) {
        if hint.location == RecordLocation::HintRows {
            sometimes!(cx, "handoff: fallback record is retargeted to the current replicas");
            let replicas = cx.shared.cluster.replicas(target.group, target.partition);
            let nodes: Vec<NodeId> = replicas.replicas().map(|replica| replica.node).collect();
            self.record_hints(cx, PartitionRef::new(target.group, target.partition), &nodes, hint);
        }
    }

    pub(super) fn on_backlog_scanned(
        &mut self,
        cx: &mut Context<'_>,
        replica: NodeId,
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let Some(transfer) = self.resume_transfer(cx, replica, token) else { return };
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            StoreOutcome::Failed { .. } => {
                sometimes!(cx, "handoff: scan of the backlog fails");
                // Remember the failed partition, so that the next attempt starts with the others.
                let target = transfer.target;
                self.stalled_at.insert(replica, target);
                drop(self.handoffs.remove(&replica));
                return;
            }
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        transfer.is_scan_done = resume.is_none();
        transfer.after = resume;
        let matching_leaves = transfer.matching_leaves.unwrap_or_default();
        for (name, value) in rows {
            match (transfer.phase, value) {
                (TransferPhase::AllRecords(RecordLocation::DataRows), _)
                    if contains_leaf(&matching_leaves, cx.shared.merkle.leaf(&name)) => {}
                (TransferPhase::AllRecords(location), RowValue::Record(record)) => {
                    let key = Key::new(name).expect("the key of a record row is a valid key");
                    transfer.queue.push_back(QueuedRecord {
                        hint: KeyHint { location, key },
                        region_peers: Vec::new(),
                        record: Some(record),
                    });
                }
                (_, value) => match KeyHint::from_row(replica, &name) {
                    Some(hint) => {
                        let region_peers = if let RowValue::Bytes(encoded_peers) = value {
                            decode_region_peers(&encoded_peers)
                        } else {
                            Vec::new()
                        };
                        transfer.queue.push_back(QueuedRecord { hint, region_peers, record: None });
                    }
                    // The scan has reached the hints of the next replica.
                    None => {
                        transfer.is_scan_done = true;
                        break;
                    }
                },
            }
        }
        self.advance_handoff(cx, replica);
    }

    pub(super) fn on_record_read(
        &mut self,
        cx: &mut Context<'_>,
        (replica, next): (NodeId, QueuedRecord),
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let Some(transfer) = self.resume_transfer(cx, replica, token) else { return };
        match outcome {
            StoreOutcome::Found { value: Some(RowValue::Record(record)) } => {
                transfer.queue.push_front(QueuedRecord { record: Some(record), ..next });
            }
            // The local record is gone, so there is nothing to replay.
            StoreOutcome::Found { value: None } => {
                sometimes!(cx, "handoff: hinted record is missing");
                transfer.delivered.push(next.hint);
            }
            // The record may be the only copy. Its hint stays, and the pass continues with the other keys.
            StoreOutcome::Failed { .. } | StoreOutcome::Found { value: Some(RowValue::Bytes(_)) } => {
                sometimes!(cx, "handoff: hinted record cannot be read");
                transfer.needs_rescan = true;
                let target = transfer.target;
                self.stalled_at.insert(replica, target);
            }
            StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => {
                unreachable!("a read returns one row or fails")
            }
        }
        self.advance_handoff(cx, replica);
    }

    /// Handles a replica's acknowledgement that a replayed record is durable.
    pub(super) fn on_replay_ack(&mut self, cx: &mut Context<'_>, replica: NodeId, number: u64) {
        self.on_forwarded_ack(cx, replica, number);
        let Some(handoff) = self.handoffs.get_mut(&replica) else { return };
        let Some(InFlightRecord { target, hint, is_stale, .. }) =
            handoff.on_ack(cx.link(replica), cx.instant(), number)
        else {
            return;
        };
        cx.notice(HintNotice::Taken { replica });
        sometimes!(cx, is_stale, "handoff: key is hinted again during replay");
        let transfer = handoff.transfer_mut(target).expect("a record in flight belongs to a transfer");
        if !is_stale && transfer.phase == TransferPhase::HintedKeys {
            transfer.delivered.push(hint);
        }
        if cx.shared.config.limits.is_reached(Limit::HintDeletes, transfer.delivered.len()) {
            let delivered = transfer.take_delivered();
            self.delete_hints(cx, target, delivered);
        }
        self.advance_handoff(cx, replica);
    }
}

/// Returns the scan of the partition's next hints, or of its next records in a full transfer.
fn next_scan(transfer: &PartitionTransfer, limits: &Limits) -> StoreOp {
    let (range, after, limit) = match transfer.phase {
        TransferPhase::AllRecords(location) => {
            (location.range(transfer.target), transfer.after.clone(), Limit::ReplayScanBytes)
        }
        TransferPhase::HintedKeys => {
            // Hint rows are keyed by target node id first, so start after the bare id.
            let first = || Bytes::copy_from_slice(&transfer.target.replica.0.to_be_bytes());
            (transfer.target.hint_range(), Some(transfer.after.clone().unwrap_or_else(first)), Limit::HintScanBytes)
        }
    };
    StoreOp::Scan { range, after, bytes_max: limits.chunk_bytes(limit, transfer.after.is_some()) }
}

/// Returns whether tombstone GC lets this node send a record. Only a complete replica is sure to have received the
/// tombstone of a value at or below the floor. GC waits for the records of a fallback.
fn may_send(cx: &Context<'_>, target: HintTarget, hint: &KeyHint, record: &Record) -> bool {
    let replicas = cx.shared.cluster.replicas(target.group, target.partition);
    let is_complete = || is_local_replica(cx, target) && !replicas.needs_rebuild(cx.shared.me);
    !record.has_value_up_to(replicas.floor()) || hint.location == RecordLocation::HintRows || is_complete()
}
