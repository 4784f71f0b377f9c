//! Chain probes: inspect the disks of a chain's members when an update is committed or the configuration changes.

use crate::oracle::Seen;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use crate::world::machine::tree::SimTree;
use quorate_core::cluster::ClusterState;
use quorate_core::io::message::ChainId;
use quorate_core::types::chain_update::{Page, Update, row_at, updates};
use quorate_core::types::row::RowValue;
use quorate_core::types::version::Version;

impl Hosts {
    /// Checks the members' disks when the tail `node` reports all updates through position `up_to` as committed.
    pub(in crate::world) fn committed(&self, cx: &mut Context, node: usize, of: ChainId, up_to: u64) {
        // A report from a stale epoch is ignored by every node. Members may have been removed and readmitted since.
        if !cx.oracles.chains.is_latest((of.group, of.partition), of.epoch) {
            return;
        }
        let running = self.all[node].running().expect("the node has just sent a message");
        let Some(cluster) = running.node.cluster() else { return };
        let ours = update_at(running.store.tree(), of, up_to);
        let members = cluster.replicas(of.group, of.partition).chain();
        for member in members.all().map(|member| member.0 as usize - 1) {
            // Skip members that are down: their latest writes may be only in their WAL.
            let Some(running) = self.all[member].running() else { continue };
            if update_at(running.store.tree(), of, up_to) != ours && !is_settled(running.store.tree(), of, up_to) {
                cx.see(Seen::Lacks { node, member, place: up_to });
            }
        }
    }

    /// Checks that `node`, having applied a new configuration, holds the acknowledged writes of every chain key that it
    /// serves.
    pub(in crate::world) fn serves(&self, cx: &mut Context, node: usize, cluster: &ClusterState) {
        if !cluster.has_chains() {
            return;
        }
        let tree = self.all[node].tree();
        for key in 0..cx.keys.len() {
            let facts = &cx.keys[key];
            let (group, partition) = facts.place;
            let last = cx.oracles.chains.last_acknowledged(key);
            let serves =
                || cluster.replicas(group, partition).chain().serving.iter().any(|home| home.0 as usize == node + 1);
            let epoch = || cluster.partition_epoch(group, partition);
            if last == 0 || !serves() || !cx.oracles.chains.is_latest(facts.place, epoch()) {
                continue;
            }
            let data = tree.record(&facts.row()).map_or(0, |record| record.summary().newest().hlc.as_ticks());
            if data < last {
                let rows = tree.rows(updates(group, partition));
                let of_key = rows.filter_map(|(_, value)| update_in(value)).filter(|update| update.key == facts.key);
                let held = of_key.map(|update| update.place()).max().unwrap_or(0).max(data);
                cx.see(Seen::Serves { node, key, held });
            }
        }
    }
}

fn update_in(value: &RowValue) -> Option<Update> {
    if let RowValue::Bytes(bytes) = value { Update::decode(bytes) } else { None }
}

/// Returns the version of the update at `position`, if the tree holds it.
fn update_at(tree: &SimTree, ChainId { group, partition, .. }: ChainId, place: u64) -> Option<Version> {
    Some(update_in(tree.value(&row_at(updates(group, partition), place))?)?.version)
}

/// Returns whether a member received everything through `position` in the state transfer when it joined, rather than as
/// separate updates.
fn is_settled(tree: &SimTree, ChainId { group, partition, .. }: ChainId, place: u64) -> bool {
    let page = tree.value(&row_at(updates(group, partition), 0));
    let page = page.and_then(|value| if let RowValue::Bytes(bytes) = value { Page::decode(bytes) } else { None });
    page.is_some_and(|page| page.settled >= place)
        && update_at(tree, ChainId { group, partition, epoch: Default::default() }, place).is_none()
}
