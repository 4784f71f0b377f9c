//! Value repair: replaces a damaged value with the copy of another replica, while the node keeps serving.
//!
//! The host reports a key whose value is unreadable, but whose metadata is intact. The node asks one in-sync replica after
//! another for that row, as a scan does, and merges the first record that has the missing values. The metadata says which
//! versions those are, so the replica never goes back, and needs no rebuild.
//!
//! An attempt belongs to one epoch of its partition, as tombstone GC requires of an old value. A chain member takes only
//! the version that it has, because it must apply later ones in the order of the chain.
//!
//! A key that a request needs goes first, and keys whose source is missing back off together: see `state/value_waits.rs`.
//!
//! A value that no replica can read is reported. Once an operator gives it up, its row is purged.
//!
//! State: the damaged keys, and the one attempt in progress. After a restart the host reports the keys again.

use crate::io::message::scan::{Rows, RowsReply, RowsRequest, ScanMessage, Selection};
use crate::io::message::{Body, ChainId, Sender};
use crate::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome};
use crate::protocol::chain::Chain;
use crate::protocol::hints::Hints;
use crate::state::context::{Context, NodeState};
use crate::state::health::round_trips::remote_transfer_time;
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, Key, NodeId, Owner, PartitionRef, RequestId, StoreToken};
use crate::types::row::{Row, RowValue};
use crate::types::span::Span;
use crate::types::time::{Duration, Instant};
use crate::types::version::{Hlc, Record};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// These requests are numbered from here, and clients' scans from zero. A scan message has no other room in its id.
const FIRST_REQUEST: u64 = 1 << 63;
/// A value may lack an intact copy for long, so a short resend interval does not shorten this.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ValueRepair {
    /// The keys that wait for no particular source, by the time of their next attempt.
    waiting: BTreeSet<(Instant, PartitionRef, Key)>,
    attempt: Option<(Attempt, Stage)>,
    request_counter: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Attempt {
    partition: PartitionRef,
    key: Key,
    epoch: Epoch,
    /// The replicas that have not answered, nearest last. The last one is being asked.
    sources: Vec<NodeId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Stage {
    /// Reading the value, which may have been overwritten since the report.
    Verifying(StoreToken),
    Asking {
        id: RequestId,
        deadline: Instant,
    },
    /// Reading the local metadata, to compare it with a replica's record.
    Comparing(StoreToken, Record),
    Storing(StoreToken),
    /// Reading the metadata of a value that an operator has given up.
    Identifying(StoreToken),
    /// Reading that value once more, so that a newer one is not purged.
    Confirming(StoreToken, Record),
}

impl ValueRepair {
    pub(crate) fn on_damaged(&mut self, cx: &mut Context<'_>, partition: PartitionRef, key: Key) {
        let is_known = cx.shared.cluster.has_partition(partition.group, partition.id);
        if is_known && cx.shared.damaged_values.insert((partition, key.clone())) {
            self.waiting.insert((cx.instant(), partition, key));
        }
    }

    pub(crate) fn deadline(&self, shared: &NodeState) -> Option<Instant> {
        match &self.attempt {
            Some((_, Stage::Asking { deadline, .. })) => Some(*deadline),
            Some((
                _,
                Stage::Verifying(_)
                | Stage::Comparing(..)
                | Stage::Storing(_)
                | Stage::Identifying(_)
                | Stage::Confirming(..),
            )) => None,
            None if shared.damaged_values.is_empty() => None,
            None => self.waiting.first().map(|(at, ..)| *at).into_iter().chain(shared.value_waits.deadline()).min(),
        }
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        let now = cx.instant();
        if self.deadline(cx.shared).is_none_or(|at| at > now) {
            return;
        }
        if let Some((attempt, _)) = self.attempt.take() {
            return self.on_source_missing(cx, attempt, is_serving);
        }

        let is_queue_due = self.waiting.first().is_some_and(|(at, ..)| *at <= now);
        let (partition, key) = cx.shared.value_waits.begin(now, is_queue_due).unwrap_or_else(|| {
            let (_, partition, key) = self.waiting.pop_first().expect("the deadline is that of a waiting key");
            (partition, key)
        });
        // The attempt for a request may have repaired it.
        if !cx.shared.damaged_values.contains(&(partition, key.clone())) {
            return;
        }

        let replicas = cx.shared.cluster.replicas(partition.group, partition.id);
        let in_sync = replicas.old_replicas().filter(|slot| slot.counted && slot.node != cx.shared.me);
        let mut sources: Vec<NodeId> = in_sync.map(|slot| slot.node).collect();
        sources.sort_by_key(|node| cx.shared.is_in_region(*node));

        let attempt = Attempt { partition, key, epoch: replicas.epoch, sources };
        if !is_serving {
            return self.wait_for_own_replica(cx, attempt);
        }
        let token = attempt.submit(cx, StoreOp::Read { row: attempt.row() });
        self.attempt = Some((attempt, Stage::Verifying(token)));
    }

    pub(crate) fn is_own_request(id: RequestId) -> bool {
        id.counter >= FIRST_REQUEST
    }

    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        reply_to: RequestId,
        reply: RowsReply,
        is_serving: bool,
    ) {
        let awaited = self.attempt.take_if(|(_, stage)| matches!(stage, Stage::Asking { id, .. } if *id == reply_to));
        // A late reply needs no action: another replica has been asked.
        let Some((mut attempt, _)) = awaited else { return };
        let RowsReply::Rows(_, Rows { rows, last }) = reply else {
            return self.on_source_missing(cx, attempt, is_serving);
        };

        // A source of release 0.5.0 scans, and can begin shortly before the key.
        if is_serving && last.as_ref().is_some_and(|last| *last < attempt.key) {
            return self.ask(cx, attempt, from, last);
        }

        attempt.sources.pop();
        let found =
            rows.into_iter().find(|(key, _)| key == attempt.key.bytes()).and_then(|(_, record)| Record::decode(record));
        let Some(record) = found else { return self.ask_next(cx, attempt, is_serving) };
        let token = attempt.submit(cx, StoreOp::ReadMetadata { row: attempt.row() });
        self.attempt = Some((attempt, Stage::Comparing(token, record)));
    }

    pub(crate) fn awaits(&self, token: StoreToken) -> bool {
        match &self.attempt {
            Some((_, Stage::Verifying(issued) | Stage::Storing(issued) | Stage::Identifying(issued))) => {
                *issued == token
            }
            Some((_, Stage::Comparing(issued, _) | Stage::Confirming(issued, _))) => *issued == token,
            Some((_, Stage::Asking { .. })) | None => false,
        }
    }

    pub(crate) fn on_stored(
        &mut self,
        cx: &mut Context<'_>,
        chain: &Chain,
        hints: &Hints,
        outcome: StoreOutcome,
        is_serving: bool,
    ) {
        let (attempt, stage) = self.attempt.take().expect("an attempt lasts until its storage operation completes");
        match (stage, outcome) {
            (Stage::Verifying(_) | Stage::Confirming(..), StoreOutcome::Found { .. }) => {
                resume_expiry(cx, attempt.partition);
                attempt.end(cx);
            }
            (Stage::Storing(_), StoreOutcome::Applied { .. }) => {
                sometimes!(cx, "value repair: a damaged value is replaced");
                self.resume_backlog(cx, true);
                // The row may have changed since the comparison, so only a read ends the repair.
                self.waiting.insert((Instant::ZERO, attempt.partition, attempt.key));
            }
            // The row itself is lost. A range repair restores it, and that must not wait for this one.
            (Stage::Comparing(..) | Stage::Identifying(_), StoreOutcome::Failed { error: StoreError::Corrupt }) => {
                attempt.end(cx);
            }
            _ if !is_serving || !attempt.may_write(cx, chain, hints) => self.wait_for_own_replica(cx, attempt),
            (Stage::Verifying(_), StoreOutcome::Failed { .. }) => self.ask_next(cx, attempt, is_serving),
            (Stage::Comparing(_, remote), StoreOutcome::Found { value: Some(RowValue::Record(local)) }) => {
                let is_chain = cx.shared.cluster.is_chain(attempt.partition.group);
                let wanted = if is_chain { local } else { local.join(remote.clone()) };
                let Some(record) = wanted.with_values_of(&remote) else {
                    return self.ask_next(cx, attempt, is_serving);
                };

                let token = attempt.submit(cx, StoreOp::step(Step::Merge { row: attempt.row(), record }));
                self.attempt = Some((attempt, Stage::Storing(token)));
            }
            (Stage::Identifying(_), StoreOutcome::Found { value: Some(RowValue::Record(local)) }) => {
                let token = attempt.submit(cx, StoreOp::Read { row: attempt.row() });
                self.attempt = Some((attempt, Stage::Confirming(token, local)));
            }
            (Stage::Confirming(_, expected), StoreOutcome::Failed { error: StoreError::Corrupt }) => {
                sometimes!(cx, "value repair: a value without an intact copy is given up");
                let token = attempt.submit(cx, StoreOp::step(Step::Purge { row: attempt.row(), expected }));
                self.attempt = Some((attempt, Stage::Storing(token)));
            }
            (Stage::Comparing(..) | Stage::Identifying(_), StoreOutcome::Found { .. }) => self.retry_later(cx, attempt),
            (
                Stage::Comparing(..) | Stage::Storing(_) | Stage::Identifying(_) | Stage::Confirming(..),
                StoreOutcome::Failed { .. },
            ) => self.wait_for_own_replica(cx, attempt),
            (stage, outcome) => unreachable!("{stage:?} cannot have the outcome {outcome:?}"),
        }
    }

    fn on_source_missing(&mut self, cx: &mut Context<'_>, mut attempt: Attempt, is_serving: bool) {
        attempt.sources.pop().into_iter().for_each(|source| cx.shared.value_waits.on_missing(source));
        self.ask_next(cx, attempt, is_serving);
    }

    fn ask_next(&mut self, cx: &mut Context<'_>, attempt: Attempt, is_serving: bool) {
        if !is_serving {
            return self.wait_for_own_replica(cx, attempt);
        }
        match attempt.sources.last() {
            Some(&source) if cx.shared.health.is_reachable(source) => self.ask(cx, attempt, source, None),
            Some(_) => self.on_source_missing(cx, attempt, is_serving),
            None if cx.shared.value_waits.has_missed_source() => self.retry_later(cx, attempt),
            None => self.on_no_copy(cx, attempt),
        }
    }

    /// Handles an attempt in which every source has answered, but none with the value.
    fn on_no_copy(&mut self, cx: &mut Context<'_>, attempt: Attempt) {
        let span = Span::of_row(&attempt.row());
        if cx.shared.is_given_up(&span) {
            let token = attempt.submit(cx, StoreOp::ReadMetadata { row: attempt.row() });
            self.attempt = Some((attempt, Stage::Identifying(token)));
            return;
        }

        if cx.shared.repairs_ranges() && cx.shared.is_in_sync(attempt.partition) {
            cx.shared.losses.on_no_copy(span);
        }
        self.retry_later(cx, attempt);
    }

    fn ask(&mut self, cx: &mut Context<'_>, attempt: Attempt, source: NodeId, after: Option<Key>) {
        self.request_counter += 1;
        let Sender { incarnation, boot, .. } = cx.shared.sender;
        let id = RequestId { incarnation, boot, counter: FIRST_REQUEST + self.request_counter, slot: 0 };
        let mut within = cx.link(source).timeout();
        if !cx.shared.is_in_region(source) {
            within = within + remote_transfer_time(Config::VALUE_BYTES_LIMIT);
        }

        let of = ChainId { group: attempt.partition.group, partition: attempt.partition.id, epoch: attempt.epoch };
        let selection = Selection { after, prefix: attempt.key.bytes().clone(), limit: 1, has_values: true };
        cx.send(source, Body::Scan(ScanMessage::Request(RowsRequest { id, of, within, selection })));
        self.attempt = Some((attempt, Stage::Asking { id, deadline: cx.instant() + within }));
    }

    fn wait_for_own_replica(&mut self, cx: &mut Context<'_>, attempt: Attempt) {
        cx.shared.value_waits.on_missing(cx.shared.me);
        self.retry_later(cx, attempt);
    }

    /// Queues a key behind all others that wait for the same reason, so that they cost one attempt per interval.
    fn retry_later(&mut self, cx: &mut Context<'_>, Attempt { partition, key, .. }: Attempt) {
        self.resume_backlog(cx, false);
        let (now, interval) = (cx.instant(), RETRY_INTERVAL.max(cx.shared.config.resend_interval));
        if let Some((partition, key)) = cx.shared.value_waits.on_failed((partition, key), now + interval) {
            let last = self.waiting.last().map_or(Instant::ZERO, |(at, ..)| *at);
            self.waiting.insert((last.max(now) + interval, partition, key));
        }
    }

    fn resume_backlog(&mut self, cx: &mut Context<'_>, is_repaired: bool) {
        let (now, keys) = (cx.instant(), cx.shared.value_waits.release(is_repaired));
        sometimes!(cx, !keys.is_empty(), "value repair: keys that waited for a source are due at once");
        self.waiting.extend(keys.into_iter().map(|(partition, key)| (now, partition, key)));
    }
}

impl Attempt {
    fn row(&self) -> Row {
        Row::data(self.partition.group, self.partition.id, self.key.clone())
    }

    fn end(self, cx: &mut Context<'_>) {
        cx.shared.losses.on_readable(&Span::of_row(&self.row()));
        cx.shared.damaged_values.remove(&(self.partition, self.key));
    }

    fn submit(&self, cx: &mut Context<'_>, op: StoreOp) -> StoreToken {
        let is_chain = cx.shared.cluster.is_chain(self.partition.group);
        cx.store(if is_chain { Owner::ChainValueRepair } else { Owner::ValueRepair }, op)
    }

    /// Returns whether the epoch is unchanged, and the local replica is in use. Other rows may be being deleted.
    fn may_write(&self, cx: &Context<'_>, chain: &Chain, hints: &Hints) -> bool {
        let replicas = cx.shared.cluster.replicas(self.partition.group, self.partition.id);
        let is_in_use = match cx.shared.cluster.is_chain(self.partition.group) {
            true => chain.progress(cx, self.partition).is_some(),
            // A former replica keeps its rows until it has replayed its hints, which need the value.
            false if replicas.replica_on(cx.shared.me).is_none() => hints.has_hints_for(self.partition),
            false => cx.is_screened(self.partition),
        };
        replicas.epoch == self.epoch && is_in_use
    }
}

/// Schedules a sweep of a partition. One that has failed on a damaged sibling is not repeated otherwise.
fn resume_expiry(cx: &mut Context<'_>, partition: PartitionRef) {
    let due = Hlc::of_wall_clock(cx.now.wall).earlier_by(cx.shared.config.clock_drift_max);
    if cx.shared.next_expiry.record(partition, due) {
        cx.arm_expiry_timer();
    }
}
