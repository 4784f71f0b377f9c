//! Unreadable rows: the host's report of them, and the repairs and moves that a healed run waits for.

use super::context::Context;
use super::event::Event;
use super::machine::hosts::Hosts;
use crate::oracle::Observation;
use quorate_core::Input;
use quorate_core::cluster::{ClusterState, ClusterVersion, ReplicaSlot, Stage};
use quorate_core::storage::store::Tree;
use quorate_core::types::id::PartitionRef;
use quorate_core::types::keyspace::Keyspace;
use quorate_core::types::row::{Row, RowRange};
use quorate_core::types::span::Span;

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
            // A server flushes the loss before it reports it, so no replay meets the damage in an earlier record.
            let applied = running.store.applied();
            running.store.tree_mut().flushed(applied);
            self.feed_input(cx, node, Input::RowsLost(lost));
        }
    }

    /// Returns a node and a partition whose repair the run waits for. Rows without an intact copy are given up first.
    pub(super) fn awaited_range_repair(
        &mut self,
        cx: &mut Context,
        cluster: &ClusterState,
    ) -> Option<(usize, PartitionRef)> {
        if cx.plan.shape.timeouts.election == 0
            || cluster.version() < ClusterVersion(4)
            || !self.all.iter().any(|host| host.tree().is_damaged_anywhere())
        {
            return None;
        }

        (0..self.len()).for_each(|node| self.give_up_lost_keys(cx, cluster, node));
        cluster.each_partition().find_map(|at| {
            let is_damaged = |node: &usize| self.is_partition_incomplete(*node, RowRange::data(at.group, at.id));
            let damaged = in_sync(cluster, at).find(is_damaged);
            Some((damaged.filter(|_| in_sync(cluster, at).all(|node| !self.may_be_lost(node)))?, at))
        })
    }

    /// Acts as the operator, if all the rows that a node names are damaged on every in-sync replica.
    fn give_up_lost_keys(&mut self, cx: &mut Context, cluster: &ClusterState, node: usize) {
        let Some(running) = self.all[node].running() else { return };
        let has_no_copy = |span: &Span| {
            let is_within = |row: &Row| row.range == span.range && span.contains(&row.key);
            let mut trees = in_sync(cluster, PartitionRef::new(span.range.group, span.range.partition))
                .map(|it| self.all[it].tree());
            trees.all(|tree| tree.is_damaged_within(span) || tree.damaged_values().any(is_within))
        };
        // A damaged value without a copy becomes readable again instead.
        let is_lost = |span: &Span| self.all[node].tree().is_damaged_within(span) && has_no_copy(span);
        if running.node.lost_keys().next().is_some() && running.node.lost_keys().all(is_lost) {
            cx.observe(Observation::DataLossAccepted { node });
            self.feed_input(cx, node, Input::GiveUpLostKeys);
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

fn in_sync(cluster: &ClusterState, at: PartitionRef) -> impl Iterator<Item = usize> {
    let replicas = cluster.replicas(at.group, at.id).old_replicas();
    replicas.filter(|slot| slot.counted).map(|slot| slot.node.0 as usize - 1)
}
