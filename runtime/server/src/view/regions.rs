//! What the regions mean for an operator: where `local_quorum` works, and which members can hold no data.

use std::collections::BTreeSet;

use crate::join_request::JoinRequest;
use quorate_core::cluster::DomainKind;
use quorate_core::operator::{JoinerDomains, host_of, joiner_domains};
use quorate_core::types::config::Member;
use quorate_core::types::id::{NodeId, PartitionId};
use quorate_core::types::keyspace::Levels;

use super::ClusterView;

impl ClusterView {
    /// Returns the regions that have a majority of their own replicas of every key that can be asked for at a regional
    /// level. Empty unless the cluster has several regions.
    pub(crate) fn regions_with_local_quorum(&self, is_reachable: impl Fn(NodeId) -> bool) -> BTreeSet<&str> {
        let state = &self.state;
        let has_levels = |group| state.keyspaces_of(group).any(|each| each.rules().levels == Levels::PerRequest);
        let groups: Vec<_> = state.groups().map(|(group, _)| group).filter(|group| has_levels(*group)).collect();
        if groups.is_empty() || !state.has_regions() {
            return BTreeSet::new();
        }
        let has_quorum = |region: &str, group, partition| {
            let replicas = state.replicas(group, PartitionId(partition)).old_replicas();
            let local = replicas.filter(|replica| state.region(replica.node) == Some(region));
            let (all, up) = local.fold((0, 0), |(all, up), replica| {
                (all + 1, up + usize::from(replica.counted && is_reachable(replica.node)))
            });
            2 * up > all
        };
        let mut regions: BTreeSet<&str> = state.members().map(|member| member.region.as_str()).collect();
        regions.retain(|region| {
            groups.iter().all(|&group| (0..state.partitions()).all(|partition| has_quorum(region, group, partition)))
        });
        regions
    }

    /// Returns the failure domains that a node would have as the member `id`.
    pub(crate) fn domains_of_joiner(&self, id: NodeId, request: &JoinRequest) -> JoinerDomains {
        let members = self.state.members().filter_map(|member| Some((member, self.member(member.id)?.peer.as_str())));
        let members: Vec<(&Member, &str)> = members.collect();
        // `config join` writes the host as the rack, without knowing the members that are there now.
        let has_rack = !request.rack.is_empty() && request.rack != host_of(&request.peer);
        let is_named = [!request.region.is_empty(), !request.zone.is_empty(), has_rack];
        joiner_domains(request.member(id), is_named, &request.peer, &members)
    }

    /// Explains why the vote or, if `restores`, the replicas of a member that is down do not move by themselves.
    pub(crate) fn majority_note(&self, down: NodeId, is_up: impl Fn(NodeId) -> bool, restores: bool) -> Option<String> {
        let replica =
            || self.state.replica_kept_by(down, &is_up).map(|kept| (kept, "replicas", "a partition's replicas"));
        let voter = || self.state.voter_kept_by(down, &is_up).map(|kept| (kept, "vote", "the voters"));
        let ((successor, kind), what, set) = restores.then(replica).flatten().or_else(voter)?;
        let domain = match kind {
            DomainKind::Region => &successor.region,
            DomainKind::Zone => &successor.zone,
            DomainKind::Host | DomainKind::Rack => &successor.rack,
        };
        Some(format!(
            "keeps its {what}, because {} {domain} would otherwise get a majority of {set}. To accept that: quorate \
             cluster remove {} --lost",
            kind.label(),
            self.name_of(down),
        ))
    }

    /// Returns a note if every keyspace keeps its replicas in other regions than that of this member.
    pub(crate) fn unused_region_note(&self, member: NodeId) -> Option<String> {
        let (region, keyspaces) = (self.state.region(member)?, self.state.keyspaces());
        let is_unused = keyspaces.iter().all(|each| !each.regions.is_empty() && !each.regions.contains_key(region));
        let used: BTreeSet<&String> = keyspaces.iter().flat_map(|keyspace| keyspace.regions.keys()).collect();
        is_unused.then(|| {
            format!(
                "holds no data, because its region is {region:?} and the keyspaces use only {:?}. Place replicas \
                 there with quorate cluster keyspace. To change its region instead, remove it and add it again with an \
                 empty data directory",
                Vec::from_iter(used)
            )
        })
    }
}
