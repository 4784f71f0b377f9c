//! A log calls nothing lost that is not, and nothing whole that is not; and no node stays out without a reason.
//!
//! What was done to a disk on purpose is known: only a node whose disk was harmed may report a loss, find its store
//! unreadable, or stay out. What was done to an earlier disk does not excuse that a new life is taken for an old copy.

use super::property::{Judgement, Property, broken, node_name};
use quorate_core::io::effect::BlankReason;
use quorate_core::io::message::IdentityRefusal;
use quorate_core::storage::wal;
use quorate_core::types::id::LogPosition;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Honest {
    nodes: Vec<State>,
    /// Nodes from this one on were not there when the cluster was founded: they have nothing to come back with.
    founders: usize,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct State {
    /// Its disk was harmed on purpose: it may recover less than it had, and stay out.
    harmed: bool,
    /// Its log has reported a loss, and the disk is still the same: every later start must report it too.
    told_loss: bool,
    /// Its disk was taken away, or put back to an earlier time.
    replaced: bool,
    /// The harm was done to the disk that it has now, and not only to one that was taken away.
    is_present_harmed: bool,
}

impl Honest {
    pub(crate) fn new(founders: usize, nodes: usize) -> Self {
        Self { nodes: vec![State::default(); nodes], founders }
    }

    /// Something was done to the disk. It may have hit what proves an earlier loss: then nothing tells of that any more.
    pub(crate) fn harmed(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        (state.harmed, state.is_present_harmed, state.told_loss) = (true, true, false);
    }

    pub(crate) fn is_harmed(&self, node: usize) -> bool {
        self.nodes[node].harmed
    }

    /// The disk is another one.
    pub(crate) fn replaced(&mut self, node: usize, is_empty: bool) {
        let state = &mut self.nodes[node];
        (state.told_loss, state.replaced, state.is_present_harmed) = (false, true, !is_empty);
    }

    /// Whether a node has had another disk before.
    pub(crate) fn was_replaced(&self, node: usize) -> bool {
        self.nodes[node].replaced
    }

    /// A process began, and its log says what it has lost.
    pub(crate) fn started(&mut self, node: usize, lost: &[wal::Lost]) -> Judgement {
        let State { harmed, told_loss, .. } = &mut self.nodes[node];
        let name = node_name(node);
        if !lost.is_empty() && !*harmed {
            let words = format!("the log of {name} reports a loss, but nothing harmed its disk: {lost:?}");
            return broken(Property::HonestLog, words);
        }
        if *told_loss && lost.is_empty() {
            let words = format!("the log of {name} reported a loss at an earlier start and none now");
            return broken(Property::HonestLog, words);
        }
        *told_loss |= !lost.is_empty();
        Ok(())
    }

    pub(crate) fn shortened(node: usize, synced: LogPosition, recovered: LogPosition) -> Judgement {
        let name = node_name(node);
        let words = format!("the log of {name} was durable up to {synced}, ends at {recovered}, and reports no loss");
        broken(Property::HonestLog, words)
    }

    pub(crate) fn not_opened(&self, node: usize, why: &str) -> Judgement {
        if self.is_harmed(node) {
            return Ok(());
        }
        let words = format!("{} cannot open its store, but nothing harmed its disk: {why}", node_name(node));
        broken(Property::HonestLog, words)
    }

    pub(crate) fn stays_out(&self, node: usize, reason: BlankReason) -> Judgement {
        let is_excused = match reason {
            BlankReason::Refused { reason: IdentityRefusal::StateLost { .. } | IdentityRefusal::SeenTwice, .. } => {
                self.nodes[node].is_present_harmed
            }
            // Nobody is removed unless the run says so.
            BlankReason::Removed => true,
            _ => self.is_harmed(node) || node >= self.founders,
        };
        if is_excused {
            return Ok(());
        }
        let words = format!("{} stays out ({reason:?}), but nothing harmed its disk", node_name(node));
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
        assert!(honest.started(0, &lost).is_err(), "nothing was done to it");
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
