//! Event loop progress: a count of its iterations, from which other threads detect that it has stalled.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Time without an event loop iteration after which the loop is considered hung. A healthy loop iterates at least once
/// per second.
pub(crate) const STANDSTILL_MAX: Duration = Duration::from_secs(5);

/// The event loop's progress counter, readable from other threads.
#[derive(Debug, Default)]
pub struct LoopProgress {
    /// Completed iterations. If the count stops increasing for long, the event loop is stuck.
    iterations: AtomicU64,
}

/// The last observed iteration count, and the time at which it was first seen.
#[derive(Debug)]
pub(crate) struct ProgressWatch(Mutex<(u64, Instant)>);

impl LoopProgress {
    /// Returns the number of completed iterations. A running event loop completes at least one per second.
    pub(crate) fn iterations(&self) -> u64 {
        self.iterations.load(Ordering::Relaxed)
    }

    pub(crate) fn on_iteration(&self) {
        self.iterations.fetch_add(1, Ordering::Relaxed);
    }
}

impl ProgressWatch {
    pub(crate) fn new(iterations: u64) -> Self {
        Self(Mutex::new((iterations, Instant::now())))
    }

    /// Returns whether the event loop is making progress. A stall counts from the first call that sees its count.
    pub(crate) fn is_alive(&self, iterations: u64, now: Instant) -> bool {
        // Poisoning is harmless: both fields are written in one assignment.
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.0 != iterations {
            *last = (iterations, now);
        }
        now.duration_since(last.1) < STANDSTILL_MAX
    }
}
