//! Runs every case with every seed, on several threads.

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_sim::failure::{FailureContext, format_failure, trace};
use quorate_sim::internal::measure;
use quorate_sim::{Plan, Report};
use quorate_traces::Origin;

use super::results::Run;
use super::setup::Setup;
use super::{metrics, plan};
use crate::shared::console::{Console, print_stderr};
use crate::shared::escape::escape;
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::version;

/// The name of the trace of a run that violates a property.
pub(super) const TRACE: &str = "violation.trace.jsonl";

/// The reason why a run has no results.
enum Stop {
    Violation(Box<(Plan, Report)>),
    Incomplete(String),
}

/// Returns the results of each run, case by case. The first run that fails ends the experiment.
pub(super) fn run_all(
    setups: &[Setup],
    (seeds, threads): (u64, usize),
    out: &Path,
    console: &Console,
) -> Result<Vec<Run>, Failure> {
    let jobs: Vec<(&Setup, u64)> = setups.iter().flat_map(|setup| (1..=seeds).map(move |seed| (setup, seed))).collect();
    let (next, state) = (AtomicUsize::new(0), Mutex::new((Vec::new(), console.progress(jobs.len() as u64, "runs"))));
    let work = || {
        while let Some((at, (setup, seed))) =
            Some(next.fetch_add(1, Ordering::Relaxed)).and_then(|at| Some((at, jobs.get(at)?)))
        {
            let result = run(setup, *seed);
            if result.is_err() {
                next.store(jobs.len(), Ordering::Relaxed);
            }
            let (results, progress) = &mut *state.lock().expect("no thread panics while holding the results");
            results.push((at, result));
            progress.update(results.len() as u64, || escape(&setup.name));
        }
    };
    std::thread::scope(|scope| (0..threads.min(jobs.len())).for_each(|_| drop(scope.spawn(work))));
    let (mut results, progress) = state.into_inner().expect("no thread panics while holding the results");
    progress.end();
    results.sort_by_key(|(at, _)| *at);
    results.into_iter().map(|(at, result)| result.map_err(|stop| explain(stop, jobs[at], out))).collect()
}

fn run(setup: &Setup, seed: u64) -> Result<Run, Stop> {
    let (plan, start) = (plan::build(setup, seed), plan::start(setup));
    let times: Vec<u64> = [start].into_iter().chain(setup.phases().iter().map(|phase| start + phase.to)).collect();
    let measurement = measure(&plan, &times).map_err(Stop::Incomplete)?;
    match measurement.report.first() {
        Some(_) => Err(Stop::Violation(Box::new((plan, measurement.report)))),
        None => Ok(Run { samples: metrics::of_run(setup, &plan, &measurement), findings: measurement.findings }),
    }
}

fn explain(stop: Stop, (setup, seed): (&Setup, u64), out: &Path) -> Failure {
    let run =
        if setup.name.is_empty() { format!("seed {seed}") } else { format!("case {:?}, seed {seed}", setup.name) };
    let (plan, report) = match stop {
        Stop::Violation(failed) => *failed,
        Stop::Incomplete(problem) => {
            let error =
                anyhow::anyhow!("{run}: {problem}, so there are no results; make the workload or the cluster smaller");
            return Failure { exit: Exit::Unknown, error };
        }
    };
    let (file, origin) = (out.join(TRACE), Origin { seed, commit: version::commit().to_owned(), ..Origin::default() });
    if let Err(failure) = trace("violation", version::core(), &plan, &report, origin).save(&file).or_exit(Exit::Io) {
        return failure;
    }
    let trace_file = file.display().to_string();
    let error =
        anyhow::anyhow!("{run} violates a property, so there are no results; run: quorate sim shrink {trace_file}");
    let context = FailureContext { commit: version::commit_state(), trace_file, ..FailureContext::default() };
    print_stderr(format_failure(&plan, &report, &context));
    Failure { exit: Exit::Violation, error }
}
