//! Join oracle: a joining chain member deletes the rows that catching up could not correct.
//!
//! Those are rows from behind the GC floor, and rows from before a forced recovery.

use super::topics::{CHAIN, CONFIGURATION, Topics, WRITE};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{GcFloor, RecoveryIsolation};

use quorate_core::io::message::{Body, ChainId, ChainMessage};
use quorate_core::io::storage_op::Step;
use quorate_core::types::id::{Epoch, NodeId, PartitionRef};
use quorate_core::types::row::{RowKind, RowRange};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct JoinOracle {
    /// The epoch in which each node last began to delete its rows of a partition.
    cleared_in: BTreeMap<(NodeId, PartitionRef), Epoch>,
    /// The last epoch in which it was a serving member.
    served_in: BTreeMap<(NodeId, PartitionRef), Epoch>,
}

impl Subscriber for JoinOracle {
    const TOPICS: Topics = CHAIN | CONFIGURATION | WRITE;
}

impl JoinOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        let cluster = check.cluster;
        if check.is_reconfigured() {
            for partition in cluster.each_partition().filter(|partition| cluster.is_chain(partition.group)) {
                let replicas = cluster.replicas(partition.group, partition.id);
                if replicas.chain().serving.contains(&check.id) {
                    self.served_in.insert((check.id, partition), replicas.epoch);
                }
            }
        }
        for step in check.storage_steps() {
            if let &Step::DeleteRange { range: RowRange { kind: RowKind::Data, group, partition }, .. } = step {
                let epoch = cluster.partition_epoch(group, partition);
                self.cleared_in.insert((check.id, PartitionRef::new(group, partition)), epoch);
            }
        }
        for (_, body) in check.sent() {
            if let &Body::Chain(ChainMessage::Fetch { of, above, .. }) = body {
                self.check_fetch(check, of, above);
            }
        }
    }

    fn check_fetch(&self, check: &Check<'_>, ChainId { group, partition, epoch }: ChainId, above: u64) {
        let (config, replica) =
            (check.cluster.config_of(group, partition), (check.id, PartitionRef::new(group, partition)));
        let (floor, cleared_in) = (config.gc_floor.as_ticks(), self.cleared_in.get(&replica).copied());
        check.require(GcFloor, None, above >= floor || above == 0 && cleared_in == Some(epoch), || {
            format!("keeps its rows and catches up from update {above}, but tombstones up to {floor} may be purged")
        });
        let is_current = cleared_in.max(self.served_in.get(&replica).copied()) >= config.recovered_at;
        check.require_always(RecoveryIsolation, is_current, || {
            format!("keeps its rows of partition {partition} from before a forced recovery")
        });
    }
}
