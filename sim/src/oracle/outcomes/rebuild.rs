//! Checks that a new replica, when it becomes in sync, holds everything that its sources held when it was created.
//!
//! The check of acknowledged writes runs only at the end, when anti-entropy and read repair may have hidden the gap.
//! This oracle inspects the disks when the transfer starts and when it completes. Chains are checked by their own
//! oracle.

use super::durable::DurabilityOracle;
use crate::keys::KeyInfo;
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check, node_id_at};
use quorate_core::cluster::{ReplicaSlot, Replicas};
use quorate_core::types::id::Epoch;
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct NewReplicaOracle {
    /// Whether the nodes stream data to new replicas themselves. A simulated configuration service fills them with
    /// reads instead.
    are_streamed: bool,
    /// The latest epoch that any node has applied.
    epoch: Epoch,
    /// The epoch that was checked before it.
    previous_epoch: Epoch,
    /// The number of keys that have been checked. Behind a front end, a key is unknown until its first request.
    known_keys: usize,
    /// Replicas that are not yet in sync, by key and node.
    transfers: BTreeMap<(usize, usize), PendingTransfer>,
    /// The keys whose partition is shrinking.
    shrinking: BTreeMap<usize, Shrinking>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct PendingTransfer {
    generation: Epoch,
    /// The versions that each source held when the transfer began.
    required: Vec<(usize, Summary)>,
    /// The number of sources whose data may be missing.
    allowed_missing: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Shrinking {
    /// The size of the old replica set.
    size: usize,
    /// The versions that each in-sync replica held when the move began.
    held: Vec<(usize, Summary)>,
}

impl NewReplicaOracle {
    pub(in crate::oracle) fn new(are_streamed: bool) -> Self {
        Self { are_streamed, ..Self::default() }
    }

    /// Records `epoch`, and returns whether it is applied for the first time and must be checked.
    pub(in crate::oracle) fn advance_epoch(&mut self, epoch: Epoch) -> bool {
        let before = self.epoch;
        if epoch > before {
            (self.previous_epoch, self.epoch) = (before, epoch);
        }
        self.are_streamed && epoch > before
    }

    /// Records that the disk of `node` may lose data. Nothing that it held or received is required any more.
    pub(in crate::oracle) fn on_disk_damaged(&mut self, node: usize) {
        for ((_, target), transfer) in &mut self.transfers {
            transfer.required.retain(|(source, _)| *source != node && *target != node);
        }
    }

    /// Records that `target` was allowed to do without `source`.
    pub(in crate::oracle) fn on_source_skipped(&mut self, key: usize, target: usize, source: usize) {
        if let Some(transfer) = self.transfers.get_mut(&(key, target)) {
            transfer.required.retain(|(node, _)| *node != source);
        }
    }

    /// Checks that the remaining replicas of a partition that has shrunk hold what any replica held before.
    pub(in crate::oracle) fn check_reconciled(
        &mut self,
        key: usize,
        replicas: Replicas<'_>,
        durable: &DurabilityOracle,
        is_intact: impl Fn(usize) -> bool,
    ) -> CheckResult {
        let size = replicas.old_replicas().count();
        let in_sync = || replicas.old_replicas().filter(|slot| slot.counted).map(|slot| slot.node.0 as usize - 1);
        if replicas.is_shrinking() {
            let held = in_sync().map(|node| (node, durable.held(node, key).clone()));
            self.shrinking.entry(key).or_insert_with(|| Shrinking { size, held: held.collect() });
            return Ok(());
        }
        let Some(before) = self.shrinking.remove(&key).filter(|before| size < before.size) else { return Ok(()) };
        for (source, held) in before.held.iter().filter(|(source, _)| is_intact(*source)) {
            if let Some(node) = in_sync().find(|node| is_intact(*node) && !durable.held(*node, key).covers(held)) {
                let (node, held, source) = (node_id_at(node), describe_versions(held), node_id_at(*source));
                return fail_check(
                    Property::SafeShrink,
                    format!("the partition has shrunk, but {node} lacks {held}, which {source} held"),
                );
            }
        }
        Ok(())
    }

    /// Records the new replica set of a key, and checks each replica that has become in sync.
    pub(in crate::oracle) fn check_replica_set(
        &mut self,
        (key, info): (usize, &KeyInfo),
        replicas: Replicas<'_>,
        durable: &DurabilityOracle,
        is_intact: impl Fn(usize) -> bool,
    ) -> CheckResult {
        let index = |replica: ReplicaSlot| replica.node.0 as usize - 1;
        let is_new_key = key >= self.known_keys;
        self.known_keys = self.known_keys.max(key + 1);
        for replica in replicas.replicas() {
            let transfer = self
                .transfers
                .remove(&(key, index(replica)))
                .filter(|transfer| transfer.generation == replica.generation);
            if replicas.needs_rebuild(replica.node) {
                let sources =
                    replicas.old_replicas().filter(|source| source.counted).map(index).filter(|at| is_intact(*at));
                // No source has held a key that was first used after the transfer began.
                let is_late = is_new_key && replica.generation <= self.previous_epoch;
                let required = sources.filter(|_| !is_late).map(|source| (source, durable.held(source, key).clone()));
                // For a register it is enough to have the data of one source from every majority.
                let others = replicas.old_replicas().filter(|other| other.node != replica.node).count();
                let allowed_missing = if info.is_register {
                    others.saturating_sub(replicas.old_replicas().count().div_ceil(2))
                } else {
                    0
                };
                let mut transfer = transfer.unwrap_or_else(|| PendingTransfer {
                    generation: replica.generation,
                    required: required.collect(),
                    allowed_missing,
                });
                // A replica that has since left is no longer a source: its acknowledged writes are on the remaining or
                // new replicas.
                transfer
                    .required
                    .retain(|(source, _)| replicas.old_replicas().any(|replica| index(replica) == *source));
                self.transfers.insert((key, index(replica)), transfer);
            } else if let Some(PendingTransfer { required, allowed_missing, .. }) = transfer {
                let held = durable.held(index(replica), key);
                if let Some((source, source_held)) =
                    required.iter().filter(|(_, source_held)| !held.covers(source_held)).nth(allowed_missing)
                {
                    let (source, held, source_held) =
                        (node_id_at(*source), describe_versions(held), describe_versions(source_held));
                    let message = format!(
                        "the new replica on {} is marked in sync with {held}, but source {source} held {source_held} \
                             when the transfer began",
                        replica.node
                    );
                    return fail_check(Property::WholeCopies, message);
                }
            }
        }
        Ok(())
    }
}
