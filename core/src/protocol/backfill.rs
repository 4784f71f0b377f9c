//! Index backfill: has the store index each of this node's partitions in the background.
//!
//! The store does the work and keeps the cursor (see `storage::store::index_update`). This module finds the partitions
//! without a complete index, and paces the steps. It checks a partition after a restart, when the partition arrives on
//! this node, and after a write-off, which discards the index. A disk of cluster version 1 has data without any index.
//!
//! State: the partitions to check, and the one being checked or indexed.

use crate::cluster::ClusterVersion;
use crate::io::storage_op::{Backfill, Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use crate::state::context::{Context, NodeState};
use crate::storage::store::{header_scan, is_index_complete};
use crate::types::coverage::sometimes;
use crate::types::id::{Owner, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The pause between two steps for one partition.
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct IndexBackfill {
    is_started: bool,
    unchecked: BTreeSet<PartitionRef>,
    /// Partitions that wait for their lost rows to be written off.
    damaged: BTreeSet<PartitionRef>,
    activity: Activity,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
enum Activity {
    #[default]
    Idle,
    /// The scan of the header, or a step, is in flight.
    InFlight(PartitionRef, StoreToken),
    /// The next step is due at this time.
    Paused(PartitionRef, Instant),
}

impl IndexBackfill {
    /// Issues the next storage operation if one is due. A node that is not serving may have a stale disk, and waits.
    // It follows every input, and mostly has nothing to do.
    #[inline(always)]
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        if !self.is_started || !self.unchecked.is_empty() || matches!(self.activity, Activity::Paused(..)) {
            self.issue_next(cx, is_serving);
        }
    }

    fn issue_next(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        match self.activity {
            Activity::Idle if is_serving => self.check_next(cx),
            Activity::Paused(partition, _) if !is_serving => {
                self.unchecked.insert(partition);
                self.activity = Activity::Idle;
            }
            Activity::Paused(partition, until) if until <= cx.instant() => {
                let bytes_max =
                    cx.shared.config.hint_window_bytes.min(cx.shared.config.limits.get(Limit::BackfillBytes) as u32);
                let step = Step::Backfill(Backfill { partition, seed: hash_seed(cx.shared, partition), bytes_max });
                self.activity = Activity::InFlight(partition, cx.store(Owner::Backfill, StoreOp::step(step)));
            }
            Activity::Idle | Activity::InFlight(..) | Activity::Paused(..) => {}
        }
    }

    fn check_next(&mut self, cx: &mut Context<'_>) {
        if !self.is_started {
            // Only a recorded node serves at this version, which had no index.
            if cx.shared.cluster.version() == ClusterVersion::INITIAL {
                return;
            }
            self.is_started = true;
            // A partition that has moved away may have left a discarded index, which only a backfill deletes.
            let cluster = &cx.shared.cluster;
            let moved = cluster.each_changed_partition().chain(cluster.learned_partitions());
            self.unchecked.extend(cx.shared.local_partitions.iter().chain(moved));
        }
        while let Some(partition) = self.unchecked.pop_first() {
            if !cx.shared.damaged_partitions.contains_key(&partition) {
                self.activity = Activity::InFlight(partition, cx.store(Owner::Backfill, header_scan(partition)));
                return;
            }
            self.damaged.insert(partition);
        }
    }

    pub(crate) fn on_partitions_added(&mut self, partitions: Vec<PartitionRef>) {
        if self.is_started {
            self.unchecked.extend(partitions);
        }
    }

    pub(crate) fn on_written_off(&mut self, partitions: &[PartitionRef]) {
        self.unchecked.append(&mut self.damaged);
        self.on_partitions_added(partitions.to_vec());
    }

    pub(crate) fn awaits(&self, token: StoreToken) -> bool {
        matches!(self.activity, Activity::InFlight(_, own) if own == token)
    }

    /// Returns the partition if its index has just become complete.
    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, outcome: &StoreOutcome) -> Option<PartitionRef> {
        let Activity::InFlight(partition, _) = self.activity else {
            unreachable!("one operation is in flight at a time")
        };
        let next_step_in = match outcome {
            StoreOutcome::Scanned { rows, .. } => {
                let is_local =
                    cx.shared.cluster.replicas(partition.group, partition.id).replica_on(cx.shared.me).is_some();
                let is_complete = is_index_complete(rows, hash_seed(cx.shared, partition));
                sometimes!(cx, !is_complete && !rows.is_empty(), "backfill: an index is unfinished or discarded");
                (!is_complete && (is_local || !rows.is_empty())).then_some(Duration::ZERO)
            }
            StoreOutcome::Applied { done, .. } => {
                let has_more = matches!(done.first, StepOutcome::Cleared { resume: Some(_) });
                sometimes!(cx, has_more, "backfill: a partition takes several steps");
                cx.shared.config.limits.record(Limit::BackfillBytes, has_more).then_some(PAUSE)
            }
            // The write-off of those rows starts the backfill again.
            StoreOutcome::Failed { error: StoreError::Corrupt } => None,
            StoreOutcome::Failed { error: StoreError::Full | StoreError::Io } => Some(cx.shared.config.request_timeout),
            StoreOutcome::Found { .. } => unreachable!("the backfill issues no single-row reads"),
        };
        self.activity = next_step_in.map_or(Activity::Idle, |wait| Activity::Paused(partition, cx.instant() + wait));
        (next_step_in.is_none() && matches!(outcome, StoreOutcome::Applied { .. })).then_some(partition)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.activity {
            Activity::Paused(_, until) => Some(until),
            Activity::Idle | Activity::InFlight(..) => None,
        }
    }
}

/// Returns the seed of a partition's Merkle hashes. Chains have none.
fn hash_seed(shared: &NodeState, PartitionRef { group, .. }: PartitionRef) -> Option<u64> {
    (!shared.cluster.is_chain(group)).then_some(shared.fingerprint)
}
