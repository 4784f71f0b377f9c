//! Inquiries: a coordinator or a predecessor asks whether its values have arrived, and resends only those that have not.
//!
//! The question follows the values on the connection, so a `Missing` proves that they are lost. It is also the probe of a
//! silent head or successor, which answers it even if nothing is missing.

use super::Chain;
use super::link::{Link, LinkState};
use crate::io::message::{Body, ChainId, ChainMessage, Shipment};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef, RequestId};
use crate::types::time::Instant;

impl Chain {
    /// Asks the successor about the updates that have left the send queue.
    pub(super) fn inquire_about_updates(cx: &mut Context<'_>, link: &Link, next: NodeId) {
        let sent = link.updates.range(link.committed + 1..).take_while(|(at, _)| **at <= link.sent_up_to);
        let left = sent.take_while(|(_, entry)| !cx.shared.health.is_queued(next, entry.update.bytes(), entry.sent_at));
        let up_to = left.last().map_or(link.committed, |(at, _)| *at);
        cx.inquire(next, Shipment::Updates { of: link.chain, up_to });
    }

    /// Reports this member's progress to its predecessor, and returns whether that falls short of `up_to`.
    pub(crate) fn lacks_updates(&mut self, cx: &mut Context<'_>, from: NodeId, of: ChainId, up_to: u64) -> bool {
        if !self.has_current_epoch(cx, from, of, None) {
            return false;
        }
        let link = self.links.get(&PartitionRef::new(of.group, of.partition));
        let is_successor =
            |link: &&Link| link.accepts_updates() && link.members.predecessor(cx.shared.me) == Some(from);
        let Some(link) = link.filter(is_successor) else { return false };
        Self::send_progress(cx, link, from);
        link.last_sequence() < up_to
    }

    pub(crate) fn on_updates_missing(&mut self, cx: &mut Context<'_>, from: NodeId, of: ChainId, asked_at: Instant) {
        let partition = PartitionRef::new(of.group, of.partition);
        let is_current = |link: &&Link| link.chain == of && link.members.successor(cx.shared.me) == Some(from);
        let Some(link) = self.links.get(&partition).filter(is_current) else { return };

        let received = link.committed.max(link.successor_received);
        if link.updates.get(&(received + 1)).is_some_and(|missing| missing.sent_at < asked_at) {
            sometimes!(cx, "chain: updates are resent to a successor that lacks them");
            self.forward(cx, partition, received);
        }
    }

    /// Returns whether a coordinator must send its request again to get an answer. Either way, it hears from this node.
    pub(crate) fn lacks_order(&mut self, cx: &mut Context<'_>, from: NodeId, of: ChainId, request: RequestId) -> bool {
        // The coordinator resends its requests in a new epoch anyway, and asks again while this node is behind.
        if !self.has_current_epoch(cx, from, of, None) {
            return false;
        }
        cx.send(from, Body::Chain(ChainMessage::Behind { of }));

        let link = self.links.get(&PartitionRef::new(of.group, of.partition));
        let Some(link) = link.filter(|link| link.stage == LinkState::Open) else { return false };
        let update = link.requests.get(&request).and_then(|verdict| link.updates.get(&verdict.sequence()));
        let will_answer = update.is_some_and(|entry| {
            entry.update.sequence() > link.committed && entry.requester.as_ref().is_some_and(|(to, _)| *to == from)
        });
        !will_answer && link.awaiting_read.values().flatten().all(|order| order.request_id != request)
    }
}
