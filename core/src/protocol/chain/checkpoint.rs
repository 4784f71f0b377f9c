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
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use crate::types::row::RowKind;
use crate::types::time::Instant;
use alloc::vec::Vec;

/// Upper bound on the size of a step in the WAL, apart from its key and value.
const STEP_OVERHEAD_BYTES: usize = 48;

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
        for (_, partition) in cx.shared.config.limits.take(Limit::IdleApplies, waiting.into_iter()) {
            self.apply_committed(cx, partition);
        }
    }

    /// Applies one partition's committed updates to the data rows.
    pub(super) fn apply_committed(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let Some(steps) = apply_steps(cx, link, 0).and_then(NonEmpty::of) else { return };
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
        if failed == Some(StoreError::Corrupt) {
            self.on_log_corrupt(cx, partition);
        }
        let link = self.links.get_mut(&partition).expect("the caller has checked that the link exists");
        let Some(checkpoint) = link.pending_checkpoint.take() else { return };
        link.applied_at = cx.instant();
        if failed.is_none() {
            let before = link.unapplied_bytes;
            if has_expiry_backlog(cx, link, checkpoint.checkpoint.settled) {
                sweep_now(cx, partition);
            }
            link.install_checkpoint(checkpoint, &cx.shared.config.limits);
            self.unapplied_bytes -= before - link.unapplied_bytes;
            self.continue_fetch(cx, partition);
        }
    }
}

/// Returns the steps that apply committed updates and advance the checkpoint: as many as have room for their client
/// rows in a WAL record that holds `other_bytes`. Returns `None` if there are none or a checkpoint is already being written.
pub(super) fn apply_steps(cx: &Context<'_>, link: &mut Link, other_bytes: usize) -> Option<Vec<Step>> {
    let (from, mut up_to) = (link.checkpoint.settled, link.committed);
    let partition = PartitionRef::new(link.chain.group, link.chain.partition);
    if up_to == from
        || cx.shared.losses.paused.contains(&partition)
        || cx.shared.damaged_partitions.contains_key(&partition) && cx.shared.losses.has_lost(RowKind::Chain, partition)
        || link.pending_checkpoint.is_some()
        || !matches!(link.stage, LinkState::Open | LinkState::Joining(_))
    {
        return None;
    }

    let range = update_range(link.chain.group, link.chain.partition);
    loop {
        let next = link.checkpoint_at(up_to, &cx.shared.config.limits);
        let mut steps = Vec::from([Step::Settle { range, after: from, up_to }]);
        steps.extend(checkpoint_steps(link.chain, &next));
        let bytes: usize = steps[1..].iter().map(step_bytes).sum();
        if other_bytes + bytes <= cx.shared.config.record_bytes_max as usize || up_to == from + 1 {
            link.pending_checkpoint = Some(next);
            return Some(steps);
        }
        up_to = from.midpoint(up_to);
    }
}

/// Returns an upper bound on the size in the WAL of a step that writes one row.
pub(crate) fn step_bytes(step: &Step) -> usize {
    STEP_OVERHEAD_BYTES
        + match step {
            Step::Merge { row, record } => row.key.len() + record.encoded_bytes(),
            Step::Put { row, value } => row.key.len() + value.len(),
            Step::Delete { row } => row.key.len(),
            _ => unreachable!("a page or a checkpoint writes single rows"),
        }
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
