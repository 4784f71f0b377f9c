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

/// Records the state of the local disk, and tells the peers.
pub(crate) fn on_local_state(cx: &mut Context<'_>, is_full: bool, is_serving: bool) {
    cx.shared.health.on_space_report(cx.shared.me, is_full, cx.now.monotonic);
    let peers = cx.shared.disk_report_targets(is_serving);
    peers.into_iter().for_each(|peer| cx.send(peer, Body::Disk(DiskMessage::Space { is_full, health: None })));
}

/// Repeats this node's report if that is due, and drops those that have expired.
pub(crate) fn refresh(cx: &mut Context<'_>, is_serving: bool) {
    if cx.shared.health.check_space(cx.shared.config.probe_timer_interval(), cx.now.monotonic) {
        on_local_state(cx, true, is_serving);
    }
}
