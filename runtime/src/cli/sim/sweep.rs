//! Runs a sweep: simulates seeds on all cores, reports each failure as soon as it is found, and prints a summary at the
//! end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Instant;

use quorate_sim::failure::SeedLine;
use quorate_sim::runner::{News, Summary, Sweep, sweep};
use quorate_sim::summary::{Swept, Tally};

use super::artefacts::{Form, PAGE, report_files, write_reports};
use super::failures::{Failures, seed_file_at};
use super::verify::{parting, verify};
use super::{Run, summary};
use crate::cli::console::{Console, Format, Progress, finish, tell};
use crate::cli::exit::{Ended, Exit, Failure, OrExit};
use crate::cli::{panics, units, version};
use crate::html::sweep::{Costs, Picture};

/// One in this many seeds is run twice to verify determinism. Failing seeds are always rerun.
const VERIFIED_ONE_IN: u64 = 20;
/// Maximum number of nondeterministic seeds for which the point of divergence is located and reported.
const TOLD_MAX: usize = 2;

/// The state shared by a sweep's threads.
struct Watch<'a> {
    progress: Progress,
    failures: Failures<'a>,
    out: Box<dyn std::io::Write + Send>,
    written: std::io::Result<()>,
    costs: Costs,
    /// The digests of the seeds that will be rerun.
    to_verify: BTreeMap<u64, u64>,
    done: u64,
}

pub(super) fn run(run: &Run, console: &Console) -> Ended {
    if run.count() == 0 {
        return Err(Failure { exit: Exit::NothingRun, error: anyhow::anyhow!("no seeds selected") });
    }
    report_files("--out", &run.out, &run.forms())
        .writes("--out", run.file.output.as_deref().and_then(|output| seed_file_at(run, output)))
        .writes("--output", &run.file.output)
        .check()?;
    panics::quiet();
    // The time limit stops only the sweep; a signal also stops the determinism check that follows it.
    let (interrupted, terminated) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted)).or_exit(Exit::Io)?;
    }
    signal_hook::flag::register(signal_hook::consts::SIGTERM, Arc::clone(&terminated)).or_exit(Exit::Io)?;
    let started = Instant::now();
    if console.format == Format::Text {
        summary::head(run, console);
    }
    let watch = Mutex::new(Watch {
        progress: console.progress(run.count(), "seeds"),
        failures: Failures::new(run, console),
        out: console.result_from_threads(&run.file)?,
        written: Ok(()),
        costs: Costs::default(),
        to_verify: BTreeMap::new(),
        done: 0,
    });
    let sweep_options = Sweep {
        options: run.selection.options(),
        seeds: run.range(),
        shard: run.shard(),
        threads: run.threads(),
        failures_max: run.fail_fast,
        micros,
    };
    let is_out_of_time = || run.time.is_some_and(|time| started.elapsed() >= time);
    let summary = sweep(&sweep_options, &|| is_out_of_time() || interrupted.load(Ordering::Relaxed), &|news| {
        watch.lock().expect("no thread panics while holding the sweep state").on(&news, console, started);
    });
    let stopped = match (interrupted.load(Ordering::Relaxed), terminated.load(Ordering::Relaxed)) {
        (false, _) => None,
        (true, false) => Some(Exit::Interrupted),
        (true, true) => Some(Exit::Terminated),
    };
    let mut watch = watch.into_inner().expect("no thread panics while holding the sweep state");
    if run.no_verify_determinism {
        watch.to_verify.clear();
    }
    let (verified, mut diverged) =
        verify(&run.selection, &watch.to_verify, run.threads(), &interrupted).or_exit(Exit::Io)?;
    for seed in diverged.iter().take(TOLD_MAX) {
        let parting = parting(&run.selection, *seed).or_exit(Exit::Io)?;
        watch.progress.above(|| tell(format_args!("NONDETERMINISTIC  seed {seed:#x}\n{parting}")));
    }
    diverged.extend(watch.failures.unstable());
    watch.progress.end();
    finish(watch.written)?;
    let findings = summary::Findings {
        summary: &summary,
        diverged: &diverged,
        verified,
        took: started.elapsed(),
        uncovered: if run.require_coverage { summary.audit.uncovered(&sweep_options.options) } else { Vec::new() },
    };
    watch.failures.write_list()?;
    let (scenario, (part, shards)) = (run.selection.scenario.name(), run.shard());
    let swept = Swept::new(version::COMMIT, version::core(), scenario, &run.selection.flags(), run.range(), shards);
    // Failing seeds are also rerun, but the report already has their count.
    let tally = Tally::new(swept, part, &summary, findings.verified, diverged.clone());
    let words = summary::text(run, false, &findings);
    let (costs, pages) = (Some(&watch.costs), watch.failures.pages());
    write_reports(&Picture { tally: &tally, words: &words, costs, pages }, &run.out, &run.forms())?;
    if run.forms().contains(&Form::Html) {
        console.note(format_args!("HTML report: {}", run.out.join(PAGE).display()));
    }
    watch.failures.print_rest(console);
    finish(watch.out.write_all(summary::render(run, console, &findings).as_bytes()).and_then(|()| watch.out.flush()))?;
    Ok(exit(&summary, &findings, stopped))
}

/// Returns the microseconds since the first call.
fn micros() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_micros() as u64
}

/// Returns the exit code. `stopped` is the code of the signal that ended the sweep, if any. Reaching the time limit is
/// not a failure.
fn exit(summary: &Summary, findings: &summary::Findings<'_>, stopped: Option<Exit>) -> Exit {
    if !findings.diverged.is_empty() {
        Exit::Diverged
    } else if summary.failures() > 0 || !findings.uncovered.is_empty() {
        Exit::Violation
    } else if let Some(stopped) = stopped {
        stopped
    } else if !summary.bad.is_empty() {
        Exit::Unknown
    } else if summary.seeds == 0 {
        Exit::NothingRun
    } else {
        Exit::Ok
    }
}

impl Watch<'_> {
    fn on(&mut self, news: &News<'_>, console: &Console, started: Instant) {
        let (News::Passed(report, took) | News::Failed(_, report, took)) = news;
        self.done += 1;
        self.costs.add(report.seed, report.events, took.0);
        if report.seed.is_multiple_of(VERIFIED_ONE_IN) {
            self.to_verify.insert(report.seed, report.digest);
        }
        let trace = match news {
            News::Failed(plan, report, _) => self.failures.on(plan, report, &self.progress),
            News::Passed(..) => None,
        };
        if console.format == Format::Jsonl && self.written.is_ok() {
            let line = SeedLine { trace, ..SeedLine::of(report) };
            self.written =
                writeln!(self.out, "{}", serde_json::to_string(&line).expect("serializing plain data cannot fail"));
        }
        let (done, failures) = (self.done, self.failures.len());
        self.progress.at(done, || {
            let rate = done as f64 / started.elapsed().as_secs_f64().max(1e-3);
            let failed = if failures == 0 { String::new() } else { format!(", {failures} FAILED") };
            format!("{} seeds/s{failed}", units::grouped(rate as u64))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_sim::generate::Scenario;
    use quorate_sim::{DrawOptions, VerdictWord};
    use std::collections::BTreeSet;
    use std::time::Duration;

    /// Runs a small sweep of a scenario.
    fn swept(scenario: Scenario) -> Summary {
        let options = DrawOptions::of(scenario);
        let sweep_options = Sweep { options, seeds: 0..20, shard: (0, 1), threads: 1, failures_max: None, micros };
        sweep(&sweep_options, &|| false, &|_| {})
    }

    #[test]
    fn two_different_runs_of_one_seed_weigh_more_than_a_violation_and_that_more_than_an_interruption() {
        let code = |summary: &Summary, diverged: &[u64], uncovered: &[&'static str], stopped| {
            let diverged = BTreeSet::from_iter(diverged.iter().copied());
            let (took, uncovered) = (Duration::ZERO, uncovered.to_vec());
            exit(summary, &summary::Findings { summary, diverged: &diverged, verified: 3, took, uncovered }, stopped)
        };
        let (sound, broken) = (swept(Scenario::Quiet), swept(Scenario::UnsafeQuorum));
        assert!(sound.failures() == 0 && broken.failures() > 0);
        assert_eq!(code(&sound, &[], &[], None), Exit::Ok);
        assert_eq!(code(&sound, &[], &["rot"], None), Exit::Violation);
        assert_eq!(code(&broken, &[], &[], None), Exit::Violation);
        assert_eq!(code(&broken, &[1], &["rot"], None), Exit::Diverged);
        let stopped = Summary { interrupted: true, ..swept(Scenario::Quiet) };
        for signal in [Exit::Interrupted, Exit::Terminated] {
            assert_eq!(code(&stopped, &[], &[], Some(signal)), signal);
        }
        assert_eq!(code(&stopped, &[], &[], None), Exit::Ok, "reaching the time limit is not a failure");
        let mut unknown = broken;
        unknown.bad.iter_mut().for_each(|bad| bad.verdict = VerdictWord::Unknown);
        assert_eq!(code(&unknown, &[], &[], None), Exit::Unknown);
        assert_eq!(code(&Summary::default(), &[], &[], None), Exit::NothingRun);
    }
}
