//! Keeps the link queues (`state/health/link_queues.rs`) up to date with the values that requests send to other regions.

use crate::state::context::Context;
use crate::state::health::link_queues::{Timing, VALUE_BYTES_MIN};
use crate::types::id::{NodeId, RequestId};
use crate::types::time::Duration;

/// Records that a request sends a value of this size to `node`.
pub(super) fn on_value_sent(cx: &mut Context<'_>, node: NodeId, request: RequestId, bytes: usize) {
    if bytes >= VALUE_BYTES_MIN && is_remote(cx, node) && cx.shared.health.is_reachable(node) {
        let reply = cx.shared.health.reply_timeout(node, Duration::ZERO);
        let timing = Timing { now: cx.instant(), reply, wait_max: cx.shared.config.request_timeout.times(2) };
        cx.shared.health.on_value_sent(node, request, bytes, timing, &cx.shared.config.limits);
    }
}

/// Records that the value of a request has reached `node`.
pub(super) fn on_value_received(cx: &mut Context<'_>, node: NodeId, request: RequestId) {
    let others_due_at = cx.instant() + cx.shared.config.resend_interval;
    cx.shared.health.on_value_received(node, request, others_due_at);
}

/// Returns whether the value of a request may still be on its way to `node`, or to the relay of its region.
pub(super) fn is_value_queued(cx: &Context<'_>, node: NodeId, request: RequestId) -> bool {
    let cluster = &cx.shared.cluster;
    cx.shared.health.awaiting_value(request, cx.instant()).any(|(peer, _)| cluster.region(peer) == cluster.region(node))
}

pub(super) fn is_remote(cx: &Context<'_>, node: NodeId) -> bool {
    cx.shared.cluster.has_regions() && !cx.shared.is_in_region(node)
}
