//! The members whose disk is full, as last reported; see `protocol/health_reports.rs`.

use crate::types::id::NodeId;
use crate::types::time::Instant;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// A wrong entry costs a refusal that correctly says that nothing was done. A missing one costs a write that fails later.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FullDisks {
    /// The time of each member's last report. For this node, the time at which it last told the others.
    pub(super) reported_at: BTreeMap<NodeId, Instant>,
}

impl FullDisks {
    pub(super) fn is_empty(&self) -> bool {
        self.reported_at.is_empty()
    }

    pub(super) fn contains(&self, member: NodeId) -> bool {
        self.reported_at.contains_key(&member)
    }

    pub(super) fn members(&self) -> impl Iterator<Item = NodeId> {
        self.reported_at.keys().copied()
    }
}
