//! Garbage probes: look for state that must disappear without any request, namely expired values, moved partitions,
//! hints and false suspicions. Also measures the size of each node's hints.

use crate::oracle::{HintBytes, Leftover, Observation};
use crate::world::context::Context;
use crate::world::machine::clock::WALL_CLOCK_START;
use crate::world::machine::hosts::Hosts;
use quorate_core::types::id::PartitionRef;
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::Hlc;
use quorate_traces::{FaultKind, Plan};

/// The largest request timeout, in microseconds, for which a run waits for partition cleanup. A node drops one
/// partition per request timeout.
const CLEANUP_TIMEOUT_MAX: u64 = 100_000;

/// Returns the time within which an idle cluster must finish all cleanup, in microseconds.
pub(in crate::world) fn cleanup_bound(plan: &Plan, gc_delay: Option<u64>) -> u64 {
    let (cluster, timeout) = (&plan.shape.cluster, &plan.shape.timeouts);
    let partitions = u64::from(cluster.partitions) * cluster.keyspaces.len() as u64;
    let gc =
        gc_delay.map_or(0, |delay| 10 * (delay + timeout.request + u64::from(cluster.machines()) * timeout.repair));
    2 * (partitions * timeout.request + timeout.drift_max) + 200 * timeout.probe + gc
}

/// Returns the first leftover among the things that were due for cleanup at time `since`.
pub(in crate::world) fn first_leftover(cx: &Context, hosts: &Hosts, since: u64) -> Option<Leftover> {
    if let Some((by, node)) = cx.oracles.suspected_pair() {
        return Some(Leftover::FalselyDead { by, node });
    }
    let has_had = |node: usize, kinds: &[FaultKind]| {
        let mut faults = cx.plan.faults.iter().map(|record| &record.fault);
        faults.any(|fault| kinds.contains(&fault.kind()) && fault.nodes().contains(&hosts.all[node].id))
    };
    // A node schedules expiry on its monotonic clock, so it waits too long if its wall clock was wrong.
    let has_accurate_clock = |node: usize| {
        let clock = &cx.plan.shape.clocks[node];
        (clock.skew, clock.drift_ppm) == (0, 0)
            && !has_had(
                node,
                &[FaultKind::ClockStep, FaultKind::ClockFreeze, FaultKind::ClockDrift, FaultKind::Suspend],
            )
    };
    let (wall_clock, is_cleanup_fast) = (
        Hlc::of_wall_clock(WallTime::from_micros(WALL_CLOCK_START + since)),
        cx.plan.shape.timeouts.request <= CLEANUP_TIMEOUT_MAX,
    );
    let leftover_record = |node: usize, key: usize| {
        let (host, info) = (&hosts.all[node], &cx.keys[key]);
        let record = host.tree().record(&info.row()).filter(|_| !host.is_disk_damaged)?;
        let replicas = host.cluster()?.replicas(info.partition.group, info.partition.id);
        match replicas.replica_on(host.id) {
            None => is_cleanup_fast.then_some(Leftover::Moved { node, key }),
            Some(_) => {
                // The head of a chain expires the values of all members.
                let head = replicas.chain().head().filter(|_| info.is_chained()).map(|head| head.0 as usize - 1);
                (record.earliest_expiry()? < wall_clock && has_accurate_clock(head.unwrap_or(node)))
                    .then_some(Leftover::Expired { node, key })
            }
        }
    };
    // If a full disk prevented the deletion of hints, that is remembered only in memory and is lost in a crash.
    let must_delete_hints =
        |node: usize| hosts.generation(node) == 0 || !has_had(node, &[FaultKind::DiskFull, FaultKind::CreateFails]);
    let leftover_hint = |node: usize, key: usize| {
        let (host, PartitionRef { group, id: partition }) = (&hosts.all[node], cx.keys[key].partition);
        let mut hints = host.tree().rows(RowRange { kind: RowKind::Missed, group, partition });
        (hints.next().is_some() && !host.is_disk_damaged && must_delete_hints(node))
            .then_some(Leftover::Hint { node, key })
    };
    let leftover_log = |node: usize, key: usize| {
        let (host, PartitionRef { group, id: partition }) = (&hosts.all[node], cx.keys[key].partition);
        let has_moved = host.cluster()?.replicas(group, partition).replica_on(host.id).is_none();
        let has_log = host.tree().rows(RowRange { kind: RowKind::Chain, group, partition }).next().is_some();
        (has_moved && has_log && is_cleanup_fast && !host.is_disk_damaged).then_some(Leftover::MovedLog { node, key })
    };
    let unindexed = |node: usize| {
        let partition = cx.keys.partitions(0).find(|partition| hosts.all[node].is_backfill_due(*partition))?;
        Some(Leftover::Unindexed { node, key: cx.keys.iter().position(|info| info.partition == partition)? })
    };
    (0..hosts.len()).find_map(|node| {
        (0..cx.keys.len())
            .find_map(|key| {
                leftover_record(node, key).or_else(|| leftover_hint(node, key)).or_else(|| leftover_log(node, key))
            })
            .or_else(|| unindexed(node))
    })
}

/// Measures the hints on a node's disk and reports them to the oracles.
pub(in crate::world) fn measure_hints(cx: &mut Context, hosts: &Hosts, node: usize) {
    let host = &hosts.all[node];
    let Some(cluster) = host.cluster() else { return };
    let mut bytes = HintBytes::default();
    host.tree().of_kind(RowKind::Missed).for_each(|(_, name, _)| bytes.add_key_hint(name));
    for (range, key, value) in host.tree().of_kind(RowKind::Hint) {
        if cluster.replicas(range.group, range.partition).replica_on(host.id).is_none() {
            bytes.add_record(key, value);
        }
    }
    cx.observe(Observation::HintUsage { node, bytes: &bytes, bytes_max: hosts.config.hint_bytes_max });
}
