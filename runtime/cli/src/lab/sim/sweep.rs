//! Runs a sweep: simulates seeds on all cores, reports each failure as soon as it is found, and prints a summary at the
//! end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Instant;

use quorate_sim::failure::SeedLine;
use quorate_sim::internal::sweep_runs;
use quorate_sim::runner::{Summary, Sweep, SweepEvent, SweepReport, SweepSpec, sweep_with};

use super::artefacts::{PAGE, ReportFormat, report_files, write_reports};
use super::failures::{Failures, seed_file_at};
use super::select::{Faults, Selection};
use super::verify::{describe_divergence, verify};
use super::{SweepArgs, history, summary};
use crate::html::sweep::{SeedCosts, SweepPage};
use crate::shared::console::{Console, Format, Progress, ignore_broken_pipe, print_stderr};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::units;
use crate::shared::version;

/// One in this many seeds is run twice to verify determinism. Failing seeds are always rerun.
const VERIFIED_ONE_IN: u64 = 20;
/// Maximum number of nondeterministic seeds for which the point of divergence is located and reported.
const DIVERGENCES_REPORTED_MAX: usize = 2;

/// The state shared by a sweep's threads.
struct SweepState<'a> {
    progress: Progress,
    failures: Failures<'a>,
    out: Box<dyn std::io::Write + Send>,
    written: std::io::Result<()>,
    costs: SeedCosts,
    /// The digests of the seeds that will be rerun.
    to_verify: BTreeMap<u64, u64>,
    done: u64,
}

pub(super) fn run(run: &SweepArgs, console: &Console) -> CommandResult {
    if run.count() == 0 {
        return Err(Failure { exit: Exit::NothingRun, error: anyhow::anyhow!("no seeds selected") });
    }
    run.selection.check()?;
    report_files("--out", &run.out, &run.report_formats())
        .writes("--out", run.file.output.as_deref().and_then(|output| seed_file_at(run, output)))
        .writes("--output", &run.file.output)
        .writes("--history", &run.history)
        .reads(run.selection.config_file())
        .check()?;
    // The time limit stops only the sweep; a signal also stops the determinism check that follows it.
    let (interrupted, terminated) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted)).or_exit(Exit::Io)?;
    }
    signal_hook::flag::register(signal_hook::consts::SIGTERM, Arc::clone(&terminated)).or_exit(Exit::Io)?;
    let started = Instant::now();
    summary::print_header(run, console);
    let state = Mutex::new(SweepState {
        progress: console.progress(run.count(), "seeds"),
        failures: Failures::new(run, console),
        out: console.shared_result_writer(&run.file)?,
        written: Ok(()),
        costs: SeedCosts::default(),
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
    let is_cancelled = || is_out_of_time() || interrupted.load(Ordering::Relaxed);
    let on_event = |outcome: SweepEvent<'_>| {
        state
            .lock()
            .expect("no thread panics while holding the sweep state")
            .on_seed_finished(&outcome, console, started);
    };
    let summary = run_seeds(&run.selection, &sweep_options, &is_cancelled, &on_event);
    let stopped = match (interrupted.load(Ordering::Relaxed), terminated.load(Ordering::Relaxed)) {
        (false, _) => None,
        (true, false) => Some(Exit::Interrupted),
        (true, true) => Some(Exit::Terminated),
    };
    let mut state = state.into_inner().expect("no thread panics while holding the sweep state");
    if run.no_verify_determinism {
        state.to_verify.clear();
    }
    let (verified, mut diverged) =
        verify(&run.selection, &state.to_verify, run.threads(), &interrupted).or_exit(Exit::Io)?;
    for seed in diverged.iter().take(DIVERGENCES_REPORTED_MAX) {
        let divergence = describe_divergence(&run.selection, *seed).or_exit(Exit::Io)?;
        state.progress.print_above(|| print_stderr(format_args!("NONDETERMINISTIC  seed {seed:#x}\n{divergence}")));
    }
    diverged.extend(state.failures.nondeterministic());
    state.progress.end();
    if let (Some(file), Some(seed), 1) = (&run.history, run.seed, summary.seeds) {
        let plan = run.selection.generate(seed);
        history::write(file, &plan, &quorate_sim::run(&plan), console)?;
    }
    warn_if_faults_unused(run, &summary, console);
    ignore_broken_pipe(state.written)?;
    let results = summary::SweepResults {
        summary: &summary,
        diverged: &diverged,
        verified,
        took: started.elapsed(),
        uncovered: match run.selection.scenario.resp() {
            _ if !run.require_coverage => Vec::new(),
            Some(_) => summary.audit.uncovered_in_request_path(),
            None => summary.audit.uncovered(&sweep_options.options),
        },
    };
    state.failures.write_list()?;
    let (scenario, (part, shards)) = (run.selection.scenario.name(), run.shard());
    let parameters =
        SweepSpec::new(version::commit(), version::core(), scenario, &run.selection.flags(), run.range(), shards);
    // Failing seeds are also rerun, but the report already has their count.
    let mut report = SweepReport::new(parameters, part, &summary, results.verified, diverged.clone());
    report.is_out_of_time = is_out_of_time() && stopped.is_none() && summary.seeds > 0;
    let summary_text = summary::text(run, false, &results);
    let (costs, pages) = (Some(&state.costs), state.failures.pages());
    // A single seed is usually taken from the reports of a sweep, which then stay.
    if run.seed.is_none() || !run.report_formats().is_empty() {
        let page = SweepPage { report: &report, report_text: &summary_text, costs, pages };
        write_reports(&page, &results.uncovered, &run.out, &run.report_formats())?;
    }
    if run.report_formats().contains(&ReportFormat::Html) {
        console.note(format_args!("HTML report: {}", run.out.join(PAGE).display()));
    }
    state.failures.print_remaining_counts(console);
    ignore_broken_pipe(
        state.out.write_all(summary::render(run, console, &results).as_bytes()).and_then(|()| state.out.flush()),
    )?;
    Ok(exit(&summary, &results, stopped))
}

fn run_seeds(
    selection: &Selection,
    sweep: &Sweep,
    is_cancelled: &(dyn Fn() -> bool + Sync),
    on_event: &(dyn Fn(SweepEvent<'_>) + Sync),
) -> Summary {
    let Some(resp) = selection.scenario.resp() else {
        return sweep_with(&|seed| selection.generate(seed), sweep, is_cancelled, on_event);
    };
    let run = |seed| {
        let plan = selection.initial_plan(seed);
        let (recording, report) = (resp.run)(&plan);
        // Only a failure needs the recorded inputs.
        Some((if report.first().is_some() { recording.to_plan() } else { plan }, report))
    };
    sweep_runs(&run, sweep, is_cancelled, on_event)
}

/// Warns if `--faults` names kinds of faults, but no seed had any of them.
fn warn_if_faults_unused(run: &SweepArgs, summary: &Summary, console: &Console) {
    let Faults { kinds, argument } = &run.selection.faults;
    let is_used = summary.audit.kinds().any(|(kind, count)| kinds.contains(&kind) && count.planned > 0);
    if argument != "all" && !kinds.is_empty() && summary.seeds > 0 && !is_used {
        let scenario = run.selection.scenario.name();
        console.print_diagnostic(
            "warning",
            format!("--faults {argument}: scenario {scenario} generated no such fault for these seeds"),
        );
    }
}

/// Returns the microseconds since the first call.
fn micros() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_micros() as u64
}

/// Returns the exit code. `stopped` is the code of the signal that ended the sweep, if any. Reaching the time limit is
/// not a failure.
fn exit(summary: &Summary, results: &summary::SweepResults<'_>, stopped: Option<Exit>) -> Exit {
    if !results.diverged.is_empty() {
        Exit::Diverged
    } else if summary.failures() > 0 || !results.uncovered.is_empty() {
        Exit::Violation
    } else if let Some(stopped) = stopped {
        stopped
    } else if !summary.bad.is_empty() || summary.seeds == 0 {
        Exit::Unknown
    } else {
        Exit::Ok
    }
}

impl SweepState<'_> {
    fn on_seed_finished(&mut self, outcome: &SweepEvent<'_>, console: &Console, started: Instant) {
        let (SweepEvent::Passed(report, took) | SweepEvent::Failed(_, report, took)) = outcome;
        self.done += 1;
        self.costs.add(report.seed, report.events, took.0);
        if report.seed.is_multiple_of(VERIFIED_ONE_IN) {
            self.to_verify.insert(report.seed, report.digest);
        }
        let trace = match outcome {
            SweepEvent::Failed(plan, report, _) => self.failures.on_failure(plan, report, &self.progress),
            SweepEvent::Passed(..) => None,
        };
        if console.format == Format::Jsonl && self.written.is_ok() {
            let line = SeedLine { trace, ..SeedLine::of(report) };
            self.written =
                writeln!(self.out, "{}", serde_json::to_string(&line).expect("serializing plain data cannot fail"));
        }
        let (done, failures) = (self.done, self.failures.len());
        self.progress.update(done, || {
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
    use quorate_sim::runner::sweep;
    use quorate_sim::{GenerateOptions, VerdictWord};
    use std::collections::BTreeSet;
    use std::time::Duration;

    /// Runs a small sweep of a scenario.
    fn run_small_sweep(scenario: Scenario) -> Summary {
        let options = GenerateOptions::of(scenario);
        let sweep_options = Sweep { options, seeds: 0..20, shard: (0, 1), threads: 1, failures_max: None, micros };
        sweep(&sweep_options, &|| false, &|_| {})
    }

    #[test]
    fn exit_code_prefers_nondeterminism_then_violation_then_signal() {
        let code = |summary: &Summary, diverged: &[u64], uncovered: &[&'static str], stopped| {
            let diverged = BTreeSet::from_iter(diverged.iter().copied());
            let (took, uncovered) = (Duration::ZERO, uncovered.to_vec());
            exit(
                summary,
                &summary::SweepResults { summary, diverged: &diverged, verified: 3, took, uncovered },
                stopped,
            )
        };
        let (passing, failing) = (run_small_sweep(Scenario::Quiet), run_small_sweep(Scenario::UnsafeQuorum));
        assert!(passing.failures() == 0 && failing.failures() > 0);
        assert_eq!(code(&passing, &[], &[], None), Exit::Ok);
        assert_eq!(code(&passing, &[], &["rot"], None), Exit::Violation);
        assert_eq!(code(&failing, &[], &[], None), Exit::Violation);
        assert_eq!(code(&failing, &[1], &["rot"], None), Exit::Diverged);
        let stopped = Summary { interrupted: true, ..run_small_sweep(Scenario::Quiet) };
        for signal in [Exit::Interrupted, Exit::Terminated] {
            assert_eq!(code(&stopped, &[], &[], Some(signal)), signal);
        }
        assert_eq!(code(&stopped, &[], &[], None), Exit::Ok, "reaching the time limit is not a failure");
        let mut unknown = failing;
        unknown.bad.iter_mut().for_each(|bad| bad.verdict = VerdictWord::Unknown);
        assert_eq!(code(&unknown, &[], &[], None), Exit::Unknown);
        assert_eq!(code(&Summary::default(), &[], &[], None), Exit::Unknown, "the time ran out in the first seed");
    }
}
