//! Request relay: a coordinator that cannot reach the head sends its request through a node that can.
//!
//! The relay passes the request on unchanged, so the head recognizes it by its id, whichever way each copy took. The
//! head answers the relay, which finds the coordinator by the incarnation in that id. Only a request that comes straight
//! from its coordinator is passed on, so none can circle. A read is relayed in the same way if the coordinator reaches
//! no serving member.
//!
//! State: none.

use super::Chain;
use crate::io::message::{Body, ChainAnswer, ChainMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef, RequestId};
use alloc::vec::Vec;

/// The number of nodes that a request's tries use as relays in turn.
const RELAYS_MAX: usize = 3;

impl Chain {
    /// Picks a relay to `target`. Nodes in the region of either end come first, since they add no detour, unless the
    /// link between the two regions seems to be cut. Among those, serving members do, since the chain excludes any that is
    /// cut off.
    pub(super) fn pick_relay(
        &self,
        cx: &Context<'_>,
        serving: &[NodeId],
        target: NodeId,
        tries: u32,
    ) -> Option<NodeId> {
        // No node reaches it. A write that is never sent fails with a definite outcome.
        if cx.shared.health.down_members().any(|down| down == target) {
            return None;
        }
        let others = cx.shared.cluster.members().map(|member| member.id);
        let others = others.filter(|node| ![cx.shared.me, target].contains(node));
        let mut relays: Vec<NodeId> = others.filter(|node| cx.shared.health.is_up(*node)).collect();
        let region = |node: NodeId| cx.shared.cluster.region(node);
        let reaches_region = relays.iter().any(|node| region(*node) == region(target));
        let has_neighbours = cx.shared.cluster.members().any(|it| it.id != target && region(it.id) == region(target));
        let is_region_cut = region(target) != region(cx.shared.me) && has_neighbours && !reaches_region;
        relays.sort_by_key(|&node| {
            let is_detour = region(node) != region(cx.shared.me) && region(node) != region(target);

            (
                self.is_suspected(cx, node),
                is_detour != is_region_cut,
                !serving.contains(&node),
                cx.shared.health.round_trip(node),
            )
        });
        relays.truncate(RELAYS_MAX);
        // The first try goes through a relay only if the direct link is suspected already.
        relays.get(tries.saturating_sub(1) as usize % relays.len().max(1)).copied()
    }

    /// Returns the node to pass a message on to, if it is a request for which its coordinator uses this node as a relay.
    pub(super) fn relay_target(
        &self,
        cx: &Context<'_>,
        partition: PartitionRef,
        from: NodeId,
        message: &ChainMessage,
    ) -> Option<NodeId> {
        let (ChainMessage::Order { request_id: id, .. } | ChainMessage::Read { request: id, .. }) = message else {
            return None;
        };
        let (me, is_write) = (cx.shared.me, matches!(message, ChainMessage::Order { .. }));
        let can_answer =
            |serving: &[NodeId]| if is_write { serving.first() == Some(&me) } else { serving.contains(&me) };
        if self.links.get(&partition).is_some_and(|link| can_answer(&link.members.serving))
            || cx.shared.accepted_peers.get(&from).is_none_or(|(incarnation, _)| *incarnation != id.incarnation)
        {
            return None;
        }
        let serving = cx.shared.cluster.replicas(partition.group, partition.id).chain().serving;
        if is_write { serving.first().copied() } else { self.pick_read_target(cx, &serving, id.counter, 0) }
    }

    /// Passes the answer to a relayed request on to its coordinator.
    pub(super) fn relay_answer(cx: &mut Context<'_>, request: RequestId, answer: ChainAnswer) {
        let mut peers = cx.shared.accepted_peers.iter();
        // A coordinator that has restarted no longer waits.
        let Some((&to, _)) = peers.find(|(_, boot)| **boot == (request.incarnation, request.boot)) else { return };
        sometimes!(cx, "chain: an answer is relayed");
        cx.send(to, Body::Chain(ChainMessage::Answer { request, answer }));
    }
}
