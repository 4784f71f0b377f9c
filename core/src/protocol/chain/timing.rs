//! Chain timers and windows, derived from the measured round trips. The configured values are their minimums.
//!
//! A node measures only its own round trips. It bounds the latency between two other members by the path through
//! itself. The wait in its own send queue extends a timer. So do the bytes that cross to another region, at a fixed, low
//! rate, because a thin link takes long even for what has left the queue.

use super::Chain;
use super::link::Link;
use crate::cluster::ChainMembers;
use crate::state::context::Context;
use crate::state::health::round_trips::remote_transfer_time;
use crate::types::id::NodeId;
use crate::types::time::Duration;

/// A page of a join grows by `hint_window_bytes` for each such round trip: 20 MB/s by default.
const JOIN_ROUND_TRIP_PER_WINDOW: Duration = Duration::from_micros(12_500);
/// Maximum size of one page, and of the pages of all concurrent joins, in multiples of `hint_window_bytes`.
const JOIN_PAGE_WINDOWS_MAX: usize = 16;
const JOIN_WINDOWS_MAX: usize = 64;
/// A page must fit in a message, whatever the setting.
const JOIN_PAGE_BYTES_MAX: usize = 4 << 20;

/// How long a member waits for its successor.
#[derive(Clone, Copy, Debug)]
pub(super) struct SuccessorTimeouts {
    /// Until an update that is not committed is overdue.
    pub(super) resend: Duration,
    /// Until a silent successor is probed.
    pub(super) probe: Duration,
    /// Until a silent successor counts as failed.
    pub(super) silence: Duration,
}

impl SuccessorTimeouts {
    pub(super) fn of(cx: &Context<'_>, link: &Link) -> Self {
        let (me, config) = (cx.shared.me, &cx.shared.config);
        let followers = link.members.all().skip_while(|member| *member != me).skip(1);
        let expected = with_margin(circuit(cx, followers));
        let probe = half(config.election_timeout).max(expected) + link.flow.transit;
        let reply = reply_timeout(cx, link.members.successor(me).unwrap_or(me));
        let silence = config.election_timeout.max(probe + reply);
        Self { resend: config.resend_interval.max(expected) + link.flow.transit, probe, silence }
    }
}

impl Chain {
    /// Returns the bytes of the updates and requests that this node may still be sending.
    pub(super) fn bytes_in_transit(&self, cx: &Context<'_>) -> usize {
        let senders = self.links.values().filter(|link| link.members.successor(cx.shared.me).is_some());
        self.request_bytes + senders.map(Link::unreceived_bytes).sum::<usize>()
    }

    /// Returns the size of a join's page, other than the first, between this node and a peer.
    pub(super) fn join_page_bytes(&self, cx: &Context<'_>, peer: NodeId) -> usize {
        let window = cx.shared.config.hint_window_bytes as usize;
        if !is_remote(cx, peer) {
            return window;
        }
        let wanted = (cx.shared.health.round_trip(peer).as_micros() / JOIN_ROUND_TRIP_PER_WINDOW.as_micros()) as usize;
        let windows = wanted.min(JOIN_PAGE_WINDOWS_MAX).min(JOIN_WINDOWS_MAX / self.joins().max(1));
        (window * windows).min(JOIN_PAGE_BYTES_MAX).max(window)
    }

    /// Returns the number of this node's chains that have a joining member.
    pub(super) fn joins(&self) -> usize {
        self.links.values().filter(|link| link.members.joins.is_some()).count()
    }
}

/// Returns the interval between checks for pending work.
pub(super) fn check_interval(cx: &Context<'_>) -> Duration {
    let quarter_timeout = cx.shared.config.election_timeout.as_micros() / 4;
    match quarter_timeout {
        0 => cx.shared.config.resend_interval,
        _ => cx.shared.config.resend_interval.min(Duration::from_micros(quarter_timeout.max(1_000))),
    }
}

/// Returns how long a peer may take to answer a probe that the next check sends.
pub(super) fn reply_timeout(cx: &Context<'_>, peer: NodeId) -> Duration {
    half(cx.shared.config.election_timeout)
        .max(check_interval(cx) + cx.shared.health.reply_timeout(peer, Duration::ZERO))
}

/// Returns a bound on the latency of a write, which passes every member and returns to the head.
pub(super) fn write_latency(cx: &Context<'_>, members: &ChainMembers) -> Duration {
    circuit(cx, members.all().chain(members.head()))
}

/// Returns how long to wait for the answer to a write of `bytes`.
pub(super) fn write_timeout(cx: &Context<'_>, members: &ChainMembers, bytes: usize) -> Duration {
    let expected = with_margin(write_latency(cx, members));
    let hops = [cx.shared.me].into_iter().chain(members.all()).zip(members.all());
    let sending = hops.fold(Duration::ZERO, |sum, (from, to)| sum + transit_between(cx, from, to, bytes));
    cx.shared.config.resend_interval.max(expected) + sending
}

/// Returns how long `bytes` may take to reach a peer, beyond the latency.
pub(super) fn transit(cx: &Context<'_>, peer: NodeId, bytes: usize) -> Duration {
    transit_between(cx, cx.shared.me, peer, bytes).max(cx.shared.health.queue_delay(peer, cx.instant()))
}

fn transit_between(cx: &Context<'_>, from: NodeId, to: NodeId, bytes: usize) -> Duration {
    if cx.shared.cluster.region(from) == cx.shared.cluster.region(to) {
        return Duration::ZERO;
    }
    // Updates pile up before a failed member, which must be excluded all the same.
    remote_transfer_time(bytes).min(cx.shared.config.request_timeout.times(2))
}

/// Returns a bound on the latency of a message that passes these nodes in order and then returns to this one.
fn circuit(cx: &Context<'_>, nodes: impl Iterator<Item = NodeId>) -> Duration {
    let cluster = &cx.shared.cluster;
    let (mut sum, mut previous) = (0, cx.shared.me);
    for next in nodes.chain([cx.shared.me]) {
        let [from, to] = [previous, next].map(|node| cx.shared.health.round_trip(node).as_micros());
        // Two nodes of one region are close to each other, however far both are from this one.
        sum += if cluster.region(previous) == cluster.region(next) { from.abs_diff(to) } else { from + to };
        previous = next;
    }
    Duration::from_micros(sum / 2)
}

fn with_margin(expected: Duration) -> Duration {
    expected + half(half(expected))
}

pub(super) fn is_remote(cx: &Context<'_>, node: NodeId) -> bool {
    cx.shared.cluster.has_regions() && cx.shared.cluster.region(node) != cx.shared.cluster.region(cx.shared.me)
}

pub(super) fn half(duration: Duration) -> Duration {
    Duration::from_micros(duration.as_micros() / 2)
}
