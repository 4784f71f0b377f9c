//! The lag of tombstone GC: how far the passes of a collector are behind their schedule.
//!
//! The age of a tombstone would not tell. That of an expired value has the time of its write, and that of a chain has none.

use crate::types::id::PartitionRef;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Lag {
    /// For each partition with tombstones, the start of the last pass that collected it, or else when the first was counted.
    collected_at: BTreeMap<PartitionRef, Instant>,
    /// The new times, if the pass in progress succeeds.
    pass: BTreeMap<PartitionRef, Instant>,
    pub(super) current: Duration,
}

impl Lag {
    /// Updates the lag of the partitions that this node collects, and whose passes are at most `period` apart.
    pub(super) fn on_census(&mut self, now: Instant, period: Duration, partitions: impl Iterator<Item = PartitionRef>) {
        let with_time = |partition| (partition, self.collected_at.get(&partition).copied().unwrap_or(now));
        self.collected_at = partitions.map(with_time).collect();
        self.current = self.collected_at.values().min().map_or(Duration::ZERO, |oldest| now.since(*oldest + period));
    }

    pub(super) fn on_pass_begun(&mut self, now: Instant, partitions: impl Iterator<Item = PartitionRef>) {
        self.pass = partitions.map(|partition| (partition, now)).collect();
    }

    pub(super) fn on_abandoned(&mut self, partition: PartitionRef) {
        self.pass.remove(&partition);
    }

    pub(super) fn on_pass_ended(&mut self) {
        self.collected_at.append(&mut self.pass);
    }
}
