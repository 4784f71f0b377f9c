//! One run of a test: a paused Tokio runtime, whose main task keeps the cluster at Tokio's time.
//!
//! The runtime has no I/O driver, so a real socket panics.

use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use quorate_core::types::scaling::FixedLimit;
use quorate_sim::Property;
use quorate_sim::Report;
use quorate_sim::internal::{Findings, Recording};
use quorate_traces::Plan;
use tokio::task::{JoinHandle, LocalSet, spawn_local, yield_now};
use tokio::time::{advance, sleep_until};

use crate::host::{Host, RequestCounts, Settings};
use crate::journal::Journal;
use crate::network::Network;
use crate::panics::{self, Panic};
use crate::sim::Sim;
use crate::supervision::{Purpose, STANDSTILL, Supervision, with_last_error};
use crate::traffic::{self, Write};
use crate::watchdog::Watchdog;

/// The simulated time that a test may take after its faults.
pub(crate) const TIME_LIMIT_DEFAULT: Duration = Duration::from_secs(3_600);
/// The longest sleep that a test may end with, without a `time_limit` of its own.
pub(crate) const SLEEP_MAX: Duration = Duration::from_hours(24);
/// An overdue test may be asleep if it has made no call for this many microseconds.
const ASLEEP_AFTER: u64 = 600_000_000;
/// The turns that tasks get to wake each other after such a sleep.
const WAKING_TURNS: usize = 100;

pub(crate) type Test<'a> = &'a dyn Fn(Sim) -> LocalBoxFuture<'static, Findings>;

/// A finished run.
pub(crate) struct Run {
    pub(crate) recording: Recording,
    pub(crate) report: Report,
    pub(crate) traffic: Vec<Write>,
    pub(crate) requests: RequestCounts,
    /// Empty unless the run was supervised.
    pub(crate) journal: Journal,
    /// The place of its panic, or else the property that it violates. Failures with the same cause count as one.
    pub(crate) cause: Option<String>,
    pub(crate) stop: Option<Stop>,
}

/// The state of a test that was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Stuck,
    /// It was overdue, but would have gone on within [`SLEEP_MAX`].
    Asleep,
}

struct Driver<'a> {
    host: Host<'a>,
    sim: Sim,
    supervision: Option<Supervision<'a>>,
    stop: Option<Stop>,
}

impl Run {
    /// Returns the plan that replays the run, with the application's side of it.
    pub(crate) fn to_plan(&self) -> Plan {
        Plan { application: self.journal.events(), ..self.recording.to_plan() }
    }
}

/// Runs a test. Only that of an application has a `supervision`. Fails if the plan is invalid.
pub(crate) fn run(
    plan: &Plan,
    settings @ (_, limits): Settings<'_>,
    supervision: Option<Supervision<'_>>,
    test: Test<'_>,
) -> Result<Run, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    let _context = runtime.enter();
    let network = Network::new(plan);
    let is_shown = supervision.is_some_and(|it| it.purpose == Purpose::Show);
    network.links().journal = supervision.map(|_| Journal::new(is_shown));

    let sim = Sim::new(plan, Arc::clone(&network));
    let host = Host::new(plan, settings, Arc::clone(&network))?;
    let mut driver = Driver { host, sim: sim.clone(), supervision, stop: None };
    let (tasks, watchdog) = (LocalSet::new(), Watchdog::default());
    let drive = async { driver.drive(spawn_local(test(sim)), &watchdog).await };
    let run = || panics::capture(is_shown, || tasks.block_on(&runtime, drive));
    let result = match supervision {
        Some(Supervision { name, .. }) => watchdog.watch(&format!("seed {:#x} of {name}", plan.shape.seed), run),
        None => run(),
    };

    let (cause, mut findings) = match result {
        Ok(findings) => (findings.violation.as_ref().map(|(property, _)| property.name().to_owned()), findings),
        Err(Panic { location, message }) => {
            (Some(location.clone()), failed(format!("panicked at {location}: {message}")))
        }
    };
    findings.coverage_points.extend(limits.take_crossed().map(FixedLimit::coverage_point));
    let traffic = std::mem::take(&mut network.links().traffic);
    let journal = network.links().journal.take().unwrap_or_default();
    let Driver { host, stop, .. } = driver;
    let (recording, report) = host.cluster.finish(findings, traffic::digest(&traffic));
    let cause = cause.or_else(|| report.signature());
    Ok(Run { recording, report, traffic, requests: host.requests, journal, cause, stop })
}

impl Driver<'_> {
    /// Advances the cluster until the test ends, something panics, or the supervision stops it.
    async fn drive(&mut self, mut test: JoinHandle<Findings>, watchdog: &Watchdog) -> Findings {
        let network = Arc::clone(&self.sim.shared.network);
        loop {
            watchdog.on_time(network.now());
            let next = self.advance();
            if self.host.cluster.is_over() || panics::has_panicked() {
                return Findings::default();
            }
            if let Some(findings) = self.supervise(&test).await {
                return findings;
            }

            tokio::select! {
                biased;
                () = watchdog.standstill() => {
                    self.stop = Some(Stop::Stuck);
                    return failed(network.journal(|journal, _| with_last_error(STANDSTILL, journal)).unwrap_or_default());
                }
                finished = &mut test => {
                    self.advance();
                    return match finished {
                        Ok(findings) => findings,
                        Err(error) => std::panic::resume_unwind(error.into_panic()),
                    };
                }
                () = network.wakeup.notified() => {}
                () = sleep_until(network.instant_of(next)) => {}
            }
        }
    }

    /// Runs the cluster up to the clients' time, and returns the time of its next event.
    fn advance(&mut self) -> u64 {
        let network = &self.sim.shared.network;
        let next = self.host.advance(network.now());
        network.journal(|journal, _| {
            for (at, key, record) in self.host.cluster.take_stored_records() {
                journal.stored.on_stored(at, key, record);
            }
        });
        next
    }

    /// Returns the result of the run if it must end now.
    async fn supervise(&mut self, test: &JoinHandle<Findings>) -> Option<Findings> {
        let (network, faults_end) = (&self.sim.shared.network, self.sim.shared.heal_at);
        let Some(supervision) = self.supervision else {
            let is_overdue = Duration::from_micros(network.now().saturating_sub(faults_end)) > TIME_LIMIT_DEFAULT;
            return is_overdue.then(|| failed("the clients have not finished an hour after their faults".to_owned()));
        };
        if network.journal(|journal, now| supervision.has_seen_enough(journal, now))? {
            return Some(Findings::default());
        }
        let problem = network.journal(|journal, now| supervision.problem(journal, now, faults_end))??;

        // Tokio does not tell whether a timer is set, so a jump of its clock must show that. The cluster stays behind.
        let last_activity = || network.journal(|journal, _| journal.last_activity_at);
        let before = last_activity()?;
        self.stop = Some(Stop::Stuck);
        if supervision.is_overdue(network.now(), faults_end) && network.now() >= before + ASLEEP_AFTER {
            advance(SLEEP_MAX).await;
            for _ in 0..WAKING_TURNS {
                yield_now().await;
            }
            if test.is_finished() || last_activity() > Some(before) {
                self.stop = Some(Stop::Asleep);
            }
        }
        Some(failed(problem))
    }
}

fn failed(message: String) -> Findings {
    Findings { violation: Some((Property::ApplicationTest, message)), ..Findings::default() }
}
