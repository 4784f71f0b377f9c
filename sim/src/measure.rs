//! Runs a plan, and records what an experiment needs beyond the report. The oracles stay on, but one that bounds
//! performance only leaves a finding: slow disks and busy links are what an experiment measures.

use crate::generate::realistic::deployment::Deployment;

use crate::bootstrap::bootstrap_config;
use crate::layout::Layout;
use crate::report::Report;
use crate::run::{EVENTS_MAX, build_report, catch_panic};
use crate::world::{Load, World};
use bytes::Bytes;
use quorate_core::cluster::ClusterState;
use quorate_traces::Plan;
use std::collections::BTreeMap;

/// The observations of one run.
#[derive(Clone, Debug)]
pub struct Measurement {
    /// The report. Unless it has a violation, its history starts with the plan's operations, in their order.
    pub report: Report,
    /// For each operation of the plan, all values that it has read.
    pub values: Vec<Vec<Bytes>>,
    /// The load at each of the requested times.
    pub loads: Vec<Load>,
    /// The first violation of each bound on performance, by its name.
    pub findings: BTreeMap<String, String>,
}

/// Runs a plan, and samples its load at `times`, which are in increasing order.
///
/// # Errors
/// The plan is invalid, or too large to be run or checked.
pub fn measure(plan: &Plan, times: &[u64]) -> Result<Measurement, String> {
    let mut world = World::new(plan)?;
    let mut loads = Vec::new();
    let result = catch_panic(plan.shape.seed, || {
        for &time in times {
            let is_due = |world: &World| world.cx.queue.peek().is_some_and(|(at, _)| at < time);
            while is_due(&world) && !world.is_over() && world.events < EVENTS_MAX {
                world.step();
            }
            loads.push(world.hosts.load.clone());
        }
        world.run(EVENTS_MAX);
    });
    world.cx.violations.extend(result.err().map(|violation| *violation));
    if !world.is_over() {
        return Err(format!("a run needs more than {EVENTS_MAX} events"));
    }
    let values = (0..plan.ops.len() as u32).map(|op| world.clients.values_read(op).to_vec()).collect();
    let findings = world.cx.oracles.findings.clone().unwrap_or_default();
    let report = build_report(plan, world);
    if report.audit.has_undecided_history() {
        return Err("a key has too many concurrent operations for the linearizability check".to_owned());
    }
    Ok(Measurement { report, values, loads, findings })
}

impl Deployment {
    /// Returns the cluster's initial state, which places the replicas.
    pub fn placement(&self) -> ClusterState {
        let layout = Layout::new(&self.cluster, Some(self.layout.clone()));
        let bootstrap = bootstrap_config(0, &self.cluster, &layout, &[]);
        ClusterState::bootstrapped(bootstrap.expect("renumbering keeps a configuration valid"))
    }
}
