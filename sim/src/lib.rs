//! Deterministic simulator: runs a whole cluster in one thread, with one seed, a virtual clock and fault injection.
//!
//! The nodes run the same `quorate-core` code as in production. The simulator replaces their host: the network, the
//! disks, the clocks and the clients. A run has three steps:
//!
//! 1. [`generate()`] turns a seed into a [`Plan`]: a cluster, a workload and a fault schedule. A plan is plain data, so
//!    it can be saved, shrunk record by record, and replayed by a build with a different generator.
//! 2. [`run()`] executes the plan. After every event, oracles check each [`Property`] against the state that the event
//!    touched. The first [`Violation`] ends the run.
//! 3. The [`Report`] holds the verdict, the client history, the coverage [`Audit`] and a digest of all events. The same
//!    plan and the same build always give the same digest.
//!
//! [`runner`] runs many seeds in parallel, [`shrink`] minimizes a failing plan, [`failure`] formats its report, and
//! [`Session`] and [`TimeTravel`] step through it. Start reading at `run.rs`, then the event loop in `world/mod.rs`.
//!
//! | directory or file | contents |
//! |---|---|
//! | `generate/` | plan generation: scenarios, and the swarm of features that each seed enables |
//! | `run.rs`, `report.rs`, `history.rs` | one run from plan to report, and its client history |
//! | `measure.rs`, `export.rs` | a run with the samples of an experiment, and its history for the checker |
//! | `live.rs` | a run whose requests come from the server's front end, which `quorate-testing` hosts |
//! | `keys.rs`, `layout.rs`, `node_settings.rs` | the keys of a run, its failure domains, and the timeouts that differ between nodes |
//! | `world/` | the event loop, faults, clients, the configuration service and the phases of a run |
//! | `world/machine/`, `world/network/` | simulated hosts with their disks and clocks, and the links between them |
//! | `world/probes/` | inspections of the nodes' disks, reported to the oracles |
//! | `oracle/` | the properties, and the oracles that check them |
//! | `exemption.rs` | the failures that the oracles excuse, and the situations that no run has |
//! | `sweep/` | runs of many seeds, and reports that can be merged across shards |
//! | `explain/` | failure reports, shrinking, causal analysis and bisection |
//! | `debug/`, `action.rs` | the time-travel debugger (snapshots, breakpoints, branches) and its event descriptions |
//! | `exhaustive/` | bounded model checking of one key and of Raft elections |
//! | `rng.rs`, `digest.rs`, `audit.rs` | random streams, determinism digests, and counts of faults and coverage points |
//! | `table.rs`, `as_json.rs`, `saved_node.rs` | copy-on-write tables for cloned worlds; plans and nodes in snapshots |
#![forbid(unsafe_code)]

mod action;
mod as_json;
mod audit;
mod bootstrap;
mod debug;
mod digest;
mod exemption;
pub mod exhaustive;
mod explain;
mod export;
pub mod generate;
mod history;
mod keys;
mod layout;
mod live;
mod measure;
mod message_text;
mod node_settings;
mod oracle;
mod pairs;
mod report;
mod rng;
mod run;
mod saved_node;
mod sweep;
mod table;
mod world;

pub use action::Action;
pub use audit::{Audit, FaultCounts};
pub use debug::{
    Change, ChangeOutcome, Condition, EventInfo, Halt, Rerun, Session, SnapshotError, StepReport, TimeTravel,
};
pub use explain::{Difference, bisect, causality, differences, shrink};
pub use generate::{GenerateOptions, generate};
pub use history::{Ending, OpRecord};
pub use oracle::{Property, UNDETECTED_DISK_LOSS, Violation};
pub use quorate_traces::{Plan, VerdictWord};
pub use report::Report;
pub use run::{EVENTS_MAX, record, run};
pub use world::machine::disk;

/// The report of a failing run: the violation, the seed, the cause, and how to reproduce it.
pub mod failure {
    pub use crate::explain::failure::{FailureContext, SeedLine, format_failure, trace};
}

/// Runs many seeds in parallel, with a result that does not depend on the threads.
pub mod runner {
    pub use crate::sweep::report::{SweepReport, SweepSpec};
    pub use crate::sweep::runner::{ElapsedMicros, SeedResult, Summary, Sweep, SweepEvent, sweep, sweep_with};
}

/// Items for the other crates of this workspace. They are not part of the supported API.
#[doc(hidden)]
pub mod internal {
    pub use crate::debug::summarize_node;
    pub use crate::exemption::{Exemption, ExemptionClass};
    pub use crate::explain::calls::describe_calls;
    pub use crate::explain::fault_periods::{FaultPeriod, describe_faults, fault_periods};
    pub use crate::export::export_history;
    pub use crate::generate::limits::choose_limits;
    pub use crate::generate::realistic::application::{Target, Tolerance, add_application_faults};
    pub use crate::generate::realistic::deployment::{Deployment, Hardware};
    pub use crate::generate::realistic::frontend::{CLIENTS_START, add_cluster_changes, without_member_change};
    pub use crate::live::{Findings, LiveProcess, LiveRun, Recording};
    pub use crate::measure::{Measurement, measure};
    pub use crate::oracle::RequestCounts;
    pub use crate::sweep::runner::sweep_runs;
    pub use crate::world::Load;
    pub use crate::world::machine::clock::WALL_CLOCK_START;
}

/// A source of real time for budgets, supplied by the caller. A run itself never reads a real clock.
pub trait Stopwatch: Sync {
    /// Returns the milliseconds since an arbitrary start.
    fn elapsed_ms(&self) -> u64;
}

/// Returns a hash of the sources that determine a simulated run: `quorate-core`, `quorate-traces` and this crate.
///
/// Digests and saved state are comparable only between builds with the same fingerprint.
pub fn build_fingerprint() -> String {
    let hashes = [quorate_core::SOURCE_HASH, quorate_traces::SOURCE_HASH, env!("QUORATE_SOURCE_HASH")];
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(hashes.concat().as_bytes()))
}
