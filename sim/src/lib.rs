//! Deterministic simulator: runs a whole cluster in one thread, with one seed, a virtual clock and fault injection.
//!
//! [`generate`] generates a [`Plan`] from a seed, and [`run`] executes a plan and returns a [`Report`]. A plan is plain
//! data. It can be saved, shrunk record by record, and replayed by a build with a different generator.
//!
//! Start reading at [`run`], then the event loop in `world/mod.rs`, which everything else supports.
//!
//! | directory or file | contents |
//! |---|---|
//! | generate/ | plan generation: scenarios, and the swarm of features that each seed enables |
//! | run.rs, report.rs, keys.rs, history.rs | one run from plan to report, its keys, and the client history |
//! | node_settings.rs | timeouts that differ between nodes |
//! | world/ | the event loop and its parts: machines, network, clients, faults, the two phases |
//! | oracle/ | the checkers, one file per property |
//! | debug/ | the time-travel debugger (snapshots, stepping both ways, breakpoints, branches) and descriptions of actions |
//! | explain/ | shrinking and explaining failures |
//! | sweep/ | runs of many seeds, and their summary |
//! | exhaustive/ | breadth-first search of all schedules of a few operations or elections |
//! | rng.rs, digest.rs, audit.rs | random streams, determinism digests, and fault and branch coverage |
//! | table.rs, as_json.rs | copy-on-write tables for cloned worlds; JSON encoding of plans in snapshots |
#![forbid(unsafe_code)]

mod action;
mod as_json;
mod audit;
mod compat;
mod debug;
mod digest;
pub mod exhaustive;
mod explain;
pub mod generate;
mod history;
mod keys;
mod node_settings;
mod oracle;
mod report;
mod rng;
mod run;
mod sweep;
mod table;
mod world;

pub use action::Action;
pub use audit::{Audit, FaultCounts};
#[doc(hidden)]
pub use compat::*;
pub use debug::{
    Change, ChangeOutcome, Condition, EventInfo, Halt, Rerun, Session, SnapshotError, StepReport, TimeTravel,
};
pub use explain::{Difference, bisect, causality, differences, failure, shrink};
pub use generate::{GenerateOptions, generate};
pub use history::{Ending, OpRecord};
pub use oracle::{Property, UNDETECTED_DISK_LOSS, Violation};
pub use quorate_traces::{Plan, VerdictWord};
pub use report::Report;
pub use run::{EVENTS_MAX, record, run, run_until};
pub use sweep::{runner, summary};
pub use world::machine::disk;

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
