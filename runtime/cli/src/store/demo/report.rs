//! The result of a demo: the verdict line and the JSON report.

use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

use quorate_checker::Verdict;
use serde_json::{Value, json};

use super::carts::CartResults;
use super::chaos::{ChaosResults, Kind};
use super::cluster::Layout;
use super::counters::CounterResults;
use super::levels::{LevelResults, LevelWorkload};
use super::load::Load;
use super::locks::LockResults;
use super::partition_probe::AvailabilityCounts;
use super::regions::region_of;
use super::transport::{Endpoint, Protocol};
use super::verify::{self, LwwKeyModel, Verification};
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::units::{format_duration, grouped};

/// The result of a demo.
pub(super) struct Outcome {
    pub(super) result: Verification,
    pub(super) headline: String,
    /// The measured impact of individual faults, and the results per region and level, if any.
    pub(super) table: String,
    pub(super) object: Value,
}

/// The run statistics that accompany the verdict.
pub(super) struct RunStats {
    pub(super) seed: u64,
    pub(super) started: Instant,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) layout: Layout,
    pub(super) chaos: Option<ChaosResults>,
    pub(super) carts: Option<CartResults>,
    pub(super) locks: Option<LockResults>,
    pub(super) counter: Option<CounterResults>,
    /// The number of operations that users of the client library completed.
    pub(super) rust_client_operations: Option<u64>,
    pub(super) levels: Option<Rc<LevelWorkload>>,
    /// The requests at a local consistency level in isolated regions.
    pub(super) locals: Option<AvailabilityCounts>,
}

impl RunStats {
    pub(super) fn check(
        &self,
        load: &Load,
        file: &Path,
        lww_model: LwwKeyModel,
        reader: Option<&str>,
    ) -> Result<(Outcome, Exit), Failure> {
        load.recorder.borrow_mut().flush().or_exit(Exit::Io)?;
        let history = verify::read_history(file).or_exit(Exit::Io)?;
        let mut result = verify::verify_history(&history, load.keyspaces, lww_model, reader);
        let corrupted_node = self.chaos.as_ref().and_then(|chaos| chaos.corrupted_node);
        let levels = self.levels.as_ref().map(|levels| levels.check(&history, corrupted_node));
        result.add(levels.iter().flat_map(LevelResults::findings));
        result.add(self.chaos.iter().flat_map(|chaos| chaos.findings.iter().cloned()));
        result.add(self.carts.iter().flat_map(|carts| carts.findings.iter().cloned()));
        result.add(self.locks.iter().flat_map(|locks| locks.findings.iter().cloned()));
        result.add(self.counter.iter().flat_map(|counter| counter.findings.iter().cloned()));
        let completed = load.completed_by_protocol().unwrap_or_default();
        let is_mixed = completed.iter().any(|(protocol, _)| *protocol != Protocol::Resp);
        let is_incomplete = is_mixed && completed.iter().any(|(_, count)| *count == 0)
            || self.locks.as_ref().is_some_and(|locks| !locks.is_complete)
            || self.counter.as_ref().is_some_and(|counter| counter.verdict == Verdict::Unknown)
            || levels.as_ref().is_some_and(|levels| !levels.is_complete());
        if is_incomplete && result.verdict == Verdict::Ok {
            result.verdict = Verdict::Unknown;
        }
        let (done, took) = (load.stats(), self.started.elapsed());
        let (label, exit) = match result.verdict {
            Verdict::Ok => ("OK", Exit::Ok),
            Verdict::Violation => ("FAIL", Exit::Violation),
            Verdict::Unknown => ("UNKNOWN", Exit::Unknown),
        };
        let mut headline =
            format!("{label}  {} operations in {}", grouped(result.operations as u64), format_duration(took));
        if let Some(chaos) = &self.chaos {
            let faults = done.longest_gap_faults.names().join(", ");
            headline += &format!(
                " with {} (seed {}), {} unknown{}; longest time without an acknowledged write {} (during: {})",
                chaos.describe(),
                self.seed,
                done.unknown,
                chaos.slowest_restart().map_or_default(|took| format!("; slowest restart {}", format_duration(took))),
                format_duration(done.longest_gap),
                if faults.is_empty() { "no fault" } else { &faults },
            );
        }
        let linearizable_label = match result.verdict {
            Verdict::Ok => "linearizable",
            Verdict::Violation | Verdict::Unknown => "checked for linearizability",
        };
        headline += &format!("; {} keys {linearizable_label}", result.linearizable_keys);
        if result.lww_keys > 0 {
            let (keys, writes) = (result.lww_keys, grouped(result.writes_checked as u64));
            headline += &format!(", {keys} lww keys: {writes} acknowledged writes verified");
        }
        if let Some(carts) = &self.carts {
            headline += &format!(", {} items in sibling carts", grouped(carts.items as u64));
            headline.extend(carts.availability.describe("requests during partitions").map(|text| format!(" ({text})")));
        }
        headline.extend(self.locks.as_ref().map(|locks| format!(", {}", locks.describe())));
        headline.extend(
            self.counter.as_ref().map(|counter| format!(", {} scripted increments", grouped(counter.increments))),
        );
        headline.extend(
            self.rust_client_operations.map(|count| format!(", {} operations of the Rust client", grouped(count))),
        );
        let locals = self.locals.and_then(|locals| locals.describe("local_quorum requests in isolated regions"));
        headline.extend(locals.map(|text| format!(", {text}")));
        if result.lww_keys > 0 {
            headline += &format!(", {} findings", result.findings.len());
        }
        if is_mixed {
            headline += &describe_protocols(&completed);
        }
        let chaos = self.chaos.as_ref().map(|chaos| json!({
            "seed": self.seed, "kills": chaos.count(Kind::Kill), "pauses": chaos.count(Kind::Pause),
            "cuts": chaos.count(Kind::Cut), "lost_logs": chaos.count(Kind::Log),
            "full_disks": chaos.count(Kind::Full), "flipped_bits": chaos.count(Kind::Flip),
            "clock_jumps": chaos.count(Kind::Clock), "region_cuts": chaos.count(Kind::Region),
            "region_link_cuts": chaos.count(Kind::RegionLink), "region_restarts": chaos.count(Kind::RegionRestart),
            "memory_early_bytes": chaos.memory.warm_up_peaks, "memory_end_bytes": chaos.memory.final_bytes(),
            "slowest_restart_us": chaos.slowest_restart().unwrap_or_default().as_micros() as u64,
            "restarts": chaos.restarts.len(), "costs": chaos.costs.to_json(),
}));
        let object = json!({
            "schema": "quorate.demo/1", "verdict": result.verdict.name(), "findings": result.findings,
            "operations": result.operations, "acknowledged_writes": done.acknowledged_writes,
            "failed": done.failed, "unknown": done.unknown, "retried": done.retried,
            "linearizable_keys": result.linearizable_keys, "lww_keys": result.lww_keys,
            "completed_by_protocol": completed.iter().map(|&(protocol, count)| (protocol.name(), count)).collect::<Value>(),
            "nodes": self.endpoints.iter().enumerate().map(|node| self.node_to_json(node)).collect::<Value>(),
            "delay_us": self.layout.delay.as_micros() as u64, "levels": levels.as_ref().map(LevelResults::to_json),
            "things_in_carts": self.carts.as_ref().map(|carts| carts.items),
            "behind_cuts": self.carts.as_ref().map(|carts| carts.availability.to_json()),
            "in_cut_off_regions": self.locals.map(AvailabilityCounts::to_json),
            "locks": self.locks.as_ref().map(LockResults::to_json),
            "scripted_increments": self.counter.as_ref().map(|counter| counter.increments),
            "rust_client_operations": self.rust_client_operations,
            "ledger_writes": result.writes_checked, "us": took.as_micros() as u64,
            "longest_gap_us": done.longest_gap.as_micros() as u64,
            "longest_gap_faults": done.longest_gap_faults.names(),
            "chaos": chaos,
        });
        let mut table = self.chaos.as_ref().map_or_default(|chaos| chaos.costs.table());
        table.extend(levels.as_ref().map(LevelResults::table));
        Ok((Outcome { result, headline, table, object }, exit))
    }

    fn node_to_json(&self, (at, Endpoint { client, admin, grpc, .. }): (usize, &Endpoint)) -> Value {
        let region = &region_of(&self.layout.regions, at).name;
        json!({ "name": format!("n{}", at + 1), "region": region, "client": client, "admin": admin, "grpc": grpc })
    }
}

/// Formats the number of operations that each protocol completed, for the end of the verdict line.
fn describe_protocols(completed: &[(Protocol, u64)]) -> String {
    let counts = completed.iter().map(|&(protocol, count)| match count {
        0 => format!("{} none, so it was not checked", protocol.name()),
        _ => format!("{} {}", protocol.name(), grouped(count)),
    });
    format!("; completed by protocol: {}", counts.collect::<Vec<_>>().join(", "))
}
