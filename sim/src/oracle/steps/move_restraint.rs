//! Move restraint oracle: the conditions under which the manual says that the leader leaves a replica or a move alone.
//!
//! A needless move loses no data and ends like any other, so no outcome shows it. The rules are stated on the metadata
//! and on what the leader has heard, without the planner's code.

use super::moves::MoveOracle;
use super::peers::Peers;
use super::restore::RestoreOracle;
use super::topics::{CONFIGURATION, FACT, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::MoveRestraint;
use quorate_core::cluster::{Change, ClusterState, PartitionChange, Replicas, Stage, Step};
use quorate_core::types::coverage::CoveragePoint;
use quorate_core::types::id::{GroupId, NodeId, PartitionRef};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The coverage point that announces a leader's own moves and aborts.
const PLANS_MOVES: CoveragePoint = CoveragePoint::named("leader: partition moves are proposed");
/// The request timeouts for which a move waits for a target that is down.
pub(super) const GRACE_TIMEOUTS: u64 = 30;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MoveRestraintOracle {
    /// When this process first knew of a move to each member, or `None` before its first step.
    targeted_at: Option<BTreeMap<NodeId, u64>>,
}

/// One step of a leader's change.
struct Decision<'a, 'step> {
    check: &'a Check<'step>,
    peers: &'a Peers,
    restores: &'a RestoreOracle,
    group: GroupId,
    replicas: Replicas<'a>,
    /// The steps before it in the same change.
    earlier: &'a [PartitionChange],
}

impl Subscriber for MoveRestraintOracle {
    const TOPICS: Topics = CONFIGURATION | FACT;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        self.targeted_at.is_none()
    }
}

impl MoveRestraintOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, peers: &Peers, moves: &MoveOracle, restores: &RestoreOracle) {
        let cluster = check.cluster;
        let is_changed = self.targeted_at.is_none() || check.is_reconfigured();
        let targeted_at = self.targeted_at.get_or_insert_default();
        if is_changed {
            for target in cluster.each_partition().flat_map(|it| cluster.replicas(it.group, it.id).move_targets()) {
                targeted_at.entry(target.node).or_insert(check.now());
            }
        }

        let Some(Change::Partitions(steps)) = check.change_planned_at(PLANS_MOVES) else { return };
        let grace = GRACE_TIMEOUTS * check.view.config.request_timeout.as_micros();
        for (at, &PartitionChange { group, partition, ref step }) in steps.iter().enumerate() {
            let replicas = cluster.replicas(group, partition);
            let decision = Decision { check, peers, restores, group, replicas, earlier: &steps[..at] };
            let problem = match step {
                Step::WriteBoth { replicas } => decision.objection_to_move(replicas),
                Step::Abort => decision
                    .dispensable_target(moves)
                    .filter(|target| targeted_at.get(target).is_some_and(|since| check.now() < since + grace))
                    .map(|_| "its target may still return, and no quorum needs it"),
                Step::UseNew | Step::Count { .. } | Step::Out { .. } | Step::Renew { .. } => None,
            };
            check.require_always(MoveRestraint, problem.is_none(), || {
                let config = cluster.config_of(group, partition);
                format!("plans {step:?}, although {}: {config:?}", problem.unwrap_or_default())
            });
        }
    }
}

impl Decision<'_, '_> {
    /// Names the first rule that forbids a move to the replica set `new`.
    fn objection_to_move(&self, new: &[NodeId]) -> Option<&'static str> {
        let Self { check, peers, replicas, .. } = *self;
        let target = new.iter().copied().find(|node| replicas.replica_on(*node).is_none());
        let source = replicas.old_replicas().find(|slot| !new.contains(&slot.node));

        // A lost replica is replaced from its own region, whatever has become of the others.
        let is_lost_locally = source.zip(target).is_some_and(|(source, target)| {
            !source.counted && check.cluster.region(source.node) == check.cluster.region(target)
        });
        let mut staying = replicas.old_replicas().filter(|slot| slot.counted && new.contains(&slot.node));

        let general = first_broken([
            (!check.cluster.is_rebalancing_paused(), "rebalancing is paused"),
            (target.is_none_or(|node| !is_draining(check.cluster, node)), "the target is leaving or has no weight"),
            (target.is_none_or(|node| !peers.is_silent(node)), "the target is down"),
            (target.is_none_or(|node| !peers.is_full(check, node)), "the target's disk is full"),
            (is_lost_locally || staying.all(|slot| !peers.is_silent(slot.node)), "a replica that stays is down"),
        ]);
        general.or_else(|| self.objection_to_replacement(source?.node, target?))
    }

    fn objection_to_replacement(&self, source: NodeId, target: NodeId) -> Option<&'static str> {
        let Self { check, group, .. } = *self;
        let cluster = check.cluster;
        let has_regional_counts = cluster.keyspaces_of(group).any(|keyspace| !keyspace.regions.is_empty());
        if has_regional_counts && cluster.region(source) != cluster.region(target) {
            return Some("the keyspace has a count for each region");
        }

        let is_automatic = self.restores.is_abandoned(check, source) && !is_draining(cluster, source);
        let holders = self.replicas.old_replicas().map(|slot| slot.node);
        let counted = holders.filter(|node| !has_regional_counts || cluster.region(*node) == cluster.region(source));
        // A member that has just returned may give up a replica for the sake of the balance.
        if is_automatic && self.peers.is_silent(source) && check.gains_majority(counted, source, target) {
            return Some("the restore gives a failure domain the majority");
        }

        let is_in_sync = !self.replicas.needs_rebuild(source);
        let is_given_up = !is_in_sync && (is_draining(cluster, source) || self.peers.was_full(source));
        if self.peers.is_silent(source) && !is_given_up {
            return self.objection_to_restore(source, target);
        }
        if is_draining(cluster, source) || self.restores.is_abandoned(check, source) {
            return None;
        }

        match self.shared_domains(target, source).cmp(&self.shared_domains(source, source)) {
            Ordering::Less => None,
            Ordering::Equal if self.improves_balance(source, target) => None,
            Ordering::Equal => Some("it improves neither the spread nor the balance"),
            Ordering::Greater => Some("it worsens the spread"),
        }
    }

    /// Names the first rule by which the replica of a member that is down is left alone.
    fn objection_to_restore(&self, down: NodeId, target: NodeId) -> Option<&'static str> {
        let Self { check, peers, group, replicas, .. } = *self;
        let cluster = check.cluster;
        let region = || cluster.members().filter(|member| cluster.region(member.id) == cluster.region(down));
        let down_in_region = region().filter(|member| peers.is_silent(member.id)).count();
        let is_written_twice = cluster.keyspaces_of(group).all(|keyspace| keyspace.w > 1 && !keyspace.sloppy);
        // It then has no write that the others lack.
        let is_out = replicas.needs_rebuild(down);

        first_broken([
            (self.restores.is_abandoned(check, down), "the source has not been down for down_after"),
            (2 * down_in_region < region().count(), "half of the source's region is down"),
            (is_out || replicas.old_replicas().all(|slot| slot.counted), "another replica is out of sync"),
            (is_out || is_written_twice, "a write may be on the source alone"),
            (is_out || cluster.region(target) == cluster.region(down), "the target is in another region"),
        ])
    }

    /// Returns the target of a move, if the move is sound and every default level can do without that target.
    fn dispensable_target(&self, moves: &MoveOracle) -> Option<NodeId> {
        let Self { check, group, replicas, .. } = *self;
        let cluster = check.cluster;
        let target = replicas.move_targets().next()?.node;
        let size = replicas.new_replicas().count();
        let local = replicas.new_replicas().filter(|slot| cluster.region(slot.node) == cluster.region(target));
        let is_up = |node: NodeId| moves.is_up(check, check.view.node.leader().0, node);

        let is_sound = replicas.move_targets().count() == 1
            && replicas.replicas().all(|slot| slot.counted && (slot.node == target || is_up(slot.node)))
            && !is_draining(cluster, target)
            && !self.peers.was_full(target);
        let has_spare = !cluster.is_chain(group)
            && local.count() >= 3
            && cluster.keyspaces_of(group).all(|it| usize::from(it.n) == size && it.r.max(it.w) < it.n);
        (is_sound && has_spare).then_some(target)
    }

    /// Returns how many of the replicas other than `source` share the region, the zone and the rack of `node`.
    fn shared_domains(&self, node: NodeId, source: NodeId) -> [usize; 3] {
        let domains = |node: NodeId| {
            let member = self.check.cluster.members().find(|member| member.id == node);
            member.map(|member| [&member.region, &member.zone, &member.rack]).expect("a replica is on a member")
        };
        let others = || self.replicas.old_replicas().filter(|slot| slot.node != source);
        [1, 2, 3].map(|depth| others().filter(|slot| domains(slot.node)[..depth] == domains(node)[..depth]).count())
    }

    /// Returns whether the move lowers the sum of load² / weight.
    fn improves_balance(&self, source: NodeId, target: NodeId) -> bool {
        let cluster = self.check.cluster;
        let load = |node: NodeId| {
            cluster.each_partition().filter(|it| it.group == self.group && self.will_hold(*it, node)).count()
        };
        let weight = |node: NodeId| usize::from(cluster.weight(node));
        (2 * load(target) + 1) * weight(source) < (2 * load(source) - 1) * weight(target)
    }

    /// Returns whether a member is a replica of a partition once all earlier moves have ended.
    fn will_hold(&self, partition: PartitionRef, node: NodeId) -> bool {
        let replicas = self.check.cluster.replicas(partition.group, partition.id);
        let planned = self.earlier.iter().find(|it| PartitionRef::new(it.group, it.partition) == partition);
        match (planned.map(|it| &it.step), replicas.stage()) {
            (Some(Step::WriteBoth { replicas }), _) => replicas.contains(&node),
            (_, Stage::WriteBoth) => replicas.new_replicas().any(|slot| slot.node == node),
            (_, Stage::Settled) => replicas.replica_on(node).is_some(),
        }
    }
}

fn is_draining(cluster: &ClusterState, node: NodeId) -> bool {
    !cluster.is_member(node) || cluster.is_leaving(node) || cluster.weight(node) == 0
}

fn first_broken<const N: usize>(rules: [(bool, &'static str); N]) -> Option<&'static str> {
    rules.into_iter().find(|(holds, _)| !holds).map(|(_, problem)| problem)
}
