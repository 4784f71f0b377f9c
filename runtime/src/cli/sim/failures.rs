//! What a sweep does with the seeds that fail: run again, make smaller, write down, tell.
//!
//! The first of each kind is told in full, at most three kinds; the others are counted. Every failing seed gets a trace,
//! up to a bound, and a line in `failures.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use quorate_sim::causality::why;
use quorate_sim::failure::{Circumstances, block, trace};
use quorate_sim::shrink::shrink;
use quorate_sim::{Plan, Report};
use quorate_traces::Origin;

use super::artefacts::{FAILURE_LIST, Form, annotation};
use super::verify::{parting, verify};
use super::{Run, WallTime};
use crate::cli::console::{Console, Format, Progress, print_line, tell};
use crate::cli::exit::{Exit, Failure, OrExit};
use crate::cli::files::{is_same_file, resolve};
use crate::cli::{panics, version};
use crate::html::run::Picture;

/// Kinds of failures that are told in full.
const TOLD_MAX: usize = 3;
/// Failing seeds whose traces are written.
const WRITTEN_MAX: u64 = 1_000;
/// Failing seeds that are drawn, beside the first of each kind; how large each page may be, and how long to ask what a
/// failure needs.
const PAGES_MAX: usize = 20;
const PAGE_BYTES_MAX: u64 = 2_000_000;
const WHY_MILLIS: u64 = 2_000;
/// Failing seeds that are run again, each in a process of its own.
const VERIFIED_MAX: u64 = 1_000;
/// The files of a failing seed are named with the seed in hexadecimal and one of these.
const TRACE_SUFFIX: &str = ".trace.jsonl";
const PAGE_SUFFIX: &str = ".html";

pub(super) struct Failures<'a> {
    run: &'a Run,
    console: &'a Console,
    /// How many seeds of each kind, and the first of them.
    kinds: BTreeMap<String, (u64, u64)>,
    lines: Vec<String>,
    count: u64,
    unstable: BTreeSet<u64>,
    /// The pages of failing runs, by seed.
    pages: BTreeMap<u64, String>,
    /// The first error in writing a trace.
    failed: Option<Failure>,
}

impl<'a> Failures<'a> {
    pub(super) fn new(run: &'a Run, console: &'a Console) -> Self {
        Failures {
            run,
            console,
            kinds: BTreeMap::new(),
            lines: Vec::new(),
            count: 0,
            unstable: BTreeSet::new(),
            pages: BTreeMap::new(),
            failed: None,
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.count
    }

    /// Failing seeds that came out otherwise when run again.
    pub(super) fn unstable(&self) -> &BTreeSet<u64> {
        &self.unstable
    }

    /// The names of the pages that were drawn of failing runs, by seed.
    pub(super) fn pages(&self) -> &BTreeMap<u64, String> {
        &self.pages
    }

    /// A seed has failed. Returns where its trace is, if one was written.
    pub(super) fn on(&mut self, plan: &Plan, report: &Report, progress: &Progress) -> Option<PathBuf> {
        self.count += 1;
        let place = panics::place();
        match self.is_stable(report) {
            Ok(true) => {}
            Ok(false) => {
                self.unstable.insert(report.seed);
                let parting = parting(&self.run.selection, report.seed).unwrap_or_else(|error| error.to_string());
                let text = format!("NONDETERMINISTIC  seed {:#x}  two processes differ\n{parting}", report.seed);
                progress.above(|| self.tell(&text, None));
                return None;
            }
            Err(failure) => drop(self.failed.get_or_insert(failure)),
        }
        let kind = report.signature().unwrap_or_default();
        let told_kinds = self.kinds.len();
        let known = self.kinds.entry(kind).or_insert((0, report.seed));
        known.0 += 1;
        if known.0 > 1 || told_kinds >= TOLD_MAX {
            let file = self.keep(plan, report, None);
            if self.pages.len() < PAGES_MAX {
                self.draw(plan, report, file.as_deref(), String::new());
            }
            self.lines.push(self.line(report, file.as_deref()));
            return file;
        }
        let budget = self.run.shrink.as_millis() as u64;
        let small = shrink(plan, &WallTime::start(), budget);
        let (plan, small_report) = small.as_ref().map_or((plan, report), |small| (&small.plan, &small.report));
        let file = self.keep(plan, small_report, Some(report.events));
        let about = Circumstances {
            commit: version::commit_state(),
            trace_file: file.as_ref().map(|file| file.display().to_string()).unwrap_or_default(),
            seed_command: format!("quorate sim{} --seed {:#x}", self.run.selection.flags(), report.seed),
            shrunk_from_events: Some(report.events),
        };
        let mut text = block(plan, small_report, &about);
        if let Some(place) = place {
            text += &format!("  panicked at {place}\n");
        }
        self.draw(plan, small_report, file.as_deref(), text.clone());
        self.lines.push(self.line(report, file.as_deref()));
        let told = (!about.trace_file.is_empty()).then_some(about.trace_file.as_str());
        progress.above(|| self.tell(&text, told));
        file
    }

    /// Whether another process comes to the same digest.
    fn is_stable(&self, report: &Report) -> Result<bool, Failure> {
        if self.run.no_verify_determinism || self.count > VERIFIED_MAX {
            return Ok(true);
        }
        let digests = BTreeMap::from([(report.seed, report.digest)]);
        let (_, diverged) = verify(&self.run.selection, &digests, 1, &AtomicBool::new(false)).or_exit(Exit::Io)?;
        Ok(diverged.is_empty())
    }

    /// Writes the trace of a failing run.
    fn keep(&mut self, plan: &Plan, report: &Report, shrunk_from: Option<u64>) -> Option<PathBuf> {
        if self.count > WRITTEN_MAX {
            return None;
        }
        let origin = Origin {
            seed: report.seed,
            commit: version::COMMIT.to_string(),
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
                self.failed.get_or_insert(failure);
                None
            }
        }
    }

    /// Draws a failing run beside its trace, if pages are asked for.
    fn draw(&mut self, plan: &Plan, report: &Report, trace: Option<&Path>, words: String) {
        let Some(trace) = trace.filter(|_| self.run.forms().contains(&Form::Html)) else { return };
        let name = format!("{:x}{PAGE_SUFFIX}", report.seed);
        // A run that was made small is asked about soon.
        let why = (!words.is_empty()).then(|| why(plan, &WallTime::start(), WHY_MILLIS)).flatten();
        let words = if words.is_empty() {
            let commit = version::short_commit().to_owned();
            block(
                plan,
                report,
                &Circumstances { commit, trace_file: trace.display().to_string(), ..Circumstances::default() },
            )
        } else {
            words
        };
        let (why, subject) = (why.as_ref(), &trace.display().to_string());
        let picture = Picture { plan, report, words, why, around: None, subject, bytes_max: PAGE_BYTES_MAX };
        let file = self.run.out.join(&name);
        let written =
            picture.html().map_err(Failure::usage).and_then(|html| std::fs::write(&file, html).or_exit(Exit::Io));
        match written {
            Ok(()) => drop(self.pages.insert(report.seed, name)),
            Err(failure) => drop(self.failed.get_or_insert(failure)),
        }
    }

    /// Seed, kind, the command that draws it (a list may be merged from several scenarios), and the one for its trace.
    fn line(&self, report: &Report, file: Option<&Path>) -> String {
        let seed = report.seed;
        let drawn = format!("quorate sim{} --seed {seed:#x}", self.run.selection.flags());
        let again = file.map(|file| format!("  quorate replay {}", file.display())).unwrap_or_default();
        format!("{seed:#x}  {}  {drawn}{again}", report.signature().unwrap_or_default())
    }

    /// A failure is a result in text; in machine output its line is the result, and this goes to whoever watches.
    fn tell(&self, text: &str, file: Option<&str>) {
        if self.console.format == Format::Text {
            for line in text.lines() {
                print_line(self.console.verdict(line));
            }
        } else {
            tell(text);
        }
        if self.run.forms().contains(&Form::Github) {
            let mut lines = text.lines();
            let (title, words) = (lines.next().unwrap_or_default(), lines.next().unwrap_or_default().trim());
            let replay = file.map(|file| format!(" — replay: quorate replay {file}")).unwrap_or_default();
            // A workflow command is read from either stream, and stdout may be a machine's.
            tell(format_args!("{}\n", annotation(file, title, &format!("{words}{replay}"))));
        }
    }

    /// Writes `failures.txt`, if there is anything to write.
    pub(super) fn write_list(&mut self) -> Result<(), Failure> {
        if let Some(failure) = self.failed.take() {
            return Err(failure);
        }
        // A single seed is mostly one of a list: that stays.
        if self.lines.is_empty() || self.run.seed.is_some() {
            return Ok(());
        }
        self.lines.sort();
        std::fs::create_dir_all(&self.run.out).or_exit(Exit::Io)?;
        std::fs::write(self.run.out.join(FAILURE_LIST), self.lines.join("\n") + "\n").or_exit(Exit::Io)
    }

    /// Tells how many more there were of each kind.
    pub(super) fn print_rest(&self, console: &Console) {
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

/// The trace or page of a seed that the sweep would write to the same file as `path`, if that seed fails.
pub(super) fn seed_file_at(run: &Run, path: &Path) -> Option<PathBuf> {
    let has_pages = run.forms().contains(&Form::Html);
    let is_seed_file = |name: &str| {
        let stem = name.strip_suffix(TRACE_SUFFIX).or_else(|| name.strip_suffix(PAGE_SUFFIX).filter(|_| has_pages));
        stem.and_then(|stem| u64::from_str_radix(stem, 16).ok()).is_some_and(|seed| run.range().contains(&seed))
    };
    // Files from an earlier sweep may be links to `path`. A folder that cannot be listed is taken as empty.
    let existing = std::fs::read_dir(&run.out).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let names = existing.chain(resolve(path).file_name().map(ToOwned::to_owned));
    names
        .filter(|name| name.to_str().is_some_and(is_seed_file))
        .map(|name| run.out.join(name))
        .find(|file| is_same_file(file, path))
}
