//! Who stands in for homes that cannot be reached, in keyspaces that allow it.
//!
//! A neighbour signs for the parcel. While fewer homes can be reached than a request needs, other members are asked in their
//! place, the same ones by everybody who sees the same ([`crate::cluster::ClusterState::fallbacks`]): of a write they keep the
//! record until its homes have it ([`crate::hints`]), and a read finds it there. A home that was believed to be there and does
//! not answer in time, or refuses, is stood in for as well.
//!
//! The answer says for how many homes others stand behind it. It is no quorum: who asks homes alone may not see it yet.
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

/// Asks others in the place of homes that are away: whoever is in the same region, or else in ours. True if there is somebody
/// to ask.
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
            // Whoever was passed over is asked already.
            free.drain(..=taken);
            any = true;
        }
    }
    any
}

/// Homes that cannot be reached, of those that count.
fn away(cx: &Context<'_>, tally: &Tally) -> Vec<NodeId> {
    tally.missing().filter(|&home| tally.counts(home) && !cx.shared.liveness.reachable(home)).collect()
}

/// Whether enough homes and those who may stand in for them can be reached.
pub(super) fn is_worth_asking(cx: &Context<'_>, place: (GroupId, PartitionId), need: Need, is_read: bool) -> bool {
    let Some(mut tally) = cx.shared.cluster.tally(place, need, cx.shared.me, is_read) else { return false };
    let away = away(cx, &tally);
    stand_in(cx, place, &mut tally, &away);
    let there = |target: &crate::cluster::quorum::Target| cx.shared.liveness.reachable(target.node);
    tally.is_met_by(tally.targets().iter().filter(|target| there(target)).map(|target| target.node))
}

/// Whether this node takes the place of a request's homes altogether: none of them can be reached, and it is one of those who
/// may.
pub(super) fn stands_in(cx: &Context<'_>, pending: &Pending) -> bool {
    pending.is_sloppy && substitutes(cx, pending).any(|node| node == cx.shared.me)
}

/// Who takes the place of a request's homes where none of them can be reached; else nobody.
pub(super) fn substitutes(cx: &Context<'_>, pending: &Pending) -> impl Iterator<Item = NodeId> + use<> {
    let (cluster, liveness) = (&cx.shared.cluster, &cx.shared.liveness);
    let own = cluster.region(cx.shared.me);
    let counts = |node: NodeId| !pending.need.is_local() || cluster.region(node) == own;
    let mut homes = cluster.replicas(pending.group, pending.partition).homes();
    let is_cut_off = pending.is_sloppy && !homes.any(|home| counts(home.node) && liveness.reachable(home.node));
    let nodes = if is_cut_off { cluster.fallbacks(pending.group, pending.partition) } else { Vec::new() };
    nodes.into_iter()
}

/// A phase begins: where too few homes are there, others stand in for the rest at once.
pub(super) fn prepare(cx: &mut Context<'_>, pending: &Pending, tally: &mut Tally) {
    if tally.is_met_by(tally.missing().filter(|&home| cx.shared.liveness.reachable(home))) {
        return;
    }
    let away = away(cx, tally);
    let any = stand_in(cx, (pending.group, pending.partition), tally, &away);
    sometimes!(cx, any, "sloppy: others stand in for homes that are away");
}

/// A home was lost while it was asked: where too few are left, others stand in at once. True if there is somebody to ask.
pub(super) fn replace_lost(cx: &mut Context<'_>, pending: &mut Pending) -> bool {
    let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return false };
    let is_there = |node: &NodeId| cx.shared.liveness.reachable(*node);
    if !pending.is_sloppy || tally.is_met_by(tally.targets().iter().map(|target| target.node).filter(is_there)) {
        return false;
    }
    let away: Vec<NodeId> = tally.unfilled().filter(|home| tally.counts(*home) && !is_there(home)).collect();
    let any = stand_in(cx, (pending.group, pending.partition), tally, &away);
    sometimes!(cx, any, "sloppy: others stand in for a home that was lost");
    any
}

impl Coordinator {
    /// Homes have not answered in time, or refuse: others are asked in their place, if there are any left.
    pub(super) fn replace_silent(&mut self, cx: &mut Context<'_>, request: RequestId) -> bool {
        let pending = self.pending(request).expect("only a request in flight asks");
        let place = (pending.group, pending.partition);
        let is_sloppy = pending.is_sloppy;
        let (Phase::Query(Query { tally, .. }) | Phase::Store { tally, .. }) = &mut pending.phase else { return false };
        let away: Vec<NodeId> = tally.unfilled().filter(|&home| tally.counts(home)).collect();
        let any = is_sloppy && stand_in(cx, place, tally, &away);
        sometimes!(cx, any, "sloppy: others stand in for homes that do not answer");
        any
    }
}

marks! {
    "sloppy: others stand in for a home that was lost",
    "sloppy: others stand in for homes that are away",
    "sloppy: others stand in for homes that do not answer",
}
