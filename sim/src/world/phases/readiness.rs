//! Tells whether the cluster has come to rest, and if not, what it still waits for.

use crate::node_settings::longest_election;
use crate::oracle::node_id_at;
use crate::world::clients::Clients;
use crate::world::context::Context;
use crate::world::event::Event;
use crate::world::machine::hosts::Hosts;
use crate::world::service::ConfigService;
use quorate_core::IdentityStatus;
use quorate_core::cluster::ClusterState;

/// Returns whether no messages are in flight and no node is busy, so that no earlier request can overtake a read that
/// starts now. A disconnected client may also have left a request in flight.
fn is_quiet(cx: &Context, hosts: &Hosts) -> bool {
    let is_request = |event: &Event| matches!(event, Event::CallArrives { .. });
    hosts.is_quiescent() && !cx.queue.any(is_request)
}

pub(super) fn is_ready(cx: &Context, clients: &Clients, hosts: &Hosts) -> bool {
    let nodes_ready = (0..hosts.len()).all(|node| hosts.is_member(node) || hosts.may_be_lost(node));
    nodes_ready && is_quiet(cx, hosts) && clients.are_done()
}

/// Returns whether a member that was slow, or has kept stalling, may still be kept out of a chain.
pub(super) fn may_back_off(cx: &Context, hosts: &Hosts) -> bool {
    /// The longest wait, in election timeouts.
    const BACKOFF_TIMEOUTS_MAX: u64 = 100;
    let has_excluded = |cluster: &ClusterState| {
        let mut chains = cluster.each_partition().filter(|partition| cluster.is_chain(partition.group));
        chains.any(|chain| cluster.replicas(chain.group, chain.id).old_replicas().any(|slot| !slot.counted))
    };
    cx.now < hosts.healed.0 + BACKOFF_TIMEOUTS_MAX * longest_election(&cx.plan.shape.timeouts)
        && hosts.all.iter().filter_map(|host| host.cluster()).any(has_excluded)
}

pub(super) fn describe_pending(clients: &Clients, hosts: &Hosts, service: &ConfigService) -> String {
    let mut parts = Vec::new();
    for (node, host) in hosts.all.iter().enumerate() {
        match host.running() {
            None => parts.push(format!("{} is down", node_id_at(node))),
            Some(running) => match running.node.standing() {
                IdentityStatus::Member if hosts.has_unreported_damage(node) => {
                    parts.push(format!("{} has unreadable rows", node_id_at(node)))
                }
                IdentityStatus::Member if running.is_idle() => {}
                IdentityStatus::Member => parts.push(format!("{} is busy", node_id_at(node))),
                standing => parts.push(format!("{} is {standing:?}", node_id_at(node))),
            },
        }
    }
    let (open, in_flight) = (clients.open_count(), hosts.in_flight.foreground);
    parts.push(format!("{open} operations open, {in_flight} messages in flight"));
    parts.extend(service.describe_pending(hosts));
    parts.join(", ")
}
