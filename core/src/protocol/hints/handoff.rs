//! Hint replay, sender side: sends one replica the writes it missed.
//!
//! A handoff has one transfer for each partition in progress: one at a time for a near replica, and up to 64 for a
//! distant one. Only one of them reads and sends at a time, so a handoff holds at most one scan in memory. The others
//! wait for their barrier, for leaf hashes or for acknowledgements, and so share their round trips.
//!
//! The replica grants the base of the window; see `state/window.rs`. Nothing is resent within a handoff. If a reply is
//! overdue, no further partition starts. The handoff is dropped once the others have finished, and the next one begins
//! after the partition that stalled.

use super::leaf_filter::take_outdated_comparison;
use super::transfer::{PartitionTransfer, TransferPhase};
use super::{Hints, KeyHint, StorePurpose};
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage};
use crate::io::storage_op::{Fact, HintTarget, Step, StoreOutcome};
use crate::state::context::{Context, is_durable};
use crate::state::window::{Departure, Link, Window};
use crate::types::coverage::sometimes;
use crate::types::id::{Key, NodeId, StoreToken};
use crate::types::limits::{Limit, Limits};
use crate::types::non_empty::NonEmpty;
use crate::types::time::Instant;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The state of hint replay to one replica.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Handoff {
    /// The base window in bytes, as granted by the replica. 0 until the grant arrives.
    granted_bytes: u32,
    byte_window: Window,
    record_window: Window,
    pub(super) last_progress: Instant,
    in_flight: BTreeMap<u64, InFlightRecord>,
    bytes_in_flight: usize,
    /// The partitions in progress, in the order in which they started.
    pub(super) transfers: Vec<PartitionTransfer>,
    /// The transfer that reads and sends. It keeps its turn until it has sent the last record of its pass.
    pub(super) reader: Option<HintTarget>,
    pub(super) completed_partitions: usize,
    /// Whether a record could not be read, so that the remaining partitions are left to the next periodic check.
    pub(super) is_closing: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct InFlightRecord {
    pub(super) target: HintTarget,
    pub(super) hint: KeyHint,
    /// Whether the key was hinted again after this record was read.
    pub(super) is_stale: bool,
    bytes: usize,
    byte_departure: Departure,
    record_departure: Departure,
}

impl Handoff {
    pub(super) fn is_stuck(&self, link: Link, now: Instant) -> bool {
        now > self.last_progress + self.byte_window.timeout(link)
    }

    /// Returns the partition to blame for a stuck handoff.
    pub(super) fn stalled_target(&self) -> Option<HintTarget> {
        self.oldest_request().map(|(_, target)| target).or(self.targets().next())
    }

    /// Returns the time and the partition of the oldest message that the replica has not answered.
    fn oldest_request(&self) -> Option<(Instant, HintTarget)> {
        let record = self.in_flight.values().next().map(|sent| (sent.byte_departure.at, sent.target));
        let comparing = self.transfers.iter().filter(|transfer| transfer.matching_leaves.is_none());
        comparing.filter_map(|transfer| Some((transfer.compared_at?, transfer.target))).chain(record).min()
    }

    /// Returns the partitions being replayed.
    pub(super) fn targets(&self) -> impl Iterator<Item = HintTarget> {
        self.transfers.iter().map(|transfer| transfer.target)
    }

    pub(super) fn transfer_mut(&mut self, target: HintTarget) -> Option<&mut PartitionTransfer> {
        self.transfers.iter_mut().find(|transfer| transfer.target == target)
    }

    /// Handles a new hint, which must outlive any replay of an older record. Returns true if its partition is being
    /// replayed.
    pub(super) fn on_hint(&mut self, target: HintTarget, hint: &KeyHint) -> bool {
        let Some(transfer) = self.transfer_mut(target) else { return false };
        transfer.needs_rescan = true;
        transfer.missed_since.insert((target.replica, hint.key.clone()));
        if transfer.phase == TransferPhase::HintedKeys {
            transfer.queue.iter_mut().filter(|next| next.hint == *hint).for_each(|next| next.record = None);
        }
        let outdated = self.in_flight.values_mut().filter(|sent| sent.target == target && sent.hint == *hint);
        outdated.for_each(|sent| sent.is_stale = true);
        true
    }

    /// Records that the replica missed a write for which no hint could be stored.
    pub(super) fn on_hint_dropped(&mut self, target: HintTarget) {
        if let Some(transfer) = self.transfer_mut(target) {
            transfer.has_dropped_hints = true;
            transfer.needs_rescan = true;
        }
    }

    /// Records that another replica missed a write to `key`, so that the record read earlier is not forwarded to it.
    pub(super) fn exclude_from_fanout(&mut self, target: HintTarget, key: &Key) {
        for transfer in &mut self.transfers {
            if transfer.target != target
                && transfer.target == (HintTarget { replica: transfer.target.replica, ..target })
            {
                transfer.missed_since.insert((target.replica, key.clone()));
            }
        }
    }

    /// Returns whether this replay may be forwarded to other replicas in the target's region.
    pub(super) fn can_fan_out(&self) -> bool {
        self.granted_bytes > 0 && self.transfers.iter().all(|transfer| transfer.phase == TransferPhase::HintedKeys)
    }

    pub(super) fn fits_window(&self, link: Link, (bytes, bytes_max): (usize, usize), limits: &Limits) -> bool {
        let records_max = self.record_window.size(link, limits.get(Limit::ReplayRecords));
        let has_record_space = !limits.record(Limit::ReplayRecords, self.in_flight.len() >= records_max);
        let window = self.byte_window.size(link, self.granted_bytes as usize).min(bytes_max);
        let has_byte_space = self.bytes_in_flight + bytes <= window;
        self.in_flight.is_empty() || has_record_space && has_byte_space
    }

    pub(super) fn on_sent(&mut self, now: Instant, (target, number): (HintTarget, u64), hint: KeyHint, bytes: usize) {
        let (byte_departure, record_departure) = (self.byte_window.departure(now), self.record_window.departure(now));
        let sent = InFlightRecord { target, hint, is_stale: false, bytes, byte_departure, record_departure };
        self.in_flight.insert(number, sent);
        self.bytes_in_flight += bytes;
        self.transfer_mut(target).expect("a record is sent by a transfer").unacknowledged += 1;
    }

    /// Returns the acknowledged record, or `None` for a duplicate or a record of another handoff.
    pub(super) fn on_ack(&mut self, link: Link, now: Instant, number: u64) -> Option<InFlightRecord> {
        let sent = self.in_flight.remove(&number)?;
        self.byte_window.on_ack(link, now, sent.byte_departure, sent.bytes);
        self.record_window.on_ack(link, now, sent.record_departure, 1);
        self.bytes_in_flight -= sent.bytes;
        self.last_progress = now;
        self.transfer_mut(sent.target).expect("a record in flight belongs to a transfer").unacknowledged -= 1;
        Some(sent)
    }

    /// Returns a transfer whose current pass has been sent and acknowledged.
    fn finished_pass(&self) -> Option<HintTarget> {
        let is_finished = |transfer: &&PartitionTransfer| {
            let is_sent = transfer.is_scan_done && self.reader != Some(transfer.target);
            is_sent && transfer.unacknowledged == 0 && !transfer.is_waiting()
        };
        self.transfers.iter().find(is_finished).map(|transfer| transfer.target)
    }

    fn next_reader(&self) -> Option<HintTarget> {
        let mut transfers = self.transfers.iter();
        transfers.find(|transfer| !transfer.is_scan_done && !transfer.is_waiting()).map(|transfer| transfer.target)
    }

    /// Returns whether another partition may start. After a stall they start slowly, because a partition that the
    /// replica refuses fills the window. Every handoff thus completes the first one, unless that is refused too.
    fn has_space_for_partition(&self, link: Link, now: Instant, has_stalled: bool) -> bool {
        let partitions_max = if has_stalled { link.scale().min(1 + self.completed_partitions) } else { link.scale() };
        let is_overdue = self.oldest_request().is_some_and(|(at, _)| now > at + self.byte_window.timeout(link));
        self.transfers.len() < partitions_max && !is_overdue
    }

    pub(super) fn check_invariants(&self) {
        let unacknowledged: usize = self.transfers.iter().map(|transfer| transfer.unacknowledged).sum();
        assert_eq!(unacknowledged, self.in_flight.len(), "a record in flight belongs to a transfer");
        let mut others = self.transfers.iter().filter(|transfer| self.reader != Some(transfer.target));
        assert!(others.all(|transfer| transfer.queue.is_empty()), "only the reader holds records in memory");
    }
}

impl Hints {
    /// Starts a handoff, and sends the replica an offer if it is reachable. Hints for partitions that it no longer
    /// replicates are deleted without waiting for a grant.
    pub(super) fn start_handoff(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        self.handoffs.insert(replica, Handoff { last_progress: cx.instant(), ..Handoff::default() });
        if cx.shared.cluster.is_member(replica) && cx.shared.health.is_reachable(replica) {
            cx.send(replica, Body::Hint(HintMessage::Offer));
        }
        self.advance_handoff(cx, replica);
    }

    /// Ends the handoffs that have begun to transfer a partition. Their hints remain.
    pub(crate) fn abandon_transfers(&mut self) {
        self.handoffs.retain(|_, handoff| handoff.transfers.is_empty());
    }

    pub(super) fn on_grant(&mut self, cx: &mut Context<'_>, replica: NodeId, bytes: u32) {
        let is_served_by_fanout = self.is_covered_by_fanout(cx, replica);
        let Some(handoff) = self.handoffs.get_mut(&replica).filter(|handoff| handoff.granted_bytes == 0) else {
            return;
        };
        if is_served_by_fanout {
            self.handoffs.remove(&replica);
            return cx.send(replica, Body::Hint(HintMessage::Done));
        }
        (handoff.granted_bytes, handoff.last_progress) = (bytes.max(1), cx.instant());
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
        let Some(&mut PartitionTransfer { target, .. }) = self.resume_transfer(cx, replica, token) else { return };
        if is_durable(outcome) {
            self.request_leaf_hashes(cx, target);
            return self.advance_handoff(cx, replica);
        }
        // The disk is failing. Drop the handoff; the next periodic check restarts it.
        self.handoffs.remove(&replica);
    }

    /// Advances the handoff until it has to wait for storage or for the replica.
    pub(super) fn advance_handoff(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        while let Some(handoff) = self.handoffs.get_mut(&replica) {
            if let Some(target) = handoff.finished_pass() {
                self.finish_pass(cx, target);
            } else if let Some(target) = handoff.reader {
                if !self.send_records(cx, target) {
                    return;
                }
            } else if let Some(target) = handoff.next_reader() {
                if handoff.transfer_mut(target).is_some_and(|transfer| take_outdated_comparison(cx, transfer)) {
                    self.request_leaf_hashes(cx, target);
                } else {
                    handoff.reader = Some(target);
                }
            } else if !self.start_next_partition(cx, replica) {
                return;
            }
        }
    }

    /// Starts the next partition for which the replica has a backlog, or ends the handoff. Returns whether one started.
    fn start_next_partition(&mut self, cx: &mut Context<'_>, replica: NodeId) -> bool {
        let handoff = &self.handoffs[&replica];
        if !handoff.has_space_for_partition(cx.link(replica), cx.instant(), self.stalled_at.contains_key(&replica)) {
            return false;
        }
        let Some(target) = self.next_partition(cx, replica).filter(|_| !handoff.is_closing) else {
            if handoff.transfers.is_empty() {
                self.end_handoff(cx, replica);
            }
            return false;
        };
        let is_obsolete = cx.shared.cluster.replicas(target.group, target.partition).replica_on(replica).is_none();
        if !is_obsolete && handoff.granted_bytes == 0 {
            return false;
        }
        sometimes!(cx, !handoff.transfers.is_empty(), "handoff: several partitions are in progress");
        let backlog = self.backlogs[&target];
        let uses_anti_entropy = !is_obsolete && self.defer_to_anti_entropy(cx, target, backlog);
        let mut transfer = PartitionTransfer::new(target, backlog, is_obsolete, uses_anti_entropy);
        // A scan sees only durable rows, and the latest hints may not be durable yet. Storage is ordered, so rewriting
        // the backlog row acts as a barrier for all earlier hints.
        let barrier = Step::Fact(Box::new(Fact::Hints { of: target, kept: backlog }));
        transfer.pending_store = Some(self.apply(cx, NonEmpty::one(barrier), StorePurpose::Begin { replica }));
        self.handoff_mut(replica).transfers.push(transfer);
        true
    }

    fn next_partition(&self, cx: &Context<'_>, replica: NodeId) -> Option<HintTarget> {
        let is_new = |target: &HintTarget| self.handoffs[&replica].targets().all(|started| started != *target);
        let all = self.backlogs_for(replica).map(|(target, _)| *target);
        let mut open = all.filter(|target| !self.waits_for_comparison(target) && is_new(target));
        let Some(stalled) = self.stalled_at.get(&replica) else {
            return self.preferred_rebuild_partitions(cx, replica).find(is_new).or_else(|| open.next());
        };
        // Resume after the partition that failed last time, so that it does not block the others.
        let first = open.next();
        first.into_iter().chain(open).find(|target| target > stalled).or(first)
    }

    pub(super) fn handoff_mut(&mut self, replica: NodeId) -> &mut Handoff {
        self.handoffs.get_mut(&replica).expect("the caller has found the handoff")
    }

    /// Returns the transfer that is waiting for `token`, and clears the wait.
    pub(super) fn resume_transfer(
        &mut self,
        cx: &Context<'_>,
        replica: NodeId,
        token: StoreToken,
    ) -> Option<&mut PartitionTransfer> {
        let handoff = self.handoffs.get_mut(&replica)?;
        let transfer = handoff.transfers.iter_mut().find(|transfer| transfer.pending_store == Some(token))?;
        // The time that the local disk has taken is not the replica's.
        (transfer.pending_store, handoff.last_progress) = (None, cx.instant());
        Some(transfer)
    }

    fn end_handoff(&mut self, cx: &mut Context<'_>, replica: NodeId) {
        let handoff = self.handoffs.remove(&replica).expect("the caller has found the handoff");
        if !handoff.is_closing {
            self.stalled_at.remove(&replica);
        }
        if !self.has_backlog_for(replica) {
            cx.notice(HintNotice::Drained { replica });
        }
        if handoff.granted_bytes > 0 {
            cx.send(replica, Body::Hint(HintMessage::Done));
        }
        if handoff.completed_partitions > 0 && !handoff.is_closing {
            self.wake_region(cx, replica);
        }
    }
}
