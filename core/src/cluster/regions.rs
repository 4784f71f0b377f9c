//! Region-aware quorums and the choice of fallback replicas.
//!
//! A regional consistency level becomes a list of requirements for an ordinary tally: one per region that has replicas
//! and, during a move, per side of the move. A region without replicas has no requirement. Fallback replicas are chosen
//! in every region, so that a nearby one can be used before a remote one.
//!
//! Sources: scylladb#6905 (a request waited for one of zero replicas), scylladb#994 (the new side of a move was left
//! out).

use super::level::Scaling;
use super::{ClusterState, ReplicaSlot, Replicas, Stage};
use crate::cluster::quorum::{Requirement, Tally, Target};
use crate::types::config::Member;
use crate::types::id::{GroupId, NodeId, PartitionId, PartitionRef};
use crate::types::keyspace::{Need, Regional};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

impl ClusterState {
    /// Returns a node's region, or `None` for an unknown node.
    pub fn region(&self, node: NodeId) -> Option<&str> {
        self.known_member(node).map(|member| &member.region[..])
    }

    /// Returns a current or former member.
    pub(super) fn known_member(&self, node: NodeId) -> Option<&Member> {
        match self.rows.members.get(&node) {
            Some(row) => Some(&row.member),
            None => {
                let bootstrap_members = self.base.bootstrap.members();
                bootstrap_members.binary_search_by_key(&node, |member| member.id).ok().map(|at| &bootstrap_members[at])
            }
        }
    }

    /// Returns whether the members span more than one region. Most clusters can skip all region lookups.
    pub fn has_regions(&self) -> bool {
        self.census.has_regions
    }

    /// Returns the tally for a request phase run by `coordinator`. All replicas are targets, except for a read that
    /// needs none from other regions. Returns `None` if the level is local and the coordinator's region has no
    /// replicas.
    pub fn tally(
        &self,
        partition: (GroupId, PartitionId),
        need: Need,
        coordinator: NodeId,
        is_read: bool,
    ) -> Option<Tally> {
        self.scaled_tally(partition.into(), (need, Scaling::Fixed), coordinator, is_read)
    }

    /// Like [`Self::tally`], for a level that depends on the size of each replica set.
    pub(crate) fn scaled_tally(
        &self,
        partition: PartitionRef,
        (need, scaling): (Need, Scaling),
        coordinator: NodeId,
        is_read: bool,
    ) -> Option<Tally> {
        let replicas = self.replicas(partition.group, partition.id);
        match need {
            Need::Replicas(count) => Some(replicas.tally_by_size(|size| scaling.needed(count, size))),
            Need::Regional(regional) => self.regional_tally(partition, replicas, regional, coordinator, is_read),
        }
    }

    fn regional_tally(
        &self,
        partition: PartitionRef,
        replicas: Replicas<'_>,
        level: Regional,
        coordinator: NodeId,
        is_read: bool,
    ) -> Option<Tally> {
        let local_region = self.region(coordinator);
        let is_relevant = |replica: &ReplicaSlot| !level.is_local() || self.region(replica.node) == local_region;
        if !replicas.replicas().any(|replica| is_relevant(&replica)) {
            return None;
        }
        let is_local_read = is_read && level.is_local() && replicas.stage() == Stage::Settled;
        let contacted = replicas.replicas().filter(|replica| !is_local_read || is_relevant(replica));
        let targets: Vec<Target> = contacted.map(|replica| Target::replica(replica.node)).collect();
        let index_of = |node: NodeId| {
            targets.iter().position(|target| target.node == node).expect("every counted replica is a target")
        };
        let mut requirements = Vec::new();
        let (old, new): (Vec<ReplicaSlot>, Vec<ReplicaSlot>) =
            (replicas.old_replicas().collect(), replicas.new_replicas().collect());
        for side in [old, new].into_iter().filter(|side| !side.is_empty()) {
            let mut regions: BTreeMap<Option<&str>, (u32, u8)> = BTreeMap::new();
            for replica in side.iter().filter(|replica| is_relevant(replica)) {
                let (set, replica_ids) = regions.entry(self.region(replica.node)).or_default();
                // An out-of-sync replica cannot ack, but still counts toward the size of the majority.
                *set |= u32::from(self.counts_in_region(partition, *replica)) << index_of(replica.node);
                *replica_ids += 1;
            }
            if regions.is_empty() {
                // The region has replicas only on the other side of the move. Require one ack from this side too: a new
                // write must not leave with the region's replicas, and earlier writes may not have reached them yet.
                let set = side
                    .iter()
                    .filter(|replica| replica.counted)
                    .fold(0, |set, replica| set | 1 << index_of(replica.node));
                requirements.push(Requirement { set, needed: 1 });
            }
            requirements.extend(regions.into_values().map(|(set, replica_ids)| {
                let needed = if level == Regional::LocalOne { 1 } else { replica_ids / 2 + 1 };
                Requirement { set, needed }
            }));
        }
        let first = requirements.remove(0);
        Some(Tally::new(targets, first, requirements))
    }

    /// Returns a partition's fallback replicas in order of preference: per region, two more than the partition has
    /// replicas. Members that share a rack with a replica come last. Otherwise rendezvous hashing decides, which
    /// spreads the load over the members.
    ///
    /// Source: Thaler, Ravishankar, *A Name-Based Mapping Scheme for Rendezvous* (1996).
    pub fn fallbacks(&self, group: GroupId, partition: PartitionId) -> Vec<NodeId> {
        let replicas = self.replicas(group, partition);
        let replicas: Vec<NodeId> = replicas.replicas().map(|replica| replica.node).collect();
        let holders: Vec<&Member> =
            replicas.iter().filter(|node| self.is_member(**node)).filter_map(|node| self.known_member(*node)).collect();
        let shares_rack = |member: &Member| {
            holders.iter().any(|it| it.rack == member.rack && it.zone == member.zone && it.region == member.region)
        };
        let hash = |member: &Member| {
            let mut hash_input = [0; 7];
            hash_input[..4].copy_from_slice(&member.id.0.to_le_bytes());
            hash_input[4] = group.0;
            hash_input[5..].copy_from_slice(&partition.0.to_le_bytes());
            xxhash_rust::xxh3::xxh3_64(&hash_input)
        };
        // A leaving member must not be given more data to hand over.
        let is_eligible = |member: &&Member| !replicas.contains(&member.id) && !self.is_leaving(member.id);
        // Requests call this, so keep only the best of each region instead of sorting all members.
        let per_region = replicas.len() + 2;
        let mut by_region: BTreeMap<Option<&str>, Vec<(bool, u64, NodeId)>> = BTreeMap::new();
        for member in self.members().filter(is_eligible) {
            let best = by_region.entry(self.has_regions().then_some(&member.region)).or_default();
            let rank = (shares_rack(member), hash(member), member.id);
            if best.get(per_region - 1).is_none_or(|last| rank < *last) {
                best.insert(best.partition_point(|other| *other < rank), rank);
                best.truncate(per_region);
            }
        }
        let mut ranked: Vec<_> = by_region.into_values().flatten().collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(.., node)| node).collect()
    }

    /// Returns whether the coordinator's region has a replica of the partition, on either side of a move.
    pub(crate) fn has_local_replica(&self, (group, partition): (GroupId, PartitionId), coordinator: NodeId) -> bool {
        let local_region = self.region(coordinator);
        self.replicas(group, partition).replicas().any(|replica| self.region(replica.node) == local_region)
    }
}
