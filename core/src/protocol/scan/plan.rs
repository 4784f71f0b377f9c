//! Scan planning: the order in which a query visits the partitions, and the quorum that each page needs.

use crate::cluster::quorum::Tally;
use crate::cluster::{ClusterState, Scaling};
use crate::io::effect::RequestRefusal;
use crate::io::scan::{ScanCursor, ScanQuery};
use crate::types::id::{GroupId, NodeId, PartitionId, PartitionRef};
use crate::types::keyspace::{Consistency, Keyspace, Levels, Need};
use alloc::vec::Vec;

/// The work that a cursor leads to.
pub(super) enum Position {
    /// A page is read at this cursor.
    Page(ScanCursor),
    /// The group holds no keys of the query. The scan continues at this cursor, if any.
    Empty(Option<ScanCursor>),
    /// The cursor is in a group that other nodes may have added already.
    Unknown,
    /// No page of this query has that cursor.
    Invalid,
}

/// Validates a query's cursor, and moves it from the start of a group to the query's only partition, if it has one.
pub(super) fn resolve(cluster: &ClusterState, query: &ScanQuery) -> Position {
    let ScanCursor { group, partition, after } = &query.cursor;
    let first = first_partition(query);
    let starts_group = after.is_none() && [PartitionId(0), first].contains(partition);
    let is_excluded = query.only_partition.is_some() && *partition != first && !starts_group;
    let groups = cluster.groups().count();
    if is_excluded || first.0.max(partition.0) >= cluster.partitions() || usize::from(group.0) > groups {
        return Position::Invalid;
    }
    if usize::from(group.0) == groups {
        return match (may_lack_group(cluster, query), starts_group) {
            (true, _) => Position::Unknown,
            (false, true) => Position::Empty(None),
            (false, false) => Position::Invalid,
        };
    }
    match keyspaces(cluster, query, *group).next() {
        Some(_) => Position::Page(ScanCursor { partition: first.max(*partition), ..query.cursor.clone() }),
        None => Position::Empty(first_group_from(cluster, query, usize::from(group.0) + 1)),
    }
}

/// Returns the cursor that follows the partition of the query's cursor, or `None` at the end of the scan.
pub(super) fn next_partition(cluster: &ClusterState, query: &ScanQuery) -> Option<ScanCursor> {
    let ScanCursor { group, partition, .. } = query.cursor;
    match query.only_partition.is_none() && partition.0 + 1 < cluster.partitions() {
        true => Some(ScanCursor::at(group, PartitionId(partition.0 + 1))),
        false => first_group_from(cluster, query, usize::from(group.0) + 1),
    }
}

fn first_partition(query: &ScanQuery) -> PartitionId {
    query.only_partition.unwrap_or_default()
}

fn first_group_from(cluster: &ClusterState, query: &ScanQuery, from: usize) -> Option<ScanCursor> {
    let mut groups = cluster.groups().skip(from).map(|(group, _)| group);
    let known = groups.find(|group| keyspaces(cluster, query, *group).next().is_some());
    let added = || may_lack_group(cluster, query).then(|| GroupId(cluster.groups().count() as u8));
    Some(ScanCursor::at(known.or_else(added)?, first_partition(query)))
}

/// Returns whether other nodes may have activated a keyspace with keys of the query, and acknowledged writes to it.
/// Activation needs every member to have applied the fence, so without one this node knows all groups.
fn may_lack_group(cluster: &ClusterState, query: &ScanQuery) -> bool {
    cluster.reservation().is_some_and(|open| {
        open.is_fenced() && (open.keyspace().prefix.starts_with(&query.prefix) || cluster.is_reserved(&query.prefix))
    })
}

/// Returns the keyspaces of a group that can hold keys of the query, each with its number.
fn keyspaces<'a>(
    cluster: &'a ClusterState,
    query: &'a ScanQuery,
    group: GroupId,
) -> impl Iterator<Item = (usize, &'a Keyspace)> {
    let enclosing = cluster.keyspace_number(&query.prefix);
    cluster.keyspaces().iter().enumerate().filter(move |(at, keyspace)| {
        cluster.group_of_keyspace(*at) == group
            && (enclosing == Some(*at) || keyspace.prefix.starts_with(&query.prefix))
    })
}

/// Returns the tallies that a page outside a chain must all meet. The keyspaces of a group share their rows' order and
/// their replicas, but each has its own read quorum.
///
/// # Errors
/// A keyspace does not support the level.
pub(super) fn tallies(
    cluster: &ClusterState,
    query: &ScanQuery,
    level: Consistency,
    coordinator: NodeId,
) -> Result<Vec<Tally>, RequestRefusal> {
    let ScanCursor { group, partition, .. } = query.cursor;
    let mut needs = Vec::new();
    for (at, keyspace) in keyspaces(cluster, query, group) {
        let need = match (keyspace.rules().levels, level) {
            (_, Consistency::All) => (Need::Replicas(keyspace.n), Scaling::All),
            (Levels::Majority, _) => (Need::Replicas(keyspace.majority()), Scaling::Majority),
            (Levels::PerRequest, _) => (keyspace.need(level, true)?, cluster.scaling_of(at, level, (true, false))),
        };
        if !needs.contains(&need) {
            needs.push(need);
        }
    }
    if needs.is_empty() {
        // The prefix has just gone to an added keyspace, so this group holds none of its keys.
        needs.push((Need::Replicas(1), Scaling::Fixed));
    }
    let tally = |need| cluster.scaled_tally(PartitionRef::new(group, partition), need, coordinator, true);
    needs.into_iter().map(|need| tally(need).ok_or(RequestRefusal::NoLocalReplicas)).collect()
}
