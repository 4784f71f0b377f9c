//! The simulated operator: repairs members whose disks were damaged, so that a run ends with all its replicas.
//!
//! A node that is out of service, because its disk is stale, has a gap in its WAL or cannot be opened, gets an empty
//! disk. It then asks to rejoin and is rebuilt. A node that cannot read some of its rows is restarted, which makes it
//! discard the affected replicas.

use super::context::Context;
use super::faults::wipe;
use super::machine::hosts::Hosts;
use quorate_core::cluster::ClusterState;
use quorate_traces::DiskFate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The downtime for either repair, in microseconds.
const DOWN: u64 = 1_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Mending {
    /// Nodes that were restarted because of damaged rows. If one restart does not help, more will not.
    restarted: BTreeSet<usize>,
}

enum Remedy {
    EmptyDisk,
    Restart,
}

impl Mending {
    pub(super) fn look(&mut self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState) {
        for node in 0..hosts.len() {
            match self.remedy(hosts, cluster, node) {
                Some(Remedy::EmptyDisk) => {
                    cx.mark("service: a fenced node is given an empty disk");
                    // The operator does not tell the node to bootstrap a cluster.
                    hosts.all[node].is_founder = false;
                    wipe(cx, hosts, node, DOWN);
                }
                Some(Remedy::Restart) => {
                    self.restarted.insert(node);
                    hosts.crash(cx, node, DiskFate::KeepUnsynced, DOWN);
                }
                None => {}
            }
        }
    }

    pub(super) fn is_done(&self, hosts: &Hosts, cluster: &ClusterState) -> bool {
        (0..hosts.len()).all(|node| self.remedy(hosts, cluster, node).is_none())
    }

    fn remedy(&self, hosts: &Hosts, cluster: &ClusterState, node: usize) -> Option<Remedy> {
        let host = &hosts.all[node];
        if !host.harmed || !cluster.names(host.id) || cluster.is_leaving(host.id) {
            return None;
        }
        if hosts.is_out(node) {
            return Some(Remedy::EmptyDisk);
        }
        let lacks_rows = hosts.is_member(node) && !hosts.is_whole(node);
        (lacks_rows && !self.restarted.contains(&node)).then_some(Remedy::Restart)
    }
}
