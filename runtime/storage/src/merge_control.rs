//! Control of a running compaction: its pace, and the interruption of a merge of all tables, which may take too long for
//! a flush or a shutdown to wait for it.
//!
//! The library has no calls for these, but it runs a filter on each row that has a value, and abandons a compaction whose
//! filter fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};

use crate::backend::OVERLAPPING_TABLES_MAX;

/// The work between two pauses. A row counts as its value and a fixed cost.
const BURST_BYTES: usize = 128 << 10;
const ROW_COST_BYTES: usize = 256;
const PAUSE_PER_BUSY_TIME: u32 = 3;
/// Caps a pause, because a stalled disk has already been idle.
const PAUSE_MAX: Duration = Duration::from_millis(10);

/// The source of compaction filters. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct MergeControl {
    is_interruptible: Arc<AtomicBool>,
    is_interrupted: Arc<AtomicBool>,
    is_lagging: Arc<AtomicBool>,
}

impl MergeControl {
    /// Interrupts the merge in progress, and later ones until [`Self::reset`].
    pub(crate) fn interrupt(&self) {
        self.is_interrupted.store(true, Relaxed);
    }

    pub(crate) fn reset(&self) {
        self.is_interrupted.store(false, Relaxed);
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Relaxed)
    }

    /// Reports the number of overlapping runs at the top level. With many, compaction runs at full speed.
    pub(crate) fn set_overlapping_tables(&self, runs: usize) {
        self.is_lagging.store(runs >= OVERLAPPING_TABLES_MAX / 2, Relaxed);
    }

    /// A low thread priority alone does not protect client latency.
    fn pause_after(&self, busy: Duration) -> Duration {
        match self.is_lagging.load(Relaxed) || self.is_interrupted() {
            true => Duration::ZERO,
            false => PAUSE_MAX.min(busy * PAUSE_PER_BUSY_TIME),
        }
    }

    /// Runs a merge that may be interrupted. Other compactions never are.
    pub(crate) fn interruptible<T>(&self, merge: impl FnOnce() -> T) -> T {
        self.is_interruptible.store(true, Relaxed);
        let result = merge();
        self.is_interruptible.store(false, Relaxed);
        result
    }
}

impl Factory for MergeControl {
    fn name(&self) -> &str {
        "merge control"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(Filter { control: self.clone(), bytes: 0, busy_since: Instant::now() })
    }
}

struct Filter {
    control: MergeControl,
    /// The work since the last pause, and when it began.
    bytes: usize,
    busy_since: Instant,
}

impl CompactionFilter for Filter {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        if self.control.is_interrupted() && self.control.is_interruptible.load(Relaxed) {
            return Err(io::Error::from(io::ErrorKind::Interrupted).into());
        }
        self.bytes += ROW_COST_BYTES + row.value()?.len();
        if self.bytes >= BURST_BYTES {
            std::thread::sleep(self.control.pause_after(self.busy_since.elapsed()));
            (self.bytes, self.busy_since) = (0, Instant::now());
        }
        Ok(Verdict::Keep)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_pauses_unless_flushes_or_a_shutdown_wait_for_it() {
        let (control, busy) = (MergeControl::default(), Duration::from_millis(1));
        assert_eq!(control.pause_after(busy), 3 * busy);
        assert_eq!(control.pause_after(1_000 * busy), PAUSE_MAX);
        control.set_overlapping_tables(6);
        assert_eq!(control.pause_after(busy), Duration::ZERO);
        control.set_overlapping_tables(5);
        assert_eq!(control.pause_after(busy), 3 * busy);
        control.interrupt();
        assert_eq!(control.pause_after(busy), Duration::ZERO);
    }
}
