//! The oracles for operator commands. They judge by the committed metadata and the disks, never by a node's report.

use super::fleet::{Fleet, index};
use crate::oracle::{Observation, Property};
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use quorate_core::IdentityStatus;
use quorate_core::cluster::{Amendment, ClusterState, PartitionConfig, ReplicaSlot};
use quorate_core::operator::{Command, MemberReport, Survey};
use quorate_core::types::id::{Epoch, NodeId, PartitionRef};
use quorate_core::types::keyspace::Keyspace;
use quorate_core::types::row::{RowKind, RowRange};

use std::collections::BTreeSet;

/// Returns whether the cluster is in the state that a command reports when it succeeds.
pub(super) fn has_happened(command: &Command, hosts: &Hosts, fleet: &Fleet, cluster: &ClusterState) -> bool {
    // A chain excludes and readmits members by itself, at any time.
    let quorum_replicas =
        || configs(cluster).filter(|config| !cluster.is_chain(config.group)).flat_map(|config| config.old);
    let is_in_sync =
        |node: NodeId| hosts.is_member(index(node)) && quorum_replicas().all(|slot| slot.node != node || slot.counted);
    let has_moved_data = |amendment: &Amendment| match amendment {
        Amendment::SetWeight { node, weight: 0 } => !holds_replicas(cluster, *node),
        Amendment::SetReplicas { prefix, .. } => {
            let is_its_group = |group| cluster.keyspaces_of(group).any(|keyspace| keyspace.prefix == prefix);
            configs(cluster).all(|config| !is_its_group(config.group) || has_shape(cluster, &config))
        }
        _ => true,
    };
    match command {
        Command::Add(name) | Command::Replace(name) => fleet.member_named(cluster, name).is_some_and(is_in_sync),
        Command::Remove(name) | Command::RemoveLost(name) => {
            cluster.member_rows().any(|row| !row.is_member() && fleet.name(row.member.id) == *name)
        }
        Command::Recover(_) => cluster.members().all(|member| is_in_sync(member.id)),
        Command::Upgrade(version) => cluster.version() >= *version,
        Command::Amend { amendments, .. } => {
            amendments.iter().all(|one| cluster.is_in_effect(one) && has_moved_data(one))
        }
        other => unreachable!("no step or advice gives the command {other:?}"),
    }
}

/// Returns whether the surveyed state is the requested one, and no majority has applied a later one. No command can have
/// reported the later change yet, so this one may be ordered before it.
pub(super) fn precedes_latest_change(command: &Command, hosts: &Hosts, fleet: &Fleet, survey: &Survey) -> bool {
    let voters = || survey.members.iter().filter(|member| member.is_voter);
    let behind = voters().filter(|voter| hosts.epoch(index(voter.id)).is_some_and(|epoch| epoch <= survey.epoch));
    2 * behind.count() > voters().count()
        && survey.state.as_ref().is_some_and(|state| has_happened(command, hosts, fleet, state))
}

/// Returns a serving member that has not applied a setting at the moment when its command reports success. All members
/// must have new levels. Any other setting need not have reached a member that the operator cannot reach.
pub(super) fn uninformed_member(
    command: &Command,
    happened_at: Epoch,
    hosts: &Hosts,
    survey: &Survey,
) -> Option<NodeId> {
    let is_applied = |cluster: &ClusterState| match command {
        _ if cluster.epoch() >= happened_at => true,
        Command::Amend { amendments, .. } => amendments.iter().all(|one| cluster.is_in_effect(one)),
        Command::Upgrade(version) => cluster.version() >= *version,
        Command::Add(name) | Command::Replace(name) => survey.member(name).is_none_or(|it| cluster.is_member(it.id)),
        _ => true,
    };
    let is_required = |member: &&MemberReport| match command {
        Command::Amend { amendments, .. } if matches!(amendments[..], [Amendment::SetLevels { .. }]) => true,
        Command::Add(name) | Command::Replace(name) => member.name == *name,
        _ => member.node.is_some(),
    };
    let mut members =
        survey.members.iter().filter(is_required).filter(|member| !member.is_lost).map(|member| member.id);
    members.find(|node| hosts.is_member(index(*node)) && !hosts.all[index(*node)].cluster().is_some_and(is_applied))
}

/// Describes the first thing that a healthy cluster would not have.
pub(super) fn health_problem(hosts: &Hosts, fleet: &Fleet, cluster: &ClusterState) -> Option<String> {
    for (at, host) in hosts.all.iter().enumerate() {
        let (node, standing) = (host.id, host.running().map(|running| running.node.standing()));
        let is_out = !host.is_created || matches!(standing, Some(IdentityStatus::Blank(_)));
        if cluster.is_member(node) && !hosts.is_member(at) {
            return Some(format!("the member {node} is {standing:?}"));
        } else if !cluster.is_member(node) && !is_out {
            return Some(format!("{node} is no member, but is {standing:?}"));
        } else if cluster.is_leaving(node) || cluster.weight(node) == 0 && holds_replicas(cluster, node) {
            return Some(format!("{node} is still leaving or draining"));
        }
    }
    let is_settled = |config: &PartitionConfig| {
        config.new.is_empty() && config.old.iter().all(|slot| slot.counted) && has_shape(cluster, config)
    };
    if let Some(config) = configs(cluster).find(|config| !is_settled(config)) {
        return Some(format!("a partition has not settled: {config:?}"));
    }
    if let Some(problem) = crowded_domain(hosts, cluster) {
        return Some(problem);
    }
    let mut members = cluster.members().map(|member| index(member.id));
    if let Some(change) = members.find_map(|at| hosts.settings_change(at, cluster)) {
        return Some(format!("the Raft log still lacks {change:?}"));
    }
    let is_finished =
        cluster.version() == fleet.newest_build && cluster.reservation().is_none() && cluster.is_balanced();
    (!is_finished).then(|| "an upgrade, a new keyspace or rebalancing is unfinished".to_owned())
}

/// Finds a replica or a voter that another member could take to a less crowded failure domain.
fn crowded_domain(hosts: &Hosts, cluster: &ClusterState) -> Option<String> {
    let layout = &hosts.network.layout;
    let mut members: Vec<usize> = cluster.members().map(|member| index(member.id)).collect();
    let voters: Vec<usize> = cluster.voters().iter().map(|voter| index(voter.node)).collect();
    if layout.crowded(&voters, &members, false).is_some() {
        return Some(format!("the voters do not have the best spread: {:?}", cluster.voters()));
    }

    members.retain(|&node| cluster.weight(hosts.all[node].id) > 0);
    let is_crowded = |config: &PartitionConfig| {
        let holders: Vec<usize> = config.old.iter().map(|slot| index(slot.node)).collect();
        let keeps_regions = cluster.keyspaces_of(config.group).any(|keyspace| !keyspace.regions.is_empty());
        layout.crowded(&holders, &members, keeps_regions).is_some()
    };
    configs(cluster).find(is_crowded).map(|config| format!("a partition does not have the best spread: {config:?}"))
}

/// Checks a healthy cluster whose replica counts nobody has chosen. It must be as safe as one that began at its size.
pub(super) fn check_default_counts(cx: &mut Context, cluster: &ClusterState) {
    cx.mark_checked(Property::GrownReplicas);
    let members = cluster.members_len();
    if let Some(config) = configs(cluster).find(|config| config.old.len() < members.min(3)) {
        let reason = format!("the cluster has grown to {members} members, but a partition is still {config:?}");
        cx.observe(Observation::OperationFailed { property: Property::GrownReplicas, reason });
    }
}

/// Checks one committed change, and moves the keys of a keyspace that it has added.
pub(super) fn check_change(
    cx: &mut Context,
    hosts: &Hosts,
    fleet: &Fleet,
    before: &ClusterState,
    after: &ClusterState,
) {
    let problems = [
        (Property::VersionGate, unprepared_member(hosts, before, after)),
        (Property::UniqueNames, duplicate_name(fleet, after)),
        (Property::QuorumPreserved, lost_quorum(hosts, fleet, before, after)),
        (Property::KeyspaceIsolation, regrouped_key(cx, hosts, before, after)),
        (Property::GcFloor, lowered_floor(before, after)),
        (Property::ValidSettings, invalid_keyspace(after)),
    ];
    problems.iter().for_each(|(property, _)| cx.mark_checked(*property));
    for (property, reason) in problems.into_iter().filter_map(|(property, reason)| Some((property, reason?))) {
        cx.observe(Observation::OperationFailed { property, reason });
    }
    if after.keyspaces().len() > before.keyspaces().len() {
        cx.keys
            .update(|info| info.partition.group = after.locate(&info.key).expect("keyspaces are never removed").group);
    }
}

fn unprepared_member(hosts: &Hosts, before: &ClusterState, after: &ClusterState) -> Option<String> {
    let version = after.version();
    let is_unprepared = |node: &NodeId| {
        let host = &hosts.all[index(*node)];
        host.versions.build < version
            || version > before.version() && host.versions.disk < version && !host.is_disk_damaged
    };
    let node = after.members().map(|member| member.id).find(is_unprepared)?;
    Some(format!("the cluster has version {version}, but its member {node} has {:?}", hosts.all[index(node)].versions))
}

fn duplicate_name(fleet: &Fleet, cluster: &ClusterState) -> Option<String> {
    let mut names = BTreeSet::new();
    let name = cluster.members().map(|member| fleet.name(member.id)).find(|name| !names.insert(name.clone()))?;
    Some(format!("two members have the name {name}"))
}

/// Finds a partition that the change has left without a quorum of in-sync replicas, although no disk was lost or
/// declared lost.
fn lost_quorum(hosts: &Hosts, fleet: &Fleet, before: &ClusterState, after: &ClusterState) -> Option<String> {
    if let Some(row) =
        after.member_rows().find(|row| after.is_lost(row.member.id) && !fleet.declared_lost.contains(&row.member.id))
    {
        return Some(format!("the replicas of {} were discarded without --lost", row.member.id));
    }
    let has_quorum = |config: &PartitionConfig, counts: &dyn Fn(&ReplicaSlot) -> bool| {
        let needed = |side: &[ReplicaSlot]| if after.is_chain(config.group) { 1 } else { side.len() / 2 + 1 };
        let is_met =
            |side: &[ReplicaSlot]| side.is_empty() || side.iter().filter(|slot| counts(slot)).count() >= needed(side);
        is_met(&config.old) && is_met(&config.new)
    };
    let is_intact = |slot: &ReplicaSlot| slot.counted && !hosts.all[index(slot.node)].is_disk_damaged;
    let changed = before
        .each_partition()
        .filter(|&PartitionRef { group, id: partition }| after.partition_epoch(group, partition) > before.epoch());
    let mut pairs = changed
        .map(|PartitionRef { group, id: partition }| [before, after].map(|state| state.config_of(group, partition)));
    let [old, new] = pairs.find(|[old, new]| has_quorum(old, &is_intact) && !has_quorum(new, &|slot| slot.counted))?;
    Some(format!("a change has cost a partition its quorum: {old:?} became {new:?}"))
}

/// Finds a key that has changed its group although a member stores it, or might.
fn regrouped_key(cx: &Context, hosts: &Hosts, before: &ClusterState, after: &ClusterState) -> Option<String> {
    let unconfirmed = before.unconfirmed_members();
    if after.keyspaces().len() > before.keyspaces().len()
        && after.epoch() == before.epoch().next()
        && unconfirmed.len() > 1
    {
        return Some(format!("one confirmation has added a keyspace, but those of {unconfirmed:?} were missing"));
    }
    cx.keys.iter().find_map(|info| {
        let (PartitionRef { group, id: partition }, now) = (info.partition, after.locate(&info.key)?.group);
        let row = |kind| RowRange { kind, group, partition }.row(info.key.bytes().clone());
        let stores_it = |node: &NodeId| {
            [RowKind::Data, RowKind::Hint]
                .into_iter()
                .any(|kind| hosts.all[index(*node)].tree().value(&row(kind)).is_some())
        };
        let holder = after.members().map(|member| member.id).filter(|_| now != group).find(stores_it)?;
        Some(format!("{} went from group {group} to {now}, although {holder} stores it", info.name))
    })
}

/// Finds a new group whose floor lets a purged key of its prefix get an older version than it had.
fn lowered_floor(before: &ClusterState, after: &ClusterState) -> Option<String> {
    let added = configs(after).find(|config| !before.has_partition(config.group, config.partition))?;
    let is_chain = after.is_chain(added.group);
    let alike = configs(before).filter(|config| before.is_chain(config.group) == is_chain);
    let highest = alike.map(|config| config.gc_floor).max()?;
    let is_low = added.gc_floor < highest || is_chain && after.initial_sequence(added.group) < highest.as_ticks();
    is_low.then(|| format!("a new keyspace starts below the GC floor {highest:?} of an earlier one"))
}

fn invalid_keyspace(cluster: &ClusterState) -> Option<String> {
    let is_valid = |it: &&Keyspace| [it.r, it.w].iter().all(|level| (1..=it.n).contains(level));
    cluster.keyspaces().iter().find(|it| !is_valid(it)).map(|keyspace| format!("a change has resulted in {keyspace:?}"))
}

fn configs(cluster: &ClusterState) -> impl Iterator<Item = PartitionConfig> + '_ {
    cluster.each_partition().map(|PartitionRef { group, id: partition }| cluster.config_of(group, partition))
}

fn holds_replicas(cluster: &ClusterState, node: NodeId) -> bool {
    configs(cluster).any(|config| config.replicas().replica_on(node).is_some())
}

/// Returns whether a partition has as many replicas as its keyspaces ask for, in each region.
fn has_shape(cluster: &ClusterState, config: &PartitionConfig) -> bool {
    let in_region = |region: &str| config.old.iter().filter(|slot| cluster.region(slot.node) == Some(region)).count();
    cluster.keyspaces_of(config.group).all(|keyspace| {
        config.old.len() == usize::from(keyspace.n)
            && keyspace.regions.iter().all(|(region, n)| in_region(region) == usize::from(*n))
    })
}
