//! Cross-region write relay: a write is sent once to each remote region, where one replica forwards it to the others.
//!
//! This saves cross-region traffic. Every replica acknowledges directly to the coordinator; the relay neither responds
//! for the others nor waits for them.
//!
//! A failed relay is no worse than a lost message: the coordinator resends the write directly to any replica that does
//! not respond.
//!
//! State: none.

use crate::cluster::Place;
use crate::cluster::quorum::Tally;
use crate::io::message::{Body, ReplicaRequest, Route};
use crate::state::context::Context;
use crate::types::coverage::{marks, sometimes};
use crate::types::id::NodeId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Returns the relay for each remote region, with the replicas that it forwards to. A replica that is in none of these
/// lists gets the write directly.
pub(crate) fn plan(cx: &mut Context<'_>, tally: &Tally) -> BTreeMap<NodeId, Vec<NodeId>> {
    let mut hubs = BTreeMap::new();
    if !cx.shared.cluster.has_regions() {
        return hubs;
    }
    let cluster = &cx.shared.cluster;
    let own = cluster.region(cx.shared.me);
    let mut regions: BTreeMap<Option<&str>, Vec<NodeId>> = BTreeMap::new();
    for target in tally.silent().filter(|target| target.node == target.stands_for) {
        let region = cluster.region(target.node);
        // An unreachable replica is neither a relay nor a forwarding target.
        if region != own && cx.shared.liveness.reachable(target.node) {
            regions.entry(region).or_default().push(target.node);
        }
    }
    hubs.extend(regions.into_values().filter(|homes| homes.len() > 1).map(|mut homes| (homes.remove(0), homes)));
    sometimes!(cx, !hubs.is_empty(), "relay: a write is sent once to a remote region");
    hubs
}

/// Forwards an incoming write if its route says so. Returns the coordinator to reply to, or `None` if the coordinator
/// or the key's keyspace is unknown.
pub(crate) fn pass(cx: &mut Context<'_>, from: NodeId, asked: &mut ReplicaRequest) -> Option<NodeId> {
    let ReplicaRequest::Store { key, route, .. } = asked else { return Some(from) };
    match core::mem::take(route) {
        Route::Direct => Some(from),
        Route::HandedOn { coordinator } => cx.shared.cluster.names(coordinator).then_some(coordinator),
        Route::HandOn(homes) => {
            let Place { group, partition, .. } = cx.shared.cluster.place(key)?;
            for home in homes {
                // Forward only to replicas of the key, so that a sender cannot use this node to reach arbitrary peers.
                if cx.shared.cluster.replicas(group, partition).home(home).is_some() {
                    let mut copy = asked.clone();
                    if let ReplicaRequest::Store { route, .. } = &mut copy {
                        *route = Route::HandedOn { coordinator: from };
                    }
                    cx.send(home, Body::Replica(copy));
                }
            }
            Some(from)
        }
    }
}

marks! {
    "relay: a write is sent once to a remote region",
}
