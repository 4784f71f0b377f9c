//! Watches of a missing key: the coordinator's position in the chain, and the head's check of it.
//!
//! `types/chain_position.rs` has the argument. The check errs on one side only: if the partition has purged a tombstone
//! that is newer than the position, the watch fails, whichever key that tombstone had.

use super::Chain;
use super::link::{Link, LinkState};
use crate::cluster::ClusterState;
use crate::types::chain_position::ChainPosition;
use crate::types::id::{Key, PartitionRef};
use crate::types::transaction::Transaction;
use crate::types::version::Version;

impl Chain {
    /// See [`crate::Node::chain_position`].
    pub(crate) fn position(&self, cluster: &ClusterState, key: &Key) -> Option<ChainPosition> {
        let location = cluster.locate(key).filter(|location| cluster.is_chain(location.group))?;
        let (group, partition) = (location.group, location.partition);
        let knows_commits = |link: &&Link| matches!(link.stage, LinkState::Open | LinkState::Comparing(_));
        let link = self.links.get(&PartitionRef::new(group, partition)).filter(knows_commits);
        // A node outside the chain knows only the floor.
        let sequence = link.map_or(0, |link| link.committed).max(cluster.gc_floor(group, partition).as_ticks());
        Some(ChainPosition { group, epoch: cluster.partition_epoch(group, partition), sequence })
    }
}

/// Returns the version that a transaction sees for a key without a record. It is the watched one only if the key
/// cannot have been written since the watch began.
pub(super) fn version_without_record(
    cluster: &ClusterState,
    PartitionRef { group, id: partition }: PartitionRef,
    transaction: &Transaction,
) -> Version {
    let Some((watched, since)) = transaction.watched_absence() else { return Version::ABSENT };
    let floor = cluster.gc_floor(group, partition);
    let is_same_log = since.group == group && cluster.replicas(group, partition).recovered_at() <= Some(since.epoch);
    // The watched version is that of a tombstone if the read found one, and the position may lag behind it.
    let is_unchanged = is_same_log && floor.as_ticks() <= since.sequence.max(watched.hlc.as_ticks());
    match is_unchanged {
        true => watched,
        // A bound on the version of the last delete. At zero, nothing has been purged, so there was none.
        false => Version { hlc: floor, ..Version::ABSENT },
    }
}
