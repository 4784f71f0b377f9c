//! Unreadable rows: the host's report of them, and the moves that must end before it.

use super::context::Context;
use super::event::Event;
use super::machine::hosts::Hosts;
use quorate_core::Input;
use quorate_core::cluster::{ClusterState, ReplicaSlot, Stage};
use quorate_core::storage::store::Tree;
use quorate_core::types::id::PartitionRef;
use quorate_core::types::keyspace::Keyspace;
use quorate_core::types::row::RowRange;

impl Hosts {
    /// Returns whether a member has unreadable rows that its store has not reported as lost.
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

    /// Plans the report of rows that have just become unreadable. A read may find them at once, and the scrub much later.
    pub(super) fn schedule_scrub(&mut self, cx: &mut Context, node: usize) {
        let host = &mut self.all[node];
        let latest = cx.plan.shape.phases.heal_at.saturating_sub(cx.now).max(2);
        let delay = if host.rng.one_in(3) { latest } else { host.rng.log_uniform(1, latest) };
        cx.schedule_at(cx.now + delay, node, Event::Scrubbed { node: node as u32, generation: host.generation });
    }

    pub(super) fn report_lost_rows(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running_mut() else { return };
        let tree = running.store.tree();
        let known = std::mem::replace(&mut running.reported_losses, tree.losses());
        let lost: Vec<_> = tree.lost().into_iter().filter(|rows| rows.number as usize >= known).collect();
        if !lost.is_empty() {
            self.feed_input(cx, node, Input::RowsLost(lost));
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
