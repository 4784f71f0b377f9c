//! A simulated configuration service that can replace the Raft log. It commits changes, notifies each node after that
//! node's own delay, and waits wherever a real service would have to.
//!
//! Every node that asks to join is admitted. A wiped node is admitted under its new incarnation, with its replicas out
//! of sync. Once per run, one replica of every partition is replaced:
//!
//! | stage | action | continues when |
//! |---|---|---|
//! | waiting | the cluster bootstraps, and joining nodes are admitted | all of them are members |
//! | writing both | `WriteBoth` is committed: every phase needs both replica sets | quorums of the old and the new replicas have applied it |
//! | copying | every key is read and written back, in place of streaming | each read has succeeded: at ALL of both sets, or for a register at the joint quorum |
//! | done | `UseNew` is committed, or `Abort` if a replica is permanently unavailable | |
//!
//! In some runs the cluster has its own Raft log, and this module acts as its operator. It proposes each desired change
//! to one node after another until the change is committed, which it learns when the first node applies it. It starts
//! the replacement, which the new replicas complete, and it repairs damaged disks.
//!
//! The state consists of the committed changes, the resulting cluster state, and the epoch that each node has reported.
//! All changes are kept, so a restarted node is notified from the epoch on its disk onward.

use super::clients::Clients;
use super::context::{Context, NodeOutput};
use super::event::Event;
use super::machine::host::first_version;
use super::machine::hosts::Hosts;
use super::operations::Operations;
use super::operator;
use crate::bootstrap::MOVES_MAX;
use crate::history::Ending;
use crate::oracle::Observation;
use quorate_core::Input;
use quorate_core::cluster::{Change, ClusterState, PartitionChange, ReplicaSlot, Stage, Step};
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::id::{EntryId, Epoch, Incarnation, Key, NodeId, PartitionId, PartitionRef, Term};
use quorate_core::types::row::RowRange;
use quorate_traces::{FaultRecord, Level, ServicePlan};
use serde::{Deserialize, Serialize};

/// The interval at which the service checks whether it can proceed.
const STEP_INTERVAL: u64 = 5_000;
/// The interval at which the operator proposes pending changes.
const PROPOSE_INTERVAL: u64 = 50_000;
/// The delay before a node is notified again of a change that it has not applied.
const NOTIFY_RETRY_DELAY: u64 = 20_000;

/// The state of the simulated configuration service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConfigService {
    plan: Option<ServicePlan>,
    /// The cluster state after all committed changes.
    pub(crate) cluster: ClusterState,
    /// The committed changes. The first has the epoch that follows bootstrap.
    changes: Vec<Change>,
    /// The last epoch that each node has reported as applied.
    applied_epochs: Vec<Epoch>,
    /// For each node, whether a notification is scheduled.
    is_notifying: Vec<bool>,
    stage: ReplacementStage,
    /// The changes to propose to the cluster's Raft log.
    pending_changes: Vec<Change>,
    /// Whether the planned removal of a member has been requested, or found impossible.
    has_requested_leave: bool,
    /// Whether a member that is out of service gets an empty disk.
    replaces_disks: bool,
    /// The operator of a plan with operator steps. The service then only tracks the committed changes.
    pub(super) operations: Option<Operations>,
}

/// The stage of the replica replacement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ReplacementStage {
    Waiting,
    WritingBoth {
        moving: Vec<PartitionRef>,
    },
    /// `reads` lists each moving key with the operation that reads it.
    Copying {
        moving: Vec<PartitionRef>,
        reads: Vec<(u32, u32)>,
    },
    Done,
}

impl ConfigService {
    pub(crate) fn new(cx: &Context, bootstrap: &BootstrapConfig) -> Self {
        let plan = cx.plan.shape.service.clone();
        let machines = cx.plan.shape.cluster.machines() as usize;
        let mut cluster = ClusterState::bootstrapped(bootstrap.clone());
        cluster.assume_finalized(first_version(&cx.plan));
        Self {
            stage: match plan.as_ref().is_some_and(|plan| !plan.moves_nothing) {
                true => ReplacementStage::Waiting,
                false => ReplacementStage::Done,
            },
            replaces_disks: plan.as_ref().is_some_and(|plan| plan.mends),
            plan,
            cluster,
            changes: Vec::new(),
            applied_epochs: vec![ClusterState::BOOTSTRAP_EPOCH; machines],
            is_notifying: vec![false; machines],
            pending_changes: Vec::new(),
            has_requested_leave: false,
            operations: None,
        }
    }

    /// Schedules the service's first step.
    pub(crate) fn schedule(&self, cx: &mut Context) {
        if let Some(plan) = &self.plan {
            cx.schedule_at(plan.at, 0, Event::ServiceStep);
        }
    }

    /// Returns whether the service has no work left, and every running node that can know the latest epoch has applied
    /// it.
    pub(crate) fn is_done(&self, hosts: &Hosts) -> bool {
        // With a Raft log, nodes that are not members learn of no changes.
        let is_notified = |node: usize| !self.is_committed_by_cluster() || hosts.is_member(node);
        let is_up_to_date =
            |node: usize| !is_notified(node) || hosts.epoch(node).is_none_or(|epoch| epoch >= self.cluster.epoch());
        if let Some(operations) = &self.operations {
            return operations.is_done() && (0..hosts.len()).all(is_up_to_date) && self.is_fully_replicated(hosts);
        }
        let is_ready_to_leave =
            |member: &Member| self.cluster.has_handed_over(member.id) && hosts.has_replayed_all_hints(member.id);
        let is_settled = self.pending_changes.is_empty()
            && (self.has_requested_leave || !self.is_operator())
            && !self.cluster.members().any(is_ready_to_leave);
        let is_repaired = !self.replaces_disks || operator::is_done(hosts, &self.cluster);
        self.stage == ReplacementStage::Done
            && is_settled
            && is_repaired
            && (0..hosts.len()).all(is_up_to_date)
            && self.is_fully_replicated(hosts)
    }

    /// Describes what the service is still waiting for, or returns `None` if it is done.
    pub(crate) fn describe_pending(&self, hosts: &Hosts) -> Option<String> {
        let behind = (0..hosts.len()).filter(|&node| hosts.epoch(node).is_some_and(|at| at < self.cluster.epoch()));
        let behind: Vec<String> = behind.map(|node| format!("n{}", node + 1)).collect();
        let open = self.cluster.each_partition().filter(|PartitionRef { group, id: partition }| {
            let replicas = self.cluster.replicas(*group, *partition);
            replicas.stage() == Stage::WriteBoth
                || replicas.replicas().any(|replica| !replica.counted || self.cluster.is_leaving(replica.node))
        });
        let open: Vec<String> =
            open.take(3).map(|PartitionRef { group, id: partition }| format!("{group} {partition}")).collect();
        let Self { stage, pending_changes, .. } = self;
        let description = format!(
            "replacement stage {stage:?}, pending changes {pending_changes:?}, lagging nodes {behind:?}, unsettled \
             partitions {open:?}"
        );
        (!self.is_done(hosts)).then_some(description)
    }

    /// Removes a member, if the plan calls for it and enough other members remain.
    fn request_leave(&mut self, cx: &mut Context, hosts: &Hosts) {
        // A removed member no longer votes. Combined with later disk damage, that could leave too few voters to commit
        // anything.
        let damages_disk = |record: &FaultRecord| record.fault.kind().can_lose_durable_data();
        if cx.now < cx.plan.shape.phases.heal_at && cx.plan.faults.iter().any(damages_disk) {
            return;
        }
        let leaves = self.plan.as_ref().map_or(0, |plan| plan.leaves);
        if std::mem::replace(&mut self.has_requested_leave, true) || leaves == 0 {
            return;
        }
        let change = Change::Leave { node: NodeId(leaves), is_lost: hosts.may_be_lost(leaves as usize - 1) };
        let next = EntryId { term: Term(0), epoch: self.cluster.epoch().next() };
        if self.cluster.rows_for(next, self.cluster.epoch(), &change).1.is_none() {
            cx.count_event("service: a member is asked to leave");
            self.submit_change(cx, change);
        }
    }

    /// Returns whether every lost replica that can be rebuilt is in sync again, and no partition is still moving.
    fn is_fully_replicated(&self, hosts: &Hosts) -> bool {
        // A node that has permanently lost part of a partition accepts no repairs, and cannot be a complete source.
        let awaits_rebuild = |replica: &ReplicaSlot, replicas: &[ReplicaSlot], range: RowRange| {
            let is_in_sync_peer = |other: &&ReplicaSlot| other.node != replica.node && other.counted;
            let is_intact = |replica: &ReplicaSlot| !hosts.is_partition_incomplete(index(*replica), range);
            !replica.counted
                && hosts.is_member(index(*replica))
                && is_intact(replica)
                && replicas.iter().filter(is_in_sync_peer).all(is_intact)
                // A register needs a source in every majority; a chain needs any one source.
                && replicas.iter().filter(is_in_sync_peer).count()
                    >= if self.cluster.is_chain(range.group) { 1 } else { replicas.len() - replicas.len() / 2 }
        };
        // A leaving member keeps data until its last partition has moved.
        let is_stuck = |at: &PartitionRef| {
            self.cluster.replicas(at.group, at.id).stage() == Stage::WriteBoth && self.cannot_complete_move(*at, hosts)
        };
        // If all move slots are taken by moves with unreadable sources, no other move can start.
        let is_blocked = self.cluster.each_partition().filter(is_stuck).count() >= usize::from(MOVES_MAX);
        let is_moving = |at: PartitionRef| {
            let replicas = self.cluster.replicas(at.group, at.id);
            let can_take_over = |node: NodeId| {
                let is_usable = !self.cluster.is_leaving(node) && !hosts.may_be_lost(node.0 as usize - 1);
                is_usable && replicas.replica_on(node).is_none()
            };
            let has_leaving_replica = replicas.replicas().any(|replica| self.cluster.is_leaving(replica.node))
                && self.cluster.members().any(|member| can_take_over(member.id));
            let is_out = |replica: ReplicaSlot| hosts.may_be_lost(index(replica)) && replica.counted;
            (has_leaving_replica && !is_blocked || replicas.stage() == Stage::WriteBoth)
                && !self.cannot_complete_move(at, hosts)
                && !replicas.replicas().any(is_out)
        };
        !self.is_committed_by_cluster()
            || self.cluster.each_partition().all(|PartitionRef { group, id: partition }| {
                if is_moving(PartitionRef::new(group, partition)) {
                    return false;
                }
                let replicas: Vec<ReplicaSlot> = self.cluster.replicas(group, partition).old_replicas().collect();
                let range = RowRange::data(group, partition);
                // Replicas are rebuilt only after a move ends, and a move to a damaged target waits for its restart.
                let has_damaged_target = self
                    .cluster
                    .replicas(group, partition)
                    .move_targets()
                    .any(|replica| hosts.is_partition_incomplete(index(replica), range));
                (has_damaged_target || !replicas.iter().any(|replica| awaits_rebuild(replica, &replicas, range)))
                    && !self.has_loss_to_rebuild(PartitionRef::new(group, partition), hosts)
            })
    }

    /// Returns whether a replica has detected data loss in a partition, and all other replicas are available to rebuild
    /// it.
    fn has_loss_to_rebuild(&self, at: PartitionRef, hosts: &Hosts) -> bool {
        let config = self.cluster.replicas(at.group, at.id);
        let replicas: Vec<ReplicaSlot> = config.replicas().collect();
        let range = RowRange::data(at.group, at.id);
        let has_detected_loss = |replica: &&ReplicaSlot| {
            let running = hosts.all[index(**replica)].running();
            hosts.is_member(index(**replica))
                && running.is_some_and(|running| running.node.damaged_partitions().any(|lost| lost == at))
        };
        let is_usable = |replica: &ReplicaSlot| {
            replica.counted
                && hosts.is_member(index(*replica))
                && !hosts.is_partition_incomplete(index(*replica), range)
        };
        let Some(damaged) = replicas.iter().find(has_detected_loss) else { return false };
        let mut others = replicas.iter().filter(|replica| replica.node != damaged.node);
        let has_source = config.old_replicas().any(|replica| replica.node != damaged.node);
        hosts.uses_elections() && has_source && others.all(is_usable)
    }

    /// Returns whether changes are committed by the cluster itself rather than by this service.
    pub(super) fn is_committed_by_cluster(&self) -> bool {
        self.plan.as_ref().is_none_or(|plan| plan.proposes)
    }

    /// Returns whether the cluster has its own Raft log, with this service as its operator.
    fn is_operator(&self) -> bool {
        self.plan.as_ref().is_some_and(|plan| plan.proposes)
    }

    /// Returns the replicas that hold all data of `key`, as zero-based node indexes.
    pub(crate) fn in_sync_replicas(&self, key: &Key) -> Vec<usize> {
        let partition_ref = self.cluster.locate(key).expect("every key of a run belongs to a keyspace");
        let replicas = self.cluster.replicas(partition_ref.group, partition_ref.partition);
        replicas.replicas().filter(|replica| !replicas.needs_rebuild(replica.node)).map(index).collect()
    }

    /// Returns whether the partition of `key` is still moving, which at the end of a run means that a source is
    /// permanently damaged. Anti-entropy does not run during a move.
    pub(crate) fn is_moving(&self, key: &Key) -> bool {
        let partition_ref = self.cluster.locate(key).expect("every key of a run belongs to a keyspace");
        self.cluster.replicas(partition_ref.group, partition_ref.partition).stage() == Stage::WriteBoth
    }

    /// Returns the number of replicas of `key` that can answer. During a move, returns the smaller count of the two
    /// replica sets.
    pub(crate) fn available_replica_count(&self, key: &Key, can_answer: impl Fn(usize) -> bool) -> usize {
        let partition_ref = self.cluster.locate(key).expect("every key of a run belongs to a keyspace");
        let replicas = self.cluster.replicas(partition_ref.group, partition_ref.partition);
        let count = |replica_ids: Vec<ReplicaSlot>| {
            replica_ids.into_iter().filter(|replica| replica.counted && can_answer(index(*replica))).count()
        };
        let old = count(replicas.old_replicas().collect());
        match replicas.stage() {
            Stage::Settled => old,
            Stage::WriteBoth => old.min(count(replicas.new_replicas().collect())),
        }
    }

    /// Handles a node's output that concerns the service.
    pub(crate) fn on_node_output(&mut self, cx: &mut Context, hosts: &Hosts, output: NodeOutput) {
        match output {
            NodeOutput::JoinRequest { node, incarnation } => self.admit(cx, node, incarnation),
            NodeOutput::Configured { node, epoch, cluster } => {
                self.applied_epochs[node as usize] = epoch;
                // A forced recovery may continue from an earlier epoch, in a later term.
                let is_recovered =
                    self.operations.is_some() && cluster.last_applied().term > self.cluster.last_applied().term;
                if self.is_committed_by_cluster() && (epoch > self.cluster.epoch() || is_recovered) {
                    if let Some(operations) = &mut self.operations {
                        operations.on_committed(cx, hosts, &self.cluster, &cluster);
                    }
                    self.on_committed_by_cluster(cx, cluster);
                }
            }
            NodeOutput::Started { node } => {
                // Any notification scheduled for the previous process is lost.
                self.is_notifying[node as usize] = false;
                self.schedule_notification(cx, node as usize);
            }
            NodeOutput::Reply { .. } | NodeOutput::ScanReply { .. } | NodeOutput::Reset { .. } => {
                unreachable!("these outputs are routed to the clients")
            }
        }
    }

    /// Admits a node that asks to join, once per incarnation.
    fn admit(&mut self, cx: &mut Context, node: NodeId, incarnation: Incarnation) {
        if self.plan.is_none() || self.operations.is_some() || self.cluster.was_admitted(node, incarnation) {
            return;
        }
        cx.hit_coverage_point("service: a node was admitted");
        let member = cx.layout.member(node.0 - 1);
        self.applied_epochs[node.0 as usize - 1] = ClusterState::BOOTSTRAP_EPOCH;
        self.submit_change(cx, Change::Admit { member, address: String::new(), incarnation });
    }

    /// Commits a change immediately, or queues it for proposal if the cluster has its own Raft log.
    fn submit_change(&mut self, cx: &mut Context, change: Change) {
        match self.is_operator() {
            true if self.pending_changes.contains(&change) => {}
            true => self.pending_changes.push(change),
            false => self.commit(cx, change),
        }
    }

    /// Adopts the state of the first node that applies a change committed by the cluster.
    fn on_committed_by_cluster(&mut self, cx: &mut Context, cluster: ClusterState) {
        let before = std::mem::replace(&mut self.cluster, cluster).epoch();
        self.report_replica_changes(cx, before);
        let next = EntryId { term: Term(0), epoch: self.cluster.epoch().next() };
        let Self { pending_changes, cluster, .. } = self;
        // Drop the changes that no longer apply: none of them can be applied twice.
        pending_changes.retain(|change| cluster.rows_for(next, cluster.epoch(), change).1.is_none());
    }

    /// Returns the interval for proposing no-op changes, if they are currently enabled.
    fn noop_interval(&self, cx: &Context) -> Option<u64> {
        let every = self.plan.as_ref().map_or(0, |plan| plan.chores);
        (every > 0 && cx.now < cx.plan.shape.phases.heal_at).then_some(every)
    }

    /// Picks a member to receive the next proposal.
    fn propose(&self, cx: &mut Context, hosts: &Hosts, every: u64) {
        let turn = (cx.now / every) as usize;
        if let Some(member) = hosts.next_member(turn % hosts.len()) {
            cx.schedule_at(cx.now + 1, member.0 as usize - 1, Event::Notify { node: member.0 - 1 });
        }
    }

    /// Commits a change. The oracles learn of it immediately, and each node when it is notified.
    pub(super) fn commit(&mut self, cx: &mut Context, change: Change) {
        let epoch = Epoch(self.cluster.epoch().0 + 1);
        let (rows, rejection) = self.cluster.rows_for(EntryId { term: Term(0), epoch }, self.cluster.epoch(), &change);
        assert!(rejection.is_none(), "the service must commit only valid changes: {rejection:?}");
        rows.into_iter().for_each(|row| self.cluster.merge_row(row));
        self.changes.push(change);
        self.report_replica_changes(cx, Epoch(epoch.0 - 1));
        (0..self.is_notifying.len()).for_each(|node| self.schedule_notification(cx, node));
    }

    /// Reports to the oracles each key whose replica set has changed after epoch `since`.
    fn report_replica_changes(&self, cx: &mut Context, since: Epoch) {
        for key in 0..cx.keys.len() {
            let partition_ref =
                self.cluster.locate(&cx.keys[key].key).expect("every key of a run belongs to a keyspace");
            let config = self.cluster.config_of(partition_ref.group, partition_ref.partition);
            if config.epoch > since && config.epoch > ClusterState::BOOTSTRAP_EPOCH {
                let numbers =
                    |replicas: Vec<ReplicaSlot>| replicas.into_iter().map(|replica| index(replica) as u32).collect();
                let (old, new) = (numbers(config.old), numbers(config.new));
                cx.observe(Observation::ReplicasChanged { key, old, new });
            }
        }
    }

    /// Returns the latest epoch that `node` may be notified of now.
    fn latest_visible_epoch(&self, node: usize, hosts: &Hosts) -> Epoch {
        // Delay only full members: a returning node must learn the membership before it can serve again.
        let is_late = self.plan.as_ref().is_some_and(|plan| plan.late.contains(&NodeId(node as u32 + 1)));
        let is_late = is_late && hosts.is_member(node);
        let moves =
            self.changes.iter().position(|change| matches!(change, Change::Partitions(steps) if !steps.is_empty()));
        match moves.filter(|_| is_late && self.stage != ReplacementStage::Done) {
            Some(before) => Epoch(ClusterState::BOOTSTRAP_EPOCH.0 + before as u64),
            None => self.cluster.epoch(),
        }
    }

    fn schedule_notification(&mut self, cx: &mut Context, node: usize) {
        let Some(plan) = self.plan.as_ref().filter(|plan| !plan.proposes) else { return };
        if !self.changes.is_empty() && !std::mem::replace(&mut self.is_notifying[node], true) {
            cx.schedule_at(cx.now + plan.told_after[node], node, Event::Notify { node: node as u32 });
        }
    }

    /// Returns the input that notifies `node` of the next change it has not applied, or that proposes a change to it.
    /// Returns `None` if there is nothing to send or the node cannot receive it.
    pub(crate) fn notify(&mut self, cx: &mut Context, hosts: &Hosts, node: usize) -> Option<Input> {
        if self.is_operator() {
            hosts.all[node].running()?;
            let noop = self.noop_interval(cx).map(|_| Change::Nothing);
            return Some(Input::Propose { change: self.pending_changes.first().cloned().or(noop)? });
        }
        self.is_notifying[node] = false;
        // A node that is down or has no cluster state is notified when it next starts.
        let epoch = hosts.epoch(node).filter(|epoch| *epoch < self.latest_visible_epoch(node, hosts))?;
        self.is_notifying[node] = true;
        cx.schedule_at(cx.now + NOTIFY_RETRY_DELAY, node, Event::Notify { node: node as u32 });
        let next = Epoch(epoch.0 + 1);
        let change = self.changes[(epoch.0 - ClusterState::BOOTSTRAP_EPOCH.0) as usize].clone();
        Some(Input::Committed { epoch: next, change })
    }

    /// Runs one step of the service, and advances the replacement if possible.
    pub(crate) fn step(&mut self, cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts) {
        if let Some(operations) = &mut self.operations {
            return operations.step(cx, hosts, &self.cluster);
        }
        if self.replaces_disks {
            operator::replace_disks(cx, hosts, &self.cluster);
        }
        if self.is_operator() {
            // Keep stepping, because nodes may ask to join until the end of the run.
            let noop_interval = self.noop_interval(cx);
            let is_waiting = self.stage == ReplacementStage::Done || !self.pending_changes.is_empty();
            let delay = noop_interval.unwrap_or(if is_waiting { PROPOSE_INTERVAL } else { STEP_INTERVAL });
            cx.schedule_at(cx.now + delay, 0, Event::ServiceStep);
            if noop_interval.is_some() || !self.pending_changes.is_empty() {
                self.propose(cx, hosts, delay);
            }
            if !self.pending_changes.is_empty() {
                return;
            }
            if self.stage == ReplacementStage::Done {
                self.request_leave(cx, hosts);
            }
        }
        match std::mem::replace(&mut self.stage, ReplacementStage::Done) {
            ReplacementStage::Waiting => self.start_replacement(cx, hosts),
            // The new replicas fetch their data and report completion themselves.
            ReplacementStage::WritingBoth { moving } if self.is_operator() => {
                let is_open = |at: &PartitionRef| {
                    self.cluster.replicas(at.group, at.id).stage() == Stage::WriteBoth
                        && !self.cannot_complete_move(*at, hosts)
                };
                if moving.iter().any(is_open) {
                    self.stage = ReplacementStage::WritingBoth { moving };
                } else {
                    cx.hit_coverage_point("service: a replacement is complete");
                }
            }
            ReplacementStage::WritingBoth { moving } => {
                let is_known = moving.iter().all(|at| self.have_quorums_applied(*at, hosts));
                let copies = self.plan.as_ref().is_some_and(|plan| plan.copies);
                self.stage = match (is_known, copies) {
                    (false, _) => ReplacementStage::WritingBoth { moving },
                    (true, true) => {
                        let reads = self.start_copy_reads(cx, clients, hosts, &moving);
                        ReplacementStage::Copying { moving, reads }
                    }
                    (true, false) => ReplacementStage::Copying { moving, reads: Vec::new() },
                };
            }
            ReplacementStage::Copying { moving, reads } => self.complete_replacement(cx, clients, hosts, moving, reads),
            ReplacementStage::Done => return,
        }
        if self.stage == ReplacementStage::Done {
            // Nodes whose notification was held back are notified now.
            (0..self.is_notifying.len()).for_each(|node| self.schedule_notification(cx, node));
        } else if !self.is_operator() {
            cx.schedule_at(cx.now + STEP_INTERVAL, 0, Event::ServiceStep);
        }
    }

    /// Starts moving one replica of every partition that has a possible target.
    fn start_replacement(&mut self, cx: &mut Context, hosts: &Hosts) {
        let joined = (0..hosts.len()).filter(|&node| hosts.all[node].is_created);
        let all_admitted = joined.into_iter().all(|node| self.cluster.is_member(NodeId(node as u32 + 1)));
        if !hosts.is_bootstrapped() || !all_admitted {
            self.stage = ReplacementStage::Waiting;
            return;
        }
        let members: Vec<NodeId> = self.cluster.members().map(|member| member.id).collect();
        let is_usable = |node: &NodeId| !hosts.may_be_lost(node.0 as usize - 1);
        let mut steps = Vec::new();
        for (group, _) in self.cluster.groups() {
            for partition in (0..self.cluster.partitions()).map(PartitionId) {
                let replicas = self.cluster.replicas(group, partition);
                let old = self.cluster.config_of(group, partition).old;
                let free: Vec<NodeId> = members
                    .iter()
                    .copied()
                    .filter(|node| replicas.replica_on(*node).is_none() && is_usable(node))
                    .collect();
                // The leader may already be moving the partition, and an invalid proposal would block all later ones.
                let is_busy = replicas.stage() != Stage::Settled || old.iter().any(|replica| !replica.counted);
                if free.is_empty() || is_busy || self.cannot_complete_move(PartitionRef::new(group, partition), hosts) {
                    continue;
                }
                // Derive the outgoing and incoming replicas from the partition number; any choice would do.
                let mut replicas: Vec<NodeId> = old.iter().map(|replica| replica.node).collect();
                let at = usize::from(partition.0);
                let outgoing = at % replicas.len();
                replicas[outgoing] = free[at / replicas.len() % free.len()];
                steps.push(PartitionChange { group, partition, step: Step::WriteBoth { replicas } });
            }
        }
        if steps.is_empty() {
            self.stage = ReplacementStage::Done;
            return;
        }
        cx.hit_coverage_point("service: one replica of every partition starts to move");
        let moving = steps.iter().map(|step| PartitionRef::new(step.group, step.partition)).collect();
        self.stage = ReplacementStage::WritingBoth { moving };
        self.submit_change(cx, Change::Partitions(steps));
    }

    /// Returns whether quorums of both the old and the new replicas have applied the epoch of a move, or the move
    /// cannot complete anyway.
    fn have_quorums_applied(&self, PartitionRef { group, id: partition }: PartitionRef, hosts: &Hosts) -> bool {
        let since = self.cluster.partition_epoch(group, partition);
        let config = self.cluster.config_of(group, partition);
        let has_applied = |replica: &&ReplicaSlot| self.applied_epochs[index(**replica)] >= since;
        let quorum = |replicas: &[ReplicaSlot]| replicas.iter().filter(has_applied).count() > replicas.len() / 2;
        let both = quorum(&config.old) && quorum(&config.new);
        both || self.cannot_complete_move(PartitionRef::new(group, partition), hosts)
    }

    /// Returns whether no move of a partition can complete, because replicas are permanently unavailable, out of sync
    /// or damaged.
    fn cannot_complete_move(&self, PartitionRef { group, id: partition }: PartitionRef, hosts: &Hosts) -> bool {
        let lacks = |replica| hosts.is_partition_incomplete(index(replica), RowRange::data(group, partition));
        let replicas = self.cluster.replicas(group, partition).replicas();
        match replicas.filter(|replica| !replica.counted || lacks(*replica)).collect::<Vec<_>>()[..] {
            [] => false,
            [only] if self.is_committed_by_cluster() => {
                !hosts.must_move_despite(&self.cluster, PartitionRef::new(group, partition), only)
            }
            _ => true,
        }
    }

    /// Starts one read of every moving key, so that all replicas of both sets get every version that any of them holds.
    fn start_copy_reads(
        &self,
        cx: &mut Context,
        clients: &mut Clients,
        hosts: &Hosts,
        moving: &[PartitionRef],
    ) -> Vec<(u32, u32)> {
        let is_moving = |key: &u32| {
            let partition_ref =
                self.cluster.locate(&cx.keys[*key as usize].key).expect("every key belongs to a keyspace");
            moving.contains(&PartitionRef::new(partition_ref.group, partition_ref.partition))
        };
        let keys: Vec<u32> = (0..cx.keys.len() as u32).filter(is_moving).collect();
        keys.into_iter().map(|key| (key, start_copy_read(cx, clients, hosts, key, 0))).collect()
    }

    /// Retries failed reads. Once all keys are copied, switches to the new replicas.
    fn complete_replacement(
        &mut self,
        cx: &mut Context,
        clients: &mut Clients,
        hosts: &Hosts,
        moving: Vec<PartitionRef>,
        mut reads: Vec<(u32, u32)>,
    ) {
        let mut is_waiting = false;
        for (key, op) in &mut reads {
            let partition_ref =
                self.cluster.locate(&cx.keys[*key as usize].key).expect("every key belongs to a keyspace");
            if self.cannot_complete_move(PartitionRef::new(partition_ref.group, partition_ref.partition), hosts) {
                continue;
            }
            match clients.ending(*op) {
                Some(Ending::Ok) => {}
                None => is_waiting = true,
                Some(Ending::Failed | Ending::Unknown) => {
                    is_waiting = true;
                    *op = start_copy_read(cx, clients, hosts, *key, *op as usize + 1);
                }
            }
        }
        let is_open = |at: &&PartitionRef| self.cluster.replicas(at.group, at.id).stage() == Stage::WriteBoth;
        let step = |&PartitionRef { group, id: partition }: &PartitionRef| {
            let step = if self.cannot_complete_move(PartitionRef::new(group, partition), hosts) {
                Step::Abort
            } else {
                Step::UseNew
            };
            PartitionChange { group, partition, step }
        };
        let steps: Vec<PartitionChange> = moving.iter().filter(is_open).map(step).collect();
        if is_waiting || !steps.is_empty() {
            self.stage = ReplacementStage::Copying { moving, reads };
        }
        if is_waiting || steps.is_empty() {
            return;
        }
        cx.hit_coverage_point("service: a replacement is complete");
        if steps.iter().any(|change| change.step == Step::Abort) {
            cx.hit_coverage_point("service: a move was aborted");
        }
        self.submit_change(cx, Change::Partitions(steps));
    }
}

/// Starts a read that writes back what it finds: at ALL of both replica sets, or for a register at the joint quorum.
fn start_copy_read(cx: &mut Context, clients: &mut Clients, hosts: &Hosts, key: u32, attempt: usize) -> u32 {
    let level = if cx.keys[key as usize].is_register { Level::Keyspace } else { Level::All };
    let via = hosts.next_member(key as usize + attempt).unwrap_or(NodeId(1));
    clients.add_op(cx, hosts, key, via, level, None)
}

fn index(replica: ReplicaSlot) -> usize {
    replica.node.0 as usize - 1
}
