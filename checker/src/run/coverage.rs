//! The operations that a verdict does not cover.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::remarks::is_observation;
use crate::Value;
use crate::format::print::pluralize;
use crate::format::read::stream::SkippedReads;
use crate::history::{History, Kind, Level, Operation, Outcome, is_weak_read};
use crate::levels::{self, staleness};
use crate::model::ModelKind;
use crate::options::Options;
use crate::report::{Anomaly, Report, Verdict, Violation};

/// Counts of the operations that a check left out.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    /// Reads at an eventual level, which the linearizability check skips.
    weak_reads: usize,
    weak_levels: BTreeSet<Level>,
    /// The number of weak reads that are known to be stale, if that was measured.
    stale_reads: Option<usize>,
    /// The verdict if the weak reads were included, if it was determined.
    verdict_with_weak_reads: Option<Verdict>,
    /// Reads that failed, timed out or reported no value.
    reads_without_result: usize,
    /// Reads that the workload checker of their key does not examine.
    ignored_reads: usize,
    /// Whether no operation could have changed the verdict.
    pub(super) is_empty: bool,
}

impl Coverage {
    /// Counts the operations of a history. `skips_weak_reads` is false for the weaker levels.
    pub(super) fn of(history: &History, report: &Report, options: &Options, skips_weak_reads: bool) -> Self {
        let mut coverage = Coverage::default();
        let mut checked = 0;
        for operation in history.operations() {
            let model = report.keys[operation.key.0 as usize].model;
            if operation.kind != Kind::Read {
                checked +=
                    usize::from(operation.outcome == Outcome::Ok || is_observation(operation, options.failed_cas));
            } else if operation.outcome != Outcome::Ok || operation.value == Value::Any {
                coverage.reads_without_result += 1;
            } else if matches!(model, ModelKind::UniqueIds | ModelKind::Kafka) {
                coverage.ignored_reads += 1;
            } else if skips_weak_reads && is_weak_read(operation) && !model.is_workload() {
                coverage.add_weak_read(operation);
            } else {
                checked += 1;
            }
        }
        // Knossos passes a register on which nothing succeeded, and its published verdicts must hold.
        let passes_in_knossos =
            coverage.weak_reads == 0 && report.keys.iter().all(|key| key.model == ModelKind::Register);
        coverage.is_empty = checked == 0 && !passes_in_knossos;
        coverage
    }

    /// Takes over the counts of a stream.
    pub(super) fn of_stream(skipped: &SkippedReads) -> Self {
        let SkippedReads { weak, weak_levels, without_result } = skipped;
        Self {
            weak_reads: *weak,
            weak_levels: weak_levels.clone(),
            reads_without_result: *without_result,
            ..Self::default()
        }
    }

    fn add_weak_read(&mut self, read: &Operation) {
        self.weak_reads += 1;
        self.weak_levels.insert(read.level);
    }

    pub(super) fn has_weak_reads(&self) -> bool {
        self.weak_reads > 0
    }

    /// Examines the weak reads of an otherwise linearizable history. They may be stale, but a value that no operation
    /// produced violates every level, and is added to `report`.
    pub(super) fn check_weak_reads(&mut self, history: &History, report: &mut Report, options: &Options) {
        if self.weak_reads == 0 || report.verdict != Verdict::Ok {
            return;
        }
        let (verdict, thin_air) = levels::check_weak_reads(history, report, options);
        self.verdict_with_weak_reads = Some(verdict);
        let stale = || staleness::measure(history, options).versions.len();
        self.stale_reads = Some(if verdict == Verdict::Ok { 0 } else { stale() });
        let Some(found) = thin_air else { return };
        let key = history.operation(found.operations[0]).key;
        let (anomaly, operations, words) = (Anomaly::NeverWritten, found.operations, found.description);
        let of_key = &mut report.keys[key.0 as usize];
        of_key.violation = Some(Violation { key, anomaly, operations, about: Vec::new(), words });
        (of_key.verdict, of_key.witness) = (Verdict::Violation, None);
        report.verdict = Verdict::Violation;
    }

    /// Returns the remark on weak reads for the summary line.
    pub(super) fn remark(&self) -> Option<String> {
        let levels: Vec<&str> = self.weak_levels.iter().map(|level| level.name()).collect();
        let (verb, pronoun) = if self.weak_reads == 1 { ("was", "it") } else { ("were", "them") };
        let detail = match (self.stale_reads, self.verdict_with_weak_reads) {
            (Some(1), _) if self.weak_reads == 1 => " (it is stale)".to_string(),
            (Some(stale @ 1..), _) => format!(" ({stale} stale)"),
            (_, Some(verdict)) => format!(" (with {pronoun} the verdict is {})", verdict.name()),
            (_, None) => String::new(),
        };
        let reads = pluralize(self.weak_reads, "read");
        self.has_weak_reads().then(|| format!("{reads} at {} {verb} left out{detail}", levels.join(" or ")))
    }

    /// Appends a line for each other kind of operation that was left out.
    pub(super) fn write_text(&self, text: &mut String) {
        let kinds = [(self.reads_without_result, "without a result"), (self.ignored_reads, "that the model ignores")];
        for (count, reason) in kinds.into_iter().filter(|(count, _)| *count > 0) {
            let _ = writeln!(text, "  left out: {} {reason}", pluralize(count, "read"));
        }
    }

    /// Appends the field `left_out`.
    pub(super) fn write_json(&self, json: &mut String) {
        let levels: Vec<String> = self.weak_levels.iter().map(|level| format!("\"{}\"", level.name())).collect();
        let _ = write!(
            json,
            ",\"left_out\":{{\"weak_reads\":{},\"levels\":[{}],\"stale\":{},\"reads_without_result\":{},\"ignored_reads\":{}}}",
            self.weak_reads,
            levels.join(","),
            self.stale_reads.map_or("null".to_string(), |stale| stale.to_string()),
            self.reads_without_result,
            self.ignored_reads,
        );
    }
}
