//! Finalizes the cluster version in a plan without an operator, as the hosts of a new cluster do after bootstrap.
//!
//! All machines of such a plan have the plan's newest build and disk format from the start.

use super::context::Context;
use super::event::Event;
use super::machine::host::{HostVersions, newest_build};
use super::machine::hosts::Hosts;
use super::service::ConfigService;
use quorate_core::Input;
use quorate_core::cluster::Change;
use quorate_core::cluster::{Amendment, ClusterVersion};
use quorate_core::types::config::CHAIN_MEMBERS_MIN_DEFAULT;
use quorate_traces::Plan;

/// The minimum interval between attempts.
const RETRY_INTERVAL_MIN: u64 = 5_000;

/// Prepares the machines, and schedules the first attempt for each version that the plan finalizes.
pub(super) fn prepare(cx: &mut Context, hosts: &mut Hosts, plan: &Plan) {
    // An operator decides about builds and upgrades itself.
    if !plan.operator.is_empty() || plan.finalize_at.or(plan.version3_at).or(plan.version4_at).is_none() {
        return;
    }
    for host in hosts.all.iter_mut() {
        host.versions = HostVersions { build: newest_build(plan), is_raised_at_start: true, ..host.versions };
    }
    for (version, at) in [(2, plan.finalize_at), (3, plan.version3_at), (4, plan.version4_at)] {
        if let Some(at) = at {
            cx.schedule_at(at, 0, Event::Finalize(ClusterVersion(version)));
        }
    }
}

/// Commits or proposes the finalization, and then the settings that the version records. Schedules another attempt
/// while one may be needed.
pub(super) fn attempt(cx: &mut Context, hosts: &mut Hosts, service: &mut ConfigService, version: ClusterVersion) {
    let is_finalized = service.cluster.version() >= version;
    // A machine that joins later must record its settings too.
    let has_settings = version == ClusterVersion(4)
        && service.cluster.has_chains()
        && hosts.all.iter().any(|host| host.chain_members_min != CHAIN_MEMBERS_MIN_DEFAULT);
    // A later change could disturb the final checks.
    if is_finalized && !has_settings || cx.now >= cx.plan.shape.phases.heal_at {
        return;
    }
    cx.schedule_at(cx.now + RETRY_INTERVAL_MIN.max(cx.plan.shape.timeouts.election / 4), 0, Event::Finalize(version));
    if !hosts.is_bootstrapped() {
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
