//! Per-replica metrics: the requests that this node, as coordinator, sends to each peer, and their latency.

use super::labels::{PeerLabel, ReplicaLabels};
use super::{Metrics, ReplicaOp, ReplicaResult};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

/// The metric handles for one replica. The caller caches them to avoid a label lookup per message.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaStats {
    /// Latency from request to reply.
    pub(crate) seconds: Histogram,
    /// Request counters, indexed by operation and then by outcome.
    count: Vec<Counter>,
}

impl ReplicaStats {
    /// Counts one finished request.
    pub(crate) fn count(&self, op: ReplicaOp, result: ReplicaResult) {
        self.count[op as usize * ReplicaResult::ALL.len() + result as usize].inc();
    }
}

fn labels(peer: &str) -> impl Iterator<Item = ReplicaLabels> + '_ {
    ReplicaOp::ALL.iter().flat_map(move |op| {
        let label =
            |result: &ReplicaResult| ReplicaLabels { peer: peer.to_owned(), op: op.label(), result: result.label() };
        ReplicaResult::ALL.iter().map(label)
    })
}

impl Metrics {
    /// Returns the metric handles for the member named `peer`.
    pub(crate) fn replica_stats(&self, peer: &str) -> ReplicaStats {
        ReplicaStats {
            seconds: self.replica_seconds.get_or_create(&PeerLabel { peer: peer.to_owned() }).clone(),
            count: labels(peer).map(|labels| self.replica_requests.get_or_create(&labels).clone()).collect(),
        }
    }

    pub(super) fn remove_replica_series(&self, peer: &str) {
        self.replica_seconds.remove(&PeerLabel { peer: peer.to_owned() });
        for labels in labels(peer) {
            self.replica_requests.remove(&labels);
        }
    }
}
