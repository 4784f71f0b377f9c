//! A test with its cluster: its first run, the plan of each seed, and the steps from a failed run to a report.
//!
//! A seed runs once without faults, so that its faults can be aimed at its calls, and then with them.

use std::path::Path;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use quorate_server::internal::FrontendLimits;
use quorate_sim::GenerateOptions;
use quorate_sim::internal::{CLIENTS_START, Findings, Tolerance, add_application_faults};
use quorate_traces::{Plan, PlanTrace};

use crate::config::ClusterConfig;
use crate::exposure::targets;
use crate::failure::Failure;
use crate::run::{Run, SLEEP_MAX, Stop, TIME_LIMIT_DEFAULT, run};
use crate::shrink::shrink;
use crate::sim::Sim;
use crate::supervision::{Purpose, Supervision};
use crate::traffic::first_difference;

/// The scenario name in the traces of these runs.
const SCENARIO: &str = "application";
/// After its faults, a test may make this many calls, and this multiple of those in its first run.
const CALLS_MAX_BASE: usize = 20_000;
const CALLS_MAX_FACTOR: usize = 10;

const NOT_DETERMINISTIC: &str = "the test is not deterministic: two runs of one seed differ. Look for the order of a HashMap, \
    select! without biased, the system's clock or random numbers, threads, and state that outlives a run";

pub(crate) type SharedTest<'a> = &'a (dyn Fn(Sim) -> LocalBoxFuture<'static, Findings> + Sync);

pub(crate) struct Subject<'a> {
    name: String,
    cluster: ClusterConfig,
    test: SharedTest<'a>,
    /// The user's limit, until the first run has shown how long the test takes.
    time_limit: Option<Duration>,
    calls_max: usize,
    tolerance: Tolerance,
}

/// A run that has failed, or has not repeated.
pub(crate) struct Suspect {
    run: Run,
    difference: Option<String>,
}

impl<'a> Subject<'a> {
    pub(crate) fn new(
        name: String,
        cluster: ClusterConfig,
        time_limit: Option<Duration>,
        test: SharedTest<'a>,
    ) -> Self {
        let tolerance = Tolerance { survives_lost_disk: false, survives_removal: false };
        Self { name, cluster, test, time_limit, calls_max: usize::MAX, tolerance }
    }

    /// Runs the test without faults, and learns from that what the seeds may take and meet.
    pub(crate) fn first_run(&mut self) -> Result<Run, Failure> {
        let has_own_limit = self.time_limit.is_some();
        let first = self.run_through_sleeps(&self.quiet_plan(0), Purpose::Test).map_err(Failure::new)?;
        let first = self.judge(first, true).map_err(|suspect| self.explain(None, *suspect))?;

        if !has_own_limit {
            self.time_limit = Some(TIME_LIMIT_DEFAULT + Duration::from_micros(first.report.sim_time - CLIENTS_START));
        }
        self.calls_max = CALLS_MAX_BASE + CALLS_MAX_FACTOR * first.journal.calls.len();
        self.tolerance = Tolerance {
            survives_lost_disk: first.requests.single_copies == 0,
            survives_removal: !first.journal.has_streams,
        };
        Ok(first)
    }

    /// Returns the run of a seed with its faults, or the one without them if that has failed.
    pub(crate) fn run_seed(&self, seed: u64, options: &GenerateOptions) -> Run {
        let mut plan = self.quiet_plan(seed);
        if !options.faults.is_empty() {
            let survey = self.rerun(&plan, Purpose::Survey);
            if survey.cause.is_some() {
                return survey;
            }
            add_application_faults(&mut plan, options, &targets(&survey.journal), self.tolerance);
        }
        self.rerun(&plan, Purpose::Test)
    }

    /// Runs the test once, under the faults of a trace.
    pub(crate) fn replay(&mut self, file: &Path) -> Result<(), Failure> {
        let invalid = |problem: String| Failure::new(format!("QUORATE_REPLAY: {problem}"));
        let plan = PlanTrace::load(file).map_err(|error| invalid(error.to_string()))?.plan;
        self.calls_max = CALLS_MAX_BASE + 2 * plan.frontend_inputs.len();

        let run = self.run_through_sleeps(&plan, Purpose::Show).map_err(invalid)?;
        if run.cause.is_some() {
            return Err(Failure::of_run(&self.name, Some(plan.shape.seed), &run, result(&run)));
        }
        println!("OK  under the faults of {}; no other seed was run", file.display());
        Ok(())
    }

    /// Returns the run if it has passed. A run that has failed, or `must_repeat`, is compared with a second one.
    pub(crate) fn judge(&self, run: Run, must_repeat: bool) -> Result<Run, Box<Suspect>> {
        if run.cause.is_none() && !must_repeat {
            return Ok(run);
        }
        // Each further run of a stuck test would take as long.
        if run.stop.is_some() {
            return Err(Box::new(Suspect { run, difference: None }));
        }

        let second = self.rerun(run.recording.live_plan(), Purpose::Test);
        let difference = first_difference(&run.traffic, &second.traffic).or_else(|| {
            (run.cause != second.cause)
                .then(|| format!("first run   {}\nsecond run  {}", result(&run), result(&second)))
        });
        if run.cause.is_none() && difference.is_none() { Ok(run) } else { Err(Box::new(Suspect { run, difference })) }
    }

    pub(crate) fn explain(&self, seed: Option<u64>, Suspect { mut run, difference }: Suspect) -> Failure {
        if let Some(difference) = difference {
            let message = format!("{NOT_DETERMINISTIC}\n{difference}\nthe first run's result: {}", result(&run));
            return Failure::of_run(&self.name, seed, &run, message);
        }
        if run.stop.is_none() {
            run = shrink(run, |plan| self.run(plan, Purpose::Test).ok());
            self.show(&run);
        }
        Failure::of_run(&self.name, seed, &run, result(&run))
    }

    /// Repeats a run for its output.
    pub(crate) fn show(&self, run: &Run) {
        self.rerun(run.recording.live_plan(), Purpose::Show);
    }

    fn quiet_plan(&self, seed: u64) -> Plan {
        let no_faults = GenerateOptions { faults: Vec::new(), ..GenerateOptions::default() };
        Plan { scenario: SCENARIO.to_owned(), ..self.cluster.deployment.frontend_plan(seed, &no_faults, 0) }
    }

    /// Runs a plan again with more time if it has met the default limit only because the test sleeps.
    fn run_through_sleeps(&mut self, plan: &Plan, purpose: Purpose) -> Result<Run, String> {
        let run = self.run(plan, purpose)?;
        if run.stop != Some(Stop::Asleep) || self.time_limit.is_some() {
            return Ok(run);
        }
        self.time_limit = Some(TIME_LIMIT_DEFAULT + SLEEP_MAX);
        self.run(plan, purpose)
    }

    fn rerun(&self, plan: &Plan, purpose: Purpose) -> Run {
        self.run(plan, purpose).expect("the first run had the same cluster")
    }

    fn run(&self, plan: &Plan, purpose: Purpose) -> Result<Run, String> {
        let time_limit = self.time_limit.unwrap_or(TIME_LIMIT_DEFAULT);
        let supervision = Supervision { name: &self.name, purpose, time_limit, calls_max: self.calls_max };
        let settings = (std::slice::from_ref(&self.cluster.sections), &FrontendLimits::default());

        let mark = |word: &str| {
            if purpose == Purpose::Show {
                println!("==== {word} of the reported run of {}, seed {:#x} ====", self.name, plan.shape.seed);
            }
        };
        mark("start");
        let result = run(plan, settings, Some(supervision), self.test);
        mark("end");
        result
    }
}

fn result(run: &Run) -> String {
    run.report
        .first()
        .map_or("passed".to_owned(), |violation| format!("{}: {}", violation.property.name(), violation.words))
}
