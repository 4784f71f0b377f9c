//! The counters of a node's RESP traffic, as reported by `INFO`.

use quorate_core::types::time::Instant;
use std::cell::{Cell, RefCell};

#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(super) connections: Cell<u64>,
    pub(super) input_bytes: Cell<u64>,
    pub(super) output_bytes: Cell<u64>,
    /// Keys that read commands found, and did not find.
    pub(super) hits: Cell<u64>,
    pub(super) misses: Cell<u64>,
    pub(super) commands_per_second: Cell<u64>,
    /// Indexed by the command's row in the table.
    by_command: RefCell<Vec<CommandStats>>,
    /// The time of the last tick, and the number of commands until then.
    last_sample: Cell<Option<(Instant, u64)>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommandStats {
    pub(super) name: &'static str,
    pub(super) calls: u64,
    pub(super) micros: u64,
}

impl Stats {
    /// Counts a finished command.
    pub(super) fn record(&self, row: usize, name: &'static str, micros: u64) {
        let mut by_command = self.by_command.borrow_mut();
        if by_command.len() <= row {
            by_command.resize(row + 1, CommandStats::default());
        }
        let before = by_command[row];
        by_command[row] = CommandStats { name, calls: before.calls + 1, micros: before.micros + micros };
    }

    /// Returns the commands that have been called.
    pub(super) fn commands(&self) -> Vec<CommandStats> {
        self.by_command.borrow().iter().filter(|command| command.calls > 0).copied().collect()
    }

    pub(super) fn total_commands(&self) -> u64 {
        self.by_command.borrow().iter().map(|command| command.calls).sum()
    }

    /// Updates the rate of commands. Must be called about once per second.
    pub(crate) fn on_tick(&self, now: Instant) {
        let total = self.total_commands();
        if let Some((at, before)) = self.last_sample.replace(Some((now, total))) {
            self.commands_per_second.set((total - before) * 1_000_000 / now.since(at).as_micros().max(1));
        }
    }
}

pub(super) fn add(counter: &Cell<u64>, amount: u64) {
    counter.set(counter.get() + amount);
}
