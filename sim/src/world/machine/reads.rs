//! The simulated host's read path: point reads and scans, which may fail, be slow and complete in any order.
//!
//! A real host answers a point read at once if the row is cached, and otherwise on another thread. That thread sees the
//! row as of some moment between the submission and the completion, so the simulator chooses one of those two. A scan
//! always runs on another thread, against a snapshot from its submission.
//!
//! Without a [`quorate_traces::Plan::slow_reads`] in the plan, everything completes at once.

use super::host::{PendingRead, Process, Running};
use super::hosts::Hosts;
use super::storage::on_store_error;
use crate::oracle::Observation;
use crate::world::context::Context;
use crate::world::event::Event;
use quorate_core::Input;
use quorate_core::io::storage_op::{StoreError, StoreOp, StoreOutcome};
use quorate_core::types::id::{Owner, StoreToken};
use quorate_core::types::row::{RowKind, RowValue};
use quorate_core::types::version::{Record, Summary};
use quorate_traces::FaultKind;

/// Returns the key of a point read, if the oracles follow its versions.
pub(in crate::world) fn key_read(cx: &Context, op: &StoreOp) -> Option<usize> {
    let (StoreOp::Read { row } | StoreOp::ReadMetadata { row }) = op else { return None };
    let key = (row.range.kind == RowKind::Data && cx.has_oracles()).then(|| cx.keys.index_of(&row.key));
    key.filter(|key| !cx.keys[*key].is_chained())
}

impl Hosts {
    /// Submits a read or a scan. Returns its outcome if it completes at once.
    pub(in crate::world) fn submit_read(
        &mut self,
        cx: &mut Context,
        node: usize,
        token: StoreToken,
        op: StoreOp,
    ) -> Option<StoreOutcome> {
        let host = &mut self.all[node];
        let Process::Up(running) = &mut host.process else { return None };
        // A backfill begins with a scan of the index's header, and has one operation in flight.
        if let Some(until) = cx.plan.unindexed_until.filter(|until| token.owner == Owner::Backfill && cx.now < *until) {
            running.reads.insert(token, PendingRead::Late(op));
            cx.schedule_at(until, node, Event::Read { node: node as u32, generation: host.generation, token });
            return None;
        }

        let fails = self.read_errors > 0 && host.rng.below(1_000_000) < u64::from(self.read_errors);
        let mut read_now = |op| match fails {
            true => {
                cx.hit_coverage_point("host: a read or scan fails with a transient error");
                StoreOutcome::Failed { error: StoreError::Io }
            }
            false => execute(cx, node, running, token, op),
        };
        let Some(latency) = self.miss_latency else { return Some(read_now(op)) };
        let read = match (op, host.rng.below(3)) {
            (op @ (StoreOp::Read { .. } | StoreOp::ReadMetadata { .. }), 0) => return Some(read_now(op)),
            (op @ (StoreOp::Read { .. } | StoreOp::ReadMetadata { .. }), 1) if !fails => PendingRead::Late(op),
            (op, _) => PendingRead::Early(read_now(op), running.unreported_values.clone()),
        };
        running.reads.insert(token, read);
        if host.extra_disk_latency > 0 {
            cx.fault_had_effect(FaultKind::SlowDisk);
        }
        let at = cx.now.saturating_add(host.rng.latency(&latency)).saturating_add(host.extra_disk_latency);
        cx.schedule_at(at, node, Event::Read { node: node as u32, generation: host.generation, token });
        None
    }

    /// Reports the outcome of a slow read or scan to its node.
    pub(crate) fn complete_read(&mut self, cx: &mut Context, node: usize, token: StoreToken) {
        let Some(running) = self.all[node].running_mut() else { return };
        if running.reads.keys().any(|pending| pending.number < token.number) {
            cx.hit_coverage_point("host: a read overtakes an earlier one");
        }
        let outcome = match running.reads.remove(&token).expect("each read completes once") {
            PendingRead::Early(outcome, damaged) => {
                running.unreported_values.extend(damaged);
                outcome
            }
            PendingRead::Late(op) => execute(cx, node, running, token, op),
        };
        if matches!(outcome, StoreOutcome::Scanned { at, .. } if at < running.store.applied()) {
            cx.hit_coverage_point("host: a write overtakes a scan");
        }
        let synced = running.store.synced();
        self.feed_input(cx, node, Input::Stored { token, outcome, synced });
    }
}

/// Reads from the tree as it is now, and reports the result to the oracles.
fn execute(cx: &mut Context, node: usize, running: &mut Running, token: StoreToken, op: StoreOp) -> StoreOutcome {
    let key = key_read(cx, &op);
    let outcome = running.store.submit(token, op).expect("the store answers a read at once");
    if outcome == (StoreOutcome::Failed { error: StoreError::Corrupt }) {
        running.find_damaged_values();
    }
    match (&outcome, key) {
        (StoreOutcome::Found { value }, Some(key)) => {
            let held = value.as_ref().and_then(RowValue::record).map_or(Summary::ABSENT, Record::summary);
            cx.observe(Observation::VersionsReported { node, key, held: &held });
        }
        (StoreOutcome::Failed { error }, _) => on_store_error(cx, *error),
        _ => {}
    }
    outcome
}
