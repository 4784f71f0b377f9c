//! `quorate check`: checks histories recorded from Quorate or any other store.
//!
//! This is a thin wrapper around [`quorate_checker::run`]. It collects the sources, shows progress, prints the reports
//! and selects the exit code.

mod memory;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_checker::levels::eventual::Conflicts;
use quorate_checker::txn::RegisterOrder;
use quorate_checker::{
    Budget, FailedCas, FileReport, FileVerdict, Format as HistoryFormat, Keys, ModelKind, NilReads, Options, Order,
    Progress, ReadOptions, RequestedLevel, RunOptions, RunReport, Source, Stop, Value, escape, read_edn_value,
    run_with_prefixes,
};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use crate::html::history::HistoryPage;
use crate::shared::console::{Console, Format, ResultFile, create, ignore_broken_pipe};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit, error_message};
use crate::shared::files::{Files, STDIN};
use crate::shared::units;

/// Check recorded histories for linearizability or another consistency level
#[derive(Args, Debug)]
pub(crate) struct Check {
    /// Histories to check in parallel: files, archives or test directories; - reads stdin
    ///
    /// For a directory, the first of these files that exists is checked: history.edn, history.json, history.jsonl,
    /// history.csv, history.txt, jepsen.log, test.jepsen. Files may be packed with gzip, zstd, zip or tar, or be
    /// compressed tar archives. Anything that was guessed or skipped while reading is reported.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Data model of the keys: auto, register, cas, kv, multi-register, set, counter, queue; or a workload checker:
    /// set-full, broadcast, unique-ids, kafka
    ///
    /// Workload checkers examine what the final reads return instead of searching for an order of the operations. With
    /// --level linearizable, set-full also treats stale reads as violations.
    #[arg(long, default_value = "auto", value_parser = model, value_name = "MODEL")]
    model: ModelKind,
    /// Consistency level to check: linearizable, sequential, causal, session, eventual; strongest reports the strongest
    /// level that holds, shows why the next one fails, and measures staleness [default: linearizable]
    ///
    /// Finer-grained levels: causal-convergence, per-key-sequential, read-your-writes, monotonic-reads,
    /// monotonic-writes, writes-follow-reads. With strongest, the exit code is 0 only if linearizability holds.
    ///
    /// For transactions: read-uncommitted, read-committed, snapshot-isolation, repeatable-read, serializable, each
    /// optionally prefixed with strong-session- or strict-. The default for transactions is strict-serializable.
    #[arg(long, value_parser = level, value_name = "LEVEL")]
    level: Option<RequestedLevel>,
    /// Input format: auto, jsonl, jepsen-edn, jepsen-json, jepsen-log (also for history.txt), porcupine-kv, csv
    #[arg(long, default_value = "auto", value_parser = parse_format, value_name = "FORMAT")]
    from: FormatChoice,
    /// Column names for a CSV file without a header line
    #[arg(long, value_name = "NAMES")]
    columns: Option<String>,
    /// How to order events: by their position in the file, which breaks ties between equal times; or by time alone, so
    /// that events with equal times are concurrent (for files merged from several recorders)
    #[arg(long, value_enum, value_name = "ORDER")]
    order: Option<OrderFlag>,
    /// How to interpret a read that returned nil; the default depends on the input format (any for Jepsen EDN and JSON)
    #[arg(long, value_enum, value_name = "MEANING")]
    nil: Option<NilFlag>,
    /// How to find the keys: treat values as [k v] tuples if every operation's value is one (auto), always (tuples), or
    /// never (one)
    #[arg(long, value_enum, default_value_t = KeysFlag::Auto, value_name = "HOW")]
    keys: KeysFlag,
    /// Check only the keys that begin with this text; may be repeated
    #[arg(long, value_name = "TEXT")]
    prefix: Vec<String>,
    /// Initial value of every key: null, a number or a string; the default depends on the input format
    #[arg(long, allow_negative_numbers = true, value_name = "VALUE")]
    init: Option<String>,
    /// Like --init, for any value in EDN, such as '"7"', :empty or '[1 2]'
    #[arg(long, allow_negative_numbers = true, value_parser = read_edn_value, conflicts_with = "init", value_name = "EDN")]
    init_edn: Option<Value>,
    /// What a failed compare-and-set means: the key held another value, unless its error says otherwise (mismatch), or
    /// the operation never happened (never); the default depends on the input format
    #[arg(long, value_enum, value_name = "MEANING")]
    failed_cas: Option<FailedCasFlag>,
    /// What to assume about each register in transactions: nothing (free), or that it is sequential or linearizable on
    /// its own
    #[arg(long, value_enum, default_value_t = RegistersFlag::Free, value_name = "HOW")]
    registers: RegistersFlag,
    /// Final state of each replica, as JSON lines; also checks for convergence and lost writes
    #[arg(long, value_name = "FILE")]
    dump: Option<PathBuf>,
    /// How the replicas in --dump resolve concurrent writes
    #[arg(long, value_enum, default_value_t = ConflictsFlag::Lww, requires = "dump", value_name = "HOW")]
    conflicts: ConflictsFlag,
    /// Require increasing versions: report a reply whose version is older than one already known when its request
    /// began, and two writes with the same version
    #[arg(long)]
    versions_grow: bool,
    /// Pass although a check had nothing to work on or skipped a value, as Knossos does if every operation timed out;
    /// by default the verdict is then unknown
    #[arg(long)]
    allow_unchecked: bool,
    /// Check events as they arrive, keeping only open operations in memory; jsonl format only
    #[arg(long, conflicts_with_all = ["level", "dump", "minimize", "verify", "export_edn", "columns", "from", "model", "order", "nil", "keys", "versions_grow"])]
    stream: bool,
    /// Shrink a counterexample found by search until no single operation can be removed
    #[arg(long)]
    minimize: bool,
    /// Time limit, after which the verdict is unknown; a stream may run for as long as input arrives
    #[arg(long, default_value = "60s", value_parser = units::duration, value_name = "TIME")]
    time: Duration,
    /// Memory limit for reading and checking, beyond which the verdict is unknown
    #[arg(long, default_value = "2GiB", value_parser = units::size, value_name = "SIZE")]
    mem: u64,
    /// Verify every verdict against its certificate, independently of the algorithm that produced it
    #[arg(long)]
    verify: bool,
    /// Export the history to FILE as Jepsen EDN; fails if the exported history would have a different verdict
    #[arg(long, value_name = "FILE")]
    export_edn: Option<PathBuf>,
    /// Write an HTML report to FILE, showing violations, keys and clients, latency and throughput
    #[arg(long, value_name = "FILE", conflicts_with = "stream")]
    html: Option<PathBuf>,
    /// Maximum size of the HTML report; content that does not fit is omitted, with a note
    #[arg(long, default_value = "5MB", value_parser = units::size, requires = "html", value_name = "SIZE")]
    html_budget: u64,
    #[command(flatten)]
    file: ResultFile,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FailedCasFlag {
    Mismatch,
    Never,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OrderFlag {
    Events,
    Times,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum NilFlag {
    /// The read gives no information about the value
    Any,
    /// The key had no value
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KeysFlag {
    Auto,
    Tuples,
    One,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RegistersFlag {
    Free,
    Sequential,
    Linearizable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ConflictsFlag {
    /// Last writer wins
    Lww,
    /// All concurrent values are kept as siblings
    Siblings,
}

/// A history format. `None` detects the format from the content.
type FormatChoice = Option<HistoryFormat>;

fn parse_format(name: &str) -> Result<FormatChoice, String> {
    match HistoryFormat::from_name(name) {
        None if name == "auto" => Ok(None),
        None => Err(format!(
            "unknown format '{name}'; expected auto, jsonl, jepsen-edn, jepsen-json, jepsen-log, porcupine-kv or csv"
        )),
        format => Ok(format),
    }
}

fn model(name: &str) -> Result<ModelKind, String> {
    let model = ModelKind::from_name(name);
    model.ok_or_else(|| {
        format!(
            "unknown model '{name}'; expected auto, register, cas, kv, multi-register, set, counter, queue, \
             set-full, broadcast, unique-ids or kafka"
        )
    })
}

fn level(name: &str) -> Result<RequestedLevel, String> {
    let level = RequestedLevel::from_name(name);
    level.ok_or_else(|| {
        format!(
            "unknown level '{name}'; expected linearizable, sequential, causal, session, eventual, strongest or a \
             transaction level such as serializable"
        )
    })
}

impl Check {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        // Every failure is one line, so a line break in it comes from a file name.
        self.check_files(console)
            .map_err(|failure| Failure { error: anyhow::Error::msg(escape(&error_message(&failure.error))), ..failure })
    }

    fn check_files(&self, console: &Console) -> CommandResult {
        let sources: Vec<Source> = self.files.iter().map(|file| Source::from_argument(file)).collect();
        if sources.iter().filter(|source| **source == Source::Stdin).count() > 1 {
            return Err(Failure::usage("stdin (-) can be given only once"));
        }
        if sources.len() > 1 && (self.export_edn.is_some() || self.dump.is_some() || self.html.is_some()) {
            return Err(Failure::usage("--dump, --export-edn and --html require exactly one history"));
        }
        Files::default()
            .reads(sources.iter().filter_map(Source::file))
            .reads(sources.contains(&Source::Stdin).then_some(STDIN))
            .reads(&self.dump)
            .writes("--output", &self.file.output)
            .writes("--export-edn", &self.export_edn)
            .writes("--html", &self.html)
            .check()?;
        let mut out = console.result_writer(&self.file)?;
        self.warn_about_stream_flags(console);
        let display = ProgressDisplay::new(console, sources.len());
        let signals = Signals::install()?;
        memory::exit_as_unknown_on_abort().or_exit(Exit::Io)?;
        let mut options = self.options();
        options.options.stop = Stop::when(Arc::clone(&signals.stop));
        let report = run_with_prefixes(&sources, &options, &self.prefix, &|progress| display.update(progress));
        display.end();
        for file in &report.files {
            if let Err(error) = &file.outcome {
                let verdict = if file.verdict().is_some() { "; the verdict is unknown" } else { "" };
                console.print_diagnostic("error", escape(&format!("{}: {error}{verdict}", file.name)));
            }
        }
        let bytes = options.options.budget.bytes as u64;
        if bytes < self.mem && exit(&report) == Exit::Unknown {
            let bytes = units::grouped(bytes);
            console.print_diagnostic(
                "warning",
                format_args!("--mem was lowered to {bytes} bytes to fit the available memory"),
            );
        }
        if let (Some(file), [FileReport { name, outcome: Ok(file_verdict) }]) = (&self.html, &report.files[..]) {
            write_html_report(name, file_verdict, file, self.html_budget)?;
        }
        ignore_broken_pipe(out.write_all(render_report(&report, console).as_bytes()).and_then(|()| out.flush()))?;
        Ok(signals.exit(exit(&report)))
    }

    fn warn_about_stream_flags(&self, console: &Console) {
        let changed = [
            ("--time", Some(self.time) != Budget::default().time),
            ("--registers", self.registers != RegistersFlag::Free),
        ];
        for (flag, _) in changed.into_iter().filter(|(_, is_changed)| self.stream && *is_changed) {
            console.print_diagnostic("warning", format_args!("{flag} has no effect with --stream"));
        }
    }

    fn read_options(&self) -> ReadOptions {
        ReadOptions {
            format: self.from,
            columns: self.columns.clone(),
            order: self.order.map(|order| match order {
                OrderFlag::Events => Order::Events,
                OrderFlag::Times => Order::Times,
            }),
            nil: self.nil.map(|nil| match nil {
                NilFlag::Any => NilReads::Any,
                NilFlag::Absent => NilReads::Absent,
            }),
            keys: match self.keys {
                KeysFlag::Auto => Keys::Auto,
                KeysFlag::Tuples => Keys::Tuples,
                KeysFlag::One => Keys::One,
            },
        }
    }

    fn options(&self) -> RunOptions {
        let bytes =
            usize::try_from(memory::budget_limit().map_or(self.mem, |limit| limit.min(self.mem))).unwrap_or(usize::MAX);
        RunOptions {
            options: Options {
                model: self.model,
                budget: Budget { states: u64::MAX, bytes, time: Some(self.time) },
                strict: self.level == Some(RequestedLevel::Linearizable),
                certificates: self.html.is_some(),
                versions_grow: self.versions_grow,
                allow_unchecked: self.allow_unchecked,
                ..Options::default()
            },
            reading: self.read_options(),
            init: self.init.as_deref().map(parse_value).or_else(|| self.init_edn.clone()),
            failed_cas: self.failed_cas.map(|meaning| match meaning {
                FailedCasFlag::Mismatch => FailedCas::Mismatch,
                FailedCasFlag::Never => FailedCas::Never,
            }),
            asked: self.level.unwrap_or_default(),
            verify: self.verify,
            minimize: self.minimize,
            stream: self.stream,
            dump: self.dump.clone(),
            conflicts: match self.conflicts {
                ConflictsFlag::Lww => Conflicts::LastWriterWins,
                ConflictsFlag::Siblings => Conflicts::Siblings,
            },
            registers: match self.registers {
                RegistersFlag::Free => RegisterOrder::Free,
                RegistersFlag::Sequential => RegisterOrder::Sequential,
                RegistersFlag::Linearizable => RegisterOrder::Linearizable,
            },
            export_edn: self.export_edn.clone(),
            keep: self.html.is_some(),
        }
    }
}

/// Parses a value given in a flag: an integer, `null` for no value, or otherwise a string, such as `007`.
fn parse_value(text: &str) -> Value {
    match text.parse::<i64>() {
        Ok(_) if text.len() > 1 && text.starts_with('0') => Value::text(text),
        Ok(number) => Value::Int(number),
        Err(_) if text == "null" => Value::Absent,
        Err(_) => Value::text(text),
    }
}

/// Writes the HTML report for a checked history.
fn write_html_report(name: &str, file_verdict: &FileVerdict, file: &Path, bytes_max: u64) -> Result<(), Failure> {
    let checked = file_verdict.judged.as_ref().expect("the checked history is kept when --html is given");
    let html =
        HistoryPage { name, verdict: file_verdict.verdict, report_text: &file_verdict.text, checked, bytes_max }.html();
    let mut page = create(file)?;
    ignore_broken_pipe(page.write_all(html.as_bytes()).and_then(|()| page.flush()))
}

fn render_report(report: &RunReport, console: &Console) -> String {
    match console.format {
        Format::Text => report
            .files
            .iter()
            .filter_map(|file| file.outcome.as_ref().ok())
            .flat_map(|file_verdict| file_verdict.text.lines())
            .map(|line| console.color_verdict(&escape(line)) + "\n")
            .collect(),
        Format::Jsonl => report.json(),
        Format::Json => {
            let verdict = report.verdict().map_or("null".to_string(), |verdict| format!("\"{}\"", verdict.name()));
            let files: Vec<String> = report.files.iter().map(|file| file.json()).collect();
            let (exit, files) = (report.exit_code(), files.join(","));
            format!("{{\"schema\":\"quorate.check/1\",\"verdict\":{verdict},\"exit\":{exit},\"files\":[{files}]}}\n")
        }
    }
}

fn exit(report: &RunReport) -> Exit {
    let code = report.exit_code();
    let row = Exit::TABLE.iter().find(|(_, row_code, _)| *row_code == code);
    row.map(|(exit, ..)| *exit).expect("every checker exit code is in the exit code table")
}

/// Handles SIGINT and SIGTERM. The first signal stops the check, so that finished results are printed; the second
/// terminates the process.
struct Signals {
    stop: Arc<AtomicBool>,
    last_signal: Arc<AtomicUsize>,
}

impl Signals {
    fn install() -> Result<Self, Failure> {
        let signals = Signals { stop: Arc::default(), last_signal: Arc::default() };
        for signal in [SIGINT, SIGTERM] {
            let number = usize::try_from(signal).expect("signal numbers are positive");
            flag::register_conditional_default(signal, Arc::clone(&signals.stop)).or_exit(Exit::Io)?;
            flag::register_usize(signal, Arc::clone(&signals.last_signal), number).or_exit(Exit::Io)?;
            flag::register(signal, Arc::clone(&signals.stop)).or_exit(Exit::Io)?;
        }
        Ok(signals)
    }

    /// Returns the exit code. A violation or bug that was already found takes precedence; otherwise a signal determines
    /// the code.
    fn exit(&self, check_exit: Exit) -> Exit {
        let signal_number =
            i32::try_from(self.last_signal.load(Ordering::Relaxed)).expect("the value is 0 or a signal number");
        match (check_exit, signal_number) {
            (Exit::Violation | Exit::Bug, _) => check_exit,
            (_, SIGINT) => Exit::Interrupted,
            (_, SIGTERM) => Exit::Terminated,
            _ => check_exit,
        }
    }
}

/// Shows the number of finished files, and the state of the file that most recently made progress.
struct ProgressDisplay(Mutex<(u64, crate::shared::console::Progress)>);

impl ProgressDisplay {
    fn new(console: &Console, files: usize) -> Self {
        ProgressDisplay(Mutex::new((0, console.progress(files as u64, "files"))))
    }

    fn update(&self, progress: Progress<'_>) {
        const MEGABYTE: u64 = 1_000_000;
        if let Progress::Keys(_, done, all) = progress
            && done % (all / 256 + 1) != 0
        {
            return;
        }
        let mut display = self.0.lock().expect("the progress display does not panic");
        let (done, bar) = &mut *display;
        *done += u64::from(matches!(progress, Progress::Done(..)));
        let status = || match progress {
            Progress::Reading(name, read, Some(all)) => {
                format!("{name}: read {} of {} MB", units::grouped(read / MEGABYTE), units::grouped(all / MEGABYTE))
            }
            Progress::Reading(name, read, None) => format!("{name}: read {} MB", units::grouped(read / MEGABYTE)),
            Progress::Judging(name, operations) => {
                format!("{name}: checking {} operations", units::grouped(operations as u64))
            }
            Progress::Keys(name, keys, all) => {
                format!("{name}: {} of {} keys", units::grouped(keys as u64), units::grouped(all as u64))
            }
            Progress::Done(name, verdict) => format!("{name}: {}", verdict.name()),
        };
        bar.update(*done, || escape(&status()));
    }

    fn end(self) {
        let (_, bar) = self.0.into_inner().expect("the progress display does not panic");
        bar.end();
    }
}

#[cfg(test)]
mod tests {
    use quorate_checker::{CertificateError, FileReport, ReadError, RunError};

    use super::*;

    #[test]
    fn every_file_outcome_maps_to_an_exit_code() {
        let report_with_error =
            |outcome| RunReport { files: vec![FileReport { name: "h".to_string(), outcome: Err(outcome) }] };
        let bad_certificate = RunError::Certificate { key: "k".to_string(), refusal: CertificateError::Illegal(0) };
        assert_eq!(exit(&report_with_error(bad_certificate)), Exit::Bug);
        assert_eq!(exit(&report_with_error(ReadError::Memory { line: 9, bytes_max: 1 }.into())), Exit::Unknown);
        assert_eq!(exit(&report_with_error(RunError::Nothing { notes: Vec::new() })), Exit::NothingRun);
        let damaged = std::io::Error::new(std::io::ErrorKind::InvalidData, "damaged gzip");
        assert_eq!(exit(&report_with_error(ReadError::from(damaged).into())), Exit::Usage);
        assert_eq!(exit(&report_with_error(ReadError::Line { line: 9, reason: String::new() }.into())), Exit::Usage);
        assert_eq!(exit(&report_with_error(ReadError::from(std::io::Error::other("disk")).into())), Exit::Io);
        assert_eq!(exit(&RunReport::default()), Exit::NothingRun);
    }

    #[test]
    fn flag_values_parse_as_integer_null_or_text() {
        for (text, expected) in [
            ("7", Value::Int(7)),
            ("-1", Value::Int(-1)),
            ("null", Value::Absent),
            ("", Value::text("")),
            ("007", Value::text("007")),
            ("v7", Value::text("v7")),
        ] {
            assert_eq!(parse_value(text), expected, "{text}");
        }
    }
}
