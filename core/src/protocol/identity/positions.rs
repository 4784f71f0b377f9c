//! Saved log positions: the evidence against an old copy of a peer's disk, kept across a restart of all members.
//!
//! A node saves the durable positions that its peers have advertised, in one record: at intervals while it handles
//! writes, and at an orderly stop.
//!
//! Limit: a copy goes undetected here if it is newer than those records, or if their holders stay down or are restored
//! with it. Closing that would make every restart wait for all members. Chains compare their logs as well
//! (`chain/comparison.rs`).

use super::{Identity, IdentityStatus, PendingWrite};
use crate::io::storage_op::Fact;
use crate::state::context::Context;
use crate::types::id::Owner;

/// The interval between saves, in request timeouts.
const SAVE_REQUEST_TIMEOUTS: u64 = 2;

impl Identity {
    /// Saves the peers' log positions, if there have been writes and a save is due.
    pub(crate) fn save_positions_if_due(&mut self, cx: &mut Context<'_>) {
        let is_due = cx.shared.restart.saves_due > 0 && cx.instant() >= cx.shared.restart.next_save_at;
        if is_due && !self.logs.is_empty() {
            cx.shared.restart.saves_due -= 1;
            self.save_positions(cx);
        }
    }

    /// Saves the peers' log positions before an orderly stop.
    pub(crate) fn on_stopping(&mut self, cx: &mut Context<'_>) {
        let is_serving = self.status == IdentityStatus::Member || self.serves_region(cx);
        if is_serving && !self.logs.is_empty() {
            self.save_positions(cx);
        }
    }

    pub(crate) fn is_saving_positions(&self) -> bool {
        self.pending.values().any(|purpose| matches!(purpose, PendingWrite::Positions))
    }

    fn save_positions(&mut self, cx: &mut Context<'_>) {
        cx.shared.restart.next_save_at = cx.instant() + cx.shared.config.request_timeout.times(SAVE_REQUEST_TIMEOUTS);
        let token = cx.persist(Owner::Identity, Fact::PeerPositions(self.peer_positions().collect()));
        self.pending.insert(token, PendingWrite::Positions);
    }
}
