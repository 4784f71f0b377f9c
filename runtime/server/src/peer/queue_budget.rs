//! One byte budget for the send queues of all peers, so that their memory does not grow with the cluster.
//!
//! While the budget is used up, a queue accepts a message only if it holds less than an equal share. A few stalled peers
//! therefore cannot block the others. The total stays below twice the budget, plus one message per peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The budget, as a multiple of the limit for one peer.
const FULL_QUEUES: usize = 4;

#[derive(Debug, Default)]
pub(super) struct QueueBudget {
    bytes: AtomicUsize,
    queues: AtomicUsize,
}

/// One queue's use of the budget. Dropping it returns the bytes.
#[derive(Debug)]
pub(super) struct QueueShare {
    budget: Arc<QueueBudget>,
    bytes: usize,
}

impl QueueShare {
    pub(super) fn new(budget: &Arc<QueueBudget>) -> Self {
        budget.queues.fetch_add(1, Ordering::Relaxed);
        Self { budget: Arc::clone(budget), bytes: 0 }
    }

    pub(super) fn budget(&self) -> &Arc<QueueBudget> {
        &self.budget
    }

    /// Returns whether the queue may grow by `bytes`, given the limit for one peer.
    pub(super) fn admits(&self, bytes: usize, peer_bytes_max: usize) -> bool {
        let budget = peer_bytes_max.saturating_mul(FULL_QUEUES);
        self.budget.bytes.load(Ordering::Relaxed) + bytes <= budget
            || self.bytes < budget / self.budget.queues.load(Ordering::Relaxed)
    }

    /// Records the queue's current size.
    pub(super) fn set(&mut self, bytes: usize) {
        // The addition wraps around if the queue has shrunk.
        self.budget.bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for QueueShare {
    fn drop(&mut self) {
        self.set(0);
        self.budget.queues.fetch_sub(1, Ordering::Relaxed);
    }
}
