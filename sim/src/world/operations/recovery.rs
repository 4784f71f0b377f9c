//! The oracle for a chain that a forced recovery puts back into service. It compares the disks of its replicas.

use super::fleet::{Fleet, index};
use crate::exemption::Exemption;
use crate::oracle::{Observation, Property};
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use quorate_core::cluster::ClusterState;
use quorate_core::types::chain_update::{ChainCheckpoint, Update, row_at, update_range};
use quorate_core::types::id::{NodeId, PartitionRef};
use quorate_core::types::row::{RowRange, RowValue};

/// Checks that the new head of each such chain has every acknowledged write that another intact replica has. A
/// replica that has not finished rejoining falls under `Exemption::UnfinishedJoin`.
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
        cx.mark_checked(Property::RecoveryKeepsNewest);

        let acknowledged = cx.oracles.chains.last_acknowledged(key);
        let has_write = |node: &NodeId| newest_update(cx, hosts, index(*node), key) >= acknowledged;
        let is_intact = |node: &NodeId| !hosts.all[index(*node)].is_disk_damaged && !fleet.declared_lost.contains(node);
        let holders = replicas.old_replicas().map(|replica| replica.node).filter(is_intact).filter(has_write);
        let holder = holders.map(|node| (has_gap(hosts, index(node), update_range(group, partition)), node)).min();
        if let Some((has_gap, holder)) = holder.filter(|_| !has_write(&head))
            && !(has_gap && cx.is_exempt(Exemption::UnfinishedJoin))
        {
            let reason = format!(
                "a forced recovery continues {} from {head}, which lacks the acknowledged update {acknowledged}, although \
                 the intact disk of {holder} has it",
                cx.keys[key].name
            );
            cx.observe(Observation::OperationFailed { property: Property::RecoveryKeepsNewest, reason });
        }
    }
}

/// Returns whether a machine has taken the updates of a chain before it had all earlier rows.
fn has_gap(hosts: &Hosts, node: usize, updates: RowRange) -> bool {
    match hosts.all[node].latest_rows().value(&row_at(updates, 0)) {
        Some(RowValue::Bytes(bytes)) => ChainCheckpoint::decode(bytes).is_some_and(|it| it.lacks.is_some()),
        Some(RowValue::Record(_)) | None => false,
    }
}

/// Returns the sequence number of the last update of a key on a machine's disk, applied or not.
fn newest_update(cx: &Context, hosts: &Hosts, node: usize, key: usize) -> u64 {
    let (rows, info) = (hosts.all[node].latest_rows(), &cx.keys[key]);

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
