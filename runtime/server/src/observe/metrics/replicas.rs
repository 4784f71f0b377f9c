//! Per-replica metrics: the requests that this node, as coordinator, sends to each peer, and their latency.

use super::labels::{HomeLabels, PeerLabel};
use super::{HomeOp, HomeResult, Metrics};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

/// The metric handles for one replica. The caller caches them to avoid a label lookup per message.
#[derive(Clone, Debug)]
pub struct HomeFigures {
    /// Latency from request to reply.
    pub seconds: Histogram,
    /// Request counters, indexed by operation and then by outcome.
    ended: Vec<Counter>,
}

impl HomeFigures {
    /// Counts one finished request.
    pub fn ended(&self, op: HomeOp, result: HomeResult) {
        self.ended[op as usize * HomeResult::ALL.len() + result as usize].inc();
    }
}

fn labels(peer: &str) -> impl Iterator<Item = HomeLabels> + '_ {
    HomeOp::ALL.iter().flat_map(move |op| {
        let label = |result: &HomeResult| HomeLabels { peer: peer.to_owned(), op: op.label(), result: result.label() };
        HomeResult::ALL.iter().map(label)
    })
}

impl Metrics {
    /// Returns the metric handles for the member named `peer`.
    pub fn home(&self, peer: &str) -> HomeFigures {
        HomeFigures {
            seconds: self.home_seconds.get_or_create(&PeerLabel { peer: peer.to_owned() }).clone(),
            ended: labels(peer).map(|labels| self.home_requests.get_or_create(&labels).clone()).collect(),
        }
    }

    pub(super) fn forget_home(&self, peer: &str) {
        self.home_seconds.remove(&PeerLabel { peer: peer.to_owned() });
        for labels in labels(peer) {
            self.home_requests.remove(&labels);
        }
    }
}
