//! Reconfiguration oracle: each change takes a partition through one legal step, and replicas serve only their epoch.
//!
//! All nodes compute a change with the same code, so they would agree on a wrong result. The rules here are stated on
//! the states before and after, without that code.

use super::raft::RaftOracle;
use super::raft_timing::LeaseOracle;
use super::topics::{CONFIGURATION, HINTS, REPLICA, Topics};
use super::{Check, Subscriber, is_in_sync};
use crate::oracle::property::Property::{OneOrder, QuorumsMeet, WholeCopies};
use quorate_core::Effect;
use quorate_core::cluster::{Change, ClusterState, PartitionChange, PartitionConfig, ReplicaSlot, Step};
use quorate_core::io::effect::{ConfigurationNotice, Notice};
use quorate_core::io::message::{Body, HintMessage};
use quorate_core::types::id::{NodeId, Owner, PartitionRef};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ReconfigurationOracle {
    /// The latest state that any node has applied.
    latest: Option<ClusterState>,
}

impl Subscriber for ReconfigurationOracle {
    const TOPICS: Topics = CONFIGURATION | HINTS | REPLICA;

    fn needs_step(&self, _: &Check<'_>) -> bool {
        self.latest.is_none()
    }
}

impl ReconfigurationOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>, raft: &RaftOracle, leases: &LeaseOracle) {
        check_request_epoch(check);
        let latest = self.latest.get_or_insert_with(|| check.cluster.clone());
        let is_applied = |effect: &Effect| {
            matches!(effect, Effect::Notice(Notice::Configuration(ConfigurationNotice::Configured { .. })))
        };
        if !check.effects.iter().any(is_applied) || check.cluster.last_applied() <= latest.last_applied() {
            return;
        }
        let (before, after) = (std::mem::replace(latest, check.cluster.without_learned()), &*latest);
        // A node may crash between storing a change and announcing it.
        if after.epoch() != before.epoch().next() {
            return;
        }
        let entry = raft.entry(after.last_applied());
        let only_in = |one: &ClusterState, other: &ClusterState| {
            one.voters().iter().filter(|it| !other.voters().contains(it)).count()
        };
        let is_forced = entry.is_some_and(|entry| matches!(entry.change, Change::Alone(_)));
        check.require(OneOrder, None, is_forced || only_in(&before, after) + only_in(after, &before) <= 1, || {
            format!("changes several voters at once: {:?} became {:?}", before.voters(), after.voters())
        });
        let has_lost_disk = |node: NodeId| {
            let incarnation = after.admitted_incarnation(node);
            after.is_lost(node) && !before.is_lost(node) || incarnation.is_some_and(|new| new.admitted == after.epoch())
        };
        for PartitionRef { group, id: partition } in before.each_partition() {
            let [old, new] = [&before, after].map(|state| state.config_of(group, partition));
            let is_empty = |slot: &ReplicaSlot| !slot.counted && slot.generation == after.epoch();
            let is_possible =
                |slot: &ReplicaSlot| after.is_member(slot.node) && (is_empty(slot) || !has_lost_disk(slot.node));
            let is_stale = || {
                entry.is_some_and(|entry| match &entry.change {
                    Change::Partitions(steps) => {
                        entry.known < old.epoch
                            && steps.iter().any(|step| (step.group, step.partition) == (group, partition))
                    }
                    _ => false,
                })
            };
            let is_renewed = |slot: &ReplicaSlot| {
                let renewal = PartitionChange { group, partition, step: Step::Renew { node: slot.node } };
                entry.is_none_or(|entry| matches!(&entry.change, Change::Partitions(steps) if steps.contains(&renewal)))
            };
            let problem = match new.old.iter().chain(&new.new).all(is_possible) {
                false => Some("relies on a replica whose member or disk is gone"),
                true if old == new => continue,
                true if new.epoch != after.epoch() => Some("changes a partition without a new epoch"),
                true if is_stale() => Some("applies a step that was proposed for an earlier configuration"),
                true => broken_rule(&old, &new, after.is_chain(group), is_renewed),
            };
            check.require(WholeCopies, None, problem.is_none(), || {
                format!("{}: {old:?} became {new:?}", problem.unwrap_or_default())
            });
            for slot in old.old.iter().filter(|slot| slot.counted && after.is_chain(group)) {
                if !is_in_sync(new.replicas(), slot.node) {
                    leases.check_excluded(check, slot.node);
                }
            }
        }
    }
}

/// Checks that a replica reads or writes for a peer only if both have the same configuration of the partition.
fn check_request_epoch(check: &Check<'_>) {
    let (key, epoch, owner) = match check.received() {
        Some((_, Body::Replica(request))) => (request.key(), request.round().epoch, Owner::Replica),
        Some((_, Body::Hint(HintMessage::Bring { key, epoch, .. }))) => (key, *epoch, Owner::Hints),
        _ => return,
    };
    if check.effects.iter().any(|effect| matches!(effect, Effect::Store { token, .. } if token.owner == owner))
        && let Some(location) = check.cluster.locate(key)
    {
        let own = check.cluster.partition_epoch(location.group, location.partition);
        if own.max(epoch) > ClusterState::BOOTSTRAP_EPOCH {
            check.require(QuorumsMeet, check.keys.index_of(key.bytes()), own == epoch, || {
                format!("serves a request of epoch {epoch}, although the partition has epoch {own}")
            });
        }
    }
}

/// Describes the first rule of a move that the step from `before` to `after` breaks.
fn broken_rule(
    before: &PartitionConfig,
    after: &PartitionConfig,
    is_chain: bool,
    is_renewed: impl Fn(&ReplicaSlot) -> bool,
) -> Option<&'static str> {
    let nodes = |slots: &[ReplicaSlot]| slots.iter().map(|slot| slot.node).collect::<Vec<_>>();
    let serving =
        |slots: &[ReplicaSlot]| slots.iter().filter(|slot| slot.counted).map(|slot| slot.node).collect::<Vec<_>>();
    let earlier = |slot: &ReplicaSlot| before.replicas().replica_on(slot.node);
    let (served, serves) = (serving(&before.old), serving(&after.old));
    let has_same_slots =
        |slots: &[ReplicaSlot]| slots.len() == before.old.len() && before.old.iter().all(|slot| slots.contains(slot));
    // A chain takes the order that an earlier step has announced, and keeps its head.
    let announced = served
        .first()
        .copied()
        .into_iter()
        .chain(serving(&before.new).into_iter().filter(|node| Some(node) != served.first()));
    let is_reordered = is_chain
        && has_same_slots(&before.new)
        && has_same_slots(&after.old)
        && after.new.is_empty()
        && announced.eq(serves.iter().copied());
    let is_move_complete = nodes(&after.old) == nodes(&before.new) && after.new.is_empty() || is_reordered;
    // All members of a chain hold the same data, so it shrinks without a move.
    let drops_one = (is_chain || served.is_empty())
        && after.old.len() + 1 == before.old.len()
        && after.old.iter().all(|slot| before.old.contains(slot));
    // A move away from a lost replica may end with its target in sync only for its region.
    let has_replaced_lost = |slot: &ReplicaSlot| {
        !is_chain
            && is_move_complete
            && serves == served
            && before.replicas().move_targets().any(|it| it.node == slot.node)
    };
    let has_valid_generation = |slot: &ReplicaSlot| match earlier(slot) {
        Some(earlier) if earlier.generation == slot.generation => {
            slot.counted || !earlier.counted || has_replaced_lost(slot)
        }
        earlier => {
            let stays_in_sync = || earlier.is_some_and(|earlier| earlier.counted) && is_renewed(slot);
            slot.generation == after.epoch && (!slot.counted || stays_in_sync())
        }
    };
    let is_target_new =
        |slot: ReplicaSlot| earlier(&slot).is_some() || slot.generation == after.epoch && before.new.is_empty();
    let is_carried_over = |slot: &ReplicaSlot| {
        let current = after.old.iter().find(|current| current.node == slot.node);
        is_chain || current.is_none_or(|current| current.counted == slot.counted)
    };
    let stayed: Vec<NodeId> = served.iter().copied().filter(|node| serves.contains(node)).collect();
    let has_joined = serves.len() == stayed.len() || is_move_complete || served.is_empty();
    let rules = [
        (nodes(&after.old) == nodes(&before.old) || is_move_complete || drops_one, "changes replicas without a move"),
        (after.old.iter().all(has_valid_generation), "confuses two generations of a replica"),
        (
            after.replicas().move_targets().all(is_target_new),
            "adds a move target during a move, or with an old generation",
        ),
        (after.new.iter().all(is_carried_over), "counts a replica in only one of its two sets"),
        (
            !is_chain || is_reordered || serves.starts_with(&stayed) && has_joined,
            "reorders a chain, or lets a member serve without a join",
        ),
    ];
    rules.into_iter().find(|(holds, _)| !holds).map(|(_, problem)| problem)
}
