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
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::time::Duration;
use alloc::vec::Vec;

pub(crate) fn on_failed(cx: &mut Context<'_>, is_serving: bool) {
    cx.shared.health.on_disk_failed(&cx.shared.config, cx.now.monotonic);
    send_reports(cx, is_serving);
    cx.schedule_disk_check();
}

pub(crate) fn on_report(cx: &mut Context<'_>, peer: NodeId, health: DiskHealth) {
    cx.shared.health.on_disk_report(peer, health, &cx.shared.config, cx.now.monotonic);
    cx.schedule_disk_check();
}

/// Runs the periodic check. Returns whether the next one needs a probe write, because no other write is in flight.
pub(crate) fn on_timeout(cx: &mut Context<'_>, is_serving: bool) -> bool {
    let is_slow = |cx: &Context<'_>| matches!(cx.shared.health.own_disk(), Some(DiskHealth::Slow(_)));
    let (was_slow, cluster) = (is_slow(cx), &cx.shared.cluster);
    let holds_data = |node| {
        cluster
            .each_partition()
            .any(|it| cluster.replicas(it.group, it.id).old_replicas().any(|slot| slot.node == node))
    };
    cx.shared.health.check_disks(&cx.shared.config, holds_data, cx.now.monotonic);
    sometimes!(cx, is_slow(cx) && !was_slow, "disk health: a disk becomes slow");
    sometimes!(cx, was_slow && !is_slow(cx), "disk health: a slow disk recovers");

    send_reports(cx, is_serving);
    if cx.shared.health.continues_checks() {
        cx.schedule_disk_check();
    }
    cx.shared.health.needs_probe_write()
}

/// Reports a bad disk to all peers, and a normal one to those that have a slow one.
fn send_reports(cx: &mut Context<'_>, is_serving: bool) {
    let Some(health) = cx.shared.health.own_disk() else { return };
    let is_normal = matches!(health, DiskHealth::Normal(_));
    let is_told = |peer: &NodeId| !is_normal || cx.shared.health.slow_write_time(*peer) > Duration::ZERO;
    let peers: Vec<NodeId> = cx.shared.disk_report_targets(is_serving).into_iter().filter(is_told).collect();

    let is_full = !cx.shared.health.has_space(cx.shared.me);
    peers.into_iter().for_each(|peer| cx.send(peer, Body::Disk(DiskMessage::Space { is_full, health: Some(health) })));
}
