//! Metrics for background traffic between members: gossip, and data streamed to new replicas.

use quorate_core::cluster::ClusterState;
use quorate_core::io::message::{Body, ChainMessage, HintMessage};
use quorate_core::types::id::{Key, NodeId};
use quorate_core::types::version::Record;

use crate::observe::metrics::{Direction, Metrics};

/// Counts an incoming or outgoing message addressed to `receiver`.
pub(super) fn count(
    body: &Body,
    direction: Direction,
    receiver: NodeId,
    cluster: Option<&ClusterState>,
    metrics: &Metrics,
) {
    match body {
        Body::Membership(message) => drop(metrics.swim_messages(message.kind(), direction).inc()),
        // The same message also replays hints to in-sync replicas, which is not rebalancing.
        Body::Hint(HintMessage::Bring { key, record, .. })
            if cluster.is_some_and(|cluster| is_receiving_partition(cluster, key, receiver)) =>
        {
            metrics.rebalance_bytes(direction).inc_by(bytes(key, record));
        }
        Body::Chain(ChainMessage::Rows { rows, .. }) => {
            metrics.rebalance_bytes(direction).inc_by(rows.iter().map(|(key, record)| bytes(key, record)).sum());
        }
        _ => {}
    }
}

fn is_receiving_partition(cluster: &ClusterState, key: &Key, replica: NodeId) -> bool {
    cluster
        .locate(key)
        .is_some_and(|partition| cluster.replicas(partition.group, partition.partition).needs_rebuild(replica))
}

fn bytes(key: &Key, record: &Record) -> u64 {
    (key.bytes().len() + record.value_bytes()) as u64
}
