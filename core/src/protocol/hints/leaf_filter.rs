//! Leaf filter for full partition transfers: skips the Merkle leaves that the target already has.
//!
//! Every source that is asked for a partition must ensure that the target has all of its records, but they need not
//! come from that source. Sources therefore start with different partitions, and before sending one they ask the target
//! for its Merkle leaf hashes. A leaf with the same hash on both sides is skipped.
//!
//! The hashes are compared after the target made its request, so anything it was missing then shows up as a difference.
//! Later writes reach it as normal writes or as hints.

use super::handoff::Handoff;
use super::transfer::Pass;
use super::{Hints, Stands};
use crate::io::message::{Body, Compared, HintMessage};
use crate::io::storage_op::{Kept, Lacking};
use crate::state::context::Context;
use crate::state::merkle::{HashTree, LEAVES, has};
use crate::types::coverage::{marks, sometimes};
use crate::types::id::NodeId;
use alloc::vec::Vec;

impl Hints {
    /// Returns a requested partition that this node should send first. The other sources start with the rest.
    pub(super) fn first_of_fills(&self, cx: &Context<'_>, home: NodeId) -> Option<(&Lacking, &Kept)> {
        // After a failure, skip this preference: the failing partition would be chosen again and again.
        if self.refused.contains_key(&home) {
            return None;
        }
        let fills = self.fills.range(Lacking::first_of(home)..).take_while(|(of, _)| of.home == home);
        let mut open = fills.filter(|(_, (_, is_full))| !is_full).map(|(of, _)| of);
        open.find(|of| is_first(cx, of)).and_then(|of| self.kept.get_key_value(of))
    }

    /// Asks the target for its leaf hashes, if the current transfer is a full one.
    pub(super) fn weigh(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let leg = self
            .handoffs
            .get_mut(&home)
            .and_then(|handoff| handoff.leg.as_mut())
            .expect("the caller checked that the handoff has a transfer");
        let Lacking { group, partition, .. } = leg.of;
        if leg.pass == Pass::Everything(Stands::AmongData) && cx.shared.hashes.tree((group, partition)).is_some() {
            leg.same = None;
            let epoch = cx.shared.cluster.partition_epoch(group, partition);
            cx.send(home, Body::Hint(HintMessage::Weigh { of: Compared { group, partition, epoch } }));
        }
    }

    /// Handles the target's leaf hashes for the current transfer.
    pub(super) fn weighed(&mut self, cx: &mut Context<'_>, home: NodeId, of: Compared, leaves: [u64; 4], sums: &[u64]) {
        let place = (of.group, of.partition);
        let Some(Handoff { leg: Some(leg), last, .. }) = self.handoffs.get_mut(&home) else { return };
        // Ignore a reply that was not requested, or that describes an earlier epoch's replica.
        let is_asked = leg.same.is_none() && (leg.of.group, leg.of.partition) == place;
        if !is_asked || of.epoch != cx.shared.cluster.partition_epoch(of.group, of.partition) {
            return;
        }
        let (mut theirs, mut same) = (sums.iter(), [0; 4]);
        let tree = cx.shared.hashes.tree(place);
        for leaf in 0..LEAVES {
            let sum = if has(&leaves, leaf) { theirs.next().copied().unwrap_or_default() } else { 0 };
            same[leaf / 64] |= u64::from(tree.is_some_and(|tree| tree.leaf(leaf) == sum)) << (leaf % 64);
        }
        sometimes!(
            cx,
            same == [u64::MAX; 4] && leaves != [0; 4],
            "leaf filter: target already has the whole partition from another source"
        );
        (leg.same, leg.is_read, *last) = (Some(same), same == [u64::MAX; 4], cx.instant());
        self.go_on(cx, home);
    }
}

/// Sends this node's leaf hashes for a partition to a source that is about to transfer all of it.
pub(super) fn tell(cx: &mut Context<'_>, to: NodeId, of: Compared) {
    let Compared { group, partition, epoch } = of;
    let is_known =
        cx.shared.cluster.could_name(group, partition) && cx.shared.cluster.partition_epoch(group, partition) == epoch;
    let tree = if is_known { cx.shared.hashes.tree((group, partition)) } else { None };
    let (leaves, sums) = tree.map(HashTree::filled).unwrap_or_default();
    cx.send(to, Body::Hint(HintMessage::Weighed { of, leaves, sums }));
}

/// Returns whether this node is the source that starts with this partition. Partitions are assigned round-robin to the
/// replicas that hold them.
fn is_first(cx: &Context<'_>, of: &Lacking) -> bool {
    let replicas = cx.shared.cluster.replicas(of.group, of.partition);
    let holds = |home: &NodeId| *home != of.home && !replicas.is_filled_later(*home);
    let mut holders: Vec<NodeId> = replicas.homes().map(|home| home.node).filter(holds).collect();
    holders.sort_unstable();
    holders.get(usize::from(of.partition.0) % holders.len().max(1)) == Some(&cx.shared.me)
}

marks! {
    "leaf filter: target already has the whole partition from another source",
}
