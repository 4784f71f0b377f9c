//! The availability of each keyspace at its own default levels, which may need more or fewer replicas than a majority.

use std::collections::{BTreeMap, BTreeSet};

use quorate_node::cluster::{ClusterState, Metadata};
use quorate_node::types::id::{GroupId, NodeId, PartitionId, PartitionRef};
use quorate_node::types::keyspace::{Keyspace, Levels, Regional};

use super::ClusterView;
use crate::observe::availability::{Availability, KeyspaceHealth};

/// The replicas that a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quorum {
    Majority { is_sloppy: bool },
    Count { replicas: u8, is_sloppy: bool },
    Regional(Regional),
    Chain,
}

/// The members that one node can reach.
#[derive(Clone)]
struct Reachable<'a> {
    state: &'a ClusterState,
    members: BTreeSet<NodeId>,
    count_by_region: BTreeMap<&'a str, usize>,
    has_voter_majority: bool,
}

impl ClusterView {
    /// Rates every keyspace, given the reachable members and those that have no space for writes.
    pub(super) fn keyspace_health(
        &self,
        is_reachable: impl Fn(NodeId) -> bool,
        full_disks: &[NodeId],
    ) -> Vec<KeyspaceHealth> {
        let state = &self.state;
        let members: BTreeSet<NodeId> =
            state.members().map(|member| member.id).filter(|id| is_reachable(*id)).collect();
        let mut count_by_region = BTreeMap::new();
        for region in members.iter().filter_map(|member| state.region(*member)) {
            *count_by_region.entry(region).or_default() += 1;
        }
        let has_voter_majority = 2 * members.iter().filter(|id| self.is_voter(**id)).count() > state.voters().len();
        let reachable = Reachable { state, members, count_by_region, has_voter_majority };
        let mut writable = reachable.clone();
        writable.members.retain(|member| !full_disks.contains(member));
        let mut all = Vec::new();
        for (group, _) in state.groups() {
            // This runs on every change of the cluster, and most keyspaces of a group share one quorum.
            let mut known: Vec<((Quorum, bool), Vec<usize>)> = Vec::new();
            for keyspace in state.keyspaces_of(group) {
                let [reads, writes] =
                    [(keyspace.r, false), (keyspace.w, !full_disks.is_empty())].map(|(count, needs_space)| {
                        let quorum = if state.is_chain(group) { Quorum::Chain } else { Quorum::of(keyspace, count) };
                        known.iter().position(|(other, _)| *other == (quorum, needs_space)).unwrap_or_else(|| {
                            let members = if needs_space { &writable } else { &reachable };
                            known.push(((quorum, needs_space), members.margins(group, quorum)));
                            known.len() - 1
                        })
                    });
                all.push(reachable.rate(keyspace, [&known[reads].1, &known[writes].1]));
            }
        }
        all
    }
}

impl Quorum {
    fn of(keyspace: &Keyspace, count: u8) -> Self {
        let is_sloppy = keyspace.sloppy;
        match (keyspace.rules().levels, keyspace.level) {
            (Levels::Majority, _) => Self::Majority { is_sloppy },
            (Levels::PerRequest, Some(level)) => Self::Regional(level),
            // While the replica count changes, a partition may have another size than N.
            (Levels::PerRequest, None) if count == keyspace.majority() => Self::Majority { is_sloppy },
            (Levels::PerRequest, None) => Self::Count { replicas: count, is_sloppy },
        }
    }
}

impl Reachable<'_> {
    fn rate(&self, keyspace: &Keyspace, [reads, writes]: [&[usize]; 2]) -> KeyspaceHealth {
        let failing = |margins: &[usize]| margins.iter().filter(|margin| **margin == 0).count() as u64;
        let weakest = reads.iter().chain(writes).copied().fold(self.members.len(), usize::min);
        let is_failing = |partition: &u16| reads[usize::from(*partition)] == 0 || writes[usize::from(*partition)] == 0;
        KeyspaceHealth {
            prefix: keyspace.prefix.escape_ascii().to_string(),
            availability: Availability {
                unreadable: failing(reads),
                unwritable: failing(writes),
                failures_tolerated: weakest.saturating_sub(1) as u64,
            },
            fails_despite_majority: (0..self.state.partitions()).filter(is_failing).any(|it| self.has_majority(it)),
        }
    }

    /// Returns whether `PartitionHealth` counts a partition as available.
    fn has_majority(&self, partition: u16) -> bool {
        self.state.groups().all(|(group, _)| {
            let is_sloppy = false;
            let quorum = match self.state.is_chain(group) {
                true => Quorum::Count { replicas: 1, is_sloppy },
                false => Quorum::Majority { is_sloppy },
            };
            self.margin(PartitionRef::new(group, PartitionId(partition)), quorum) > 0
        })
    }

    fn margins(&self, group: GroupId, quorum: Quorum) -> Vec<usize> {
        let margin = |partition| self.margin(PartitionRef::new(group, PartitionId(partition)), quorum);
        (0..self.state.partitions()).map(margin).collect()
    }

    /// Returns the number of further failures that can make requests fail, or 0 if they fail already.
    fn margin(&self, partition: PartitionRef, quorum: Quorum) -> usize {
        let (mut all, mut in_sync, mut up, mut serving) = (0, 0, 0, 0);
        for replica in self.state.replicas(partition.group, partition.id).old_replicas() {
            let is_up = self.members.contains(&replica.node);
            all += 1;
            in_sync += usize::from(replica.counted);
            up += usize::from(is_up);
            serving += usize::from(is_up && replica.counted);
        }
        let margin = |needed: usize, is_sloppy: bool| {
            let fallbacks = if is_sloppy { self.members.len() - up } else { 0 };
            (serving + fallbacks + 1).saturating_sub(needed)
        };
        match quorum {
            Quorum::Majority { is_sloppy } => margin(all / 2 + 1, is_sloppy),
            Quorum::Count { replicas, is_sloppy } => margin(all.min(replicas.into()), is_sloppy),
            Quorum::Regional(level) => self.regional_margin(partition, level),
            // Only the Raft leader can take a failed member out of the chain.
            Quorum::Chain if serving < in_sync && !self.has_voter_majority => 0,
            Quorum::Chain => serving,
        }
    }

    fn regional_margin(&self, partition: PartitionRef, level: Regional) -> usize {
        let mut regions: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for replica in self.state.replicas(partition.group, partition.id).old_replicas() {
            let is_in_sync = replica.counted || self.state.is_in_sync_for_region(partition, replica.node);
            let (all, serving) = regions.entry(self.state.region(replica.node).unwrap_or_default()).or_default();
            *all += 1;
            *serving += usize::from(is_in_sync && self.members.contains(&replica.node));
        }
        let margin = |&(all, serving): &(usize, usize)| match level {
            Regional::LocalOne => serving,
            Regional::LocalQuorum | Regional::EachQuorum => serving.saturating_sub(all / 2),
        };
        // A local level fails only for the clients of a region's own members, so one of them must be left.
        let coordinators = |region: &str| self.count_by_region.get(region).copied().unwrap_or_default();
        let affected = regions.iter().filter(|(region, it)| !level.is_local() || coordinators(region) > margin(it));
        affected.map(|(_, counts)| margin(counts)).fold(regions.values().map(margin).sum(), usize::min)
    }
}
