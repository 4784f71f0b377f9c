//! Hint replay, sender side: sends one replica the writes it missed, partition by partition.
//!
//! For each partition the hints are scanned in order, and the current record of each hinted key is read and sent,
//! within the window that the replica has granted. A hint is deleted once the replica has its record durably. If a key
//! is hinted again during replay, its hint is kept and the partition is scanned again, because the record already sent
//! may be older than the new write. A hint whose record cannot be read is kept too, and tried again later.
//!
//! If the replica needs the whole partition, all records are sent first, except for Merkle leaves that already match,
//! and then the hints. If anti-entropy covers the two replicas, only the hints are replayed, and anti-entropy repairs
//! the rest.
//!
//! If the target is no longer a replica of the partition, its hints are deleted without reading their records. Records
//! that this node holds as a fallback replica are first hinted for the current replicas, because they may exist nowhere
//! else.

use super::region_fanout::decode_region_peers;
use super::transfer::{PartitionTransfer, QueuedRecord, TransferPhase};
use super::{Comparison, HINT_OVERHEAD_BYTES, Hints, KeyHint, RecordLocation, StorePurpose};
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage};
use crate::io::storage_op::{Fact, HintTarget, SCAN_BYTES_MAX, Step, StoreError, StoreOp, StoreOutcome};
use crate::state::context::{Context, is_durable};
use crate::state::merkle::contains_leaf;
use crate::types::coverage::sometimes;
use crate::types::id::PartitionRef;
use crate::types::id::{Key, NodeId, Owner, StoreToken};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{RowRange, RowValue};
use crate::types::time::{Duration, Instant};
use crate::types::version::Record;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of unacknowledged records. For small records, the receiver's cost depends more on their number than
/// on their size.
const MAX_IN_FLIGHT_RECORDS: usize = 128;
/// Bytes of hints read per scan.
const HINT_SCAN_BYTES: u32 = 64 << 10;
/// Number of delivered hints deleted per batch. A batch is split if it would exceed the maximum log record size.
const HINT_DELETE_BATCH: usize = 64;

/// The state of hint replay to one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Handoff {
    /// Maximum bytes in flight, as granted by the replica. 0 until the grant arrives.
    window: u32,
    /// The time of the last progress.
    pub(super) last_progress: Instant,
    in_flight: BTreeMap<u64, InFlightRecord>,
    pub(super) transfer: Option<PartitionTransfer>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct InFlightRecord {
    hint: KeyHint,
    bytes: usize,
    /// Whether the key was hinted again after this record was read.
    is_stale: bool,
}

impl Handoff {
    fn new(last_progress: Instant) -> Self {
        Self { window: 0, last_progress, in_flight: BTreeMap::new(), transfer: None }
    }

    pub(super) fn is_stuck(&self, now: Instant, timeout: Duration) -> bool {
        now > self.last_progress + timeout
    }

    /// Returns the partition being replayed.
    pub(super) fn current_target(&self) -> Option<HintTarget> {
        self.transfer.as_ref().map(|transfer| transfer.target)
    }

    /// Handles a new hint, which must outlive any replay of an older record. Returns true if its partition is being
    /// replayed.
    pub(super) fn on_hint(&mut self, target: HintTarget, hint: &KeyHint) -> bool {
        let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.target == target) else { return false };
        transfer.needs_rescan = true;
        transfer.missed_since.insert((target.home, hint.key.clone()));
        self.in_flight.values_mut().filter(|sent| sent.hint == *hint).for_each(|sent| sent.is_stale = true);
        if transfer.phase == TransferPhase::HintedKeys {
            transfer.queue.iter_mut().filter(|next| next.hint == *hint).for_each(|next| next.record = None);
        }
        true
    }

    /// Records that the replica missed a write for which no hint could be stored.
    pub(super) fn on_hint_dropped(&mut self, target: HintTarget) {
        if let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.target == target) {
            transfer.has_dropped_hints = true;
            transfer.needs_rescan = true;
        }
    }

    /// Records that another replica missed a write to `key`, so that the record read earlier is not forwarded to it.
    pub(super) fn exclude_from_fanout(&mut self, target: HintTarget, key: &Key) {
        if let Some(transfer) = &mut self.transfer
            && transfer.target != target
            && transfer.target == (HintTarget { home: transfer.target.home, ..target })
        {
            transfer.missed_since.insert((target.home, key.clone()));
        }
    }

    /// Returns whether this replay may be forwarded to other replicas in the target's region.
    pub(super) fn can_fan_out(&self) -> bool {
        self.window > 0 && self.transfer.as_ref().is_none_or(|transfer| transfer.phase == TransferPhase::HintedKeys)
    }

    fn fits_window(&self, bytes: usize) -> bool {
        let bytes_in_flight: usize = self.in_flight.values().map(|sent| sent.bytes).sum();
        self.in_flight.is_empty()
            || self.in_flight.len() < MAX_IN_FLIGHT_RECORDS && bytes_in_flight + bytes <= self.window as usize
    }
}

impl Hints {
    /// Starts a handoff, and sends the replica an offer if it is reachable. Hints for partitions that it no longer
    /// replicates are deleted without waiting for a grant.
    pub(super) fn start_handoff(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        self.handoffs.insert(replica, Handoff::new(cx.instant()));
        if cx.shared.cluster.is_member(replica) && cx.shared.reachability.is_reachable(replica) {
            cx.send(replica, Body::Hint(HintMessage::Offer));
        }
        self.advance_handoff(cx, replica);
    }

    pub(super) fn on_grant(&mut self, cx: &mut Context<'_>, replica: NodeId, bytes: u32) {
        let is_served_by_fanout = self.is_covered_by_fanout(cx, replica);
        let Some(handoff) = self.handoffs.get_mut(&replica).filter(|handoff| handoff.window == 0) else { return };
        if is_served_by_fanout {
            self.handoffs.remove(&replica);
            return cx.send(replica, Body::Hint(HintMessage::Done));
        }
        (handoff.window, handoff.last_progress) = (bytes.max(1), cx.instant());
        self.advance_handoff(cx, replica);
    }

    /// Handles the completion of the barrier write: all earlier hints for the partition are now durable, so the scan
    /// can start.
    pub(super) fn on_barrier_stored(
        &mut self,
        cx: &mut Context<'_>,
        replica: NodeId,
        token: StoreToken,
        outcome: &StoreOutcome,
    ) {
        if self.resume_transfer(replica, token).is_none() {
            return;
        }
        if is_durable(outcome) {
            self.request_leaf_hashes(cx, replica);
            return self.advance_handoff(cx, replica);
        }
        // The disk is failing. Drop the handoff; the next periodic check restarts it.
        self.handoffs.remove(&replica);
    }

    /// Starts the next partition for which the replica has a backlog.
    fn start_next_partition(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        // Resume after the partition that failed last time, so that it does not block the others.
        let is_after_failed =
            |target: &HintTarget| self.stalled_at.get(&replica).is_some_and(|refused| target > refused);
        let open = || self.backlogs_for(replica).filter(|(target, _)| !self.waits_for_comparison(target));
        let next = open().find(|(target, _)| is_after_failed(target));
        let next = next.or_else(|| self.preferred_rebuild_partition(cx, replica)).or_else(|| open().next());
        let Some((&target, &backlog)) = next else { return self.end_handoff(cx, replica) };
        let is_obsolete = cx.shared.cluster.replicas(target.group, target.partition).replica_on(replica).is_none();
        if !is_obsolete && self.handoffs[&replica].window == 0 {
            return;
        }
        let uses_anti_entropy = !is_obsolete && self.defer_to_anti_entropy(cx, target, backlog);
        let handoff = self.handoffs.get_mut(&replica).expect("the handoff and its transfer were looked up above");
        handoff.transfer = Some(PartitionTransfer::new(target, backlog, is_obsolete, uses_anti_entropy));
        // A scan sees only durable rows, and the latest hints may not be durable yet. Storage is ordered, so rewriting
        // the backlog row acts as a barrier for all earlier hints.
        let barrier = Step::Fact(Box::new(Fact::Hints { of: target, kept: backlog }));
        let token = self.apply(cx, NonEmpty::one(barrier), StorePurpose::Begin { replica });
        self.suspend_transfer(replica, token);
    }

    /// Advances the handoff until it has to wait for storage or for the replica.
    pub(super) fn advance_handoff(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        loop {
            let Some(handoff) = self.handoffs.get_mut(&replica) else { return };
            let Some(transfer) = &mut handoff.transfer else { return self.start_next_partition(cx, replica) };
            if transfer.pending_store.is_some() || transfer.matching_leaves.is_none() {
                return;
            }
            match transfer.queue.pop_front() {
                Some(QueuedRecord { hint, .. }) if transfer.is_obsolete => {
                    let target = transfer.target;
                    transfer.delivered.push(hint.clone());
                    self.retarget_hint(cx, target, &hint);
                }
                Some(next @ QueuedRecord { record: None, .. }) => {
                    let row = next.hint.record_row(transfer.target);
                    let token = cx.store(Owner::Hints, StoreOp::Read { row });
                    transfer.pending_store = Some(token);
                    self.in_flight.insert(token, StorePurpose::Read { replica, next });
                    return;
                }
                Some(QueuedRecord { hint, record: Some(record), .. })
                    if !may_send(cx, transfer.target, &hint, &record) =>
                {
                    transfer.delivered.extend((transfer.phase == TransferPhase::HintedKeys).then_some(hint));
                }
                Some(QueuedRecord { hint, mut region_peers, record: Some(record) }) => {
                    let bytes = hint.key.bytes().len() + record.encoded_bytes();
                    let target @ HintTarget { group, partition, .. } = transfer.target;
                    region_peers.retain(|&replica| !transfer.missed_since.contains(&(replica, hint.key.clone())));
                    if !handoff.fits_window(bytes) {
                        let transfer =
                            handoff.transfer.as_mut().expect("the handoff and its transfer were looked up above");
                        return transfer.queue.push_front(QueuedRecord { hint, region_peers, record: Some(record) });
                    }
                    self.replay_counter += 1;
                    let (number, key) = (self.replay_counter, hint.key.clone());
                    let epoch = cx.shared.cluster.partition_epoch(group, partition);
                    let route = self.relayed.route(cx, &self.backlogs, (target, number), &hint, region_peers);
                    handoff.in_flight.insert(number, InFlightRecord { hint, bytes, is_stale: false });
                    cx.send(replica, Body::Hint(HintMessage::Bring { number, epoch, key, record, route }));
                }
                None if !transfer.is_scan_done => return self.scan_next(cx, replica),
                None if !handoff.in_flight.is_empty() => return,
                None => self.finish_pass(cx, replica),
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

    /// Scans the partition's next hints, or its next records in a full transfer.
    fn scan_next(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        let transfer = self
            .handoffs
            .get_mut(&replica)
            .and_then(|handoff| handoff.transfer.as_mut())
            .expect("the caller checked that the handoff has a transfer");
        let (range, after, bytes_max) = match transfer.phase {
            TransferPhase::AllRecords(location) => {
                (location.range(transfer.target), transfer.after.clone(), SCAN_BYTES_MAX)
            }
            TransferPhase::HintedKeys => {
                // Hint rows are keyed by target node id first, so start after the bare id.
                let first = || Bytes::copy_from_slice(&replica.0.to_be_bytes());
                (transfer.target.hint_range(), Some(transfer.after.clone().unwrap_or_else(first)), HINT_SCAN_BYTES)
            }
        };
        let token = cx.store(Owner::Hints, StoreOp::Scan { range, after, bytes_max });
        transfer.pending_store = Some(token);
        self.in_flight.insert(token, StorePurpose::Scan { replica });
    }

    pub(super) fn on_backlog_scanned(
        &mut self,
        cx: &mut Context<'_>,
        replica: NodeId,
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let Some(transfer) = self.resume_transfer(replica, token) else { return };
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

    /// Returns the current transfer if it is waiting for `token`, and clears the wait.
    fn resume_transfer(&mut self, replica: NodeId, token: StoreToken) -> Option<&mut PartitionTransfer> {
        let transfer = self.handoffs.get_mut(&replica)?.transfer.as_mut()?;
        transfer.pending_store.take_if(|pending| *pending == token).map(|_| transfer)
    }

    /// Suspends the current transfer until the storage operation `token` completes.
    fn suspend_transfer(&mut self, replica: NodeId, token: StoreToken) {
        let transfer = self.handoffs.get_mut(&replica).and_then(|handoff| handoff.transfer.as_mut());
        transfer.expect("the caller checked that the handoff has a transfer").pending_store = Some(token);
    }

    pub(super) fn on_record_read(
        &mut self,
        cx: &mut Context<'_>,
        (replica, next): (NodeId, QueuedRecord),
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let Some(transfer) = self.resume_transfer(replica, token) else { return };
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
        let Some(InFlightRecord { hint, is_stale, .. }) = handoff.in_flight.remove(&number) else { return };
        handoff.last_progress = cx.instant();
        cx.notice(HintNotice::Taken { replica });
        sometimes!(cx, is_stale, "handoff: key is hinted again during replay");
        let transfer = handoff.transfer.as_mut().expect("a record in flight belongs to a transfer");
        if !is_stale && transfer.phase == TransferPhase::HintedKeys {
            transfer.delivered.push(hint);
        }
        if transfer.delivered.len() >= HINT_DELETE_BATCH {
            let target = transfer.target;
            let delivered = transfer.take_delivered();
            self.delete_hints(cx, target, delivered);
        }
        self.advance_handoff(cx, replica);
    }

    /// Ends the current pass, once the replica has acknowledged everything in it, and starts the next one if needed.
    fn finish_pass(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        let handoff = self.handoffs.get_mut(&replica).expect("the caller checked that the handoff has a transfer");
        let mut transfer = handoff.transfer.take().expect("the caller checked that the handoff has a transfer");
        let target = transfer.target;
        self.delete_hints(cx, target, transfer.take_delivered());
        match transfer.phase {
            TransferPhase::AllRecords(RecordLocation::DataRows) => {
                transfer.start_phase(TransferPhase::AllRecords(RecordLocation::HintRows))
            }
            TransferPhase::AllRecords(RecordLocation::HintRows) if transfer.has_dropped_hints => {
                sometimes!(cx, "handoff: full transfer must be repeated");
                return;
            }
            TransferPhase::AllRecords(RecordLocation::HintRows) => {
                sometimes!(cx, "handoff: full transfer of a partition completes");
                // The hints from before and during the full transfer still have to be replayed.
                let backlog = self.backlogs.get_mut(&target).expect("a partition in transfer has a backlog");
                backlog.everything = false;
                let update = Step::Fact(Box::new(Fact::Hints { of: target, kept: *backlog }));
                self.apply(cx, NonEmpty::one(update), StorePurpose::Delete(target));
                transfer.start_phase(TransferPhase::HintedKeys);
            }
            // Another pass would probably fail again, so leave it to the next periodic check.
            TransferPhase::HintedKeys if transfer.needs_rescan && self.stalled_at.get(&replica) == Some(&target) => {
                if self.handoffs.remove(&replica).is_some_and(|handoff| handoff.window > 0) {
                    cx.send(replica, Body::Hint(HintMessage::Done));
                }
                return;
            }
            TransferPhase::HintedKeys if transfer.needs_rescan => {
                sometimes!(cx, "handoff: partition is scanned again for new hints");
                return;
            }
            TransferPhase::HintedKeys if transfer.uses_anti_entropy => {
                // If a replica has started rebuilding meanwhile, anti-entropy does not cover it, and a full transfer is
                // needed.
                if cx
                    .shared
                    .cluster
                    .replicas(target.group, target.partition)
                    .is_anti_entropy_pair(cx.shared.me, replica)
                {
                    sometimes!(cx, "handoff: remaining differences are left to anti-entropy");
                    self.comparisons.insert(target, Comparison::Awaited(cx.instant()));
                    self.to_compare.insert(replica);
                }
                return;
            }
            TransferPhase::HintedKeys
                if self.can_delete_fallback_records(cx, target) && transfer.cleanup_cursor != Some(None) =>
            {
                let after = transfer.cleanup_cursor.take().flatten();
                let range = RecordLocation::HintRows.range(target);
                let step = Step::DeleteRange { range, after, bytes_max: SCAN_BYTES_MAX };
                transfer.pending_store = Some(self.apply(cx, NonEmpty::one(step), StorePurpose::Clear { replica }));
            }
            TransferPhase::HintedKeys => {
                self.remove_partition_backlog(cx, target);
                if transfer.is_obsolete {
                    self.rebuilds.remove(&target);
                }
                return self.complete_rebuild(cx, target);
            }
        }
        self.handoffs.get_mut(&replica).expect("the handoff and its transfer were looked up above").transfer =
            Some(transfer);
    }

    /// Returns whether this node's fallback records for the partition can be deleted once this target has them.
    fn can_delete_fallback_records(&self, cx: &Context<'_>, target: HintTarget) -> bool {
        !is_local_replica(cx, target) && self.other_backlog_target(target).is_none()
    }

    /// Returns another replica that has a backlog for the same partition.
    fn other_backlog_target(&self, target: HintTarget) -> Option<HintTarget> {
        self.backlogs
            .keys()
            .copied()
            .find(|other| *other != target && *other == HintTarget { home: other.home, ..target })
    }

    /// Handles the deletion of one range of fallback records.
    pub(super) fn on_fallback_records_deleted(
        &mut self,
        cx: &mut Context<'_>,
        replica: NodeId,
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let Some(transfer) = self.resume_transfer(replica, token) else { return };
        let target = transfer.target;
        let (resume, must_retry) = match outcome {
            StoreOutcome::Applied { done, .. } => (done.first.into_resume_key(), false),
            StoreOutcome::Failed { error: StoreError::Full | StoreError::Io } => (None, true),
            // Unreadable rows cannot be deleted.
            StoreOutcome::Failed { error: StoreError::Corrupt } => (None, false),
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => unreachable!("a write returns no rows"),
        };
        transfer.cleanup_cursor = Some(resume);
        if must_retry {
            self.retry_delete_later(cx, target);
        }
        self.advance_handoff(cx, replica);
    }

    /// Deletes delivered hints and releases their quota.
    fn delete_hints(&mut self, cx: &mut Context<'_>, target: HintTarget, delivered: Vec<KeyHint>) {
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for hint in delivered {
            let hint_bytes = HINT_OVERHEAD_BYTES + hint.key.bytes().len();
            self.quota.release(target, hint_bytes);
            if bytes + hint_bytes > cx.shared.config.record_bytes_max as usize {
                bytes = 0;
                if let Some(steps) = NonEmpty::of(core::mem::take(&mut steps)) {
                    self.apply(cx, steps, StorePurpose::Delete(target));
                }
            }
            bytes += hint_bytes;
            steps.push(Step::Delete { row: hint.row(target) });
        }
        if let Some(steps) = NonEmpty::of(steps) {
            self.apply(cx, steps, StorePurpose::Delete(target));
        }
    }

    pub(super) fn apply(&mut self, cx: &mut Context<'_>, steps: NonEmpty<Step>, purpose: StorePurpose) -> StoreToken {
        let token = cx.store(Owner::Hints, StoreOp::Apply { steps });
        self.in_flight.insert(token, purpose);
        token
    }

    /// Removes a replica's backlog for one partition.
    pub(super) fn remove_partition_backlog(&mut self, cx: &mut Context<'_>, target: HintTarget) {
        self.backlogs.remove(&target);
        self.comparisons.remove(&target);
        let successor = if is_local_replica(cx, target) { None } else { self.other_backlog_target(target) };
        let mut more = Vec::new();
        self.quota.release_partition(target, successor, !self.has_backlog_for(target.home), &mut more);
        self.apply(
            cx,
            NonEmpty { first: Step::Delete { row: target.backlog_row() }, more },
            StorePurpose::Delete(target),
        );
    }

    fn end_handoff(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        let handoff = self.handoffs.remove(&replica).expect("the caller checked that the handoff has a transfer");
        self.stalled_at.remove(&replica);
        if !self.has_backlog_for(replica) {
            cx.notice(HintNotice::Drained { replica });
        }
        if handoff.window > 0 {
            cx.send(replica, Body::Hint(HintMessage::Done));
        }
    }
}

/// Returns whether tombstone GC lets this node send a record. Only a complete replica is sure to have received the
/// tombstone of a value at or below the floor. GC waits for the records of a fallback.
fn may_send(cx: &Context<'_>, target: HintTarget, hint: &KeyHint, record: &Record) -> bool {
    let replicas = cx.shared.cluster.replicas(target.group, target.partition);
    let is_complete = || is_local_replica(cx, target) && !replicas.needs_rebuild(cx.shared.me);
    !record.has_value_up_to(replicas.floor()) || hint.location == RecordLocation::HintRows || is_complete()
}

/// Returns whether this node is itself a replica of the partition.
fn is_local_replica(cx: &Context<'_>, target: HintTarget) -> bool {
    cx.shared.cluster.replicas(target.group, target.partition).replica_on(cx.shared.me).is_some()
}

impl RecordLocation {
    /// Returns the row range that holds the partition's records of this kind.
    fn range(self, HintTarget { group, partition, .. }: HintTarget) -> RowRange {
        RowRange { kind: self.kind(), group, partition }
    }
}
