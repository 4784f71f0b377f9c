//! Detection of a faulty disk, whose node still answers every probe: one that has failed, hangs, or is much slower than others.
//!
//! The host reports a failure. Slowness is measured: a disk is slow once its writes have taken `slow_write` at several
//! checks in a row. Its node then tells all members, which answer with their own write times. Only the comparison makes
//! a disk *faulty*, so a cluster whose disks are all slow keeps its members and its leader. A faulty disk is still used
//! where no other will do, unless it is *broken*: it has failed, or a write takes the whole request timeout.
//!
//! | reader | faulty | broken |
//! |---|---|---|
//! | Raft | gives up the leadership; the last choice as a voter or as the target of a move | counts as down |
//! | chains | excluded by a chain that can spare it; blames no other member | excluded |
//! | coordinator | forwards its writes, and none is forwarded to it | fails what needs a newer configuration |
//! | host | not ready; `can-stop` does not count on it | stores no write, as far as the status is concerned |
//!
//! Limit: an idle node writes nothing, so it notices a hung disk only with its next write.

use crate::io::message::{Body, DiskHealth, DiskMessage};
use crate::state::context::{Context, NodeState};
use crate::state::faulty_disks::check_interval;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The checks in a row after which a disk is slow, or normal again. One stall, or a pause of the process, gives fewer.
const CHECKS_TO_CHANGE: u8 = 3;
/// The lifetime of a peer's report, and of a measured write time, in check intervals.
const REPORT_INTERVALS: u64 = 6;
const MEASUREMENT_INTERVALS: u64 = 2;

pub(crate) fn on_failed(cx: &mut Context<'_>, is_serving: bool) {
    cx.shared.faulty_disks.local = Some(DiskHealth::Failed);
    compare(cx);
    cx.shared.is_disk_avoided = true;
    send_reports(cx, is_serving);
    cx.schedule_disk_check();
}

pub(crate) fn on_report(cx: &mut Context<'_>, peer: NodeId, health: DiskHealth) {
    cx.shared.faulty_disks.reports.insert(peer, (health, cx.instant()));
    compare(cx);
    cx.schedule_disk_check();
}

/// Runs the periodic check. Returns whether the next one needs a probe write, because no other write is in flight.
pub(crate) fn on_timeout(cx: &mut Context<'_>, is_serving: bool) -> bool {
    let now = cx.instant();
    let lifetime = check_interval(&cx.shared.config).times(REPORT_INTERVALS);
    cx.shared.faulty_disks.reports.retain(|_, (_, at)| now < *at + lifetime);
    measure(cx);
    compare(cx);
    cx.shared.is_disk_avoided = cx.shared.has_faulty_disk() && (cx.shared.has_broken_disk() || is_outvoted(cx.shared));
    send_reports(cx, is_serving);

    let disks = &mut cx.shared.faulty_disks;
    let mut known = disks.reports.values().map(|(health, _)| *health).chain(disks.local);
    let is_measuring = disks.contrary_checks > 0 || known.any(|health| matches!(health, DiskHealth::Slow(_)));
    let is_idle = cx.shared.write_times.is_idle();
    let has_failed = disks.has_local_failed();
    if is_measuring || has_failed || !is_idle || !disks.reports.is_empty() {
        cx.schedule_disk_check();
    } else {
        // The next report may come at any time, and must not be compared with this measurement.
        disks.local = None;
    }
    is_measuring && is_idle && !has_failed
}

fn compare(cx: &mut Context<'_>) {
    let NodeState { faulty_disks, broken_disks, me, config, .. } = &mut *cx.shared;
    faulty_disks.compare(*me);
    broken_disks.replace(faulty_disks.broken(*me, config.request_timeout), cx.now.monotonic);
}

/// Returns whether most members with data have a much better disk. A load balancer may not know the others yet.
fn is_outvoted(shared: &NodeState) -> bool {
    let NodeState { faulty_disks, cluster, .. } = shared;
    let replicas = cluster.each_partition().flat_map(|it| cluster.replicas(it.group, it.id).old_replicas());
    let holders: BTreeSet<NodeId> = replicas.map(|replica| replica.node).collect();

    let peers = || faulty_disks.reports.keys().filter(|peer| holders.contains(peer));
    2 * peers().filter(|peer| faulty_disks.is_better_than_local(**peer)).count() > peers().count() + 1
}

fn measure(cx: &mut Context<'_>) {
    let (now, interval) = (cx.instant(), check_interval(&cx.shared.config));
    let limit = cx.shared.config.slow_write.map_or(interval, |limit| limit.min(interval));
    let time = cx.shared.write_times.estimate(now);
    let is_recent = cx.shared.write_times.has_completed_within(interval.times(MEASUREMENT_INTERVALS), now);
    let disks = &mut cx.shared.faulty_disks;
    let was_slow = match disks.local {
        Some(DiskHealth::Failed) => return,
        Some(DiskHealth::Slow(_)) => true,
        Some(DiskHealth::Normal(_)) | None => false,
    };

    // A disk near the limit would otherwise leave and rejoin its chains again and again.
    let is_contrary = if was_slow { time.times(2) < limit } else { time >= limit };
    disks.contrary_checks = if is_contrary { (disks.contrary_checks + 1) % CHECKS_TO_CHANGE } else { 0 };
    let is_slow = was_slow != (is_contrary && disks.contrary_checks == 0);
    disks.local =
        if is_slow { Some(DiskHealth::Slow(time.max(limit))) } else { is_recent.then_some(DiskHealth::Normal(time)) };

    sometimes!(cx, is_slow && !was_slow, "disk health: a disk becomes slow");
    sometimes!(cx, was_slow && !is_slow, "disk health: a slow disk recovers");
}

/// Reports a bad disk to all peers, and a normal one to those that have a slow one.
fn send_reports(cx: &mut Context<'_>, is_serving: bool) {
    let disks = &cx.shared.faulty_disks;
    let Some(health) = disks.local else { return };
    let is_normal = matches!(health, DiskHealth::Normal(_));
    let is_told = |peer: &NodeId| !is_normal || matches!(disks.report_of(*peer), Some(DiskHealth::Slow(_)));
    let peers: Vec<NodeId> = cx.shared.disk_report_targets(is_serving).into_iter().filter(is_told).collect();

    let is_full = cx.shared.full_disks.contains(cx.shared.me);
    peers.into_iter().for_each(|peer| cx.send(peer, Body::Disk(DiskMessage::Space { is_full, health: Some(health) })));
}
