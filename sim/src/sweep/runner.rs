//! Sweep runner: runs many seeds in parallel, with a result that does not depend on the threads.
//!
//! Each run is single-threaded and deterministic; only the sweep around it uses threads. Results are reported as they
//! are found, and sorted by seed at the end.

use crate::audit::Audit;
use crate::generate::{GenerateOptions, generate};
use crate::report::Report;
use crate::run::run_cancellable;
use quorate_traces::{Plan, VerdictWord};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The parameters of a sweep.
#[derive(Clone, Debug)]
pub struct Sweep {
    /// The options for generating each seed's plan.
    pub options: GenerateOptions,
    /// The range of seeds.
    pub seeds: Range<u64>,
    /// The shard index and shard count: run every `shard.1`-th seed, starting at offset `shard.0`.
    pub shard: (u64, u64),
    /// The number of threads.
    pub threads: usize,
    /// The number of failures after which the sweep stops, or `None` to run all seeds.
    pub failures_max: Option<u64>,
    /// Returns the wall-clock time in microseconds. Used only to measure how long each seed takes.
    pub micros: fn() -> u64,
}

/// A progress event of a sweep.
#[derive(Debug)]
pub enum SweepEvent<'a> {
    /// A seed finished without a violation.
    Passed(&'a Report, ElapsedMicros),
    /// A seed violated a property.
    Failed(&'a Plan, &'a Report, ElapsedMicros),
}

/// The time taken to generate and run one seed, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElapsedMicros(pub u64);

/// The result of one seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SeedResult {
    /// The seed.
    #[serde(with = "quorate_traces::names::seed")]
    pub seed: u64,
    /// The overall verdict.
    pub verdict: VerdictWord,
    /// The kind of failure: the violated property and the key's prefix.
    pub signature: Option<String>,
    /// A description of the violation.
    pub words: Option<String>,
    /// The digest of the run.
    #[serde(with = "quorate_traces::names::digest")]
    pub digest: u64,
    /// The number of events processed.
    pub events: u64,
}

/// The combined result of all seeds of a sweep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The seeds that failed or had no verdict, sorted by seed.
    pub bad: Vec<SeedResult>,
    /// The total number of events.
    pub events: u64,
    /// The total number of delivered messages.
    pub deliveries: u64,
    /// The total simulated time, in microseconds.
    pub sim_time: u64,
    /// The total number of client operations.
    pub operations: u64,
    /// The faults that fired and had an effect, and the coverage points that were reached.
    pub audit: Audit,
    /// The seed with the most events (the lowest, on a tie), and its event count.
    pub largest: (u64, u64),
    /// One digest for the whole sweep, combined from those of all runs.
    #[serde(with = "quorate_traces::names::digest")]
    pub digest: u64,
    /// Whether the sweep was cancelled before it finished.
    pub interrupted: bool,
}

impl Summary {
    /// Returns the number of seeds that violated a property.
    pub fn failures(&self) -> u64 {
        self.bad.iter().filter(|result| result.verdict == VerdictWord::Violation).count() as u64
    }

    fn add(&mut self, report: &Report) {
        self.seeds += 1;
        self.events += report.events;
        self.deliveries += report.deliveries;
        self.sim_time += report.sim_time;
        self.operations += report.history.len() as u64;
        self.audit.add(&report.audit);
        self.largest = seed_with_more_events(self.largest, (report.seed, report.events));
        // Addition is commutative, so the order in which threads finish does not matter.
        self.digest = self.digest.wrapping_add(report.digest ^ report.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        if report.verdict != VerdictWord::Ok {
            self.bad.push(SeedResult {
                seed: report.seed,
                verdict: report.verdict,
                signature: report.signature(),
                words: report.first().map(|violation| violation.words.clone()),
                digest: report.digest,
                events: report.events,
            });
        }
    }

    /// Adds the results of another sweep with the same options.
    pub fn merge(&mut self, other: &Self) {
        self.seeds += other.seeds;
        self.events += other.events;
        self.deliveries += other.deliveries;
        self.sim_time += other.sim_time;
        self.operations += other.operations;
        self.audit.add(&other.audit);
        self.largest = seed_with_more_events(self.largest, other.largest);
        self.digest = self.digest.wrapping_add(other.digest);
        self.interrupted |= other.interrupted;
        self.bad.extend(other.bad.iter().cloned());
        self.bad.sort_by_key(|result| result.seed);
    }
}

/// Returns the `(seed, events)` pair with more events, or the lower seed on a tie.
pub(crate) fn seed_with_more_events(one: (u64, u64), other: (u64, u64)) -> (u64, u64) {
    match one.1.cmp(&other.1) {
        std::cmp::Ordering::Greater => one,
        std::cmp::Ordering::Less => other,
        std::cmp::Ordering::Equal => one.min(other),
    }
}

/// Runs every seed of the sweep.
///
/// `on_event` is called from many threads, but never concurrently. `is_cancelled` is polled regularly, even during a
/// run; a cancelled run is not counted.
pub fn sweep(
    sweep: &Sweep,
    is_cancelled: &(dyn Fn() -> bool + Sync),
    on_event: &(dyn Fn(SweepEvent<'_>) + Sync),
) -> Summary {
    sweep_with(&|seed| generate(seed, &sweep.options), sweep, is_cancelled, on_event)
}

/// Like [`sweep`], with another generator of plans.
pub fn sweep_with(
    generate: &(dyn Fn(u64) -> Plan + Sync),
    sweep: &Sweep,
    is_cancelled: &(dyn Fn() -> bool + Sync),
    on_event: &(dyn Fn(SweepEvent<'_>) + Sync),
) -> Summary {
    let run = |seed| {
        let plan = generate(seed);
        run_cancellable(&plan, is_cancelled).map(|report| (plan, report))
    };
    sweep_runs(&run, sweep, is_cancelled, on_event)
}

/// Runs a seed, and returns its plan and its report, or `None` if it was cancelled.
type SeedRunner<'a> = &'a (dyn Fn(u64) -> Option<(Plan, Report)> + Sync);

/// Like [`sweep`], with another way to run a seed.
pub fn sweep_runs(
    run: SeedRunner<'_>,
    sweep: &Sweep,
    is_cancelled: &(dyn Fn() -> bool + Sync),
    on_event: &(dyn Fn(SweepEvent<'_>) + Sync),
) -> Summary {
    let next = AtomicU64::new(sweep.seeds.start.saturating_add(sweep.shard.0));
    let failures = AtomicU64::new(0);
    let total = Mutex::new(Summary::default());
    let report_lock = Mutex::new(());
    let work = || {
        let mut local = Summary::default();
        loop {
            let has_enough_failures = sweep.failures_max.is_some_and(|max| failures.load(Ordering::Relaxed) >= max);
            local.interrupted = is_cancelled();
            if has_enough_failures || local.interrupted {
                break;
            }
            // Saturate: a counter that wrapped around would start again at seed 0.
            let advance = |seed: u64| (seed < sweep.seeds.end).then(|| seed.saturating_add(sweep.shard.1.max(1)));
            let Ok(seed) = next.try_update(Ordering::Relaxed, Ordering::Relaxed, advance) else { break };
            let started_at = (sweep.micros)();
            let Some((plan, report)) = run(seed) else {
                local.interrupted = true;
                break;
            };
            let elapsed = ElapsedMicros((sweep.micros)().saturating_sub(started_at));
            local.add(&report);
            let _guard = report_lock.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
            if report.verdict == VerdictWord::Violation {
                failures.fetch_add(1, Ordering::Relaxed);
                on_event(SweepEvent::Failed(&plan, &report, elapsed));
            } else {
                on_event(SweepEvent::Passed(&report, elapsed));
            }
        }
        total.lock().unwrap_or_else(|poisoned| poisoned.into_inner()).merge(&local);
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (1..sweep.threads).map(|_| scope.spawn(work)).collect();
        work();
        // Pass on a worker's own panic, which the scope would replace with a generic one.
        for worker in workers {
            worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
    total.into_inner().unwrap_or_else(|poisoned| poisoned.into_inner())
}
