//! Unreadable rows: the moves that must end despite them, and the restart that lets a node repair them.

use super::context::Context;
use super::machine::hosts::Hosts;
use crate::exemption::Exemption;
use quorate_node::cluster::{ClusterState, Metadata, ReplicaSlot, Stage};
use quorate_node::storage::store::Tree;
use quorate_node::types::id::PartitionRef;
use quorate_node::types::keyspace::Keyspace;
use quorate_node::types::row::RowRange;
use quorate_traces::DiskFate;

const RESTART_DOWNTIME: u64 = 1_000;

impl Hosts {
    /// Returns whether a member has unreadable rows that its store did not report as lost when it was opened.
    pub(super) fn has_unreported_damage(&self, node: usize) -> bool {
        let host = &self.all[node];
        let (Some(running), Some(cluster)) = (host.running(), host.cluster()) else { return false };
        let lost = host.tree().lost();
        let is_unreported = |at: PartitionRef| {
            lost.iter().any(|rows| rows.overlaps(at.into()))
                && self.is_partition_incomplete(node, RowRange::data(at.group, at.id))
                && running.node.damaged_partitions().all(|known| known != at)
        };
        !lost.is_empty() && self.is_member(node) && cluster.each_partition().any(is_unreported)
    }

    /// Restarts a node with unreadable rows, as its log and the status tell an operator to.
    pub(super) fn restart_damaged(&mut self, cx: &mut Context, node: usize) {
        if cx.is_exempt(Exemption::DamageNeedsRestart) {
            self.crash(cx, node, DiskFate::KeepUnsynced, RESTART_DOWNTIME);
        }
    }

    /// Returns whether the cluster must complete a partition's move, or start one if it is settled, although one replica
    /// is damaged or out of sync.
    pub(super) fn must_move_despite(&self, cluster: &ClusterState, at: PartitionRef, impaired: ReplicaSlot) -> bool {
        let node = impaired.node.0 as usize - 1;
        let replicas = cluster.replicas(at.group, at.id);
        if self.may_be_lost(node) || replicas.old_replicas().count() == 1 {
            return false;
        }
        if !self.is_partition_incomplete(node, RowRange::data(at.group, at.id)) {
            return true;
        }
        if cluster.is_chain(at.group) {
            return false;
        }
        if replicas.stage() == Stage::Settled {
            return impaired.counted;
        }

        let replaced = replicas.old_replicas().find(|old| replicas.new_replicas().all(|new| new.node != old.node));
        let (Some(replaced), Some(target)) = (replaced, replicas.move_targets().next()) else { return false };
        let has_spare = |it: &Keyspace| it.w > 1 && !it.sloppy && it.r.max(it.w) < it.n;
        if impaired.node == replaced.node {
            cluster.keyspaces_of(at.group).all(has_spare)
        } else {
            impaired.node != target.node && cluster.region(replaced.node) == cluster.region(target.node)
        }
    }
}
