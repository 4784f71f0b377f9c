//! Caveats printed next to the verdict on the summary line.

use super::RunOptions;
use super::initial_value::suggest_init;
use crate::check::check_history;
use crate::format::read::{NilReads, ReadLimits, Recorded, outcome_of_error};
use crate::history::{History, Kind, Operation, OperationId, Outcome, is_weak_read};
use crate::levels;
use crate::model::ModelKind;
use crate::options::{Budget, Options};
use crate::report::{Report, Verdict};
use crate::run::criterion::RequestedLevel;
use crate::tally::is_observation;
use std::time::{Duration, Instant};

/// Returns the caveats for the summary line: whether any result could have revealed a violation, and how the
/// initial value and the interpretation of nil reads affect the verdict.
///
/// `verdict` is that of the algorithms. The `reported` one also accounts for gaps and the dump.
pub(super) fn remarks(
    recorded: &Recorded,
    options: &RunOptions,
    effective: &Options,
    report: &Report,
    verdict: Verdict,
    reported: Verdict,
    started: Instant,
) -> Vec<String> {
    let mut remarks = Vec::new();
    let history = &recorded.history;
    let is_checked = |operation: &&Operation| {
        let model = report.keys[operation.key.0 as usize].model;
        !is_weak_read(operation) || model.is_workload() || options.asked != RequestedLevel::Linearizable
    };
    let mut checked = history.operations().iter().filter(is_checked);
    if reported == Verdict::Ok && !checked.any(|operation| is_observation(operation, effective.failed_cas)) {
        remarks.push("no answer was observed".to_string());
    }
    if verdict == Verdict::Violation {
        let evidence = report.first_violation(history).map_or(&[][..], |violation| &violation.operations);
        remarks.extend(suggest_init(history, evidence, &effective.init, |init| {
            operations_verdict(history, &options.for_recheck(effective, init, started), options.asked) == Verdict::Ok
        }));
        if options.asked == RequestedLevel::Linearizable && !options.requires_linearizability() {
            let recheck = options.for_recheck(effective, effective.init.clone(), started);
            remarks.extend(suggest_convergence(history, report, &recheck));
        }
    }
    let count = recorded.nil_reads();
    let Some(nil) = recorded.nil.filter(|_| count > 0) else { return remarks };
    let plural = if count == 1 { "" } else { "s" };
    let mut remark = format!("{count} nil read{plural} treated as {}", nil.describe());
    let (flag, alternative) = (if nil == NilReads::Any { "absent" } else { "any" }, nil.other().describe());
    // Checking the other interpretation needs a second copy of the history.
    let bytes = effective.budget.bytes.saturating_sub(ReadLimits::history_bytes(history));
    let time = effective.budget.time.map(|time| time.saturating_sub(started.elapsed()));
    if bytes == 0 || time == Some(Duration::ZERO) {
        remark.push_str(&format!(" (not checked with nil as {alternative}; use --nil {flag})"));
    } else {
        let budget = Budget { bytes, time, ..effective.budget };
        let alternative_options = Options { budget, certificates: false, ..effective.clone() };
        let alternative_verdict =
            operations_verdict(&recorded.with_nil_as(nil.other()), &alternative_options, options.asked);
        if alternative_verdict != verdict {
            remark.push_str(&format!(
                " (with nil as {alternative} the verdict is {}; use --nil {flag})",
                alternative_verdict.name()
            ));
        }
    }
    remarks.push(remark);
    remarks
}

/// Returns the flags with which sets and counters pass. Their workloads usually promise only convergence.
fn suggest_convergence(history: &History, report: &Report, options: &Options) -> Option<String> {
    if !report.keys.iter().all(|key| matches!(key.model, ModelKind::Set | ModelKind::Counter)) {
        return None;
    }
    let mut flags = Vec::new();
    if report.keys.iter().all(|key| key.model == ModelKind::Set)
        && check_history(history, &Options { model: ModelKind::SetFull, ..options.clone() }).verdict == Verdict::Ok
    {
        flags.extend(["--model set-full", "--model broadcast"]);
    }
    let eventual = levels::Level::NoThinAir;
    if levels::check_level(history, report, options, eventual).verdict(eventual) == Verdict::Ok {
        flags.push("--level eventual");
    }
    (!flags.is_empty()).then(|| format!("with {} the verdict is ok", flags.join(" or ")))
}

/// Returns a note if an update on the key of a counterexample is recorded as failed although it timed out.
pub(super) fn timeout_note(history: &History, evidence: &[OperationId]) -> Option<String> {
    let key = history.operation(*evidence.first()?).key;
    let is_suspect = |update: &&Operation| {
        update.key == key
            && update.outcome == Outcome::Fail
            && update.kind != Kind::Read
            && update.error().and_then(outcome_of_error) == Some(Outcome::Unknown)
    };
    let in_evidence = evidence.iter().map(|id| history.operation(*id));
    let update = in_evidence.chain(history.operations()).find(is_suspect)?;
    Some(format!(
        "the {} on line {} is recorded as failed, with a timeout; a timeout must be recorded as info, because the \
         operation may still take effect",
        update.kind.name(),
        update.line
    ))
}

/// Returns only the verdict on the client operations, without evidence.
fn operations_verdict(history: &History, effective: &Options, asked: RequestedLevel) -> Verdict {
    let report = check_history(history, effective);
    match asked {
        RequestedLevel::Linearizable | RequestedLevel::Strongest | RequestedLevel::Isolation(_) => report.verdict,
        RequestedLevel::Weaker(level) => levels::check_level(history, &report, effective, level).verdict(level),
    }
}
