//! The GC floor of a partition, and the fence that raises it. `protocol/gc` describes their use.
//!
//! A node must never know a partition's epoch without its floor, so the floor is stored and sent inside the
//! [`PartitionConfig`].

use super::{ClusterRow, ClusterState, ClusterVersion, PartitionConfig, Replicas, Stage};
use crate::types::id::{Epoch, GroupId, PartitionId, PartitionRef};
use crate::types::version::Hlc;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Starts a new epoch of a partition and raises its floor. It is void unless the partition is still at `epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The partition.
    pub partition: PartitionRef,
    /// The epoch at which the tombstones were confirmed.
    pub epoch: Epoch,
    /// The new floor.
    pub floor: Hlc,
}

impl Replicas<'_> {
    /// Returns whether tombstones can be collected: the partition is not moving, and every replica is in sync. The
    /// floor thus never changes while a replica is being rebuilt.
    pub fn is_collectable(self) -> bool {
        self.stage() == Stage::Settled && self.old_replicas().all(|slot| slot.counted)
    }
}

impl ClusterState {
    /// Returns a partition's GC floor: tombstones up to this timestamp may have been purged. In a chain it is a
    /// sequence number.
    pub fn gc_floor(&self, group: GroupId, partition: PartitionId) -> Hlc {
        self.rows.newest(group, partition).map_or(Hlc::ZERO, |config| config.gc_floor)
    }

    /// Returns the sequence number after which the chains of a group start. It is above zero if the group was added
    /// after a purge, so that no fencing token is issued twice.
    pub fn initial_sequence(&self, group: GroupId) -> u64 {
        self.layout().initial_floors.get(&group).map_or(0, |floor| floor.as_ticks())
    }

    /// Returns the highest applied floor of all chains, or of all other partitions.
    pub(super) fn highest_floor(&self, of_chains: bool) -> Hlc {
        let configs = self.rows.partitions.values().filter(|config| self.is_chain(config.group) == of_chains);
        configs.map(|config| config.gc_floor).max().unwrap_or(Hlc::ZERO)
    }

    /// Returns the rows of the fences that are not void, or `None` if all are.
    pub(super) fn fence_rows(&self, epoch: Epoch, fences: &[Fence]) -> Option<Vec<ClusterRow>> {
        let row = |fence: &Fence| {
            let PartitionRef { group, id: partition } = fence.partition;
            let replicas = self.has_partition(group, partition).then(|| self.applied_replicas(group, partition))?;
            let gc_floor = replicas.floor().max(fence.floor);
            let config = PartitionConfig { epoch, gc_floor, ..replicas.config(group, partition) };
            (replicas.epoch == fence.epoch && replicas.is_collectable()).then_some(ClusterRow::Partition(config))
        };
        let rows: Vec<ClusterRow> = fences.iter().filter_map(row).collect();
        (self.version() > ClusterVersion::INITIAL && !rows.is_empty()).then_some(rows)
    }
}
