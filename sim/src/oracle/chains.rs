//! D1 to D5: what holds of a chain while it lives, long before a client could notice.
//!
//! What everybody is said to have is on the disk of each member, in one order. Whoever serves under a new epoch holds all that was
//! acknowledged under those before. And whoever answers a read alone is a member by all that anybody has read of the cluster.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{Epoch, GroupId, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

type Place = (GroupId, PartitionId);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Chains {
    /// Of each chain who serves under the latest epoch that any node acts by; nodes count from 0.
    serving: BTreeMap<Place, (Epoch, Vec<usize>)>,
    /// Of each key the place of the last acknowledged write, and which operation that was.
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

    /// Whether nobody knows of a later epoch.
    pub(crate) fn is_latest(&self, place: Place, epoch: Epoch) -> bool {
        self.serving.get(&place).is_none_or(|(latest, _)| epoch >= *latest)
    }

    pub(super) fn acknowledged(&mut self, key: usize, place: u64, op: u32) {
        let last = self.acknowledged.entry(key).or_default();
        *last = (*last).max((place, op));
    }

    /// Up to which place a key's writes were acknowledged.
    pub(crate) fn last_acknowledged(&self, key: usize) -> u64 {
        self.acknowledged.get(&key).map_or(0, |(place, _)| *place)
    }

    pub(super) fn answers_alone(&self, node: usize, place: Place) -> Judgement {
        match self.serving.get(&place) {
            Some((epoch, serving)) if !serving.contains(&node) => {
                let words =
                    format!("{} answers a read alone, and was left out of the chain at {epoch}", node_name(node));
                broken(Property::MembersAlone, words)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The last member says that everybody has an update; this one does not, or has another in its place.
    pub(super) fn lacks(&self, says: usize, lacks: usize, place: u64) -> Judgement {
        let (says, lacks) = (node_name(says), node_name(lacks));
        broken(Property::DurableAck, format!("{says} says that the chain has update {place}, and {lacks} does not"))
    }

    /// A node serves a key from now on, and holds of it what was written up to a place.
    pub(super) fn serves(&self, node: usize, key: usize, held: u64) -> (Judgement, Option<u32>) {
        let Some((place, op)) = self.acknowledged.get(&key).filter(|(place, _)| *place > held) else {
            return (Ok(()), None);
        };
        let words =
            format!("{} serves a key of which it holds update {held}, and {place} was acknowledged", node_name(node));
        (broken(Property::NoLostAck, words), Some(*op))
    }
}
