//! The most recent slow commands of a node, for `SLOWLOG`.
//!
//! An entry has the command's name and its first key. It never has another argument, so no value or password.

use quorate_core::types::time::{Duration, WallTime};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Slowlog {
    pub(super) threshold: Cell<Duration>,
    /// Zero disables the log.
    pub(super) entries_max: Cell<usize>,
    /// Newest first, each with its id.
    pub(super) entries: RefCell<VecDeque<(u64, SlowCommand)>>,
    next_id: Cell<u64>,
}

#[derive(Debug)]
pub(super) struct SlowCommand {
    pub(super) finished_at: WallTime,
    pub(super) took: Duration,
    pub(super) name: &'static str,
    /// The start of the first key; empty if the command has none.
    pub(super) key: Vec<u8>,
    /// The full length of that key.
    pub(super) key_bytes: usize,
    /// The number of arguments after the name.
    pub(super) arguments: usize,
    pub(super) peer: String,
    pub(super) client_name: String,
}

impl Slowlog {
    /// The part of a key that is recorded, as in Redis.
    pub(super) const KEY_BYTES_MAX: usize = 128;

    pub(crate) fn configure(&self, threshold: Duration, entries_max: usize) {
        self.threshold.set(threshold);
        self.entries_max.set(entries_max);
        self.entries.borrow_mut().truncate(entries_max);
    }

    pub(super) fn accepts(&self, took: Duration) -> bool {
        took >= self.threshold.get() && self.entries_max.get() > 0
    }

    pub(super) fn push(&self, command: SlowCommand) {
        let mut entries = self.entries.borrow_mut();
        entries.push_front((self.next_id.replace(self.next_id.get() + 1), command));
        entries.truncate(self.entries_max.get());
    }
}
