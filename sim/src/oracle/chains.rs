//! Chain replication invariants, checked while the chain runs and before a client could notice a violation.
//!
//! An update reported as committed is on every member's disk, in the same order. A node that serves in a new epoch
//! holds every write acknowledged in earlier epochs. A node that serves a local read is a chain member in the latest
//! configuration that any node has applied.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{Epoch, GroupId, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

type Place = (GroupId, PartitionId);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Chains {
    /// For each chain, the latest epoch that any node has applied and its serving members, as zero-based node indexes.
    serving: BTreeMap<Place, (Epoch, Vec<usize>)>,
    /// For each key, the chain position of the last acknowledged write, and its operation.
    acknowledged: BTreeMap<usize, (u64, u32)>,
}

impl Chains {
    pub(super) fn configured(&mut self, cluster: &ClusterState) {
        if !cluster.has_chains() {
            return;
        }
        for (group, partition) in cluster.places().filter(|(group, _)| cluster.is_chain(*group)) {
            let epoch = cluster.partition_epoch(group, partition);
            let (latest, serving) = self.serving.entry((group, partition)).or_default();
            if epoch > *latest {
                let members = cluster.replicas(group, partition).chain().serving;
                (*latest, *serving) = (epoch, members.iter().map(|node| node.0 as usize - 1).collect());
            }
        }
    }

    /// Returns whether no node has applied a later epoch.
    pub(crate) fn is_latest(&self, place: Place, epoch: Epoch) -> bool {
        self.serving.get(&place).is_none_or(|(latest, _)| epoch >= *latest)
    }

    pub(super) fn acknowledged(&mut self, key: usize, place: u64, op: u32) {
        let last = self.acknowledged.entry(key).or_default();
        *last = (*last).max((place, op));
    }

    /// Returns the chain position of the last acknowledged write to `key`.
    pub(crate) fn last_acknowledged(&self, key: usize) -> u64 {
        self.acknowledged.get(&key).map_or(0, |(place, _)| *place)
    }

    pub(super) fn answers_alone(&self, node: usize, place: Place) -> Judgement {
        match self.serving.get(&place) {
            Some((epoch, serving)) if !serving.contains(&node) => {
                let words = format!(
                    "{} served a local read although it is not in the chain as of epoch {epoch}",
                    node_name(node)
                );
                broken(Property::MembersAlone, words)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Reports that the tail declared an update committed although another member lacks it or holds a different one at
    /// that position.
    pub(super) fn lacks(&self, says: usize, lacks: usize, place: u64) -> Judgement {
        let (says, lacks) = (node_name(says), node_name(lacks));
        broken(
            Property::DurableAck,
            format!("{says} reports chain update {place} as committed, but {lacks} does not hold it"),
        )
    }

    /// Checks a node that starts to serve `key` and holds its updates up to position `held`.
    pub(super) fn serves(&self, node: usize, key: usize, held: u64) -> (Judgement, Option<u32>) {
        let Some((place, op)) = self.acknowledged.get(&key).filter(|(place, _)| *place > held) else {
            return (Ok(()), None);
        };
        let words = format!(
            "{} serves a key for which it holds update {held}, but update {place} was acknowledged",
            node_name(node)
        );
        (broken(Property::NoLostAck, words), Some(*op))
    }
}
