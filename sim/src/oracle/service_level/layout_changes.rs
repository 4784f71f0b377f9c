//! Checks that replicas and voters change only for a cause.

use super::ServiceLevelOracle;
use super::conditions::{Conditions, LOG_SETTLE_TIME, index, members};
use crate::oracle::property::{CheckResult, Property, fail_check};
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{NodeId, PartitionRef};

impl ServiceLevelOracle {
    /// Checks that the layout stays as it is while every member is healthy and at most one link is cut.
    pub(super) fn on_configured(&mut self, at: u64, cluster: &ClusterState) -> CheckResult {
        if self.latest.as_ref().is_some_and(|latest| latest.epoch() >= cluster.epoch()) {
            return Ok(());
        }
        let Some(before) = self.latest.replace(cluster.clone()) else { return Ok(()) };
        let (conditions, stable_for) = (&self.conditions, at - self.conditions.since);
        let is_healthy = stable_for >= LOG_SETTLE_TIME + self.progress.readmission_delay(conditions)
            && conditions.is_exact()
            && members(cluster).all(|node| conditions.machines[node].has_original_disk)
            && conditions.log_quorum(0, cluster, stable_for).is_some_and(|it| it.len() == cluster.members_len())
            && conditions.machines.iter().all(|machine| machine.process == Some(0) && !machine.is_full && machine.clock_step == 0)
            && !cluster.members().any(|member| cluster.is_leaving(member.id))
            // A member that was cut off may be getting its share back.
            && (self.progress.down_after == 0 || !conditions.had_other_fault);
        let is_fence = |it: &PartitionRef| {
            let [old, new] = [&before, cluster].map(|state| state.replicas(it.group, it.id));
            old.is_collectable() && new.is_collectable() && old.replicas().eq(new.replicas())
        };
        let changed = cluster
            .each_partition()
            .find(|it| cluster.partition_epoch(it.group, it.id) > before.epoch() && !(self.has_gc && is_fence(it)));
        if changed.is_some() {
            self.conditions.replicas_since = at;
        }
        let conditions = &self.conditions;
        check_exclusions(conditions, &before, cluster)?;
        check_intact_replicas(conditions, &before, cluster)?;
        let what = match changed {
            _ if !is_healthy => return Ok(()),
            Some(partition) => format!("the replicas of {} {}", partition.group, partition.id),
            // The leader replaces a voter that it cannot reach.
            None if before.voters() != cluster.voters()
                && conditions.cut_links(&members(cluster).collect::<Vec<_>>()) == 0 =>
            {
                "the voters".to_owned()
            }
            None => return Ok(()),
        };
        fail_check(Property::StableLayout, format!("{what} change, {stable_for} µs after the last fault or start"))
    }
}

/// Checks that a chain excludes no member for another one's slow disk.
fn check_exclusions(conditions: &Conditions, before: &ClusterState, after: &ClusterState) -> CheckResult {
    if conditions.had_other_fault || !conditions.is_exact() {
        return Ok(());
    }
    for PartitionRef { group, id } in before.each_partition().filter(|partition| before.is_chain(partition.group)) {
        let is_excluded = |node: &NodeId| after.replicas(group, id).replica_on(*node).is_some_and(|slot| !slot.counted);
        let mut excluded = before.replicas(group, id).chain().serving.into_iter().filter(is_excluded);
        let had_fault =
            |node: usize| conditions.were_slow.contains(&node) || conditions.had_wrong_clock.contains(&node);
        if let Some(node) = excluded.find(|node| !had_fault(index(*node))) {
            return fail_check(Property::StableLayout, format!("{group} {id} excludes {node}, which has had no fault"));
        }
    }
    Ok(())
}

/// Checks that a replica with quorums stays in sync while its disk is intact. The duties of requests follow the metadata,
/// so they would excuse the quorums that are lost with it.
fn check_intact_replicas(conditions: &Conditions, before: &ClusterState, after: &ClusterState) -> CheckResult {
    for PartitionRef { group, id } in before.each_partition().filter(|partition| !before.is_chain(partition.group)) {
        let is_intact = |node: &NodeId| conditions.machines[index(*node)].has_original_disk && !after.is_lost(*node);
        let is_out = |node: &NodeId| after.replicas(group, id).replica_on(*node).is_some_and(|slot| !slot.counted);
        let in_sync = before.replicas(group, id).old_replicas().filter(|slot| slot.counted);
        if let Some(node) = in_sync.map(|slot| slot.node).filter(is_out).find(is_intact) {
            return fail_check(Property::SafeShrink, format!("{group} {id} gives up the intact replica of {node}"));
        }
    }
    Ok(())
}
