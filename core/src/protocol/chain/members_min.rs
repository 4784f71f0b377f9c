//! The minimum number of members with which a chain acknowledges a write, like `min.insync.replicas` in Kafka.
//!
//! A chain below it is *short*. It still serves reads and readmits members, but its head takes no writes. An update that
//! was under way commits, because reads wait for it, but is not acknowledged: its coordinator repeats the request until
//! a member has joined, or reports an unknown outcome.
//!
//! A replica that has left with a full disk still counts for deletes. It could otherwise never get space to rejoin.

use crate::cluster::chain_members_min;
use crate::state::context::Context;
use crate::types::id::PartitionRef;
use crate::types::transaction::ChainWrite;

/// The members that a chain keeps, whatever its minimum, while they are only slow. A chain of one stops with that member.
const MEMBERS_DESPITE_SLOWNESS: u8 = 2;

fn minimum(cx: &Context<'_>) -> u8 {
    chain_members_min(&cx.shared.cluster, cx.shared.config.chain_members_min)
}

/// Returns the number of serving members of a chain, and the number that a write needs.
pub(super) fn serving_and_needed(cx: &Context<'_>, partition: PartitionRef) -> (u8, u8) {
    let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
    let serving = replicas.old_replicas().filter(|slot| slot.counted).count();
    (serving as u8, minimum(cx).min(replicas.size()))
}

pub(super) fn is_short(cx: &Context<'_>, partition: PartitionRef) -> bool {
    minimum(cx) > 1 && {
        let (serving, needed) = serving_and_needed(cx, partition);
        serving < needed
    }
}

/// Returns whether a chain would still take writes with one member fewer.
pub(super) fn can_spare_member(cx: &Context<'_>, partition: PartitionRef) -> bool {
    let (serving, needed) = serving_and_needed(cx, partition);
    needed <= 1 || serving > needed
}

/// Returns whether a chain may exclude a member that is only slow.
pub(super) fn can_spare_slow_member(cx: &Context<'_>, partition: PartitionRef) -> bool {
    let (serving, needed) = serving_and_needed(cx, partition);
    serving > needed.max(MEMBERS_DESPITE_SLOWNESS)
}

/// Returns whether a chain readmits a replica although it is slow.
pub(super) fn needs_slow_member(cx: &Context<'_>, partition: PartitionRef) -> bool {
    let (serving, needed) = serving_and_needed(cx, partition);
    serving < needed.max(MEMBERS_DESPITE_SLOWNESS)
}

/// Returns whether a chain is too short for a request. A read of an expired value may delete it all the same.
pub(super) fn is_short_for(cx: &Context<'_>, partition: PartitionRef, write: &ChainWrite) -> bool {
    is_short(cx, partition)
        && !matches!(write, ChainWrite::Read)
        && (write.to_transaction().may_store_value() || is_short_for_deletes(cx, partition))
}

pub(super) fn is_short_for_deletes(cx: &Context<'_>, partition: PartitionRef) -> bool {
    let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
    let counted = replicas.old_replicas().filter(|slot| slot.counted || !cx.shared.health.has_space(slot.node));
    counted.count() < usize::from(serving_and_needed(cx, partition).1)
}
