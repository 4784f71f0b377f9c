//! The end of a pass of hint replay: deletes the delivered hints, and starts the partition's next pass or removes its
//! backlog.

use super::transfer::TransferPhase;
use super::{Comparison, HINT_OVERHEAD_BYTES, Hints, KeyHint, RecordLocation, StorePurpose, is_local_replica};
use crate::io::storage_op::{Fact, HintTarget, Step, StoreError, StoreOp, StoreOutcome};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, Owner, StoreToken};
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use alloc::boxed::Box;
use alloc::vec::Vec;

impl Hints {
    /// Ends a partition's pass, once the replica has acknowledged everything in it, and starts the next one if needed.
    pub(super) fn finish_pass(&mut self, cx: &mut Context<'_>, target: HintTarget) {
        let replica = target.replica;
        let handoff = self.handoff_mut(replica);
        let position = handoff.targets().position(|other| other == target).expect("a pass belongs to a transfer");
        let mut transfer = handoff.transfers.remove(position);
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
                self.handoff_mut(replica).is_closing = true;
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
                self.handoff_mut(replica).completed_partitions += 1;
                return;
            }
            TransferPhase::HintedKeys
                if self.can_delete_fallback_records(cx, target) && transfer.cleanup_cursor != Some(None) =>
            {
                let after = transfer.cleanup_cursor.take().flatten();
                let range = RecordLocation::HintRows.range(target);
                let bytes_max = cx.shared.config.limits.chunk_bytes(Limit::FallbackDeleteBytes, after.is_some());
                let step = Step::DeleteRange { range, after, bytes_max };
                transfer.pending_store = Some(self.apply(cx, NonEmpty::one(step), StorePurpose::Clear { replica }));
            }
            TransferPhase::HintedKeys => {
                self.remove_partition_backlog(cx, target);
                if transfer.is_obsolete {
                    self.rebuilds.remove(&target);
                }
                self.handoff_mut(replica).completed_partitions += 1;
                return self.complete_rebuild(cx, target);
            }
        }
        self.handoff_mut(replica).transfers.insert(position, transfer);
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
            .find(|other| *other != target && *other == HintTarget { replica: other.replica, ..target })
    }

    /// Handles the deletion of one range of fallback records.
    pub(super) fn on_fallback_records_deleted(
        &mut self,
        cx: &mut Context<'_>,
        replica: NodeId,
        token: StoreToken,
        outcome: StoreOutcome,
    ) {
        let Some(transfer) = self.resume_transfer(cx, replica, token) else { return };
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
    pub(super) fn delete_hints(&mut self, cx: &mut Context<'_>, target: HintTarget, delivered: Vec<KeyHint>) {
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
        self.quota.release_partition(target, successor, !self.has_backlog_for(target.replica), &mut more);
        self.apply(
            cx,
            NonEmpty { first: Step::Delete { row: target.backlog_row() }, more },
            StorePurpose::Delete(target),
        );
    }
}
