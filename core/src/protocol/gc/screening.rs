//! Screening: a new generation of a replica deletes every row that it kept with a value at or below the GC floor.
//!
//! The leftovers of an earlier move, and rows salvaged from a damaged disk, can hold values whose tombstones are gone.
//! The rebuild restores those that are still alive. Until the screening ends the replica takes part in nothing
//! ([`Context::is_screened`]), not even expiry or GC: a row that changed after the scan would escape its purge.
//!
//! State: one row per partition with the generation that was screened, so that a restart does not delete rebuilt data.

use crate::io::storage_op::{Step, StoreOp, StoreOutcome};
use crate::state::context::{Context, NodeState};
use crate::types::codec;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Owner, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use crate::types::row::{Row, RowKind, RowRange, RowValue};
use crate::types::time::Instant;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Screening {
    /// The partitions that may need screening. One that fails goes to the back.
    waiting: VecDeque<PartitionRef>,
    start_at: Instant,
    current: Option<Job>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Job {
    partition: PartitionRef,
    generation: Epoch,
    /// The step that follows the operations in flight.
    next: Next,
    in_flight: BTreeSet<StoreToken>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Next {
    /// A scan sees only durable rows, so a write must first wait for all earlier ones.
    Barrier,
    Scan(Option<Bytes>),
    Record,
    Finish,
    Retry,
}

impl Screening {
    pub(super) fn recover(shared: &NodeState) -> Self {
        let partitions = shared.cluster.each_changed_partition().chain(shared.cluster.learned_partitions());
        Self {
            waiting: partitions.filter(|partition| shared.generation_to_screen(*partition).is_some()).collect(),
            ..Self::default()
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (self.current.is_none() && !self.waiting.is_empty()).then_some(self.start_at)
    }

    pub(super) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<PartitionRef>) {
        let mut screened = core::mem::take(&mut cx.shared.rebuilds.screened);
        screened.retain(|partition, generation| cx.shared.generation_to_screen(*partition) == Some(*generation));
        cx.shared.rebuilds.screened = screened;

        self.waiting.retain(|partition| !partitions.contains(partition));
        self.waiting.extend(partitions.iter().filter(|partition| !cx.is_screened(**partition)));
    }

    pub(super) fn on_timeout(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        if self.deadline().is_none_or(|at| at > cx.instant()) {
            return;
        }
        self.waiting.retain(|partition| !cx.is_screened(*partition));
        // Salvaged rows become readable only when the loss is written off.
        let is_ready = |partition| is_serving && !cx.shared.damaged_partitions.contains_key(partition);
        let Some(partition) = self.waiting.iter().position(is_ready).and_then(|at| self.waiting.remove(at)) else {
            self.start_at = cx.instant() + cx.shared.config.resend_interval;
            return;
        };
        let generation = cx.shared.generation_to_screen(partition).expect("the partition is not screened");
        let token = cx.store(Owner::Gc, StoreOp::Read { row: marker_row(partition) });
        self.current = Some(Job { partition, generation, next: Next::Barrier, in_flight: [token].into() });
    }

    pub(super) fn awaits(&self, token: StoreToken) -> bool {
        self.current.as_ref().is_some_and(|job| job.in_flight.contains(&token))
    }

    pub(super) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let mut job = self.current.take().expect("the caller has checked the token");
        job.in_flight.remove(&token);
        let (partition, marker) = (job.partition, codec::encode(&job.generation));
        match outcome {
            _ if cx.shared.generation_to_screen(partition) != Some(job.generation) => job.next = Next::Retry,
            StoreOutcome::Failed { .. } => job.next = Next::Retry,
            StoreOutcome::Found { value: Some(RowValue::Bytes(stored)) } if stored == marker => job.next = Next::Finish,
            StoreOutcome::Scanned { rows, resume, .. } => {
                job.in_flight = delete_old_values(cx, partition, rows);
                job.next = resume.map_or(Next::Record, |after| Next::Scan(Some(after)));
            }
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => {}
        }
        if job.in_flight.is_empty() {
            let (row, range) = (marker_row(partition), RowRange::data(partition.group, partition.id));
            let operation;
            (operation, job.next) = match job.next {
                Next::Barrier => (StoreOp::step(Step::Delete { row }), Next::Scan(None)),
                Next::Scan(after) => {
                    let bytes_max = cx.shared.config.limits.chunk_bytes(Limit::ScreeningBytes, after.is_some());
                    (StoreOp::ScanMetadata { range, after, bytes_max }, Next::Retry)
                }
                Next::Record => (StoreOp::step(Step::Put { row, value: marker }), Next::Finish),
                Next::Finish => {
                    sometimes!(cx, "gc: a new generation of a replica is screened");
                    cx.shared.rebuilds.screened.insert(partition, job.generation);
                    return;
                }
                Next::Retry => {
                    self.start_at = cx.instant() + cx.shared.config.resend_interval;
                    return self.waiting.push_back(partition);
                }
            };
            job.in_flight.insert(cx.store(Owner::Gc, operation));
        }
        self.current = Some(job);
    }
}

fn delete_old_values(
    cx: &mut Context<'_>,
    PartitionRef { group, id: partition }: PartitionRef,
    rows: Vec<(Bytes, RowValue)>,
) -> BTreeSet<StoreToken> {
    let (floor, range) = (cx.shared.cluster.gc_floor(group, partition), RowRange::data(group, partition));
    let records = rows.into_iter().filter_map(|(key, value)| Some((range.row(key), value.into_record()?)));
    let old = records.filter(|(_, record)| record.has_value_up_to(floor));
    old.map(|(row, record)| cx.store(Owner::Gc, StoreOp::step(Step::Purge { row, expected: record }))).collect()
}

fn marker_row(PartitionRef { group, id: partition }: PartitionRef) -> Row {
    RowRange { kind: RowKind::Progress, group, partition }.row(Bytes::from_static(b"screened"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{PARTITION, assert_golden, stored};

    #[test]
    fn marker_has_golden_bytes() {
        assert_golden("screening", [("marker", stored(&marker_row(PARTITION), &codec::encode(&Epoch(300))))]);
    }
}
