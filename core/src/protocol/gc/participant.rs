//! The participant's side of a GC round: confirms and purges tombstones, and reports that its hints are drained.
//!
//! A page is stored in several operations, one after another, so that no commit delays clients for long.
//!
//! State: at most one request per collector. The collector repeats a request that gets no reply.

use crate::io::message::Body;
use crate::io::message::gc::{Action, GcMessage, Page, Request};
use crate::io::storage_op::{Step, StepOutcome, StoreOp, StoreOutcome};
use crate::protocol::hints::Hints;
use crate::state::context::{Context, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Key, NodeId, Owner, PartitionRef, RequestId, StoreToken};
use crate::types::limits::Limit;
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::version::Record;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Participant {
    jobs: BTreeMap<NodeId, Job>,
    /// The collector that each storage operation is for.
    in_flight: BTreeMap<StoreToken, NodeId>,
    purged: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Job {
    id: RequestId,
    partition: PartitionRef,
    operations_left: usize,
    has_failed: bool,
    /// The steps that have not been issued, and the epoch in which they are valid.
    unwritten: (Epoch, Vec<Step>),
}

impl Participant {
    pub(super) fn purged(&self) -> u64 {
        self.purged
    }

    pub(super) fn check_invariants(&self) {
        for (collector, job) in &self.jobs {
            let in_flight = self.in_flight.values().filter(|node| *node == collector).count();
            assert!(in_flight > 0 && in_flight == job.operations_left, "a job ends with its last storage operation");
        }
        assert!(self.in_flight.values().all(|node| self.jobs.contains_key(node)), "every operation belongs to a job");
    }

    pub(super) fn on_request(
        &mut self,
        cx: &mut Context<'_>,
        hints: &Hints,
        from: NodeId,
        id: RequestId,
        request: Request,
    ) {
        let Request { partition, epoch, action } = request;
        if self.jobs.contains_key(&from) || !is_usable(cx, partition, epoch) {
            return;
        }

        let job = Job { id, partition, operations_left: 1, has_failed: false, unwritten: (epoch, Vec::new()) };
        let steps = match action {
            Action::Confirm(page) => steps(cx.shared, partition, page, |row, record| Step::Merge { row, record }),
            Action::Purge(page) => steps(cx.shared, partition, page, |row, expected| Step::Purge { row, expected }),
            Action::Drain if hints.has_hints_for(partition) => return sometimes!(cx, "gc: a round waits for hints"),
            Action::Drain => {
                let scan = StoreOp::Scan { range: fallback_rows(partition), after: None, bytes_max: 1 };
                self.in_flight.insert(cx.store(Owner::Gc, scan), from);
                self.jobs.insert(from, job);
                return;
            }
        };

        // A malformed request is treated as lost.
        let Some(steps) = steps.filter(|steps| !steps.is_empty()) else { return };
        let mut job = Job { unwritten: (epoch, steps), ..job };
        self.in_flight.insert(job.write_next(cx), from);
        self.jobs.insert(from, job);
    }

    pub(super) fn awaits(&self, token: StoreToken) -> bool {
        self.in_flight.contains_key(&token)
    }

    pub(super) fn on_stored(&mut self, cx: &mut Context<'_>, hints: &Hints, token: StoreToken, outcome: StoreOutcome) {
        let from = self.in_flight.remove(&token).expect("the caller has checked the token");
        let job = self.jobs.get_mut(&from).expect("a job lasts until its last operation completes");
        match outcome {
            StoreOutcome::Applied { done, .. } => {
                let is_purge = |done: &&StepOutcome| matches!(done, StepOutcome::Merged { old, new } if new.is_absent() && !old.is_absent());
                let purged = done.iter().filter(is_purge).count();
                sometimes!(cx, purged > 0, "gc: a tombstone is purged");
                self.purged += purged as u64;
            }
            StoreOutcome::Scanned { rows, .. } if rows.is_empty() => {}
            // A fallback that became a replica keeps its delivered records, and would send them with a rebuild.
            StoreOutcome::Scanned { .. } if !hints.has_hints_for(job.partition) => {
                let bytes_max = cx.shared.config.limits.get(Limit::FallbackDeleteBytes) as u32;
                let step = Step::DeleteRange { range: fallback_rows(job.partition), after: None, bytes_max };
                self.in_flight.insert(cx.store(Owner::Gc, StoreOp::step(step)), from);
                (job.operations_left, job.has_failed) = (job.operations_left + 1, true);
            }
            StoreOutcome::Scanned { .. } | StoreOutcome::Failed { .. } => job.has_failed = true,
            StoreOutcome::Found { .. } => unreachable!("a participant issues no single-row reads"),
        }

        let (epoch, unwritten) = &job.unwritten;
        if !unwritten.is_empty() {
            job.has_failed |= !is_usable(cx, job.partition, *epoch);
            if !job.has_failed {
                self.in_flight.insert(job.write_next(cx), from);
                return;
            }
        }

        job.operations_left -= 1;
        if job.operations_left == 0 {
            if !job.has_failed {
                cx.send(from, Body::Gc(GcMessage::Done(job.id)));
            }
            self.jobs.remove(&from);
        }
    }
}

impl Job {
    /// Issues the next operation of a page.
    fn write_next(&mut self, cx: &mut Context<'_>) -> StoreToken {
        let (_, unwritten) = &mut self.unwritten;
        let mut bytes = 0;
        let fits = |step: &&Step| {
            bytes += logged_bytes(step);
            bytes <= cx.shared.config.record_bytes_max as usize
        };
        let count = unwritten
            .iter()
            .rev()
            .take(cx.shared.config.limits.cap(Limit::GcSteps, unwritten.len()))
            .take_while(fits)
            .count()
            .max(1);
        let steps = NonEmpty::of(unwritten.split_off(unwritten.len() - count)).expect("a step is left");

        // The owner decides whether the Merkle hashes follow a write, and chains have none.
        let owner = if cx.shared.cluster.is_chain(self.partition.group) { Owner::ChainGc } else { Owner::Gc };
        cx.store(owner, StoreOp::Apply { steps })
    }
}

/// Returns an upper bound on the size of a page's step in a log record.
fn logged_bytes(step: &Step) -> usize {
    const OVERHEAD_BYTES: usize = 64;
    let (Step::Merge { row, record } | Step::Purge { row, expected: record }) = step else {
        unreachable!("a page is merged or purged")
    };
    OVERHEAD_BYTES + row.key.len() + record.encoded_bytes()
}

/// Returns whether this node may change its rows of a partition for a request of this epoch.
fn is_usable(cx: &Context<'_>, partition: PartitionRef, epoch: Epoch) -> bool {
    let cluster = &cx.shared.cluster;
    // An epoch that is only learned from a peer is not enough: a forced recovery could give it up.
    let is_current = cluster.has_partition(partition.group, partition.id)
        && cluster.partition_epoch(partition.group, partition.id) == epoch
        && cluster.epoch() >= epoch;
    is_current && cx.is_screened(partition) && !cx.shared.damaged_partitions.contains_key(&partition)
}

fn fallback_rows(PartitionRef { group, id: partition }: PartitionRef) -> RowRange {
    RowRange { kind: RowKind::Hint, group, partition }
}

/// Returns one step per tombstone, or `None` unless all of them are tombstones of this node's replica.
fn steps(
    NodeState { cluster, me, .. }: &NodeState,
    PartitionRef { group, id: partition }: PartitionRef,
    page: Page,
    step: impl Fn(Row, Record) -> Step,
) -> Option<Vec<Step>> {
    cluster.replicas(group, partition).replica_on(*me)?;
    let to_step = |(key, encoded): (Key, Bytes)| {
        let record = Record::decode(encoded).filter(Record::is_deleted)?;
        cluster
            .is_record_of(PartitionRef::new(group, partition), &key, &record)
            .then(|| step(Row::data(group, partition, key), record))
    };
    page.into_iter().map(to_step).collect()
}
