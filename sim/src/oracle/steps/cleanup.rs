//! Cleanup oracle: a node deletes all of a moved partition before it begins another deletion.
//!
//! Every change of the partition starts its deletion again, so the end of a run rarely shows one that stopped early.

use super::topics::{CONFIGURATION, STORAGE_ERROR, Topics, WRITE};
use super::{Check, Subscriber};
use crate::oracle::property::Property::NoLeftovers;
use quorate_core::Input;
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::id::Owner;
use quorate_core::types::row::{RowKind, RowRange};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CleanupOracle {
    /// The rows whose deletion began last, unless storage has failed or the partition has moved back since.
    deleting: Option<RowRange>,
}

impl Subscriber for CleanupOracle {
    const TOPICS: Topics = CONFIGURATION | STORAGE_ERROR | WRITE;
}

impl CleanupOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        let is_back =
            |range: &RowRange| check.cluster.replicas(range.group, range.partition).replica_on(check.id).is_some();
        self.deleting.take_if(|range| is_back(range) || matches!(check.input, Some(Input::Stored { .. })));
        for (_, op) in check.storage_ops().filter(|(owner, _)| *owner == Owner::Cleanup) {
            if let StoreOp::Apply { steps } = op
                && let Step::DeleteRange { range, after: None, .. } = steps.first
                && let Some(earlier) = self.deleting.replace(range)
            {
                let left = check.view.tree.of_kind(RowKind::Data).filter(|(range, ..)| *range == earlier).count();
                check.require(NoLeftovers, None, left == 0, || {
                    format!("has ended the deletion of partition {} with {left} rows left", earlier.partition)
                });
            }
        }
    }
}
