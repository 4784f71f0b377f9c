//! Refusal of a chain write that would wait too long in the send queues on its way (`state/health/send_queues.rs`).
//!
//! A head cannot refuse it for good, because a duplicate may arrive later, and an update cannot expire, because later ones
//! depend on it. So members announce their long queues, and the coordinator refuses before it has sent anything.
//!
//! Announcements come too late for a flood, and the queues do not yet show the later hops of the writes in them. A
//! coordinator whose own link is full therefore also counts its unanswered writes, once for each hop.

use super::Chain;
use super::faulty_disk::route;
use super::timing::write_latency;
use crate::cluster::ClusterVersion;
use crate::io::message::{Body, LinkMessage};
use crate::state::context::Context;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::time::Duration;
use alloc::vec::Vec;

/// A write may wait for its timeout divided by this. The rest is for the buffers of each connection, and for the replies.
const WAIT_DIVISOR: u64 = 3;

impl Chain {
    pub(crate) fn announce_queues(cx: &mut Context<'_>) {
        if cx.shared.cluster.has_chains()
            && cx.shared.cluster.version() >= ClusterVersion(4)
            && let Some(waits) = cx.shared.health.take_announcement(cx.now.monotonic)
        {
            let peers: Vec<NodeId> = cx.shared.accepted_peers.keys().copied().collect();
            peers.into_iter().for_each(|peer| cx.send(peer, Body::Link(LinkMessage::Queues { waits: waits.clone() })));
        }
    }

    pub(super) fn would_wait_too_long(
        &self,
        cx: &Context<'_>,
        partition: PartitionRef,
        bytes: usize,
        timeout: Duration,
    ) -> bool {
        let (health, me, (_, members)) = (&cx.shared.health, cx.shared.me, route(cx, partition));
        let hops = || [me].into_iter().chain(members.all()).zip(members.all()).filter(|(from, to)| from != to);
        let waits = hops().map(|(from, to)| health.queue_wait(from, to, cx.instant()).of(bytes));
        let queued = waits.fold(Duration::ZERO, |sum, wait| sum + wait);

        // What is merely on its way across a long distance waits in no queue.
        let sending = hops().next().map_or_default(|(_, peer)| health.time_to_send((peer, bytes), self.request_bytes));
        let accepted = sending.saturating_sub(write_latency(cx, &members)).times(hops().count() as u64);
        queued.max(accepted) > timeout.divided_by(WAIT_DIVISOR)
    }
}
