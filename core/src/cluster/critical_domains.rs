//! Critical failure domains: the regions, zones, racks and hosts whose loss would stop requests that succeed now.
//!
//! Requests are those at a keyspace's default levels, through a member that remains. A domain with one member is left
//! out, because the number of tolerated failures covers it, and so is one with all members.

use super::ClusterState;
use super::availability::RegionCounts;
use crate::types::config::Member;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::keyspace::{Consistency, Need, Regional};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// A level of failure domains. Of several domains with the same members, the first kind names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DomainKind {
    /// A region.
    Region,
    /// A zone of a region.
    Zone,
    /// A machine. The metadata does not record it, so it may span other domains.
    Host,
    /// A rack of a zone.
    Rack,
}

/// A failure domain that the cluster cannot do without.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CriticalDomain {
    /// Its level.
    pub kind: DomainKind,
    /// Its name, which is unique only within the enclosing domain.
    pub name: String,
    /// Its members.
    pub members: BTreeSet<NodeId>,
    /// The prefixes of the keyspaces in which requests would fail.
    pub keyspaces: BTreeSet<Bytes>,
    /// Whether the Raft voters would lose their majority.
    pub loses_voter_majority: bool,
}

/// The members that serve, now or after the loss of a domain.
struct Survivors<'a> {
    cluster: &'a ClusterState,
    /// Sorted by id.
    nodes: Vec<NodeId>,
    regions: BTreeSet<&'a str>,
    has_voter_majority: bool,
    chain_members_min: u8,
}

impl DomainKind {
    /// Returns the name used in the status.
    pub fn label(self) -> &'static str {
        match self {
            Self::Region => "region",
            Self::Zone => "zone",
            Self::Host => "host",
            Self::Rack => "rack",
        }
    }
}

/// Returns the critical domains in order of their kind, given the members that serve and the hosts that are known.
pub fn critical_domains(
    cluster: &ClusterState,
    is_serving: impl Fn(NodeId) -> bool,
    hosts: &BTreeMap<NodeId, &str>,
    chain_members_min: u8,
) -> Vec<CriticalDomain> {
    let mut domains = all_domains(cluster, hosts);
    if domains.is_empty() {
        return domains;
    }

    let now = Survivors::new(cluster, chain_members_min, is_serving);
    let mut held: BTreeMap<NodeId, Vec<PartitionRef>> = BTreeMap::new();
    for partition in cluster.groups().flat_map(|(group, _)| cluster.partitions_in(group)) {
        for replica in cluster.replicas(partition.group, partition.id).old_replicas() {
            held.entry(replica.node).or_default().push(partition);
        }
    }

    for domain in &mut domains {
        let after = Survivors::new(cluster, chain_members_min, |node| now.has(node) && !domain.members.contains(&node));
        domain.loses_voter_majority = now.has_voter_majority && !after.has_voter_majority;
        for (at, keyspace) in cluster.keyspaces().iter().enumerate() {
            let group = cluster.group_of_keyspace(at);
            let stops = |partition| {
                let mut access = [true, false].into_iter();
                access.any(|is_read| !after.serves(partition, at, is_read) && now.serves(partition, at, is_read))
            };
            // A partition without a replica in the domain can only miss its voters, or the last fallback replicas.
            let is_critical = if domain.loses_voter_majority || after.nodes.len() < 2 * usize::from(keyspace.n) {
                cluster.partitions_in(group).any(stops)
            } else {
                let partitions = domain.members.iter().filter_map(|node| held.get(node)).flatten();
                partitions.copied().filter(|partition| partition.group == group).any(stops)
            };
            domain.keyspaces.extend(is_critical.then(|| keyspace.prefix.clone()));
        }
    }
    domains.retain(|domain| domain.loses_voter_majority || !domain.keyspaces.is_empty());
    domains
}

/// Returns each distinct domain that has several members, but not all.
fn all_domains(cluster: &ClusterState, hosts: &BTreeMap<NodeId, &str>) -> Vec<CriticalDomain> {
    let mut by_path: BTreeMap<(DomainKind, [&str; 3]), BTreeSet<NodeId>> = BTreeMap::new();
    for Member { id, region, zone, rack } in cluster.members() {
        let paths = [
            (DomainKind::Region, ["", "", region]),
            (DomainKind::Zone, ["", region, zone]),
            (DomainKind::Rack, [region.as_str(), zone, rack]),
        ];
        for path in paths.into_iter().chain(hosts.get(id).map(|host| (DomainKind::Host, ["", "", host]))) {
            by_path.entry(path).or_default().insert(*id);
        }
    }

    let mut seen = BTreeSet::new();
    by_path.retain(|_, members| (2..cluster.members_len()).contains(&members.len()) && seen.insert(members.clone()));
    let domains = by_path.into_iter().map(|((kind, [.., name]), members)| CriticalDomain {
        kind,
        name: name.into(),
        members,
        keyspaces: BTreeSet::new(),
        loses_voter_majority: false,
    });
    domains.collect()
}

impl<'a> Survivors<'a> {
    fn new(cluster: &'a ClusterState, chain_members_min: u8, remains: impl Fn(NodeId) -> bool) -> Self {
        let members = cluster.members().filter(|member| remains(member.id));
        let (nodes, regions) = members.map(|member| (member.id, member.region.as_str())).unzip();
        let voting = cluster.voters().iter().filter(|it| remains(it.node) && cluster.as_voter(it.node) == Some(**it));
        Self {
            cluster,
            nodes,
            regions,
            chain_members_min,
            has_voter_majority: 2 * voting.count() > cluster.voters().len(),
        }
    }

    fn has(&self, node: NodeId) -> bool {
        self.nodes.binary_search(&node).is_ok()
    }

    /// Returns whether a partition serves reads or writes of the keyspace with the number `at`.
    fn serves(&self, partition: PartitionRef, at: usize, is_read: bool) -> bool {
        let cluster = self.cluster;
        let keyspace = &cluster.keyspaces()[at];
        let replicas = cluster.replicas(partition.group, partition.id);
        let up = || replicas.old_replicas().filter(|replica| self.has(replica.node));
        let serving = up().filter(|replica| replica.counted).count();
        let in_sync = replicas.old_replicas().filter(|replica| replica.counted).count();
        if cluster.is_chain(partition.group) {
            let needed = if is_read { 1 } else { self.chain_members_min.clamp(1, replicas.size()) };
            // Only the Raft leader can take a failed member out of the chain.
            return serving >= needed.into() && (serving == in_sync || self.has_voter_majority);
        }

        let fallbacks = if keyspace.sloppy { self.nodes.len() - up().count() } else { 0 };
        match keyspace.need(Consistency::Keyspace, is_read).expect("a keyspace supports its default level") {
            Need::Replicas(count) => {
                let scaling = cluster.scaling_of(at, Consistency::Keyspace, (is_read, !is_read));
                in_sync.min(serving + fallbacks) >= usize::from(scaling.needed(count, replicas.size()))
            }
            Need::Regional(level) => self.serves_regions(partition, level, fallbacks),
        }
    }

    fn serves_regions(&self, partition: PartitionRef, level: Regional, fallbacks: usize) -> bool {
        let mut regions: BTreeMap<&str, RegionCounts> = BTreeMap::new();
        for replica in self.cluster.replicas(partition.group, partition.id).old_replicas() {
            let counts = regions.entry(self.cluster.region(replica.node).unwrap_or_default()).or_default();
            counts.add(self.cluster.counts_in_region(partition, replica), self.has(replica.node));
        }

        // A local level needs only the region of its coordinator.
        regions.retain(|region, _| !level.is_local() || self.regions.contains(region));
        let shortfall: usize = regions.values().map(|counts| counts.shortfall(level)).sum();
        !regions.is_empty()
            && regions.values().all(|counts| counts.margin(level, fallbacks) > 0)
            && (level.is_local() || shortfall <= fallbacks)
    }
}
