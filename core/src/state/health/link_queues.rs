//! Link queues: an estimate of which values still wait to be sent to each peer in another region.
//!
//! A resend of such a value would only queue behind it, and slow the link further. The node cannot see the transport's
//! queue. It assumes that the link sends the unacknowledged values in order, at its lowest rate. The acknowledgement of
//! a later value shows that an earlier one has left, so a fast link resends a lost value without that wait.
//!
//! State: the latest large values of each link. They are forgotten when its connection is lost.

use crate::state::health::round_trips::remote_transfer_time;
use crate::types::id::{NodeId, RequestId};
use crate::types::limits::{Limit, Limits};
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, VecDeque};
use serde::{Deserialize, Serialize};

/// A smaller value holds up a link for at most 4 ms, which does not repay the bookkeeping.
pub(crate) const VALUE_BYTES_MIN: usize = 1 << 10;
/// A reply waits for at most one frame of a value that crosses the link in the other direction.
const BYTES_BEFORE_REPLY_MAX: usize = 64 << 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct LinkQueues(BTreeMap<NodeId, Queue>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Queue {
    values: VecDeque<QueuedValue>,
    unacknowledged_bytes: usize,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct QueuedValue {
    /// The counter of its request.
    counter: u64,
    unacknowledged_bytes: usize,
    overdue_at: Instant,
}

/// The times that decide when a value is overdue.
#[derive(Clone, Copy)]
pub(crate) struct Timing {
    pub(crate) now: Instant,
    /// The time for a reply on an idle link.
    pub(crate) reply: Duration,
    /// Values pile up for a peer whose disk hangs, which must get its hints all the same.
    pub(crate) wait_max: Duration,
}

impl LinkQueues {
    pub(super) fn on_sent(&mut self, peer: NodeId, request: RequestId, bytes: usize, timing: Timing, limits: &Limits) {
        let queue = self.0.entry(peer).or_default();
        while queue.values.front().is_some_and(|it| it.overdue_at <= timing.now)
            || limits.is_reached(Limit::QueuedValues, queue.values.len())
        {
            queue.remove(0);
        }

        // The other direction is taken to be as busy as this one was.
        let before_reply = queue.unacknowledged_bytes.min(BYTES_BEFORE_REPLY_MAX);
        queue.unacknowledged_bytes += bytes;
        let wait = remote_transfer_time(queue.unacknowledged_bytes + before_reply).min(timing.wait_max);
        let overdue_at = timing.now + wait + timing.reply;
        queue.values.push_back(QueuedValue { counter: request.counter, unacknowledged_bytes: bytes, overdue_at });
    }

    /// Records a peer's reply. If it is a relay, the other replicas of its region have until `others_due_at`.
    pub(super) fn on_answered(&mut self, peer: NodeId, request: RequestId, others_due_at: Instant) {
        let Some(queue) = self.0.get_mut(&peer) else { return };
        let Some(position) = queue.values.iter().position(|value| value.counter == request.counter) else { return };

        let value = &mut queue.values[position];
        let bytes = core::mem::take(&mut value.unacknowledged_bytes);
        value.overdue_at = value.overdue_at.min(others_due_at);
        queue.unacknowledged_bytes -= bytes;

        // A message can overtake only a larger one.
        for earlier in (0..position).rev() {
            if queue.values[earlier].unacknowledged_bytes <= bytes {
                queue.remove(earlier);
            }
        }
    }

    pub(super) fn on_peer_lost(&mut self, peer: NodeId) {
        self.0.remove(&peer);
    }

    /// Returns the peers to which the value of a request may still be on its way, each with the time at which it is overdue.
    pub(super) fn awaiting(&self, request: RequestId, now: Instant) -> impl Iterator<Item = (NodeId, Instant)> {
        let is_awaited = move |value: &&QueuedValue| value.counter == request.counter && now < value.overdue_at;
        self.0.iter().filter_map(move |(peer, queue)| Some((*peer, queue.values.iter().rfind(is_awaited)?.overdue_at)))
    }
}

impl Queue {
    fn remove(&mut self, position: usize) {
        let value = self.values.remove(position).expect("the position is in the queue");
        self.unacknowledged_bytes -= value.unacknowledged_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::{Boot, Incarnation};
    use alloc::vec::Vec;

    const PEER: NodeId = NodeId(2);

    fn request(counter: u64) -> RequestId {
        RequestId { incarnation: Incarnation(1), boot: Boot(1), counter, slot: 0 }
    }

    fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    /// Sends values at time 0. Each 25,000 bytes take 100 ms.
    fn queues_with(sizes: &[usize]) -> LinkQueues {
        let timing = Timing { now: at(0), reply: Duration::from_millis(10), wait_max: Duration::from_secs(4) };
        let mut queues = LinkQueues::default();
        (1..)
            .zip(sizes)
            .for_each(|(counter, bytes)| queues.on_sent(PEER, request(counter), *bytes, timing, &Limits::default()));
        queues
    }

    fn waiting(queues: &LinkQueues, millis: u64) -> Vec<u64> {
        (1..=4).filter(|counter| queues.awaiting(request(*counter), at(millis)).any(|(peer, _)| peer == PEER)).collect()
    }

    #[test]
    fn value_waits_for_those_before_it_up_to_a_limit() {
        let queues = queues_with(&[25_000, 25_000, 2_500_000]);
        assert_eq!(waiting(&queues, 109), [1, 2, 3]);
        assert_eq!(waiting(&queues, 110), [2, 3]);
        assert_eq!(waiting(&queues, 4_009), [3]);
        assert!(waiting(&queues, 4_010).is_empty());
    }

    #[test]
    fn reply_ends_the_wait_of_the_values_that_it_cannot_have_overtaken() {
        let mut queues = queues_with(&[50_000, 2_500, 2_500, 2_500]);
        queues.on_answered(PEER, request(3), at(20));
        assert_eq!(waiting(&queues, 19), [1, 3, 4]);
        assert_eq!(waiting(&queues, 20), [1, 4]);

        queues.on_peer_lost(PEER);
        assert!(waiting(&queues, 0).is_empty());
    }
}
