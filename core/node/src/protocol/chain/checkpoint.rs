//! Checkpoints: apply committed updates to the data rows, many in one write.

use super::expiry::{has_expiry_backlog, sweep_now};
use super::link::{Link, LinkState, PendingCheckpoint};
use super::{Chain, ReplicaInstance, StorePurpose};
use crate::io::message::ChainId;
use crate::io::storage_op::{Step, StoreError, StoreOp};
use crate::state::context::Context;
use crate::types::chain_update::{row_at, update_range};
use crate::types::dedup::row_of;
use crate::types::id::{Owner, PartitionRef};
use crate::types::limits::{Limit, Limits};
use crate::types::non_empty::NonEmpty;
use crate::types::time::Instant;
use alloc::vec::Vec;

impl Chain {
    /// Applies committed updates on partitions that have no new write to carry them. Handles few partitions at a time,
    /// because clients wait meanwhile.
    pub(super) fn apply_idle_partitions(&mut self, cx: &mut Context<'_>) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        let is_due = |link: &Link| link.committed > link.checkpoint.settled && now >= link.applied_at + resend;
        let waiting = self.links.iter().filter(|(_, link)| is_due(link));
        let mut waiting: Vec<(Instant, PartitionRef)> =
            waiting.map(|(partition, link)| (link.applied_at, *partition)).collect();
        waiting.sort_unstable();
        for (_, partition) in cx.shared.limits.take(Limit::IdleApplies, waiting.into_iter()) {
            self.apply_committed(cx, partition);
        }
    }

    /// Applies one partition's committed updates to the data rows.
    pub(super) fn apply_committed(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let Some(steps) = apply_steps(link, &cx.shared.limits).and_then(NonEmpty::of) else { return };
        self.write_checkpoint(cx, partition, steps);
    }

    pub(super) fn write_checkpoint(&mut self, cx: &mut Context<'_>, partition: PartitionRef, steps: NonEmpty<Step>) {
        let link = &self.links[&partition];
        assert!(link.pending_checkpoint.is_some(), "the next checkpoint must be set before it is written");
        let token = cx.store(Owner::Chain, StoreOp::Apply { steps });
        self.in_flight
            .insert(token, (ReplicaInstance { partition, instance: link.instance }, StorePurpose::Checkpoint));
    }

    /// Handles completion of an operation that may have written a checkpoint.
    pub(super) fn on_checkpoint_written(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        failed: Option<StoreError>,
    ) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        if failed == Some(StoreError::Corrupt) {
            return self.mark_damaged(cx, partition);
        }
        let Some(checkpoint) = link.pending_checkpoint.take() else { return };
        link.applied_at = cx.instant();
        if failed.is_none() {
            let before = link.unapplied_bytes;
            if has_expiry_backlog(cx, link, checkpoint.checkpoint.settled) {
                sweep_now(cx, partition);
            }
            link.install_checkpoint(checkpoint, &cx.shared.limits);
            self.unapplied_bytes -= before - link.unapplied_bytes;
            self.continue_fetch(cx, partition);
        }
    }
}

/// Returns the steps that apply all committed updates and advance the checkpoint. Returns `None` if there are none or a
/// checkpoint is already being written.
pub(super) fn apply_steps(link: &mut Link, limits: &Limits) -> Option<Vec<Step>> {
    let (from, up_to) = (link.checkpoint.settled, link.committed);
    if up_to == from
        || link.pending_checkpoint.is_some()
        || !matches!(link.stage, LinkState::Open | LinkState::Joining(_))
    {
        return None;
    }
    let next = link.checkpoint_at(up_to, limits);
    let range = update_range(link.chain.group, link.chain.partition);
    let mut steps = Vec::from([Step::Settle { range, after: from, up_to }]);
    steps.extend(checkpoint_steps(link.chain, &next));
    link.pending_checkpoint = Some(next);
    Some(steps)
}

/// Returns the steps that write a checkpoint and the client rows that change with it.
pub(super) fn checkpoint_steps(
    chain: ChainId,
    PendingCheckpoint { checkpoint, clients }: &PendingCheckpoint,
) -> impl Iterator<Item = Step> {
    let range = update_range(chain.group, chain.partition);
    let checkpoint = Step::Put { row: row_at(range, 0), value: checkpoint.encode() };
    let clients = clients.iter().map(move |(client, results)| match (row_of(range, client), results) {
        (row, Some(results)) => Step::Put { row, value: results.encode() },
        (row, None) => Step::Delete { row },
    });
    core::iter::once(checkpoint).chain(clients)
}
