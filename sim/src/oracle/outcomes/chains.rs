//! Chain replication invariants, checked while the chain runs and before a client could notice a violation.
//!
//! An update reported as committed is on every member's disk, in the same order. A node that serves in a new epoch
//! holds every write acknowledged in earlier epochs. A node that serves a local read is a chain member in the latest
//! configuration that any node has applied.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{Epoch, PartitionRef};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ChainOracle {
    /// For each chain, the latest epoch that any node has applied and its serving members, as zero-based node indexes.
    serving: BTreeMap<PartitionRef, (Epoch, Vec<usize>)>,
    /// For each key, the chain position of the last acknowledged write, and its operation.
    acknowledged: BTreeMap<usize, (u64, u32)>,
}

impl ChainOracle {
    pub(in crate::oracle) fn on_config_applied(&mut self, cluster: &ClusterState) {
        if !cluster.has_chains() {
            return;
        }
        for PartitionRef { group, id: partition } in
            cluster.each_partition().filter(|partition| cluster.is_chain(partition.group))
        {
            let epoch = cluster.partition_epoch(group, partition);
            let (latest, serving) = self.serving.entry(PartitionRef::new(group, partition)).or_default();
            if epoch > *latest {
                let members = cluster.replicas(group, partition).chain().serving;
                (*latest, *serving) = (epoch, members.iter().map(|node| node.0 as usize - 1).collect());
            }
        }
    }

    /// Returns a chain's serving members in the latest epoch that any node has applied.
    pub(in crate::oracle) fn serving(&self, chain: PartitionRef) -> &[usize] {
        self.serving.get(&chain).map_or(&[], |(_, serving)| serving)
    }

    /// Returns whether no node has applied a later epoch.
    pub(crate) fn is_latest(&self, chain: PartitionRef, epoch: Epoch) -> bool {
        self.serving.get(&chain).is_none_or(|(latest, _)| epoch >= *latest)
    }

    pub(in crate::oracle) fn acknowledged(&mut self, key: usize, position: u64, op: u32) {
        let last = self.acknowledged.entry(key).or_default();
        *last = (*last).max((position, op));
    }

    /// Returns the chain position of the last acknowledged write to `key`.
    pub(crate) fn last_acknowledged(&self, key: usize) -> u64 {
        self.acknowledged.get(&key).map_or(0, |(position, _)| *position)
    }

    pub(in crate::oracle) fn check_local_read(&self, node: usize, chain: PartitionRef) -> CheckResult {
        match self.serving.get(&chain) {
            Some((epoch, serving)) if !serving.contains(&node) => {
                let message = format!(
                    "{} served a local read although it is not in the chain as of epoch {epoch}",
                    node_id_at(node)
                );
                fail_check(Property::MembersAlone, message)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Reports that the tail declared an update committed although another member lacks it or holds a different one at
    /// that position.
    pub(in crate::oracle) fn report_missing_update(&self, tail: usize, member: usize, position: u64) -> CheckResult {
        let (tail, member) = (node_id_at(tail), node_id_at(member));
        fail_check(
            Property::DurableAck,
            format!("{tail} reports chain update {position} as committed, but {member} does not hold it"),
        )
    }

    /// Checks a node that starts to serve `key` and holds its updates up to position `held`.
    pub(in crate::oracle) fn check_serving(&self, node: usize, key: usize, held: u64) -> (CheckResult, Option<u32>) {
        let Some((position, op)) = self.acknowledged.get(&key).filter(|(position, _)| *position > held) else {
            return (Ok(()), None);
        };
        let message = format!(
            "{} serves a key for which it holds update {held}, but update {position} was acknowledged",
            node_id_at(node)
        );
        (fail_check(Property::NoLostAck, message), Some(*op))
    }
}
