//! The cluster's minimum size of a chain: the highest `chain_members_min` of any member.
//!
//! From cluster version 4 on, a member whose setting is not the default records it in the Raft log. One that has recorded
//! nothing counts with the default. A lower minimum therefore needs every member, also one that is down, and a single
//! configuration file cannot weaken the cluster.

use super::layout::ClusterVersion;
use super::{Change, ClusterRow, ClusterState};
use crate::types::config::{BootstrapConfig, CHAIN_MEMBERS_MIN_DEFAULT};
use crate::types::id::{Epoch, NodeId};

/// Returns the fewest members with which a chain acknowledges a write, on a node whose own setting is `own`.
pub fn chain_members_min(cluster: &ClusterState, own: u8) -> u8 {
    if cluster.version() < ClusterVersion(4) {
        return own;
    }

    let recorded = &cluster.layout().chain_minimums;
    let default = (recorded.len() < cluster.members_len()).then_some(CHAIN_MEMBERS_MIN_DEFAULT);
    recorded.values().copied().chain(default).fold(own, u8::max)
}

/// Returns the change that records a member's setting, if that is needed. Its host proposes this until it is not.
pub fn chain_minimum_change(cluster: &ClusterState, node: NodeId, members: u8) -> Option<Change> {
    (cluster.has_chains() && cluster.can_record_chain_minimum(node, members))
        .then_some(Change::SetChainMinimum { node, members })
}

impl ClusterState {
    pub(super) fn chain_minimum_rows(&self, epoch: Epoch, node: NodeId, members: u8) -> Option<[ClusterRow; 1]> {
        if !self.can_record_chain_minimum(node, members) {
            return None;
        }

        let mut layout = self.layout().clone();
        layout.chain_minimums.insert(node, members);
        layout.chain_minimums.retain(|_, members| *members != CHAIN_MEMBERS_MIN_DEFAULT);
        Some([layout.into_row(epoch)])
    }

    fn can_record_chain_minimum(&self, node: NodeId, members: u8) -> bool {
        self.version() >= ClusterVersion(4)
            && self.is_member(node)
            && (1..=BootstrapConfig::RF_LIMIT).contains(&members)
            && self.layout().chain_minimums.get(&node).copied().unwrap_or(CHAIN_MEMBERS_MIN_DEFAULT) != members
    }
}
