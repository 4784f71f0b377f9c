//! Into each other region a write goes once: one home there takes it and hands it on to its neighbours.
//!
//! A parcel for a whole office. One van crosses the ocean and not three; everybody signs for himself, and the signatures go
//! straight to the sender. What a home hands on is no answer of its neighbours, and it waits for none of them.
//!
//! Should it fail to hand it on, nobody is worse off than by a lost message: whoever stays silent is sent the write directly.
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

/// Homes in other regions that are to hand a write on, and to whom. Whoever is not named in any list is sent it directly.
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
        // Nobody hands anything on to somebody who is known to be away, nor would he do it himself.
        if region != own && cx.shared.liveness.reachable(target.node) {
            regions.entry(region).or_default().push(target.node);
        }
    }
    hubs.extend(regions.into_values().filter(|homes| homes.len() > 1).map(|mut homes| (homes.remove(0), homes)));
    sometimes!(cx, !hubs.is_empty(), "relay: a write goes into a region once");
    hubs
}

/// A write has arrived: hands it on, if that is asked for. Returns who waits for the answer, if it is anybody we know.
pub(crate) fn pass(cx: &mut Context<'_>, from: NodeId, asked: &mut ReplicaRequest) -> Option<NodeId> {
    let ReplicaRequest::Store { key, route, .. } = asked else { return Some(from) };
    match core::mem::take(route) {
        Route::Direct => Some(from),
        Route::HandedOn { coordinator } => cx.shared.cluster.names(coordinator).then_some(coordinator),
        Route::HandOn(homes) => {
            let Place { group, partition, .. } = cx.shared.cluster.place(key)?;
            for home in homes {
                // Only to who keeps the key: a node is no loudspeaker.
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
    "relay: a write goes into a region once",
}
