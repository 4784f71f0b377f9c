//! Restore oracle: decides when the target of a move may do without the replica that it replaces.
//!
//! It must have seen that member down, or its disk broken, for `down_after`, every other replica must be in sync, and no keyspace of the
//! group may acknowledge a write from one replica by default. Only then do the other oracles excuse what that member
//! alone held.

use super::topics::{DISK, MEMBER_STATE, TICK, Topics};
use super::{Check, Subscriber};
use quorate_core::Input;
use quorate_core::cluster::{ClusterState, ReplicaSlot};
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::io::message::{Body, DiskHealth, DiskMessage};
use quorate_core::types::id::{Epoch, NodeId, PartitionRef};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::oracle) struct RestoreOracle {
    /// See `Config::down_after`; 0 if it is off.
    down_after: u64,
    /// When each process declared each member down, by its own clock.
    down_since: BTreeMap<(NodeId, NodeId), u64>,
    /// Likewise, since when each member has reported a disk that completes no write in time.
    broken_since: BTreeMap<(NodeId, NodeId), u64>,
    /// The source that a move was allowed to skip at some time, by partition and generation of the target.
    skipped: BTreeMap<(PartitionRef, Epoch), SkippedSource>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::oracle) struct SkippedSource {
    pub(in crate::oracle) node: NodeId,
    pub(in crate::oracle) target: NodeId,
    /// Whether it was the only replica of its region, and so a local quorum by itself.
    pub(in crate::oracle) is_local_quorum: bool,
}

impl Subscriber for RestoreOracle {
    const TOPICS: Topics = DISK | MEMBER_STATE | TICK;
}

impl RestoreOracle {
    pub(super) fn new(down_after: u64) -> Self {
        Self { down_after, ..Self::default() }
    }

    pub(super) fn on_started(&mut self, check: &Check<'_>) {
        self.down_since.retain(|(by, _), _| *by != check.id);
        self.broken_since.retain(|(by, _), _| *by != check.id);
    }

    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if self.down_after == 0 {
            return;
        }
        for notice in check.notices() {
            match notice {
                Notice::Membership(MembershipNotice::Down { node }) => {
                    self.down_since.entry((check.id, *node)).or_insert(check.now());
                }
                Notice::Membership(MembershipNotice::Alive { node }) => {
                    self.down_since.remove(&(check.id, *node));
                }
                _ => {}
            }
        }

        if let Some((peer, &Body::Disk(DiskMessage::Space { health: Some(health), .. }))) = check.received() {
            match health {
                DiskHealth::Slow(time) | DiskHealth::Normal(time) if time < check.view.config.request_timeout => {
                    self.broken_since.retain(|pair, _| *pair != (check.id, peer) || !check.is_admitted_message())
                }
                _ => drop(self.broken_since.entry((check.id, peer)).or_insert(check.now())),
            }
        }

        // A target proposes the end of its move when a timer is due.
        if !matches!(check.input, Some(Input::Tick)) || self.down_since.is_empty() && self.broken_since.is_empty() {
            return;
        }
        for partition in check.cluster.each_partition().filter(|it| !check.cluster.is_chain(it.group)) {
            let replicas = check.cluster.replicas(partition.group, partition.id);
            let Some(own) = replicas.move_targets().find(|target| target.node == check.id) else { continue };
            let Some(node) = self.dispensable_source(check, partition) else { continue };
            let is_local = |slot: &ReplicaSlot| check.cluster.region(slot.node) == check.cluster.region(node);
            let is_local_quorum = replicas.old_replicas().filter(is_local).count() == 1;
            self.skipped.insert((partition, own.generation), SkippedSource { node, target: check.id, is_local_quorum });
        }
    }

    /// Returns whether the node has seen a member down, or its disk broken, for `down_after`.
    pub(super) fn is_abandoned(&self, check: &Check<'_>, member: NodeId) -> bool {
        let mut outages =
            [&self.down_since, &self.broken_since].into_iter().filter_map(|it| it.get(&(check.id, member)));
        outages.any(|since| check.now() >= since + self.down_after)
    }

    /// Returns the source that the node may do without now, if it is the target of a move.
    pub(super) fn dispensable_source(&self, check: &Check<'_>, partition: PartitionRef) -> Option<NodeId> {
        let replicas = check.cluster.replicas(partition.group, partition.id);
        let stays = |old: &ReplicaSlot| replicas.new_replicas().any(|new| new.node == old.node);
        let node = replicas.old_replicas().find(|old| !stays(old))?.node;
        let is_dispensable = self.is_abandoned(check, node)
            && replicas.move_targets().any(|target| target.node == check.id)
            && replicas.new_replicas().all(|slot| slot.counted)
            && check.cluster.keyspaces_of(partition.group).all(|keyspace| keyspace.w > 1 && !keyspace.sloppy);
        is_dispensable.then_some(node)
    }

    /// Forgets and returns the skipped sources of the moves that have been completed.
    pub(in crate::oracle) fn take_completed(&mut self, cluster: &ClusterState) -> Vec<(PartitionRef, SkippedSource)> {
        let mut completed = Vec::new();
        self.skipped.retain(|&(partition, generation), skipped| {
            let mut replicas = cluster.replicas(partition.group, partition.id).old_replicas();
            let is_completed = replicas.any(|slot| (slot.node, slot.generation) == (skipped.target, generation));
            completed.extend(is_completed.then_some((partition, *skipped)));
            !is_completed
        });
        completed
    }
}
