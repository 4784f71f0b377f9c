//! Chain requests of a node whose disk is faulty (`protocol/health_reports.rs`).
//!
//! The other members exclude it (`half_failed.rs`). It may be unable to store that change, and so would send its own clients'
//! requests to a chain that no longer exists. A coordinator needs no durable state, so it routes them by the newer
//! configurations that its peers send, which it keeps in memory.

use super::{Chain, chain_id};
use crate::cluster::{ChainMembers, PartitionConfig};
use crate::io::message::{Body, ChainId, ChainMessage};
use crate::state::context::Context;
use crate::types::coverage::sometimes;
use crate::types::id::PartitionRef;

impl Chain {
    /// Routes requests by a peer's configuration at once, if this node may never be able to store it.
    pub(crate) fn on_newer_config(&mut self, cx: &mut Context<'_>, config: &PartitionConfig) {
        let cluster = &cx.shared.cluster;
        let partition = PartitionRef::new(config.group, config.partition);
        if cx.shared.health.is_own_disk_faulty()
            && cluster.accepts_config(config)
            && cluster.is_chain(config.group)
            && config.epoch > route(cx, partition).0.epoch
        {
            sometimes!(cx, "chain: a node with a faulty disk routes by a configuration that it has not stored");
            cx.shared.unstored_chains.insert(partition, config.clone());
            self.resend_partition_requests(cx, partition);
        }
    }
}

/// Returns the chain to which this node sends its clients' requests.
pub(super) fn route(cx: &Context<'_>, partition: PartitionRef) -> (ChainId, ChainMembers) {
    let stored = chain_id(&cx.shared.cluster, partition);
    match cx.shared.unstored_chains.get(&partition).filter(|config| config.epoch > stored.epoch) {
        Some(config) => (ChainId { epoch: config.epoch, ..stored }, config.replicas().chain()),
        None => (stored, cx.shared.cluster.replicas(partition.group, partition.id).chain()),
    }
}

/// Asks the members of a chain for a newer configuration, which a node with a faulty disk does not get from the log.
pub(super) fn ask_for_newer(cx: &mut Context<'_>, of: ChainId, members: &ChainMembers) {
    let me = cx.shared.me;
    members.all().filter(|node| *node != me).for_each(|node| cx.send(node, Body::Chain(ChainMessage::Behind { of })));
}
