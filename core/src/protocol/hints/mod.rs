//! Hinted handoff: replays missed writes to a replica when it becomes reachable again, without waiting for a read.
//!
//! A write completes once a quorum has it, so a replica that was down misses it. One replica that has the write records
//! a *key-only hint* for each that does not. When the target returns, the holder sends its current record of each
//! hinted key, so a key is sent once however often it was written. The hint needs no value, because the record is in
//! the holder's own data.
//!
//! | file | contents |
//! |---|---|
//! | mod | recording of hints, and the check for targets that have returned |
//! | handoff | replay to one target: its window, and the partitions in progress |
//! | transfer | the state of one partition's replay |
//! | replay | scanning, reading and sending records |
//! | completion | deletion of delivered hints and backlogs |
//! | region_fanout | one replica in a remote region receives a write for all of them |
//! | overflow | targets that missed more than their hints record |
//! | receiver | the receiving side, which admits few senders at a time |
//! | quota | limits on the size and age of hints |
//! | leaf_filter | skipping of matching Merkle leaves in a full transfer |
//!
//! With sloppy quorums, a fallback replica stores the record itself, with a hint for each replica that lacks it. That
//! may be the only copy, so the write is rejected if there is no space, and the record is never dropped before the
//! replicas have it.
//!
//! Hints are rows, as is the list of targets and partitions that have any, so they survive a restart. A hint is deleted
//! once its target has durably stored the replayed record.
//!
//! Hint storage is bounded in size, and no hints are added for a replica that has been down for hours. When a hint is
//! refused, its partition is marked as overflowed: the target may lack anything. On its return, the recorded hints are
//! replayed and anti-entropy then runs until the two copies are equal, so the target is not sent data that it already
//! has. The whole partition is sent only where anti-entropy does not apply.
//!
//! Limits: if a coordinator crashes, or its request to the hint holder is lost, no hint is recorded. Anti-entropy and
//! read repair cover those cases.
//!
//! State: the backlog list, the outgoing replays, the pending comparisons, the incoming replays and the storage
//! operations in flight.
//!
//! Source: DeCandia et al., *Dynamo* (SOSP 2007), section 4.6.

mod completion;
mod handoff;
mod leaf_filter;
mod overflow;
mod quota;
mod receiver;
mod region_fanout;
mod replay;
mod transfer;

use crate::cluster::{KeyLocation, PartitionConfig};
use crate::io::effect::HintNotice;
use crate::io::message::{Body, HintMessage, ReplicaRequest};
use crate::io::storage_op::{DurableState, Fact, HintBacklog, HintTarget, Step, StoreError, StoreOp, StoreOutcome};
use crate::io::timers::HintTimer;
use crate::state::context::{Context, FallbackRecord, NodeState};
use crate::types::coverage::sometimes;
use crate::types::id::{Boot, Epoch, GroupId, Key, NodeId, Owner, PartitionId, PartitionRef, StoreToken};
use crate::types::non_empty::NonEmpty;
use crate::types::row::{Row, RowKind, RowRange};
use crate::types::time::Duration;
use crate::types::version::Hlc;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::{BufMut, Bytes, BytesMut};
use handoff::Handoff;
use overflow::Comparison;
use quota::HintQuota;
use receiver::HintReceiver;
use region_fanout::FanoutTracker;
use region_fanout::ReplayedRecord;
use serde::{Deserialize, Serialize};
use transfer::QueuedRecord;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Hints {
    backlogs: BTreeMap<HintTarget, HintBacklog>,
    quota: HintQuota,
    /// Overflowed targets that are reachable again.
    comparisons: BTreeMap<HintTarget, Comparison>,
    to_compare: BTreeSet<NodeId>,
    /// The replays in progress, by target replica.
    handoffs: BTreeMap<NodeId, Handoff>,
    /// For each replica, the partition at which its last replay stopped, because the replica did not accept it or it is
    /// unreadable here.
    stalled_at: BTreeMap<NodeId, HintTarget>,
    /// Targets whose hints could not be deleted because the disk was full or failed. They are processed again.
    pending_deletes: BTreeSet<HintTarget>,
    /// Sequence number of replayed records, across all targets. Each boot starts at a different offset.
    replay_counter: u64,
    relayed: FanoutTracker,
    receiver: HintReceiver,
    in_flight: BTreeMap<StoreToken, StorePurpose>,
    /// Replicas being rebuilt from this node: the generation of each, and whether it has been sent all local data.
    rebuilds: BTreeMap<HintTarget, (Epoch, bool)>,
}

/// Information in a hint message that other protocols need.
pub(crate) enum HintEvent {
    None,
    /// The partition has a newer configuration.
    NewerConfig(PartitionConfig),
    /// The sender has streamed all its data to this node's replica of the partition, of the given generation.
    RebuildSourceDone(PartitionRef, Epoch),
}

/// The purpose of a storage operation in flight.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum StorePurpose {
    /// Recording hints for a target.
    Record(HintTarget),
    /// Deleting a target's hints, or updating the backlog list.
    Delete(HintTarget),
    /// Starting the replay of one partition to a replica, covering the hints recorded so far.
    Begin { replica: NodeId },
    /// Scanning the next hints or records for a replica.
    Scan { replica: NodeId },
    /// Reading a record that a replica missed.
    Read { replica: NodeId, next: QueuedRecord },
    /// Deleting records that were held as a fallback.
    Clear { replica: NodeId },
    /// Storing a record that another node replayed, directly or through a relay.
    Receive { from: NodeId, number: u64, bytes: usize },
}

/// A key-only hint: a replica has missed a write to this key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KeyHint {
    location: RecordLocation,
    key: Key,
}

/// The location of the record to replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RecordLocation {
    /// In the data rows: this node is a replica.
    DataRows,
    /// In the hint rows: this node is a fallback.
    HintRows,
}

/// Size of a hint, excluding its key.
const HINT_OVERHEAD_BYTES: usize = 32;

impl Hints {
    pub(crate) fn recover(durable: &DurableState, boot: Boot) -> Self {
        // Start from a per-boot offset, so that a late ack for an earlier boot matches nothing.
        let replay_counter = boot.0 << 20;
        Self { backlogs: durable.hints.clone(), quota: HintQuota::recover(durable), replay_counter, ..Self::default() }
    }

    /// Handles a hint message and returns what other protocols need to know of it.
    pub(crate) fn on_message(&mut self, cx: &mut Context<'_>, from: NodeId, message: HintMessage) -> HintEvent {
        match message {
            HintMessage::Keep { key, replicas } => self.record_missed_write(cx, &key, &replicas),
            HintMessage::Offer => self.receiver.on_offer(cx, from),
            HintMessage::Bring { number, epoch, key, record, route } => {
                self.on_replayed_record(cx, from, number, ReplayedRecord { epoch, key, record }, route);
            }
            HintMessage::Done => self.receiver.on_sender_done(cx, from),
            HintMessage::Weigh { of: target } => {
                if self.receiver.renew_grant(cx, from) {
                    leaf_filter::send_leaf_hashes(cx, from, target);
                }
            }
            HintMessage::Weighed { of: target, leaves, hashes } => {
                self.on_leaf_hashes(cx, from, target, leaves, &hashes)
            }
            HintMessage::Grant { bytes } => self.on_grant(cx, from, bytes),
            HintMessage::Taken { number } => self.on_replay_ack(cx, from, number),
            HintMessage::Moved { config } => return HintEvent::NewerConfig(config),
            HintMessage::Fill { group, partition, generation } => {
                self.on_rebuild_request(cx, HintTarget { replica: from, group, partition }, generation)
            }
            HintMessage::Filled { group, partition, generation } => {
                return HintEvent::RebuildSourceDone(PartitionRef::new(group, partition), generation);
            }
        }
        HintEvent::None
    }

    /// Handles a rebuild request: sends the replica all local data of the partition.
    fn on_rebuild_request(&mut self, cx: &mut Context<'_>, target: HintTarget, generation: Epoch) {
        let HintTarget { replica, group, partition } = target;
        if !cx.shared.cluster.has_partition(group, partition) {
            return;
        }
        let replicas = cx.shared.cluster.replicas(group, partition);
        let is_current_rebuild = replicas.pending_transfer(replica) == Some(generation);
        let is_source = replicas.replica_on(cx.shared.me).is_some() && !replicas.needs_rebuild(cx.shared.me)
            || cx.shared.cluster.is_in_sync_for_region(PartitionRef::new(group, partition), cx.shared.me);
        if !is_current_rebuild || !is_source {
            return;
        }
        match self.rebuilds.get(&target) {
            Some((requested, true)) if *requested == generation => {
                return self.send_rebuild_done(cx, target, generation);
            }
            Some((requested, false)) if *requested == generation => return,
            Some(_) | None => {}
        }
        self.rebuilds.insert(target, (generation, false));
        let backlog = self.backlogs.entry(target).or_default();
        backlog.everything = true;
        let backlog = *backlog;
        let token = cx.persist(Owner::Hints, Fact::Hints { of: target, kept: backlog });
        self.in_flight.insert(token, StorePurpose::Record(target));
        // The progress of a transfer to an earlier generation does not apply to this one.
        if self.handoffs.get(&replica).is_some_and(|handoff| handoff.targets().any(|other| other == target)) {
            self.handoffs.remove(&replica);
        }
        if !self.handoffs.contains_key(&replica) {
            self.start_handoff(cx, replica);
        }
        self.schedule_check(cx);
    }

    /// Returns the partition that a storage operation reads for a new replica, if it does.
    pub(crate) fn rebuild_read_by(&self, token: StoreToken) -> Option<PartitionRef> {
        let (StorePurpose::Scan { replica } | StorePurpose::Read { replica, .. }) = self.in_flight.get(&token)? else {
            return None;
        };
        let mut transfers = self.handoffs.get(replica)?.transfers.iter();
        let target = transfers.find(|transfer| transfer.pending_store == Some(token))?.target;
        let (_, is_complete) = self.rebuilds.get(&target)?;
        (!is_complete).then_some(PartitionRef::new(target.group, target.partition))
    }

    /// Completes a pending rebuild request, now that the target has everything held for it.
    fn complete_rebuild(&mut self, cx: &mut Context<'_>, target: HintTarget) {
        if let Some((generation, is_complete)) = self.rebuilds.get_mut(&target).filter(|(_, is_complete)| !is_complete)
        {
            *is_complete = true;
            let generation = *generation;
            self.send_rebuild_done(cx, target, generation);
        }
    }

    fn send_rebuild_done(
        &self,
        cx: &mut Context<'_>,
        HintTarget { replica, group, partition }: HintTarget,
        generation: Epoch,
    ) {
        cx.send(replica, Body::Hint(HintMessage::Filled { group, partition, generation }));
    }

    /// Handles changed replica sets. If this node holds fallback records for a partition, its new replicas may lack all
    /// of them.
    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<PartitionRef>) {
        self.comparisons.retain(|target, _| !partitions.contains(&PartitionRef::new(target.group, target.partition)));
        // A record that was read under an earlier epoch may have been deleted since, and its tombstone purged.
        let is_outdated = |HintTarget { group, partition, .. }| {
            partitions.contains(&PartitionRef::new(group, partition))
                && cx.shared.cluster.gc_floor(group, partition) > Hlc::ZERO
        };
        let handoffs = self.handoffs.len();
        self.handoffs.retain(|_, handoff| !handoff.targets().any(is_outdated));
        // GC fences again and again while it has a backlog. A replay that starts now has the most time until the next one.
        if self.handoffs.len() < handoffs {
            cx.shared.timers.set(HintTimer::Look, cx.now.monotonic);
        }

        for &PartitionRef { group, id: partition } in partitions {
            let replicas = cx.shared.cluster.replicas(group, partition);
            self.rebuilds.retain(|target, (generation, _)| {
                let is_current_rebuild = || replicas.pending_transfer(target.replica) == Some(*generation);
                PartitionRef::new(target.group, target.partition) != PartitionRef::new(group, partition)
                    || is_current_rebuild()
            });
            let holds_fallback_records = |(target, backlog): (&HintTarget, &HintBacklog)| {
                backlog.stands_in
                    && PartitionRef::new(target.group, target.partition) == PartitionRef::new(group, partition)
            };
            if !self.backlogs.iter().any(holds_fallback_records) {
                continue;
            }
            sometimes!(cx, "hints: a partition moves while this node holds fallback records for it");
            let replicas = cx.shared.cluster.replicas(group, partition);
            let all = replicas.replicas().map(|replica| HintTarget { replica: replica.node, group, partition });
            let new: Vec<HintTarget> = all.filter(|target| !self.backlogs.contains_key(target)).collect();
            for target in new {
                let backlog = HintBacklog { everything: true, stands_in: true };
                self.backlogs.insert(target, backlog);
                let token = cx.persist(Owner::Hints, Fact::Hints { of: target, kept: backlog });
                self.in_flight.insert(token, StorePurpose::Record(target));
            }
            self.schedule_check(cx);
        }
    }

    /// Records hints for replicas that may lack this node's record of a key.
    fn record_missed_write(&mut self, cx: &mut Context<'_>, key: &Key, replica_ids: &[NodeId]) {
        let Some(KeyLocation { group, partition, .. }) = cx.shared.cluster.locate(key) else { return };
        let replicas = cx.shared.cluster.replicas(group, partition);
        // A delayed request can name a key that has since gone to a new chain keyspace.
        if replicas.replica_on(cx.shared.me).is_none() || cx.shared.cluster.is_chain(group) {
            return sometimes!(cx, "hints: a non-replica is asked to hold a hint");
        }
        let me = cx.shared.me;
        let replica_ids =
            replica_ids.iter().copied().filter(|&replica| replica != me && replicas.replica_on(replica).is_some());
        let replica_ids: Vec<NodeId> = replica_ids.collect();
        let hint = KeyHint { location: RecordLocation::DataRows, key: key.clone() };
        self.record_hints(cx, PartitionRef::new(group, partition), &replica_ids, &hint);
        self.schedule_check(cx);
    }

    /// Returns the hint steps to apply atomically with a replica request, or `None` if there is no space for them.
    pub(crate) fn fallback_steps(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionRef,
        request: &ReplicaRequest,
    ) -> Option<Vec<Step>> {
        match request {
            ReplicaRequest::Store { key, record, keep_for, .. } if !keep_for.is_empty() => {
                let (key, replicas) = (key.clone(), keep_for.to_vec());
                self.accept_as_fallback(
                    cx,
                    &FallbackRecord { partition, key, bytes: record.value_bytes(), targets: replicas },
                )
            }
            ReplicaRequest::Store { .. } | ReplicaRequest::Query { .. } => Some(Vec::new()),
        }
    }

    /// Accepts a record as a fallback. Returns the hint steps to apply atomically with it, so that no record is stored
    /// without its targets. Returns `None` if there is no space or this node is leaving.
    pub(crate) fn accept_as_fallback(&mut self, cx: &mut Context<'_>, fallback: &FallbackRecord) -> Option<Vec<Step>> {
        let FallbackRecord { partition: PartitionRef { group, id: partition }, key, bytes, targets: replicas } =
            fallback;
        let &first = replicas.first().expect("a fallback record has at least one target");
        let hint_bytes = replicas.len() * (HINT_OVERHEAD_BYTES + key.bytes().len());
        let config = &cx.shared.config;
        if cx.shared.cluster.is_leaving(cx.shared.me) {
            // The coordinator does not know yet that this node is leaving.
            return None;
        }
        let bytes = key.bytes().len() + bytes;
        let is_within_quota = replicas.iter().all(|&replica| self.quota.has_space(config, replica, hint_bytes + bytes));
        if !is_within_quota || hint_bytes > config.record_bytes_max as usize {
            sometimes!(cx, "hints: a fallback write exceeds the hint quota");
            return None;
        }
        let hint = KeyHint { location: RecordLocation::HintRows, key: key.clone() };
        let target = |replica| HintTarget { replica, group: *group, partition: *partition };
        let mut steps = Vec::new();
        for target in replicas.iter().copied().map(target) {
            self.add_hint(cx, target, &hint, replicas, &mut steps);
            // Write the fact every time, since an earlier write of it may have failed.
            let backlog = self.backlogs.get_mut(&target).expect("the backlog was just recorded");
            backlog.stands_in = true;
            steps.push(Step::Fact(Box::new(Fact::Hints { of: target, kept: *backlog })));
        }
        self.quota.charge(target(first), bytes, cx.now.wall, &mut steps);
        self.schedule_check(cx);
        Some(steps)
    }

    fn record_hints(&mut self, cx: &mut Context<'_>, partition: PartitionRef, replicas: &[NodeId], hint: &KeyHint) {
        for target in
            replicas.iter().map(|&replica| HintTarget { replica, group: partition.group, partition: partition.id })
        {
            let previous = self.backlogs.get(&target).copied();
            let mut steps = Vec::new();
            self.add_hint(cx, target, hint, replicas, &mut steps);
            let backlog = self.backlogs[&target];
            steps.extend(
                (previous != Some(backlog)).then(|| Step::Fact(Box::new(Fact::Hints { of: target, kept: backlog }))),
            );
            if let Some(steps) = NonEmpty::of(steps) {
                let token = cx.store(Owner::Hints, StoreOp::Apply { steps });
                self.in_flight.insert(token, StorePurpose::Record(target));
            }
        }
    }

    /// Records that a target missed a write, as all the given replicas did. Appends the steps for a key-only hint,
    /// unless the backlog has overflowed.
    fn add_hint(
        &mut self,
        cx: &mut Context<'_>,
        target: HintTarget,
        hint: &KeyHint,
        replicas: &[NodeId],
        steps: &mut Vec<Step>,
    ) {
        self.relayed.on_new_hint(target.replica, &hint.key);
        self.handoffs.values_mut().for_each(|handoff| handoff.exclude_from_fanout(target, &hint.key));
        let is_in_replay = self.handoffs.get_mut(&target.replica).is_some_and(|handoff| handoff.on_hint(target, hint));
        let is_reachable = self.compare_again(target) || is_in_replay;
        if self.backlogs.get(&target).is_some_and(|backlog| backlog.everything) && !is_reachable {
            return sometimes!(cx, "hints: an overflowed target misses another write");
        }
        let hint_bytes = HINT_OVERHEAD_BYTES + hint.key.bytes().len();
        let is_too_old = !is_reachable && self.is_too_old(cx, target, hint);
        if is_too_old || !self.quota.has_space(&cx.shared.config, target.replica, hint_bytes) {
            return self.mark_overflow(cx, target, is_too_old);
        }
        let backlog = self.backlogs.entry(target).or_default();
        backlog.stands_in |= hint.location == RecordLocation::HintRows;
        cx.notice(HintNotice::Kept { replica: target.replica });
        self.quota.charge(target, hint_bytes, cx.now.wall, steps);
        steps.push(Step::Put {
            row: hint.row(target),
            value: region_fanout::encode_region_peers(cx, target.replica, replicas),
        });
    }

    pub(crate) fn on_stored(&mut self, cx: &mut Context<'_>, token: StoreToken, outcome: StoreOutcome) {
        let purpose = self.in_flight.remove(&token).expect("each storage operation completes exactly once");
        match (purpose, outcome) {
            (StorePurpose::Record(target), StoreOutcome::Failed { .. }) => self.on_hint_write_failed(cx, target),
            (StorePurpose::Delete(target), StoreOutcome::Failed { error: StoreError::Full | StoreError::Io }) => {
                self.retry_delete_later(cx, target)
            }
            // A retry would fail too, and a hint that stays causes only a duplicate replay.
            (StorePurpose::Delete(_), StoreOutcome::Failed { error: StoreError::Corrupt }) => {}
            (StorePurpose::Record(_) | StorePurpose::Delete(_), StoreOutcome::Applied { .. }) => {}
            (StorePurpose::Begin { replica }, outcome) => self.on_barrier_stored(cx, replica, token, &outcome),
            (StorePurpose::Scan { replica }, outcome) => self.on_backlog_scanned(cx, replica, token, outcome),
            (StorePurpose::Read { replica, next }, outcome) => self.on_record_read(cx, (replica, next), token, outcome),
            (StorePurpose::Clear { replica }, outcome) => self.on_fallback_records_deleted(cx, replica, token, outcome),
            (StorePurpose::Receive { from, number, .. }, StoreOutcome::Applied { .. }) => {
                self.receiver.on_write_finished(cx, Some((from, number)));
            }
            (StorePurpose::Receive { .. }, StoreOutcome::Failed { .. }) => {
                sometimes!(cx, "hints: a replayed record could not be stored");
                self.receiver.on_write_finished(cx, None);
            }
            (
                StorePurpose::Record(_) | StorePurpose::Delete(_) | StorePurpose::Receive { .. },
                StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. },
            ) => unreachable!("a write returns no rows"),
        }
    }

    /// Retries a deletion on the next check. An immediate retry would spin on the full disk.
    fn retry_delete_later(&mut self, cx: &mut Context<'_>, target: HintTarget) {
        self.pending_deletes.insert(target);
        self.schedule_check(cx);
    }

    fn backlogs_for(&self, replica: NodeId) -> impl Iterator<Item = (&HintTarget, &HintBacklog)> {
        self.backlogs.range(HintTarget::first_of(replica)..).take_while(move |(target, _)| target.replica == replica)
    }

    fn has_backlog_for(&self, replica: NodeId) -> bool {
        self.backlogs_for(replica).next().is_some()
    }

    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, timer: HintTimer, is_serving: bool) {
        match timer {
            HintTimer::Look => self.check_targets(cx, is_serving),
            HintTimer::Answer => self.receiver.send_acks(cx),
        }
    }

    /// Drops stuck replays and starts replays to the targets that have hints. A node that is not serving yet starts
    /// none.
    fn check_targets(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        let now = cx.instant();
        self.relayed.expire(now);
        let Self { handoffs, stalled_at, .. } = self;
        handoffs.retain(|&replica, handoff| {
            let is_stuck = handoff.is_stuck(cx.link(replica), now);
            stalled_at.extend(handoff.stalled_target().filter(|_| is_stuck).map(|target| (replica, target)));
            !is_stuck
        });
        let done: Vec<HintTarget> =
            self.pending_deletes.iter().copied().filter(|target| !self.backlogs.contains_key(target)).collect();
        for target in done {
            self.pending_deletes.remove(&target);
            self.backlogs.insert(target, HintBacklog::default());
        }
        let mut after = None;
        while let Some(replica) = self.next_replica(after).filter(|_| is_serving) {
            after = Some(replica);
            let has_replayable = self.backlogs_for(replica).any(|(target, _)| !self.waits_for_comparison(target));
            if has_replayable && !self.handoffs.contains_key(&replica) && !self.is_covered_by_fanout(cx, replica) {
                self.start_handoff(cx, replica);
            }
        }
        self.schedule_check(cx);
    }

    fn next_replica(&self, after: Option<NodeId>) -> Option<NodeId> {
        let from = HintTarget::first_of(after.map_or(NodeId(0), |replica| NodeId(replica.0.saturating_add(1))));
        self.backlogs.range(from..).next().map(|(target, _)| target.replica).filter(|&replica| Some(replica) != after)
    }

    /// Schedules the next check with jitter, so that hint holders do not all replay to a returning replica at once.
    fn schedule_check(&self, cx: &mut Context<'_>) {
        let has_work = !self.backlogs.is_empty() || !self.pending_deletes.is_empty();
        if has_work && !cx.shared.timers.is_set(HintTimer::Look) {
            let wait = cx.shared.config.request_timeout.as_micros();
            let wait = Duration::from_micros(wait / 2 + cx.random_u64() % wait);
            let at = cx.instant() + wait;
            cx.shared.timers.set(HintTimer::Look, at);
        }
    }

    /// Returns whether any hints for a partition are still to be replayed.
    pub(crate) fn has_hints_for(&self, partition: PartitionRef) -> bool {
        self.backlogs.keys().any(|target| PartitionRef::new(target.group, target.partition) == partition)
    }

    /// Returns whether this node holds any records as a fallback.
    pub(crate) fn holds_fallback_records(&self) -> bool {
        self.backlogs.values().any(|backlog| backlog.stands_in)
    }

    /// Returns the bytes used by hints, and the start time of the oldest backlog.
    pub(crate) fn usage(&self) -> (usize, Option<Hlc>) {
        (self.quota.bytes(), self.quota.oldest())
    }

    /// Returns the replicas that hints are held for, each with its number of affected partitions.
    pub(crate) fn partitions_by_replica(&self) -> BTreeMap<NodeId, usize> {
        let mut partitions_by_replica = BTreeMap::new();
        self.backlogs.keys().for_each(|target| *partitions_by_replica.entry(target.replica).or_default() += 1);
        partitions_by_replica
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        assert!(self.backlogs.is_empty() || shared.timers.is_set(HintTimer::Look), "pending hints have a timer set");
        self.handoffs.values().for_each(Handoff::check_invariants);
        self.receiver.check_invariants(shared);
    }
}

/// Returns whether this node is itself a replica of the partition.
fn is_local_replica(cx: &Context<'_>, target: HintTarget) -> bool {
    cx.shared.cluster.replicas(target.group, target.partition).replica_on(cx.shared.me).is_some()
}

impl HintTarget {
    /// Returns the lowest target of a replica, as a range bound.
    fn first_of(replica: NodeId) -> Self {
        Self { replica, group: GroupId(0), partition: PartitionId(0) }
    }

    fn hint_range(self) -> RowRange {
        RowRange { kind: RowKind::Missed, group: self.group, partition: self.partition }
    }

    fn backlog_row(self) -> Row {
        Fact::Hints { of: self, kept: HintBacklog::default() }.row()
    }
}

impl RecordLocation {
    /// Returns the row range that holds the partition's records of this kind.
    fn range(self, HintTarget { group, partition, .. }: HintTarget) -> RowRange {
        RowRange { kind: self.kind(), group, partition }
    }

    fn kind(self) -> RowKind {
        match self {
            Self::DataRows => RowKind::Data,
            Self::HintRows => RowKind::Hint,
        }
    }
}

impl KeyHint {
    /// Returns the row of the record to replay.
    fn record_row(&self, HintTarget { group, partition, .. }: HintTarget) -> Row {
        RowRange { kind: self.location.kind(), group, partition }.row(self.key.bytes().clone())
    }

    /// Returns the hint's row. Its key is the target's id, the record's row kind and the key, so one target's hints are
    /// contiguous.
    fn row(&self, target: HintTarget) -> Row {
        let mut row_key = BytesMut::with_capacity(5 + self.key.bytes().len());
        row_key.put_u32(target.replica.0);
        row_key.put_u8(self.location.kind() as u8);
        row_key.put_slice(self.key.bytes());
        target.hint_range().row(row_key.freeze())
    }

    /// Decodes a hint row. Returns `None` if it is for another replica.
    fn from_row(replica: NodeId, row_key: &Bytes) -> Option<Self> {
        let (head, key) = row_key.split_at_checked(5)?;
        let location = if head[4] == RowKind::Hint as u8 { RecordLocation::HintRows } else { RecordLocation::DataRows };
        let key = Key::new(row_key.slice(row_key.len() - key.len()..)).ok()?;
        (head[..4] == replica.0.to_be_bytes()).then_some(Self { location, key })
    }
}

/// Returns the target replica of a [`RowKind::Missed`] row, given the row's key, or `None` if the hint is for another
/// key. For hosts that inspect hints.
pub fn hint_target(row_key: &[u8], key: &[u8]) -> Option<NodeId> {
    let (replica, rest) = row_key.split_first_chunk::<4>()?;
    (rest.get(1..)? == key).then(|| NodeId(u32::from_be_bytes(*replica)))
}
