//! Counters for failed, slow and otherwise problematic requests.
//!
//! The counts are logged periodically, because one line per request would flood the log when the node is already
//! overloaded.

use std::sync::atomic::{AtomicU64, Ordering};

/// Latency above which a request counts as slow, in microseconds.
pub const SLOW_MICROS: u64 = 1_000_000;
/// Sibling count at which a key is reported, because its writers are not merging siblings.
pub const SIBLINGS_MANY: usize = 16;

/// The kind of problem that a request had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// Quorum not reached: too few replicas answered.
    Short,
    /// Rejected by load shedding because too much work was already queued.
    Shed,
    /// Took longer than [`SLOW_MICROS`].
    Slow,
    /// Found at least [`SIBLINGS_MANY`] siblings.
    Crowded,
}

impl FailureKind {
    /// All kinds, in counter order.
    pub const ALL: [Self; 4] = [Self::Short, Self::Shed, Self::Slow, Self::Crowded];
}

/// One counter per [`FailureKind`].
#[derive(Debug, Default)]
pub struct FailureCounts([AtomicU64; FailureKind::ALL.len()]);

impl FailureCounts {
    /// Increments the counter for `kind`.
    pub fn count(&self, kind: FailureKind) {
        self.0[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the count for `kind` since the previous call, and resets it.
    pub fn take(&self, kind: FailureKind) -> u64 {
        self.0[kind as usize].swap(0, Ordering::Relaxed)
    }
}
