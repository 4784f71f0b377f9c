//! `quorate check`: judge recorded histories, from our store or from anybody's. A thin shell around
//! [`quorate_checker::run`]: it names the sources, draws the progress, prints the reports and picks the exit code.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::{Args, ValueEnum};
use quorate_checker::levels::eventual::Conflicts;
use quorate_checker::txn::RegisterOrder;
use quorate_checker::{
    Asked, Budget, FailedCas, FileReport, FileVerdict, Format as HistoryFormat, Keys, ModelKind, NilReads, Options,
    Order, Progress, ReadOptions, RunOptions, RunReport, Source, Stop, Value, run,
};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use super::console::{Console, Format, ResultFile, create, finish};
use super::exit::{Ended, Exit, Failure, OrExit};
use super::files::{Files, STDIN};
use super::units;
use crate::html::history::Picture;

/// Judge recorded histories: does some order explain every answer?
#[derive(Args, Debug)]
pub(crate) struct Check {
    /// Histories, judged side by side: files, packed or not, folders of tests; - is stdin
    ///
    /// A folder is judged by the first of history.edn, history.json, history.jsonl, history.csv, history.txt, jepsen.log,
    /// test.jepsen that it holds. Packed with gzip, zstd, zip or tar, also both. What was guessed or passed over in reading is said.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// What the keys are: auto, register, cas, kv, multi-register, set, counter, queue; or a verdict with a name: set-full,
    /// broadcast, unique-ids, kafka
    ///
    /// Those judge what the last reads show, not an order of the calls; set-full holds stale reads for wrong where --level
    /// linearizable is given.
    #[arg(long, default_value = "auto", value_parser = model, value_name = "MODEL")]
    model: ModelKind,
    /// The promise to hold the history to: linearizable, sequential, causal, session, eventual; strongest names the
    /// strongest that holds, shows why the next does not, and measures staleness [default: linearizable]
    ///
    /// Finer ones: causal-convergence, per-key-sequential, read-your-writes, monotonic-reads, monotonic-writes,
    /// writes-follow-reads. With strongest the exit code is that of linearizable.
    ///
    /// Of transactions: read-uncommitted, read-committed, snapshot-isolation, repeatable-read, serializable, each also with
    /// strong-session- or strict- in front. Transactions are held to strict-serializable unless this says otherwise.
    #[arg(long, value_parser = level, value_name = "LEVEL")]
    level: Option<Asked>,
    /// The form of the files: auto, jsonl, jepsen-edn, jepsen-json, jepsen-log (history.txt too), porcupine-kv, csv
    #[arg(long, default_value = "auto", value_parser = form, value_name = "FORM")]
    from: Form,
    /// Names of the columns of a CSV file that has no line of names
    #[arg(long, value_name = "NAMES")]
    columns: Option<String>,
    /// What orders events: their own order, which breaks ties of times; or times alone, for files merged from several
    /// recorders, where what has one time is concurrent
    #[arg(long, value_enum, value_name = "WHAT")]
    order: Option<OrderFlag>,
    /// How a read that ended with nil is taken; what the form says by default (EDN and JSON of Jepsen: any)
    #[arg(long, value_enum, value_name = "MEANING")]
    nil: Option<NilFlag>,
    /// How keys are told apart: values are [k v] tuples where every call's is one, always, or never
    #[arg(long, value_enum, default_value_t = KeysFlag::Auto, value_name = "HOW")]
    keys: KeysFlag,
    /// What every key holds before the first write: null, a number, or a text; what the form says by default
    #[arg(long, value_name = "VALUE")]
    init: Option<String>,
    /// What a failed compare-and-set tells: that the value was another one, unless its error says something else, or that
    /// it never happened; what the form says by default
    #[arg(long, value_enum, value_name = "MEANING")]
    failed_cas: Option<FailedCasFlag>,
    /// What is assumed of registers in transactions: each key for itself is sequential, or linearizable, or nothing
    #[arg(long, value_enum, default_value_t = RegistersFlag::Free, value_name = "HOW")]
    registers: RegistersFlag,
    /// What each replica holds at the end, as JSON lines; judges convergence and lost writes too
    #[arg(long, value_name = "FILE")]
    dump: Option<PathBuf>,
    /// How the replicas of that dump resolve concurrent writes
    #[arg(long, value_enum, default_value_t = ConflictsFlag::Lww, requires = "dump", value_name = "HOW")]
    conflicts: ConflictsFlag,
    /// Versions grow: an answer that carries an older one than was known before it was asked for is a violation
    #[arg(long)]
    versions_grow: bool,
    /// Judge events as they come in, in the memory of what is open; our own form only
    #[arg(long, conflicts_with_all = ["level", "dump", "minimize", "verify", "export_edn", "columns", "from", "model", "order", "nil", "keys", "versions_grow"])]
    stream: bool,
    /// Make counterexamples of a search as small as single removals can
    #[arg(long)]
    minimize: bool,
    /// Answer unknown rather than take longer; a stream may last as long as it comes
    #[arg(long, default_value = "60s", value_parser = units::duration, value_name = "TIME")]
    time: Duration,
    /// Answer unknown rather than use more memory for reading and judging
    #[arg(long, default_value = "2GiB", value_parser = units::size, value_name = "SIZE")]
    mem: u64,
    /// Verify every verdict by its certificate, independently of the judge that found it
    #[arg(long)]
    verify: bool,
    /// Write the history that was read to FILE, as Jepsen EDN; refused where it would not have the same verdict there
    #[arg(long, value_name = "FILE")]
    export_edn: Option<PathBuf>,
    /// Draw what was judged as a page for any browser: what is wrong, keys and clients, latency and rate
    #[arg(long, value_name = "FILE", conflicts_with = "stream")]
    html: Option<PathBuf>,
    /// How large that page may be: what has no room is left out, and the page says so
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
    /// It tells nothing
    Any,
    /// Nothing was there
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
    /// The last writer wins
    Lww,
    /// All are kept
    Siblings,
}

/// A form of histories; none is told by the content.
type Form = Option<HistoryFormat>;

fn form(name: &str) -> Result<Form, String> {
    match HistoryFormat::from_name(name) {
        None if name == "auto" => Ok(None),
        None => Err(format!("'{name}' is none of auto, jsonl, jepsen-edn, jepsen-json, jepsen-log, porcupine-kv, csv")),
        form => Ok(form),
    }
}

fn model(name: &str) -> Result<ModelKind, String> {
    let model = ModelKind::from_name(name);
    model.ok_or_else(|| {
        format!(
            "'{name}' is none of auto, register, cas, kv, multi-register, set, counter, queue, set-full, broadcast, \
             unique-ids, kafka"
        )
    })
}

fn level(name: &str) -> Result<Asked, String> {
    let level = Asked::from_name(name);
    level.ok_or_else(|| {
        format!(
            "'{name}' is none of linearizable, sequential, causal, session, eventual, strongest, \
             nor a level of transactions such as serializable"
        )
    })
}

impl Check {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let sources: Vec<Source> = self.files.iter().map(|file| Source::from_argument(file)).collect();
        if sources.iter().filter(|source| **source == Source::Stdin).count() > 1 {
            return Err(Failure::usage("stdin can be read once"));
        }
        if sources.len() > 1 && (self.export_edn.is_some() || self.dump.is_some() || self.html.is_some()) {
            return Err(Failure::usage("--dump, --export-edn and --html belong to one history"));
        }
        Files::default()
            .reads(sources.iter().filter_map(Source::file))
            .reads(sources.contains(&Source::Stdin).then_some(STDIN))
            .reads(&self.dump)
            .writes("--output", &self.file.output)
            .writes("--export-edn", &self.export_edn)
            .writes("--html", &self.html)
            .check()?;
        let mut out = console.result(&self.file)?;
        let watch = Watch::new(console, sources.len());
        let signals = Signals::caught()?;
        let mut options = self.options();
        options.options.stop = Stop::when(Arc::clone(&signals.stop));
        let report = run(&sources, &options, &|progress| watch.see(progress));
        watch.end();
        for file in &report.files {
            if let Err(error) = &file.outcome {
                console.complain("error", format!("{}: {error}", file.name));
            }
        }
        if let (Some(file), [FileReport { name, outcome: Ok(found) }]) = (&self.html, &report.files[..]) {
            draw(name, found, file, self.html_budget)?;
        }
        finish(out.write_all(shown(&report, console).as_bytes()).and_then(|()| out.flush()))?;
        Ok(signals.exit(exit(&report)))
    }

    fn reading(&self) -> ReadOptions {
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
        let bytes = usize::try_from(self.mem).unwrap_or(usize::MAX);
        RunOptions {
            options: Options {
                model: self.model,
                budget: Budget { states: u64::MAX, bytes, time: Some(self.time) },
                strict: self.level == Some(Asked::Linearizable),
                certificates: self.html.is_some(),
                versions_grow: self.versions_grow,
                ..Options::default()
            },
            reading: self.reading(),
            init: self.init.as_deref().map(value),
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

/// A value as flags name it: a number is a number, `null` is nothing, everything else is text.
fn value(text: &str) -> Value {
    match text.parse::<i64>() {
        Ok(number) => Value::Int(number),
        Err(_) if text == "null" => Value::Absent,
        Err(_) => Value::text(text),
    }
}

/// Writes the page of a judged history.
fn draw(name: &str, found: &FileVerdict, file: &Path, bytes_max: u64) -> Result<(), Failure> {
    let judged = found.judged.as_ref().expect("it was asked for");
    let html = Picture { name, verdict: found.verdict, words: &found.text, judged, bytes_max }.html();
    let mut page = create(file)?;
    finish(page.write_all(html.as_bytes()).and_then(|()| page.flush()))
}

fn shown(report: &RunReport, console: &Console) -> String {
    match console.format {
        Format::Text => report
            .files
            .iter()
            .filter_map(|file| file.outcome.as_ref().ok())
            .flat_map(|found| found.text.lines())
            .map(|line| console.verdict(line) + "\n")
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
    let row = Exit::TABLE.iter().find(|(_, of_row, _)| *of_row == code);
    row.map(|(exit, ..)| *exit).expect("the checker ends in ways that stand in the table")
}

/// SIGINT and SIGTERM end the judging, so that what is finished by then is printed; the second ends the process.
struct Signals {
    stop: Arc<AtomicBool>,
    which: Arc<AtomicUsize>,
}

impl Signals {
    fn caught() -> Result<Self, Failure> {
        let signals = Signals { stop: Arc::default(), which: Arc::default() };
        for signal in [SIGINT, SIGTERM] {
            let number = usize::try_from(signal).expect("signals are positive");
            flag::register_conditional_default(signal, Arc::clone(&signals.stop)).or_exit(Exit::Io)?;
            flag::register_usize(signal, Arc::clone(&signals.which), number).or_exit(Exit::Io)?;
            flag::register(signal, Arc::clone(&signals.stop)).or_exit(Exit::Io)?;
        }
        Ok(signals)
    }

    /// What was found stays found; whatever is unknown is so because of the signal.
    fn exit(&self, judged: Exit) -> Exit {
        let which = i32::try_from(self.which.load(Ordering::Relaxed)).expect("one of two");
        match (judged, which) {
            (Exit::Violation | Exit::Bug, _) => judged,
            (_, SIGINT) => Exit::Interrupted,
            (_, SIGTERM) => Exit::Terminated,
            _ => judged,
        }
    }
}

/// Draws how far it is: files done, and what is going on in the one that moved last.
struct Watch(Mutex<(u64, super::console::Progress)>);

impl Watch {
    fn new(console: &Console, files: usize) -> Self {
        Watch(Mutex::new((0, console.progress(files as u64, "files"))))
    }

    fn see(&self, progress: Progress<'_>) {
        const MEGABYTE: u64 = 1_000_000;
        if let Progress::Keys(_, done, all) = progress
            && done % (all / 256 + 1) != 0
        {
            return;
        }
        let mut watch = self.0.lock().expect("drawing does not panic");
        let (done, bar) = &mut *watch;
        *done += u64::from(matches!(progress, Progress::Done(..)));
        bar.at(*done, || match progress {
            Progress::Reading(name, read, Some(all)) => {
                format!("{name}: read {} of {} MB", units::grouped(read / MEGABYTE), units::grouped(all / MEGABYTE))
            }
            Progress::Reading(name, read, None) => format!("{name}: read {} MB", units::grouped(read / MEGABYTE)),
            Progress::Judging(name, operations) => {
                format!("{name}: judging {} operations", units::grouped(operations as u64))
            }
            Progress::Keys(name, keys, all) => {
                format!("{name}: {} of {} keys", units::grouped(keys as u64), units::grouped(all as u64))
            }
            Progress::Done(name, verdict) => format!("{name}: {}", verdict.name()),
        });
    }

    fn end(self) {
        let (_, bar) = self.0.into_inner().expect("drawing does not panic");
        bar.end();
    }
}

#[cfg(test)]
mod tests {
    use quorate_checker::{FileReport, ReadError, Refusal, RunError};

    use super::*;

    #[test]
    fn every_end_of_a_file_has_its_row_in_the_table() {
        let ended = |outcome| RunReport { files: vec![FileReport { name: "h".to_string(), outcome: Err(outcome) }] };
        let refused = RunError::Certificate { key: "k".to_string(), refusal: Refusal::Illegal(0) };
        assert_eq!(exit(&ended(refused)), Exit::Bug);
        assert_eq!(exit(&ended(ReadError::Memory { line: 9, bytes_max: 1 }.into())), Exit::Unknown);
        assert_eq!(exit(&ended(RunError::Nothing { notes: Vec::new() })), Exit::NothingRun);
        let damaged = std::io::Error::new(std::io::ErrorKind::InvalidData, "damaged gzip");
        assert_eq!(exit(&ended(ReadError::from(damaged).into())), Exit::Usage);
        assert_eq!(exit(&ended(ReadError::Line { line: 9, reason: String::new() }.into())), Exit::Usage);
        assert_eq!(exit(&ended(ReadError::from(std::io::Error::other("disk")).into())), Exit::Io);
        assert_eq!(exit(&RunReport::default()), Exit::NothingRun);
    }

    #[test]
    fn flags_name_values_as_people_write_them() {
        for (text, named) in [
            ("7", Value::Int(7)),
            ("-1", Value::Int(-1)),
            ("null", Value::Absent),
            ("", Value::text("")),
            ("v7", Value::text("v7")),
        ] {
            assert_eq!(value(text), named, "{text}");
        }
    }
}
