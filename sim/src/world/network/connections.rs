//! Ordered connections with limited bandwidth, and the priorities, expiry and reports of the server's send queue.
//!
//! A message waits for those of its own and of higher priority, and for one frame of a lower priority. Messages of one
//! priority arrive in order. The server's queue holds far more than a run sends, so it overflows only if the plan sets a
//! lower limit.

use quorate_core::io::input::{Backlog, SendQueue};
use quorate_core::types::time::Duration;
use quorate_core::wire::{FRAME_BYTES_MAX, Priority};
use serde::{Deserialize, Serialize};

/// A message that leaves sooner than this is taken by the kernel at once, and never reported as queued.
const BACKLOG_TIME_MIN: u64 = 5_000;
/// The shortest time between two reports of a queue. A server makes one per turn of its event loop.
const REPORT_INTERVAL: u64 = 5_000;

/// A message as the send queue sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outgoing {
    pub(crate) bytes: usize,
    pub(crate) priority: Priority,
    /// See [`quorate_core::io::message::Body::lifetime`].
    pub(crate) lifetime: Option<u64>,
}

/// What sends the bytes of one direction of a connection, or those of a whole machine. Bandwidths are in bytes per second,
/// and 0 is unlimited.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Wire {
    /// For each priority, the highest first.
    busy_until: [u64; 3],
}

/// One direction of a connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Connection {
    last_arrival: [u64; 3],
    queued: Vec<Queued>,
    /// The time of the last report, unless that was of an empty queue.
    reported_at: Option<u64>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Queued {
    at: u64,
    /// The times at which its first and its last byte leave.
    span: (u64, u64),
    bytes: u64,
    is_large: bool,
}

impl Wire {
    /// Returns the bytes that have not been sent at `now`.
    pub(super) fn queued_bytes(&self, now: u64, bandwidth: u64) -> u64 {
        self.busy_until[2].saturating_sub(now).saturating_mul(bandwidth) / 1_000_000
    }

    /// Returns the time at which a message that is queued at `now` begins to leave.
    pub(super) fn next_start(&self, now: u64, priority: Priority, bandwidth: u64) -> u64 {
        let start = self.busy_until[lane(priority)].max(now);
        start + self.busy_until[2].saturating_sub(start).min(time_for(FRAME_BYTES_MAX, bandwidth))
    }

    /// Queues a message at `now`. Returns the times at which its first and its last byte leave, or `None` if it expires first.
    pub(super) fn push(&mut self, now: u64, message: Outgoing, bandwidth: u64) -> Option<(u64, u64)> {
        let (start, time) = (self.next_start(now, message.priority, bandwidth), time_for(message.bytes, bandwidth));
        if message.lifetime.is_some_and(|lifetime| start > now + lifetime.max(BACKLOG_TIME_MIN)) {
            return None;
        }
        self.busy_until[lane(message.priority)..].iter_mut().for_each(|until| *until = now.max(*until) + time);
        Some((start, start + time))
    }
}

impl Connection {
    /// Returns the time by which all messages have arrived.
    pub(super) fn drained_at(&self) -> u64 {
        self.last_arrival.into_iter().fold(0, u64::max)
    }

    /// Records a message that was queued at `now` and leaves within `span`, and returns its arrival time.
    pub(super) fn push(&mut self, now: u64, message: Outgoing, span: (u64, u64), latency: u64) -> u64 {
        if message.priority != Priority::Control && span.1 >= now + BACKLOG_TIME_MIN {
            let (bytes, is_large) = (message.bytes as u64, message.priority == Priority::Bulk);
            self.queued.push(Queued { at: now, span, bytes, is_large });
        }
        let last = &mut self.last_arrival[lane(message.priority)];
        *last = (span.1 + latency).max(*last + 1);
        *last
    }

    pub(super) fn has_backlog(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Returns the state of the queue, if a report is due.
    pub(super) fn report(&mut self, now: u64) -> Option<SendQueue> {
        if !self.has_backlog() || self.reported_at.is_some_and(|at| now < at + REPORT_INTERVAL) {
            return None;
        }
        let before = self.reported_at.unwrap_or(now);
        let sent_bytes = self.queued.iter().map(|message| message.sent_by(now) - message.sent_by(before)).sum();
        self.queued.retain(|message| now < message.span.1);

        let backlog = |is_large| {
            let lane = || self.queued.iter().filter(|message| message.is_large == is_large);
            let bytes = lane().map(|message| message.bytes - message.sent_by(now)).sum();
            lane().next().map(|first| Backlog { bytes, age: Duration::from_micros(now - first.at) })
        };
        let report = SendQueue { small: backlog(false), large: backlog(true), sent_bytes, is_full: false };
        let was_reported = std::mem::replace(&mut self.reported_at, (!self.queued.is_empty()).then_some(now)).is_some();
        (was_reported || self.has_backlog()).then_some(report)
    }

    /// Forgets the backlog of a process that has ended.
    pub(super) fn clear_backlog(&mut self) {
        (self.queued, self.reported_at) = (Vec::new(), None);
    }
}

impl Queued {
    fn sent_by(&self, at: u64) -> u64 {
        let (start, end) = self.span;
        if at >= end { self.bytes } else { self.bytes * at.saturating_sub(start) / (end - start).max(1) }
    }
}

fn lane(priority: Priority) -> usize {
    match priority {
        Priority::Control => 0,
        Priority::Small => 1,
        Priority::Bulk => 2,
    }
}

fn time_for(bytes: usize, bandwidth: u64) -> u64 {
    (bytes as u64 * 1_000_000).checked_div(bandwidth).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BANDWIDTH: u64 = 1_000_000;

    fn large(lifetime: Option<u64>) -> Outgoing {
        Outgoing { bytes: 500_000, priority: Priority::Bulk, lifetime }
    }

    #[test]
    fn control_message_waits_for_one_frame_of_a_large_value() {
        let (mut wire, frame) = (Wire::default(), FRAME_BYTES_MAX as u64);
        let control = Outgoing { bytes: 100, priority: Priority::Control, lifetime: None };
        let spans = [large(None), control, large(None)].map(|message| wire.push(0, message, BANDWIDTH));
        assert_eq!(spans, [(0, 500_000), (frame, frame + 100), (500_100, 1_000_100)].map(Some));
    }

    #[test]
    fn expired_message_takes_no_bandwidth_and_the_others_are_reported() {
        let (mut wire, mut connection) = (Wire::default(), Connection::default());
        for message in [large(None), large(Some(400_000)), large(Some(600_000))] {
            wire.push(0, message, BANDWIDTH).map(|span| connection.push(0, message, span, 10));
        }
        assert_eq!(connection.drained_at(), 1_000_010);

        let mut report = |now| connection.report(now).map(|it| (it.large.map(|it| it.bytes), it.sent_bytes));
        assert_eq!(report(100_000), Some((Some(900_000), 0)));
        assert_eq!(report(700_000), Some((Some(300_000), 600_000)));
        assert_eq!([report(2_000_000), report(3_000_000)], [Some((None, 300_000)), None]);
    }
}
