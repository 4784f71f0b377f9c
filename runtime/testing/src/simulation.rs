//! Runs a test on many seeds, on all cores, and reports the lowest seed that fails.

use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use futures::FutureExt;
use quorate_sim::GenerateOptions;
use quorate_sim::internal::Findings;
use quorate_traces::FaultKind;

use crate::config::ClusterConfig;
use crate::exposure::Exposure;
use crate::failure::Failure;
use crate::network::lock;
use crate::sim::Sim;
use crate::subject::Subject;

/// One seed in this many runs twice, as does every failure.
const VERIFIED_ONE_IN: u64 = 10;
/// Scripts run on the seed's thread, and need as much stack as in a server.
const STACK_BYTES: usize = 16 << 20;

const NO_SUCCESS: &str = "no request for a key succeeded, so the test has checked nothing";
const NO_FAULTS: &str = "hardly any call met a fault, so the test has checked little. Make calls before `healed`, and \
    allow faults that this cluster can have. To test without faults, use `.faults([])`";

/// The settings of a simulation.
#[derive(Clone, Debug)]
#[must_use = "a simulation does nothing until it is run"]
pub struct Simulation {
    config: String,
    seeds: Range<u64>,
    options: GenerateOptions,
    time_limit: Option<Duration>,
}

impl Default for Simulation {
    fn default() -> Self {
        Self::new()
    }
}

impl Simulation {
    /// Simulates three nodes with the server's defaults, on the seeds 0 to 199, with all kinds of faults.
    pub fn new() -> Self {
        Self { config: String::new(), seeds: 0..200, options: GenerateOptions::default(), time_limit: None }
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
    /// [`FaultKind::Pause`] and [`FaultKind::Crash`] strike nodes, and the tasks of [`Sim::spawn`]. The members change
    /// only if all kinds are allowed.
    pub fn faults(mut self, kinds: impl IntoIterator<Item = FaultKind>) -> Self {
        self.options.faults = kinds.into_iter().collect();
        self
    }

    /// Sets the simulated time that a test may take after its faults. By default it has an hour more than it takes
    /// without faults. That first run has an hour, or a day if it is asleep by then.
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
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
    /// Fails if the test panics, hangs or is not deterministic, if none of its requests succeeds, if hardly any meets a
    /// fault, or if a setting is invalid.
    pub fn try_run<F: Future<Output = ()> + 'static>(self, test: impl Fn(Sim) -> F + Sync) -> Result<(), Failure> {
        // The test harness names a test's thread after it.
        let name = thread::current().name().unwrap_or("test").to_owned();
        let cluster = ClusterConfig::parse(&self.config).map_err(|problems| Failure::new(problems.to_string()))?;
        let test = |sim| test(sim).map(|()| Findings::default()).boxed_local();
        let subject = Subject::new(name, cluster, self.time_limit, &test);
        thread::scope(|scope| join(spawn(scope, || self.run_subject(subject))))
    }

    fn run_subject(&self, mut subject: Subject<'_>) -> Result<(), Failure> {
        if let Some(file) = std::env::var_os("QUORATE_REPLAY").filter(|file| !file.is_empty()) {
            return subject.replay(Path::new(&file));
        }
        let single = seed_from_environment()?;
        let seeds = single.map_or(self.seeds.clone(), |seed| seed..seed.saturating_add(1));
        if seeds.is_empty() {
            return Err(Failure::new(format!("the range of seeds {seeds:?} is empty")));
        }

        if subject.first_run()?.requests.succeeded == 0 {
            return Err(Failure::new(NO_SUCCESS));
        }
        let exposure = self.sweep(&subject, seeds.clone(), single.is_some())?;
        if exposure.is_too_low() && !self.options.faults.is_empty() {
            return Err(Failure::new(format!("{NO_FAULTS}\n{exposure}")));
        }
        println!("OK  seeds {seeds:?}; {exposure}");
        Ok(())
    }

    /// If `shows_all`, the runs that pass print their output too.
    fn sweep(&self, subject: &Subject<'_>, seeds: Range<u64>, shows_all: bool) -> Result<Exposure, Failure> {
        let remaining = Mutex::new(seeds.clone());
        let next_seed = || lock(&remaining).next();
        let exposure = Mutex::new(Exposure::default());
        let has_succeeded = AtomicBool::new(false);
        let work = || loop {
            let seed = next_seed()?;
            match subject.judge(subject.run_seed(seed, &self.options), seed.is_multiple_of(VERIFIED_ONE_IN)) {
                Ok(run) => {
                    lock(&exposure).add(&run);
                    has_succeeded.fetch_or(run.requests.succeeded > 0, Ordering::Relaxed);
                    if shows_all {
                        subject.show(&run);
                    }
                }
                Err(suspect) => {
                    // All lower seeds have started, and will finish.
                    *lock(&remaining) = 0..0;
                    return Some((seed, suspect));
                }
            }
        };

        let lowest = thread::scope(|scope| {
            let cores = thread::available_parallelism().map_or(1, usize::from);
            let workers: Vec<_> = seeds.take(cores).map(|_| spawn(scope, work)).collect();
            workers.into_iter().filter_map(join).min_by_key(|(seed, _)| *seed)
        });
        if let Some((seed, suspect)) = lowest {
            return Err(subject.explain(Some(seed), *suspect));
        }
        if has_succeeded.into_inner() { Ok(*lock(&exposure)) } else { Err(Failure::new(NO_SUCCESS)) }
    }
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
