//! One run of a test: a paused Tokio runtime, whose main task keeps the cluster at Tokio's time.
//!
//! The runtime has no I/O driver, so a real socket panics.

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use quorate_server::config::Sections;
use quorate_sim::Report;
use quorate_sim::internal::{Findings, Guarantee, Recording};
use quorate_traces::Plan;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::sleep_until;

use crate::host::{Host, RequestCounts};
use crate::network::Network;
use crate::panics::{self, Panic};
use crate::sim::Sim;
use crate::traffic::{self, Write};

/// The simulated time that a test may take beyond its faults, in microseconds.
const OVERTIME_MAX: u64 = 3_600_000_000;

pub(crate) type Test<'a> = &'a dyn Fn(Sim) -> LocalBoxFuture<'static, Findings>;

/// A finished run.
pub(crate) struct Run {
    pub(crate) recording: Recording,
    pub(crate) report: Report,
    pub(crate) traffic: Vec<Write>,
    pub(crate) requests: RequestCounts,
    /// The place of its panic, or else the guarantee that it violates. Failures with the same cause count as one.
    pub(crate) cause: Option<String>,
}

/// Runs a test. The nodes take their settings from `sections` in turn. Fails if the plan is invalid.
pub(crate) fn run(plan: &Plan, sections: &[Sections], test: Test<'_>) -> Result<Run, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    let _context = runtime.enter();
    let network = Network::new(plan);
    let mut host = Host::new(plan, sections, Arc::clone(&network))?;

    let sim = Sim::new(plan, Arc::clone(&network));
    let deadline = sim.0.unstable.end + OVERTIME_MAX;
    let tasks = LocalSet::new();
    let result = panics::capture(|| {
        tasks.block_on(&runtime, async { drive(&mut host, &network, spawn_local(test(sim)), deadline).await })
    });

    let (cause, findings) = match result {
        Ok(findings) => (findings.violation.as_ref().map(|(guarantee, _)| guarantee.name().to_owned()), findings),
        Err(Panic { location, message }) => {
            (Some(location.clone()), failed(format!("panicked at {location}: {message}")))
        }
    };
    let traffic = std::mem::take(&mut network.links().traffic);
    let (recording, report) = host.cluster.finish(findings, traffic::digest(&traffic));
    let cause = cause.or_else(|| report.signature());
    Ok(Run { recording, report, traffic, requests: host.requests, cause })
}

/// Advances the cluster until the test ends or something panics.
async fn drive(host: &mut Host<'_>, network: &Network, mut test: JoinHandle<Findings>, deadline: u64) -> Findings {
    loop {
        let next = host.advance(network.now());
        if host.cluster.is_over() || panics::has_panicked() {
            return Findings::default();
        }
        if next > deadline {
            return failed("the test has not finished one simulated hour after its faults".to_owned());
        }

        tokio::select! {
            biased;
            finished = &mut test => {
                host.advance(network.now());
                return finished.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
            }
            () = network.wakeup.notified() => {}
            () = sleep_until(network.instant_of(next)) => {}
        }
    }
}

fn failed(message: String) -> Findings {
    Findings { violation: Some((Guarantee::ApplicationTest, message)), ..Findings::default() }
}
