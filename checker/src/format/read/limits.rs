//! How much memory a history may take while it is read, and how long that may last.
//!
//! What is counted is operations with what lies behind their pointers, names, texts of the forms that are read whole and
//! what they are parsed into, and for each operation what the near-linear judge will need for it. Not counted are the few
//! megabytes that lines pass through. Whatever is read takes room, so this is also where the clock is looked at: whoever
//! waits gets an answer in time from every form.

use super::ReadError;
use crate::history::{History, Operation};
use crate::linearizable::search::Clock;
use crate::options::{Budget, Options};

/// What the judge of zones needs for an operation: its place by key, its cluster, and its share of tables and zones.
const JUDGED_BYTES: usize = 48;

/// Between two looks at the clock: read in a few milliseconds.
const LOOK_BYTES: usize = 1 << 20;

/// What may still be taken.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    clock: Clock,
    taken: usize,
    /// Who takes more than this looks at the clock, and whether there is more.
    looked: usize,
    /// How much of that is names.
    names: usize,
}

impl Room {
    /// As large as the budget says, from now on for as long.
    pub(crate) fn new(options: &Options) -> Self {
        Room { clock: Clock::of(options), taken: 0, looked: 0, names: 0 }
    }

    /// Without bound.
    pub(crate) fn endless() -> Self {
        let budget = Budget { states: u64::MAX, bytes: usize::MAX, time: None };
        Room { clock: Clock::start(budget), taken: 0, looked: usize::MAX, names: 0 }
    }

    /// How much may still be taken.
    pub(crate) fn left(&self) -> usize {
        self.clock.budget.bytes - self.taken.min(self.clock.budget.bytes)
    }

    /// Makes room for so many bytes, wanted by this line.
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

    /// Makes room for an operation.
    #[inline]
    pub(crate) fn take_operation(&mut self, operation: &Operation) -> Result<(), ReadError> {
        let bytes = size_of::<Operation>() + JUDGED_BYTES + operation.bytes_behind();
        self.take(bytes, u64::from(operation.line))
    }

    /// What a history takes, about.
    pub(crate) fn bytes_of(history: &History) -> usize {
        let each = |operation: &Operation| size_of::<Operation>() + operation.bytes_behind();
        history.operations().iter().map(each).sum::<usize>() + history.clients().bytes() + history.keys().bytes()
    }

    /// Makes room for the names that were given out since the last time.
    pub(crate) fn take_names(&mut self, history: &History, line: u64) -> Result<(), ReadError> {
        let before = std::mem::replace(&mut self.names, history.clients().bytes() + history.keys().bytes());
        self.take(self.names - before, line)
    }

    /// How many pieces of so many bytes may be in work before they are counted: they take a sixteenth of what is left.
    pub(crate) fn in_work(&self, piece_bytes: usize) -> usize {
        (self.left() / 16 / piece_bytes).max(1)
    }

    #[cold]
    pub(crate) fn exhausted(&self, line: u64) -> ReadError {
        ReadError::Memory { line, bytes_max: self.clock.budget.bytes }
    }
}

/// Gives memory back while the caller goes on: a run that was ended owes its answer at once, and millions of values are
/// not freed at once.
pub(crate) fn give_back_aside<T: Send + 'static>(large: T) {
    // Without a thread it is done here.
    let _ = std::thread::Builder::new().spawn(move || drop(large));
}
