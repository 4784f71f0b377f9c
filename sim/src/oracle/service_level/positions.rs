//! The log positions that members must have saved, and so remember after a power failure.

use super::conditions::{Conditions, QUORUM_SETTLE_TIME};
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::types::id::{Incarnation, LogPosition};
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
        if conditions.is_fast(node) {
            self.unsaved.extend(known.into_iter().map(|position| (at, node, position)));
        }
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

    /// Checks that `witness`, which accepts a node on an old disk, need not remember more than that disk holds.
    pub(super) fn check_accepted(
        &self,
        conditions: &Conditions,
        witness: usize,
        (node, incarnation, recovered): NodePosition,
    ) -> CheckResult {
        let knows_more = self.saved.get(&(node, incarnation, witness)).is_some_and(|saved| *saved > recovered);
        if !knows_more || !conditions.machines[witness].has_original_disk {
            return Ok(());
        }
        let (node, witness) = (node_id_at(node), node_id_at(witness));
        fail_check(
            Property::SavedPositions,
            format!("{witness} accepts {node} on an old disk, although it had time to save a later position"),
        )
    }
}
