//! Regions: whose answers are enough where it matters from where they come, and who stands in for whom.
//!
//! A company with an office on each continent: some matters the office decides alone, some need a majority in every office,
//! and who is ill is stood in for by a colleague next door before anybody calls overseas.
//!
//! A level that counts by regions is a list of requirements for the same tally as any other: one for each region that has
//! homes, and while a partition moves for each side of the move. A region without homes needs nobody.
//!
//! Sources: scylladb#6905 (one of none was waited for), scylladb#994 (the new side of a move was left out).

use super::{ClusterState, Home, Replicas, Stage};
use crate::cluster::quorum::{Requirement, Tally, Target};
use crate::types::config::Member;
use crate::types::id::{GroupId, NodeId, PartitionId};
use crate::types::keyspace::{Need, Regional};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

impl ClusterState {
    /// Where a member is; `None` for a stranger.
    pub fn region(&self, node: NodeId) -> Option<&str> {
        let member = match self.rows.members.get(&node) {
            Some(row) => Some(&row.member),
            None => {
                let founders = self.base.founding.members();
                founders.binary_search_by_key(&node, |member| member.id).ok().map(|at| &founders[at])
            }
        };
        member.map(|member| &member.region[..])
    }

    /// Whether any two members are in different regions: most clusters need not ask where anybody is.
    pub fn has_regions(&self) -> bool {
        self.base.has_regions || !self.rows.members.is_empty() && self.regions().len() > 1
    }

    fn regions(&self) -> BTreeSet<&str> {
        self.members().map(|member| &member.region[..]).collect()
    }

    /// Counts the answers of a phase that `by` coordinates. All homes are asked, but for a read that needs none from other
    /// regions. `None` if only homes in its own region count and there are none.
    pub fn tally(&self, place: (GroupId, PartitionId), need: Need, by: NodeId, is_read: bool) -> Option<Tally> {
        let replicas = self.replicas(place.0, place.1);
        match need {
            Need::Homes(homes) => Some(replicas.tally(homes)),
            Need::Regional(regional) => self.regional_tally(replicas, regional, by, is_read),
        }
    }

    fn regional_tally(&self, replicas: Replicas<'_>, level: Regional, by: NodeId, is_read: bool) -> Option<Tally> {
        let own = self.region(by);
        let counts = |home: &Home| !level.is_local() || self.region(home.node) == own;
        if !replicas.homes().any(|home| counts(&home)) {
            return None;
        }
        let is_near_enough = is_read && level.is_local() && replicas.stage() == Stage::Settled;
        let asked = replicas.homes().filter(|home| !is_near_enough || counts(home));
        let targets: Vec<Target> = asked.map(|home| Target::home(home.node)).collect();
        let at = |node: NodeId| targets.iter().position(|target| target.node == node).expect("who counts is asked");
        let mut requirements = Vec::new();
        let (old, new): (Vec<Home>, Vec<Home>) = (replicas.old_homes().collect(), replicas.new_homes().collect());
        for side in [old, new].into_iter().filter(|side| !side.is_empty()) {
            let mut regions: BTreeMap<Option<&str>, (u32, u8)> = BTreeMap::new();
            for home in side.iter().filter(|home| counts(home)) {
                let (set, homes) = regions.entry(self.region(home.node)).or_default();
                // A copy that does not count is still one of those of which a majority is needed.
                *set |= u32::from(home.counted) << at(home.node);
                *homes += 1;
            }
            if regions.is_empty() {
                // The region has homes on the other side of the move alone. What is written must not leave with them, and what
                // was written before has perhaps not come to them yet.
                let set = side.iter().filter(|home| home.counted).fold(0, |set, home| set | 1 << at(home.node));
                requirements.push(Requirement { set, needed: 1 });
            }
            requirements.extend(regions.into_values().map(|(set, homes)| {
                let needed = if level == Regional::LocalOne { 1 } else { homes / 2 + 1 };
                Requirement { set, needed }
            }));
        }
        let first = requirements.remove(0);
        Some(Tally::new(targets, first, requirements))
    }

    /// Members that stand in for the homes of a partition, in order of preference: of each region two more than the partition
    /// has homes. Who keeps copies in their racks comes last, and else a hash of the names decides, so that nobody stands in
    /// for everybody.
    ///
    /// Source: Thaler, Ravishankar, *A Name-Based Mapping Scheme for Rendezvous* (1996).
    pub fn fallbacks(&self, group: GroupId, partition: PartitionId) -> Vec<NodeId> {
        let replicas = self.replicas(group, partition);
        let homes: Vec<NodeId> = replicas.homes().map(|home| home.node).collect();
        let domain = |member: &Member| (member.region.clone(), member.zone.clone(), member.rack.clone());
        let taken: Vec<_> = self.members().filter(|member| homes.contains(&member.id)).map(domain).collect();
        let rank = |member: &Member| {
            let mut name = [0; 7];
            name[..4].copy_from_slice(&member.id.0.to_le_bytes());
            name[4] = group.0;
            name[5..].copy_from_slice(&partition.0.to_le_bytes());
            (taken.contains(&domain(member)), xxhash_rust::xxh3::xxh3_64(&name))
        };
        // Who leaves is not given more to hand over.
        let may = |member: &&Member| !homes.contains(&member.id) && !self.is_leaving(member.id);
        let others = self.members().filter(may);
        let mut ranked: Vec<_> = others.map(|member| (rank(member), member.id, &member.region[..])).collect();
        ranked.sort_unstable();
        let mut taken: BTreeMap<&str, usize> = BTreeMap::new();
        ranked.retain(|(.., region)| {
            let of_region = taken.entry(region).or_default();
            *of_region += 1;
            *of_region <= homes.len() + 2
        });
        ranked.into_iter().map(|(_, node, _)| node).collect()
    }

    /// Whether the region of `by` has a home of a partition, on either side of a move.
    pub fn is_local_to(&self, (group, partition): (GroupId, PartitionId), by: NodeId) -> bool {
        let own = self.region(by);
        self.replicas(group, partition).homes().any(|home| self.region(home.node) == own)
    }
}
