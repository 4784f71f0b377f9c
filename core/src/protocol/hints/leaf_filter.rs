//! Leaf filter for full partition transfers: skips the Merkle leaves that the target already has.
//!
//! Every source that is asked for a partition must ensure that the target has all of its records, but they need not
//! come from that source. Sources therefore start with different partitions, and before sending one they ask the target
//! for its Merkle leaf hashes. A leaf with the same hash on both sides is skipped.
//!
//! The hashes are compared after the target made its request, so anything it was missing then shows up as a difference.
//! Later writes reach it as normal writes or as hints.

use super::transfer::{PartitionTransfer, TransferPhase};
use super::{Hints, RecordLocation};
use crate::io::message::{Body, HintMessage, PartitionAtEpoch};
use crate::io::storage_op::HintTarget;
use crate::state::context::Context;
use crate::state::merkle::{HashTree, LEAVES, contains_leaf};
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, NodeId, PartitionRef};
use alloc::vec::Vec;

impl Hints {
    /// Returns the requested partitions that this node should send first. The other sources start with the rest.
    pub(super) fn preferred_rebuild_partitions(
        &self,
        cx: &Context<'_>,
        replica: NodeId,
    ) -> impl Iterator<Item = HintTarget> {
        let fills = self
            .rebuilds
            .range(HintTarget::first_of(replica)..)
            .take_while(move |(target, _)| target.replica == replica);
        let open = fills.filter(|(_, (_, is_full))| !is_full).map(|(target, _)| *target);
        open.filter(|target| is_first_source(cx, target) && self.backlogs.contains_key(target))
    }

    /// Asks the target for its leaf hashes, if the transfer is a full one.
    pub(super) fn request_leaf_hashes(&mut self, cx: &mut Context<'_>, target: HintTarget) {
        let transfer =
            self.handoff_mut(target.replica).transfer_mut(target).expect("the caller has found the transfer");
        let HintTarget { replica, group, partition } = target;
        if transfer.phase == TransferPhase::AllRecords(RecordLocation::DataRows)
            && cx.shared.merkle.tree(PartitionRef::new(group, partition)).is_some()
        {
            (transfer.matching_leaves, transfer.compared_at) = (None, Some(cx.instant()));
            let epoch = cx.shared.cluster.partition_epoch(group, partition);
            cx.send(replica, Body::Hint(HintMessage::Weigh { of: PartitionAtEpoch { group, partition, epoch } }));
        }
    }

    /// Handles the target's leaf hashes for a partition.
    pub(super) fn on_leaf_hashes(
        &mut self,
        cx: &mut Context<'_>,
        replica: NodeId,
        compared: PartitionAtEpoch,
        leaves: [u64; 4],
        hashes: &[u64],
    ) {
        let target = HintTarget { replica, group: compared.group, partition: compared.partition };
        self.compare_leaves(cx, target, compared.epoch, leaves, hashes);
        let transfer = self.handoffs.get_mut(&replica).and_then(|handoff| handoff.transfer_mut(target));
        let is_waiting = transfer.is_some_and(|it| it.matching_leaves.is_none() && it.compared_at < Some(cx.instant()));
        assert!(!is_waiting, "a transfer waits only for a request that has not been answered");
    }

    fn compare_leaves(
        &mut self,
        cx: &mut Context<'_>,
        target: HintTarget,
        epoch: Epoch,
        leaves: [u64; 4],
        hashes: &[u64],
    ) {
        let HintTarget { replica, group, partition } = target;
        let Some(handoff) = self.handoffs.get_mut(&replica) else { return };
        let Some(transfer) = handoff.transfer_mut(target) else { return };
        // Ignore a reply that was not requested.
        if transfer.matching_leaves.is_some() {
            return;
        }
        // This one describes an earlier epoch's replica. Waiting for another would stall the whole handoff.
        if epoch != cx.shared.cluster.partition_epoch(group, partition) {
            // If this node has no tree to compare any more, nothing is skipped.
            transfer.matching_leaves = Some([0; 4]);
            self.request_leaf_hashes(cx, target);
            return self.advance_handoff(cx, replica);
        }
        let (mut remote_hashes, mut matching_leaves) = (hashes.iter(), [0; 4]);
        let tree = cx.shared.merkle.tree(PartitionRef::new(group, partition));
        for leaf in 0..LEAVES {
            let hash = if contains_leaf(&leaves, leaf) { remote_hashes.next().copied().unwrap_or_default() } else { 0 };
            matching_leaves[leaf / 64] |= u64::from(tree.is_some_and(|tree| tree.leaf(leaf) == hash)) << (leaf % 64);
        }
        sometimes!(
            cx,
            matching_leaves == [u64::MAX; 4] && leaves != [0; 4],
            "leaf filter: target already has the whole partition from another source"
        );
        (transfer.matching_leaves, transfer.is_scan_done) = (Some(matching_leaves), matching_leaves == [u64::MAX; 4]);
        transfer.compared_at = Some(cx.instant());
        handoff.last_progress = cx.instant();
        self.advance_handoff(cx, replica);
    }
}

/// Returns whether a transfer has waited so long for its turn that another source may have sent the partition since
/// the leaves were compared. If so, forgets the time of that comparison.
pub(super) fn take_outdated_comparison(cx: &Context<'_>, transfer: &mut PartitionTransfer) -> bool {
    let age_max = cx.shared.health.reply_timeout(transfer.target.replica, cx.shared.config.resend_interval);
    transfer.compared_at.take_if(|at| cx.instant() > *at + age_max).is_some()
}

/// Sends this node's leaf hashes for a partition to a source that is about to transfer all of it.
pub(super) fn send_leaf_hashes(cx: &mut Context<'_>, to: NodeId, compared: PartitionAtEpoch) {
    let PartitionAtEpoch { group, partition, epoch } = compared;
    let is_known = cx.shared.cluster.has_partition(group, partition)
        && cx.shared.cluster.partition_epoch(group, partition) == epoch;
    let tree = if is_known { cx.shared.merkle.tree(PartitionRef::new(group, partition)) } else { None };
    let (leaves, hashes) = tree.map_or_default(HashTree::non_empty_leaves);
    cx.send(to, Body::Hint(HintMessage::Weighed { of: compared, leaves, hashes }));
}

/// Returns whether this node is the source that starts with this partition. Partitions are assigned round-robin to the
/// replicas that hold them. This affects only the order: any source that is asked sends the partition.
fn is_first_source(cx: &Context<'_>, target: &HintTarget) -> bool {
    let replicas = cx.shared.cluster.replicas(target.group, target.partition);
    let is_source = |replica: &NodeId| *replica != target.replica && !replicas.needs_rebuild(*replica);
    let mut sources: Vec<NodeId> = replicas.replicas().map(|replica| replica.node).filter(is_source).collect();
    sources.sort_unstable();
    sources.get(usize::from(target.partition.0) % sources.len().max(1)) == Some(&cx.shared.me)
}
