//! Chain members that answer, but must leave: for a faulty disk, a slow link or, as the head, a wrong clock.
//!
//! Every update passes every member, so one slow member would make the chain slower than a dead one does. Slow writes
//! are better than none, so a member that the chain needs stays for as long as a write can succeed.

use super::Chain;
use super::link::Link;
use super::members_min::{can_spare_member, is_short};
use crate::cluster::Stage;
use crate::state::context::{Context, NodeState};
use crate::types::id::{NodeId, PartitionRef};

impl Chain {
    /// Handles a new sample of a peer's round trip and wall clock.
    pub(crate) fn on_peer_measured(&mut self, cx: &mut Context<'_>, peer: NodeId) {
        if cx.shared.is_link_slow(peer) || cx.shared.reported_trust == Some(false) {
            self.schedule_check_if_needed(cx);
        }
    }
}

/// Returns whether another member must leave a chain, or stay out of it.
pub(super) fn must_leave(cx: &Context<'_>, partition: PartitionRef, member: NodeId) -> bool {
    let shared = &*cx.shared;
    if member == shared.me || !shared.is_degraded(member) {
        return false;
    }
    if !shared.health.can_store(member) || shared.is_link_too_slow(member) {
        return true;
    }

    let replicas = shared.cluster.replicas(partition.group, partition.id);
    // The Raft leader aborts a move to a slow member, unless no other can take the replica.
    let Some(slot) = replicas.old_replicas().find(|it| it.node == member) else { return false };
    if !slot.counted {
        return !is_short(cx, partition);
    }
    // A failed member goes first, and the chain may then need the slow one.
    let has_failed = |node: NodeId| !shared.health.can_serve(node);
    can_spare_member(cx, partition) && !replicas.old_replicas().any(|it| it.counted && has_failed(it.node))
}

/// Returns whether a peer's probes get no answer, so that it does not ask to rejoin a chain that would exclude it again.
pub(super) fn is_kept_out_by_link(cx: &Context<'_>, partition: PartitionRef, peer: NodeId) -> bool {
    let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
    cx.shared.is_link_slow(peer)
        && replicas.stage() == Stage::Settled
        && replicas.needs_rebuild(peer)
        && must_leave(cx, partition, peer)
}

/// Returns whether this node should leave exclusions to another member. Its own disk may be why the others seem
/// slow or silent, and the chain must not be left with it.
pub(super) fn must_not_blame(shared: &NodeState, serving: &[NodeId]) -> bool {
    let mut others = serving.iter().filter(|node| **node != shared.me && shared.health.is_up(**node));
    let has_better_disk = |node: &NodeId| shared.health.is_own_disk_broken() || shared.health.has_better_disk(*node);
    shared.health.is_own_disk_faulty() && others.any(has_better_disk)
}

/// Returns whether this node is a head that cannot set expiry times, while its successor could. It rejoins as the tail.
pub(super) fn has_wrong_head_clock(cx: &Context<'_>, partition: PartitionRef, link: &Link) -> bool {
    let NodeState { me, clock_skew, cluster, config, health, reported_trust, .. } = &*cx.shared;
    let [head, next, ..] = link.members.serving[..] else { return false };
    *reported_trust == Some(false)
        && head == *me
        && can_spare_member(cx, partition)
        && link.members.all().all(|member| health.is_up(member) && !cx.shared.is_degraded(member))
        && clock_skew.is_better_than_local(next, cx.now, cluster, config)
}
