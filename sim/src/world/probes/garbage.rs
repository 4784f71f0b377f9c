//! What nobody waits for, and has to go all the same: values that have ended, copies that have moved away, notes of what homes
//! have missed, and doubts of who is there. And how much there may be of what is kept for others, until then.

use crate::oracle::{HintBytes, Leftover, Seen};
use crate::world::context::Context;
use crate::world::machine::clock::WALL_START;
use crate::world::machine::hosts::Hosts;
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::Hlc;
use quorate_traces::{FaultKind, Plan};

/// A node clears one partition in the time of a request. Where that is longer than this, in microseconds, no run waits for it.
const REQUEST_MAX: u64 = 100_000;

/// So long all of that may take in a cluster at rest, in microseconds.
pub(in crate::world) fn gone_within(plan: &Plan) -> u64 {
    let (cluster, patience) = (&plan.shape.cluster, &plan.shape.patience);
    let places = u64::from(cluster.partitions) * cluster.keyspaces.len() as u64;
    2 * (places * patience.request + patience.drift_max) + 200 * patience.probe
}

/// The first thing that is still there, of those that were to go at that time.
pub(in crate::world) fn first(cx: &Context, hosts: &Hosts, since: u64) -> Option<Leftover> {
    if let Some((by, node)) = cx.oracles.missed() {
        return Some(Leftover::Missed { by, node });
    }
    // A node waits for an end by its monotonic clock: with a wall that was wrong, for too long.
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
    // That a full disk has kept notes which were to go is known in memory alone.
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

/// Weighs what a node keeps for others.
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
