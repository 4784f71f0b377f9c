//! Replica rebuild: restores a lost copy of a partition from the other replicas.
//!
//! Until the rebuild completes, the new copy does not count toward quorums, but it receives all new writes. The number
//! of sources that must send all their data follows from the keyspace's guarantees. For majority keyspaces the sources
//! must intersect every majority. For all others every source is needed, because a single replica may have acknowledged
//! a write alone.
//!
//! The rebuilding replica requests a limited number of partitions at a time, round-robin. The sources stream their data
//! through the hinted handoff machinery: each skips what another has already sent, and the receiver throttles the
//! stream to leave time for its clients. It is enough for a source to send what it held when the request arrived,
//! provided that it had applied the epoch that created the new copy: from then on, every write is also sent to the new
//! copy. When enough sources have finished, the replica proposes [`Step::Count`] to mark itself in sync, and repeats
//! the proposal until it commits.
//!
//! `stream` first copies a partition in bulk, and the sources then send only what differs.
//!
//! While a source in another region is down, the replica can count toward regional levels (`cluster/region_sync.rs`).
//!
//! The target of a move can do without the replica that it replaces, once that member has been down for `down_after`
//! (`cluster/down_members.rs`). Once it has read that replica, it waits only briefly for the others (`state/stragglers.rs`).
//!
//! A remaining replica of a shrinking partition reconciles in the same way, from all the others, and stays in sync
//! meanwhile.
//!
//! State: the partitions being rebuilt here, and the sources that have finished each. After a restart the requests are
//! sent again.
//!
//! Source: riak_kv#679 shows what goes wrong when a rebuilt copy carries on as if it were the old one.

use crate::cluster::{Change, PartitionChange, ReplicaSlot, Replicas, Stage, Step, sources_needed};
use crate::io::message::{Body, HintMessage};
use crate::io::timers::RebuildTimer;
use crate::state::context::{Context, NodeState};
use crate::state::merkle::round_robin_ranges;
use crate::state::stragglers::STRAGGLER_TIMEOUTS;
use crate::types::coverage::sometimes;
use crate::types::id::{Epoch, GroupId, NodeId, PartitionRef};
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rebuild {
    pending: BTreeMap<PartitionRef, PendingReplica>,
    /// The last partition requested. The next round starts after it, so that a partition that cannot be rebuilt does
    /// not block the others.
    last_requested: Option<PartitionRef>,
}

/// A local replica that is being rebuilt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PendingReplica {
    generation: Epoch,
    /// The sources that have sent all their data.
    completed_sources: BTreeSet<NodeId>,
    /// The time of the next retry, and the backoff to apply after it.
    retry: Option<(Instant, Duration)>,
}

impl Rebuild {
    /// Finds the partitions to rebuild by checking all of them once.
    pub(crate) fn recover(shared: &NodeState) -> Self {
        let mut rebuild = Self::default();
        if !shared.cluster.is_unchanged_since_bootstrap() {
            shared.cluster.each_partition().for_each(|partition_ref| rebuild.track_partition(shared, partition_ref));
        }
        rebuild
    }

    fn track_partition(&mut self, shared: &NodeState, partition_ref: PartitionRef) {
        // A joining chain member gets its data from the chain protocol.
        if shared.cluster.is_chain(partition_ref.group) {
            return;
        }
        let replicas = shared.cluster.replicas(partition_ref.group, partition_ref.id);
        match replicas.pending_transfer(shared.me) {
            Some(generation) => {
                let pending_replica = self.pending.entry(partition_ref).or_default();
                if pending_replica.generation != generation {
                    *pending_replica = PendingReplica { generation, ..PendingReplica::default() };
                }
            }
            None => drop(self.pending.remove(&partition_ref)),
        }
    }

    /// Returns the number of partitions being rebuilt.
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>, partitions: &BTreeSet<PartitionRef>) {
        partitions.iter().for_each(|&partition_ref| self.track_partition(cx.shared, partition_ref));
        cx.shared.straggler_deadlines.retain(|partition, _| self.pending.contains_key(partition));
        self.schedule_check(cx);
    }

    fn schedule_check(&self, cx: &mut Context<'_>) {
        if !self.pending.is_empty() && !cx.shared.timers.is_set(RebuildTimer::Look) {
            let at = cx.instant() + cx.shared.config.resend_interval;
            cx.shared.timers.set(RebuildTimer::Look, at);
        }
    }

    /// Requests data from the sources that have not finished. Returns the changes to propose for completed rebuilds.
    pub(crate) fn on_timeout(
        &mut self,
        cx: &mut Context<'_>,
        RebuildTimer::Look: RebuildTimer,
        is_serving: bool,
        is_streaming: impl Fn(PartitionRef) -> bool,
    ) -> Vec<Change> {
        self.schedule_check(cx);
        if !is_serving {
            return Vec::new();
        }
        let (mut completed, mut completed_in_region) = (Vec::new(), Vec::new());
        let mut active = 0;
        let candidates =
            round_robin_ranges(self.last_requested).into_iter().flat_map(|range| self.pending.range(range));
        let mut last = self.last_requested;
        let (now, mut requested) = (cx.instant(), Vec::new());
        for (&PartitionRef { group, id: partition }, pending_replica) in candidates {
            if cx.shared.damaged_partitions.contains_key(&PartitionRef::new(group, partition)) {
                // The damaged previous copy cannot be read or written until its loss is written off.
                continue;
            }
            if !cx.is_screened(PartitionRef::new(group, partition))
                || is_streaming(PartitionRef::new(group, partition))
                || cx.shared.awaits_hashes(PartitionRef::new(group, partition))
            {
                continue;
            }
            let replicas = cx.shared.cluster.replicas(group, partition);
            let is_move_target = replicas.move_targets().any(|replica| replica.node == cx.shared.me);
            let is_reconciling = replicas.reconciling_since(cx.shared.me).is_some();
            if replicas.stage() != Stage::Settled && !is_move_target && !is_reconciling {
                continue;
            }
            let is_abandoned = |node| cx.abandoned_members().any(|member| member == node);
            let skipped = cx.shared.cluster.skipped_source(group, replicas, is_abandoned);
            let Sources { mut all, mut needed } = sources(cx.shared, group, replicas, skipped);
            // If too many replicas are lost, only an operator can decide to continue with the rest.
            if is_reconciling && cx.shared.cluster.can_rebuild(group, replicas) {
                needed = all.len();
            }
            // One of these may hold a write that the lost replica acknowledged with it.
            let partition_ref = PartitionRef::new(group, partition);
            let others = other_replicas(cx.shared.me, replicas, skipped).map(|replica| replica.node);
            for node in others.filter(|node| cx.shared.cluster.is_in_sync_for_region(partition_ref, *node)) {
                all.push(node);
                needed += 1;
            }
            let completed_count =
                all.iter().filter(|source| pending_replica.completed_sources.contains(source)).count();
            if completed_count < needed && pending_replica.may_skip_stragglers(cx, partition_ref) {
                needed = completed_count;
            }
            if all.len() >= needed
                && completed_count >= needed
                && cx.shared.config.limits.is_reached(Limit::ChangePartitions, completed.len())
            {
                continue;
            }
            if all.len() >= needed && completed_count >= needed {
                let step = match is_move_target {
                    false => Some(Step::Count { node: cx.shared.me, generation: pending_replica.generation }),
                    // If the move has several targets, only its initiator can tell when all of them are complete.
                    true => (replicas.move_targets().count() == 1).then_some(Step::UseNew),
                };
                completed.extend(step.map(|step| PartitionChange { group, partition, step }));
                sometimes!(cx, skipped.is_some(), "rebuild: a move ends without the member that is down");
                continue;
            }
            let is_awaited = |source: &NodeId| !pending_replica.completed_sources.contains(source);
            let is_stalled =
                all.len() < needed || all.iter().any(|source| is_awaited(source) && !cx.shared.health.is_up(*source));
            if is_stalled
                && completed_in_region.len() < cx.shared.config.limits.get(Limit::ChangePartitions)
                && pending_replica.has_read_region(cx.shared, partition_ref)
            {
                completed_in_region.push((partition_ref, pending_replica.generation));
            }
            if cx.shared.config.limits.is_reached(Limit::RebuildPartitions, active) {
                break;
            }
            (active, last) = (active + 1, Some(PartitionRef::new(group, partition)));
            let (initial_backoff, max_backoff) = (cx.shared.config.resend_interval, cx.shared.config.request_timeout);
            let (at, backoff) = pending_replica.retry.unwrap_or((now, initial_backoff));
            if now < at {
                continue;
            }
            // Retry with backoff: the request may have been lost, or may have arrived before the change that created
            // this copy.
            requested
                .push((PartitionRef::new(group, partition), (now + backoff, (backoff + backoff).min(max_backoff))));
            for source in all.into_iter().filter(|source| !pending_replica.completed_sources.contains(source)) {
                cx.send(
                    source,
                    Body::Hint(HintMessage::Fill { group, partition, generation: pending_replica.generation }),
                );
            }
        }
        self.last_requested = last;
        for (partition_ref, retry) in requested {
            self.pending.entry(partition_ref).and_modify(|pending_replica| pending_replica.retry = Some(retry));
        }
        let mut changes = Vec::new();
        if !completed.is_empty() {
            changes.push(Change::Partitions(completed));
        }
        if !completed_in_region.is_empty() {
            sometimes!(cx, "rebuild: a replica is in sync for its region while a remote source is down");
            changes.push(Change::CountInRegion { node: cx.shared.me, generations: completed_in_region });
        }
        changes
    }

    /// Records that a source has sent all its data for a partition.
    pub(crate) fn on_source_done(
        &mut self,
        cx: &mut Context<'_>,
        source: NodeId,
        partition_ref: PartitionRef,
        generation: Epoch,
    ) {
        if let Some(pending_replica) =
            self.pending.get_mut(&partition_ref).filter(|pending_replica| pending_replica.generation == generation)
        {
            let NodeState { cluster, config, me, straggler_deadlines, .. } = &mut *cx.shared;
            let replaced = cluster.replaced_in_region(cluster.replicas(partition_ref.group, partition_ref.id), *me);
            if pending_replica.completed_sources.insert(source) && replaced == Some(source) {
                straggler_deadlines
                    .insert(partition_ref, cx.now.monotonic + config.request_timeout.times(STRAGGLER_TIMEOUTS));
            }
            sometimes!(cx, "rebuild: a source replica has sent all its data");
        }
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        assert!(
            self.pending.is_empty() || shared.timers.is_set(RebuildTimer::Look),
            "a pending rebuild has a timer set"
        );
    }
}

impl PendingReplica {
    /// Returns whether the move to this replica can end without the sources that have not finished.
    fn may_skip_stragglers(&self, cx: &Context<'_>, partition: PartitionRef) -> bool {
        let NodeState { cluster, health, me, straggler_deadlines, .. } = &*cx.shared;
        let replicas = cluster.replicas(partition.group, partition.id);
        // A replica in another region does not stand for the local quorums of this one.
        let replaced = cluster.replaced_in_region(replicas, *me);

        straggler_deadlines.get(&partition).is_some_and(|deadline| cx.instant() >= *deadline)
            && replaced.is_some_and(|node| self.completed_sources.contains(&node))
            && 2 * self.completed_sources.len() >= usize::from(replicas.size())
            && replicas.old_replicas().all(|replica| replica.counted && health.is_reachable(replica.node))
    }

    /// Returns whether this replica has read enough to be in sync for its region, and is not marked so yet.
    fn has_read_region(&self, NodeState { cluster, me, .. }: &NodeState, partition: PartitionRef) -> bool {
        let replicas = cluster.replicas(partition.group, partition.id);
        let vacant = cluster.replaced_in_region(replicas, *me);
        let sources = vacant.and_then(|vacant| cluster.regional_sources(partition, replicas, vacant));
        sources.is_some_and(|sources| sources.iter().all(|source| self.completed_sources.contains(source)))
    }
}

struct Sources {
    /// The other in-sync replicas.
    all: Vec<NodeId>,
    /// Number of sources that must send all their data.
    needed: usize,
}

/// Returns whether the other replicas could rebuild this node's copy.
pub(crate) fn has_sources(shared: &NodeState, group: GroupId, replicas: Replicas<'_>) -> bool {
    let Sources { all, needed } = sources(shared, group, replicas, None);
    all.len() >= needed
}

fn sources(shared: &NodeState, group: GroupId, replicas: Replicas<'_>, skipped: Option<NodeId>) -> Sources {
    let n = replicas.old_replicas().count();
    let in_sync = other_replicas(shared.me, replicas, skipped).filter(|replica| replica.counted);
    let all: Vec<NodeId> = in_sync.map(|replica| replica.node).collect();
    let needed = shared.cluster.keyspaces_of(group).map(|keyspace| sources_needed(keyspace, n, all.len()));
    let needed = needed.max().unwrap_or(1);
    Sources { all, needed }
}

fn other_replicas(me: NodeId, replicas: Replicas<'_>, skipped: Option<NodeId>) -> impl Iterator<Item = ReplicaSlot> {
    replicas.old_replicas().filter(move |replica| replica.node != me && Some(replica.node) != skipped)
}
