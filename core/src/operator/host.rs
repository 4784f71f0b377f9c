//! Hosts that run several members, and whether they can stop. Members share a host if their peer addresses differ only in the port.

use crate::cluster::ClusterState;
use crate::cluster::availability::{WriteLimits, failures_without};
use crate::types::id::NodeId;
use alloc::string::String;
use alloc::vec::Vec;

/// Returns the host of a peer address, without the brackets of IPv6.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Describes what would fail without all `members` of a host, given the members that serve. The `limits` may be those
/// of any node.
pub fn failures_without_host(
    state: &ClusterState,
    members: &[NodeId],
    is_serving: impl Fn(NodeId) -> bool,
    limits: &WriteLimits,
) -> Vec<String> {
    // A member that stores no writes may stop more freely, so the one with the best disk stands for the host.
    let rank = |member: &&NodeId| (limits.broken_disks.contains(member), limits.full_disks.contains(member));
    let Some(best) = members.iter().min_by_key(rank) else { return Vec::new() };

    failures_without(state, *best, |member| !members.contains(&member) && is_serving(member), limits)
}
