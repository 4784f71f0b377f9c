//! Pacing of compactions, and interruption of a merge of all tables, which may take too long for a flush or a shutdown.
//!
//! The library has no calls for this, but it runs a filter on each row that has a value, and abandons a compaction whose
//! filter fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};

use super::pacing::{Pacer, PausePermits};

/// Creates compaction filters that pause or fail on request. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct MergeControl {
    is_interruptible: Arc<AtomicBool>,
    is_interrupted: Arc<AtomicBool>,
    pub(crate) pauses: PausePermits,
}

struct Filter {
    control: MergeControl,
    pacer: Pacer,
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
        Box::new(Filter { control: self.clone(), pacer: self.pauses.pacer() })
    }
}

impl CompactionFilter for Filter {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        self.pacer.on_row();
        if self.control.is_interrupted() && self.control.is_interruptible.load(Relaxed) {
            return Err(io::Error::from(io::ErrorKind::Interrupted).into());
        }
        Ok(Verdict::Keep)
    }
}
