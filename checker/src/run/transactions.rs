//! Runs the checks of a transactional history that the requested level needs.

use std::borrow::Cow;
use std::time::Instant;

use super::coverage::Coverage;
use super::criterion::RequestedLevel;
use super::remarks::timeout_note;
use super::{CheckedHistory, FileVerdict, RunError, RunOptions, initial_value, minimize_and_verify, not_defined};
use crate::check::check_history;
use crate::format::read::Recorded;
use crate::history::{History, KeyId};
use crate::model::ModelKind;
use crate::options::{Budget, Options};
use crate::report::Verdict;
use crate::txn::{
    self, Assessment, Level, Order, RegisterCheck, RegisterOrder, SerialSearch, TxnOptions, TxnQuery, TxnReport,
    TxnReportView,
};

/// The checks of one history. They share the time budget.
struct Checks<'a> {
    history: &'a History,
    options: &'a RunOptions,
    effective: &'a Options,
    started: Instant,
    verified: usize,
}

/// Checks a transactional history as a whole, because transactions span keys.
pub(super) fn check(
    recorded: &Recorded,
    name: &str,
    options: &RunOptions,
    effective: &Options,
    started: Instant,
) -> Result<FileVerdict, RunError> {
    let undefined = |asked: &str| Err(not_defined(asked, "transactions", Level::all().map(|level| level.name())));
    let query = match options.asked {
        RequestedLevel::Linearizable => TxnQuery::Level(Level::STRICT_SERIALIZABLE),
        RequestedLevel::Isolation(level) => TxnQuery::Level(level),
        RequestedLevel::Strongest => TxnQuery::Strongest,
        RequestedLevel::Weaker(level) => return undefined(level.name()),
    };
    if options.dump.is_some() {
        return undefined("a replica dump");
    }

    let (history, level) = (&recorded.history, query.level());
    let mut checks = Checks { history, options, effective, started, verified: 0 };
    let assessment = checks.assess(level)?;
    let checked = CheckedHistory::from_transactions(&assessment, level);

    let evidence: Vec<_> = checked.findings.iter().flat_map(|finding| &finding.operations).copied().collect();
    let mut notes = recorded.notes.clone();
    notes.extend(timeout_note(history, &evidence));
    notes.extend(initial_value::suggest_init(history, &evidence, &effective.init, |init| {
        let effective = &options.for_recheck(effective, init, started);
        let options = &RunOptions { verify: false, minimize: false, ..options.clone() };
        let again = Checks { history, options, effective, started, verified: 0 }.assess(level);
        again.is_ok_and(|again| again.verdict(level) == Verdict::Ok)
    }));

    let (format, verified, took) = (recorded.format, checks.verified, started.elapsed());
    let coverage = Coverage::of_transactions(recorded, options, effective);
    let (mut coverage_text, mut coverage_json) = (String::new(), String::new());
    coverage.write_text(&mut coverage_text);
    coverage.write_json(&mut coverage_json);
    let shown = TxnReportView {
        name,
        format,
        notes: &notes,
        history,
        assessment: &assessment,
        coverage_text: &coverage_text,
        coverage_json: &coverage_json,
        gaps: &coverage.gap_remarks(assessment.verdict(level)),
        query,
        allows_pass: coverage.tally.allows_pass(&options.options),
        verified,
        took,
    };
    Ok(FileVerdict {
        verdict: shown.verdict(),
        operations: history.len(),
        text: shown.text(),
        json: shown.json(),
        verified,
        took,
        judged: options.keep.then_some(checked),
    })
}

impl Checks<'_> {
    /// Runs the checks that apply to `level`. If it is violated, also runs those that find the strongest level.
    fn assess(&mut self, level: Level) -> Result<Assessment, RunError> {
        let report = self.check_graph(self.options.registers)?;
        let mut assessment = Assessment { report, per_register: Vec::new(), search: SerialSearch::Passed };
        if assessment.report.registers == 0 {
            return Ok(assessment);
        }

        for (order, registers) in
            [(Order::Process, RegisterOrder::Sequential), (Order::Realtime, RegisterOrder::Linearizable)]
        {
            if registers == self.options.registers {
                continue;
            }
            let mut check = RegisterCheck { order, report: None };
            if check.applies_to(level) || assessment.verdict(level) == Verdict::Violation {
                check.report = Some(self.check_graph(registers)?);
            }
            assessment.per_register.push(check);
        }

        assessment.search = match assessment.verdict(level) {
            Verdict::Ok if level == Level::STRICT_SERIALIZABLE => self.search(&assessment.report)?,
            Verdict::Ok | Verdict::Unknown | Verdict::Violation => SerialSearch::Unfinished("it was not started"),
        };
        Ok(assessment)
    }

    fn budget(&self) -> Budget {
        let time = self.options.options.budget.time.map(|time| time.saturating_sub(self.started.elapsed()));
        Budget { time, ..self.effective.budget }
    }

    fn check_graph(&mut self, registers: RegisterOrder) -> Result<TxnReport, RunError> {
        let (init, stop) = (self.effective.init.clone(), self.effective.stop.clone());
        let options = TxnOptions { order: Order::Realtime, init, registers, budget: self.budget(), stop };
        let report = txn::check_transactions(self.history, &options)?;
        if self.options.verify {
            self.verified += txn::verify(self.history, &report, &options)?;
        }
        Ok(report)
    }

    fn search(&mut self, graph: &TxnReport) -> Result<SerialSearch, RunError> {
        if graph.lists > 0 {
            return Ok(SerialSearch::Unfinished("it does not support lists beside registers"));
        }
        // A state has a number for each register, and about every transaction leads to a new state.
        let state_bytes = graph.registers * size_of::<u32>();
        if state_bytes.saturating_mul(graph.outcomes[0]) > self.effective.budget.bytes {
            return Ok(SerialSearch::Unfinished("it was skipped, because it would exceed the memory budget"));
        }

        let options = Options { model: ModelKind::MultiRegister, budget: self.budget(), ..self.effective.clone() };
        let history = &*on_one_key(self.history);
        let mut report = check_history(history, &options);
        let options = Options { budget: self.budget(), ..options };
        self.verified += minimize_and_verify(history, &mut report, &options, self.options)?;
        let key = report.keys.swap_remove(0);
        Ok(match (key.violation, key.blocked) {
            (Some(violation), _) => SerialSearch::Refuted(violation),
            (None, Some(blocked)) => SerialSearch::Unfinished(blocked.reason_text()),
            (None, None) => SerialSearch::Passed,
        })
    }
}

/// Returns the history with all transactions on its first key. The search would check each key apart.
fn on_one_key(history: &History) -> Cow<'_, History> {
    let mut history = Cow::Borrowed(history);
    if history.keys().len() > 1 {
        history.to_mut().operations_mut().iter_mut().for_each(|transaction| transaction.key = KeyId(0));
    }
    history
}
