//! Compares what each node says with the true conditions: its readiness, the keyspaces that it calls writable, and whether
//! it is safe to stop.
//!
//! Between a usable member and one that is surely of no use lies a range in which a node may say either.

use super::conditions::{Conditions, LOG_SETTLE_TIME, Machine, QUORUM_SETTLE_TIME, index, members};
use super::domain_claims::{can_commit, served};
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::Service;
use quorate_core::cluster::availability::{WriteLimits, failures_without, keyspace_health};
use quorate_core::cluster::{ClusterState, Stage};
use quorate_core::types::id::{Epoch, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What the host of a running node would base its status on.
pub(crate) struct StatusView<'a> {
    pub(crate) node: usize,
    pub(crate) cluster: &'a ClusterState,
    pub(crate) limits: WriteLimits,
    /// One bit for each machine to which its transport has a connection, and one for itself.
    pub(crate) links: u128,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StatusClaims {
    /// For each node, the change of the conditions and the epoch under which it has last made the claims of a healthy one.
    checked: BTreeMap<usize, (u64, Epoch)>,
}

impl StatusClaims {
    pub(super) fn check(&mut self, at: u64, conditions: &Conditions, view: &StatusView<'_>) -> CheckResult {
        let StatusView { node, cluster, ref limits, links } = *view;
        let stable_for = at - conditions.since.max(conditions.claims_since);
        check_disk_readiness(stable_for, conditions, view)?;
        check_link_readiness(stable_for, conditions, view)?;

        // The command line corrects the status for members that are connected but do not serve.
        let reached: Vec<usize> = members(cluster).filter(|&peer| conditions.are_connected(node, peer)).collect();
        let is_settled = stable_for >= QUORUM_SETTLE_TIME
            && reached.contains(&node)
            && reached.iter().all(|&peer| conditions.claims[peer] == Service::Full)
            && cluster.each_partition().all(|it| cluster.replicas(it.group, it.id).stage() == Stage::Settled)
            && cluster.keyspaces().iter().all(|keyspace| keyspace.level.is_none());
        let is_plain = *limits == WriteLimits { chain_members_min: limits.chain_members_min, ..WriteLimits::default() };
        let state = (conditions.since, cluster.epoch());
        if !is_settled || is_plain && self.checked.insert(node, state) == Some(state) {
            return Ok(());
        }

        let select = |keep: &dyn Fn(usize) -> bool| -> BTreeSet<NodeId> {
            reached.iter().copied().filter(|&peer| keep(peer)).map(node_id_at).collect()
        };
        let at_most = select(&|peer| !(conditions.is_broken(peer) && conditions.has_accepted(node, peer)));
        let at_least = select(&|peer| conditions.is_usable(peer) && !conditions.is_full(peer));
        let is_reachable = |member: NodeId| links >> index(member) & 1 == 1;
        let fail =
            |property, claim: &str| fail_check(property, format!("{} {claim}; it knows {limits:?}", node_id_at(node)));

        for (keyspace, rated) in keyspaces_by_group(cluster).zip(keyspace_health(cluster, is_reachable, limits)) {
            let is_writable = |nodes| is_writable(conditions, cluster, keyspace, nodes);
            match rated.availability.unwritable {
                0 if !is_writable(&at_most) => {
                    return fail(Property::TrueStatus, &format!("calls {:?} writable, which it is not", rated.prefix));
                }
                1.. if is_writable(&at_least) => {
                    return fail(Property::TrueStatus, &format!("says that writes fail in {:?}", rated.prefix));
                }
                _ => {}
            }
        }

        let id = node_id_at(node);
        let is_safe = failures_without(cluster, id, is_reachable, limits).is_empty();
        let survives = |nodes: &BTreeSet<NodeId>| {
            let rest = nodes - &BTreeSet::from([id]);
            can_commit(cluster, &rest)
                && cluster.keyspaces().iter().all(|it| is_writable(conditions, cluster, it, &rest))
        };
        // Writes that fail anyway do not depend on a node that stores none.
        if is_safe && at_least.contains(&id) && !survives(&at_most) {
            return fail(Property::SafeStop, "is safe to stop by its own account, but writes depend on it");
        }
        Ok(())
    }
}

/// Returns the keyspaces in the order in which the status rates them.
fn keyspaces_by_group(cluster: &ClusterState) -> impl Iterator<Item = &Keyspace> {
    cluster.groups().flat_map(|(group, _)| cluster.keyspaces_of(group))
}

fn is_writable(conditions: &Conditions, cluster: &ClusterState, keyspace: &Keyspace, nodes: &BTreeSet<NodeId>) -> bool {
    let quorum =
        if keyspace.mode == Mode::Chain { conditions.chain_members_min.clamp(1, keyspace.n) } else { keyspace.w };
    let all = served(conditions, cluster, nodes);
    all.iter().filter(|it| (&it.0, it.2) == (&keyspace.prefix, quorum)).count() == usize::from(cluster.partitions())
}

/// Checks that a node is not ready if its disk is the only bad one, and is ready while it is fast or most are alike.
fn check_disk_readiness(stable_for: u64, conditions: &Conditions, view: &StatusView<'_>) -> CheckResult {
    let (node, machine) = (view.node, conditions.machines[view.node]);
    let mut peers = conditions.component(node);
    peers.retain(|&peer| peer != node);

    // Only members compare their disks, and those with data outvote a disk that still works.
    let holds_data = |peer: &&usize| {
        let cluster = view.cluster;
        cluster
            .each_partition()
            .any(|it| cluster.replicas(it.group, it.id).old_replicas().any(|slot| index(slot.node) == **peer))
    };
    let is_only_bad_disk = || {
        peers.iter().all(|&peer| conditions.avoids(peer, node))
            && (conditions.is_broken(node) && !peers.is_empty() || peers.iter().filter(holds_data).count() > 1)
    };
    let are_all_alike = machine.sync < 2 * conditions.timeouts.request
        && conditions.machines.iter().all(|other| other.sync == machine.sync);
    let fast_count = conditions.machines.iter().filter(|other| other.sync < machine.sync).count();
    let is_needed = conditions.is_usable(node) && fast_count < 2;
    let has_recovered = (conditions.is_fast(node) || are_all_alike || is_needed)
        && stable_for >= LOG_SETTLE_TIME
        && conditions.are_linked(node, node);
    let problem = match view.limits.is_disk_avoided {
        false if stable_for >= QUORUM_SETTLE_TIME && is_only_bad_disk() => {
            "is ready, although its disk is the only bad one"
        }
        true if has_recovered || !conditions.were_slow.contains(&node) => {
            "is not ready, although its disk is as good as most"
        }
        _ => return Ok(()),
    };
    fail_check(Property::DiskReadiness, format!("{} {problem}", node_id_at(node)))
}

/// Checks that a node is not ready if only its links are slow, and that no link is called slow without a cause.
fn check_link_readiness(stable_for: u64, conditions: &Conditions, view: &StatusView<'_>) -> CheckResult {
    let (node, machine, slow) = (view.node, conditions.machines[view.node], &view.limits.slow_links);
    let others = || (0..conditions.machines.len()).filter(move |&peer| peer != node);
    let is_behind_slow_links = machine.links == 1 << node
        && machine.slow_links.count_ones() > 1
        && !conditions.has_mild_lag(node)
        && conditions.claims[node] == Service::Full
        && others().all(|a| conditions.is_healthy(a) && others().all(|b| conditions.are_linked(a, b)));
    // A majority finds it slow. If all links are alike, none has a faster one to compare with.
    let is_justified = |peer: &NodeId| {
        let has_fast_link = |(node, machine): (usize, &Machine)| machine.links & !(1 << node) != 0;
        let Machine { links, slow_links, .. } = conditions.machines[index(*peer)];
        slow_links != 0
            && 2 * slow_links.count_ones() >= links.count_ones()
            && conditions.machines.iter().enumerate().any(has_fast_link)
    };

    let problem = match slow.iter().find(|peer| !is_justified(peer)) {
        _ if stable_for < QUORUM_SETTLE_TIME || !conditions.are_linked(node, node) => return Ok(()),
        Some(peer) => format!("calls the link to {peer} slow, which it is not"),
        None if is_behind_slow_links && !slow.contains(&node_id_at(node)) => {
            "is ready, although all its links are slow".to_owned()
        }
        None => return Ok(()),
    };
    fail_check(Property::TrueStatus, format!("{} {problem}", node_id_at(node)))
}
