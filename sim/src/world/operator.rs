//! The simulated operator: replaces damaged disks, so that a run ends with all its replicas.
//!
//! A node that is out of service, because its disk is stale, has a gap in its WAL or cannot be opened, gets an empty
//! disk. It then asks to rejoin and is rebuilt.

use super::context::Context;
use super::faults::wipe;
use super::machine::hosts::Hosts;
use quorate_core::cluster::ClusterState;

/// The downtime for a new disk, in microseconds.
const REPAIR_DOWNTIME: u64 = 1_000;

pub(super) fn replace_disks(cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState) {
    for node in 0..hosts.len() {
        if needs_empty_disk(hosts, cluster, node) {
            cx.hit_coverage_point("service: a fenced node is given an empty disk");
            // The operator does not tell the node to bootstrap a cluster.
            hosts.all[node].is_bootstrap_node = false;
            wipe(cx, hosts, node, REPAIR_DOWNTIME);
        }
    }
}

pub(super) fn is_done(hosts: &Hosts, cluster: &ClusterState) -> bool {
    !(0..hosts.len()).any(|node| needs_empty_disk(hosts, cluster, node))
}

fn needs_empty_disk(hosts: &Hosts, cluster: &ClusterState, node: usize) -> bool {
    let host = &hosts.all[node];
    host.is_disk_damaged && cluster.is_member(host.id) && !cluster.is_leaving(host.id) && hosts.may_be_lost(node)
}
