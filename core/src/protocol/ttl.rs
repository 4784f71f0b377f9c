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
//! A sweep that keeps up takes small steps, one at a time. The further it falls behind, the larger they get, and several
//! partitions then share a commit.
//!
//! State: the partitions whose index has not been read yet, the storage operations in flight, and each partition's lag.

use crate::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::ExpiryTimer;
use crate::state::context::Context;
use crate::storage::store::{decode_expiry_entry, decode_expiry_time};
use crate::types::coverage::sometimes;
use crate::types::id::{Key, Owner, PartitionRef, StoreToken};
use crate::types::limits::Limit;
use crate::types::row::{RowKind, RowRange};
use crate::types::time::{Duration, Instant};
use crate::types::version::Hlc;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A chunk doubles with each resend interval of lag, up to this size.
const CHUNK_BYTES_MAX: u32 = 64 << 10;

/// The part of a sweep that is up to chain replication.
pub(crate) trait ChainSweep {
    /// Starts a sweep of a partition. Returns whether its index should be read.
    fn begin(&mut self, cx: &mut Context<'_>, partition: PartitionRef) -> bool;
    /// Handles the earliest entries of a partition's index.
    fn on_entries(&mut self, cx: &mut Context<'_>, partition: PartitionRef, entries: Vec<(Hlc, Key)>);
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Expiry {
    in_flight: Vec<(StoreToken, PartitionRef)>,
    /// The partitions whose expiry index has not been read yet.
    unscanned: Vec<PartitionRef>,
    /// For each partition whose last sweep has left expired values, how long the first of them had been removable.
    lags: BTreeMap<PartitionRef, Duration>,
}

impl Expiry {
    /// Creates the state after a restart, when any of these partitions may hold expired values.
    pub(crate) fn recover(partitions: impl Iterator<Item = PartitionRef>) -> Self {
        Self { unscanned: partitions.collect(), ..Self::default() }
    }

    /// Reads a partition's index again.
    pub(crate) fn reload(&mut self, cx: &mut Context<'_>, partition: PartitionRef) {
        self.unscanned.push(partition);
        cx.shared.timers.set(ExpiryTimer::Look, cx.now.monotonic);
    }

    pub(crate) fn lag(&self) -> Duration {
        self.lags.values().copied().max().unwrap_or(Duration::ZERO)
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
        if !self.in_flight.is_empty() && !self.unscanned.is_empty() {
            return;
        }
        if let Some(partition) = self.unscanned.pop() {
            // The index is ordered by expiry time, so the first row is enough.
            return self.read_index(cx, partition, 1);
        }
        for examined in 0.. {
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

            if cx.shared.config.limits.is_reached(Limit::ExpiryPartitions, examined) {
                break;
            }
            // The time of a chain is that of its next sweep, not that of its first value.
            let lag = overdue_by(cx, expires_at).max(self.lags.get(&partition).copied().unwrap_or(Duration::ZERO));
            let intervals = (lag.as_micros() / cx.shared.config.resend_interval.as_micros()) as usize;
            let intervals = cx.shared.config.limits.cap(Limit::ExpiryOperations, intervals);
            if self.in_flight.len() >= intervals.max(1) {
                return;
            }
            let limit = if is_chain { Limit::ChainExpiryBytes } else { Limit::ExpiryBytes };
            let bytes_max = CHUNK_BYTES_MAX.min((cx.shared.config.limits.get(limit) as u32) << intervals);

            // Writes issued from now on record their expiry times again; the outcome reports the earliest remaining one.
            cx.shared.next_expiry.forget(partition);
            if !cx.is_screened(partition) {
                cx.shared.next_expiry.record(partition, cutoff.later_by(cx.shared.config.resend_interval));
                continue;
            }
            if !is_chain {
                let range = RowRange::data(partition.group, partition.id);
                let step = Step::Expire { range, by: cutoff, bytes_max };
                self.in_flight.push((cx.store(Owner::Expiry, StoreOp::step(step)), partition));
            } else if chain.begin(cx, partition) {
                self.read_index(cx, partition, bytes_max);
            } else {
                self.lags.remove(&partition);
            }
        }
        cx.arm_expiry_timer();
    }

    fn read_index(&mut self, cx: &mut Context<'_>, partition: PartitionRef, bytes_max: u32) {
        let range = RowRange { kind: RowKind::Expiry, ..RowRange::data(partition.group, partition.id) };
        self.in_flight.push((cx.store(Owner::Expiry, StoreOp::Scan { range, after: None, bytes_max }), partition));
    }

    /// Records the earliest expiry time that a sweep has left in a partition.
    fn record_lag(&mut self, cx: &Context<'_>, partition: PartitionRef, earliest: Option<Hlc>) {
        match earliest.map(|expires_at| overdue_by(cx, expires_at)).filter(|lag| *lag > Duration::ZERO) {
            Some(lag) => self.lags.insert(partition, lag),
            None => self.lags.remove(&partition),
        };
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
        let position = self.in_flight.iter().position(|(issued, _)| *issued == token);
        let (_, partition) = self.in_flight.remove(position.expect("each storage operation completes exactly once"));
        match outcome {
            StoreOutcome::Applied { done, .. } => {
                let StepOutcome::Expired { next, .. } = done.first else {
                    unreachable!("an expire step must return an `Expired` result")
                };
                cx.shared
                    .config
                    .limits
                    .record(Limit::ExpiryBytes, next.is_some_and(|at| overdue_by(cx, at) > Duration::ZERO));
                self.record_lag(cx, partition, next);
                if let Some(expires_at) = next {
                    cx.shared.next_expiry.record(partition, expires_at);
                }
            }
            StoreOutcome::Scanned { rows, resume, .. } if cx.shared.cluster.is_chain(partition.group) => {
                cx.shared.config.limits.record(Limit::ChainExpiryBytes, resume.is_some());
                let entries = rows.iter().filter_map(|(index_key, _)| decode_expiry_entry(index_key));
                let earliest = entries.clone().next().map(|(expires_at, _)| expires_at);
                chain.on_entries(cx, partition, entries.collect());
                // Without another sweep, the values are another head's to delete, and nothing would clear the lag.
                self.record_lag(cx, partition, earliest.filter(|_| cx.shared.next_expiry.contains(partition)));
            }
            StoreOutcome::Scanned { rows, .. } => {
                let expires_at = rows.first().map(|(name, _)| decode_expiry_time(name).unwrap_or(Hlc::ZERO));
                sometimes!(cx, expires_at.is_some(), "expiry: a partition holds values with a TTL at startup");
                if let Some(expires_at) = expires_at {
                    cx.shared.next_expiry.record(partition, expires_at);
                }
            }
            StoreOutcome::Failed { error: StoreError::Corrupt } => {
                // The expired values keep their space until the damage is repaired.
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

/// Returns how long a value has been removable.
fn overdue_by(cx: &Context<'_>, expires_at: Hlc) -> Duration {
    let removable_at = expires_at.later_by(cx.shared.config.clock_drift_max);
    Hlc::of_wall_clock(cx.now.wall).since(removable_at)
}
