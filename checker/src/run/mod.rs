//! Top-level driver: reads history files, checks them, and returns verdicts, reports and an exit code.
//!
//! A command-line tool needs only this module: it lists the sources, sets [`RunOptions`], prints the result and exits
//! with [`RunReport::exit_code`]. Files are checked in parallel, and each history is dropped once its report is
//! rendered.

mod checked;
mod coverage;
pub(crate) mod criterion;
mod early_swap;
mod initial_value;
mod outcome;
mod remarks;
pub(crate) mod render;
mod selection;
mod source;
pub(crate) mod stream;
mod transactions;
mod unused_fields;
mod unused_options;

pub use checked::{CheckedHistory, Finding};
use coverage::Coverage;
pub use outcome::{FileReport, FileVerdict, RunError, RunReport};
use remarks::{remarks, timeout_note};
use source::ProgressReader;
pub use source::Source;
use stream::{CheckedStream, check_stream_with};

use std::fs::File;
use std::io::{BufWriter, Read};
use std::path::{Path, PathBuf};
use std::time::Instant;

use rayon::prelude::*;

use crate::Value;
use crate::check::{check_history, check_history_with, verify_all};
use crate::format::read::{
    self, IgnoredFields, Layers, ReadError, ReadLimits, ReadOptions, Recorded, drop_in_background,
};
use crate::format::write;
use crate::history::{History, KeySelection, Kind, Meaning};
use crate::levels;
use crate::levels::Ladder;
use crate::levels::eventual::{Conflicts, Dump, check_end};
use crate::linearizable::minimize::minimize_all;
use crate::linearizable::search::Clock;
use crate::model::ModelKind;
use crate::model::rules::FailedCas;
use crate::options::{Budget, Options};
use crate::report::{Report, Verdict};
use crate::run::criterion::RequestedLevel;
use crate::tally::{Check, Tally};
use crate::txn::RegisterOrder;

/// Options for [`run`].
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    /// Checker options. Their `init` and `failed_cas` are ignored: the fields below apply, or else the format's
    /// defaults.
    pub options: Options,
    /// Parser options.
    pub reading: ReadOptions,
    /// The initial value of every key. Overrides the format's default.
    pub init: Option<Value>,
    /// The meaning of a failed compare-and-set. Overrides the format's default.
    pub failed_cas: Option<FailedCas>,
    /// The consistency level to check.
    pub asked: RequestedLevel,
    /// Whether to verify every certificate with the independent verifier.
    pub verify: bool,
    /// Whether to minimize counterexamples found by search.
    pub minimize: bool,
    /// Whether to check events as they arrive, keeping only open operations in memory. Native format only.
    pub stream: bool,
    /// A file with the final contents of every replica, to check as well.
    pub dump: Option<PathBuf>,
    /// How the replicas resolve concurrent writes. Used to check `dump`.
    pub conflicts: Conflicts,
    /// The assumed version order of registers in transactions.
    pub registers: RegisterOrder,
    /// A file to export the parsed history to, as Jepsen EDN.
    pub export_edn: Option<PathBuf>,
    /// Whether to return the history and its findings, for visualization. Has no effect with `stream`.
    pub keep: bool,
}

impl RunOptions {
    /// Returns whether the history is checked for transaction isolation, and not key by key.
    fn checks_isolation(&self, history: &History) -> bool {
        let as_multi_register =
            self.options.model == ModelKind::MultiRegister && !matches!(self.asked, RequestedLevel::Isolation(_));
        history.contains_kind(Kind::Txn) && !as_multi_register
    }

    /// Returns whether linearizability was requested explicitly, and not merely as the default.
    fn requires_linearizability(&self) -> bool {
        self.options.strict && self.asked == RequestedLevel::Linearizable
    }

    /// Returns the options for checking again with another initial value, in the time that is left.
    fn for_recheck(&self, effective: &Options, init: Value, started: Instant) -> Options {
        let time = self.options.budget.time.map(|time| time.saturating_sub(started.elapsed()));
        Options { init, budget: Budget { time, ..effective.budget }, certificates: false, ..effective.clone() }
    }
}

/// A progress event. The first field is the source's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress<'a> {
    /// Bytes read so far, and the total size if known.
    Reading(&'a str, u64, Option<u64>),
    /// The source has been read and is being checked; carries its operation count.
    Judging(&'a str, usize),
    /// Keys checked so far, and the total number of keys.
    Keys(&'a str, usize, usize),
    /// The source has been checked.
    Done(&'a str, Verdict),
}

/// Checks every source, in parallel if the options allow it.
pub fn run(sources: &[Source], options: &RunOptions, progress: &(dyn Fn(Progress<'_>) + Sync)) -> RunReport {
    run_with_prefixes(sources, options, &[], progress)
}

/// Like [`run`], but checks only the keys that begin with one of `prefixes`, or every key if there is none.
///
/// The selection also applies to the dump and the export. A source gets [`RunError::Nothing`] if a prefix selects none
/// of its keys, and [`RunError::NotDefined`] if it has transactions.
pub fn run_with_prefixes(
    sources: &[Source],
    options: &RunOptions,
    prefixes: &[String],
    progress: &(dyn Fn(Progress<'_>) + Sync),
) -> RunReport {
    let parallel = options.options.parallel && sources.len() > 1;
    let mut options = options.clone();
    if parallel {
        // Files checked in parallel share the memory budget.
        options.options.budget.bytes /= rayon::current_num_threads().clamp(1, sources.len());
    }
    let check_one = |source: &Source| {
        let name = source.name();
        let outcome = check_source(source, &name, &options, KeySelection(prefixes), progress);
        if let Ok(found) = &outcome {
            progress(Progress::Done(&name, found.verdict));
        }
        FileReport { name, outcome }
    };
    let files =
        if parallel { sources.par_iter().map(check_one).collect() } else { sources.iter().map(check_one).collect() };
    RunReport { files }
}

fn check_source(
    source: &Source,
    name: &str,
    options: &RunOptions,
    selection: KeySelection<'_>,
    progress: &(dyn Fn(Progress<'_>) + Sync),
) -> Result<FileVerdict, RunError> {
    let started = Instant::now();
    // A stream has no time limit: it is checked until it ends.
    let time = options.options.budget.time.filter(|_| !options.stream);
    let clock = Clock::start(Budget { time, ..options.options.budget }).with_stop(&options.options.stop);
    let opened = source.open(&clock)?;
    let report_progress = |read| progress(Progress::Reading(name, read, opened.bytes));
    let with_progress = |input| ProgressReader {
        input,
        read: 0,
        last_reported: 0,
        report_progress: &report_progress,
        clock: clock.clone(),
    };
    let input = with_progress(opened.input);
    if options.stream {
        let checked = check_stream_with(input, selection, &|meaning| effective_options(options, meaning))?;
        let CheckedStream { report, details, coverage, found } = &checked;
        // A violation stands, and a stream that was stopped may not have reached the keys.
        if *found == Verdict::Ok {
            selection::check_prefixes(selection, &report.keys)?;
        }
        if report.operations == 0 {
            return Err(RunError::Nothing { notes: Vec::new() });
        }
        let is_valid_with = |init| {
            let options = RunOptions { init: Some(init), ..options.clone() };
            let again = source.open(&clock).and_then(|again| {
                check_stream_with(with_progress(again.input), selection, &|meaning| {
                    effective_options(&options, meaning)
                })
            });
            again.is_ok_and(|again| again.report.verdict == Verdict::Ok)
        };
        // A pipe has no size, and cannot be read again.
        let illegal = details.first_illegal.as_ref().filter(|_| opened.bytes.is_some());
        let remark = illegal.and_then(|illegal| initial_value::suggest_stream_init(illegal, is_valid_with));
        let mut remarks = coverage.gap_remarks(*found);
        remarks.extend(coverage.remark());
        remarks.extend((!selection.is_everything()).then(|| selection::note(details.unselected)));
        remarks.extend(details.ignored.note().map(|note| crate::escape(&note)).into_iter().chain(remark));
        let took = started.elapsed();
        return Ok(FileVerdict {
            verdict: report.verdict,
            operations: report.operations as usize,
            text: render::stream_text(name, &checked, &remarks, took),
            json: render::stream_json(name, &checked, &remarks, took),
            verified: 0,
            took,
            judged: None,
        });
    }
    let mut memory = ReadLimits::new(&options.options);
    let mut recorded = read::read_within(input, &options.reading, &mut memory)?;
    recorded.notes.splice(0..0, opened.notes);
    selection::select_keys(&mut recorded, selection)?;
    if options.options.model == ModelKind::MultiRegister {
        recorded.reinterpret_nil_in_transactions();
    }
    recorded.notes.extend(unused_options::warnings(&recorded, options));
    recorded.notes.iter_mut().for_each(|note| *note = crate::escape(note));
    let mut outcome = check_recorded(&recorded, name, options, selection, &memory, started, progress);
    if let Ok(FileVerdict { judged: Some(effective), .. }) = &mut outcome {
        effective.history = std::mem::take(&mut recorded.history);
    }
    if options.options.stop.is_set() {
        drop_in_background(recorded);
    }
    outcome
}

fn check_recorded(
    recorded: &Recorded,
    name: &str,
    options: &RunOptions,
    selection: KeySelection<'_>,
    memory: &ReadLimits,
    started: Instant,
    progress: &(dyn Fn(Progress<'_>) + Sync),
) -> Result<FileVerdict, RunError> {
    let (history, format) = (&recorded.history, recorded.format);
    if history.is_empty() && options.dump.is_none() {
        return Err(RunError::Nothing { notes: recorded.notes.clone() });
    }
    // The coverage counts for the levels and the other options too, so the single checks need not count.
    let mut effective = Options { allow_unchecked: true, ..effective_options(options, history.meaning()) };
    if let Some(file) = &options.export_edn {
        export(history, &effective, file)?;
    }
    let is_transactional = options.checks_isolation(history);
    if !is_transactional {
        check_level_is_defined(history, options)?;
    }
    progress(Progress::Judging(name, history.len()));
    effective.budget.bytes = memory.remaining_bytes();
    // Reading, checking, minimizing and the weaker levels share one time budget.
    let time_left = |effective: &Options| {
        options.options.budget.time.map(|time| time.saturating_sub(started.elapsed())).or(effective.budget.time)
    };
    effective.budget.time = time_left(&effective);
    if is_transactional {
        return transactions::check(recorded, name, options, &effective, started);
    }
    if let RequestedLevel::Isolation(level) = options.asked {
        let defined = levels::Level::ALL.iter().map(|level| level.name().to_string());
        return Err(not_defined(&level.name(), "non-transactional operations", defined));
    }
    let on_key = |done, all| progress(Progress::Keys(name, done, all));
    let mut report = check_history_with(history, &effective, &on_key);
    // A set without lost or stale elements may still have no linearization.
    if options.requires_linearizability()
        && report.verdict != Verdict::Violation
        && effective.model.sequential() != effective.model
    {
        (effective.model, effective.budget.time) = (effective.model.sequential(), time_left(&effective));
        report = check_history_with(history, &effective, &on_key);
    }
    effective.budget.time = time_left(&effective);
    let mut verified = minimize_and_verify(history, &mut report, &effective, options)?;
    early_swap::narrow_violations(history, &mut report, &effective.init);
    effective.budget.time = time_left(&effective);
    let mut coverage = Coverage::of_keys(recorded, &report.keys, options, &effective, selection);
    coverage.check_weak_reads(history, &mut report, &effective);
    effective.budget.time = time_left(&effective);
    let mut ladder = match options.asked {
        // As a level, linearizability also keeps each client's order at equal times.
        RequestedLevel::Linearizable
            if options.options.strict && report.verdict == Verdict::Ok && !coverage.has_weak_reads() =>
        {
            let level = levels::Level::Linearizable;
            let ladder = levels::check_level(history, &report, &effective, level);
            Some(ladder).filter(|ladder| ladder.levels.iter().any(|found| found.verdict != Verdict::Ok))
        }
        RequestedLevel::Linearizable | RequestedLevel::Isolation(_) => None,
        RequestedLevel::Weaker(level) => Some(levels::check_level(history, &report, &effective, level)),
        RequestedLevel::Strongest => Some(levels::ladder(history, &report, &effective)),
    };
    if let (Some(ladder), true) = (&ladder, options.verify) {
        verified += levels::verify(history, ladder, &effective).map_err(|(level, refusal)| RunError::Certificate {
            key: format!("(all keys, level {})", level.name()),
            refusal,
        })?;
    }
    let mut notes = recorded.notes.clone();
    let mut end = None;
    if let Some(file) = &options.dump {
        let (dump, ignored) = read_replica_dump(history, file, selection, memory)?;
        let checked = end.insert(check_end(history, &dump, options.conflicts, &effective)).checked();
        coverage.tally.record_checked(Check::Dump, checked);
        notes.extend(ignored.note().map(|note| crate::escape(&format!("in the dump, {note}"))));
        coverage.unknown_fields.extend_from_slice(ignored.names());
    }

    let operations_verdict = operations_verdict(&report, ladder.as_ref(), &coverage, options);
    let found = end.as_ref().map_or(operations_verdict, |end| operations_verdict.max(end.verdict));
    let verdict = coverage.tally.conclude(found, &options.options);
    if let Some(ladder) = &mut ladder {
        withhold_levels(ladder, history, &report, &coverage.tally, &options.options, end.is_some());
    }

    let evidence = report.first_violation(history).map_or(&[][..], |violation| &violation.operations);
    notes.extend(timeout_note(history, evidence));
    let mut all_remarks = coverage.gap_remarks(found);
    all_remarks.extend(coverage.remark());
    all_remarks.extend(remarks(recorded, options, &effective, &report, operations_verdict, verdict, started));
    let took = started.elapsed();
    let (ladder, end) = (ladder.as_ref(), end.as_ref());
    let shown = render::HistoryView {
        name,
        format,
        history,
        notes: &notes,
        remarks: &all_remarks,
        coverage: &coverage,
        report: &report,
        requested: options.asked,
        ladder,
        end,
        verdict,
        verified,
        minimized: options.minimize,
        elapsed: took,
    };
    let effective = options.keep.then(|| CheckedHistory::from_operations(history, &report, ladder, options.asked));
    let (text, json) = (shown.text(), shown.json());
    Ok(FileVerdict { verdict, operations: history.len(), text, json, verified, took, judged: effective })
}

/// Fails if the requested level is not defined for some key. The other workload checkers can still refute
/// linearizability, so they accept it.
fn check_level_is_defined(history: &History, options: &RunOptions) -> Result<(), RunError> {
    let level = match options.asked {
        RequestedLevel::Weaker(level) => level,
        RequestedLevel::Linearizable if options.options.strict => levels::Level::Linearizable,
        RequestedLevel::Linearizable | RequestedLevel::Strongest | RequestedLevel::Isolation(_) => return Ok(()),
    };
    match levels::defined(history, options.options.model, level) {
        Err(undefined) if level != levels::Level::Linearizable || undefined.object != levels::Object::Named => {
            Err(RunError::NotDefined(undefined.to_string()))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns what the algorithms found about the client operations, however few they examined.
fn operations_verdict(report: &Report, ladder: Option<&Ladder>, coverage: &Coverage, options: &RunOptions) -> Verdict {
    let top = ladder.and_then(|ladder| ladder.levels.first()).filter(|top| top.level == levels::Level::Linearizable);
    match (options.asked, ladder, top) {
        (RequestedLevel::Weaker(level), Some(ladder), _) => ladder.verdict(level),
        // Reads at an eventual level may be stale, so they lower the strongest level but do not fail the run.
        (RequestedLevel::Strongest | RequestedLevel::Linearizable, _, Some(top)) if !coverage.has_weak_reads() => {
            top.verdict.max(report.verdict)
        }
        _ => report.verdict,
    }
}

/// Makes the levels unknown that only seem to hold, so that each has the verdict that it gets if it is asked for alone.
fn withhold_levels(
    ladder: &mut Ladder,
    history: &History,
    report: &Report,
    tally: &Tally,
    options: &Options,
    has_dump: bool,
) {
    let eventual = levels::Level::NoThinAir;
    if !tally.allows_pass(options) {
        ladder.withhold(&levels::Level::ALL);
    } else if ladder.verdict(eventual) == Verdict::Ok && !has_dump {
        let mut tally = tally.clone();
        levels::count_final_values(history, &report.keys, &mut tally);
        if !tally.allows_pass(options) {
            ladder.withhold(&[eventual]);
        }
    }
}

fn not_defined(asked: &str, of: &str, defined: impl Iterator<Item = String>) -> RunError {
    let defined: Vec<String> = defined.collect();
    RunError::NotDefined(format!("{asked} is not defined for {of}; supported levels: {}", defined.join(", ")))
}

fn export(history: &History, effective: &Options, file: &Path) -> Result<(), RunError> {
    let meaning = Meaning { init: effective.init.clone(), failed_cas: effective.failed_cas };
    let failed = |error| RunError::Export { file: file.to_path_buf(), error };
    if let Err(reason) = write::check_representable_in_edn(history) {
        return Err(RunError::NotExported { file: file.to_path_buf(), reason });
    }
    write::write_edn(history, &meaning, BufWriter::new(File::create(file).map_err(failed)?)).map_err(failed)
}

fn read_replica_dump(
    history: &History,
    file: &Path,
    selection: KeySelection<'_>,
    memory: &ReadLimits,
) -> Result<(Dump, IgnoredFields), RunError> {
    // Indexed by replica and key, a dump takes more memory than its text.
    const MEMORY_PER_TEXT_BYTE: usize = 5;
    let read = || -> Result<_, ReadError> {
        let input = read::archive::unpack(Box::new(File::open(file)?), &mut Layers::default(), &mut memory.clone())?;
        let mut input = input.take((memory.remaining_bytes() / MEMORY_PER_TEXT_BYTE) as u64);
        let dump = Dump::read_in(&mut input, &history.notation().cloned().unwrap_or_default(), selection);
        // A truncated dump is invalid even if it parses.
        if input.limit() == 0 { Err(memory.memory_error(0)) } else { dump }
    };
    read().map_err(|error| RunError::Dump { file: file.to_path_buf(), error })
}

/// Returns the checker options with the history format's defaults filled in.
fn effective_options(options: &RunOptions, meaning: &Meaning) -> Options {
    Options {
        init: options.init.clone().unwrap_or_else(|| meaning.init.clone()),
        failed_cas: options.failed_cas.unwrap_or(meaning.failed_cas),
        certificates: options.options.certificates || options.verify,
        ..options.options.clone()
    }
}

/// Minimizes counterexamples and verifies certificates, as requested. Returns the number of certificates verified.
fn minimize_and_verify(
    history: &History,
    report: &mut Report,
    effective: &Options,
    options: &RunOptions,
) -> Result<usize, RunError> {
    if options.minimize {
        minimize_all(history, report, effective);
    }
    if !options.verify {
        return Ok(0);
    }
    verify_all(history, report, effective)
        .map_err(|(key, refusal)| RunError::Certificate { key: history.key_name(key).to_string(), refusal })
}

/// Checks an in-memory history at every consistency level, to find the strongest one that holds.
pub fn strongest(history: &History, options: &Options) -> Ladder {
    let report = check_history(history, &Options { allow_unchecked: true, ..options.clone() });
    let mut ladder = levels::ladder(history, &report, options);
    withhold_levels(&mut ladder, history, &report, &Tally::of_keys(history, &report.keys, options), options, false);
    ladder
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Operation, check_history};
    use std::assert_matches;
    use std::io;

    #[test]
    fn rejected_certificate_is_an_internal_error_with_highest_exit_priority() {
        let mut history = History::new();
        let (client, key) = (history.client("c1"), history.key("reg/k"));
        for at in 0..2 {
            history.push(Operation::new(client, key, Kind::Write, Value::Int(at), at * 10, at * 10 + 5));
        }
        let options = RunOptions { verify: true, ..RunOptions::default() };
        let effective = effective_options(&options, &Meaning::default());
        let mut report = check_history(&history, &effective);
        assert_eq!(minimize_and_verify(&history, &mut report, &effective, &options).ok(), Some(1));
        // Simulate a checker bug: swap two writes in the witness.
        report.keys[0].witness.as_mut().expect("`verify` keeps witnesses").swap(0, 1);
        let error = minimize_and_verify(&history, &mut report, &effective, &options)
            .expect_err("the witness violates real-time order");
        assert_matches!(&error, RunError::Certificate { key, .. } if key == "reg/k", "{error}");
        let file = |outcome| FileReport { name: "h".to_string(), outcome };
        let missing = || RunError::Read(ReadError::Io(io::ErrorKind::NotFound.into()));
        let report = RunReport { files: vec![file(Err(missing())), file(Err(error)), file(Err(missing()))] };
        assert_eq!((report.exit_code(), report.verdict()), (70, None));
        assert!(report.text().contains("OUR FAULT  h: the verdict on key reg/k is wrong"), "{}", report.text());
        assert!(report.json().contains("\"verdict\":null,\"exit\":70,"), "{}", report.json());
        let without_verify = RunOptions { verify: false, ..options };
        let mut wrong = check_history(&history, &effective);
        wrong.keys[0].witness.as_mut().expect("the witness is kept").swap(0, 1);
        assert_eq!(
            minimize_and_verify(&history, &mut wrong, &effective, &without_verify).ok(),
            Some(0),
            "certificates are verified only on request"
        );
    }
}
