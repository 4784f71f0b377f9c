//! Memory and time limits for reading a history.
//!
//! The memory count includes the operations with their heap data, the names, the text and parsed forms of formats that
//! are read whole, and the per-operation memory that the near-linear checker will need. It excludes the few megabytes
//! of line buffers. Every parser charges what it reads, so the time limit and cancellation are also checked here, which
//! makes them work for every format.

use super::ReadError;
use crate::Value;
use crate::history::{History, Operation};
use crate::linearizable::search::Clock;
use crate::options::{Budget, Options};

/// Memory that the zones algorithm needs per operation: its entry in the key index, its read group, and its share of
/// tables and zones.
const CHECKER_BYTES_PER_OPERATION: usize = 48;

/// Bytes charged between two checks of the clock. Reading this much takes a few milliseconds.
const CLOCK_CHECK_INTERVAL_BYTES: usize = 1 << 20;

/// Tracks memory use and elapsed time against the budget while a history is read.
#[derive(Clone, Debug)]
pub(crate) struct ReadLimits {
    clock: Clock,
    used_bytes: usize,
    /// The usage above which the clock and the memory limit are checked next.
    next_check_at: usize,
    /// The part of the usage that is due to names.
    name_bytes: usize,
}

impl ReadLimits {
    /// Creates limits from the budget in `options`. The time limit starts now.
    pub(crate) fn new(options: &Options) -> Self {
        ReadLimits { clock: Clock::from_options(options), used_bytes: 0, next_check_at: 0, name_bytes: 0 }
    }

    /// Creates limits that are never exceeded.
    pub(crate) fn unlimited() -> Self {
        let budget = Budget { states: u64::MAX, bytes: usize::MAX, time: None };
        ReadLimits { clock: Clock::start(budget), used_bytes: 0, next_check_at: usize::MAX, name_bytes: 0 }
    }

    /// Returns the memory budget in bytes.
    pub(crate) fn bytes_max(&self) -> usize {
        self.clock.budget.bytes
    }

    /// Returns the remaining memory in bytes.
    pub(crate) fn remaining_bytes(&self) -> usize {
        self.clock.budget.bytes - self.used_bytes.min(self.clock.budget.bytes)
    }

    /// Charges `bytes` of memory for input line `line`. Fails if a limit is exceeded.
    #[inline]
    pub(crate) fn charge(&mut self, bytes: usize, line: u64) -> Result<(), ReadError> {
        self.used_bytes = self.used_bytes.saturating_add(bytes);
        if self.used_bytes <= self.next_check_at { Ok(()) } else { self.check_limits(line) }
    }

    #[cold]
    fn check_limits(&mut self, line: u64) -> Result<(), ReadError> {
        let bytes_max = self.clock.budget.bytes;
        if self.used_bytes > bytes_max {
            return Err(self.memory_error(line));
        }
        self.next_check_at = self.used_bytes.saturating_add(CLOCK_CHECK_INTERVAL_BYTES).min(bytes_max);
        self.clock.exhausted_limit(0, 0).map_or(Ok(()), |cause| Err(ReadError::Ended(cause)))
    }

    /// Fails if the values in a long JSON text may not fit. They are charged only after they have been built.
    pub(crate) fn check_json_fits(&self, text: &[u8], line: u64) -> Result<(), ReadError> {
        const UNCHECKED_BYTES_MAX: usize = 512 << 10;
        let values = || text.iter().filter(|byte| **byte == b',').count();
        if text.len() > UNCHECKED_BYTES_MAX && text.len() + values() * size_of::<Value>() > self.remaining_bytes() {
            return Err(self.memory_error(line));
        }
        Ok(())
    }

    /// Charges the memory of one operation.
    #[inline]
    pub(crate) fn charge_operation(&mut self, operation: &Operation) -> Result<(), ReadError> {
        let bytes = size_of::<Operation>() + CHECKER_BYTES_PER_OPERATION + operation.heap_bytes();
        self.charge(bytes, u64::from(operation.line))
    }

    /// Returns the approximate memory use of a history.
    pub(crate) fn history_bytes(history: &History) -> usize {
        let each = |operation: &Operation| size_of::<Operation>() + operation.heap_bytes();
        history.operations().iter().map(each).sum::<usize>() + history.clients().bytes() + history.keys().bytes()
    }

    /// Charges the memory of the names that were added since the last call.
    pub(crate) fn charge_names(&mut self, history: &History, line: u64) -> Result<(), ReadError> {
        let before = std::mem::replace(&mut self.name_bytes, history.clients().bytes() + history.keys().bytes());
        self.charge(self.name_bytes - before, line)
    }

    /// Returns how many chunks of `chunk_bytes` may be in flight before they are charged: enough for a sixteenth of the
    /// remaining memory.
    pub(crate) fn max_chunks_in_flight(&self, chunk_bytes: usize) -> usize {
        (self.remaining_bytes() / 16 / chunk_bytes).max(1)
    }

    #[cold]
    pub(crate) fn memory_error(&self, line: u64) -> ReadError {
        ReadError::Memory { line, bytes_max: self.clock.budget.bytes }
    }
}

/// Drops a large value on a background thread. An interrupted run must respond immediately, and freeing millions of
/// values takes time.
pub(crate) fn drop_in_background<T: Send + 'static>(large: T) {
    // If no thread can be spawned, the value is dropped here.
    let _ = std::thread::Builder::new().spawn(move || drop(large));
}
