//! Pacing of flushes and compactions: they work in short slices, with pauses in which clients have the CPU and the disk.
//!
//! A lower thread priority is not enough, because the scheduler lets a running thread finish a slice of several
//! milliseconds, and a request passes through many threads.
//!
//! Each pause uses up a permit. The store renews the permits when it applies a batch, unless the tree lags. Work therefore
//! runs at full speed on a node that is idle, overloaded or shutting down.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

const SLICE: Duration = Duration::from_micros(250);
const PAUSE: Duration = Duration::from_millis(2);
/// The pauses that may follow the last batch.
const PERMITS: u32 = 8;
const ROWS_PER_CLOCK_READ: u64 = 16;

/// The permits to pause. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct PausePermits(Arc<AtomicU32>);

/// Paces one flush or compaction.
pub(crate) struct Pacer {
    permits: PausePermits,
    rows: u64,
    slice_began: Instant,
}

impl PausePermits {
    pub(crate) fn renew(&self) {
        self.0.store(PERMITS, Relaxed);
    }

    pub(crate) fn pacer(&self) -> Pacer {
        Pacer { permits: self.clone(), rows: 0, slice_began: Instant::now() }
    }

    fn take(&self) -> bool {
        self.0.try_update(Relaxed, Relaxed, |permits| permits.checked_sub(1)).is_ok()
    }
}

impl Pacer {
    /// Counts a row, and may sleep. The caller must hold no lock that a read or write needs.
    pub(crate) fn on_row(&mut self) {
        self.rows += 1;
        if self.rows.is_multiple_of(ROWS_PER_CLOCK_READ) && self.slice_began.elapsed() >= SLICE {
            if self.permits.take() {
                std::thread::sleep(PAUSE);
            }
            self.slice_began = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slice_uses_one_permit_and_permits_do_not_accumulate() {
        let permits = PausePermits::default();
        let mut pacer = permits.pacer();
        for renewals in [1, 3] {
            (0..renewals).for_each(|_| permits.renew());
            for slices in 1..PERMITS + 3 {
                pacer.slice_began -= SLICE;
                (0..ROWS_PER_CLOCK_READ).for_each(|_| pacer.on_row());
                assert_eq!(permits.0.load(Relaxed), PERMITS.saturating_sub(slices));
            }
        }
    }
}
