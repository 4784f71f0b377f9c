//! The work that must go on although it needs a member whose disk or links are slow.
//!
//! The other deadlines count such a member as dead, and so say nothing when a vote, a source or a target must be that one.

use super::conditions::{Conditions, index, members};
use super::progress::{Progress, Work, leaving_replica};
use crate::oracle::property::{CheckResult, Property, fail_check};
use quorate_core::Service;
use quorate_core::cluster::ClusterState;

impl Progress {
    /// Returns the work that the members can do only with a slow one among them.
    pub(super) fn work_with_slow_members(&self, conditions: &Conditions, cluster: &ClusterState) -> Vec<Work> {
        let can_work = |node: &usize| conditions.is_up(*node) && !conditions.is_broken(*node);
        let nodes: Vec<usize> = members(cluster).filter(can_work).collect();
        let is_sound = |&node: &usize| {
            conditions.is_usable(node)
                && conditions.claims[node] == Service::Full
                && nodes.iter().all(|&other| conditions.are_connected(node, other))
        };
        let voting = cluster
            .voters()
            .iter()
            .filter(|it| nodes.contains(&index(it.node)) && cluster.as_voter(it.node) == Some(**it));
        if conditions.slow_step() == 0 || !nodes.iter().all(is_sound) || 2 * voting.count() <= cluster.voters().len() {
            return Vec::new();
        }

        let mut work = Vec::new();
        for partition in cluster.each_partition() {
            if cluster.is_chain(partition.group) {
                let serving: Vec<usize> =
                    cluster.replicas(partition.group, partition.id).chain().serving.into_iter().map(index).collect();
                let dead =
                    serving.iter().filter(|node| !nodes.contains(node) && serving.iter().any(|it| nodes.contains(it)));
                work.extend(dead.map(|&node| Work::DeadChainMember { node, partition }));
            }
            work.extend(self.dead_replica(conditions, cluster, &nodes, partition));
            work.extend(leaving_replica(conditions, cluster, &nodes, partition));
        }
        work
    }
}

/// Checks that every chain with several replicas has at least two members, unless a wrong clock has made one leave.
pub(super) fn check_chain_lengths(conditions: &Conditions, cluster: &ClusterState) -> CheckResult {
    for partition in cluster.each_partition().filter(|partition| cluster.is_chain(partition.group)) {
        let replicas = cluster.replicas(partition.group, partition.id);
        if let [only] = replicas.chain().serving[..]
            && replicas.old_replicas().count() > 1
            && replicas.old_replicas().all(|it| it.counted || !conditions.had_wrong_clock.contains(&index(it.node)))
        {
            let message = format!(
                "the chain of {} {} has only {only}, although no member has failed",
                partition.group, partition.id
            );
            return fail_check(Property::SlowChainKeepsTwo, message);
        }
    }
    Ok(())
}
