//! Resend timers: how long a request waits for a node before it resends to it, or records a hint for it.
//!
//! `resend_interval` is the minimum. A distant node gets two round trips, and a node in another region also the time
//! that a thin link needs for the value. A copy that is sent earlier only queues behind the first. For the same
//! reason, a timer passes over a node whose copy still waits behind other values (`state/health/link_queues.rs`).

use super::Coordinator;
use super::pending::{PendingRequest, Phase, Query};
use super::queued_values::is_remote;
use crate::io::timers::CoordinatorTimer;
use crate::state::context::Context;
use crate::state::health::round_trips::remote_transfer_time;
use crate::types::id::NodeId;
use crate::types::time::{Duration, Instant};

impl Coordinator {
    /// Sets the request's timer to the next resend or the deadline, whichever is earlier.
    pub(super) fn arm_timer(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let mut resend_at = cx.instant() + pending.resend_interval(cx);

        // A value that was passed over must not wait for another whole transfer.
        if let Some(overdue_at) = cx.shared.health.awaiting_value(pending.request, cx.instant()).map(|(_, at)| at).max()
        {
            resend_at = overdue_at.clamp(cx.instant() + cx.shared.config.resend_interval, resend_at);
        }
        pending.set_timer(cx, resend_at);
    }

    /// Restarts the timer for a new phase that waits for distant nodes. Other phases share the running timer.
    pub(super) fn extend_timer(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        if has_distant_peers(cx) && pending.resend_interval(cx) > cx.shared.config.resend_interval {
            self.arm_timer(cx, pending);
        }
    }
}

impl PendingRequest {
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
    let is_awaited = |node: &NodeId| cx.shared.health.is_reachable(*node) && !cx.shared.is_link_slow(*node);
    nodes.filter(is_awaited).map(timeout).fold(minimum, Duration::max)
}

/// Returns whether any peer may need longer than `resend_interval`.
fn has_distant_peers(cx: &Context<'_>) -> bool {
    cx.shared.cluster.has_regions() || cx.shared.health.longest_round_trip().times(2) > cx.shared.config.resend_interval
}
