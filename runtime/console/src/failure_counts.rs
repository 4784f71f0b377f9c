//! Requests that ended badly, counted until the log tells of them: a line each would be most when it is needed least.

use std::sync::atomic::{AtomicU64, Ordering};

/// A request that took longer than this was slow, in microseconds.
pub const SLOW_MICROS: u64 = 1_000_000;
/// A key with so many values has writers who do not merge them.
pub const SIBLINGS_MANY: usize = 16;

/// What was bad about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadEnd {
    /// Too few homes answered.
    Short,
    /// It was refused, since too much waits already.
    Shed,
    /// It took longer than [`SLOW_MICROS`].
    Slow,
    /// It found [`SIBLINGS_MANY`] values or more.
    Crowded,
}

impl BadEnd {
    /// All of them, in the order in which they are counted.
    pub const ALL: [Self; 4] = [Self::Short, Self::Shed, Self::Slow, Self::Crowded];
}

/// The counts.
#[derive(Debug, Default)]
pub struct BadEnds([AtomicU64; BadEnd::ALL.len()]);

impl BadEnds {
    /// One more.
    pub fn count(&self, kind: BadEnd) {
        self.0[kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// How many there were since this was asked last.
    pub fn take(&self, kind: BadEnd) -> u64 {
        self.0[kind as usize].swap(0, Ordering::Relaxed)
    }
}
