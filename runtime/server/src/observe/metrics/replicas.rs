//! Other nodes as homes: what each was asked for clients of this one, and how long its answers took.

use super::labels::{HomeLabels, PeerLabel};
use super::{HomeOp, HomeResult, Metrics};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

/// What is counted of one home. Whoever counts keeps it, so that no label is looked up for a message.
#[derive(Clone, Debug)]
pub struct HomeFigures {
    /// From the question to the answer.
    pub seconds: Histogram,
    /// By what was asked, then by how it ended.
    ended: Vec<Counter>,
}

impl HomeFigures {
    /// Counts one question that has ended.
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
    /// The figures of the member of that name.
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
