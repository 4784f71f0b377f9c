//! Counterexample minimization.
//!
//! A search stops at the first illegal return and reports every operation invoked until then. An operation may be
//! removed only if no remaining operation could have observed it, so that the rest is still a counterexample for the
//! whole key. Under that rule, chunks of decreasing size are removed until no single operation can be. Counterexamples
//! from the near-linear checkers are left alone: they are already small, and their explanation refers to their
//! operations.

use rayon::prelude::*;

use crate::certificate::KeyVerifier;
use crate::explain;
use crate::history::{History, OperationId};
use crate::linearizable::search::{self, Answer, Clock};
use crate::options::{Budget, Options};
use crate::report::{Anomaly, Conflict, KeyReport, Report};

/// State budget of one trial. If a trial exceeds it, the operations are kept.
const TRIAL_STATES: u64 = 200_000;

/// Minimizes the counterexample that a search found on one key, until no single operation can be removed or the time
/// budget runs out. Does nothing to other kinds of report.
pub fn minimize(history: &History, report: &mut KeyReport, options: &Options) {
    let by_key = history.by_key();
    minimize_key(history, by_key.of(report.key), report, options, &start_trial_clock(options, 1));
}

/// Minimizes every key of a report. All keys share the time budget, and concurrent keys share the memory budget.
pub(crate) fn minimize_all(history: &History, report: &mut Report, options: &Options) {
    let concurrency = if options.parallel { rayon::current_num_threads().max(1) } else { 1 };
    let (by_key, trial_clock) = (history.by_key(), start_trial_clock(options, concurrency));
    let minimize_one =
        |report: &mut KeyReport| minimize_key(history, by_key.of(report.key), report, options, &trial_clock);
    if options.parallel {
        report.keys.par_iter_mut().for_each(minimize_one);
    } else {
        report.keys.iter_mut().for_each(minimize_one);
    }
}

fn start_trial_clock(options: &Options, concurrency: usize) -> Clock {
    let bytes = options.budget.bytes / concurrency;
    Clock::start(Budget { states: TRIAL_STATES, bytes, ..options.budget }).with_stop(&options.stop)
}

fn minimize_key(
    history: &History,
    ids: &[OperationId],
    report: &mut KeyReport,
    options: &Options,
    trial_clock: &Clock,
) {
    let Some(violation) = report.violation.as_mut().filter(|one| one.anomaly == Anomaly::NoOrder) else { return };
    let rules = options.rules();
    let verifier = KeyVerifier::new(history, ids, &rules, report.model, report.identity);
    let is_violation = |operations: &[OperationId]| {
        if verifier.find_missing_operation(operations).is_some() {
            return false;
        }
        let mut sorted = operations.to_vec();
        sorted.sort_unstable();
        let found = search::check_key(history, &sorted, &rules, report.model, false, trial_clock);
        matches!(found, Ok(found) if matches!(found.answer, Answer::Violation(_)))
    };
    let mut kept = violation.operations.clone();
    let mut chunk_len = kept.len().div_ceil(2);
    // Stop as soon as the budget is exhausted: each further trial would scan the whole key before noticing.
    let is_exhausted = || trial_clock.exhausted_limit(0, 0).is_some();
    while !is_exhausted() {
        let mut shrunk = false;
        let mut begin = 0;
        while begin < kept.len() && !is_exhausted() {
            let end = (begin + chunk_len).min(kept.len());
            let without = [&kept[..begin], &kept[end..]].concat();
            if is_violation(&without) {
                kept = without;
                shrunk = true;
            } else {
                begin = end;
            }
        }
        if chunk_len == 1 && !shrunk {
            break;
        }
        chunk_len = chunk_len.div_ceil(2).max(1);
    }
    violation.operations = kept;
    let conflict = Conflict { anomaly: violation.anomaly, operations: violation.operations.clone() };
    violation.words = explain::explain_conflict(history, &conflict);
}
