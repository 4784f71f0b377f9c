//! Chain probes: inspect the disks of a chain's members when an update is committed or the configuration changes.

use crate::exemption::Exemption;
use crate::oracle::Observation;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use crate::world::machine::tree::SimTree;
use quorate_core::cluster::ClusterState;
use quorate_core::io::message::ChainId;
use quorate_core::types::chain_update::{ChainCheckpoint, Update, row_at, update_range};
use quorate_core::types::id::PartitionRef;
use quorate_core::types::row::RowValue;

impl Hosts {
    /// Returns whether a node has lost its disk and does not serve, although a configuration may still list it.
    fn awaits_readmission(&self, node: usize) -> bool {
        self.all[node].is_disk_damaged && !self.is_member(node)
    }

    /// Checks the members' disks when the tail `node` reports all updates through position `up_to` as committed.
    pub(in crate::world) fn check_chain_commit(&self, cx: &mut Context, node: usize, chain: ChainId, up_to: u64) {
        // A report from a stale epoch is ignored by every node. Members may have been removed and readmitted since.
        if !cx.oracles.chains.is_latest(PartitionRef::new(chain.group, chain.partition), chain.epoch) {
            return;
        }
        let running = self.all[node].running().expect("the node has just sent a message");
        let Some(cluster) = running.node.cluster() else { return };
        // A member may have applied the update already.
        let stub_in = |tree: &SimTree| update_at(tree, chain, up_to).map(Update::into_stub);
        let tail_update = stub_in(running.store.tree());
        let members = cluster.replicas(chain.group, chain.partition).chain();
        for member in members.all().map(|member| member.0 as usize - 1) {
            // Skip members that are down: their latest writes may be only in their WAL.
            let Some(running) = self.all[member].running().filter(|_| !self.awaits_readmission(member)) else {
                continue;
            };
            if stub_in(running.store.tree()) != tail_update
                && !is_covered_by_transfer(running.store.tree(), chain, up_to)
            {
                cx.observe(Observation::ChainUpdateMissing { node, member, place: up_to });
            }
        }
    }

    /// Returns whether the run must end, because other faults have left a chain with only damaged members. A chain with a
    /// minimum of one meets no such faults.
    pub(in crate::world) fn is_lost_chain_exempt(&self, cx: &mut Context, cluster: &ClusterState) -> bool {
        let minimum = usize::from(self.all[0].chain_members_min);
        let chains =
            cluster.each_partition().take_while(|_| minimum > 1).filter(|partition| cluster.is_chain(partition.group));
        let mut members = chains.map(|chain| cluster.replicas(chain.group, chain.id).chain().serving);
        let lost =
            members.find(|serving| serving.iter().all(|member| self.all[member.0 as usize - 1].may_lack_data(cluster)));
        let has_damage = || cx.plan.faults.iter().any(|record| record.fault.kind().can_lose_durable_data());
        lost.filter(|_| has_damage()).is_some_and(|serving| {
            cx.is_exempt(if serving.len() < minimum { Exemption::LastChainMember } else { Exemption::LostHolders })
        })
    }

    /// Checks that `node`, having applied a new configuration, holds the acknowledged writes of every chain key that it
    /// serves.
    pub(in crate::world) fn check_chains_served(&self, cx: &mut Context, node: usize, cluster: &ClusterState) {
        if !cluster.has_chains() || self.awaits_readmission(node) {
            return;
        }
        let tree = self.all[node].tree();
        for key in 0..cx.keys.len() {
            let info = &cx.keys[key];
            let PartitionRef { group, id: partition } = info.partition;
            let last = cx.oracles.chains.last_acknowledged(key);
            let is_serving = || {
                cluster.replicas(group, partition).chain().serving.iter().any(|member| member.0 as usize == node + 1)
            };
            let epoch = || cluster.partition_epoch(group, partition);
            if last == 0 || !is_serving() || !cx.oracles.chains.is_latest(info.partition, epoch()) {
                continue;
            }
            // Replay cannot update a row that is lost, and no read returns what is left of it.
            if tree.is_damaged(&info.row()) {
                continue;
            }
            let record = cx.oracles.purges.restore_record(node, key, tree.record(&info.row()));
            let data = record.map_or(0, |record| record.summary().newest().hlc.as_ticks());
            if data < last {
                let rows = tree.rows(update_range(group, partition));
                let key_updates =
                    rows.filter_map(|(_, value)| decode_update(value)).filter(|update| update.key == info.key);
                let held = key_updates.map(|update| update.sequence()).max().unwrap_or(0).max(data);
                cx.observe(Observation::ServingChain { node, key, held });
            }
        }
    }
}

fn decode_update(value: &RowValue) -> Option<Update> {
    if let RowValue::Bytes(bytes) = value { Update::decode(bytes) } else { None }
}

/// Returns the update at `position`, if the tree holds it.
pub(super) fn update_at(tree: &SimTree, ChainId { group, partition, .. }: ChainId, position: u64) -> Option<Update> {
    decode_update(tree.value(&row_at(update_range(group, partition), position))?)
}

/// Returns whether a member received everything through `position` in the state transfer when it joined, rather than as
/// separate updates.
fn is_covered_by_transfer(tree: &SimTree, ChainId { group, partition, .. }: ChainId, position: u64) -> bool {
    let page = tree.value(&row_at(update_range(group, partition), 0));
    let page =
        page.and_then(|value| if let RowValue::Bytes(bytes) = value { ChainCheckpoint::decode(bytes) } else { None });
    page.is_some_and(|page| page.settled >= position)
        && update_at(tree, ChainId { group, partition, epoch: Default::default() }, position).is_none()
}
