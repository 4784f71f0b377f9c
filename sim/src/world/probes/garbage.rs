//! Garbage probes: look for state that must disappear without any request, namely expired values, moved partitions,
//! hints and false suspicions. Also measures the size of each node's hints.

use crate::oracle::{HintBytes, Leftover, Seen};
use crate::world::context::Context;
use crate::world::machine::clock::WALL_START;
use crate::world::machine::hosts::Hosts;
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::Hlc;
use quorate_traces::{FaultKind, Plan};

/// The largest request timeout, in microseconds, for which a run waits for partition cleanup. A node drops one
/// partition per request timeout.
const REQUEST_MAX: u64 = 100_000;

/// Returns the time within which an idle cluster must finish all cleanup, in microseconds.
pub(in crate::world) fn gone_within(plan: &Plan) -> u64 {
    let (cluster, patience) = (&plan.shape.cluster, &plan.shape.patience);
    let places = u64::from(cluster.partitions) * cluster.keyspaces.len() as u64;
    2 * (places * patience.request + patience.drift_max) + 200 * patience.probe
}

/// Returns the first leftover among the things that were due for cleanup at time `since`.
pub(in crate::world) fn first(cx: &Context, hosts: &Hosts, since: u64) -> Option<Leftover> {
    if let Some((by, node)) = cx.oracles.missed() {
        return Some(Leftover::Missed { by, node });
    }
    // A node schedules expiry on its monotonic clock, so it waits too long if its wall clock was wrong.
    let bent = [FaultKind::ClockSkew, FaultKind::ClockStep, FaultKind::ClockFreeze, FaultKind::ClockDrift];
    let are_true = bent.into_iter().all(|kind| cx.audit.of_kind(kind).fired == 0);
    let (wall, is_brisk) =
        (Hlc::of_wall(WallTime::from_micros(WALL_START + since)), cx.plan.shape.patience.request <= REQUEST_MAX);
    let left = |node: usize, key: usize| {
        let (host, facts) = (&hosts.all[node], &cx.keys[key]);
        let record = host.tree().record(&facts.row()).filter(|_| !host.harmed)?;
        let replicas = host.cluster()?.replicas(facts.place.0, facts.place.1);
        match replicas.home(host.id) {
            None => is_brisk.then_some(Leftover::Moved { node, key }),
            Some(_) => (are_true && record.ends()? < wall).then_some(Leftover::Ended { node, key }),
        }
    };
    // If a full disk prevented the deletion of hints, that is remembered only in memory and is lost in a crash.
    let was_full =
        [FaultKind::DiskFull, FaultKind::CreateFails].into_iter().any(|kind| cx.audit.of_kind(kind).fired > 0);
    let are_known = !was_full || hosts.nobody_died();
    let noted = |node: usize, key: usize| {
        let (host, (group, partition)) = (&hosts.all[node], cx.keys[key].place);
        let mut notes = host.tree().rows(RowRange { kind: RowKind::Missed, group, partition });
        (are_known && !host.harmed && notes.next().is_some()).then_some(Leftover::Noted { node, key })
    };
    (0..hosts.len()).find_map(|node| (0..cx.keys.len()).find_map(|key| left(node, key).or_else(|| noted(node, key))))
}

/// Measures the hints on a node's disk and reports them to the oracles.
pub(in crate::world) fn weigh_hints(cx: &mut Context, hosts: &Hosts, node: usize) {
    let host = &hosts.all[node];
    let Some(cluster) = host.cluster() else { return };
    let mut bytes = HintBytes::default();
    host.tree().of_kind(RowKind::Missed).for_each(|(_, name, _)| bytes.note(name));
    for (range, key, value) in host.tree().of_kind(RowKind::Hint) {
        if cluster.replicas(range.group, range.partition).home(host.id).is_none() {
            bytes.record(key, value);
        }
    }
    cx.see(Seen::Keeps { node, bytes: &bytes, bytes_max: hosts.config.hint_bytes_max });
}
