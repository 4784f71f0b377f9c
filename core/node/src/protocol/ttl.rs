//! TTL expiry: removes expired values in the background, oldest first.
//!
//! Reads check expiry times themselves, so nothing waits for the removal. Expired values must stay for a while, because
//! other nodes' clocks may be behind: a value is removed only when this node's wall clock agrees with a majority and
//! has passed the expiry time by `clock_drift_max`. The key's version remains, as a tombstone.
//!
//! A chain's values are never removed locally. The sweeper passes their index entries to the chain's head, which orders
//! their deletion (see `chain::expiry`).
//!
//! The store maintains an index of values ordered by expiry time. In memory, `NextExpiry` keeps only the earliest time
//! per partition, and is reloaded from that index after a restart.
//!
//! State: the partitions whose index has not been read yet, and the storage operation in flight.

use crate::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::ExpiryTimer;
use crate::state::context::Context;
use crate::storage::store::{decode_expiry_entry, decode_expiry_time};
use crate::types::coverage::sometimes;
use crate::types::id::{Key, Owner, PartitionRef, StoreToken};
use crate::types::row::{RowKind, RowRange};
use crate::types::time::Instant;
use crate::types::version::Hlc;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Bytes of index rows processed per storage step: a few hundred values. Other operations wait behind each step.
const CHUNK_BYTES: u32 = 4 << 10;

/// Bytes of index rows read per sweep of a chain partition, which happens at most once per resend interval.
const CHAIN_CHUNK_BYTES: u32 = 16 << 10;
/// Maximum number of partitions examined per input.
const PARTITIONS_MAX: usize = 64;

/// The part of a sweep that is up to chain replication.
pub(crate) trait ChainSweep {
    /// Starts a sweep of a partition. Returns whether its index should be read.
    fn begin(&mut self, cx: &mut Context<'_>, partition: PartitionRef) -> bool;
    /// Handles the earliest entries of a partition's index.
    fn on_entries(&mut self, cx: &mut Context<'_>, partition: PartitionRef, entries: Vec<(Hlc, Key)>);
}

/// The storage operation in flight, and the partitions whose expiry index has not been read yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Expiry {
    in_flight: Option<(StoreToken, PartitionRef)>,
    unscanned: Vec<PartitionRef>,
}

impl Expiry {
    /// Creates the state after a restart, when any of these partitions may hold expired values.
    pub(crate) fn recover(partitions: impl Iterator<Item = PartitionRef>) -> Self {
        Self { in_flight: None, unscanned: partitions.collect() }
    }

    pub(crate) fn on_timeout(
        &mut self,
        cx: &mut Context<'_>,
        ExpiryTimer::Look: ExpiryTimer,
        chain: &mut impl ChainSweep,
    ) {
        self.advance(cx, chain);
    }

    fn advance(&mut self, cx: &mut Context<'_>, chain: &mut impl ChainSweep) {
        if self.in_flight.is_some() {
            return;
        }
        if let Some(partition) = self.unscanned.pop() {
            // The index is ordered by expiry time, so the first row is enough.
            return self.read_index(cx, partition, 1);
        }
        for _ in 0..PARTITIONS_MAX {
            let Some((partition, expires_at)) = cx.shared.next_expiry.earliest() else { return };
            if !cx.may_remove_by_wall_clock() {
                sometimes!(cx, "expiry: removal is postponed while the wall clock is untrusted");
                return Self::retry_later(cx);
            }
            let cutoff = Hlc::of_wall_clock(cx.now.wall).earlier_by(cx.shared.config.clock_drift_max);
            let is_chain = cx.shared.cluster.is_chain(partition.group);
            // A sweep of a chain schedules the next one, which equals the cutoff if the clock is at an end of its range.
            if expires_at > cutoff || is_chain && expires_at == cutoff {
                break;
            }
            // Writes issued from now on record their expiry times again; the outcome reports the earliest remaining one.
            cx.shared.next_expiry.forget(partition);
            if !cx.is_screened(partition) {
                cx.shared.next_expiry.record(partition, cutoff.later_by(cx.shared.config.resend_interval));
                continue;
            }
            if !is_chain {
                let range = RowRange::data(partition.group, partition.id);
                let step = Step::Expire { range, by: cutoff, bytes_max: CHUNK_BYTES };
                self.in_flight = Some((cx.store(Owner::Expiry, StoreOp::step(step)), partition));
                return;
            }
            if chain.begin(cx, partition) {
                return self.read_index(cx, partition, CHAIN_CHUNK_BYTES);
            }
        }
        cx.arm_expiry_timer();
    }

    fn read_index(&mut self, cx: &mut Context<'_>, partition: PartitionRef, bytes_max: u32) {
        let range = RowRange { kind: RowKind::Expiry, ..RowRange::data(partition.group, partition.id) };
        self.in_flight = Some((cx.store(Owner::Expiry, StoreOp::Scan { range, after: None, bytes_max }), partition));
    }

    fn retry_later(cx: &mut Context<'_>) {
        let at: Instant = cx.instant() + cx.shared.config.request_timeout;
        cx.shared.timers.set(ExpiryTimer::Look, at);
    }

    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        token: StoreToken,
        outcome: StoreOutcome,
        chain: &mut impl ChainSweep,
    ) {
        let (expected, partition) = self.in_flight.take().expect("each storage operation completes exactly once");
        assert!(expected == token, "only one partition is processed at a time");
        match outcome {
            StoreOutcome::Applied { done, .. } => {
                let StepOutcome::Expired { next, .. } = done.first else {
                    unreachable!("an expire step must return an `Expired` result")
                };
                if let Some(expires_at) = next {
                    cx.shared.next_expiry.record(partition, expires_at);
                }
            }
            StoreOutcome::Scanned { rows, .. } if cx.shared.cluster.is_chain(partition.group) => {
                let entries = rows.iter().filter_map(|(index_key, _)| decode_expiry_entry(index_key));
                chain.on_entries(cx, partition, entries.collect());
            }
            StoreOutcome::Scanned { rows, .. } => {
                let expires_at = rows.first().map(|(name, _)| decode_expiry_time(name).unwrap_or(Hlc::ZERO));
                sometimes!(cx, expires_at.is_some(), "expiry: a partition holds values with a TTL at startup");
                if let Some(expires_at) = expires_at {
                    cx.shared.next_expiry.record(partition, expires_at);
                }
            }
            StoreOutcome::Failed { error: StoreError::Corrupt } => {
                // The partition has lost rows. Its expired values keep their space until this node restarts.
            }
            StoreOutcome::Failed { error: StoreError::Full | StoreError::Io } => {
                cx.shared.next_expiry.record(partition, Hlc::ZERO);
                return Self::retry_later(cx);
            }
            StoreOutcome::Found { .. } => unreachable!("expiry issues no single-row reads"),
        }
        self.advance(cx, chain);
    }
}
