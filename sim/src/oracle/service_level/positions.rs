//! The log positions that the members of a region must have saved, and so remember after a power failure.

use super::conditions::{Conditions, QUORUM_SETTLE_TIME};
use crate::oracle::property::{CheckResult, Guarantee, fail_check, node_id_at};
use quorate_node::types::id::{Incarnation, LogPosition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// A node, with one of its incarnations and a position in that one's log.
pub(crate) type NodePosition = (usize, Incarnation, LogPosition);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SavedPositions {
    /// What nodes knew of their peers when they stored a write, with its time, oldest first.
    unsaved: VecDeque<(u64, usize, NodePosition)>,
    /// The highest position that each node must have saved, by peer, its incarnation and that node.
    saved: BTreeMap<(usize, Incarnation, usize), LogPosition>,
}

impl SavedPositions {
    pub(super) fn on_stored(&mut self, at: u64, conditions: &Conditions, node: usize, known: Vec<NodePosition>) {
        let is_saved =
            |(peer, ..): &NodePosition| conditions.is_fast(node) && conditions.region(*peer) == conditions.region(node);
        self.unsaved.extend(known.into_iter().filter(is_saved).map(|position| (at, node, position)));
    }

    /// Ends a stable period. The positions that it left no time to save may be lost.
    pub(super) fn on_conditions_changed(&mut self, at: u64) {
        for (_, node, (peer, incarnation, position)) in
            self.unsaved.drain(..).filter(|it| it.0 + QUORUM_SETTLE_TIME <= at)
        {
            let saved = self.saved.entry((peer, incarnation, node)).or_default();
            *saved = position.max(*saved);
        }
    }

    /// Checks that no peer must remember more than the old disk with which a node starts to serve its region.
    pub(super) fn check_old_disk(
        &self,
        conditions: &Conditions,
        (node, incarnation, recovered): NodePosition,
    ) -> CheckResult {
        let mut saved = self.saved.range((node, incarnation, 0)..=(node, incarnation, usize::MAX));
        let witness =
            saved.find(|&(&(.., peer), &position)| position > recovered && conditions.machines[peer].has_original_disk);
        let Some((&(.., peer), _)) = witness else { return Ok(()) };
        let (node, peer) = (node_id_at(node), node_id_at(peer));
        fail_check(
            Guarantee::SavedPositions,
            format!("{node} serves from an old disk, although {peer} had time to save a later position"),
        )
    }
}
