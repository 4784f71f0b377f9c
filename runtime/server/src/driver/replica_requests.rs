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

use crate::observe::metrics::{HomeFigures, HomeOp, HomeResult};
use crate::view::Cluster;

/// One phase of a coordinated request.
#[derive(Debug)]
struct Question {
    round: Round,
    op: HomeOp,
    since: Instant,
    /// The replicas that have not replied yet.
    open: Vec<NodeId>,
}

/// Matches replica replies to requests and updates the metrics. See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Questions {
    /// The latest phase of each request, indexed by the request's slot.
    asked: Vec<Option<Question>>,
    figures: BTreeMap<NodeId, HomeFigures>,
}

impl Questions {
    /// Records an outgoing message.
    pub(super) fn on_send(&mut self, to: NodeId, body: &Body, now: Instant, cluster: &Cluster) {
        let Body::Replica(request) = body else { return };
        let (op, by_way) = match request {
            ReplicaRequest::Query { .. } => (HomeOp::Query, &[][..]),
            ReplicaRequest::Store { route: Route::Direct, .. } => (HomeOp::Store, &[][..]),
            ReplicaRequest::Store { route: Route::HandOn(homes), .. } => (HomeOp::Store, &homes[..]),
            // A relayed write: the original coordinator waits for the reply, not this node.
            ReplicaRequest::Store { route: Route::HandedOn { .. }, .. } => return,
        };
        let round = request.round();
        if round.phase == 0 {
            // No coordinator waits for a reply to phase 0.
            return;
        }
        let slot = round.request.slot as usize;
        if self.asked.len() <= slot {
            self.asked.resize_with(slot + 1, || None);
        }
        let question = self.asked[slot].get_or_insert_with(|| Question { round, op, since: now, open: Vec::new() });
        if question.round != round {
            for home in question.open.drain(..) {
                if let Some(figures) = figures(&mut self.figures, home, cluster) {
                    figures.ended(question.op, HomeResult::Late);
                }
            }
            (question.round, question.op, question.since) = (round, op, now);
        }
        for &home in std::iter::once(&to).chain(by_way) {
            // A resend does not restart the timer.
            if !question.open.contains(&home) {
                question.open.push(home);
            }
        }
    }

    /// Records an incoming message.
    pub(super) fn on_message(&mut self, from: NodeId, body: &Body, now: Instant, cluster: &Cluster) {
        let Body::ReplicaReply(reply) = body else { return };
        let round = reply.round();
        let question = self.asked.get_mut(round.request.slot as usize).and_then(Option::as_mut);
        let Some(question) = question.filter(|question| question.round == round) else { return };
        let Some(at) = question.open.iter().position(|&home| home == from) else { return };
        question.open.swap_remove(at);
        let Some(figures) = figures(&mut self.figures, from, cluster) else { return };
        figures.seconds.observe(now.since(question.since).as_micros() as f64 / 1e6);
        figures.ended(
            question.op,
            match reply {
                ReplicaReply::Found { .. } | ReplicaReply::Stored { .. } => HomeResult::Ok,
                ReplicaReply::Refused { .. } => HomeResult::Refused,
            },
        );
    }

    /// Drops the cached metric handles after a membership change, so that a member that reuses a name gets new series.
    pub(super) fn on_members(&mut self) {
        self.figures.clear();
    }
}

/// Returns the metric handles of a replica, or `None` if it is no longer a member.
fn figures<'f>(
    known: &'f mut BTreeMap<NodeId, HomeFigures>,
    home: NodeId,
    cluster: &Cluster,
) -> Option<&'f HomeFigures> {
    match known.entry(home) {
        Entry::Occupied(known) => Some(known.into_mut()),
        Entry::Vacant(place) => {
            let name = cluster.view().member(home)?.name.clone();
            Some(place.insert(cluster.metrics.home(&name)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::metrics::Metrics;
    use crate::view::{ClusterView, MemberView};
    use bytes::Bytes;
    use quorate_core::io::message::{Found, ReplicaRefusal, Wanted};
    use quorate_core::types::config::{Founding, Member};
    use quorate_core::types::id::{Boot, ClusterId, Epoch, Incarnation, Key, RequestId};
    use quorate_core::types::keyspace::{Keyspace, Mode};
    use quorate_core::types::time::Duration;
    use quorate_core::types::version::Summary;
    use std::sync::Arc;

    fn cluster() -> Cluster {
        let ids = [1, 2, 3].map(NodeId);
        let members = ids.map(|id| Member::new(id, "z", format!("r{id}"))).to_vec();
        let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [3, 2, 2]);
        let founding = Founding::checked(ClusterId(1), members, 16, 3, vec![keyspace]).unwrap();
        let view = |id: NodeId| MemberView {
            id,
            name: id.to_string(),
            host: "127.0.0.1".to_owned(),
            port: 7000,
            peer: String::new(),
            peer_port: 8000,
            admin: String::new(),
        };
        let view = ClusterView::new("test".to_owned(), NodeId(1), founding, ids.map(view).to_vec());
        Cluster::new(view, Arc::new(Metrics::new("0", "0", "0")))
    }

    fn round(counter: u64, phase: u32) -> Round {
        let request = RequestId { incarnation: Incarnation(1), boot: Boot(1), counter, slot: 3 };
        Round { request, phase, epoch: Epoch(1) }
    }

    #[test]
    fn each_home_is_counted_by_how_its_answer_came() {
        let (cluster, mut questions) = (cluster(), Questions::default());
        let at = |millis| Instant::ZERO + Duration::from_millis(millis);
        let ask = |questions: &mut Questions, home: u32, round: Round, millis: u64| {
            let (key, within) = (Key::new("k".into()).unwrap(), Duration::ZERO);
            let query = ReplicaRequest::Query { round, within, key, wanted: Wanted::Record, of_hints: false };
            questions.on_send(NodeId(home), &Body::Replica(query), at(millis), &cluster);
        };
        let hear = |questions: &mut Questions, home: u32, reply: ReplicaReply, millis: u64| {
            questions.on_message(NodeId(home), &Body::ReplicaReply(reply), at(millis), &cluster);
        };
        let found = |round| ReplicaReply::Found { round, found: Found::Summary(Summary::ABSENT) };
        ask(&mut questions, 2, round(1, 1), 0);
        ask(&mut questions, 3, round(1, 1), 0);
        hear(&mut questions, 2, found(round(1, 1)), 2);
        hear(&mut questions, 2, found(round(1, 1)), 3);
        // A resend is the same request and keeps its original start time.
        ask(&mut questions, 3, round(1, 1), 250);
        hear(&mut questions, 3, found(round(1, 1)), 300);
        ask(&mut questions, 2, round(1, 2), 300);
        ask(&mut questions, 3, round(1, 2), 300);
        let refusal = ReplicaRefusal::DiskFull;
        hear(&mut questions, 2, ReplicaReply::Refused { round: round(1, 2), refusal }, 301);
        ask(&mut questions, 2, round(2, 1), 400);
        hear(&mut questions, 3, found(round(1, 2)), 401);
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
