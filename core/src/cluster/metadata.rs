//! The methods of [`ClusterState`] that other crates of the workspace call with internal types.
//!
//! `ClusterState` is also a released type, so a public method of its own would become part of the released API.

use super::{Change, ChangeError, ClusterRow, ClusterState, PartitionConfig};
use crate::types::id::{EntryId, Epoch, GroupId, NodeId, PartitionId, PartitionRef};
use alloc::vec::Vec;

/// Reads and changes cluster metadata.
pub trait Metadata {
    /// Returns the rows that the change at `entry` produces, and the reason if it is invalid.
    fn rows_for(&self, entry: EntryId, known: Epoch, change: &Change) -> (Vec<ClusterRow>, Option<ChangeError>);
    /// Merges a row. A row older than the current one is ignored.
    fn merge_row(&mut self, row: ClusterRow);
    /// Returns all rows except those learned from peers.
    fn snapshot(&self) -> impl Iterator<Item = ClusterRow>;
    /// Returns a partition's configuration.
    fn config_of(&self, group: GroupId, partition: PartitionId) -> PartitionConfig;
    /// Returns all partitions of all groups.
    fn each_partition(&self) -> impl Iterator<Item = PartitionRef>;
    /// Returns the partitions whose replicas have been changed since bootstrap.
    fn each_changed_partition(&self) -> impl Iterator<Item = PartitionRef>;
    /// Returns whether a node's replica is still being rebuilt, but already counts toward regional levels.
    fn is_in_sync_for_region(&self, partition: PartitionRef, node: NodeId) -> bool;
}

impl Metadata for ClusterState {
    fn rows_for(&self, entry: EntryId, known: Epoch, change: &Change) -> (Vec<ClusterRow>, Option<ChangeError>) {
        Self::rows_for(self, entry, known, change)
    }

    fn merge_row(&mut self, row: ClusterRow) {
        Self::merge_row(self, row);
    }

    fn snapshot(&self) -> impl Iterator<Item = ClusterRow> {
        Self::snapshot(self)
    }

    fn config_of(&self, group: GroupId, partition: PartitionId) -> PartitionConfig {
        Self::config_of(self, group, partition)
    }

    fn each_partition(&self) -> impl Iterator<Item = PartitionRef> {
        self.groups().flat_map(|(group, _)| self.partitions_in(group))
    }

    fn each_changed_partition(&self) -> impl Iterator<Item = PartitionRef> {
        self.rows.partitions.keys().copied()
    }

    fn is_in_sync_for_region(&self, partition: PartitionRef, node: NodeId) -> bool {
        Self::is_in_sync_for_region(self, partition, node)
    }
}
