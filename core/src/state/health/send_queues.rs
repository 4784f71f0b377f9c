//! The send queues that hold a backlog: this node's own as the host reports them, and those that its peers announce.
//!
//! Three things follow from them. A value that may still be in the queue is not sent again. The timers for a peer wait for
//! as long as the queue has recently delayed a message, so that the delay is not charged to the peer. A write that would
//! wait too long is refused, which keeps the queue short enough for the others.
//!
//! The wait of a new message is the size of the queue divided by its measured rate. The age of its oldest message would
//! rise too late, when seconds of work have been accepted.
//!
//! State: the last report of each queue that has had a backlog lately. It is empty while the links keep up.

use super::{Health, Timeouts};
use crate::io::input::{Backlog, SendQueue};
use crate::io::message::{Class, QueueWait};
use crate::types::id::NodeId;
use crate::types::limits::{Limit, Limits};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// An upper bound on what a message adds to its value.
const OVERHEAD_BYTES: usize = 2 << 10;
/// The rate that a queue is taken to have at least, in bytes per second. A few messages before a stalled peer refuse nothing.
const RATE_MIN: u64 = 32_000;
/// Fewer sent bytes than these give no first rate. They are heartbeats and replies that have overtaken the values.
const RATE_EVIDENCE_BYTES: u64 = 4 << 10;
/// The request timeout is divided by these. The first two are the shortest time over which a rate is measured, and
/// the interval at which that period moves on.
const RATE_EVIDENCE_DIVISOR: u64 = 8;
const RATE_PERIOD_DIVISOR: u64 = 4;
/// The age up to which a rate applies to a new backlog.
const RATE_LIFETIME_DIVISOR: u64 = 2;
/// A queue that has not moved for this long waits for the peer, and its further delay is charged to that.
const STALL_DIVISOR: u64 = 4;
/// The wait that a transfer may cause.
const TRANSFER_DIVISOR: u64 = 10;
/// The shortest wait that is announced, and the interval between announcements.
const ANNOUNCEMENT_DIVISOR: u64 = 32;

/// Identifies a read: the counter of its request, and its phase.
pub(crate) type ReadId = (u64, u32);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SendQueues {
    own: BTreeMap<NodeId, Queue>,
    /// The last announcement of each peer, and its time.
    announced: BTreeMap<NodeId, (Vec<(NodeId, QueueWait)>, Instant)>,
    next_announcement_at: Instant,
    /// The time at which the longest wait of this node's last announcement ends.
    announced_until: Instant,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Queue {
    small: Lane,
    /// All messages, because a large one waits for both kinds.
    all: Lane,
    is_full: bool,
    reported_at: Instant,
    moved_at: Instant,
    /// The starts of the last two periods of the current backlog, each with the bytes that have been sent since.
    periods: [(Instant, u64); 2],
    /// In bytes per second. It outlasts a backlog, so that one that follows soon is limited from its start.
    rate: Option<u64>,
    measured_at: Instant,
    /// The reads whose reply has joined the queue, each with that time.
    replies: VecDeque<(ReadId, Instant)>,
    /// The time of the last reply, and the bytes of all that have joined then. No report has counted them yet.
    unreported: (Instant, u64),
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Lane {
    bytes: u64,
    /// When the first message joined, unless the lane is empty.
    since: Option<Instant>,
    /// The longest recent wait of a message, and the time until which it counts.
    delay: (Duration, Instant),
}

impl Health {
    pub(crate) fn on_send_queue(&mut self, peer: NodeId, report: SendQueue, now: Instant) {
        self.forget_idle_queues(now);
        self.seen.send_queues.own.entry(peer).or_default().update(report, self.timeouts, now);
    }

    pub(crate) fn on_queues_announced(&mut self, peer: NodeId, waits: Vec<(NodeId, QueueWait)>, now: Instant) {
        self.seen.send_queues.announced.insert(peer, (waits, now));
    }

    /// Returns the waits in this node's long queues, if it is time to announce them. If the queues have drained sooner
    /// than announced, returns an empty list at once, because the peers would go on refusing writes.
    pub(crate) fn take_announcement(&mut self, now: Instant) -> Option<Vec<(NodeId, QueueWait)>> {
        let interval = self.timeouts.request.divided_by(ANNOUNCEMENT_DIVISOR);
        // The age of a queue is known before its rate, and the peers' timers cannot wait for that.
        let waits =
            self.seen.send_queues.own.iter().filter(|(peer, _)| self.is_reachable(**peer)).map(|(peer, queue)| {
                let (wait, age) =
                    (queue.wait(self.timeouts), |lane: Lane| lane.since.map_or_default(|since| now.since(since)));
                (*peer, QueueWait { small: wait.small.max(age(queue.small)), large: wait.large.max(age(queue.all)) })
            });
        let waits: Vec<_> = waits.filter(|(_, wait)| wait.large >= interval).collect();

        let queues = &mut self.seen.send_queues;
        match waits.iter().map(|(_, wait)| wait.large).max() {
            Some(longest) if now >= queues.next_announcement_at => {
                (queues.next_announcement_at, queues.announced_until) = (now + interval, now + longest);
            }
            None if now + interval < queues.announced_until => queues.announced_until = now,
            Some(_) | None => return None,
        }
        Some(waits)
    }

    /// Returns whether any queue is known to have had a backlog lately.
    #[inline]
    pub(crate) fn knows_backlog(&self) -> bool {
        !self.seen.send_queues.own.is_empty() || !self.seen.send_queues.announced.is_empty()
    }

    /// Returns how long a new message would wait in a member's queue for a peer. Nothing waits for an unreachable peer.
    pub(crate) fn queue_wait(&self, member: NodeId, peer: NodeId, now: Instant) -> QueueWait {
        let SendQueues { own, announced, .. } = &self.seen.send_queues;
        if !self.is_reachable(peer) {
            return QueueWait::default();
        }
        if member == self.me {
            return own.get(&peer).map_or_default(|queue| queue.wait(self.timeouts));
        }
        let Some((waits, at)) = announced.get(&member) else { return QueueWait::default() };
        let remaining = |wait: Duration| wait.min(self.timeouts.request).saturating_sub(now.since(*at));
        let wait = waits.iter().find(|(to, _)| *to == peer);
        wait.map_or_default(|(_, wait)| QueueWait { small: remaining(wait.small), large: remaining(wait.large) })
    }

    /// Returns how long this node's links would take for `bytes`, if a value of this size has to queue for the peer.
    pub(crate) fn time_to_send(&self, (peer, value_bytes): (NodeId, usize), bytes: usize) -> Duration {
        if self.lane(peer, value_bytes).is_none_or(|lane| lane.since.is_none()) {
            return Duration::ZERO;
        }
        let rates = self.seen.send_queues.own.values().filter_map(|queue| queue.rate(self.timeouts));
        time_at(rates.reduce(u64::saturating_add), bytes as u64)
    }

    /// Returns how long the queues may have delayed this node's recent messages to a peer, and the replies.
    pub(crate) fn queue_delay(&self, peer: NodeId, now: Instant) -> Duration {
        let SendQueues { own, announced, .. } = &self.seen.send_queues;
        let request = self.timeouts.request;
        let waits = announced
            .get(&peer)
            .filter(|(_, at)| now < *at + request.divided_by(2))
            .into_iter()
            .flat_map(|(waits, _)| waits);
        let back = waits.filter(|(to, _)| *to == self.me).map(|(_, wait)| wait.large.min(request)).max();
        own.get(&peer).map_or_default(|queue| queue.all.delay(now)) + back.unwrap_or_default()
    }

    /// Returns the bytes that a transfer may have in flight to a peer, so that clients' writes still find room in the queue.
    pub(crate) fn transfer_bytes_max(&self, peer: NodeId) -> usize {
        let rate = self.seen.send_queues.own.get(&peer).and_then(|queue| queue.rate);
        let time = self.round_trip(peer) + self.timeouts.request.divided_by(TRANSFER_DIVISOR);
        rate.map_or(usize::MAX, |rate| (rate.saturating_mul(time.as_micros()) / 1_000_000) as usize)
    }

    /// Returns whether a message with a value of this size, which was sent at `sent_at`, may not have left the queue.
    pub(crate) fn is_queued(&self, peer: NodeId, bytes: usize, sent_at: Instant) -> bool {
        self.lane(peer, bytes).is_some_and(|lane| lane.since.is_some_and(|since| since <= sent_at))
    }

    /// Like [`Self::is_queued`], and also while the wait in the queue leaves the peer less than `timeout` for its reply.
    pub(crate) fn is_held_up(
        &self,
        peer: NodeId,
        (bytes, sent_at): (usize, Instant),
        timeout: Duration,
        now: Instant,
    ) -> bool {
        let delay = self.lane(peer, bytes).map_or_default(|lane| lane.delay(now));
        self.is_queued(peer, bytes, sent_at) || delay > Duration::ZERO && now < sent_at + delay + timeout
    }

    /// Returns whether the reply to a read, with a value of this size, is worth queueing: the queue holds no earlier copy,
    /// and leaves the reader half of its remaining time.
    pub(crate) fn admits_reply(
        &mut self,
        (peer, read): (NodeId, ReadId),
        (bytes, within): (usize, Duration),
        limits: &Limits,
        now: Instant,
    ) -> bool {
        let Some(queue) = self.seen.send_queues.own.get_mut(&peer) else { return true };
        let is_queued = |at: Instant| queue.all.since.is_some_and(|since| since <= at);
        let has_left = |(_, at): &mut (ReadId, Instant)| *at < queue.reported_at && !is_queued(*at);
        while queue.replies.pop_front_if(has_left).is_some() {}
        let unreported = if queue.unreported.0 == now { queue.unreported.1 } else { 0 };
        let wait = queue.wait(self.timeouts).of(bytes) + queue.time_for(unreported, self.timeouts);
        if wait.times(2) > within || queue.replies.iter().any(|(queued, _)| *queued == read) {
            return false;
        }

        queue.unreported = (now, unreported + bytes as u64);
        if queue.all.since.is_some() && !limits.is_reached(Limit::QueuedValues, queue.replies.len()) {
            queue.replies.push_back((read, now));
        }
        true
    }

    /// The host has discarded the queue with the connection, or the peer no longer reads it.
    pub(super) fn forget_queue(&mut self, peer: NodeId) {
        self.seen.send_queues.own.remove(&peer);
    }

    pub(super) fn forget_idle_queues(&mut self, now: Instant) {
        let (queues, lifetime) = (&mut self.seen.send_queues, self.timeouts.request.times(2));
        queues.own.retain(|_, queue| queue.all.since.is_some() || now < queue.reported_at + lifetime);
        queues.announced.retain(|_, (_, at)| now < *at + lifetime);
    }

    fn lane(&self, peer: NodeId, bytes: usize) -> Option<&Lane> {
        self.seen.send_queues.own.get(&peer).map(|queue| if is_small(bytes) { &queue.small } else { &queue.all })
    }
}

impl QueueWait {
    /// Returns the wait of a message with a value of this size.
    pub(crate) fn of(self, bytes: usize) -> Duration {
        if is_small(bytes) { self.small } else { self.large }
    }
}

impl Queue {
    fn update(&mut self, SendQueue { small, large, sent_bytes, is_full }: SendQueue, timeouts: Timeouts, now: Instant) {
        let share = |divisor| timeouts.request.divided_by(divisor);
        if self.all.since.is_none() {
            (self.periods, self.moved_at) = ([(now, 0); 2], now);
            // It may have shared the uplink with other queues, which are empty now.
            self.rate.take_if(|_| now > self.measured_at + share(RATE_LIFETIME_DIVISOR));
        } else if sent_bytes > 0 {
            self.periods.iter_mut().for_each(|(_, bytes)| *bytes += sent_bytes);
            self.moved_at = now;
        }

        let all =
            small.into_iter().chain(large).reduce(|a, b| Backlog { bytes: a.bytes + b.bytes, age: a.age.max(b.age) });
        let (start, sent) = self.periods[0];
        // A queue that has emptied may have been idle for most of the time since its last report.
        if all.is_some() && now.since(start) > share(RATE_EVIDENCE_DIVISOR) {
            self.rate = Some(sent.saturating_mul(1_000_000) / now.since(start).as_micros());
            self.measured_at = now;
        }
        if now >= self.periods[1].0 + share(RATE_PERIOD_DIVISOR) {
            self.periods = [self.periods[1], (now, 0)];
        }

        let excused_until = now.min(self.moved_at + share(STALL_DIVISOR));
        self.small.update(small, excused_until, timeouts, now);
        self.all.update(all, excused_until, timeouts, now);
        (self.is_full, self.reported_at) = (is_full, now);
    }

    /// Returns a rate from too little evidence. The less there is, the higher it errs, so that it stops only a flood.
    fn first_rate(&self, timeouts: Timeouts) -> Option<u64> {
        let (start, sent) = self.periods[0];
        let (elapsed, needed) =
            (self.reported_at.since(start).as_micros(), timeouts.request.divided_by(RATE_EVIDENCE_DIVISOR));
        let rate = sent.saturating_mul(1_000_000).checked_div(elapsed).filter(|_| sent >= RATE_EVIDENCE_BYTES)?;
        Some(rate.saturating_mul(needed.as_micros()) / elapsed)
    }

    fn rate(&self, timeouts: Timeouts) -> Option<u64> {
        self.rate.or_else(|| self.first_rate(timeouts))
    }

    fn time_for(&self, bytes: u64, timeouts: Timeouts) -> Duration {
        time_at(self.rate(timeouts), bytes)
    }

    fn wait(&self, timeouts: Timeouts) -> QueueWait {
        let time = |lane: Lane| if self.is_full { timeouts.request } else { self.time_for(lane.bytes, timeouts) };
        QueueWait { small: time(self.small), large: time(self.all) }
    }
}

impl Lane {
    fn update(&mut self, backlog: Option<Backlog>, excused_until: Instant, timeouts: Timeouts, now: Instant) {
        let since = backlog.map(|it| Instant::from_micros(now.as_micros().saturating_sub(it.age.as_micros())));
        // The message that was first at the last report may have waited until now.
        let delay = self.since.or(since).map_or_default(|since| excused_until.since(since));
        // Updates pile up before a failed member, which must be excluded all the same.
        let delay = delay.min(timeouts.request.times(2));
        if delay >= self.delay(now) {
            self.delay = (delay, now + timeouts.request.divided_by(2));
        }
        (self.bytes, self.since) = (backlog.map_or(0, |it| it.bytes), since);
    }

    fn delay(&self, now: Instant) -> Duration {
        if now < self.delay.1 { self.delay.0 } else { Duration::ZERO }
    }
}

fn time_at(rate: Option<u64>, bytes: u64) -> Duration {
    rate.map_or_default(|rate| Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(RATE_MIN)))
}

fn is_small(value_bytes: usize) -> bool {
    value_bytes + OVERHEAD_BYTES <= Class::SMALL_BYTES_MAX
}
