//! Cross-region write relay: a write is sent once to each remote region, where one replica forwards it to the others.
//!
//! This saves cross-region traffic. Every replica acknowledges directly to the coordinator; the relay neither responds
//! for the others nor waits for them.
//!
//! A failed relay is no worse than a lost message: the coordinator resends the write directly to any replica that does
//! not respond. The later phases of that request use no relay, since each would wait for a resend of its own.
//!
//! State: none.

use crate::cluster::KeyLocation;
use crate::cluster::quorum::Tally;
use crate::io::message::{Body, ReplicaRequest, Route};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Returns the relay for each remote region, with the replicas that it forwards to. A replica that is in none of these
/// lists gets the write directly.
pub(crate) fn plan_relays(cx: &mut Context<'_>, tally: &Tally) -> BTreeMap<NodeId, Vec<NodeId>> {
    let mut relays = BTreeMap::new();
    let cluster = &cx.shared.cluster;
    let local_region = cluster.region(cx.shared.me);
    let mut regions: BTreeMap<Option<&str>, Vec<NodeId>> = BTreeMap::new();
    for target in tally.unanswered().filter(|target| target.node == target.stands_for) {
        let region = cluster.region(target.node);
        // An unreachable replica is neither a relay nor a forwarding target.
        if region != local_region && cx.shared.health.is_reachable(target.node) {
            regions.entry(region).or_default().push(target.node);
        }
    }
    for mut replicas in regions.into_values().filter(|replicas| replicas.len() > 1) {
        // A slow relay would hold up the others until the resend, which waits for its round trip.
        let round_trip = |node: &NodeId| cx.shared.health.round_trip(*node);
        let limit = replicas.iter().map(round_trip).min().unwrap_or_default() + cx.shared.config.resend_interval;
        let relay = replicas.iter().position(|node| round_trip(node) < limit).unwrap_or(0);
        relays.insert(replicas.remove(relay), replicas);
    }
    sometimes!(cx, !relays.is_empty(), "relay: a write is sent once to a remote region");
    relays
}

/// Forwards an incoming write if its route says so. Returns the coordinator to reply to, or `None` if the coordinator
/// or the key's keyspace is unknown.
pub(crate) fn forward(cx: &mut Context<'_>, from: NodeId, request: &mut ReplicaRequest) -> Option<NodeId> {
    let ReplicaRequest::Store { key, route, .. } = request else { return Some(from) };
    match core::mem::take(route) {
        Route::Direct => Some(from),
        Route::HandedOn { coordinator } => cx.shared.cluster.is_member(coordinator).then_some(coordinator),
        Route::HandOn(replicas) => {
            let KeyLocation { group, partition, .. } = cx.shared.cluster.locate(key)?;
            for replica in replicas {
                // Forward only to replicas of the key, so that a sender cannot use this node to reach arbitrary peers.
                if cx.shared.cluster.replicas(group, partition).replica_on(replica).is_some() {
                    let mut forwarded = request.clone();
                    if let ReplicaRequest::Store { route, .. } = &mut forwarded {
                        *route = Route::HandedOn { coordinator: from };
                    }
                    cx.send(replica, Body::Replica(forwarded));
                }
            }
            Some(from)
        }
    }
}
