//! Memory and time limits for reading a history.
//!
//! The memory count includes the operations with their heap data, the names, the text and parsed forms of formats that
//! are read whole, and the per-operation memory that the near-linear checker will need. It excludes the few megabytes
//! of line buffers. Every parser charges what it reads, so the time limit and cancellation are also checked here, which
//! makes them work for every format.

use super::ReadError;
use crate::history::{History, Operation};
use crate::linearizable::search::Clock;
use crate::options::{Budget, Options};

/// Memory that the zones algorithm needs per operation: its entry in the key index, its read group, and its share of
/// tables and zones.
const JUDGED_BYTES: usize = 48;

/// Bytes charged between two checks of the clock. Reading this much takes a few milliseconds.
const LOOK_BYTES: usize = 1 << 20;

/// Tracks memory use and elapsed time against the budget while a history is read.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    clock: Clock,
    taken: usize,
    /// The usage above which the clock and the memory limit are checked next.
    looked: usize,
    /// The part of the usage that is due to names.
    names: usize,
}

impl Room {
    /// Creates limits from the budget in `options`. The time limit starts now.
    pub(crate) fn new(options: &Options) -> Self {
        Room { clock: Clock::of(options), taken: 0, looked: 0, names: 0 }
    }

    /// Creates limits that are never exceeded.
    pub(crate) fn endless() -> Self {
        let budget = Budget { states: u64::MAX, bytes: usize::MAX, time: None };
        Room { clock: Clock::start(budget), taken: 0, looked: usize::MAX, names: 0 }
    }

    /// Returns the remaining memory in bytes.
    pub(crate) fn left(&self) -> usize {
        self.clock.budget.bytes - self.taken.min(self.clock.budget.bytes)
    }

    /// Charges `bytes` of memory for input line `line`. Fails if a limit is exceeded.
    #[inline]
    pub(crate) fn take(&mut self, bytes: usize, line: u64) -> Result<(), ReadError> {
        self.taken = self.taken.saturating_add(bytes);
        if self.taken <= self.looked { Ok(()) } else { self.look(line) }
    }

    #[cold]
    fn look(&mut self, line: u64) -> Result<(), ReadError> {
        let bytes_max = self.clock.budget.bytes;
        if self.taken > bytes_max {
            return Err(self.exhausted(line));
        }
        self.looked = self.taken.saturating_add(LOOK_BYTES).min(bytes_max);
        self.clock.ended(0, 0).map_or(Ok(()), |by| Err(ReadError::Ended(by)))
    }

    /// Charges the memory of one operation.
    #[inline]
    pub(crate) fn take_operation(&mut self, operation: &Operation) -> Result<(), ReadError> {
        let bytes = size_of::<Operation>() + JUDGED_BYTES + operation.bytes_behind();
        self.take(bytes, u64::from(operation.line))
    }

    /// Returns the approximate memory use of a history.
    pub(crate) fn bytes_of(history: &History) -> usize {
        let each = |operation: &Operation| size_of::<Operation>() + operation.bytes_behind();
        history.operations().iter().map(each).sum::<usize>() + history.clients().bytes() + history.keys().bytes()
    }

    /// Charges the memory of the names that were added since the last call.
    pub(crate) fn take_names(&mut self, history: &History, line: u64) -> Result<(), ReadError> {
        let before = std::mem::replace(&mut self.names, history.clients().bytes() + history.keys().bytes());
        self.take(self.names - before, line)
    }

    /// Returns how many chunks of `piece_bytes` may be in flight before they are charged: enough for a sixteenth of the
    /// remaining memory.
    pub(crate) fn in_work(&self, piece_bytes: usize) -> usize {
        (self.left() / 16 / piece_bytes).max(1)
    }

    #[cold]
    pub(crate) fn exhausted(&self, line: u64) -> ReadError {
        ReadError::Memory { line, bytes_max: self.clock.budget.bytes }
    }
}

/// Drops a large value on a background thread. An interrupted run must respond immediately, and freeing millions of
/// values takes time.
pub(crate) fn give_back_aside<T: Send + 'static>(large: T) {
    // If no thread can be spawned, the value is dropped here.
    let _ = std::thread::Builder::new().spawn(move || drop(large));
}
