//! Relates the calls of a run to faults: which can be aimed at, and which have met one.

use std::collections::BTreeMap;
use std::fmt;

use quorate_sim::internal::{Target, fault_periods};

use crate::journal::Journal;
use crate::run::Run;

/// A sweep with fewer seeds says too little about how often they meet faults.
const JUDGED_SEEDS_MIN: u64 = 8;
/// At least one seed in this many must meet a fault. Aimed faults reach nearly all.
const EXPOSED_ONE_IN: u64 = 4;

/// The totals of a sweep.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Exposure {
    seeds: u64,
    exposed_seeds: u64,
    calls: usize,
    /// The calls that were in flight during a fault.
    exposed_calls: usize,
    /// The calls that have failed, were retried or were slow.
    disturbed_calls: usize,
}

/// Returns the calls of a run that have reached a node before the test expects its faults to be over.
pub(crate) fn targets(journal: &Journal) -> Vec<Target> {
    let calls = journal.calls.iter().filter(|call| journal.healing.is_none_or(|(_, until)| call.at < until));
    let mut next_calls = BTreeMap::new();
    let targets = calls.rev().filter_map(|call| {
        let next_at = next_calls.insert(&call.client, call.at);
        let until = call.end.as_ref().map_or(call.at, |end| end.at.max(call.at));
        Some(Target {
            at: call.at,
            until,
            next_at: next_at.unwrap_or(0).max(until),
            node: call.attempts.first()?.n,
            machine: call.machine,
            task: journal.tasks.get(&call.client).cloned(),
        })
    });
    targets.collect()
}

impl Exposure {
    pub(crate) fn add(&mut self, run: &Run) {
        let faults = fault_periods(run.recording.live_plan());
        let calls = &run.journal.calls;
        let exposed = calls.iter().filter(|call| {
            let until = call.end.as_ref().map_or(u64::MAX, |end| end.at);
            faults.iter().any(|fault| fault.at <= until && call.at <= fault.until)
        });
        let exposed = exposed.count();
        // A task meets its fault also between two calls.
        let strikes_task = faults.iter().flat_map(|fault| &fault.clients).any(|name| run.journal.tasks.contains(name));

        self.seeds += 1;
        self.exposed_seeds += u64::from(exposed > 0 || strikes_task);
        self.calls += calls.len();
        self.exposed_calls += exposed;
        self.disturbed_calls += calls.iter().filter(|call| !call.is_routine()).count();
    }

    pub(crate) fn is_too_low(&self) -> bool {
        self.seeds >= JUDGED_SEEDS_MIN && self.exposed_seeds * EXPOSED_ONE_IN < self.seeds
    }
}

impl fmt::Display for Exposure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seeds, exposed_seeds, calls, exposed_calls, disturbed_calls } = self;
        write!(
            f,
            "{exposed_calls} of {calls} calls met a fault, in {exposed_seeds} of {seeds} seeds; {disturbed_calls} failed, \
             were retried or were slow"
        )
    }
}
