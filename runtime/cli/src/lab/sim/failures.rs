//! Handles the failing seeds of a sweep: reruns, shrinks, saves and reports them.
//!
//! The first failure of each kind is reported in full, for at most three kinds; the others are only counted. Every
//! failing seed gets a line in `failures.txt` and, up to a limit, a trace file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use quorate_sim::causality::analyze_causes;
use quorate_sim::failure::{FailureContext, format_failure, trace};
use quorate_sim::shrink::shrink_keeping_key;
use quorate_sim::{Plan, Report};
use quorate_traces::Origin;

use super::artefacts::{FAILURE_LIST, ReportFormat, annotation};
use super::resp::Shrinker;
use super::verify::{describe_divergence, verify};
use super::{SweepArgs, WallClockStopwatch};
use crate::html::run::RunPage;
use crate::lab::panics;
use crate::shared::console::{Console, Format, Progress, print_line, print_stderr};
use crate::shared::escape::escape;
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::files::{is_same_file, resolve};
use crate::shared::version;

/// Maximum number of failure kinds reported in full.
const REPORTED_KINDS_MAX: usize = 3;
/// Maximum number of failing seeds whose traces are written.
const TRACES_MAX: u64 = 1_000;
/// Maximum number of HTML pages for failing seeds, not counting the first of each kind. The next two constants limit
/// the size of each page and the time spent finding a failure's causes.
const PAGES_MAX: usize = 20;
const PAGE_BYTES_MAX: u64 = 2_000_000;
const WHY_MILLIS: u64 = 2_000;
/// Maximum number of failing seeds rerun in a separate process to verify determinism.
const VERIFIED_MAX: u64 = 1_000;
/// A failing seed's files are named with the seed in hexadecimal, followed by one of these suffixes.
const TRACE_SUFFIX: &str = ".trace.jsonl";
const PAGE_SUFFIX: &str = ".html";

pub(super) struct Failures<'a> {
    run: &'a SweepArgs,
    console: &'a Console,
    /// For each kind of failure, the number of seeds and the first seed.
    kinds: BTreeMap<String, (u64, u64)>,
    lines: Vec<String>,
    count: u64,
    nondeterministic: BTreeSet<u64>,
    /// The file names of the pages for failing runs, by seed.
    pages: BTreeMap<u64, String>,
    /// The first error that occurred while verifying a failure or writing its files.
    first_error: Option<Failure>,
}

impl<'a> Failures<'a> {
    pub(super) fn new(run: &'a SweepArgs, console: &'a Console) -> Self {
        Failures {
            run,
            console,
            kinds: BTreeMap::new(),
            lines: Vec::new(),
            count: 0,
            nondeterministic: BTreeSet::new(),
            pages: BTreeMap::new(),
            first_error: None,
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.count
    }

    /// Returns the failing seeds that gave a different result when rerun.
    pub(super) fn nondeterministic(&self) -> &BTreeSet<u64> {
        &self.nondeterministic
    }

    /// Returns the file names of the pages written for failing runs, by seed.
    pub(super) fn pages(&self) -> &BTreeMap<u64, String> {
        &self.pages
    }

    /// Handles a failing seed. Returns the path of its trace, if one was written.
    pub(super) fn on_failure(&mut self, plan: &Plan, report: &Report, progress: &Progress) -> Option<PathBuf> {
        self.count += 1;
        let panic_location = panics::take_location();
        match self.is_deterministic(report) {
            Ok(true) => {}
            Ok(false) => {
                self.nondeterministic.insert(report.seed);
                let divergence =
                    describe_divergence(&self.run.selection, report.seed).unwrap_or_else(|error| error.to_string());
                let text = format!("NONDETERMINISTIC  seed {:#x}  two processes differ\n{divergence}", report.seed);
                progress.print_above(|| self.report_failure(&text, None));
                return None;
            }
            Err(failure) => drop(self.first_error.get_or_insert(failure)),
        }
        let kind = report.signature().unwrap_or_default();
        let kinds_seen = self.kinds.len();
        let entry = self.kinds.entry(kind).or_insert((0, report.seed));
        entry.0 += 1;
        if entry.0 > 1 || kinds_seen >= REPORTED_KINDS_MAX {
            let file = self.write_trace(plan, report, None);
            if self.pages.len() < PAGES_MAX {
                self.write_page(plan, report, file.as_deref(), String::new());
            }
            self.lines.push(self.list_line(report, file.as_deref()));
            return file;
        }
        let budget = self.run.shrink.as_millis() as u64;
        let shrink: Shrinker = self.run.selection.scenario.resp().map_or(shrink_keeping_key, |resp| resp.shrink);
        let mut shrunk = shrink(plan, &WallClockStopwatch::start(), budget);
        if let Some(shrunk) = &mut shrunk {
            // Shrinking may reseed the plan, but reports and files are named after the seed of the sweep.
            shrunk.report.seed = report.seed;
        }
        let (plan, shrunk_report) = shrunk.as_ref().map_or((plan, report), |shrunk| (&shrunk.plan, &shrunk.report));
        let file = self.write_trace(plan, shrunk_report, Some(report.events));
        let failure_context = FailureContext {
            commit: version::commit_state(),
            trace_file: file.as_ref().map_or_default(|file| file.display().to_string()),
            seed_command: format!("quorate sim{} --seed {:#x}", self.run.selection.flags(), report.seed),
            shrunk_from_events: Some(report.events),
        };
        let mut text = format_failure(plan, shrunk_report, &failure_context);
        lead_with_original(&mut text, report, shrunk_report);
        if let Some(panic_location) = panic_location {
            text += &format!("  panicked at {panic_location}\n");
        }
        self.write_page(plan, shrunk_report, file.as_deref(), text.clone());
        self.lines.push(self.list_line(report, file.as_deref()));
        let trace_path = (!failure_context.trace_file.is_empty()).then_some(failure_context.trace_file.as_str());
        progress.print_above(|| self.report_failure(&text, trace_path));
        file
    }

    /// Returns whether a rerun in another process produces the same digest.
    fn is_deterministic(&self, report: &Report) -> Result<bool, Failure> {
        if self.run.no_verify_determinism || self.count > VERIFIED_MAX {
            return Ok(true);
        }
        let digests = BTreeMap::from([(report.seed, report.digest)]);
        let (_, diverged) = verify(&self.run.selection, &digests, 1, &AtomicBool::new(false)).or_exit(Exit::Io)?;
        Ok(diverged.is_empty())
    }

    /// Writes the trace of a failing run.
    fn write_trace(&mut self, plan: &Plan, report: &Report, shrunk_from: Option<u64>) -> Option<PathBuf> {
        if self.count > TRACES_MAX {
            return None;
        }
        let origin = Origin {
            seed: report.seed,
            commit: version::commit().to_string(),
            violated: None,
            shrunk_from_events: shrunk_from,
            story: String::new(),
        };
        let name = format!("{:x}", report.seed);
        let file = self.run.out.join(format!("{name}{TRACE_SUFFIX}"));
        let saved = trace(&name, version::core(), plan, report, origin).save(&file).or_exit(Exit::Io);
        match saved {
            Ok(()) => Some(file),
            Err(failure) => {
                self.first_error.get_or_insert(failure);
                None
            }
        }
    }

    /// Writes the HTML page for a failing run next to its trace, if HTML reports are requested.
    fn write_page(&mut self, plan: &Plan, report: &Report, trace: Option<&Path>, report_text: String) {
        let Some(trace) = trace.filter(|_| self.run.report_formats().contains(&ReportFormat::Html)) else { return };
        let name = format!("{:x}{PAGE_SUFFIX}", report.seed);
        // Analyze the causes only for a shrunk run, where that is fast.
        let why =
            (!report_text.is_empty()).then(|| analyze_causes(plan, &WallClockStopwatch::start(), WHY_MILLIS)).flatten();
        let report_text = if report_text.is_empty() {
            let commit = version::short_commit().to_owned();
            format_failure(
                plan,
                report,
                &FailureContext { commit, trace_file: trace.display().to_string(), ..FailureContext::default() },
            )
        } else {
            report_text
        };
        let (why, subject) = (why.as_ref(), &trace.display().to_string());
        let page = RunPage { plan, report, report_text, why, around: None, subject, bytes_max: PAGE_BYTES_MAX };
        let file = self.run.out.join(&name);
        let written =
            page.html().map_err(Failure::usage).and_then(|html| std::fs::write(&file, html).or_exit(Exit::Io));
        match written {
            Ok(()) => drop(self.pages.insert(report.seed, name)),
            Err(failure) => drop(self.first_error.get_or_insert(failure)),
        }
    }

    /// Formats a line of `failures.txt`: the seed, the kind of failure, the command that generates the run (merged
    /// lists may span scenarios) and the command that replays its trace.
    fn list_line(&self, report: &Report, file: Option<&Path>) -> String {
        let seed = report.seed;
        let sim_command = format!("quorate sim{} --seed {seed:#x}", self.run.selection.flags());
        let replay_command = file.map_or_default(|file| format!("  quorate replay {}", file.display()));
        format!("{seed:#x}  {}  {sim_command}{replay_command}", report.signature().unwrap_or_default())
    }

    /// Reports a failure. In text mode it is part of the result on stdout; in JSON modes it goes to stderr, because the
    /// seed's JSON line is the result.
    fn report_failure(&self, text: &str, file: Option<&str>) {
        if self.console.format == Format::Text {
            for line in text.lines() {
                print_line(self.console.color_verdict(line));
            }
        } else {
            print_stderr(text);
        }
        if self.run.report_formats().contains(&ReportFormat::Github) {
            let mut lines = text.lines();
            let (title, message) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default().trim());
            let replay = file.map_or_default(|file| format!(" — replay: quorate replay {file}"));
            // GitHub reads workflow commands from both streams, and stdout may carry machine-readable output.
            print_stderr(format_args!("{}\n", annotation(file, title, &format!("{message}{replay}"))));
        }
    }

    /// Writes `failures.txt` if any seed failed.
    pub(super) fn write_list(&mut self) -> Result<(), Failure> {
        if let Some(failure) = self.first_error.take() {
            return Err(failure);
        }
        // A single seed is usually taken from an existing list, so do not overwrite that list.
        if self.run.seed.is_some() {
            return Ok(());
        }
        if self.lines.is_empty() {
            return super::artefacts::remove_stale(&self.run.out.join(FAILURE_LIST));
        }
        self.lines.sort();
        std::fs::create_dir_all(&self.run.out).or_exit(Exit::Io)?;
        std::fs::write(self.run.out.join(FAILURE_LIST), self.lines.join("\n") + "\n").or_exit(Exit::Io)
    }

    /// Prints the number of additional failures of each kind.
    pub(super) fn print_remaining_counts(&self, console: &Console) {
        if console.format != Format::Text {
            return;
        }
        for (kind, (count, first)) in &self.kinds {
            if *count > 1 {
                print_line(format_args!("… and {} more of this kind: {kind} (first seed {first:#x})", count - 1));
            }
        }
    }
}

/// Starts the text of a shrunk failure with the violation of the seed itself, if shrinking changed it. The report files
/// have only that one, because they must not depend on how far shrinking got in its time.
fn lead_with_original(text: &mut String, original: &Report, shrunk: &Report) {
    let (Some(original), Some(shrunk)) = (original.first(), shrunk.first()) else { return };
    if let (true, Some((title, rest))) = (original.words != shrunk.words, text.split_once('\n')) {
        *text = format!("{title}\n  {}\n  shrunk   {}", escape(&original.words), rest.trim_start());
    }
}

/// Returns the trace or page file that the sweep would write over `path` if the corresponding seed failed.
pub(super) fn seed_file_at(run: &SweepArgs, path: &Path) -> Option<PathBuf> {
    let has_pages = run.report_formats().contains(&ReportFormat::Html);
    let is_seed_file = |name: &str| {
        let stem = name.strip_suffix(TRACE_SUFFIX).or_else(|| name.strip_suffix(PAGE_SUFFIX).filter(|_| has_pages));
        stem.and_then(|stem| u64::from_str_radix(stem, 16).ok()).is_some_and(|seed| run.range().contains(&seed))
    };
    // Files from an earlier sweep may be links to `path`. A directory that cannot be listed is treated as empty.
    let existing = std::fs::read_dir(&run.out).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let names = existing.chain(resolve(path).file_name().map(ToOwned::to_owned));
    names
        .filter(|name| name.to_str().is_some_and(is_seed_file))
        .map(|name| run.out.join(name))
        .find(|file| is_same_file(file, path))
}
