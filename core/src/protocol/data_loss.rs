//! Data-loss handling: decides what becomes of a replica whose disk has lost rows.
//!
//! The store reports its lost ranges when it is opened, and later ones as it finds them. It rejects access to any row in
//! them, so a copy with missing rows is never mistaken for a complete one.
//!
//! A replica normally stays in sync, and `range_repair` restores its lost records. The loss is then written off
//! ([`Step::WriteOff`]), which makes the remains of its other rows readable: indexes, hints and cursors.
//!
//! A replica is rebuilt instead if it is not in sync anyway, if it is a chain member that cannot load its log, or before
//! cluster version 4. The following steps then run in order, each durable before the next:
//!
//! 1. The cluster commits that the local replica is out of sync and starts a new generation ([`ClusterStep::Out`]).
//!    This waits while another replica is unreachable or out of sync, because an incomplete copy is better than none. A
//!    replica that was already out of sync starts a new generation too, since the others may have recorded that it has
//!    all their data. Chain members handle this step themselves.
//! 2. The loss is written off. The remaining rows are valid but may be stale.
//! 3. The other replicas stream the missing data (for a chain partition, all data), and the replica is in sync again.
//!
//! A replica whose corrupt rows are never reported as lost can give way to a move: see [`yield_to_move`].
//!
//! State: the number of the newest loss, and the write-off in flight. The affected partitions are in [`NodeState`],
//! because other protocols need them. After a restart the state is rebuilt from the ranges that the store still reports
//! as lost.
//!
//! Source: riak_kv#679 shows what goes wrong when a node keeps its identity after losing data.

use crate::cluster::{Change, PartitionChange, ReplicaSlot, Step as ClusterStep};
use crate::io::storage_op::{LostRows, Step, StoreOp, StoreOutcome, WrittenOff};
use crate::io::timers::LossTimer;
use crate::protocol::chain::Chain;
use crate::protocol::range_repair::{self, RangeRepair};
use crate::protocol::rebuild;
use crate::state::context::{Context, NodeState, is_durable};
use crate::types::chain_update::{row_at, update_range};
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Owner, PartitionRef, StoreToken};
use crate::types::keyspace::{Consistency, Keyspace, Need};
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The progress of data-loss handling on this node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DataLoss {
    /// The newest loss that the disk has reported; `None` once no loss is left.
    newest_loss: Option<u32>,
    in_flight: Option<(StoreToken, WrittenOff)>,
}

impl DataLoss {
    /// Determines which partitions the lost ranges affect.
    pub(crate) fn recover(shared: &mut NodeState, lost: &[LostRows]) -> Self {
        let mut data_loss = Self::default();
        data_loss.add(shared, lost);
        data_loss
    }

    /// Handles rows that are lost while the node runs. Returns the affected partitions.
    pub(crate) fn on_rows_lost(&mut self, cx: &mut Context<'_>, lost: &[LostRows]) -> Vec<PartitionRef> {
        sometimes!(cx, "losses: a running node gives up unreadable rows");
        let partitions = self.add(cx.shared, lost);
        partitions.iter().for_each(|partition| cx.shared.merkle.invalidate(*partition));
        // The write-off in flight does not cover these rows.
        if let Some((_, written_off)) = &mut self.in_flight {
            written_off.is_all = false;
            written_off.partitions.retain(|partition| !partitions.contains(&(*partition).into()));
        }
        self.schedule_check(cx);
        partitions
    }

    fn add(&mut self, shared: &mut NodeState, lost: &[LostRows]) -> Vec<PartitionRef> {
        self.newest_loss = self.newest_loss.max(lost.iter().map(|rows| rows.number).max());
        let is_lost = |partition: &PartitionRef| lost.iter().any(|rows| rows.overlaps((*partition).into()));
        let partitions: Vec<PartitionRef> =
            shared.cluster.each_partition().take_while(|_| !lost.is_empty()).filter(is_lost).collect();

        for &partition in &partitions {
            let replica = shared.cluster.replicas(partition.group, partition.id).replica_on(shared.me);
            shared.damaged_partitions.insert(partition, replica.map_or(Epoch(0), |replica| replica.generation));
        }
        shared.losses.on_reported(lost, &partitions);
        partitions
    }

    /// Continues the repairs of lost rows.
    pub(crate) fn advance_repairs(&self, cx: &mut Context<'_>, repair: &mut RangeRepair, chain: &Chain) {
        if let Some(newest_loss) = self.newest_loss {
            repair.advance(cx, chain, newest_loss);
        }
    }

    pub(crate) fn has_losses(&self) -> bool {
        self.newest_loss.is_some()
    }

    /// Returns the change to propose, if any, for the damaged replicas.
    pub(crate) fn on_timeout(
        &self,
        cx: &mut Context<'_>,
        LossTimer::Look: LossTimer,
        is_serving: bool,
    ) -> Option<Change> {
        self.schedule_check(cx);
        let shared = &*cx.shared;
        let step_for = |partition: PartitionRef| {
            let is_abandoned = shared.must_rebuild(partition)
                && should_abandon_copy(cx, partition, shared.damaged_partitions[&partition]);
            let step = match is_abandoned {
                true => ClusterStep::Out { node: shared.me },
                false => range_repair::required_step(shared, partition)?,
            };
            Some(PartitionChange { group: partition.group, partition: partition.id, step })
        };

        // A damaged value can lack a copy although no row is lost.
        let given_up = shared.losses.spans_without_copy().map(|span| span.range.partition_ref());
        let partitions: BTreeSet<PartitionRef> = shared.damaged_partitions.keys().copied().chain(given_up).collect();
        let steps = partitions.into_iter().filter(|_| is_serving).filter_map(step_for);
        let steps: Vec<PartitionChange> = shared.config.limits.take(Limit::ChangePartitions, steps);
        (!steps.is_empty()).then_some(Change::Partitions(steps))
    }

    pub(crate) fn schedule_check(&self, cx: &mut Context<'_>) {
        let has_work = self.has_losses() || cx.shared.losses.spans_without_copy().next().is_some();
        if has_work && !cx.shared.timers.is_set(LossTimer::Look) {
            let at = cx.instant() + cx.shared.config.resend_interval;
            cx.shared.timers.set(LossTimer::Look, at);
        }
    }

    /// Returns the next losses that can be written off, if any.
    pub(crate) fn next_write_off(&self, cx: &Context<'_>, repair: &RangeRepair) -> Option<WrittenOff> {
        let up_to = self.newest_loss.filter(|_| self.in_flight.is_none())?;
        let (lost, me) = (&cx.shared.damaged_partitions, cx.shared.me);
        let can_write_off = |partition: PartitionRef, generation: Epoch| {
            if repair.is_busy(partition) || !cx.shared.must_rebuild(partition) {
                return !repair.is_busy(partition) && cx.shared.is_restored(partition);
            }
            let (group, replicas) = (partition.group, cx.shared.cluster.replicas(partition.group, partition.id));
            let is_new = |replica: ReplicaSlot| replica.generation != generation || cx.shared.cluster.is_chain(group);
            replicas.replica_on(me).is_none_or(|replica| is_new(replica) && replicas.needs_rebuild(me))
        };
        let ready = lost
            .iter()
            .filter(|(partition_ref, generation)| can_write_off(**partition_ref, **generation))
            .map(|(partition_ref, _)| (*partition_ref).into());
        let partitions: Vec<_> = cx.shared.config.limits.take(Limit::ChangePartitions, ready);
        let is_all = partitions.len() == lost.len();
        (is_all || !partitions.is_empty()).then_some(WrittenOff { up_to, partitions, is_all })
    }

    /// Issues a write-off, atomically with the steps in `more`.
    pub(crate) fn write_off(&mut self, cx: &mut Context<'_>, written_off: WrittenOff, mut more: Vec<Step>) {
        // A damaged chain replica's position no longer shows what it is missing. Delete it to force a full transfer.
        let chains = written_off
            .partitions
            .iter()
            .filter(|it| cx.shared.cluster.is_chain(it.0) && cx.shared.must_rebuild((**it).into()));
        more.extend(chains.map(|&(group, partition)| Step::Delete { row: row_at(update_range(group, partition), 0) }));
        let steps = NonEmpty { first: Step::WriteOff(Box::new(written_off.clone())), more };
        let token = cx.store(Owner::DataLoss, StoreOp::Apply { steps });
        self.in_flight = Some((token, written_off));
    }

    /// Returns the partitions that are readable again.
    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        token: StoreToken,
        outcome: &StoreOutcome,
    ) -> Vec<PartitionRef> {
        let (expected, written_off) = self.in_flight.take().expect("each storage operation completes exactly once");
        assert!(expected == token, "only one write-off is in flight at a time");
        if !is_durable(outcome) {
            // The disk is failing; the write-off is retried.
            return Vec::new();
        }
        sometimes!(
            cx,
            !written_off.partitions.is_empty(),
            "losses: the remains of a damaged replica start a new generation"
        );
        written_off.partitions.iter().for_each(|it| cx.shared.losses.on_written_off((*it).into(), written_off.up_to));
        if written_off.is_all {
            cx.shared.losses.on_all_written_off();
        }
        let lost = &mut cx.shared.damaged_partitions;
        match written_off.is_all {
            true => (self.newest_loss, *lost) = (None, Default::default()),
            false => lost.retain(|partition_ref, _| !written_off.partitions.contains(&(*partition_ref).into())),
        }
        let partitions: Vec<PartitionRef> = written_off.partitions.into_iter().map(Into::into).collect();
        partitions.iter().for_each(|partition| cx.shared.merkle.invalidate(*partition));
        partitions
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        assert!(self.has_losses() || shared.damaged_partitions.is_empty(), "damaged partitions imply a recorded loss");
        assert!(!self.has_losses() || shared.timers.is_set(LossTimer::Look), "a recorded loss has a timer set");
    }
}

/// Returns the change that lets a move end without the local replica, which it replaces and which has corrupt rows.
///
/// No operator has asked for this, so the default levels must lose neither a write nor their quorum.
pub(crate) fn yield_to_move(cx: &mut Context<'_>, partition: PartitionRef) -> Option<Change> {
    // The move continues after a repair.
    if cx.shared.damaged_values.iter().any(|(damaged, _)| *damaged == partition) || cx.expects_repair(partition) {
        return None;
    }

    let NodeState { cluster, me, .. } = &*cx.shared;
    let replicas = cluster.replicas(partition.group, partition.id);
    let own = replicas.replica_on(*me).filter(|replica| replica.counted)?;
    let node = cluster.skipped_source(partition.group, replicas, |node| node == *me)?;

    let local_count = replicas.old_replicas().filter(|replica| cx.shared.is_in_region(replica.node)).count();
    let has_spare = |keyspace: &Keyspace| {
        [true, false].into_iter().all(|is_read| match keyspace.need(Consistency::Keyspace, is_read) {
            Ok(Need::Replicas(count)) => keyspace.n == replicas.size() && count < keyspace.n,
            Ok(Need::Regional(_)) => local_count >= 3,
            Err(_) => false,
        })
    };
    let is_dispensable =
        cluster.keyspaces_of(partition.group).all(has_spare) && should_abandon_copy(cx, partition, own.generation);

    let step = PartitionChange { group: partition.group, partition: partition.id, step: ClusterStep::Out { node } };
    is_dispensable.then(|| Change::Partitions(Vec::from([step])))
}

/// Returns whether the other replicas can serve without this copy, and can rebuild it.
fn should_abandon_copy(
    cx: &Context<'_>,
    PartitionRef { group, id: partition }: PartitionRef,
    generation: Epoch,
) -> bool {
    let (shared, me) = (&cx.shared, cx.shared.me);
    let replicas = shared.cluster.replicas(group, partition);
    let is_available =
        |replica: ReplicaSlot| replica.node == me || replica.counted && shared.health.is_reachable(replica.node);
    !shared.cluster.is_chain(group)
        && replicas.replica_on(me).is_some_and(|replica| replica.generation == generation)
        && (replicas.needs_rebuild(me) || replicas.old_replicas().all(is_available))
        && rebuild::has_sources(shared, group, replicas)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{GroupId, PartitionId};
    use crate::types::row::{RowKind, RowRange};
    use bytes::Bytes;

    #[test]
    fn lost_range_overlaps_exactly_the_partitions_between_its_bounds() {
        let partition_ref = |partition| (GroupId(1), PartitionId(partition));
        let row_key = |kind, partition| RowRange { kind, group: GroupId(1), partition: PartitionId(partition) };
        let row_key = |kind, partition| row_key(kind, partition).row(Bytes::from_static(b"k")).encode();
        let affected = |first, last| {
            let lost = LostRows { number: 0, first, last };
            (2..7).filter(|&partition| lost.overlaps(partition_ref(partition))).collect::<Vec<u16>>()
        };
        assert_eq!(affected(row_key(RowKind::Data, 3), row_key(RowKind::Data, 5)), [3, 4, 5]);
        // Rows sort by kind first, so the next kind starts again at the first partition.
        assert_eq!(affected(row_key(RowKind::Data, 6), row_key(RowKind::Expiry, 3)), [2, 3, 6]);
        // The whole disk is lost.
        assert_eq!(affected(Bytes::from_static(&[1]), Bytes::from_static(&[0xff])), [2, 3, 4, 5, 6]);
    }
}
