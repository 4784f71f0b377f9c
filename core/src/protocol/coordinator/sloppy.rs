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

use super::{Coordinator, Pending, Phase, Query};
use crate::cluster::quorum::Tally;
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::{GroupId, NodeId, PartitionId, RequestId};
use crate::types::keyspace::Need;
use alloc::vec::Vec;

/// Adds a fallback for each of the given replicas, preferring the replica's region and then the local one. Returns true
/// if any was added.
fn stand_in(cx: &Context<'_>, place: (GroupId, PartitionId), tally: &mut Tally, away: &[NodeId]) -> bool {
    let (cluster, me) = (&cx.shared.cluster, cx.shared.me);
    let mut free = cluster.fallbacks(place.0, place.1);
    free.retain(|&node| cx.shared.liveness.reachable(node));
    let mut any = false;
    for &home in away {
        if cluster.has_regions() {
            let near = |node: &NodeId| [home, me].map(|other| cluster.region(*node) != cluster.region(other));
            free.sort_by_key(near);
        }
        let taken = free.iter().position(|&node| tally.stand_in(node, home));
        if let Some(taken) = taken {
            // The candidates that were skipped are already targets.
            free.drain(..=taken);
            any = true;
        }
    }
    any
}

/// Returns the unreachable replicas that count toward the quorum.
fn away(cx: &Context<'_>, tally: &Tally) -> Vec<NodeId> {
    tally.missing().filter(|&home| tally.counts(home) && !cx.shared.liveness.reachable(home)).collect()
}

/// Returns whether the reachable replicas and fallbacks together can form a quorum.
pub(super) fn is_worth_asking(cx: &Context<'_>, place: (GroupId, PartitionId), need: Need, is_read: bool) -> bool {
    let Some(mut tally) = cx.shared.cluster.tally(place, need, cx.shared.me, is_read) else { return false };
    let away = away(cx, &tally);
    stand_in(cx, place, &mut tally, &away);
    let there = |target: &crate::cluster::quorum::Target| cx.shared.liveness.reachable(target.node);
    tally.is_met_by(tally.targets().iter().filter(|target| there(target)).map(|target| target.node))
}

/// Returns whether no replica of the request is reachable and this node is one of the fallbacks.
pub(super) fn stands_in(cx: &Context<'_>, pending: &Pending) -> bool {
    pending.is_sloppy && substitutes(cx, pending).any(|node| node == cx.shared.me)
}

/// Returns the request's fallbacks if it is sloppy and none of its replicas is reachable; otherwise nothing.
pub(super) fn substitutes(cx: &Context<'_>, pending: &Pending) -> impl Iterator<Item = NodeId> + use<> {
    let (cluster, liveness) = (&cx.shared.cluster, &cx.shared.liveness);
    let own = cluster.region(cx.shared.me);
    let counts = |node: NodeId| !pending.need.is_local() || cluster.region(node) == own;
    let mut homes = cluster.replicas(pending.group, pending.partition).homes();
    let is_cut_off = pending.is_sloppy && !homes.any(|home| counts(home.node) && liveness.reachable(home.node));
    let nodes = if is_cut_off { cluster.fallbacks(pending.group, pending.partition) } else { Vec::new() };
    nodes.into_iter()
}

/// Adds fallbacks at the start of a phase if too few replicas are reachable.
pub(super) fn prepare(cx: &mut Context<'_>, pending: &Pending, tally: &mut Tally) {
    if tally.is_met_by(tally.missing().filter(|&home| cx.shared.liveness.reachable(home))) {
        return;
    }
    let away = away(cx, tally);
    let any = stand_in(cx, (pending.group, pending.partition), tally, &away);
    sometimes!(cx, any, "sloppy: fallbacks replace unreachable replicas");
}

/// Adds fallbacks after a connection was lost during a phase, if too few targets remain. Returns true if any was added.
pub(super) fn replace_lost(cx: &mut Context<'_>, pending: &mut Pending) -> bool {
    let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return false };
    let is_there = |node: &NodeId| cx.shared.liveness.reachable(*node);
    if !pending.is_sloppy || tally.is_met_by(tally.targets().iter().map(|target| target.node).filter(is_there)) {
        return false;
    }
    let away: Vec<NodeId> = tally.unfilled().filter(|home| tally.counts(*home) && !is_there(home)).collect();
    let any = stand_in(cx, (pending.group, pending.partition), tally, &away);
    sometimes!(cx, any, "sloppy: a fallback replaces a replica whose connection was lost");
    any
}

impl Coordinator {
    /// Adds fallbacks for replicas that have timed out or refused. Returns true if any was added.
    pub(super) fn replace_silent(&mut self, cx: &mut Context<'_>, request: RequestId) -> bool {
        let pending = self.pending(request).expect("only a request in flight can send");
        let place = (pending.group, pending.partition);
        let is_sloppy = pending.is_sloppy;
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return false };
        let away: Vec<NodeId> = tally.unfilled().filter(|&home| tally.counts(home)).collect();
        let any = is_sloppy && stand_in(cx, place, tally, &away);
        sometimes!(cx, any, "sloppy: fallbacks replace replicas that time out or refuse");
        any
    }
}

marks! {
    "sloppy: a fallback replaces a replica whose connection was lost",
    "sloppy: fallbacks replace unreachable replicas",
    "sloppy: fallbacks replace replicas that time out or refuse",
}
