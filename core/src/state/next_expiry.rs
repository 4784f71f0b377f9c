//! Tracks the earliest expiry time in each partition by observing the writes issued to storage.

use crate::cluster::ClusterState;
use crate::io::storage_op::{Step, StoreOp};
use crate::io::timers::{ExpiryTimer, Timers};
use crate::types::config::Config;
use crate::types::id::PartitionRef;
use crate::types::row::RowKind;
use crate::types::time::{Duration, Now};
use crate::types::version::{Content, Hlc};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// The earliest expiry time in each partition. It is a lower bound, and usually exact.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NextExpiry(BTreeMap<PartitionRef, Hlc>);

impl NextExpiry {
    /// Records the expiry time of an issued write, if it has one. Returns true if it is the partition's new earliest.
    pub(crate) fn on_issued(&mut self, op: &StoreOp) -> bool {
        let StoreOp::Apply { steps } = op else { return false };
        let expiry_of = |step: &Step| match step {
            Step::Merge { record, .. } => record.earliest_expiry(),
            Step::AssignDot { put, .. } if put.content != Content::Tombstone => put.ends,
            _ => None,
        };
        let range = steps.first.range();
        let data_steps = steps.iter().take_while(|step| step.range().kind == RowKind::Data);
        let Some(expires_at) = data_steps.filter_map(expiry_of).min() else { return false };
        self.record(PartitionRef::new(range.group, range.partition), expires_at)
    }

    /// Records that a value in the partition expires at `expires_at`. Returns true if that is its new earliest time.
    pub(crate) fn record(&mut self, partition: PartitionRef, expires_at: Hlc) -> bool {
        let is_earliest = self.0.get(&partition).is_none_or(|first| expires_at < *first);
        if is_earliest {
            self.0.insert(partition, expires_at);
        }
        is_earliest
    }

    /// Returns the partition with the earliest expiry time, and that time.
    pub(crate) fn earliest(&self) -> Option<(PartitionRef, Hlc)> {
        self.0
            .iter()
            .map(|(partition, expires_at)| (*partition, *expires_at))
            .min_by_key(|(partition, expires_at)| (*expires_at, *partition))
    }

    pub(crate) fn contains(&self, partition: PartitionRef) -> bool {
        self.0.contains_key(&partition)
    }

    /// Discards the expiry time recorded for a partition.
    pub(crate) fn forget(&mut self, partition: PartitionRef) {
        self.0.remove(&partition);
    }

    /// Sets the timer for the earliest time at which a value may be removed.
    pub(crate) fn arm_timer(&self, now: Now, config: &Config, cluster: &ClusterState, timers: &mut Timers) {
        let Some((PartitionRef { group, .. }, expires_at)) = self.earliest() else { return };
        let delay = match cluster.is_chain(group) {
            // Scans list a chain's overdue values, so its sweep starts as soon as it is due.
            true => expires_at.later_by(config.clock_drift_max).ahead_of(now.wall) + Duration::from_micros(1),
            false => expires_at.ahead_of(now.wall) + config.clock_drift_max,
        };
        // Wait at least `resend_interval`, so that values expiring in quick succession are removed together.
        let at = now.monotonic + delay.max(config.resend_interval);
        // A stream of writes must not keep postponing a sweep.
        if timers.deadline(ExpiryTimer::Look.into()).is_none_or(|set_for| at < set_for) {
            timers.set(ExpiryTimer::Look, at);
        }
    }
}
