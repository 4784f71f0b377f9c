//! Batch selection: one pass over the tombstone indexes of the partitions that this node collects.
//!
//! The pass pauses whenever it has enough tombstones for a round, so memory does not grow with the backlog.

use super::pacing::{self, Pace, bytes_of};
use crate::io::message::gc::Page;
use crate::io::storage_op::{StoreOp, StoreOutcome};
use crate::protocol::chain::Chain;
use crate::state::context::{Context, NodeState};
use crate::storage::store::{decode_tombstone_entry, tombstone_scan};
use crate::types::id::{Key, NodeId, Owner, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use crate::types::row::{Row, RowValue};
use crate::types::time::{Duration, Instant};
use crate::types::version::{Hlc, Record};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const TOMBSTONE_OVERHEAD_BYTES: usize = 128;

/// The tombstones of one partition in one round.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) newest: Hlc,
    pub(super) pages: Vec<Page>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Selection {
    /// The rest of the pass; the last partition is next.
    remaining: Vec<Cursor>,
    scan: Option<(StoreToken, Cursor)>,
    reads: BTreeMap<StoreToken, (Cursor, Key)>,
    page: Page,
    page_started_at: Instant,
    paused_until: Option<Instant>,
    batches: BTreeMap<PartitionRef, Batch>,
    bytes: usize,
    chain_ages: BTreeMap<PartitionRef, ChainAge>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Cursor {
    partition: PartitionRef,
    /// The newest timestamp that is old enough.
    cutoff: Hlc,
    after: Option<Bytes>,
}

/// Dates a chain's sequence numbers, since its versions carry no time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct ChainAge {
    /// A committed sequence number, and when it was seen.
    sample: (u64, Instant),
    /// The last sample that has outlasted the GC delay.
    aged: u64,
}

impl Selection {
    pub(super) fn is_idle(&self) -> bool {
        self.remaining.is_empty() && self.scan.is_none() && self.reads.is_empty() && self.paused_until.is_none()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.paused_until
    }

    pub(super) fn begin_pass(
        &mut self,
        cx: &mut Context<'_>,
        chain: &Chain,
        delay: Duration,
        partitions: impl Iterator<Item = PartitionRef>,
    ) {
        // A wrong clock cannot make GC unsafe, but it could cut the delay short.
        let is_trusted = cx.may_remove_by_wall_clock();
        for partition in partitions {
            let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
            let can_fence = is_collector(cx.shared, partition)
                && replicas.is_collectable()
                && obstacles(cx.shared, partition).is_empty();
            let cutoff = match cx.shared.cluster.is_chain(partition.group) {
                true => chain.progress(cx, partition).map(|(committed, _)| {
                    let aged = self.age_chain(partition, (committed, cx.instant()), delay);
                    if can_fence { aged.max(replicas.floor()) } else { replicas.floor() }
                }),
                false => (can_fence && is_trusted).then(|| Hlc::of_wall_clock(cx.now.wall).earlier_by(delay)),
            };
            self.remaining.extend(cutoff.map(|cutoff| Cursor { partition, cutoff, after: None }));
        }
    }

    pub(super) fn remaining_partitions(&self) -> impl Iterator<Item = PartitionRef> + '_ {
        self.remaining.iter().map(|cursor| cursor.partition)
    }

    pub(super) fn end_pass(&mut self) {
        self.remaining.clear();
    }

    /// Returns a sequence number that was committed at least `delay` ago.
    fn age_chain(&mut self, partition: PartitionRef, sample: (u64, Instant), delay: Duration) -> Hlc {
        let age = self.chain_ages.entry(partition).or_insert(ChainAge { sample, aged: 0 });
        if sample.1.since(age.sample.1) >= delay {
            *age = ChainAge { sample, aged: age.sample.0 };
        }
        Hlc::from_ticks(age.aged).expect("a sequence number is a valid timestamp")
    }

    /// Continues the pass. Returns the batches of a round once there are enough, or the pass has ended.
    pub(super) fn advance(&mut self, cx: &mut Context<'_>, pace: Pace) -> Option<BTreeMap<PartitionRef, Batch>> {
        self.paused_until.take_if(|until| *until <= cx.instant());
        if self.scan.is_some() || !self.reads.is_empty() || self.paused_until.is_some() {
            return None;
        }
        let limits = &cx.shared.config.limits;
        let is_full = || {
            limits.is_reached(Limit::GcRoundPartitions, self.batches.len())
                || limits.is_reached(Limit::GcRoundBytes, self.bytes)
        };
        if let Some(cursor) = self.remaining.pop_if(|_| !is_full()) {
            let bytes_max = pace.scan_bytes(cx, cursor.after.is_some());
            self.page_started_at = cx.instant();
            let token = cx.store(Owner::Gc, tombstone_scan(cursor.partition, cursor.after.clone(), bytes_max));
            self.scan = Some((token, cursor));
            return None;
        }
        self.bytes = 0;
        (!self.batches.is_empty()).then(|| core::mem::take(&mut self.batches))
    }

    pub(super) fn awaits(&self, token: StoreToken) -> bool {
        self.scan.as_ref().is_some_and(|(issued, _)| *issued == token) || self.reads.contains_key(&token)
    }

    /// Handles a scan of the index or a read of a tombstone.
    ///
    /// # Errors
    /// Returns the partition if its rows cannot be read. They are left to the next pass.
    pub(super) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        token: StoreToken,
        outcome: StoreOutcome,
        pace: Pace,
    ) -> Result<(), PartitionRef> {
        if let Some((cursor, key)) = self.reads.remove(&token) {
            let read = match outcome {
                StoreOutcome::Found { value } => Ok(value.and_then(RowValue::into_record)),
                StoreOutcome::Failed { .. } => Err(cursor.partition),
                StoreOutcome::Scanned { .. } | StoreOutcome::Applied { .. } => {
                    unreachable!("a read returns one row or fails")
                }
            };
            let result = read.map(|record| self.on_read(&cursor, key, record));
            if self.reads.is_empty() {
                self.on_tombstones_read(cx, cursor.partition, pace);
            }
            return result;
        }

        let (_, cursor) = self.scan.take().expect("the caller has checked the token");
        let (rows, resume) = match outcome {
            StoreOutcome::Scanned { rows, resume, .. } => (rows, resume),
            StoreOutcome::Failed { .. } => return Err(cursor.partition),
            StoreOutcome::Found { .. } | StoreOutcome::Applied { .. } => unreachable!("a scan returns rows or fails"),
        };
        for (timestamp, key) in rows.iter().filter_map(|(index_key, _)| decode_tombstone_entry(index_key)) {
            if timestamp > cursor.cutoff {
                return Ok(());
            }
            let row = Row::data(cursor.partition.group, cursor.partition.id, key.clone());
            self.reads.insert(cx.store(Owner::Gc, StoreOp::ReadMetadata { row }), (cursor.clone(), key));
        }
        self.remaining.extend(resume.map(|after| Cursor { after: Some(after), ..cursor }));
        Ok(())
    }

    fn on_read(&mut self, cursor: &Cursor, key: Key, record: Option<Record>) {
        // The key may have been written since the index was read.
        if let Some(tombstone) = record.filter(Record::is_deleted)
            && let timestamp = tombstone.summary().newest().hlc
            && timestamp <= cursor.cutoff
        {
            let batch = self.batches.entry(cursor.partition).or_default();
            batch.newest = batch.newest.max(timestamp);
            self.bytes += TOMBSTONE_OVERHEAD_BYTES + key.bytes().len() + tombstone.encoded_bytes();
            self.page.push((key, tombstone.encode()));
        }
    }

    /// Adds the tombstones of one scan to the partition's last page, or to a new one.
    fn on_tombstones_read(&mut self, cx: &Context<'_>, partition: PartitionRef, pace: Pace) {
        if pace == Pace::Shared && self.remaining.last().is_some_and(|next| next.after.is_some()) {
            self.paused_until = Some(pace.end_of_pause(cx, self.page_started_at));
        }
        if self.page.is_empty() {
            return;
        }

        let pages = &mut self.batches.entry(partition).or_default().pages;
        match pages.last_mut().filter(|last| pacing::fits_page(cx, bytes_of(last) + bytes_of(&self.page))) {
            Some(last) => last.append(&mut self.page),
            None => pages.push(core::mem::take(&mut self.page)),
        }
    }
}

/// Returns whether this node is the first replica of a partition.
pub(super) fn is_collector(shared: &NodeState, PartitionRef { group, id }: PartitionRef) -> bool {
    shared.cluster.replicas(group, id).old_replicas().next().is_some_and(|first| first.node == shared.me)
}

/// Returns whether members other than a partition's replicas may hold its records.
pub(super) fn is_sloppy(shared: &NodeState, PartitionRef { group, .. }: PartitionRef) -> bool {
    shared.cluster.keyspaces_of(group).any(|keyspace| keyspace.sloppy)
}

/// Returns the members that a round of this partition needs, but that are unreachable or not in sync.
pub(super) fn obstacles(shared: &NodeState, partition: PartitionRef) -> Vec<NodeId> {
    let replicas = shared.cluster.replicas(partition.group, partition.id);
    let is_obstacle = |node: &NodeId| !shared.health.is_reachable(*node) || replicas.pending_transfer(*node).is_some();
    match is_sloppy(shared, partition) {
        true => shared.cluster.members().map(|member| member.id).filter(is_obstacle).collect(),
        false => replicas.replicas().map(|slot| slot.node).filter(is_obstacle).collect(),
    }
}
