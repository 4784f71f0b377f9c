//! Ordered connections with limited bandwidth, and the priorities of the server's send queue.
//!
//! A message waits for those of its own and of higher priority, and for one frame of a lower priority. Messages of one
//! priority arrive in order. The server's queue holds far more than a run sends, so it overflows only if the plan sets a
//! lower limit.

use quorate_core::wire::{FRAME_BYTES_MAX, Priority};
use serde::{Deserialize, Serialize};

/// The send queue of one direction of a connection. Each array has one entry per priority, the highest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SendQueue {
    busy_until: [u64; 3],
    last_arrival: [u64; 3],
}

impl SendQueue {
    /// Returns the bytes that have not been sent at `now`.
    pub(super) fn queued_bytes(&self, now: u64, bandwidth: u64) -> u64 {
        self.busy_until[2].saturating_sub(now).saturating_mul(bandwidth) / 1_000_000
    }

    /// Returns the time by which all messages have arrived.
    pub(super) fn drained_at(&self) -> u64 {
        self.last_arrival.into_iter().fold(0, u64::max)
    }

    /// Queues a message at `now`, and returns its arrival time. `bandwidth` is in bytes per second; 0 is unlimited.
    pub(super) fn push(&mut self, now: u64, (bytes, priority): (usize, Priority), bandwidth: u64, latency: u64) -> u64 {
        let time_for = |bytes: usize| (bytes as u64 * 1_000_000).checked_div(bandwidth).unwrap_or(0);
        let lane = match priority {
            Priority::Control => 0,
            Priority::Small => 1,
            Priority::Bulk => 2,
        };
        let start = self.busy_until[lane].max(now);
        let frame_ahead = self.busy_until[2].saturating_sub(start).min(time_for(FRAME_BYTES_MAX));
        self.busy_until[lane..].iter_mut().for_each(|until| *until = now.max(*until) + time_for(bytes));
        let at = (start + frame_ahead + time_for(bytes) + latency).max(self.last_arrival[lane] + 1);
        self.last_arrival[lane] = at;
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_message_waits_for_one_frame_of_a_large_value() {
        let mut queue = SendQueue::default();
        let mut push = |bytes, priority| queue.push(0, (bytes, priority), 1_000_000, 10);
        assert_eq!(push(500_000, Priority::Bulk), 500_010);
        assert_eq!(push(100, Priority::Control), FRAME_BYTES_MAX as u64 + 110);
        assert_eq!(push(500_000, Priority::Bulk), 1_000_110);
    }
}
