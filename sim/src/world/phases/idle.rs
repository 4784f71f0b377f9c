//! The phases of a cluster with no work left: measures its traffic, and waits for its cleanup.

use super::Phase;
use super::closing::start_closing_writes;
use crate::oracle::{Leftover, Observation, Property};
use crate::world::clients::Clients;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use crate::world::probes::garbage;
use crate::world::service::ConfigService;
use quorate_core::types::id::Epoch;

/// One in this many runs measures the traffic of the idle cluster, for `IDLE_DURATION` microseconds.
const IDLE_CHECK_ONE_IN: u64 = 4;
pub(super) const IDLE_DURATION: u64 = 1_000_000;

/// Handles a cluster with no work left. In some runs it is kept idle to measure its traffic.
pub(super) fn enter_idle(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
) -> Phase {
    let all_intact = (0..hosts.len()).all(|node| hosts.is_intact_member(node));
    if cx.plan.shape.phases.live_within.is_none() || !all_intact {
        return start_closing_writes(cx, clients, hosts, service, deadline);
    }
    if !cx.plan.shape.seed.is_multiple_of(IDLE_CHECK_ONE_IN) {
        return await_cleanup(cx, clients, hosts, service, deadline, cx.now);
    }
    let (epoch, comparisons) = (latest_epoch(hosts), hosts.unfinished_comparisons());
    Phase::Idle { deadline, until: cx.now + IDLE_DURATION, before: hosts.sent, epoch, comparisons }
}

/// Waits until no leftovers remain. This time does not count against the liveness deadline.
pub(super) fn await_cleanup(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
    since: u64,
) -> Phase {
    // A node that has left meanwhile is rightly considered dead, and no longer cleans up.
    let all_intact = (0..hosts.len()).all(|node| hosts.is_intact_member(node));
    let leftover = garbage::first_leftover(cx, hosts, since).or_else(|| hosts.first_tombstone(cx, since));
    let leftover = leftover.filter(|_| all_intact && !cx.oracles.has_undetected_rollback());
    if let Some(Leftover::Tombstone { .. }) = leftover {
        // Replicas purge one after another.
        hosts.equal_when_idle = None;
        hosts.enable_gc(cx, true);
        cx.mark_checked(Property::GcCompletes);
    }
    let Some(leftover) = leftover else {
        if all_intact {
            cx.mark_checked(Property::NoLeftovers);
        }
        return start_closing_writes(cx, clients, hosts, service, deadline.saturating_add(cx.now - since));
    };
    if cx.now - since > IDLE_DURATION + garbage::cleanup_bound(&cx.plan, hosts.gc_delay) {
        cx.observe(Observation::LeftoverRemains(leftover));
    }
    Phase::CleaningUp { deadline, since }
}

pub(super) fn latest_epoch(hosts: &Hosts) -> Option<Epoch> {
    (0..hosts.len()).filter_map(|node| hosts.epoch(node)).max()
}
