//! The routing advice for cluster clients: the master of each slot, and the port to which they should connect.

use std::collections::BTreeSet;

use quorate_core::cluster::availability::WriteLimits;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Regional;

use super::{Cluster, MemberView};

impl Cluster {
    /// Returns the runs of slots that have the same master, each with that member's index.
    pub(crate) fn master_ranges(&self) -> Vec<(u16, u16, usize)> {
        let (view, regions) = (self.view(), self.slot_map_regions());
        let own = view.region_of(view.members()[view.me()].id);
        // A region without replicas uses the map of another.
        let region = regions.iter().find(|region| *region == own).or(regions.first());
        self.master_ranges_in(region.map(String::as_str), &self.write_limits.borrow())
    }

    /// Returns the runs of slots of which this node is the master in any slot map. They can overlap. A client of another
    /// region comes here for the slots that have no reachable replica there.
    pub(crate) fn own_ranges(&self) -> Vec<(u16, u16)> {
        let (me, regions) = (self.view().me(), self.slot_map_regions());
        let regions: Vec<Option<&str>> =
            if regions.is_empty() { vec![None] } else { regions.iter().map(|region| Some(region.as_str())).collect() };
        // A client may have got its map before a member became slow.
        let limits = [&self.write_limits.borrow(), &WriteLimits::default()];
        let ranges = regions.iter().flat_map(|region| limits.map(|limits| self.master_ranges_in(*region, limits)));
        let own = ranges.flatten().filter(|&(.., master)| master == me).map(|(first, last, _)| (first, last));
        own.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the regions that have a slot map of their own: those with replicas, if the default keyspace has a local
    /// level. The coordinator's region decides which replicas such a level waits for.
    fn slot_map_regions(&self) -> BTreeSet<String> {
        let view = self.view();
        let level = view.keyspace(b"").and_then(|(_, keyspace)| keyspace.level);
        if !matches!(level, Some(Regional::LocalOne | Regional::LocalQuorum)) {
            return BTreeSet::new();
        }
        let replicas: BTreeSet<usize> = view.slot_ranges().into_iter().flat_map(|(.., replicas)| replicas).collect();
        replicas.into_iter().map(|replica| view.region_of(view.members()[replica].id).to_owned()).collect()
    }

    fn master_ranges_in(&self, region: Option<&str>, limits: &WriteLimits) -> Vec<(u16, u16, usize)> {
        let mut ranges: Vec<(u16, u16, usize)> = Vec::new();
        let view = self.view();
        let is_local = |node| region.is_none_or(|region| view.region_of(node) == region);
        for (first, last, replicas) in view.slot_ranges_preferring(is_local) {
            let rank = |replica: &&usize| {
                let id = view.members()[**replica].id;
                (!self.is_reachable(id), limits.is_unusable(id), !is_local(id), limits.is_degraded(id))
            };
            let master = *replicas.iter().min_by_key(rank).expect("a range has a replica");
            match ranges.last_mut() {
                Some(before) if before.2 == master => before.1 = last,
                Some(_) | None => ranges.push((first, last, master)),
            }
        }
        ranges
    }

    /// Records the port of a node's listener for cluster clients, or that it has none.
    pub(crate) fn set_cluster_port(&self, node: NodeId, port: Option<u16>) {
        self.cluster_ports.borrow_mut().insert(node, port);
    }

    /// Returns the port at which cluster clients should reach a member: its client port unless it has announced another.
    pub(crate) fn port_for_cluster_clients(&self, member: &MemberView) -> u16 {
        self.cluster_ports.borrow().get(&member.id).copied().flatten().unwrap_or(member.port)
    }
}
