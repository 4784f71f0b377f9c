//! The number, size and timeout of a stream target's pulls.
//!
//! A pull names the last key of the batch before it, so a partition has one batch in flight. A distant source is kept
//! busy by streaming more partitions, and then by larger batches. Each source has a window of pulls and a window of
//! bytes, which those pulls share; see `state/window.rs`.

use crate::state::context::Context;
use crate::state::window::Departure;
use crate::types::id::NodeId;
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// Partitions streamed at once from near sources.
const BASE_STREAMS: usize = 4;

/// A pull that has not been answered.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct SentPull {
    pub(super) source: NodeId,
    byte_departure: Departure,
    pull_departure: Departure,
}

/// The streams that use one source.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceLoad {
    pub(super) streams: usize,
    pub(super) unanswered_pulls: usize,
}

impl SentPull {
    pub(super) fn new(cx: &mut Context<'_>, source: NodeId) -> Self {
        let now = cx.instant();
        let window = cx.shared.stream_windows.entry(source).or_default();
        Self { source, byte_departure: window.bytes.departure(now), pull_departure: window.pulls.departure(now) }
    }

    pub(super) fn on_answered(self, cx: &mut Context<'_>, bytes: usize) {
        let (link, now) = (cx.link(self.source), cx.instant());
        let window =
            cx.shared.stream_windows.get_mut(&self.source).expect("a window outlives the pulls that it counts");
        window.bytes.on_ack(link, now, self.byte_departure, bytes);
        window.pulls.on_ack(link, now, self.pull_departure, 1);
    }

    /// Returns whether the batch for this pull may be queued behind that for `other`.
    pub(super) fn is_behind(&self, other: &Self) -> bool {
        self.source == other.source && self.byte_departure.at >= other.byte_departure.at
    }

    /// Returns when to give up this pull if nothing arrives from now on. `repeats` earlier ones were unanswered.
    pub(super) fn deadline(&self, cx: &Context<'_>, repeats: u32) -> Instant {
        let link = cx.link(self.source);
        if !link.is_distant() {
            let backoff = Duration::from_micros(cx.shared.config.resend_interval.as_micros() << repeats);
            return cx.instant() + backoff.min(link.timeout());
        }
        // A batch takes an unknown time to cross a thin link, and a second copy would delay it further.
        cx.instant() + cx.shared.stream_windows[&self.source].bytes.timeout(link)
    }
}

/// Returns the percentage of its time that this node gives to streams.
pub(super) fn time_share(cx: &Context<'_>) -> u64 {
    if cx.has_clients() { cx.shared.config.refill_share.into() } else { 100 }
}

/// Returns whether a partition may be streamed from `source` beside this many others.
pub(super) fn has_room(cx: &Context<'_>, source: NodeId, streams: usize) -> bool {
    streams < cx.link(source).limit(BASE_STREAMS) && !cx.shared.config.limits.is_reached(Limit::Streams, streams)
}

/// Returns the size of the next batch from `source`, or `None` if its window is full.
pub(super) fn batch_bytes(cx: &Context<'_>, source: NodeId, load: SourceLoad) -> Option<u32> {
    let (config, link) = (&cx.shared.config, cx.link(source));
    // A batch may exceed its size by one record, and must still fit in a log record.
    let largest = config.record_bytes_max / 32;
    let base = config.hint_window_bytes.min(largest);
    let smallest = base.min(cx.shared.config.limits.get(Limit::StreamBatchBytes) as u32);
    if !link.is_distant() {
        return Some(if time_share(cx) < 100 { smallest } else { base });
    }
    let window = cx.shared.stream_windows.get(&source).cloned().unwrap_or_default();
    let mut bytes = window.bytes.size(link, config.hint_window_bytes as usize) as u64;
    let mut pulls = window.pulls.size(link, BASE_STREAMS) as u64;
    if cx.shared.config.rebuild_rate > 0 {
        // The rate limit is charged when a batch arrives. Half a second of it bounds the burst until then.
        bytes = bytes.min(cx.shared.config.rebuild_rate / 2);
        pulls = pulls.min(cx.shared.config.rebuild_rate / 2 / u64::from(smallest.max(1))).max(1);
    }
    let share = bytes / pulls.min(load.streams as u64);
    ((load.unanswered_pulls as u64) < pulls).then_some(share.clamp(smallest.into(), largest.into()) as u32)
}
