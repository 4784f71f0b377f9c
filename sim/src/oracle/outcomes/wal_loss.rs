//! Checks that the WAL reports data loss if and only if it happened, and that no node is fenced without a reason.
//!
//! The oracle knows every fault injected into a disk. Only a node whose disk was damaged may report a loss, fail to
//! open its store, or be fenced. Damage to an earlier disk does not justify mistaking a new incarnation for a stale
//! copy of the node.

use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::io::effect::FenceReason;
use quorate_core::io::message::IdentityRefusal;
use quorate_core::storage::wal;
use quorate_core::types::id::LogPosition;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct WalLossOracle {
    nodes: Vec<DiskState>,
    /// The number of bootstrap nodes. Nodes from this index on join later and start without any state.
    bootstrap_nodes: usize,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct DiskState {
    /// Whether damage was injected into the node's WAL. If so, it may recover less than it had, and may be fenced.
    is_damaged: bool,
    /// Whether the WAL has reported a loss on the current disk. If so, every later start must report it too.
    has_reported_loss: bool,
    /// Whether the disk was wiped, or rolled back to an earlier state.
    was_replaced: bool,
    /// Whether the current disk is damaged, as opposed to only one that was wiped since.
    is_current_disk_damaged: bool,
    /// Whether rows of the tree have become unreadable. That excuses nothing in the WAL or in the node's own rows.
    has_damaged_rows: bool,
    /// Whether the disk may have gone back since the last start, and (`has_started_on_older_disk`) just before it.
    may_be_older: bool,
    has_started_on_older_disk: bool,
}

impl WalLossOracle {
    pub(crate) fn new(bootstrap_nodes: usize, nodes: usize) -> Self {
        Self { nodes: vec![DiskState::default(); nodes], bootstrap_nodes }
    }

    /// Records damage to the disk. It may have destroyed the evidence of an earlier loss, which then need not be
    /// reported again.
    pub(crate) fn on_disk_damaged(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        (state.is_damaged, state.is_current_disk_damaged, state.has_reported_loss) = (true, true, false);
        state.may_be_older = true;
    }

    pub(crate) fn on_rows_damaged(&mut self, node: usize) {
        self.nodes[node].has_damaged_rows = true;
    }

    pub(crate) fn on_started(&mut self, node: usize, has_recovered: bool) {
        let state = &mut self.nodes[node];
        // A process without an identity stores nothing, so the next one finds the same disk.
        state.has_started_on_older_disk = state.may_be_older || !has_recovered && state.is_damaged;
        state.may_be_older = state.has_started_on_older_disk && !has_recovered;
    }

    /// Returns whether the node's current process may have found less on its disk than the last one had stored.
    pub(crate) fn has_started_on_older_disk(&self, node: usize) -> bool {
        self.nodes[node].has_started_on_older_disk
    }

    /// Returns whether any of the node's data may have been lost.
    pub(crate) fn is_damaged(&self, node: usize) -> bool {
        self.is_wal_damaged(node) || self.nodes[node].has_damaged_rows
    }

    pub(crate) fn is_wal_damaged(&self, node: usize) -> bool {
        self.nodes[node].is_damaged
    }

    /// Records that the disk was replaced, by an empty one if `is_empty`.
    pub(crate) fn on_disk_replaced(&mut self, node: usize, is_empty: bool) {
        let state = &mut self.nodes[node];
        (state.has_reported_loss, state.was_replaced, state.is_current_disk_damaged) = (false, true, !is_empty);
        state.may_be_older = true;
    }

    /// Returns whether the node's disk has ever been replaced.
    pub(crate) fn was_replaced(&self, node: usize) -> bool {
        self.nodes[node].was_replaced
    }

    /// Checks the losses that the WAL reports when a process starts.
    pub(crate) fn check_reported_losses(&mut self, node: usize, lost: &[wal::Lost]) -> CheckResult {
        let DiskState { is_damaged, has_reported_loss, .. } = &mut self.nodes[node];
        let name = node_id_at(node);
        if !lost.is_empty() && !*is_damaged {
            let message = format!("the WAL of {name} reports a loss although its disk was not damaged: {lost:?}");
            return fail_check(Property::HonestLog, message);
        }
        if *has_reported_loss && lost.is_empty() {
            let message = format!("the WAL of {name} reported a loss at an earlier start but reports none now");
            return fail_check(Property::HonestLog, message);
        }
        *has_reported_loss |= !lost.is_empty();
        Ok(())
    }

    pub(crate) fn report_silent_truncation(node: usize, synced: LogPosition, recovered: LogPosition) -> CheckResult {
        let name = node_id_at(node);
        let message = format!(
            "the WAL of {name} was durable up to position {synced} but ends at {recovered}, and reports no loss"
        );
        fail_check(Property::HonestLog, message)
    }

    /// Checks that a recovery returns the `expected` records, and no dropped one unless it reports a loss.
    pub(crate) fn check_stale_batches(
        node: usize,
        expected: &[wal::Record],
        found: &[wal::Record],
        has_new_loss: bool,
        is_ambiguous: bool,
    ) -> CheckResult {
        let problem = match found.strip_prefix(expected) {
            None => "lose the records that replaced them".to_owned(),
            Some([stale, ..]) if !has_new_loss => format!("return the one at {} and report no loss", stale.position),
            Some(_) if has_new_loss && !is_ambiguous => {
                "report a loss although it can tell that they are stale".to_owned()
            }
            Some(_) => return Ok(()),
        };
        let name = node_id_at(node);
        fail_check(
            Property::HonestLog,
            format!("if dropped records were readable again, the WAL of {name} would {problem}"),
        )
    }

    pub(crate) fn check_open_failure(&self, node: usize, error: &str) -> CheckResult {
        if self.is_wal_damaged(node) {
            return Ok(());
        }
        let message = format!("{} cannot open its store although its disk was not damaged: {error}", node_id_at(node));
        fail_check(Property::HonestLog, message)
    }

    pub(crate) fn check_fenced(&self, node: usize, reason: FenceReason) -> CheckResult {
        let is_excused = match reason {
            FenceReason::Refused { reason: IdentityRefusal::StateLost { .. } | IdentityRefusal::SeenTwice, .. }
            | FenceReason::LacksUpdates { .. } => self.nodes[node].is_current_disk_damaged,
            // A node is removed only when the run requests it.
            FenceReason::Removed => true,
            _ => self.is_wal_damaged(node) || node >= self.bootstrap_nodes,
        };
        if is_excused {
            return Ok(());
        }
        let message = format!("{} is fenced ({reason:?}) although its disk was not damaged", node_id_at(node));
        fail_check(Property::JustifiedFencing, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_must_be_reported_until_disk_is_damaged_again() {
        let lost = [wal::Lost { first: LogPosition(1), last: None, label: None }];
        let mut oracle = WalLossOracle::new(1, 1);
        assert!(oracle.check_reported_losses(0, &lost).is_err(), "the disk was not damaged");
        oracle.on_disk_damaged(0);
        assert!(oracle.check_reported_losses(0, &lost).is_ok() && oracle.check_reported_losses(0, &[]).is_err());
        oracle.on_disk_damaged(0);
        assert!(oracle.check_reported_losses(0, &[]).is_ok());
    }

    #[test]
    fn empty_disk_must_not_be_refused_as_stale_copy() {
        let mut oracle = WalLossOracle::new(1, 1);
        let refused =
            FenceReason::Refused { by: quorate_core::types::id::NodeId(2), reason: IdentityRefusal::SeenTwice };
        oracle.on_disk_damaged(0);
        oracle.on_disk_replaced(0, false);
        assert!(oracle.check_fenced(0, refused).is_ok());
        oracle.on_disk_replaced(0, true);
        assert!(oracle.check_fenced(0, refused).is_err() && oracle.check_fenced(0, FenceReason::NoIdentity).is_ok());
    }

    #[test]
    fn fencing_is_excused_only_by_damage_or_late_join() {
        let mut oracle = WalLossOracle::new(2, 3);
        let check_fenced = |oracle: &WalLossOracle, node| oracle.check_fenced(node, FenceReason::NoIdentity);
        assert!(check_fenced(&oracle, 0).is_err() && check_fenced(&oracle, 2).is_ok());
        assert!(oracle.check_open_failure(0, "damage").is_err() && oracle.check_open_failure(2, "damage").is_err());
        oracle.on_disk_damaged(0);
        assert!(check_fenced(&oracle, 0).is_ok() && check_fenced(&oracle, 1).is_err());
        assert!(oracle.check_open_failure(0, "damage").is_ok());
    }
}
