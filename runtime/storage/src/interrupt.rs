//! Interruption of a merge of all tables, which may take too long for a flush or a shutdown to wait for it.
//!
//! The library has no call for this, but it abandons a compaction whose filter fails. The filter sees only rows that have
//! a value, so the merge stops at the next one.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use lsm_tree::compaction::filter::{CompactionFilter, Context, Factory, ItemAccessor, Verdict};

/// A compaction filter that fails on request. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Interrupt {
    is_allowed: Arc<AtomicBool>,
    is_requested: Arc<AtomicBool>,
}

impl Interrupt {
    /// Interrupts the merge in progress, and later ones until [`Self::reset`].
    pub(crate) fn request(&self) {
        self.is_requested.store(true, Relaxed);
    }

    pub(crate) fn reset(&self) {
        self.is_requested.store(false, Relaxed);
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Relaxed)
    }

    /// Runs a merge that may be interrupted. Other compactions never are.
    pub(crate) fn allow_during<T>(&self, merge: impl FnOnce() -> T) -> T {
        self.is_allowed.store(true, Relaxed);
        let result = merge();
        self.is_allowed.store(false, Relaxed);
        result
    }
}

impl Factory for Interrupt {
    fn name(&self) -> &str {
        "interrupt"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for Interrupt {
    fn filter_item(&mut self, _: ItemAccessor<'_>, _: &Context) -> lsm_tree::Result<Verdict> {
        match self.is_requested() && self.is_allowed.load(Relaxed) {
            true => Err(io::Error::from(io::ErrorKind::Interrupted).into()),
            false => Ok(Verdict::Keep),
        }
    }
}
