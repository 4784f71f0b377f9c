//! Decides when a run of an application test ends before the test does: it is stuck, or has shown enough.

use std::time::Duration;

use quorate_traces::{CallOutcome, Seconds};

use crate::journal::Journal;

/// The equal refusals in a row after which a client counts as looping.
const REFUSALS_MAX: usize = 2_000;
/// A survey ends after this many microseconds without a call, once the test waits for the faults to end.
const SURVEY_QUIET_TIME: u64 = 1_000_000;

pub(crate) const STANDSTILL: &str = "the simulated clock stands still, because a task never waits. Look for a loop \
    around `yield_now`, or around a call that fails at once, and put a `sleep` into it";

/// The reason for a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Test,
    /// It finds the calls that faults can be aimed at.
    Survey,
    /// It is the one that the user reads, so it prints its calls, its log lines and its panic.
    Show,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Supervision<'a> {
    /// The name of the test.
    pub(crate) name: &'a str,
    pub(crate) purpose: Purpose,
    /// The simulated time and the calls that a test may take after its faults.
    pub(crate) time_limit: Duration,
    pub(crate) calls_max: usize,
}

impl Supervision<'_> {
    pub(crate) fn has_seen_enough(&self, journal: &Journal, now: u64) -> bool {
        let Some((since, until)) = journal.healing.filter(|_| self.purpose == Purpose::Survey) else { return false };
        let is_quiet = !journal.has_open_calls() && now >= since.max(journal.last_activity_at) + SURVEY_QUIET_TIME;
        now >= until || is_quiet && !journal.calls.is_empty()
    }

    pub(crate) fn is_overdue(&self, now: u64, faults_end: u64) -> bool {
        Duration::from_micros(now.saturating_sub(faults_end)) > self.time_limit
    }

    /// Returns why the test is stuck, if it is.
    pub(crate) fn problem(&self, journal: &Journal, now: u64, faults_end: u64) -> Option<String> {
        let (refusals, refused) = journal.refusals_max;
        let oldest_counted = journal.calls.len().checked_sub(self.calls_max).map(|index| &journal.calls[index]);
        if refusals >= REFUSALS_MAX {
            Some(format!(
                "the test repeats a request that cannot succeed, {refusals} times so far: {}",
                journal.calls[refused]
            ))
        } else if oldest_counted.is_some_and(|call| call.at > faults_end) {
            let problem = format!(
                "the test has made {} calls since its faults ended, far more than it needs without faults",
                self.calls_max
            );
            Some(with_last_error(&problem, journal))
        } else if self.is_overdue(now, faults_end) {
            let limit = self.time_limit.as_secs();
            let problem = format!(
                "the test has not finished {limit} simulated seconds after its faults; if it needs longer, raise `time_limit`"
            );
            Some(with_last_error(&problem, journal))
        } else {
            None
        }
    }
}

pub(crate) fn with_last_error(problem: &str, journal: &Journal) -> String {
    let mut ends = journal.calls.iter().rev().filter_map(|call| Some((call, call.end.as_ref()?)));
    match ends.find(|(_, end)| end.outcome != CallOutcome::Ok) {
        Some((call, end)) => format!("{problem}. Its last error was at {}, {call}", Seconds(end.at)),
        None => format!("{problem}. None of its calls has failed"),
    }
}
