//! Bringing all of a partition without what its home has already.
//!
//! Two sisters who furnish the same flat. Each begins in another room, and asks before she carries anything into the next one what
//! stands there. Everybody who was asked for a partition has to see to it that all that he holds is there, but that need not have
//! come from him: the home tells its sums ([`crate::hashes`]), and a leaf with the same sum on both sides is left out.
//!
//! The sums are compared after the home has asked, so what it lacked then makes them differ. What is written later reaches it as
//! writes do, or is noted.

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
    /// What this node begins with, of the partitions that a home has asked for: others who were asked begin with the rest.
    pub(super) fn first_of_fills(&self, cx: &Context<'_>, home: NodeId) -> Option<(&Lacking, &Kept)> {
        // One that cannot be brought would come first again and again.
        if self.refused.contains_key(&home) {
            return None;
        }
        let fills = self.fills.range(Lacking::first_of(home)..).take_while(|(of, _)| of.home == home);
        let mut open = fills.filter(|(_, (_, is_full))| !is_full).map(|(of, _)| of);
        open.find(|of| is_first(cx, of)).and_then(|of| self.kept.get_key_value(of))
    }

    /// Asks a home what it has of the partition at hand, if it is to be brought all of it.
    pub(super) fn weigh(&mut self, cx: &mut Context<'_>, home: NodeId) {
        let leg = self.handoffs.get_mut(&home).and_then(|handoff| handoff.leg.as_mut()).expect("the caller saw it");
        let Lacking { group, partition, .. } = leg.of;
        if leg.pass == Pass::Everything(Stands::AmongData) && cx.shared.hashes.tree((group, partition)).is_some() {
            leg.same = None;
            let epoch = cx.shared.cluster.partition_epoch(group, partition);
            cx.send(home, Body::Hint(HintMessage::Weigh { of: Compared { group, partition, epoch } }));
        }
    }

    /// A home has said what it has of the partition at hand.
    pub(super) fn weighed(&mut self, cx: &mut Context<'_>, home: NodeId, of: Compared, leaves: [u64; 4], sums: &[u64]) {
        let place = (of.group, of.partition);
        let Some(Handoff { leg: Some(leg), last, .. }) = self.handoffs.get_mut(&home) else { return };
        // What was said of an earlier copy says nothing of this one.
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
        sometimes!(cx, same == [u64::MAX; 4] && leaves != [0; 4], "weighing: somebody else has brought it");
        (leg.same, leg.is_read, *last) = (Some(same), same == [u64::MAX; 4], cx.instant());
        self.go_on(cx, home);
    }
}

/// Tells somebody who is about to bring all of a partition what this node has of it.
pub(super) fn tell(cx: &mut Context<'_>, to: NodeId, of: Compared) {
    let Compared { group, partition, epoch } = of;
    let is_known =
        cx.shared.cluster.could_name(group, partition) && cx.shared.cluster.partition_epoch(group, partition) == epoch;
    let tree = if is_known { cx.shared.hashes.tree((group, partition)) } else { None };
    let (leaves, sums) = tree.map(HashTree::filled).unwrap_or_default();
    cx.send(to, Body::Hint(HintMessage::Weighed { of, leaves, sums }));
}

/// Whether this node is the one of those who hold a partition that begins with it.
fn is_first(cx: &Context<'_>, of: &Lacking) -> bool {
    let replicas = cx.shared.cluster.replicas(of.group, of.partition);
    let holds = |home: &NodeId| *home != of.home && !replicas.is_filled_later(*home);
    let mut holders: Vec<NodeId> = replicas.homes().map(|home| home.node).filter(holds).collect();
    holders.sort_unstable();
    holders.get(usize::from(of.partition.0) % holders.len().max(1)) == Some(&cx.shared.me)
}

marks! {
    "weighing: somebody else has brought it",
}
