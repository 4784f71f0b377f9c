//! The partitions that this node replicates, cached so that background work need not visit all of the cluster's.

use crate::cluster::ClusterState;
use crate::types::id::{NodeId, PartitionRef};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Derived from the cluster state, and not serialized. `None` until the node handles its next input.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalPartitions(Option<BTreeSet<PartitionRef>>);

impl LocalPartitions {
    /// Computes the set, unless that has been done.
    pub(crate) fn load(&mut self, cluster: &ClusterState, me: NodeId) {
        self.0.get_or_insert_with(|| cluster.each_partition().filter(|at| is_local(cluster, me, *at)).collect());
    }

    /// Follows a change of some replica sets. Returns the partitions that are new on this node.
    pub(crate) fn update(
        &mut self,
        cluster: &ClusterState,
        me: NodeId,
        changed: &BTreeSet<PartitionRef>,
    ) -> Vec<PartitionRef> {
        let local = self.0.as_mut().expect("the set is loaded before any input is handled");
        let mut added = Vec::new();
        for &partition in changed {
            if !is_local(cluster, me, partition) {
                local.remove(&partition);
            } else if local.insert(partition) {
                added.push(partition);
            }
        }
        added
    }

    /// Returns the partitions in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = PartitionRef> + '_ {
        self.0.iter().flatten().copied()
    }

    pub(crate) fn check_invariants(&self, cluster: &ClusterState, me: NodeId) {
        let actual = cluster.each_partition().filter(|at| is_local(cluster, me, *at));
        assert!(self.0.is_none() || self.iter().eq(actual), "the cached partitions must follow the cluster state");
    }
}

fn is_local(cluster: &ClusterState, me: NodeId, PartitionRef { group, id: partition }: PartitionRef) -> bool {
    cluster.replicas(group, partition).replica_on(me).is_some()
}
