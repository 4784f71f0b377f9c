//! Partial reads: a read asks only as many replicas as its level needs, and keeps the others as *spares*.
//!
//! It takes the local replica and the peers that have answered fastest. The spares are asked as soon as one of those
//! refuses, loses its connection or is later than the hedge delay, and when the answers differ. A replica that falls silent
//! thus costs the reads in flight one hedge delay, and later reads avoid it.
//!
//! A read asks all replicas if its quorum needs another region or a doubtful peer, since a second attempt would be slow or
//! likely. So does one in 31 of the others, to repair the spares and to notice that a slow one has recovered.
//!
//! State: the read latency of each peer, and the number of reads until the next full one. No quorum depends on either.
//!
//! Source: Cassandra's speculative retry and dynamic snitch.

use super::Coordinator;
use super::pending::{PendingRequest, Phase, Query, RequestKind};
use super::resends::is_remote;
use crate::cluster::quorum::{Tally, TargetSet};
use crate::io::message::{Body, QueryDetail, ReplicaRequest};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::NodeId;
use crate::types::limits::Limit;
use crate::types::time::Duration;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartialReads {
    /// The number of partial reads since the last full one.
    count: u8,
    /// A moving average, in microseconds.
    latencies: BTreeMap<NodeId, u64>,
}

impl PartialReads {
    /// Returns the targets that a new read need not ask.
    pub(super) fn choose_spares(&mut self, cx: &mut Context<'_>, pending: &PendingRequest, tally: &Tally) -> TargetSet {
        // A causal context may need more replicas than the level does.
        let is_plain = matches!(pending.kind, RequestKind::Get { client_context: None, .. });
        if !cx.shared.config.has_partial_reads || !is_plain || tally.targets().len() == 1 {
            return 0;
        }

        let spares = tally.spares(|node| self.cost(cx, node));
        if spares != 0 {
            let is_full_read = cx.shared.config.limits.is_reached(Limit::FullReadInterval, usize::from(self.count) + 1);
            self.count = if is_full_read { 0 } else { self.count + 1 };
        }
        if spares == 0 || self.count == 0 {
            return 0;
        }
        sometimes!(cx, "coordinator: a read asks only a quorum");
        spares
    }

    /// Ranks a replica, or returns `None` if no read should depend on it. Peers within a factor of two rank alike, so that
    /// the order of each partition's replicas spreads the load.
    fn cost(&self, cx: &Context<'_>, node: NodeId) -> Option<u32> {
        if !cx.shared.health.is_preferred(node) {
            return None;
        }
        if node == cx.shared.me {
            return Some(0);
        }
        if cx.shared.health.suspicion(node) > 0 || is_remote(cx, node) {
            return None;
        }

        let millis = self.latencies.get(&node).map_or(0, |micros| micros / 1_000);
        Some(1 + (millis + 1).ilog2())
    }

    pub(super) fn on_reply(&mut self, cx: &Context<'_>, query: &Query, from: NodeId) {
        // A spare was asked later than the query began.
        if cx.shared.config.has_partial_reads && from != cx.shared.me && !query.has_asked_spares {
            let latency = self.latencies.entry(from).or_default();
            *latency = (3 * *latency + cx.instant().since(query.sent_at).as_micros()) / 4;
        }
    }

    /// Doubles the estimate of a peer that has not answered. Its true latency stays unknown if a spare overtakes it.
    fn on_failure(&mut self, cx: &Context<'_>, peer: NodeId, waited: Duration) {
        let latency = self.latencies.entry(peer).or_default();
        *latency = (2 * waited.as_micros().max(*latency)).min(cx.shared.config.resend_interval.as_micros());
    }
}

impl Coordinator {
    /// Sends a read's query to its spares, if it has any left.
    pub(super) fn ask_spares(&mut self, cx: &mut Context<'_>, pending: &mut PendingRequest) {
        let round = pending.round();
        let within = pending.deadline.since(cx.instant());
        let Phase::Query(query @ Query { spares: 1.., .. }) = &mut pending.phase else { return };
        sometimes!(cx, "coordinator: a read asks its spare replicas");

        let spares = core::mem::take(&mut query.spares);
        query.has_asked_spares = true;
        for late in query.tally.unanswered_among(!spares) {
            self.partial_reads.on_failure(cx, late.node, cx.instant().since(query.sent_at));
        }

        // If the source of the value is what has failed, the nearest spare takes its place.
        let nodes = || query.tally.unanswered_among(spares).map(|spare| spare.node);
        if query.reported.iter().all(|(node, _)| Some(*node) != query.value_source) {
            query.hedge_target = nodes().min_by_key(|node| self.partial_reads.cost(cx, *node).unwrap_or(u32::MAX));
        }
        for node in nodes() {
            let wanted = if query.hedge_target == Some(node) { query.wanted } else { QueryDetail::Summary };
            let key = pending.key.clone();
            cx.send(node, Body::Replica(ReplicaRequest::Query { round, within, key, wanted, of_hints: false }));
        }
    }
}
