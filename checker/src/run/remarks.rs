//! Caveats printed next to the verdict on the summary line.

use super::RunOptions;
use crate::check::check_history;
use crate::format::read::{NilReads, Recorded, Room};
use crate::history::{History, Kind, Operation, Outcome};
use crate::model::rules::FailedCas;
use crate::options::{Budget, Options};
use crate::report::Verdict;
use crate::run::criterion::Asked;
use crate::{Value, levels};
use std::time::{Duration, Instant};

/// Returns the caveats for the summary line: whether any result could have revealed a violation, and how the
/// interpretation of nil reads affects the verdict.
pub(super) fn remarks(
    recorded: &Recorded,
    options: &RunOptions,
    judged: &Options,
    verdict: Verdict,
    started: Instant,
) -> Vec<String> {
    let mut remarks = Vec::new();
    let history = &recorded.history;
    if verdict == Verdict::Ok && !history.operations().iter().any(|operation| observes(operation, judged.failed_cas)) {
        remarks.push("no answer was observed".to_string());
    }
    let count = recorded.nil_reads();
    let Some(nil) = recorded.nil.filter(|_| count > 0) else { return remarks };
    let plural = if count == 1 { "" } else { "s" };
    let mut remark = format!("{count} nil read{plural} treated as {}", nil.words());
    let (flag, as_what) = (if nil == NilReads::Any { "absent" } else { "any" }, nil.other().words());
    // Checking the other interpretation needs a second copy of the history.
    let bytes = judged.budget.bytes.saturating_sub(Room::bytes_of(history));
    let time = judged.budget.time.map(|time| time.saturating_sub(started.elapsed()));
    if bytes == 0 || time == Some(Duration::ZERO) {
        remark.push_str(&format!(" (not checked with nil as {as_what}; use --nil {flag})"));
    } else {
        let budget = Budget { bytes, time, ..judged.budget };
        let options_of_it = Options { budget, certificates: false, ..judged.clone() };
        let otherwise = of_calls(&recorded.with_nil_as(nil.other()), &options_of_it, options.asked);
        if otherwise != verdict {
            remark.push_str(&format!(" (with nil as {as_what} the verdict is {}; use --nil {flag})", otherwise.name()));
        }
    }
    remarks.push(remark);
    remarks
}

/// Returns only the verdict on the client operations, without evidence.
fn of_calls(history: &History, judged: &Options, asked: Asked) -> Verdict {
    let report = check_history(history, judged);
    match asked {
        Asked::Linearizable | Asked::Strongest | Asked::Isolation(_) => report.verdict,
        Asked::Weaker(level) => levels::check_level(history, &report, judged, level).verdict(level),
    }
}

/// Returns whether the operation's result could reveal a violation.
fn observes(operation: &Operation, failed_cas: FailedCas) -> bool {
    match (operation.kind, operation.outcome) {
        (Kind::Read, Outcome::Ok) => operation.value != Value::Any,
        (Kind::Cas, Outcome::Fail) => failed_cas == FailedCas::Mismatch && operation.tells_mismatch(),
        (Kind::Txn, Outcome::Ok) => {
            let reads = |micro: &Value| micro.items().is_some_and(|parts| parts.first() == Some(&Value::text("r")));
            operation.value.items().is_some_and(|all| all.iter().any(reads))
        }
        (Kind::Cas | Kind::Dequeue | Kind::Acquire | Kind::Release | Kind::Drain, Outcome::Ok) => true,
        (Kind::Send | Kind::Poll | Kind::Generate, Outcome::Ok) => true,
        (Kind::Write | Kind::Append | Kind::Add | Kind::Remove | Kind::Enqueue, Outcome::Ok) => false,
        (_, Outcome::Fail | Outcome::Unknown) => false,
    }
}
