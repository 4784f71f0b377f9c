//! The queue for password hashes. One runs at a time, which bounds the CPU time and memory that clients can use.
//!
//! Logins from addresses with recent failures first pass a second queue, one at a time. However many of them wait,
//! another login is therefore behind at most one of them, and they still get their turns.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

#[derive(Debug)]
pub(super) struct HashQueue {
    hashing: Arc<Semaphore>,
    failing: Arc<Semaphore>,
}

/// The right to compute a hash, until it is dropped.
#[derive(Debug)]
pub(super) struct HashPermit {
    _hashing: OwnedSemaphorePermit,
    _failing: Option<OwnedSemaphorePermit>,
}

impl HashQueue {
    pub(super) fn new() -> Self {
        Self { hashing: Arc::new(Semaphore::new(1)), failing: Arc::new(Semaphore::new(1)) }
    }

    /// Waits for a turn. `is_failing` tells whether the login's address has recent failures.
    pub(super) async fn acquire(&self, is_failing: impl Fn() -> bool) -> HashPermit {
        if !is_failing() {
            let hashing = acquire(&self.hashing).await;
            // Earlier logins from the address may have failed during the wait.
            if !is_failing() {
                return HashPermit { _hashing: hashing, _failing: None };
            }
        }
        let failing = acquire(&self.failing).await;
        HashPermit { _hashing: acquire(&self.hashing).await, _failing: Some(failing) }
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    /// Returns the order in which three logins from a failing address and a later one from another get their turns.
    fn order(is_known_to_fail: bool) -> Vec<&'static str> {
        let (queue, has_failed, order) = (HashQueue::new(), Cell::new(is_known_to_fail), RefCell::new(Vec::new()));
        let running = queue.acquire(|| false).now_or_never().unwrap();
        let log_in = async |name: &'static str| {
            let _permit = queue.acquire(|| name == "stale" && has_failed.get()).await;
            order.borrow_mut().push(name);
        };
        let mut logins = Box::pin(join_all(["stale", "stale", "stale", "right"].map(log_in)));
        assert!(logins.as_mut().now_or_never().is_none());
        has_failed.set(true);
        drop(running);
        while logins.as_mut().now_or_never().is_none() {}
        order.take()
    }

    #[test]
    fn login_waits_for_at_most_one_from_failing_addresses() {
        assert_eq!(order(true), ["stale", "right", "stale", "stale"]);
    }

    #[test]
    fn waiting_logins_lose_their_place_when_their_address_fails() {
        assert_eq!(order(false), ["right", "stale", "stale", "stale"]);
    }
}
