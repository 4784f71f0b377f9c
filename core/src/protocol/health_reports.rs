//! Health reports: a member tells the others that its disk is full or bad, and whom it finds slow.
//!
//! The host reports a full or failed disk. Slowness is measured: a disk is slow once its writes have taken `slow_write` at
//! several checks in a row. Its node then tells all members, which answer with their own write times. Only the comparison
//! makes a disk *faulty*, so a cluster whose disks are all slow keeps its members and its leader. A faulty disk is still
//! used where no other will do, unless it is *broken*: it has failed, or a write takes the whole request timeout.
//!
//! | reader | full | faulty, or slow by the verdict (`state/health/verdict.rs`) | broken |
//! |---|---|---|---|
//! | Raft | gets no new replica | gives up the leadership for its disk; the last choice as a voter or a target | counts as down |
//! | chains | see `chain/full_disk.rs` | blames no other member; if slow, excluded by a chain that can spare it | excluded |
//! | coordinator | refuses a value that too few replicas have space for | no write is forwarded to it | fails what needs a newer configuration |
//! | host | | if slow, not ready, and `can-stop` does not count on it | stores no write, as far as the status is concerned |
//!
//! A report is repeated while it says anything, and expires if it is not.
//!
//! Limit: an idle node writes nothing, so it notices a hung disk only with its next write.

use crate::io::message::{Accusation, Body, DiskHealth, DiskMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::time::Duration;
use alloc::vec::Vec;

pub(crate) fn on_disk_full(cx: &mut Context<'_>, is_full: bool, is_serving: bool) {
    cx.shared.health.on_space_report(cx.shared.me, is_full, cx.now.monotonic);
    cx.shared.disk_report_targets(is_serving).into_iter().for_each(|peer| send(cx, peer, None));
}

/// Repeats this node's report of a full disk if that is due, and drops those that have expired.
pub(crate) fn refresh_space(cx: &mut Context<'_>, is_serving: bool) {
    if cx.shared.health.check_space(cx.shared.config.probe_timer_interval(), cx.now.monotonic) {
        on_disk_full(cx, true, is_serving);
    }
}

pub(crate) fn on_disk_failed(cx: &mut Context<'_>, is_serving: bool) {
    cx.shared.health.on_disk_failed(cx.now.monotonic);
    let must_tell_all = update_verdict(cx);
    send_reports(cx, is_serving, must_tell_all);
    cx.schedule_disk_check();
}

pub(crate) fn on_report(
    cx: &mut Context<'_>,
    peer: NodeId,
    (is_full, health, accusations): (bool, Option<DiskHealth>, Vec<Accusation>),
    is_serving: bool,
) {
    let now = cx.instant();
    cx.shared.health.on_space_report(peer, is_full, now);
    cx.shared.health.on_accusations(peer, accusations, now);
    if let Some(health) = health {
        cx.shared.health.on_disk_report(peer, health, now);
        cx.schedule_disk_check();
    }
    on_observation(cx, is_serving);
}

/// Updates the verdict, and reports at once if this node accuses other members than before.
pub(crate) fn on_observation(cx: &mut Context<'_>, is_serving: bool) {
    if update_verdict(cx) && is_serving {
        send_reports(cx, is_serving, true);
    }
}

/// Runs the periodic check. Returns whether the next one needs a probe write, because no other write is in flight.
pub(crate) fn on_timeout(cx: &mut Context<'_>, is_serving: bool) -> bool {
    let is_slow = |cx: &Context<'_>| matches!(cx.shared.health.own_disk(), Some(DiskHealth::Slow(_)));
    let was_slow = is_slow(cx);
    cx.shared.health.check_disks(&cx.shared.config, cx.now.monotonic);
    sometimes!(cx, is_slow(cx) && !was_slow, "disk health: a disk becomes slow");
    sometimes!(cx, was_slow && !is_slow(cx), "disk health: a slow disk recovers");

    let must_tell_all = update_verdict(cx) || !cx.shared.health.accusations().is_empty();
    send_reports(cx, is_serving, must_tell_all && is_serving);
    if cx.shared.health.continues_checks() {
        cx.schedule_disk_check();
    }
    cx.shared.health.needs_probe_write()
}

fn update_verdict(cx: &mut Context<'_>) -> bool {
    let has_changed = cx.shared.health.update_verdict(&cx.shared.cluster, cx.now.monotonic);
    if cx.shared.health.knows_accusations() {
        cx.schedule_disk_check();
    }
    has_changed
}

/// Reports a bad disk to all peers, and a normal one to those that have a slow one. With `must_tell_all`, all get a report.
fn send_reports(cx: &mut Context<'_>, is_serving: bool, must_tell_all: bool) {
    let own = cx.shared.health.own_disk();
    for peer in cx.shared.disk_report_targets(is_serving) {
        let is_compared = cx.shared.health.slow_write_time(peer) > Duration::ZERO;
        let health = own.filter(|health| is_compared || !matches!(health, DiskHealth::Normal(_)));
        if health.is_some() || must_tell_all {
            send(cx, peer, health);
        }
    }
}

fn send(cx: &mut Context<'_>, peer: NodeId, health: Option<DiskHealth>) {
    let (is_full, accusations) = (!cx.shared.health.has_space(cx.shared.me), cx.shared.health.accusations());
    cx.send(peer, Body::Disk(DiskMessage::Space { is_full, health, accusations }));
}
