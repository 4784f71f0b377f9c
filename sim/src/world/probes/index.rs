//! Index probes: compare all rows that a store derives from its records with a recomputation. Those are the Merkle leaves,
//! the hash entries, the tombstone entries and their count, and the expiry index.

use crate::oracle::{Observation, Property};
use crate::world::context::Context;
use crate::world::machine::host::Host;
use bytes::Bytes;
use quorate_core::storage::store::{IndexStatus, check_index};
use quorate_core::types::id::PartitionRef;
use quorate_core::types::row::{RowKind, RowRange, RowValue};
use std::collections::BTreeSet;

impl Host {
    /// Checks the indexes of `count` of the partitions that clients use, starting at number `from`.
    pub(in crate::world) fn check_indexes(&self, cx: &mut Context, from: usize, count: usize) {
        let wrong_row = |partition: PartitionRef| match self.index_status(partition) {
            IndexStatus::Wrong(key) => Some((partition, key)),
            _ => None,
        };
        let found = cx.keys.partitions(from).take(count).find_map(wrong_row);

        cx.mark_checked(Property::IndexConsistency);
        if let Some((PartitionRef { group, id: partition }, key)) = found {
            let reason = format!("index row {key:?} of partition {partition} of group {group} on {} is wrong", self.id);
            cx.observe(Observation::OperationFailed { property: Property::IndexConsistency, reason });
        }
    }

    /// Returns whether the node has yet to build a partition's index, or to delete a discarded one.
    pub(in crate::world) fn is_backfill_due(&self, partition: PartitionRef) -> bool {
        let Some(cluster) = self.cluster() else { return false };
        let is_unfinished = match self.index_status(partition) {
            IndexStatus::Absent => cluster.replicas(partition.group, partition.id).replica_on(self.id).is_some(),
            status => status != IndexStatus::Complete,
        };
        is_unfinished && !self.tree().is_damaged_anywhere()
    }

    fn index_status(&self, partition: PartitionRef) -> IndexStatus {
        let data = RowRange::data(partition.group, partition.id);
        let index = self.tree().rows(RowRange { kind: RowKind::Index, ..data });
        match check_index(partition.into(), index, self.tree().rows(data)) {
            IndexStatus::Complete => self.wrong_expiry_entry(data).map_or(IndexStatus::Complete, IndexStatus::Wrong),
            status => status,
        }
    }

    /// Returns an entry of a partition's expiry index that is missing or surplus.
    fn wrong_expiry_entry(&self, data: RowRange) -> Option<Bytes> {
        let entry = |(key, value): (&Bytes, &RowValue)| {
            Some(Bytes::from([&value.record()?.earliest_expiry()?.as_ticks().to_be_bytes()[..], key].concat()))
        };
        let mut expected: BTreeSet<Bytes> = self.tree().rows(data).filter_map(entry).collect();
        let mut stored = self.tree().rows(RowRange { kind: RowKind::Expiry, ..data }).map(|(key, _)| key);
        stored.find(|key| !expected.remove(*key)).or(expected.first()).cloned()
    }
}
