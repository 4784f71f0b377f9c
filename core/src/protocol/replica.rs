//! The replica side of quorum reads and writes. It acknowledges and returns only durable data.
//!
//! A `Store` request becomes a storage merge and a `Query` becomes a read. Storage completes a merge once it is on
//! disk, and reads only what is on disk. A late write that the stored record already covers changes nothing but is
//! still acknowledged, because the covering record is durable here.
//!
//! The bytes waiting for the disk are bounded. The coordinator rejects this node's own requests first, at
//! `waiting_bytes_max`. Beyond [`Config::REPLICA_SHARE`] times that limit, a peer's write is dropped without a reply,
//! and its coordinator resends it. A resent write joins the first copy if that is still waiting for the disk.
//!
//! State: the requester of each storage operation in flight, and a `DeletionMemory`. It is lost in a crash, which is
//! safe because a coordinator that gets no reply retries.

use crate::cluster::ClusterVersion;
use crate::io::effect::Notice;
use crate::io::message::{
    Body, Found, QueryDetail, Replaced, ReplicaRefusal, ReplicaReply, ReplicaRequest, Round, TimestampRule,
};
use crate::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use crate::protocol::deletion_memory::DeletionMemory;
use crate::protocol::region_relay;
use crate::state::clock_skew::Trust;
use crate::state::context::{Context, NodeState};
use crate::state::restart::Service;
use crate::types::config::Config;
use crate::types::coverage::sometimes;
use crate::types::fifo_map::FifoMap;
use crate::types::id::{Boot, Incarnation, Key, NodeId, Owner, PartitionId, PartitionRef, StoreToken};
use crate::types::keyspace::Versions;
use crate::types::non_empty::NonEmpty;
use crate::types::row::{RowKind, RowRange};
use crate::types::time::Instant;
use crate::types::version::{Record, Summary, check_drift};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(from = "SavedReplica")]
pub(crate) struct Replica {
    /// Sorted by token, since tokens only increase.
    pending: VecDeque<(StoreToken, PendingRequest)>,
    /// An index of the writes in `pending`.
    #[serde(skip)]
    writes: WriteIndex,
    deletions: DeletionMemory,
}

/// What a snapshot holds of a [`Replica`].
#[derive(Deserialize)]
struct SavedReplica {
    pending: VecDeque<(StoreToken, PendingRequest)>,
    deletions: DeletionMemory,
}

impl From<SavedReplica> for Replica {
    fn from(SavedReplica { pending, deletions }: SavedReplica) -> Self {
        let mut writes = WriteIndex::default();
        for id in pending.iter().filter_map(|(_, request)| request.write_id()) {
            writes.insert(id);
        }
        Self { pending, writes, deletions }
    }
}

/// A set of writes. Those of one coordinator mostly arrive and complete in the order of their ids.
#[derive(Clone, Default, Debug)]
struct WriteIndex {
    by_coordinator: BTreeMap<NodeId, FifoMap<WriteId, ()>>,
    len: usize,
}

impl WriteIndex {
    /// Returns whether the write is new.
    fn insert(&mut self, id: WriteId) -> bool {
        let is_new = self.by_coordinator.entry(id.from).or_default().insert(id, ()).is_none();
        self.len += usize::from(is_new);
        is_new
    }

    fn contains(&self, id: WriteId) -> bool {
        self.by_coordinator.get(&id.from).is_some_and(|writes| writes.contains(&id))
    }

    fn remove(&mut self, id: WriteId) {
        let removed = self.by_coordinator.get_mut(&id.from).and_then(|writes| writes.remove(&id));
        self.len -= usize::from(removed.is_some());
    }
}

/// Identifies a write and its resends. The counter comes first, because it decides most comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WriteId {
    counter: u64,
    phase: u32,
    from: NodeId,
    boot: (Incarnation, Boot),
}

impl WriteId {
    /// Returns `None` for a write that wants no reply, and is therefore never resent.
    fn of(from: NodeId, Round { request, phase, .. }: Round) -> Option<Self> {
        (phase > 0).then_some(Self { counter: request.counter, phase, from, boot: (request.incarnation, request.boot) })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct PendingRequest {
    from: NodeId,
    round: Round,
    partition: PartitionRef,
    /// The time at which the coordinator stops waiting for the reply.
    deadline: Instant,
    /// This operation's share of `store_bytes_waiting`.
    bytes: usize,
    kind: PendingKind,
}

impl PendingRequest {
    fn write_id(&self) -> Option<WriteId> {
        match self.kind {
            PendingKind::Store { .. } | PendingKind::Delete { .. } => WriteId::of(self.from, self.round),
            PendingKind::Query { .. } => None,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum PendingKind {
    Query {
        wanted: QueryDetail,
    },
    Store {
        sent: Summary,
    },
    /// The store of a record without a value.
    Delete {
        sent: Summary,
    },
}

impl Replica {
    /// Checks whether this node may serve a request, whose key is in `partition`. If not, sends the reason to the
    /// coordinator and returns `None`.
    pub(crate) fn on_message(
        cx: &mut Context<'_>,
        from: NodeId,
        partition: PartitionId,
        request: &mut ReplicaRequest,
    ) -> Option<Admitted> {
        let from = region_relay::forward(cx, from, request)?;
        match admit(cx, from, partition, request) {
            // The coordinator resends the request.
            Ok(partition_ref) if !cx.is_screened(partition_ref) => None,
            Ok(partition_ref) => Some(Admitted { from, partition: partition_ref }),
            Err(refusal) => {
                refuse(cx, from, request.round(), refusal);
                None
            }
        }
    }

    /// Returns whether a coordinator's write waits for the disk.
    pub(crate) fn is_writing(&self, from: NodeId, round: Round) -> bool {
        WriteId::of(from, round).is_some_and(|id| self.writes.contains(id))
    }

    /// Rejects a write that this node would hold as a fallback, because the hint quota is exhausted.
    pub(crate) fn reject_hint_quota(cx: &mut Context<'_>, admitted: Admitted, request: &ReplicaRequest) {
        refuse(cx, admitted.from, request.round(), ReplicaRefusal::DiskFull);
    }

    /// Issues the storage operation for an admitted request. `more` holds the hint steps of a fallback write, which are
    /// applied atomically with it.
    pub(crate) fn execute(
        &mut self,
        cx: &mut Context<'_>,
        admitted: Admitted,
        request: &ReplicaRequest,
        more: Vec<Step>,
    ) {
        let Admitted { from, partition: partition_ref @ PartitionRef { group, id: partition } } = admitted;
        let (round, within) = (request.round(), request.within());
        let deadline = cx.instant() + within;
        let kind = if request.is_hint() { RowKind::Hint } else { RowKind::Data };
        let row = |key: &Key| RowRange { kind, group, partition }.row(key.bytes().clone());

        let (token, bytes, kind) = match request {
            &ReplicaRequest::Query { ref key, wanted, .. } => {
                let token = cx.store(Owner::Replica, StoreOp::read(row(key), wanted == QueryDetail::Record));
                (token, 0, PendingKind::Query { wanted })
            }
            ReplicaRequest::Store { key, record, .. } => {
                let bytes = key.bytes().len() + record.value_bytes();
                // A record with siblings can exceed the limit by itself, and is then stored alone.
                let waiting = cx.shared.store_bytes_waiting;
                if from != cx.shared.me && waiting > 0 && waiting + bytes > peer_write_bytes_max(&cx.shared.config) {
                    return;
                }
                // The writes before a hung disk would pile up until this node had no room for its own clients.
                if cx.shared.health.is_own_disk_faulty()
                    && cx.shared.health.oldest_write(cx.instant()) > cx.shared.config.request_timeout
                {
                    return sometimes!(cx, "replica: a write to a hung disk is dropped");
                }
                // The reply to the first copy answers this one too. A fallback's copy may name other replicas.
                if WriteId::of(from, round).is_some_and(|id| !self.writes.insert(id)) && more.is_empty() {
                    return sometimes!(cx, "replica: a resent write joins the one that waits for the disk");
                }
                cx.shared.restart.on_write();
                let sent = record.summary();
                let kind = if record.is_deleted() { PendingKind::Delete { sent } } else { PendingKind::Store { sent } };
                let steps = NonEmpty { first: Step::Merge { row: row(key), record: record.clone() }, more };
                (cx.store(Owner::Replica, StoreOp::Apply { steps }), bytes, kind)
            }
        };
        cx.shared.store_bytes_waiting += bytes;

        assert!(self.pending.back().is_none_or(|(last, _)| *last < token), "store tokens are never reused");
        self.pending
            .push_back((token, PendingRequest { from, round, partition: partition_ref, deadline, bytes, kind }));
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let PendingRequest { from, round, partition: partition_ref, deadline, bytes, kind } = self.take_pending(token);
        cx.shared.store_bytes_waiting -= bytes;
        if matches!(kind, PendingKind::Query { .. }) && cx.instant() > deadline {
            // The coordinator has stopped waiting.
            return;
        }
        // Before the check of the epoch, because the coordinator asks again in the new one.
        let replaced = match (&kind, &outcome) {
            (PendingKind::Delete { sent }, StoreOutcome::Applied { done, .. }) => {
                self.report_deletion(sent, &done.first)
            }
            _ => None,
        };
        // Partition moves rely on this: once a replica has applied a newer epoch, it never contributes to a quorum of
        // an older one. The write stays stored, and its coordinator restarts with the current replicas.
        let (PartitionRef { group, id: partition }, cluster) = (partition_ref, &cx.shared.cluster);
        if round.epoch < cluster.partition_epoch(group, partition) {
            let refusal = ReplicaRefusal::StaleEpoch { config: cluster.config_of(group, partition) };
            sometimes!(cx, "replica: the epoch changed while a request waited for the disk");
            return cx.send(from, Body::ReplicaReply(ReplicaReply::Refused { round, refusal }));
        }
        let reply = match (kind, outcome) {
            (PendingKind::Query { wanted }, StoreOutcome::Found { value }) => {
                let record = value.map(|value| value.into_record().expect("data rows hold records"));
                let bytes = record.as_ref().filter(|_| wanted == QueryDetail::Record).map_or(0, Record::value_bytes);
                if !cx.admits_reply(from, (round.request.counter, round.phase), bytes, deadline.since(cx.instant())) {
                    return;
                }
                sometimes!(cx, record.is_none(), "replica: a read finds no record");
                let is_deleted = record.as_ref().is_some_and(Record::is_deleted);
                sometimes!(cx, is_deleted, "replica: a read finds a tombstone");
                ReplicaReply::Found { round, found: query_result(record, wanted) }
            }
            (
                PendingKind::Store { sent } | PendingKind::Delete { sent },
                StoreOutcome::Applied {
                    done: NonEmpty { first: StepOutcome::Merged { old, new } | StepOutcome::Deleted { old, new }, .. },
                    ..
                },
            ) => {
                assert!(new.covers(&sent), "the merged record must cover the incoming one");
                assert!(new.covers(&old), "the merged record must cover the previous one");
                sometimes!(cx, new != sent, "replica: a write arrived after a newer one");
                sometimes!(cx, new == sent && old == new, "replica: a duplicate write arrived");
                match replaced {
                    Some(replaced) if cx.shared.cluster.version() >= ClusterVersion(4) => {
                        ReplicaReply::Deleted { round, held: new, replaced: Box::new(replaced) }
                    }
                    Some(_) | None => ReplicaReply::Stored { round, held: new },
                }
            }
            (_, StoreOutcome::Failed { error }) => {
                let refusal = match error {
                    StoreError::Full => {
                        sometimes!(cx, "replica: the disk is full");
                        ReplicaRefusal::DiskFull
                    }
                    StoreError::Corrupt | StoreError::Io => {
                        sometimes!(cx, error == StoreError::Corrupt, "replica: a request fails on a corrupt record");
                        ReplicaRefusal::StorageFailed
                    }
                };
                ReplicaReply::Refused { round, refusal }
            }
            (kind, outcome) => unreachable!("{kind:?} cannot have the outcome {outcome:?}"),
        };
        match cx.shared.restart.limited == Service::Region {
            true => cx.send(from, Body::regional(reply)),
            false => cx.send_with(from, || Body::ReplicaReply(reply)),
        }
    }

    /// Returns what a deletion has replaced when it first arrived, if that is known.
    fn report_deletion(&mut self, sent: &Summary, done: &StepOutcome) -> Option<Replaced> {
        let (StepOutcome::Merged { old, .. } | StepOutcome::Deleted { old, .. }) = done else {
            unreachable!("a merge cannot have the outcome {done:?}")
        };
        let is_value = matches!(done, StepOutcome::Deleted { .. });
        self.deletions.report(sent, Replaced { summary: old.clone(), is_value })
    }

    /// Returns the reads whose outcome will be ignored.
    pub(crate) fn expired_reads(&self, now: Instant) -> impl Iterator<Item = StoreToken> {
        let is_expired = move |it: &PendingRequest| matches!(it.kind, PendingKind::Query { .. }) && now > it.deadline;
        self.pending.iter().filter(move |(_, request)| is_expired(request)).map(|(token, _)| *token)
    }

    /// Removes a pending operation. Most complete in order.
    fn take_pending(&mut self, token: StoreToken) -> PendingRequest {
        let at = match self.pending.front() {
            Some((first, _)) if *first == token => Ok(0),
            _ => self.pending.binary_search_by_key(&token.number, |(entry, _)| entry.number),
        };
        let taken = if at == Ok(0) { self.pending.pop_front() } else { at.ok().and_then(|at| self.pending.remove(at)) };

        let (_, request) = taken.expect("each storage operation completes exactly once");
        if let Some(id) = request.write_id() {
            self.writes.remove(id);
        }
        request
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        let last = self.pending.back().map_or(0, |(token, _)| token.number);
        assert!(last <= shared.stores_issued, "every pending operation was issued in this boot");
        assert!(self.writes.len <= self.pending.len(), "a resend joins only a write that will be answered");
    }
}

/// The coordinator and the partition of a request that this node has agreed to serve.
#[derive(Clone, Copy)]
pub(crate) struct Admitted {
    pub(crate) from: NodeId,
    pub(crate) partition: PartitionRef,
}

fn refuse(cx: &mut Context<'_>, from: NodeId, round: Round, refusal: ReplicaRefusal) {
    cx.send(from, Body::ReplicaReply(ReplicaReply::Refused { round, refusal }));
}

/// Returns the limit on bytes waiting for the disk that applies to peers' writes.
fn peer_write_bytes_max(config: &Config) -> usize {
    config.waiting_bytes_max.saturating_mul(Config::REPLICA_SHARE)
}

/// Checks that this node may serve a request, and returns the key's partition. The request's epoch must equal the
/// partition's epoch on this node; on a mismatch, the side that is behind gets the newer configuration.
fn admit(
    cx: &mut Context<'_>,
    from: NodeId,
    partition: PartitionId,
    request: &ReplicaRequest,
) -> Result<PartitionRef, ReplicaRefusal> {
    let cluster = &cx.shared.cluster;
    debug_assert_eq!(partition, cluster.partition_of(request.key()));
    // Unlike its partition, a key's keyspace can change while its request is open.
    let Some((keyspace, group)) = cluster.served_keyspace(request.key()) else {
        return Err(ReplicaRefusal::NotAReplica);
    };
    if let ReplicaRequest::Store { record, .. } = request
        && matches!(record, Record::Siblings(_)) != (keyspace.rules().versions == Versions::Replica)
    {
        // The record type does not match the keyspace's mode; a correct peer never sends this.
        return Err(ReplicaRefusal::NotAReplica);
    }
    let replicas = cluster.replicas(group, partition);
    let epoch = request.round().epoch;
    if epoch < replicas.epoch {
        let config = cluster.config_of(group, partition);
        sometimes!(cx, "replica: a request has a stale epoch");
        return Err(ReplicaRefusal::StaleEpoch { config });
    }
    if epoch > replicas.epoch {
        let current = replicas.epoch;
        sometimes!(cx, "replica: a request has an epoch that is not durable here yet");
        return Err(ReplicaRefusal::Behind { current });
    }
    // Only a non-replica accepts a fallback request, and only in a sloppy keyspace.
    let is_allowed = if request.is_hint() { keyspace.sloppy } else { true };
    if replicas.replica_on(cx.shared.me).is_some() == request.is_hint() || !is_allowed {
        return Err(ReplicaRefusal::NotAReplica);
    }
    if let ReplicaRequest::Store { record, stamp: TimestampRule::Fresh, .. } = request
        && let Err(ahead) = check_drift(cx.now.wall, record.summary().newest().hlc, cx.shared.config.clock_drift_max)
        // An untrusted wall clock is no basis for rejecting a timestamp.
        && cx.wall_clock_trust() == Trust::Trusted
    {
        sometimes!(cx, "replica: a write's timestamp is too far in the future");
        cx.notice(Notice::ClockRefused { peer: from, by_micros: ahead.by_micros });
        return Err(ReplicaRefusal::ClockAhead { by_micros: ahead.by_micros });
    }
    Ok(PartitionRef::new(group, partition))
}

fn query_result(record: Option<Record>, wanted: QueryDetail) -> Found {
    match (record, wanted) {
        (None, _) => Found::Summary(Summary::ABSENT),
        (Some(record), QueryDetail::Summary) => Found::Summary(record.summary()),
        (Some(record), QueryDetail::Record | QueryDetail::Metadata) => Found::Record(record),
    }
}
