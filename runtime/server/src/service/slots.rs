//! The limit on clients (`limits.max_clients`). A RESP or gRPC connection takes one slot, and so does an HTTP request for
//! a key while it runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::watch;

/// The slots of one node, shared by its threads.
#[derive(Debug)]
pub(crate) struct ClientSlots {
    taken: AtomicUsize,
    max: AtomicUsize,
    draining: watch::Sender<bool>,
}

/// One slot. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct ClientSlot(Arc<ClientSlots>);

impl ClientSlots {
    pub(crate) fn unlimited() -> Arc<Self> {
        let (taken, max) = (AtomicUsize::new(0), AtomicUsize::new(usize::MAX));
        Arc::new(Self { taken, max, draining: watch::Sender::new(false) })
    }

    /// Sets the limit. Slots that are already taken stay so.
    pub(crate) fn set_max(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    pub(crate) fn take(self: &Arc<Self>) -> Option<ClientSlot> {
        let max = self.max.load(Ordering::Relaxed);
        let taken =
            self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, |taken| (taken < max).then_some(taken + 1));
        taken.ok().map(|_| ClientSlot(Arc::clone(self)))
    }

    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }

    /// Tells all holders of slots to finish their requests and leave.
    pub(crate) fn drain(&self) {
        self.draining.send_replace(true);
    }

    pub(crate) fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    pub(crate) async fn until_draining(&self) {
        // Waiting fails only if the sender is dropped, and `self` owns it.
        let _ = self.draining.subscribe().wait_for(|is_draining| *is_draining).await;
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.0.taken.fetch_sub(1, Ordering::Relaxed);
    }
}
