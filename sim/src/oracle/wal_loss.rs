//! Checks that the WAL reports data loss if and only if it happened, and that no node is fenced without a reason.
//!
//! The oracle knows every fault injected into a disk. Only a node whose disk was damaged may report a loss, fail to
//! open its store, or be fenced. Damage to an earlier disk does not justify mistaking a new incarnation for a stale
//! copy of the node.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::io::effect::BlankReason;
use quorate_core::io::message::IdentityRefusal;
use quorate_core::storage::wal;
use quorate_core::types::id::LogPosition;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Honest {
    nodes: Vec<State>,
    /// The number of bootstrap nodes. Nodes from this index on join later and start without any state.
    founders: usize,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct State {
    /// Whether damage was injected into the node's disk. If so, it may recover less than it had, and may be fenced.
    harmed: bool,
    /// Whether the WAL has reported a loss on the current disk. If so, every later start must report it too.
    told_loss: bool,
    /// Whether the disk was wiped, or rolled back to an earlier state.
    replaced: bool,
    /// Whether the current disk is damaged, as opposed to only one that was wiped since.
    is_present_harmed: bool,
}

impl Honest {
    pub(crate) fn new(founders: usize, nodes: usize) -> Self {
        Self { nodes: vec![State::default(); nodes], founders }
    }

    /// Records damage to the disk. It may have destroyed the evidence of an earlier loss, which then need not be
    /// reported again.
    pub(crate) fn harmed(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        (state.harmed, state.is_present_harmed, state.told_loss) = (true, true, false);
    }

    pub(crate) fn is_harmed(&self, node: usize) -> bool {
        self.nodes[node].harmed
    }

    /// Records that the disk was replaced, by an empty one if `is_empty`.
    pub(crate) fn replaced(&mut self, node: usize, is_empty: bool) {
        let state = &mut self.nodes[node];
        (state.told_loss, state.replaced, state.is_present_harmed) = (false, true, !is_empty);
    }

    /// Returns whether the node's disk has ever been replaced.
    pub(crate) fn was_replaced(&self, node: usize) -> bool {
        self.nodes[node].replaced
    }

    /// Checks the losses that the WAL reports when a process starts.
    pub(crate) fn started(&mut self, node: usize, lost: &[wal::Lost]) -> Judgement {
        let State { harmed, told_loss, .. } = &mut self.nodes[node];
        let name = node_name(node);
        if !lost.is_empty() && !*harmed {
            let words = format!("the WAL of {name} reports a loss although its disk was not damaged: {lost:?}");
            return broken(Property::HonestLog, words);
        }
        if *told_loss && lost.is_empty() {
            let words = format!("the WAL of {name} reported a loss at an earlier start but reports none now");
            return broken(Property::HonestLog, words);
        }
        *told_loss |= !lost.is_empty();
        Ok(())
    }

    pub(crate) fn shortened(node: usize, synced: LogPosition, recovered: LogPosition) -> Judgement {
        let name = node_name(node);
        let words = format!(
            "the WAL of {name} was durable up to position {synced} but ends at {recovered}, and reports no loss"
        );
        broken(Property::HonestLog, words)
    }

    pub(crate) fn not_opened(&self, node: usize, why: &str) -> Judgement {
        if self.is_harmed(node) {
            return Ok(());
        }
        let words = format!("{} cannot open its store although its disk was not damaged: {why}", node_name(node));
        broken(Property::HonestLog, words)
    }

    pub(crate) fn stays_out(&self, node: usize, reason: BlankReason) -> Judgement {
        let is_excused = match reason {
            BlankReason::Refused { reason: IdentityRefusal::StateLost { .. } | IdentityRefusal::SeenTwice, .. } => {
                self.nodes[node].is_present_harmed
            }
            // A node is removed only when the run requests it.
            BlankReason::Removed => true,
            _ => self.is_harmed(node) || node >= self.founders,
        };
        if is_excused {
            return Ok(());
        }
        let words = format!("{} is fenced ({reason:?}) although its disk was not damaged", node_name(node));
        broken(Property::Liveness, words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_told_until_something_else_is_done_to_the_disk() {
        let lost = [wal::Lost { first: LogPosition(1), last: None, label: None }];
        let mut honest = Honest::new(1, 1);
        assert!(honest.started(0, &lost).is_err(), "the disk was not damaged");
        honest.harmed(0);
        assert!(honest.started(0, &lost).is_ok() && honest.started(0, &[]).is_err());
        honest.harmed(0);
        assert!(honest.started(0, &[]).is_ok());
    }

    #[test]
    fn an_empty_disk_is_no_old_copy() {
        let mut honest = Honest::new(1, 1);
        let refused =
            BlankReason::Refused { by: quorate_core::types::id::NodeId(2), reason: IdentityRefusal::SeenTwice };
        honest.harmed(0);
        honest.replaced(0, false);
        assert!(honest.stays_out(0, refused).is_ok());
        honest.replaced(0, true);
        assert!(honest.stays_out(0, refused).is_err() && honest.stays_out(0, BlankReason::NoIdentity).is_ok());
    }

    #[test]
    fn only_harm_and_a_late_beginning_excuse_a_node_that_stays_out() {
        let mut honest = Honest::new(2, 3);
        let out = |honest: &Honest, node| honest.stays_out(node, BlankReason::NoIdentity);
        assert!(out(&honest, 0).is_err() && out(&honest, 2).is_ok());
        assert!(honest.not_opened(0, "damage").is_err() && honest.not_opened(2, "damage").is_err());
        honest.harmed(0);
        assert!(out(&honest, 0).is_ok() && out(&honest, 1).is_err());
        assert!(honest.not_opened(0, "damage").is_ok());
    }
}
