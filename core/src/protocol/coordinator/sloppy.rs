//! Sloppy quorums: fallback replicas for unreachable ones, in keyspaces that allow them.
//!
//! While fewer replicas are reachable than a request needs, other members are contacted in their place. Coordinators
//! with the same view choose the same fallbacks (`ClusterState::fallbacks`). A fallback holds a written record as a
//! hint until the replicas have it, and reads find it there. A replica that was believed reachable but times out or
//! refuses is replaced too.
//!
//! The response reports how many replicas were substituted. Such a result is not a strict quorum: a read of the true
//! replicas alone may not see it yet.
//!
//! State: in the request's tally.
//!
//! Source: DeCandia et al., *Dynamo* (SOSP 2007), section 4.6.

use super::{Coordinator, PendingRequest, Phase, Query};
use crate::cluster::Scaling;
use crate::cluster::quorum::Tally;
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::keyspace::Need;
use alloc::vec::Vec;

/// Adds a fallback for each of the given replicas, preferring a working disk, then the replica's region, then the local
/// one. Returns true if any was added.
fn add_fallbacks(cx: &Context<'_>, partition: PartitionRef, tally: &mut Tally, down: &[NodeId]) -> bool {
    let cluster = &cx.shared.cluster;
    let me = cx.shared.me;
    let mut candidates = cluster.fallbacks(partition.group, partition.id);
    candidates.retain(|&node| cx.shared.health.is_reachable(node));
    let mut is_any_added = false;
    for &replica in down {
        if cluster.has_regions() {
            let distance = |node: &NodeId| [replica, me].map(|other| cluster.region(*node) != cluster.region(other));
            candidates.sort_by_key(distance);
        }
        candidates.sort_by_key(|node| !cx.shared.health.is_preferred(*node));
        let chosen = candidates.iter().position(|&node| tally.add_fallback(node, replica));
        if let Some(chosen) = chosen {
            // The candidates that were skipped are already targets.
            candidates.drain(..=chosen);
            is_any_added = true;
        }
    }
    is_any_added
}

/// Returns the unreachable replicas that count toward the quorum.
fn unreachable_replicas(cx: &Context<'_>, tally: &Tally) -> Vec<NodeId> {
    tally
        .missing()
        .filter(|&replica| tally.counts_toward_quorum(replica) && !cx.shared.health.is_reachable(replica))
        .collect()
}

/// Returns whether the reachable replicas and fallbacks together can form a quorum.
pub(super) fn is_quorum_reachable(
    cx: &Context<'_>,
    partition: PartitionRef,
    need: (Need, Scaling),
    is_read: bool,
) -> bool {
    let Some(mut tally) = cx.shared.cluster.scaled_tally(partition, need, cx.shared.me, is_read) else { return false };
    let down = unreachable_replicas(cx, &tally);
    add_fallbacks(cx, partition, &mut tally, &down);
    let is_reachable = |target: &crate::cluster::quorum::Target| cx.shared.health.is_reachable(target.node);
    tally.is_met_by(tally.targets().iter().filter(|target| is_reachable(target)).map(|target| target.node))
}

/// Returns whether no replica of the request is reachable and this node is one of the fallbacks.
pub(super) fn is_local_fallback(cx: &Context<'_>, pending: &PendingRequest) -> bool {
    pending.is_sloppy && fallbacks_if_isolated(cx, pending).any(|node| node == cx.shared.me)
}

/// Returns the request's fallbacks if it is sloppy and no replica with a working disk is reachable; otherwise nothing.
pub(super) fn fallbacks_if_isolated(
    cx: &Context<'_>,
    pending: &PendingRequest,
) -> impl Iterator<Item = NodeId> + use<> {
    let cluster = &cx.shared.cluster;
    let health = &cx.shared.health;
    let local_region = cluster.region(cx.shared.me);
    let is_relevant = |node: NodeId| !pending.need.is_local() || cluster.region(node) == local_region;
    let mut replicas = cluster.replicas(pending.group, pending.partition).replicas();
    let is_usable = |node: NodeId| {
        let is_late = health.is_link_useless(node);
        health.is_reachable(node) && !cx.shared.health.has_faulty_disk(node) && !is_late
    };
    let is_isolated =
        pending.is_sloppy && !replicas.any(|replica| is_relevant(replica.node) && is_usable(replica.node));
    let nodes = if is_isolated { cluster.fallbacks(pending.group, pending.partition) } else { Vec::new() };
    nodes.into_iter()
}

/// Adds fallbacks at the start of a phase if too few replicas are reachable.
pub(super) fn add_initial_fallbacks(cx: &mut Context<'_>, pending: &PendingRequest, tally: &mut Tally) {
    if tally.is_met_by(tally.missing().filter(|&replica| cx.shared.health.is_reachable(replica))) {
        return;
    }
    let down = unreachable_replicas(cx, tally);
    let is_any_added = add_fallbacks(cx, PartitionRef::new(pending.group, pending.partition), tally, &down);
    sometimes!(cx, is_any_added, "sloppy: fallbacks replace unreachable replicas");
}

/// Adds fallbacks after a connection was lost during a phase, if too few targets remain. Returns true if any was added.
pub(super) fn replace_lost(cx: &mut Context<'_>, pending: &mut PendingRequest) -> bool {
    let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return false };
    let is_reachable = |node: &NodeId| cx.shared.health.is_reachable(*node);
    if !pending.is_sloppy || tally.is_met_by(tally.targets().iter().map(|target| target.node).filter(is_reachable)) {
        return false;
    }
    let down: Vec<NodeId> =
        tally.unfilled().filter(|replica| tally.counts_toward_quorum(*replica) && !is_reachable(replica)).collect();
    let is_any_added = add_fallbacks(cx, PartitionRef::new(pending.group, pending.partition), tally, &down);
    sometimes!(cx, is_any_added, "sloppy: a fallback replaces a replica whose connection was lost");
    is_any_added
}

impl Coordinator {
    /// Adds fallbacks for replicas that have timed out or refused. Returns true if any was added.
    pub(super) fn replace_silent(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) -> bool {
        let partition = PartitionRef::new(pending.group, pending.partition);
        let is_sloppy = pending.is_sloppy;
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return false };
        let mut unanswered: Vec<NodeId> =
            tally.unfilled().filter(|&replica| tally.counts_toward_quorum(replica)).collect();
        // There may be too few fallbacks for all, so the replicas that may only be late come last.
        unanswered.sort_by_key(|&replica| {
            let has_refused = tally.unanswered().all(|target| target.node != replica);
            !has_refused && cx.shared.health.is_preferred(replica) && cx.shared.health.is_reachable(replica)
        });
        let is_any_added = is_sloppy && add_fallbacks(cx, partition, tally, &unanswered);
        sometimes!(cx, is_any_added, "sloppy: fallbacks replace replicas that time out or refuse");
        is_any_added
    }
}
