//! Finalizes cluster version 4 in a plan without an operator, as the hosts of a new cluster do after bootstrap.
//!
//! All machines of such a plan have the plan's newest build and disk format from the start.

use super::context::Context;
use super::event::Event;
use super::machine::hosts::Hosts;
use super::service::ConfigService;
use quorate_core::Input;
use quorate_core::cluster::Change;
use quorate_core::cluster::{Amendment, ClusterVersion};
use quorate_core::types::config::CHAIN_MEMBERS_MIN_DEFAULT;
use quorate_traces::Plan;

/// The minimum interval between attempts.
const RETRY_INTERVAL_MIN: u64 = 5_000;

/// Checks the version at which a plan begins, and schedules the first attempt.
pub(super) fn prepare(cx: &mut Context, plan: &Plan) -> Result<(), String> {
    if let Some(version) = plan.first_version {
        if !(1..ClusterVersion::OLDEST_SERVED.0).contains(&version) {
            return Err(format!("first-version is {version}, but must be 1 or 2"));
        }
        if !plan.shape.has_raft() {
            return Err("first-version needs a Raft log, whose leader finalizes version 3".to_owned());
        }
    }
    // An operator decides about builds and upgrades itself.
    if let Some(at) = plan.version4_at.filter(|_| plan.operator.is_empty()) {
        cx.schedule_at(at, 0, Event::Finalize);
    }
    Ok(())
}

/// Commits or proposes the finalization, and then the settings that the version records. Schedules another attempt
/// while one may be needed.
pub(super) fn attempt(cx: &mut Context, hosts: &mut Hosts, service: &mut ConfigService) {
    let version = ClusterVersion(4);
    let is_finalized = service.cluster.version() >= version;
    // A machine that joins later must record its settings too.
    let has_settings = service.cluster.has_chains()
        && hosts.all.iter().any(|host| host.chain_members_min != CHAIN_MEMBERS_MIN_DEFAULT);
    // A later change could disturb the final checks.
    if is_finalized && !has_settings || cx.now >= cx.plan.shape.phases.heal_at {
        return;
    }
    cx.schedule_at(cx.now + RETRY_INTERVAL_MIN.max(cx.plan.shape.timeouts.election / 4), 0, Event::Finalize);
    // A cluster below version 3 counts as bootstrapped only after a finalization, which may be this one.
    if !hosts.is_bootstrapped() && service.cluster.has_served_version() {
        return;
    }
    if is_finalized {
        return record_settings(cx, hosts, service);
    }
    let change = Change::amend(Amendment::Finalize { version }, service.cluster.epoch());
    if !service.is_committed_by_cluster() {
        service.commit(cx, change);
    } else if let Some(leader) = hosts.leader().filter(|&leader| hosts.all[leader as usize].paused_until.is_none()) {
        hosts.feed_input(cx, leader as usize, Input::Propose { change });
    }
}

fn record_settings(cx: &mut Context, hosts: &mut Hosts, service: &mut ConfigService) {
    for at in 0..hosts.len() {
        let Some(change) = hosts.settings_change(at, &service.cluster) else { continue };
        if !service.is_committed_by_cluster() {
            service.commit(cx, change);
        } else if hosts.is_member(at) && hosts.all[at].paused_until.is_none() {
            hosts.feed_input(cx, at, Input::Propose { change });
        }
    }
}
