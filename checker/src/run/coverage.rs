//! What a verdict covers: the counts of each check, the operations that it left out, and the fields that it ignored.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::RunOptions;
use super::criterion::RequestedLevel;
use super::unused_fields::{UnusedFields, UsedFields};
use crate::Value;
use crate::format::print::pluralize;
use crate::format::read::Recorded;
use crate::format::write::push_quoted;
use crate::history::{FailedCas, History, KeySelection, Kind, Level, Names, Operation, Outcome, is_weak_read};
use crate::levels::{self, staleness};
use crate::model::ModelKind;
use crate::model::rules::Identity;
use crate::options::Options;
use crate::report::{Anomaly, KeyReport, Report, Verdict, Violation};
use crate::tally::{Check, Tally, Usage, WeakReads};

/// What the check of one history examined, and what it did not.
#[derive(Debug, Default)]
pub(crate) struct Coverage {
    pub(super) tally: Tally,
    /// Each selected prefix, and whether an operation on one of its keys was checked.
    prefixes: Vec<(String, bool)>,
    unused_fields: UnusedFields,
    /// The names of the fields that no format defines.
    pub(super) unknown_fields: Vec<String>,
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
}

impl Coverage {
    /// Creates the coverage of a check with these options, before any operation is recorded. Only the check of whole
    /// keys for linearizability `compares_versions`.
    fn new(options: &Options, selection: KeySelection<'_>, compares_versions: bool) -> Self {
        let versions_grow = options.versions_grow && compares_versions;
        let mut tally = Tally::new(&Options { versions_grow, ..options.clone() });
        if options.versions_grow && !compares_versions {
            let gap = "--versions-grow checked nothing: it is part of the check for linearizability";
            tally.add_gap(gap.to_string());
        }

        let prefixes = selection.0.iter().map(|prefix| (prefix.clone(), false)).collect();
        Coverage { tally, prefixes, ..Coverage::default() }
    }

    /// Creates the coverage of a stream, whose operations are then passed to [`Coverage::record_streamed`].
    pub(super) fn of_stream(options: &Options, selection: KeySelection<'_>) -> Self {
        Coverage::new(options, selection, false)
    }

    /// Counts the operations of a history that is checked key by key.
    pub(super) fn of_keys(
        recorded: &Recorded,
        keys: &[KeyReport],
        run: &RunOptions,
        options: &Options,
        selection: KeySelection<'_>,
    ) -> Self {
        let history = &recorded.history;
        let (is_weaker, has_levels, has_eventual) = match run.asked {
            RequestedLevel::Linearizable | RequestedLevel::Isolation(_) => (false, false, false),
            RequestedLevel::Weaker(level) => (true, true, level == levels::Level::NoThinAir),
            RequestedLevel::Strongest => (false, true, true),
        };
        let weak_reads = if is_weaker { WeakReads::Checked } else { WeakReads::LeftOut };

        let mut coverage = Coverage::new(options, selection, !is_weaker).with_input(recorded, run);
        for operation in history.operations() {
            let key = &keys[operation.key.0 as usize];
            // The weaker levels and the dump match results to writes on their own.
            let may_identify_write = (has_levels || run.dump.is_some()) && key.model == ModelKind::Register;
            let version =
                options.versions_grow && !is_weaker || key.identity == Identity::Version || may_identify_write;
            coverage.unused_fields.record(operation, key.model, UsedFields { version, is_final: has_eventual });
            coverage.record(operation, history.keys(), key.model, options.failed_cas, weak_reads);
        }

        if is_weaker && has_eventual && run.dump.is_none() {
            levels::count_final_values(history, keys, &mut coverage.tally);
        }
        if run.requires_linearizability() && keys.iter().any(|key| key.model == ModelKind::Kafka) {
            coverage.tally.add_gap("that check cannot show linearizability".to_string());
        }
        coverage.finish();
        coverage
    }

    /// Counts the operations of a history that is checked for transaction isolation.
    pub(super) fn of_transactions(recorded: &Recorded, run: &RunOptions, options: &Options) -> Self {
        let mut coverage = Coverage::new(options, KeySelection::default(), false).with_input(recorded, run);
        let (model, used) = (ModelKind::MultiRegister, UsedFields { version: false, is_final: false });
        for transaction in recorded.history.operations() {
            coverage.unused_fields.record(transaction, model, used);
            coverage.tally.record_operation(transaction, model, options.failed_cas, WeakReads::Checked);
        }
        coverage
    }

    /// Adds what the file and the options of the run contribute.
    fn with_input(mut self, recorded: &Recorded, run: &RunOptions) -> Self {
        // Every field is named, so that a new option must say whether it asks for a check of the history.
        let RunOptions {
            dump,
            // `Tally::new` has seen these.
            options: _,
            // A level counts what the model counts, and `of_keys` adds what it needs beyond that.
            asked: _,
            reading: _,
            init: _,
            failed_cas: _,
            conflicts: _,
            registers: _,
            verify: _,
            minimize: _,
            stream: _,
            export_edn: _,
            keep: _,
        } = run;

        self.unknown_fields.clone_from(&recorded.unknown_fields);
        if recorded.is_truncated {
            self.tally.add_gap("the recording was interrupted, so its last events may be missing".to_string());
        }
        if dump.is_some() {
            self.tally.require(Check::Dump);
        }
        self
    }

    /// Counts an operation of a stream, whose keys are all checked as registers.
    pub(super) fn record_streamed(&mut self, operation: &Operation, keys: &Names, failed_cas: FailedCas) {
        let model = ModelKind::Register;
        self.unused_fields.record(operation, model, UsedFields { version: true, is_final: false });
        self.record(operation, keys, model, failed_cas, WeakReads::LeftOut);
    }

    /// Counts an operation on a key that is checked as `model`.
    #[inline]
    fn record(
        &mut self,
        operation: &Operation,
        keys: &Names,
        model: ModelKind,
        failed_cas: FailedCas,
        weak_reads: WeakReads,
    ) {
        match self.tally.record_operation(operation, model, failed_cas, weak_reads) {
            Usage::Checked => {
                for (prefix, is_checked) in self.prefixes.iter_mut().filter(|(_, is_checked)| !is_checked) {
                    *is_checked = keys.name(operation.key.0).starts_with(prefix.as_str());
                }
            }
            Usage::Empty if operation.kind == Kind::Read => self.add_left_out_read(operation, model),
            Usage::Empty | Usage::Skipped(_) => {}
        }
    }

    /// Adds the gaps that are known once every operation is recorded.
    pub(super) fn finish(&mut self) {
        for (prefix, _) in self.prefixes.iter().filter(|(_, is_checked)| !is_checked) {
            self.tally.add_gap(crate::escape(&format!("nothing was checked on the keys that begin with \"{prefix}\"")));
        }
    }

    fn add_left_out_read(&mut self, read: &Operation, model: ModelKind) {
        if read.outcome != Outcome::Ok || read.value == Value::Any {
            self.reads_without_result += 1;
        } else if is_weak_read(read) && !model.is_workload() {
            self.weak_reads += 1;
            self.weak_levels.insert(read.level);
        } else {
            self.ignored_reads += 1;
        }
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

    /// Returns the gaps for the summary line. A violation stands without them.
    pub(super) fn gap_remarks(&self, found: Verdict) -> Vec<String> {
        if found == Verdict::Violation { Vec::new() } else { self.tally.gaps() }
    }

    /// Appends the lines on what was checked, which fields were not, and which other reads were left out.
    pub(super) fn write_text(&self, text: &mut String) {
        let checked = self.tally.text().map(|counts| format!("checked: {counts}"));
        for line in self.unused_fields.note().into_iter().chain(checked) {
            let _ = writeln!(text, "  {line}");
        }
        let kinds = [(self.reads_without_result, "without a result"), (self.ignored_reads, "that the model ignores")];
        for (count, reason) in kinds.into_iter().filter(|(count, _)| *count > 0) {
            let _ = writeln!(text, "  left out: {} {reason}", pluralize(count, "read"));
        }
    }

    /// Appends the fields `checked`, `unchecked`, `ignored_fields` and `left_out`.
    pub(super) fn write_json(&self, json: &mut String) {
        let _ = write!(json, ",\"checked\":{}", self.tally.json());
        let ignored = self.unknown_fields.iter().cloned().chain(self.unused_fields.names().map(str::to_string));
        for (name, texts) in [("unchecked", self.tally.gaps()), ("ignored_fields", ignored.collect())] {
            let _ = write!(json, ",\"{name}\":[");
            for (at, text) in texts.iter().enumerate() {
                json.push_str(if at > 0 { "," } else { "" });
                push_quoted(text, json);
            }
            json.push(']');
        }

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
