//! Entry point of the linearizability checker: checks a history key by key.
//!
//! A key is decided by a specialized method for its model where one applies (zones for registers), and otherwise by
//! search.

use std::sync::atomic::{AtomicUsize, Ordering};

use rayon::prelude::*;

use crate::certificate::{CertificateError, KeyVerifier};
use crate::history::{History, KeyId, Kind, OperationId, Outcome, Time};
use crate::linearizable::direct::{Counterexample, DirectOutcome};
use crate::linearizable::write_inference::{self, Inference};
use crate::linearizable::{direct, inequality, register, search};
use crate::model::ModelKind;
use crate::model::read_groups::{AttributionError, ReadGroups};
use crate::model::rules::{Identity, Role, Rules, role};
use crate::options::{Budget, Options};
use crate::report::{Anomaly, Blocked, Conflict, KeyReport, Method, Report, Verdict, Violation};
use crate::tally::Tally;
use crate::workloads::WorkloadResult;
use crate::workloads::total_queue::{self, TotalQueueOutcome, UnknownDequeue};
use crate::{explain, workloads};

/// Checks every key of a history.
pub fn check_history(history: &History, options: &Options) -> Report {
    check_history_with(history, options, &|_, _| {})
}

/// Checks every key of a history. After each key, calls `done` with the number of finished keys and the total.
pub fn check_history_with(history: &History, options: &Options, done: &(dyn Fn(usize, usize) + Sync)) -> Report {
    let rules = options.rules();
    // For small histories, waking the threads takes longer than the check.
    const PARALLEL_OPERATIONS_MIN: usize = 20_000;
    let parallel = options.parallel && history.len() >= PARALLEL_OPERATIONS_MIN;
    let by_key = history.by_key();
    let count = by_key.keys() as u32;
    // Keys that are checked concurrently share the memory budget.
    let concurrency = if parallel { rayon::current_num_threads().clamp(1, by_key.keys().max(1)) } else { 1 };
    let budget = Budget { bytes: options.budget.bytes / concurrency, ..options.budget };
    let clock = search::Clock::start(budget).with_stop(&options.stop);
    let finished = AtomicUsize::new(0);
    let check_one = |key: u32| {
        let report = check_key(history, KeyId(key), by_key.of(KeyId(key)), &rules, options, &clock);
        done(finished.fetch_add(1, Ordering::Relaxed) + 1, count as usize);
        report
    };
    let keys: Vec<KeyReport> = if parallel {
        (0..count).into_par_iter().map(check_one).collect()
    } else {
        (0..count).map(check_one).collect()
    };

    let found = keys.iter().map(|key| key.verdict).max().unwrap_or(Verdict::Ok);
    let (verdict, unchecked) = if options.allow_unchecked {
        (found, Vec::new())
    } else {
        let tally = Tally::of_keys(history, &keys, options);
        (tally.conclude(found, options), tally.gaps())
    };
    Report { verdict, keys, operations: history.len(), unchecked }
}

fn check_key(
    history: &History,
    key: KeyId,
    ids: &[OperationId],
    rules: &Rules,
    options: &Options,
    clock: &search::Clock,
) -> KeyReport {
    let mut report = KeyReport {
        key,
        operations: ids.len(),
        model: options.model,
        verdict: Verdict::Ok,
        method: Method::Zones,
        premise: None,
        told: Vec::new(),
        identity: Identity::Value,
        states: 0,
        witness: None,
        violation: None,
        blocked: None,
    };
    let kind = options.model.resolved(history, ids);
    report.model = kind;
    // A sequential model finds a value of the wrong type itself. A workload checker would take it for an empty one.
    let is_understood = |id: &OperationId| {
        let operation = history.operation(*id);
        if kind.is_workload() { kind.understands(operation) } else { kind.supports(operation.kind) }
    };
    if options.stop.is_set() {
        report.mark_unknown("a signal");
    } else if let Some(id) = ids.iter().find(|id| !is_understood(id)) {
        report.verdict = Verdict::Unknown;
        report.blocked = Some(unsupported_operation(*id));
    } else if kind == ModelKind::TotalQueue {
        check_total_queue(history, ids, rules, &mut report);
    } else if kind == ModelKind::Register {
        check_register(history, ids, rules, options, clock, &mut report);
    } else if let Some(named) = workloads::check_workload(history, ids, rules, kind, options.strict) {
        report.method = Method::Direct;
        report.apply_findings(named);
    } else if !check_directly(history, ids, rules, options, clock, &mut report) {
        search_key(history, ids, rules, options, clock, &mut report);
    }
    if options.versions_grow
        && report.verdict != Verdict::Violation
        && let Some(broken) = workloads::versions::check_monotonic_versions(history, ids)
    {
        (report.witness, report.blocked) = (None, None);
        report.record_violation(broken);
    }
    report
}

/// Checks only the final accounting of a queue (the `total-queue` model), not the order of its elements.
fn check_total_queue(history: &History, ids: &[OperationId], rules: &Rules, report: &mut KeyReport) {
    report.method = Method::Direct;
    report.told.push("not checked: the order of the elements, and that each is dequeued only once".to_string());
    match total_queue::check(history, ids, rules, UnknownDequeue::DeliversNothing) {
        TotalQueueOutcome::Complete => {}
        TotalQueueOutcome::Violation(Conflict { anomaly, operations }, description) => {
            report.record_violation(Counterexample {
                anomaly,
                operations,
                elements: Vec::new(),
                explanation: description,
            });
        }
        TotalQueueOutcome::Unknown(budget) => report.mark_unknown(budget),
    }
}

/// Checks a key with a direct method. Returns `false` if the model has none or its precondition fails; a search must
/// then decide.
fn check_directly(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    options: &Options,
    clock: &search::Clock,
    report: &mut KeyReport,
) -> bool {
    report.method = Method::Direct;
    match direct::check(history, ids, rules, report.model, clock) {
        None => return false,
        Some(DirectOutcome::Inconclusive(premise)) => {
            report.premise = Some(premise);
            return false;
        }
        Some(DirectOutcome::Witness(order)) => report.witness = options.certificates.then_some(order),
        Some(DirectOutcome::Violation(broken)) => report.record_violation(broken),
        Some(DirectOutcome::Exhausted(budget)) => report.mark_unknown(budget),
    }
    true
}

fn unsupported_operation(call: OperationId) -> Blocked {
    Blocked { budget: "a call that the model does not know", proven_until: Time::MIN, window: vec![call] }
}

fn check_register(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    options: &Options,
    clock: &search::Clock,
    report: &mut KeyReport,
) {
    match ReadGroups::of_key(history, ids, rules) {
        Ok(groups) => {
            report.identity = groups.identity;
            match check_zones(history, ids, &groups, rules, options, report) {
                Ok(true) => return,
                Ok(false) => return search_key(history, ids, rules, options, clock, report),
                Err(_) if groups.is_guessed => {}
                Err(conflict) => {
                    let key = KeyVerifier::new(history, ids, rules, ModelKind::Register, groups.identity);
                    return report.record_conflict(history, shrink_conflict(history, conflict, rules, &key));
                }
            }
        }
        Err(AttributionError::NeverWritten(path)) => {
            return report.record_conflict(history, never_written_conflict(history, ids, path, rules));
        }
        Err(AttributionError::Ambiguous(_)) => {}
    }
    if let Some(reason) = clock.exhausted_limit(0, 0) {
        return report.mark_unknown(reason);
    }
    // Some value was written more than once, but perhaps never concurrently, so a sweep may still match reads to
    // writes. The sweep needs no more memory than a search.
    let fits = ids.len().saturating_mul(search::CALL_BYTES) <= clock.budget.bytes;
    let swept = if fits { write_inference::attribute(history, ids, rules) } else { Inference::Undecided };
    if let Inference::Attributed(groups) = &swept {
        report.identity = groups.identity;
        if let Ok(true) = check_zones(history, ids, groups, rules, options, report) {
            return;
        }
    }
    search_key(history, ids, rules, options, clock, report);
    let versions = || ids.iter().any(|id| history.operation(*id).version().is_some());
    if let (Verdict::Unknown, Inference::Illegal(id, stop)) = (report.verdict, swept)
        && !versions()
    {
        let others = stop.others.into_iter().filter(|other| *other != u64::MAX).map(|other| other as OperationId);
        let mut operations = vec![id];
        operations.extend(others.filter(|other| *other != id));
        report.blocked = None;
        report.record_conflict(history, Conflict { anomaly: stop.anomaly, operations });
    }
}

/// Checks a register key with the zones algorithm. Returns `false` if the zones are consistent but a failed operation
/// fits nowhere in the order; a search must then decide.
fn check_zones(
    history: &History,
    ids: &[OperationId],
    groups: &ReadGroups,
    rules: &Rules,
    options: &Options,
    report: &mut KeyReport,
) -> Result<bool, Conflict> {
    let needs_order = options.certificates || !groups.inequalities.is_empty();
    let mut order = register::check(history, ids, groups, needs_order)?;
    if !groups.inequalities.is_empty() {
        match inequality::insert(history, &order, &groups.inequalities, rules) {
            Some(fitted) => order = fitted,
            None => return Ok(false),
        }
    }
    report.witness = options.certificates.then_some(order);
    Ok(true)
}

/// Removes unnecessary operations from a conflict. Every write that a remaining operation observed is kept, so a subset
/// without a valid order is still a counterexample for the whole key.
fn shrink_conflict(history: &History, mut conflict: Conflict, rules: &Rules, key: &KeyVerifier<'_>) -> Conflict {
    // Longer conflicts are chains of compare-and-swaps that depend on each other.
    const SHRUNK_MAX: usize = 32;
    // Only overlaps are shrunk. Two swaps of the same write are both reported, even if one alone would be a violation.
    if conflict.anomaly != Anomaly::Overlap {
        return conflict;
    }
    let mut at = 0;
    while at < conflict.operations.len() && conflict.operations.len() <= SHRUNK_MAX {
        let mut without = conflict.operations.clone();
        without.remove(at);
        let mut sorted = without.clone();
        sorted.sort_unstable();
        let still_conflicts = match ReadGroups::of_key(history, &sorted, rules) {
            Ok(groups) if key.find_missing_operation(&sorted).is_none() => {
                register::check(history, &sorted, &groups, false).is_err()
            }
            _ => false,
        };
        if still_conflicts {
            conflict.operations = without;
        } else {
            at += 1;
        }
    }
    conflict
}

/// Builds the conflict for a value that was observed but never written. It is an aborted read if a definitely failed
/// write had that value.
fn never_written_conflict(
    history: &History,
    ids: &[OperationId],
    mut path: Vec<OperationId>,
    rules: &Rules,
) -> Conflict {
    let last = *path.last().expect("a path begins with an observer");
    let value = match role(history, last, rules) {
        Role::Observe(value) | Role::Swap(value, _) => value,
        Role::Nothing | Role::Write(_) | Role::Differ(_) => {
            unreachable!("only an operation that observes a value can lack a writer")
        }
    };
    let aborted = ids.iter().copied().find(|other| {
        let other = history.operation(*other);
        // A write that began after the result cannot be its source.
        other.invoke <= history.operation(last).end()
            && other.outcome == Outcome::Fail
            && matches!(other.kind, Kind::Write | Kind::Cas)
            && other.value == *value
    });
    path.dedup();
    path.reverse();
    let anomaly = if aborted.is_some() { Anomaly::AbortedRead } else { Anomaly::NeverWritten };
    // A failed write imposes no constraint, but it explains where the value came from.
    path.splice(1..1, aborted);
    Conflict { anomaly, operations: path }
}

fn search_key(
    history: &History,
    ids: &[OperationId],
    rules: &Rules,
    options: &Options,
    clock: &search::Clock,
    report: &mut KeyReport,
) {
    report.method = Method::Search;
    report.identity = Identity::Value;
    let found = match search::check_key(history, ids, rules, report.model, options.parallel, clock) {
        Ok(found) => found,
        Err(id) => {
            report.verdict = Verdict::Unknown;
            report.blocked = Some(unsupported_operation(id));
            return;
        }
    };
    report.states = found.states;
    match found.answer {
        search::Answer::Ok(witness) => report.witness = options.certificates.then_some(witness),
        search::Answer::Violation(operations) => {
            let operations =
                KeyVerifier::new(history, ids, rules, report.model, Identity::Value).close_conflict(operations);
            report.record_conflict(history, Conflict { anomaly: Anomaly::NoOrder, operations });
        }
        search::Answer::Unknown(blocked) => {
            report.verdict = Verdict::Unknown;
            report.blocked = Some(blocked);
        }
    }
}

impl KeyReport {
    fn record_violation(&mut self, broken: Counterexample) {
        let Counterexample { anomaly, operations, elements: about, explanation: description } = broken;
        self.verdict = Verdict::Violation;
        self.violation = Some(Violation { key: self.key, anomaly, operations, about, words: description });
    }

    fn apply_findings(&mut self, named: WorkloadResult) {
        self.told = named.notes;
        if let Some(broken) = named.violation {
            self.record_violation(broken);
        } else if let Some(reason) = named.unknown {
            self.mark_unknown(reason);
        }
    }

    /// Sets the verdict to unknown for `reason`, with no part of the history proven.
    fn mark_unknown(&mut self, reason: &'static str) {
        self.verdict = Verdict::Unknown;
        self.blocked = Some(Blocked { budget: reason, proven_until: Time::MIN, window: Vec::new() });
    }

    fn record_conflict(&mut self, history: &History, conflict: Conflict) {
        self.verdict = Verdict::Violation;
        self.violation = Some(Violation {
            key: self.key,
            anomaly: conflict.anomaly,
            words: explain::explain_conflict(history, &conflict),
            operations: conflict.operations,
            about: Vec::new(),
        });
    }
}

/// Verifies the certificate of one key, independently of the code that produced it. A witness is replayed; for a
/// violation, every order of the counterexample is tried.
///
/// Returns `Ok(false)` if the report has no certificate: the verdict is unknown, or witnesses were not requested.
pub fn verify(history: &History, report: &KeyReport, options: &Options) -> Result<bool, CertificateError> {
    let rules = options.rules();
    let by_key = history.by_key();
    verify_key(history, by_key.of(report.key), report, &rules)
}

/// Verifies every key of a report and returns the number of certificates that were verified.
///
/// A counterexample that is too large to verify exhaustively is neither counted nor rejected:
/// [`minimize`](crate::minimize) it first.
pub fn verify_all(history: &History, report: &Report, options: &Options) -> Result<usize, (KeyId, CertificateError)> {
    let (rules, by_key) = (options.rules(), history.by_key());
    let holds = |key: &KeyReport| match verify_key(history, by_key.of(key.key), key, &rules) {
        Ok(held) => Ok(usize::from(held)),
        Err(CertificateError::TooLarge(_)) => Ok(0),
        Err(refusal) => Err((key.key, refusal)),
    };
    report.keys.par_iter().map(holds).sum()
}

pub(crate) fn verify_key(
    history: &History,
    ids: &[OperationId],
    report: &KeyReport,
    rules: &Rules,
) -> Result<bool, CertificateError> {
    let key = KeyVerifier::new(history, ids, rules, report.model, report.identity);
    match (&report.witness, &report.violation) {
        (Some(witness), None) if report.verdict == Verdict::Ok => key.verify_order(witness).map(|()| true),
        (None, Some(violation)) if report.verdict == Verdict::Violation => {
            key.restricted_to(&violation.about).verify_conflict(violation.anomaly, &violation.operations).map(|()| true)
        }
        _ => Ok(false),
    }
}
