//! Per-replica request metrics: counts and times the requests that this node sends to other replicas as a coordinator.
//!
//! The node does not time its replicas, but all requests and replies pass through the driver, and both carry their
//! round. A request counts as late if it is unanswered when the coordinator starts its next phase, or its next request
//! in the same slot. Slots are reused quickly, so the table never exceeds the peak number of concurrent requests.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use quorate_core::io::message::{Body, ReplicaReply, ReplicaRequest, Round, Route};
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Instant;
use smallvec::SmallVec;

use crate::observe::metrics::{ReplicaOp, ReplicaResult, ReplicaStats};
use crate::view::Cluster;

/// One phase of a coordinated request.
#[derive(Debug)]
struct PendingPhase {
    round: Round,
    op: ReplicaOp,
    sent_at: Instant,
    /// The replicas that have not replied yet.
    awaiting: SmallVec<NodeId, 4>,
}

/// Matches replica replies to requests and updates the metrics. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct ReplicaRequestTracker {
    /// The latest phase of each request, indexed by the request's slot.
    phases: Vec<Option<PendingPhase>>,
    stats: BTreeMap<NodeId, ReplicaStats>,
}

impl ReplicaRequestTracker {
    /// Records an outgoing message.
    pub(super) fn on_send(&mut self, to: NodeId, body: &Body, now: Instant, cluster: &Cluster) {
        let Body::Replica(request) = body else { return };
        let (op, relayed_to) = match request {
            ReplicaRequest::Query { .. } => (ReplicaOp::Query, &[][..]),
            ReplicaRequest::Store { route: Route::Direct, .. } => (ReplicaOp::Store, &[][..]),
            ReplicaRequest::Store { route: Route::HandOn(replicas), .. } => (ReplicaOp::Store, &replicas[..]),
            // A relayed write: the original coordinator waits for the reply, not this node.
            ReplicaRequest::Store { route: Route::HandedOn { .. }, .. } => return,
        };
        let round = request.round();
        if round.phase == 0 {
            // No coordinator waits for a reply to phase 0.
            return;
        }
        let slot = round.request.slot as usize;
        if self.phases.len() <= slot {
            self.phases.resize_with(slot + 1, || None);
        }
        let pending = self.phases[slot].get_or_insert_with(|| PendingPhase {
            round,
            op,
            sent_at: now,
            awaiting: SmallVec::new(),
        });
        if pending.round != round {
            for replica in pending.awaiting.drain(..) {
                if let Some(stats) = stats_for(&mut self.stats, replica, cluster) {
                    stats.count(pending.op, ReplicaResult::Late);
                }
            }
            (pending.round, pending.op, pending.sent_at) = (round, op, now);
        }
        for &replica in std::iter::once(&to).chain(relayed_to) {
            // A resend does not restart the timer.
            if !pending.awaiting.contains(&replica) {
                pending.awaiting.push(replica);
            }
        }
    }

    /// Records an incoming message.
    pub(super) fn on_message(&mut self, from: NodeId, body: &Body, now: Instant, cluster: &Cluster) {
        let Body::ReplicaReply(reply) = body else { return };
        let round = reply.round();
        let pending = self.phases.get_mut(round.request.slot as usize).and_then(Option::as_mut);
        let Some(pending) = pending.filter(|pending| pending.round == round) else { return };
        let Some(at) = pending.awaiting.iter().position(|&replica| replica == from) else { return };
        pending.awaiting.swap_remove(at);
        let Some(stats) = stats_for(&mut self.stats, from, cluster) else { return };
        stats.seconds.observe(now.since(pending.sent_at).as_micros() as f64 / 1e6);
        stats.count(
            pending.op,
            match reply {
                ReplicaReply::Found { .. } | ReplicaReply::Stored { .. } | ReplicaReply::Deleted { .. } => {
                    ReplicaResult::Ok
                }
                ReplicaReply::Refused { .. } => ReplicaResult::Refused,
            },
        );
    }

    /// Drops the cached metric handles after a membership change, so that a member that reuses a name gets new series.
    pub(super) fn on_members_changed(&mut self) {
        self.stats.clear();
    }
}

/// Returns the metric handles of a replica, or `None` if it is no longer a member.
fn stats_for<'f>(
    known: &'f mut BTreeMap<NodeId, ReplicaStats>,
    replica: NodeId,
    cluster: &Cluster,
) -> Option<&'f ReplicaStats> {
    match known.entry(replica) {
        Entry::Occupied(known) => Some(known.into_mut()),
        Entry::Vacant(vacant) => {
            let name = cluster.view().member(replica)?.name.clone();
            Some(vacant.insert(cluster.metrics.replica_stats(&name)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::metrics::Metrics;
    use crate::view::{ClusterView, MemberView};
    use bytes::Bytes;
    use quorate_core::io::message::{Found, QueryDetail, ReplicaRefusal};
    use quorate_core::types::config::{BootstrapConfig, Member};
    use quorate_core::types::id::{Boot, ClusterId, Epoch, Incarnation, Key, RequestId};
    use quorate_core::types::keyspace::{Keyspace, Mode};
    use quorate_core::types::time::Duration;
    use quorate_core::types::version::Summary;
    use std::sync::Arc;

    fn cluster() -> Cluster {
        let ids = [1, 2, 3].map(NodeId);
        let members = ids.map(|id| Member::new(id, "z", format!("r{id}"))).to_vec();
        let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]);
        let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 16, 3, vec![keyspace]).unwrap();
        let view = |id: NodeId| MemberView {
            id,
            name: id.to_string(),
            host: "127.0.0.1".to_owned(),
            port: 7000,
            peer: String::new(),
            peer_port: 8000,
            admin: String::new(),
        };
        let view = ClusterView::new("test".to_owned(), NodeId(1), bootstrap, ids.map(view).to_vec());
        Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")))
    }

    fn round(counter: u64, phase: u32) -> Round {
        let request = RequestId { incarnation: Incarnation(1), boot: Boot(1), counter, slot: 3 };
        Round { request, phase, epoch: Epoch(1) }
    }

    #[test]
    fn replica_requests_are_counted_by_outcome() {
        let (cluster, mut tracker) = (cluster(), ReplicaRequestTracker::default());
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        let send = |tracker: &mut ReplicaRequestTracker, replica: u32, round: Round, millis: u64| {
            let (key, within) = (Key::new("k".into()).unwrap(), Duration::ZERO);
            let query = ReplicaRequest::Query { round, within, key, wanted: QueryDetail::Record, of_hints: false };
            tracker.on_send(NodeId(replica), &Body::Replica(query), at(millis), &cluster);
        };
        let receive = |tracker: &mut ReplicaRequestTracker, replica: u32, reply: ReplicaReply, millis: u64| {
            tracker.on_message(NodeId(replica), &Body::ReplicaReply(reply), at(millis), &cluster);
        };
        let found = |round| ReplicaReply::Found { round, found: Found::Summary(Summary::ABSENT) };
        send(&mut tracker, 2, round(1, 1), 0);
        send(&mut tracker, 3, round(1, 1), 0);
        receive(&mut tracker, 2, found(round(1, 1)), 2);
        receive(&mut tracker, 2, found(round(1, 1)), 3);
        // A resend is the same request and keeps its original start time.
        send(&mut tracker, 3, round(1, 1), 250);
        receive(&mut tracker, 3, found(round(1, 1)), 300);
        send(&mut tracker, 2, round(1, 2), 300);
        send(&mut tracker, 3, round(1, 2), 300);
        let refusal = ReplicaRefusal::DiskFull;
        receive(&mut tracker, 2, ReplicaReply::Refused { round: round(1, 2), refusal }, 301);
        send(&mut tracker, 2, round(2, 1), 400);
        receive(&mut tracker, 3, found(round(1, 2)), 401);
        let text = cluster.metrics.encode();
        for (series, count) in [
            (r#"quorate_replica_requests_total{peer="n2",op="query",result="ok"}"#, "1"),
            (r#"quorate_replica_requests_total{peer="n2",op="query",result="refused"}"#, "1"),
            (r#"quorate_replica_requests_total{peer="n3",op="query",result="ok"}"#, "1"),
            (r#"quorate_replica_requests_total{peer="n3",op="query",result="late"}"#, "1"),
            (r#"quorate_replica_requests_total{peer="n3",op="store",result="late"}"#, "0"),
            (r#"quorate_replica_duration_seconds_bucket{le="0.25",peer="n3"}"#, "0"),
            (r#"quorate_replica_duration_seconds_bucket{le="1.0",peer="n3"}"#, "1"),
            (r#"quorate_replica_duration_seconds_count{peer="n2"}"#, "2"),
        ] {
            assert!(text.contains(&format!("{series} {count}\n")), "{series} {count}\n{text}");
        }
    }
}
