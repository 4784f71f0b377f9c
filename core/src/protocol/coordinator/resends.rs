//! Resend timers: how long a request waits for a node before it resends to it, or records a hint for it.
//!
//! `resend_interval` is the minimum. A distant node gets two round trips, and a node in another region also the time
//! that a thin link needs for the value. The time runs from when the message has left this node's send queue. Even then, a
//! value is sent again only if its recipient says that it lacks it.

use super::Coordinator;
use super::pending::{PendingRequest, Phase, Query};
use super::phase::Recipients;
use crate::cluster::quorum::Tally;
use crate::io::timers::CoordinatorTimer;
use crate::state::context::Context;
use crate::state::health::round_trips::remote_transfer_time;
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::id::{NodeId, RequestId};
use crate::types::time::{Duration, Instant};

impl Coordinator {
    /// Sets the request's timer to the next resend or the deadline, whichever is earlier.
    pub(super) fn arm_timer(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        pending.set_timer(cx, cx.instant() + pending.resend_interval(cx));
    }

    /// Sends a request's value again to a node that lacked it when it was asked at `asked_at`.
    pub(crate) fn on_value_missing(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        request: RequestId,
        asked_at: Instant,
    ) {
        self.with_request(request, |this, pending| {
            // It may have answered since, or a later copy may be on its way.
            if asked_at <= pending.sent_at || pending.unanswered().all(|node| node != from) {
                return;
            }
            sometimes!(cx, "coordinator: a value is resent to a node that lacks it");
            pending.sent_at = cx.instant();
            match pending.phase {
                Phase::Forwarded(_) => this.send_to_delegate(cx, pending),
                _ => this.send_phase(cx, pending, Recipients::One(from)),
            }
        });
    }

    /// Restarts the timer for a new phase that waits for distant nodes. Other phases share the running timer.
    pub(super) fn extend_timer(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        if has_distant_peers(cx) && pending.resend_interval(cx) > cx.shared.config.resend_interval {
            self.arm_timer(cx, pending);
        }
    }
}

impl PendingRequest {
    /// Returns whether the message to `node` may have waited for so long in this node's queue that no reply is due yet.
    pub(super) fn is_held_up(&self, cx: &Context<'_>, node: NodeId) -> bool {
        if !cx.shared.health.knows_backlog() {
            return false;
        }
        let (bytes, tally) = match &self.phase {
            Phase::Store { tally, record, .. } => (record.value_bytes(), Some(tally)),
            Phase::AwaitLateAcks { tally, .. } => (Config::VALUE_BYTES_LIMIT, Some(tally)),
            Phase::Forwarded(_) => (self.write_bytes(), None),
            _ => (0, None),
        };

        // Any replica of a remote region may be the relay for the others.
        let cluster = &cx.shared.cluster;
        let targets =
            tally.filter(|_| is_remote(cx, node)).into_iter().flat_map(Tally::targets).map(|target| target.node);
        let relays = targets.filter(|other| cluster.region(*other) == cluster.region(node));
        let timeout = cx.shared.health.reply_timeout(node, cx.shared.config.resend_interval);
        relays.chain([node]).any(|peer| cx.shared.health.is_held_up(peer, (bytes, self.sent_at), timeout, cx.instant()))
    }

    /// Sets the request's timer to `at` or the deadline, whichever is earlier.
    pub(super) fn set_timer(&self, cx: &mut Context<'_>, at: Instant) {
        cx.shared.timers.set(CoordinatorTimer::Request(self.request), at.min(self.deadline));
    }

    /// Returns how long the current phase waits for the nodes that can still complete it.
    pub(super) fn resend_interval(&self, cx: &Context<'_>) -> Duration {
        match &self.phase {
            Phase::Query(Query { tally, .. }) => {
                reply_timeout(cx, tally.missing().filter(|node| tally.counts_toward_quorum(*node)), 0)
            }
            Phase::Store { tally, record, .. } => reply_timeout(
                cx,
                tally.missing().filter(|node| tally.counts_toward_quorum(*node)),
                record.value_bytes(),
            ),
            Phase::Forwarded(_) => reply_timeout(cx, self.unanswered(), self.write_bytes()),
            Phase::AwaitTimestamp { .. }
            | Phase::AwaitLease { .. }
            | Phase::AssignDot
            | Phase::Finished
            | Phase::AwaitLateReads { .. }
            | Phase::AwaitLateAcks { .. } => cx.shared.config.resend_interval,
        }
    }
}

/// Returns how long the slowest reachable one of `nodes` may take to answer a message with a value of this size.
pub(super) fn reply_timeout(cx: &Context<'_>, nodes: impl Iterator<Item = NodeId>, bytes: usize) -> Duration {
    let minimum = cx.shared.config.resend_interval;
    if !has_distant_peers(cx) {
        return minimum;
    }

    let timeout = |node: NodeId| {
        let transfer = if is_remote(cx, node) { remote_transfer_time(bytes) } else { Duration::ZERO };
        cx.shared.health.reply_timeout(node, Duration::ZERO) + transfer
    };
    // A slow link must not delay the resends to the other nodes, or the fallbacks.
    let is_awaited = |node: &NodeId| cx.shared.health.is_reachable(*node) && !cx.shared.health.is_link_slow(*node);
    nodes.filter(is_awaited).map(timeout).fold(minimum, Duration::max)
}

/// Returns whether any peer may need longer than `resend_interval`.
fn has_distant_peers(cx: &Context<'_>) -> bool {
    cx.shared.cluster.has_regions() || cx.shared.health.longest_round_trip().times(2) > cx.shared.config.resend_interval
}

pub(super) fn is_remote(cx: &Context<'_>, node: NodeId) -> bool {
    cx.shared.cluster.has_regions() && !cx.shared.is_in_region(node)
}
