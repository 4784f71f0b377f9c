//! The simulated operator: repairs members whose disks were damaged, so that a run ends with all its replicas.
//!
//! A node that is out of service, because its disk is stale, has a gap in its WAL or cannot be opened, gets an empty
//! disk. It then asks to rejoin and is rebuilt. A node that cannot read some of its rows is restarted, which makes it
//! discard the affected replicas.

use super::context::Context;
use super::faults::wipe;
use super::machine::hosts::Hosts;
use quorate_node::cluster::ClusterState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The downtime for a new disk, in microseconds.
const REPAIR_DOWNTIME: u64 = 1_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Operator {
    /// Nodes that were restarted because of damaged rows. Later damage stays until the faults have healed.
    restarted: BTreeSet<usize>,
}

enum Repair {
    EmptyDisk,
    Restart,
}

impl Operator {
    pub(super) fn apply_repairs(&mut self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState) {
        for node in 0..hosts.len() {
            match self.needed_repair(hosts, cluster, node) {
                Some(Repair::EmptyDisk) => {
                    cx.hit_coverage_point("service: a fenced node is given an empty disk");
                    // The operator does not tell the node to bootstrap a cluster.
                    hosts.all[node].is_bootstrap_node = false;
                    wipe(cx, hosts, node, REPAIR_DOWNTIME);
                }
                Some(Repair::Restart) => {
                    self.restarted.insert(node);
                    hosts.restart_damaged(cx, node);
                }
                None => {}
            }
        }
    }

    pub(super) fn is_done(&self, hosts: &Hosts, cluster: &ClusterState) -> bool {
        (0..hosts.len()).all(|node| self.needed_repair(hosts, cluster, node).is_none())
    }

    fn needed_repair(&self, hosts: &Hosts, cluster: &ClusterState, node: usize) -> Option<Repair> {
        let host = &hosts.all[node];
        if !host.is_disk_damaged || !cluster.is_member(host.id) || cluster.is_leaving(host.id) {
            return None;
        }
        if hosts.may_be_lost(node) {
            return Some(Repair::EmptyDisk);
        }
        let has_damaged_rows = hosts.is_member(node) && !hosts.is_intact_member(node);
        (has_damaged_rows && !self.restarted.contains(&node)).then_some(Repair::Restart)
    }
}
