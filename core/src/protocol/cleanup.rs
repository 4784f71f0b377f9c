//! Cleanup: deletes this node's copy of a partition after the partition has moved away.
//!
//! The new replicas have all the data by then, or the move would not have completed. Pending hints for the partition
//! are replayed first, because key-only hints refer to this copy.
//!
//! The deletion is paced like a rebuild: after each chunk the node pauses, so that deleting takes
//! `Config::refill_share` of the time.
//!
//! A leaving member proposes its own removal once it has nothing left. Only it knows which writes it holds as a
//! fallback for unreachable replicas, and it may have the only copy of them. A member that will not come back is not
//! waited for.
//!
//! State: the partitions still to be deleted, and the deletion in flight. After a restart, every changed partition that
//! this node does not replicate is cleared again; clearing an empty one costs almost nothing.

use crate::cluster::Change;
use crate::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::CleanupTimer;
use crate::state::context::{Context, NodeState};
use crate::types::chain_update::update_range;
use crate::types::coverage::sometimes;
use crate::types::id::{Owner, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use crate::types::row::RowRange;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeSet;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The progress of cleanup on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cleanup {
    to_clear: BTreeSet<PartitionRef>,
    deletion: Deletion,
}

/// The deletion of one partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
enum Deletion {
    #[default]
    Idle,
    /// A chunk is in flight in a node that was recorded at cluster version 1.
    Unpaced(StoreToken, PartitionRef),
    /// A chunk has been in flight since this time.
    Paced(StoreToken, PartitionRef, Instant),
    /// The timer continues after this key.
    Paused(PartitionRef, Bytes),
}

impl Deletion {
    fn is_in_flight(&self) -> bool {
        matches!(self, Self::Unpaced(..) | Self::Paced(..))
    }
}

impl Cleanup {
    pub(crate) fn recover(shared: &NodeState) -> Self {
        let is_foreign = |partition: &PartitionRef| {
            shared.cluster.replicas(partition.group, partition.id).replica_on(shared.me).is_none()
        };
        // Include partitions learned from peers: applying their log entries later does not report them as changed
        // again.
        let to_clear = shared
            .cluster
            .each_changed_partition()
            .chain(shared.cluster.learned_partitions())
            .filter(is_foreign)
            .collect();
        Self { to_clear, deletion: Deletion::Idle }
    }

    pub(crate) fn has_work(&self, shared: &NodeState) -> bool {
        !self.to_clear.is_empty() || shared.cluster.is_leaving(shared.me)
    }

    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<PartitionRef>) {
        for &partition in partitions {
            match cx.shared.cluster.replicas(partition.group, partition.id).replica_on(cx.shared.me) {
                None => drop(self.to_clear.insert(partition)),
                Some(_) => {
                    // New rows may sort before the cursor, so a later deletion must start again.
                    if matches!(self.deletion, Deletion::Paused(paused, _) if paused == partition) {
                        self.deletion = Deletion::Idle;
                    }
                    if self.to_clear.remove(&partition) {
                        // Part of the data may already be deleted.
                        cx.shared.merkle.invalidate(partition);
                    }
                }
            }
        }
        self.schedule_check(cx);
    }

    fn schedule_check(&self, cx: &mut Context<'_>) {
        if self.has_work(cx.shared) && !self.deletion.is_in_flight() && !cx.shared.timers.is_set(CleanupTimer::Look) {
            let at = cx.instant() + cx.shared.config.request_timeout;
            cx.shared.timers.set(CleanupTimer::Look, at);
        }
    }

    /// Deletes the next chunk. `is_needed` returns whether a partition still has hints to replay.
    pub(crate) fn on_timeout(
        &mut self,
        cx: &mut Context<'_>,
        CleanupTimer::Look: CleanupTimer,
        is_needed: impl Fn(PartitionRef) -> bool,
    ) {
        if let Deletion::Paused(partition, after) = &self.deletion {
            self.clear(cx, *partition, Some(after.clone()), false);
        } else if !self.deletion.is_in_flight()
            && let Some(&partition) = self.to_clear.iter().find(|partition| !is_needed(**partition))
        {
            self.clear(cx, partition, None, cx.shared.cluster.is_chain(partition.group));
        }
        self.schedule_check(cx);
    }

    /// Returns the change that removes this node, once it is leaving and has nothing left. `holds_fallback_writes` is
    /// whether it still holds writes as a fallback; a leaving node accepts no new ones.
    pub(crate) fn removal_change(cx: &mut Context<'_>, holds_fallback_writes: bool) -> Option<Change> {
        let node = cx.shared.me;
        let has_handed_over = cx.shared.cluster.has_handed_over(node);
        sometimes!(cx, has_handed_over && holds_fallback_writes, "cleanup: a leaving node still holds fallback writes");
        (has_handed_over && !holds_fallback_writes).then_some(Change::Remove { node })
    }

    /// Deletes the chunk of data rows that follows `after`, and, if `with_log`, a chunk of the chain's update log.
    fn clear(&mut self, cx: &mut Context<'_>, partition: PartitionRef, after: Option<Bytes>, with_log: bool) {
        // Range deletions do not update the Merkle hashes, so the partition must be scanned again.
        cx.shared.merkle.invalidate(partition);
        let is_first = after.is_none();
        let chunk_bytes = cx.shared.config.limits.chunk_bytes(Limit::CleanupBytes, !is_first);
        let clear = |range, after, bytes_max| Step::DeleteRange { range, after, bytes_max };
        let mut steps = NonEmpty::one(clear(RowRange::data(partition.group, partition.id), after, chunk_bytes));
        if with_log {
            // The update log describes the data rows, so it is deleted with them.
            steps.more.push(clear(
                update_range(partition.group, partition.id),
                None,
                cx.shared.config.limits.get(Limit::ChainLogBytes) as u32,
            ));
        }
        let token = cx.store(Owner::Cleanup, StoreOp::Apply { steps });
        self.deletion = Deletion::Paced(token, partition, cx.instant());
        cx.shared.clearing = Some(partition);
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let (expected, partition, busy) = match core::mem::take(&mut self.deletion) {
            Deletion::Unpaced(token, partition) => (token, partition, Duration::ZERO),
            Deletion::Paced(token, partition, since) => (token, partition, cx.instant().since(since)),
            Deletion::Idle | Deletion::Paused(..) => unreachable!("each storage operation completes exactly once"),
        };
        assert!(expected == token, "only one partition is cleared at a time");
        cx.shared.clearing = None;
        match outcome {
            // The partition has moved back and must not be cleared further. Rows scanned in the meantime may have been
            // deleted.
            _ if !self.to_clear.contains(&partition) => {
                sometimes!(cx, "cleanup: a partition moves back while it is being cleared");
                cx.shared.merkle.invalidate(partition);
            }
            // The update log is short, so the rest of it is deleted without a pause.
            StoreOutcome::Applied { done: NonEmpty { first: StepOutcome::Cleared { resume }, more }, .. }
                if matches!(more[..], [StepOutcome::Cleared { resume: Some(_) }]) =>
            {
                return self.clear(cx, partition, resume, true);
            }
            StoreOutcome::Applied {
                done: NonEmpty { first: StepOutcome::Cleared { resume: Some(after) }, .. },
                ..
            } => {
                // Cap the pause: a stalled disk has already been idle.
                let pause = cx.shared.config.background_pause(busy).min(cx.shared.config.request_timeout);
                if pause == Duration::ZERO {
                    return self.clear(cx, partition, Some(after), false);
                }
                self.deletion = Deletion::Paused(partition, after);
                cx.shared.timers.set(CleanupTimer::Look, cx.instant() + pause);
            }
            StoreOutcome::Applied { .. } => {
                sometimes!(cx, "cleanup: a partition that moved away is cleared");
                self.to_clear.remove(&partition);
                cx.shared.merkle.invalidate(partition);
            }
            // Unreadable rows cannot be deleted; they stay until the disk is replaced.
            StoreOutcome::Failed { error: StoreError::Corrupt } => drop(self.to_clear.remove(&partition)),
            // The deletion is retried.
            StoreOutcome::Failed { error: StoreError::Full | StoreError::Io } => {}
            StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. } => {
                unreachable!("a range deletion cannot return a read or scan outcome")
            }
        }
        self.schedule_check(cx);
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        let will_progress = || self.deletion.is_in_flight() || shared.timers.is_set(CleanupTimer::Look);
        assert!(!self.has_work(shared) || will_progress(), "pending cleanup needs a deletion in flight or a timer");
    }
}
