//! Resending of updates, and the progress reports that guide it.
//!
//! An update can be overdue because it was lost, because it waits in a send queue, or because a later member is slow. A few
//! small ones are simply sent again. For more, the member asks its successor first (`inquiries.rs`). In a chain that spans
//! regions it always does, by a probe, and resends only what the successor lacks.

use super::Chain;
use super::link::{Link, LinkState};
use super::members_min::can_spare_slow_member;
use super::probes::PROBE_ROUND;
use super::timing::{SuccessorTimeouts, is_remote};
use crate::io::message::{Body, ChainMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, PartitionRef};
use crate::types::time::{Duration, Instant};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The number of local write times that a successor may need to persist a new configuration.
const CONFIGURATION_WRITES: u64 = 4;

impl Chain {
    /// Resends a link's overdue updates and confirmation requests, and probes a silent successor.
    pub(super) fn resend_overdue(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        let (now, resend) = (cx.instant(), cx.shared.config.resend_interval);
        let link = self.links.get_mut(&partition).expect("the link exists");
        let (chain, committed, timeouts) = (link.chain, link.committed, SuccessorTimeouts::of(cx, link));
        let is_waiting = link.stored > committed;
        let next = link.members.successor(cx.shared.me).filter(|_| is_waiting);
        let inquired = next.filter(|next| cx.inquires_first(*next, link.uncommitted_bytes()));
        // An inquiry follows the updates on the connection, so it needs no allowance for those that have left the queue.
        // That grows with every new update, and under a steady load would never end.
        let on_wire =
            inquired.map_or_default(|next| link.flow.transit.saturating_sub(cx.shared.health.queue_delay(next, now)));
        let is_due = now >= link.resend_at + (timeouts.resend - on_wire - resend);
        let is_silent = now >= link.successor_seen_at + timeouts.probe;
        let mut unconfirmed = Vec::new();
        if is_due {
            link.resend_at = now + resend;
            unconfirmed.extend(link.pending_reads.confirming.iter().flat_map(|(missing, _)| missing));
            Self::resend_confirmation(cx, link);
        }
        if let Some(next) = inquired {
            if is_due || is_silent {
                Self::inquire_about_updates(cx, link, next);
            }
        } else if let Some(next) = next.filter(|_| asks_first(cx, link)) {
            if is_due || is_silent {
                cx.send(next, Body::Chain(ChainMessage::Confirm { of: chain, round: PROBE_ROUND }));
            }
        } else if is_due && is_waiting && link.stored > link.successor_received {
            sometimes!(cx, "chain: updates are resent");
            let from = committed.max(link.successor_received);
            self.forward(cx, partition, from);
        } else if let Some((next, entry)) = next.filter(|_| is_silent).zip(link.updates.get(&(committed + 1))) {
            // A successor that has every update sends nothing while a later member is slow. One more copy probes it.
            cx.send(next, Body::Chain(ChainMessage::Append { of: chain, update: Box::new(entry.update.clone()) }));
        }
        // The link to a member that is no neighbour can be cut without holding up any update. A member that has lost its
        // disk is reachable, and would hold up reads until the next write.
        unconfirmed.into_iter().for_each(|member| self.record_silence(cx, member));
    }

    /// Answers the predecessor's probe with this member's progress.
    pub(super) fn report_progress(&self, cx: &mut Context<'_>, partition: PartitionRef, to: NodeId) {
        let Some(link) = self.links.get(&partition).filter(|link| link.accepts_updates()) else { return };
        if link.members.predecessor(cx.shared.me) == Some(to) && asks_first(cx, link) {
            Self::send_progress(cx, link, to);
        }
    }

    pub(super) fn send_progress(cx: &mut Context<'_>, link: &Link, to: NodeId) {
        let (of, stored) = (link.chain, link.stored);
        cx.send(to, Body::Chain(ChainMessage::Committed { of, up_to: link.committed }));
        cx.send(to, Body::Chain(ChainMessage::Ready { of, up_to: link.last_sequence(), stored }));
    }

    /// Handles a progress report from the successor.
    pub(super) fn on_ready(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        from: NodeId,
        (up_to, stored): (u64, u64),
    ) {
        let Some(link) = self.links.get_mut(&partition) else { return };
        if link.members.successor(cx.shared.me) == Some(from) && link.stage == LinkState::Open {
            link.successor_seen_at = cx.instant();
            (link.successor_received, link.successor_stored) = (up_to, stored);
            let is_overdue = asks_first(cx, link)
                && !cx.inquires_first(from, link.uncommitted_bytes())
                && link
                    .updates
                    .get(&(up_to.max(link.committed) + 1))
                    .is_some_and(|missing| cx.instant() >= missing.sent_at + SuccessorTimeouts::of(cx, link).resend);
            let is_lost = core::mem::take(&mut link.flow.has_dropped_updates) || is_overdue;
            // Other missing updates are in flight or will be resent on a timer. Resending on every report would create
            // duplicates, each of which triggers another report.
            if up_to >= link.sent_up_to || is_lost {
                let from = up_to.max(link.checkpoint.settled);
                self.forward(cx, partition, from);
            }
        }
    }

    /// Handles a peer's report that it lacks the chain's epoch. It has dropped what this node sent in that epoch.
    pub(super) fn on_peer_behind(&mut self, cx: &Context<'_>, partition: PartitionRef, peer: NodeId) {
        let is_successor = |link: &&mut Link| link.members.successor(cx.shared.me) == Some(peer);
        if let Some(link) = self.links.get_mut(&partition).filter(is_successor) {
            if link.flow.successor_lag.is_some_and(|(_, since)| may_still_store(cx, partition, link, peer, since)) {
                link.successor_seen_at = cx.instant();
            }
            // It reports its progress when it has the epoch, which triggers the resend.
            link.flow.has_dropped_updates = true;
        }
        self.hasten_requests(cx, partition, peer);
    }
}

/// Returns whether a successor that has lacked the chain's epoch `since` then still gets time to store it.
///
/// It applies each earlier change first, so no number of writes bounds that time. A chain that cannot spare it waits for as
/// long as a request would, and beyond that while the successor reports a disk that is slow but works.
fn may_still_store(cx: &Context<'_>, partition: PartitionRef, link: &Link, peer: NodeId, since: Instant) -> bool {
    let (health, waited) = (&cx.shared.health, cx.instant().since(since));
    let is_only_slow = waited < cx.shared.config.request_timeout || health.slow_write_time(peer) > Duration::ZERO;
    waited < link.flow.write_time.times(CONFIGURATION_WRITES)
        || is_only_slow && health.can_store(peer) && !can_spare_slow_member(cx, partition)
}

/// Returns whether a chain's members ask for their successor's progress before they resend.
pub(super) fn asks_first(cx: &Context<'_>, link: &Link) -> bool {
    link.members.all().any(|member| is_remote(cx, member))
}
