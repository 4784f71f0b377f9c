//! Runs a test on many seeds, on all cores, and reports the lowest seed that fails.
//!
//! A first run without faults measures how long the test takes, so that the faults of the seeds begin while it works.

use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, Scope, ScopedJoinHandle};

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use quorate_sim::GenerateOptions;
use quorate_sim::internal::{CLIENTS_START, Findings};
use quorate_traces::{FaultKind, Plan, PlanTrace};

use crate::config::ClusterConfig;
use crate::failure::Failure;
use crate::network::lock;
use crate::run::{Run, run};
use crate::shrink::shrink;
use crate::sim::Sim;
use crate::traffic::first_difference;

/// The scenario name in the traces of these runs.
const SCENARIO: &str = "application";
/// One seed in this many runs twice, as does every failure.
const VERIFIED_ONE_IN: u64 = 10;
/// Scripts run on the seed's thread, and need as much stack as in a server.
const STACK_BYTES: usize = 16 << 20;

const NOT_DETERMINISTIC: &str = "the test is not deterministic: two runs of one seed differ. Look for the order of a HashMap, \
    select! without biased, the system's clock or random numbers, threads, and state that outlives a run";
const NO_SUCCESS: &str = "no request for a key succeeded, so the test has checked nothing";

/// The settings of a simulation.
#[derive(Clone, Debug)]
#[must_use = "a simulation does nothing until it is run"]
pub struct Simulation {
    config: String,
    seeds: Range<u64>,
    options: GenerateOptions,
}

/// A test with its cluster.
struct Subject<'a> {
    name: String,
    cluster: ClusterConfig,
    test: &'a (dyn Fn(Sim) -> LocalBoxFuture<'static, Findings> + Sync),
}

/// A run that has failed, or has not repeated.
struct Suspect {
    run: Run,
    difference: Option<String>,
}

impl Default for Simulation {
    fn default() -> Self {
        Self::new()
    }
}

impl Simulation {
    /// Simulates three nodes with the server's defaults, on the seeds 0 to 199, with all kinds of faults.
    pub fn new() -> Self {
        Self { config: String::new(), seeds: 0..200, options: GenerateOptions::default() }
    }

    /// Takes the members, keyspaces, timeouts and `[redis]` settings from the text of a node's configuration file. If it
    /// names no members, there are three.
    pub fn config(self, toml: impl Into<String>) -> Self {
        Self { config: toml.into(), ..self }
    }

    /// Sets the seeds. The environment variable `QUORATE_SEED` replaces them with one.
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self { seeds, ..self }
    }

    /// Allows only these kinds of faults. [`FaultKind::ClientGone`] stands for all faults of the clients' connections.
    pub fn faults(mut self, kinds: impl IntoIterator<Item = FaultKind>) -> Self {
        self.options.faults = kinds.into_iter().collect();
        self
    }

    /// Runs a test on every seed. A panic in any of its tasks fails it.
    ///
    /// # Panics
    /// Panics with the text of the [`Failure`].
    #[track_caller]
    pub fn run<F: Future<Output = ()> + 'static>(self, test: impl Fn(Sim) -> F + Sync) {
        if let Err(failure) = self.try_run(test) {
            panic!("{failure}");
        }
    }

    /// Like [`Self::run`], but returns the failure.
    ///
    /// # Errors
    /// Fails if the test panics, hangs or is not deterministic, if none of its requests succeeds, or if a setting is invalid.
    pub fn try_run<F: Future<Output = ()> + 'static>(self, test: impl Fn(Sim) -> F + Sync) -> Result<(), Failure> {
        let subject = Subject {
            // The test harness names a test's thread after it.
            name: thread::current().name().unwrap_or("test").to_owned(),
            cluster: ClusterConfig::parse(&self.config).map_err(|problems| Failure::new(problems.to_string()))?,
            test: &|sim| test(sim).map(|()| Findings::default()).boxed_local(),
        };
        thread::scope(|scope| join(spawn(scope, || self.run_subject(&subject))))
    }

    fn run_subject(&self, subject: &Subject<'_>) -> Result<(), Failure> {
        if let Some(file) = std::env::var_os("QUORATE_REPLAY").filter(|file| !file.is_empty()) {
            return subject.replay(Path::new(&file));
        }
        let single = seed_from_environment()?;
        let seeds = single.map_or(self.seeds.clone(), |seed| seed..seed.saturating_add(1));
        if seeds.is_empty() {
            return Err(Failure::new(format!("the range of seeds {seeds:?} is empty")));
        }

        let no_faults = GenerateOptions { faults: Vec::new(), ..GenerateOptions::default() };
        let first = subject.run(&subject.plan(0, &no_faults, 0)).map_err(Failure::new)?;
        let first = subject.judge(first, true).map_err(|suspect| subject.explain(None, *suspect))?;
        if first.requests.succeeded == 0 {
            return Err(Failure::new(NO_SUCCESS));
        }
        self.sweep(subject, seeds, first.report.sim_time - CLIENTS_START)
    }

    fn sweep(&self, subject: &Subject<'_>, seeds: Range<u64>, span: u64) -> Result<(), Failure> {
        let remaining = Mutex::new(seeds.clone());
        let next_seed = || lock(&remaining).next();
        let answered = AtomicU64::new(0);
        let succeeded = AtomicU64::new(0);
        let work = || loop {
            let seed = next_seed()?;
            let run =
                subject.run(&subject.plan(seed, &self.options, span)).expect("the first run had the same cluster");
            answered.fetch_add(run.requests.answered, Ordering::Relaxed);
            succeeded.fetch_add(run.requests.succeeded, Ordering::Relaxed);
            if let Err(suspect) = subject.judge(run, seed.is_multiple_of(VERIFIED_ONE_IN)) {
                // All lower seeds have started, and will finish.
                *lock(&remaining) = 0..0;
                return Some((seed, suspect));
            }
        };

        let lowest = thread::scope(|scope| {
            let cores = thread::available_parallelism().map_or(1, usize::from);
            let workers: Vec<_> = seeds.clone().take(cores).map(|_| spawn(scope, work)).collect();
            workers.into_iter().filter_map(join).min_by_key(|(seed, _)| *seed)
        });
        if let Some((seed, suspect)) = lowest {
            return Err(subject.explain(Some(seed), *suspect));
        }

        let succeeded = succeeded.into_inner();
        if succeeded == 0 {
            return Err(Failure::new(NO_SUCCESS));
        }
        println!(
            "OK  seeds {seeds:?}; {succeeded} of the {} requests that nodes answered succeeded",
            answered.into_inner()
        );
        Ok(())
    }
}

impl Subject<'_> {
    fn plan(&self, seed: u64, options: &GenerateOptions, span: u64) -> Plan {
        Plan { scenario: SCENARIO.to_owned(), ..self.cluster.deployment.frontend_plan(seed, options, span) }
    }

    fn run(&self, plan: &Plan) -> Result<Run, String> {
        run(plan, std::slice::from_ref(&self.cluster.sections), self.test)
    }

    /// Runs the test under the faults of a trace.
    fn replay(&self, file: &Path) -> Result<(), Failure> {
        let invalid = |problem: String| Failure::new(format!("QUORATE_REPLAY: {problem}"));
        let plan = PlanTrace::load(file).map_err(|error| invalid(error.to_string()))?.plan;
        let run = self.run(&plan).map_err(invalid)?;
        self.judge(run, true).map_err(|suspect| self.explain(Some(plan.shape.seed), *suspect))?;
        println!("OK  under the faults of {}; no other seed was run", file.display());
        Ok(())
    }

    /// Returns the run if it has passed. A run that has failed, or `must_repeat`, is compared with a second one.
    fn judge(&self, run: Run, must_repeat: bool) -> Result<Run, Box<Suspect>> {
        if run.cause.is_none() && !must_repeat {
            return Ok(run);
        }

        let second = self.run(run.recording.live_plan()).expect("the plan has just been run");
        let difference = first_difference(&run.traffic, &second.traffic).or_else(|| {
            (run.cause != second.cause)
                .then(|| format!("first run   {}\nsecond run  {}", result(&run), result(&second)))
        });
        if run.cause.is_none() && difference.is_none() { Ok(run) } else { Err(Box::new(Suspect { run, difference })) }
    }

    fn explain(&self, seed: Option<u64>, Suspect { run, difference }: Suspect) -> Failure {
        if let Some(difference) = difference {
            let message = format!("{NOT_DETERMINISTIC}\n{difference}\nthe first run's result: {}", result(&run));
            return Failure::of_run(&self.name, seed, &run, message);
        }
        let shrunk = shrink(run, |plan| self.run(plan).ok());
        Failure::of_run(&self.name, seed, &shrunk, result(&shrunk).to_owned())
    }
}

fn result(run: &Run) -> &str {
    run.report.first().map_or("passed", |violation| &violation.words)
}

fn seed_from_environment() -> Result<Option<u64>, Failure> {
    let Some(text) = std::env::var_os("QUORATE_SEED").filter(|text| !text.is_empty()) else { return Ok(None) };
    let text = text.to_string_lossy();
    let seed = text.strip_prefix("0x").map_or_else(|| text.parse(), |digits| u64::from_str_radix(digits, 16));
    seed.map(Some)
        .map_err(|_| Failure::new(format!("QUORATE_SEED is {text:?}; expected a number such as 42 or 0x1b2c")))
}

fn spawn<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() -> T + Send + 'scope,
) -> ScopedJoinHandle<'scope, T> {
    thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn_scoped(scope, work)
        .expect("cannot start a thread for the seeds")
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
