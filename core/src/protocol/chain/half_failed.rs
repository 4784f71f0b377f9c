//! Chain members that answer, but must leave: for their slowness, a broken disk or, as the head, a wrong clock.
//!
//! Every update passes every member, so one slow member would make the chain slower than a dead one does. Slow writes
//! are better than none, so a member that the chain needs stays for as long as a write can succeed.
//!
//! The verdict says who is slow (`state/health/verdict.rs`). It names neither end of a single bad link, so a chain that has
//! both gives up one of them, as it does if the link is cut.

use super::Chain;
use super::link::Link;
use super::members_min::{can_spare_member, can_spare_slow_member, needs_slow_member};
use crate::cluster::Stage;
use crate::io::message::Slowness;
use crate::state::context::{Context, NodeState};
use crate::types::id::{NodeId, PartitionRef};

impl Chain {
    /// Handles a possible change of the members' disks, links or clocks.
    pub(crate) fn on_health_changed(&mut self, cx: &mut Context<'_>) {
        if !cx.shared.health.is_own_disk_faulty() {
            cx.shared.unstored_chains.clear();
        }
        if cx.shared.health.avoided_members().next().is_some() || cx.shared.reported_trust == Some(false) {
            self.schedule_check_if_needed(cx);
        }
    }
}

/// Returns whether another member must leave a chain, or stay out of it.
pub(super) fn must_leave(cx: &Context<'_>, partition: PartitionRef, member: NodeId) -> bool {
    let (health, me) = (&cx.shared.health, cx.shared.me);
    if member == me || health.is_preferred(member) {
        return false;
    }
    let is_slow = health.slowness(member).is_some() || health.is_link_at_fault(member, cx.instant());
    if !health.can_store(member) || is_slow && health.is_link_useless(member) {
        return true;
    }

    let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
    // The Raft leader aborts a move to a slow member, unless no other can take the replica.
    let Some(slot) = replicas.old_replicas().find(|it| it.node == member) else { return false };
    if !slot.counted {
        // The members forgive stalls at different times, so one alone does not abort a join for them.
        let may_object = replicas.stage() == Stage::Settled || health.accusation(member) == Some(Slowness::Link);
        return (is_slow || may_object && has_bad_link(cx, me, member)) && !needs_slow_member(cx, partition);
    }
    // A failed member goes first, and the chain may then need the slow one.
    is_slow
        && can_spare_slow_member(cx, partition)
        && !replicas.old_replicas().any(|it| it.counted && !health.can_serve(it.node))
}

/// Returns whether a serving member would abort the join of a replica, or exclude it again, for the link between the two.
pub(super) fn is_kept_out_by_link(cx: &Context<'_>, partition: PartitionRef, replica: NodeId) -> bool {
    let serving = cx.shared.cluster.replicas(partition.group, partition.id).chain().serving;
    // Only the two ends of a link know how slow it is.
    let is_useless = |member: NodeId| replica == cx.shared.me && cx.shared.health.is_link_useless(member);
    let mut objecting = serving.into_iter().filter(|member| has_bad_link(cx, *member, replica));
    objecting.any(|member| !needs_slow_member(cx, partition) || is_useless(member))
}

/// Returns whether `accuser` finds a peer slow for a cause that other members may not see.
fn has_bad_link(cx: &Context<'_>, accuser: NodeId, peer: NodeId) -> bool {
    match cx.shared.health.accusation_by(accuser, peer) {
        Some(Slowness::Link) => true,
        // A node that stalls itself sees its peers stall.
        Some(Slowness::Stalls(_)) => cx.shared.health.slowness(accuser).is_none(),
        Some(Slowness::Disk) | None => false,
    }
}

/// Returns whether this node should leave exclusions to another member. Its own fault may be why the others seem
/// slow or silent, and the chain must not be left with it.
pub(super) fn must_not_blame(NodeState { health, me, .. }: &NodeState, serving: &[NodeId]) -> bool {
    let has_better_disk = |node: NodeId| health.is_own_disk_broken() || health.has_better_disk(node);
    let is_better = |node: NodeId| {
        health.is_own_disk_faulty() && has_better_disk(node)
            || health.slowness(*me).is_some() && health.slowness(node).is_none() && health.can_store(node)
    };
    serving.iter().any(|node| node != me && health.is_up(*node) && is_better(*node))
}

/// Returns whether this node is a head that cannot set expiry times, while its successor could. It rejoins as the tail.
pub(super) fn has_wrong_head_clock(cx: &Context<'_>, partition: PartitionRef, link: &Link) -> bool {
    let NodeState { me, clock_skew, cluster, config, health, reported_trust, .. } = &*cx.shared;
    let [head, next, ..] = link.members.serving[..] else { return false };
    *reported_trust == Some(false)
        && head == *me
        && can_spare_member(cx, partition)
        && link.members.all().all(|member| health.is_up(member) && cx.shared.health.is_preferred(member))
        && clock_skew.is_better_than_local(next, cx.now, cluster, config)
}
