//! Reports of a full disk: a member that cannot store values tells all others.
//!
//! | reader | effect |
//! |---|---|
//! | coordinator | refuses a value that too few replicas have space for, before any of them stores it |
//! | rebalancer | moves no replica to the member, and does not wait for it to rejoin its chains |
//! | chains | see `chain/full_disk.rs` |
//!
//! The host reports the local disk. A report is repeated every probe interval, and expires if it is not.

use crate::io::message::{Body, DiskMessage};
use crate::state::context::Context;
use crate::types::id::NodeId;

/// The lifetime of a peer's report, in probe intervals.
const REPORT_PROBE_INTERVALS: u64 = 3;

/// Records the state of a member's disk, which may be the local one.
pub(crate) fn on_report(cx: &mut Context<'_>, member: NodeId, is_full: bool) {
    if is_full {
        cx.shared.full_disks.reported_at.insert(member, cx.instant());
    } else {
        cx.shared.full_disks.reported_at.remove(&member);
    }
}

/// Records the state of the local disk, and tells the peers.
pub(crate) fn on_local_state(cx: &mut Context<'_>, is_full: bool, is_serving: bool) {
    on_report(cx, cx.shared.me, is_full);
    let peers = cx.shared.disk_report_targets(is_serving);
    peers.into_iter().for_each(|peer| cx.send(peer, Body::Disk(DiskMessage::Space { is_full, health: None })));
}

/// Repeats this node's report if that is due, and drops those that have expired.
pub(crate) fn refresh(cx: &mut Context<'_>, is_serving: bool) {
    let (now, me, interval) = (cx.instant(), cx.shared.me, cx.shared.config.probe_timer_interval());
    cx.shared
        .full_disks
        .reported_at
        .retain(|member, at| *member == me || now < *at + interval.times(REPORT_PROBE_INTERVALS));
    if cx.shared.full_disks.reported_at.get(&me).is_some_and(|at| now >= *at + interval) {
        on_local_state(cx, true, is_serving);
    }
}
