//! A member's early updates: copies that it stores while the head's own write is still running. See `overlap.rs`.

use super::pending::PendingUpdate;
use crate::io::message::LinkId;
use crate::types::chain_update::Update;
use crate::types::limits::{Limit, Limits};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The updates that follow a link's last accepted one on its disk, without gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EarlyUpdates {
    pub(super) updates: BTreeMap<u64, PendingUpdate>,
    /// The sender and the sequence number of the last update that was stored early in this epoch.
    pub(super) last: Option<(LinkId, u64)>,
    pub(super) stage: EarlyStage,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum EarlyStage {
    /// The predecessor is expected to send the same updates.
    #[default]
    Expected,
    /// They must be deleted before any other update is accepted.
    Obsolete,
    Deleting,
}

impl EarlyUpdates {
    /// Returns whether the update at `at` was evaluated on the history that this member has, which ends at `accepted`.
    ///
    /// A head that restarts reuses the sequence numbers of the updates that it has lost, so a number alone does not
    /// show that. Either the update's predecessors are durable on the head and thus final, or the same head sent them.
    pub(super) fn can_append(
        &self,
        accepted: u64,
        at: u64,
        head: LinkId,
        follows_durable: bool,
        limits: &Limits,
    ) -> bool {
        self.stage == EarlyStage::Expected
            && !limits.is_reached(Limit::EarlyUpdates, self.updates.len())
            && at == accepted + self.updates.len() as u64 + 1
            && (follows_durable && self.updates.is_empty() || self.last == Some((head, at - 1)))
    }

    /// Returns whether the next update from the predecessor must wait until the early ones are deleted.
    pub(super) fn conflicts_with(&self, update: &Update) -> bool {
        self.stage != EarlyStage::Expected
            || self.updates.get(&update.sequence()).is_some_and(|early| early.update != *update)
    }

    pub(super) fn mark_obsolete(&mut self) {
        if self.stage == EarlyStage::Expected {
            self.stage = EarlyStage::Obsolete;
        }
    }
}
