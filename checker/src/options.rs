//! Checker options: the model to check against and the resource budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::Value;
use crate::model::ModelKind;
use crate::model::rules::{FailedCas, Rules};

/// Resource limits of a search. A search that would exceed them returns an unknown verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Maximum number of states explored per key. This limit is deterministic, so use it where a run must be
    /// reproducible.
    pub states: u64,
    /// Maximum memory in bytes, summed over all keys that are checked concurrently. When checking files, the history
    /// itself is included.
    pub bytes: usize,
    /// Maximum wall-clock time for the whole history, or `None` for no limit.
    pub time: Option<Duration>,
}

impl Default for Budget {
    fn default() -> Self {
        Budget { states: u64::MAX, bytes: 2 << 30, time: Some(Duration::from_secs(60)) }
    }
}

/// A cancellation flag, set from another thread or a signal handler. Keys that are already finished keep their
/// verdicts; the others become unknown.
#[derive(Clone, Debug, Default)]
pub struct Stop(Option<Arc<AtomicBool>>);

impl Stop {
    /// Creates a flag that cancels the check once `flag` is true.
    pub fn when(flag: Arc<AtomicBool>) -> Self {
        Stop(Some(flag))
    }

    /// Returns whether cancellation was requested.
    pub fn is_set(&self) -> bool {
        self.0.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed))
    }
}

/// Options of a check.
#[derive(Clone, Debug)]
pub struct Options {
    /// The sequential model of each key.
    pub model: ModelKind,
    /// The value of every key before its first write.
    pub init: Value,
    /// How a failed compare-and-set is interpreted.
    pub failed_cas: FailedCas,
    /// Whether to keep witness orders in the report, at four bytes per operation.
    pub certificates: bool,
    /// Whether linearizability was requested explicitly. If so, stale reads are violations even for a set that is
    /// checked by its final reads (`set-full`).
    pub strict: bool,
    /// Whether versions must increase in real-time order.
    pub versions_grow: bool,
    /// Whether a history may pass although a check had nothing to work on, or had to skip a value. Knossos passes a
    /// register on which every operation timed out; by default that verdict is unknown.
    pub allow_unchecked: bool,
    /// Resource limits of the search.
    pub budget: Budget,
    /// Flag that cancels the check early.
    pub stop: Stop,
    /// Whether to check keys on multiple threads. If false, everything runs on the caller's thread.
    pub parallel: bool,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            model: ModelKind::Auto,
            init: Value::Absent,
            failed_cas: FailedCas::Mismatch,
            certificates: false,
            strict: false,
            versions_grow: false,
            allow_unchecked: false,
            budget: Budget::default(),
            stop: Stop::default(),
            parallel: true,
        }
    }
}

impl Options {
    /// Returns options for use inside a deterministic run: one thread, no time limit, and a budget of `states` states.
    pub fn deterministic(states: u64) -> Self {
        Options { budget: Budget { states, bytes: 256 << 20, time: None }, parallel: false, ..Options::default() }
    }

    pub(crate) fn rules(&self) -> Rules {
        Rules { init: self.init.clone(), failed_cas: self.failed_cas, includes_eventual_reads: false }
    }
}
