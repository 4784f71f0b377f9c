//! Fallback oracle: a fallback replica gives up a record, which may be the only copy, only after the replicas have it.

use super::handoff::Delivery;
use super::topics::{Topics, WRITE};
use super::{Check, Subscriber};
use crate::oracle::observation::RecordChange;
use crate::oracle::property::Property::HintsArrive;
use quorate_core::cluster::ClusterState;
use quorate_core::io::message::{Body, ReplicaRequest, TimestampRule};
use quorate_core::io::storage_op::Step;
use quorate_core::types::id::NodeId;
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_core::types::version::Summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct FallbackOracle {
    /// A read at a local level writes back only within its region. These are the versions that it has sent to a
    /// fallback, by fallback, key, and replica in another region.
    local_write_backs: BTreeMap<(NodeId, usize, NodeId), Summary>,
}

impl Subscriber for FallbackOracle {
    const TOPICS: Topics = WRITE;
}

impl FallbackOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, has_local_read: impl Fn(usize) -> bool) {
        for step in check.storage_steps() {
            let Step::Merge { row: Row { range: RowRange { kind: RowKind::Hint, .. }, key }, record } = step else {
                continue;
            };
            let coordinator = match check.received() {
                Some((_, Body::Replica(ReplicaRequest::Store { stamp: TimestampRule::Fresh, .. }))) => return,
                Some((from, Body::Replica(_))) => from,
                // A coordinator that is its own fallback sends no message.
                _ => check.id,
            };
            let key = check.keys.index_of(key);
            let is_remote = |node: NodeId| check.cluster.region(node) != check.cluster.region(coordinator);
            let is_hinted = |node: NodeId| {
                check.storage_steps().any(|step| {
matches!(step, Step::Put { row, .. } if Delivery::of_hint(check, row).is_some_and(|hint| (hint.target, hint.key) == (node, key)))
})
            };
            let replicas = check.replicas(key).into_iter().flat_map(|all| all.replicas()).map(|slot| slot.node);
            for remote in replicas.filter(|node| is_remote(*node) && !is_hinted(*node) && has_local_read(key)) {
                self.local_write_backs
                    .entry((check.id, key, remote))
                    .or_insert(Summary::ABSENT)
                    .join(&record.summary());
            }
        }
    }

    pub(super) fn on_change(&self, check: &Check<'_>, change: &RecordChange, is_any_disk_damaged: bool) {
        let is_checked = change.row.range.kind == RowKind::Hint && !check.view.has_lost_rows;
        let Some(before) = change.before.as_ref().filter(|_| is_checked).map(|record| record.summary()) else { return };
        if change.after.as_ref().is_none_or(|after| !after.summary().covers(&before)) {
            for delivery in self.deliveries(check, &change.row, &before, is_any_disk_damaged) {
                check.require(HintsArrive, delivery.key, delivery.is_done(check), || {
                    format!("has deleted its fallback record, but {} has not stored version {before}", delivery.target)
                });
            }
        }
    }

    /// Returns the deliveries of all the fallback records on the node's disk.
    pub(super) fn stored_deliveries(&self, check: &Check<'_>, is_any_disk_damaged: bool) -> Vec<Delivery> {
        let rows = check.view.tree.of_kind(RowKind::Hint).map(|(range, key, _)| range.row(key.clone()));
        rows.flat_map(|row| self.deliveries(check, &row, &check.stored(&row), is_any_disk_damaged)).collect()
    }

    /// Returns a delivery of a fallback record to each in-sync replica. A replica that was created later may have been
    /// left to copy it from a disk that is lost.
    fn deliveries(&self, check: &Check<'_>, row: &Row, versions: &Summary, is_any_disk_damaged: bool) -> Vec<Delivery> {
        let key = check.keys.index_of(&row.key);
        let lacks_only_write_backs = |target: NodeId| {
            self.local_write_backs.get(&(check.id, key, target)).cloned().is_some_and(|mut known| {
                known.join(check.durable.ever_held(target.0 as usize - 1, key));
                known.covers(versions)
            })
        };
        check
            .cluster
            .replicas(row.range.group, row.range.partition)
            .old_replicas()
            .filter(|slot| slot.counted && (slot.generation == ClusterState::BOOTSTRAP_EPOCH || !is_any_disk_damaged))
            .filter(|slot| !lacks_only_write_backs(slot.node))
            .map(|slot| Delivery { target: slot.node, key, versions: versions.clone() })
            .collect()
    }
}
