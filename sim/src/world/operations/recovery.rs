//! The oracle for a chain that a forced recovery puts back into service. It compares the disks of its replicas.

use super::fleet::{Fleet, index};
use crate::oracle::{Guarantee, Observation};
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use quorate_node::cluster::ClusterState;
use quorate_node::types::chain_update::{Update, update_range};
use quorate_node::types::id::{NodeId, PartitionRef};
use quorate_node::types::row::RowValue;

/// Checks that the new head of each such chain has every acknowledged write that another intact replica has.
pub(super) fn check_recovered_chains(
    cx: &mut Context,
    hosts: &Hosts,
    fleet: &Fleet,
    [before, after]: [&ClusterState; 2],
) {
    for key in 0..cx.keys.len() {
        let PartitionRef { group, id: partition } = cx.keys[key].partition;
        if !before.is_chain(group) {
            continue;
        }
        let replicas = before.replicas(group, partition);
        let (None, Some(head)) = (replicas.chain().head(), after.replicas(group, partition).chain().head()) else {
            continue;
        };
        cx.mark_checked(Guarantee::RecoveryKeepsNewest);

        let acknowledged = cx.oracles.chains.last_acknowledged(key);
        let has_write = |node: &NodeId| newest_update(cx, hosts, index(*node), key) >= acknowledged;
        let is_intact = |node: &NodeId| !hosts.all[index(*node)].is_disk_damaged && !fleet.declared_lost.contains(node);
        let holder = replicas.old_replicas().map(|replica| replica.node).filter(is_intact).find(has_write);
        if let Some(holder) = holder.filter(|_| !has_write(&head)) {
            let reason = format!(
                "a forced recovery continues {} from {head}, which lacks the acknowledged update {acknowledged}, although \
                 the intact disk of {holder} has it",
                cx.keys[key].name
            );
            cx.observe(Observation::OperationFailed { guarantee: Guarantee::RecoveryKeepsNewest, reason });
        }
    }
}

/// Returns the sequence number of the last update of a key on a machine's disk, applied or not.
fn newest_update(cx: &Context, hosts: &Hosts, node: usize, key: usize) -> u64 {
    let (host, info) = (&hosts.all[node], &cx.keys[key]);
    // The latest rows of a machine that is down are only in its WAL.
    let rows = host.rows_at_crash.as_ref().unwrap_or(host.tree().all());

    let record = match rows.value(&info.row()) {
        Some(RowValue::Record(record)) => Some(record),
        Some(RowValue::Bytes(_)) | None => None,
    };
    let record = cx.oracles.purges.restore_record(node, key, record);
    let applied = record.map_or(0, |record| record.summary().newest().hlc.as_ticks());

    let updates =
        rows.rows(update_range(info.partition.group, info.partition.id)).filter_map(|(_, value)| match value {
            RowValue::Bytes(bytes) => Update::decode(bytes),
            RowValue::Record(_) => None,
        });
    updates.filter(|update| update.key == info.key).map(|update| update.sequence()).fold(applied, u64::max)
}
