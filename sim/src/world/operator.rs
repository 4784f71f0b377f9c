//! What an operator does for a member whose disk was harmed, so that a run ends with all its copies.
//!
//! One that stays out, since its disk is old, has a hole in its log or cannot be opened, is given an empty disk: it asks to be let in,
//! and is brought what it had. One that cannot read some of its rows is started again, which makes it give up those copies.

use super::context::Context;
use super::faults::wipe;
use super::machine::hosts::Hosts;
use quorate_core::cluster::ClusterState;
use quorate_traces::DiskFate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// So long a machine is down for either, in microseconds.
const DOWN: u64 = 1_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Mending {
    /// Who was started again for its rows: once is enough, or nothing helps.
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
                    cx.mark("service: who stays out is given an empty disk");
                    // Nobody tells it to found anything.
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
