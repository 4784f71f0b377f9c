//! Checks that the status names exactly the failure domains whose loss would stop requests or the Raft log.
//!
//! The truth follows from the plan's layout, by the counts under which requests.rs requires service. So a run that goes on
//! to lose a domain that was not named also tests the claim with requests.

use super::conditions::{Conditions, index, members};
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use bytes::Bytes;
use quorate_core::Service;
use quorate_core::cluster::{ClusterState, critical_domains};
use quorate_core::types::id::{Epoch, NodeId, PartitionRef};
use quorate_core::types::keyspace::Mode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DomainClaims {
    /// The epoch and the serving members of the last check.
    checked: Option<(Epoch, BTreeSet<NodeId>)>,
}

impl DomainClaims {
    pub(super) fn check(&mut self, conditions: &Conditions, cluster: &ClusterState) -> CheckResult {
        let serving: BTreeSet<NodeId> =
            members(cluster).filter(|&node| conditions.claims[node] == Service::Full).map(node_id_at).collect();
        if self.checked.replace((cluster.epoch(), serving.clone())) == self.checked {
            return Ok(());
        }

        let mut domains: BTreeMap<(usize, u32), BTreeSet<NodeId>> = BTreeMap::new();
        for member in cluster.members() {
            for domain in conditions.layout.domains(index(member.id)).into_iter().enumerate() {
                domains.entry(domain).or_default().insert(member.id);
            }
        }

        let mut truth = BTreeSet::new();
        let before = served(conditions, cluster, &serving);
        for domain in domains.into_values().filter(|it| it.len() > 1 && it.len() < cluster.members_len()) {
            let rest = &serving - &domain;
            let stopped: BTreeSet<Bytes> =
                (&before - &served(conditions, cluster, &rest)).into_iter().map(|it| it.0).collect();
            let stops_log = can_commit(cluster, &serving) && !can_commit(cluster, &rest);
            truth.extend((stops_log || !stopped.is_empty()).then_some((domain, stopped, stops_log)));
        }

        let named =
            critical_domains(cluster, |node| serving.contains(&node), &BTreeMap::new(), conditions.chain_members_min);
        let named: BTreeSet<_> =
            named.into_iter().map(|it| (it.members, it.keyspaces, it.loses_voter_majority)).collect();
        if named == truth {
            return Ok(());
        }
        fail_check(Property::CriticalDomains, format!("the status names {named:?} instead of {truth:?}"))
    }
}

pub(super) fn can_commit(cluster: &ClusterState, nodes: &BTreeSet<NodeId>) -> bool {
    let votes = nodes.iter().filter_map(|node| cluster.as_voter(*node)).filter(|it| cluster.voters().contains(it));
    2 * votes.count() > cluster.voters().len()
}

/// Returns each prefix, partition and default quorum that `nodes` can serve.
pub(super) fn served(
    conditions: &Conditions,
    cluster: &ClusterState,
    nodes: &BTreeSet<NodeId>,
) -> BTreeSet<(Bytes, PartitionRef, u8)> {
    let mut all = BTreeSet::new();
    for partition in cluster.each_partition() {
        let replicas = cluster.replicas(partition.group, partition.id);
        let in_sync: BTreeSet<NodeId> = replicas.old_replicas().filter(|it| it.counted).map(|it| it.node).collect();
        let present = in_sync.intersection(nodes).count();
        let others = nodes.iter().filter(|node| replicas.old_replicas().all(|it| it.node != **node)).count();
        for keyspace in cluster.keyspaces_of(partition.group) {
            let is_met = |quorum: &u8| match keyspace.mode {
                Mode::Chain => {
                    present >= usize::from(*quorum) && (in_sync.is_subset(nodes) || can_commit(cluster, nodes))
                }
                Mode::Register => 2 * present > usize::from(keyspace.n),
                Mode::Lww | Mode::Siblings => {
                    in_sync.len().min(present + usize::from(keyspace.sloppy) * others) >= usize::from(*quorum)
                }
            };
            let quorums = if keyspace.mode == Mode::Chain {
                [1, conditions.chain_members_min.clamp(1, keyspace.n)]
            } else {
                [keyspace.r, keyspace.w]
            };
            let met = quorums.into_iter().filter(is_met);
            all.extend(met.map(|quorum| (keyspace.prefix.clone(), partition, quorum)));
        }
    }
    all
}
