//! How to judge: which object, within which budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::Value;
use crate::model::ModelKind;
use crate::model::rules::{FailedCas, Rules};

/// What a search may use. It answers unknown rather than use more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// States looked at per key. Deterministic, so the one to use where a run must repeat exactly.
    pub states: u64,
    /// Bytes held at once, over all keys that are judged at the same time. In a run over files the history itself counts
    /// too.
    pub bytes: usize,
    /// Wall time over the whole history; `None` for no limit.
    pub time: Option<Duration>,
}

impl Default for Budget {
    fn default() -> Self {
        Budget { states: u64::MAX, bytes: 2 << 30, time: Some(Duration::from_secs(60)) }
    }
}

/// Ends all judging soon, from another thread or a signal handler: what is finished by then keeps its verdict, the rest is
/// unknown.
#[derive(Clone, Debug, Default)]
pub struct Stop(Option<Arc<AtomicBool>>);

impl Stop {
    /// Judging ends once this is true.
    pub fn when(flag: Arc<AtomicBool>) -> Self {
        Stop(Some(flag))
    }

    /// Was it told to end?
    pub fn is_set(&self) -> bool {
        self.0.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed))
    }
}

/// How to judge.
#[derive(Clone, Debug)]
pub struct Options {
    /// Which object the keys are.
    pub model: ModelKind,
    /// What every key holds before the first write.
    pub init: Value,
    /// What a failed compare-and-set tells.
    pub failed_cas: FailedCas,
    /// Keep witness orders in the report: four bytes an operation.
    pub certificates: bool,
    /// Linearizability was asked for by name: then a set that is judged by its last reads (`set-full`) must not be stale.
    pub strict: bool,
    /// Versions must grow in real time.
    pub versions_grow: bool,
    /// What a search may use.
    pub budget: Budget,
    /// Who may end it before.
    pub stop: Stop,
    /// Judge keys on several threads. Off, everything happens on the caller's thread.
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
            budget: Budget::default(),
            stop: Stop::default(),
            parallel: true,
        }
    }
}

impl Options {
    /// For judging inside a deterministic run: one thread, no clock, a budget in states.
    pub fn deterministic(states: u64) -> Self {
        Options { budget: Budget { states, bytes: 256 << 20, time: None }, parallel: false, ..Options::default() }
    }

    pub(crate) fn rules(&self) -> Rules {
        Rules { init: self.init.clone(), failed_cas: self.failed_cas, eventual_too: false }
    }
}
