//! A whole cluster in one thread: one seed, one virtual clock, and everything that can break.
//!
//! [`plan::draw`] makes a [`Plan`] from a seed, [`run`] makes a [`Report`] from a plan. A plan is data: it can be written
//! down, made smaller record by record, and run again by a build whose generator draws differently.
//!
//! Begin with [`run`], then `world/mod.rs`: the loop, and the only file that every other one is about.
//!
//! | folder or file | lives there |
//! |---|---|
//! | plan.rs, plan/ | drawing plans: scenarios, and the swarm of what each seed switches on |
//! | run.rs, report.rs, keys.rs, history.rs | one run, from a plan to a report; its keys, and what clients saw of them |
//! | node_settings.rs | timeouts that differ between nodes |
//! | world/ | the loop, and what it turns: machines, network, clients, faults, the two phases |
//! | oracle/ | what must be true: one file per promise |
//! | deed.rs | what follows from an event, in words |
//! | walk/ | a run that is saved, walked through in both directions, stopped at an event, led into other futures |
//! | explain/ | a failure made small, and why it happened |
//! | sweep/ | many seeds, and the sum of what they found |
//! | exhaustive/ | every schedule of a few operations or elections, breadth first |
//! | rng.rs, digest.rs, audit.rs | chance, proof of sameness, and whether the faults did anything |
//! | table.rs, as_json.rs | rows that cloned worlds share until one of them changes them; values that only JSON can hold |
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

pub use action::Deed;
pub use audit::{Audit, Count};
#[doc(hidden)]
pub use compat::*;
pub use debug::{Change, Condition, Halt, Journey, Met, Moment, Rerun, Session, SnapshotError, Told};
pub use explain::{Difference, bisect, causality, differences, failure, shrink};
pub use generate::{DrawOptions, draw};
pub use history::{Ending, OpRecord};
pub use oracle::{DECEIVED, Property, Violation};
pub use quorate_traces::{Plan, VerdictWord};
pub use report::Report;
pub use run::{EVENTS_MAX, record, run, run_until};
pub use sweep::{runner, summary};
pub use world::machine::disk;

/// Wall time for budgets, handed in by whoever may look at a clock; a run never does.
pub trait Stopwatch: Sync {
    /// Milliseconds since some start.
    fn elapsed_ms(&self) -> u64;
}

/// A hash of the sources that determine a simulated run: `quorate-core`, `quorate-traces` and this crate.
///
/// Digests and saved state are comparable only between builds with the same fingerprint.
pub fn build_fingerprint() -> String {
    let hashes = [quorate_core::SOURCE_HASH, quorate_traces::SOURCE_HASH, env!("QUORATE_SOURCE_HASH")];
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(hashes.concat().as_bytes()))
}
