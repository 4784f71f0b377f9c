//! The routing advice for cluster clients: the master of each slot, and the port to which they should connect.

use quorate_node::types::id::NodeId;

use super::{Cluster, MemberView};

impl Cluster {
    /// Returns the runs of slots that have the same master, each with that member's index.
    pub(crate) fn master_ranges(&self) -> Vec<(u16, u16, usize)> {
        let mut ranges: Vec<(u16, u16, usize)> = Vec::new();
        let view = self.view();
        for (first, last, replicas) in view.slot_ranges() {
            let reachable = replicas.iter().find(|&&replica| self.is_reachable(view.members()[replica].id));
            let master = *reachable.unwrap_or(&replicas[0]);
            match ranges.last_mut() {
                Some(before) if before.2 == master => before.1 = last,
                Some(_) | None => ranges.push((first, last, master)),
            }
        }
        ranges
    }

    /// Records the port of a node's listener for cluster clients, or that it has none.
    pub(crate) fn set_cluster_port(&self, node: NodeId, port: Option<u16>) {
        self.cluster_ports.borrow_mut().insert(node, port);
    }

    /// Returns the port at which cluster clients should reach a member: its client port unless it has announced another.
    pub(crate) fn port_for_cluster_clients(&self, member: &MemberView) -> u16 {
        self.cluster_ports.borrow().get(&member.id).copied().flatten().unwrap_or(member.port)
    }
}
