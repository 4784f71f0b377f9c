//! One step of one node: hands it an input, reports to the oracles, and carries out its effects.

use super::context::{Context, NodeOutput};
use super::event::CallResult;
use super::machine::host::{Host, Process};
use super::machine::hosts::Hosts;
use super::machine::reads::key_read;
use super::machine::storage::{on_store_error, report_completed_writes};
use super::machine::tree::SimTree;
use super::machine::votes::RaftPromise;
use super::probes::merkle::hashes_in_request;
use crate::action::{Action, describe_with_variant};
use crate::digest::content_hash;
use crate::keys::KeyInfo;
use crate::oracle::{ChainEvent, KeyWrite, NodeEvent, Observation, Property, ServiceEvent, is_epoch_mismatch};
use quorate_node::cluster::{ClusterState, ClusterVersion, Metadata};
use quorate_node::io::effect::{
    ChainNotice, ClientResponse, ClockNotice, ConfigLogNotice, ConfigurationNotice, CoordinatorNotice, IdentityNotice,
    MembershipNotice, Notice, Outcome,
};
use quorate_node::io::message::{Body, ConfigLogMessage, Message, RepairMessage};
use quorate_node::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use quorate_node::storage::store::Piece;
use quorate_node::types::id::{CallId, Key, NodeId, Owner, PartitionRef, StoreToken};
use quorate_node::types::non_empty::NonEmpty;

use quorate_node::types::row::RowKind;
use quorate_node::types::time::{Instant, Now};
use quorate_node::types::version::{Actor, Content, Record, Sibling, Summary, VersionedValue};
use quorate_node::{Effect, Effects, IdentityStatus, Input, Service};
use quorate_traces::FaultKind;
use quorate_traces::names::Blob;
use std::collections::VecDeque;

type CompletedOps = VecDeque<(StoreToken, StoreOutcome)>;

impl Hosts {
    /// Hands a node a batch of one input, and of the results of the reads that complete immediately.
    pub(crate) fn feed_input(&mut self, cx: &mut Context, node: usize, input: Input) {
        self.feed_in_batch(cx, node, input, true);
    }

    /// Like [`Self::feed_input`], but the batch continues unless `is_last`.
    pub(crate) fn feed_in_batch(&mut self, cx: &mut Context, node: usize, input: Input, is_last: bool) {
        let mut completed = CompletedOps::new();
        while let Some(report) = self.next_damage_report(node) {
            if !self.step_node(cx, node, report, &mut completed) {
                return;
            }
        }
        // As on a server, the disk can reject a write before the node has heard that it is full.
        let mut is_alive = self.step_node(cx, node, input, &mut completed)
            && self.unreported_disk_state(node).is_none_or(|it| self.step_node(cx, node, it, &mut completed));
        loop {
            let Some(running) = self.all[node].running().filter(|_| is_alive) else { return };
            let synced = running.store.synced();
            if let Some(report) = self.next_damage_report(node) {
                is_alive = self.step_node(cx, node, report, &mut completed);
            } else if let Some((token, outcome)) = completed.pop_front() {
                is_alive = self.step_node(cx, node, Input::Stored { token, outcome, synced }, &mut completed);
            } else {
                break;
            }
        }
        if let Some(running) = self.all[node].running_mut().filter(|_| is_last) {
            running.node.end_batch();
        }
        self.seal_batch(cx, node);
        self.schedule_wake(cx, node);
        self.collect_coverage(cx, node);
    }

    /// Handles one input. Returns `false` if the node crashed during it, or a property was violated.
    fn step_node(&mut self, cx: &mut Context, node: usize, input: Input, completed: &mut CompletedOps) -> bool {
        let mut effects = std::mem::take(&mut self.effects);
        let read = self.all[node].clock.read(cx.now);
        if let Input::PeerWallClock { peer, within, .. } = &input {
            cx.observe(Observation::RoundTripMeasured { node, peer: peer.0 as usize - 1, micros: within.as_micros() });
        }

        let is_mismatch_reply = is_epoch_mismatch(&input);
        let (comparison, heartbeat) = (hashes_in_request(&input), heartbeat_sent_at(&input));
        let peer_clock = match &input {
            // Messages from a node that has left are refused, so their clock is not adopted.
            Input::Message { from, message } if !is_about_identity(message) && self.is_known_member(node, *from) => {
                Some(message.clock)
            }
            _ => None,
        };
        let is_stored =
            matches!(&input, Input::Stored { outcome, .. } if !matches!(outcome, StoreOutcome::Failed { .. }));
        let observed_input = if is_stored { None } else { Some(&input.clone()) };
        let role = self.claimed_role(node);
        self.handle_and_record(node, read, input, &mut effects);
        self.report_role_change(cx, node, role);
        let effects_limit = match self.all[node].pending_crash {
            Some(_) => self.all[node].effects_before_crash(effects.as_slice()),
            None => None,
        };
        self.check_after_input(cx, node, read);
        self.report_node_event(cx, node, NodeEvent::Handled { input: observed_input, effects: effects.as_slice() });
        self.follow_activities(cx, node, observed_input, effects.as_slice());
        if is_mismatch_reply {
            cx.mark_checked(Property::NoStaleEpoch);
        }
        if let Some(clock) = peer_clock.filter(|_| effects.as_slice().iter().any(is_real_work)) {
            cx.observe(Observation::ClockReceived { node, read, clock });
        }
        let is_clock_reset =
            |effect: &Effect| matches!(effect, Effect::Notice(Notice::Clock(ClockNotice::SetBack { .. })));
        if effects.as_slice().iter().any(is_clock_reset) {
            cx.observe(Observation::ClockReset { node, read });
        }
        let mut remaining = effects_limit.unwrap_or(usize::MAX);
        effects.drain_in_place(|effect| {
            if remaining == 0 {
                return;
            }
            remaining -= 1;

            if let (true, Effect::Reply { call, response }) = (is_mismatch_reply, &effect) {
                let outcome = &response.outcome;
                cx.observe(Observation::AnsweredOnEpochMismatch { node, call: call.sequence as usize, outcome });
            }
            if let (Some((requester, hashes)), Effect::Send { message, .. }) = (&comparison, &effect)
                && message.body == Body::Repair(RepairMessage::Equal)
            {
                self.check_equal(cx, node, *requester, hashes);
            }
            if let Effect::Send { message: Message { body: Body::ConfigLog(raft_message), .. }, .. } = &effect {
                cx.observe(Observation::RaftMessageSent {
                    node,
                    at: cx.now,
                    read: read.monotonic,
                    beat: heartbeat,
                    raft_message,
                });
                self.check_promise(cx, node, effect);
            }
            self.match_triggers(cx, node, effect);
            self.perform_effect(cx, node, effect, completed);
        });
        self.effects = effects;
        if effects_limit.is_some() {
            self.crash_as_planned(cx, node);
        }
        effects_limit.is_none() && !cx.has_violation()
    }

    fn handle_and_record(&mut self, node: usize, read: Now, input: Input, effects: &mut Effects) {
        let Process::Up(running) = &mut self.all[node].process else {
            unreachable!("only a running node receives inputs")
        };
        match &mut self.recording {
            Some((recorded, trace)) if *recorded == node => {
                let trace = trace.get_or_insert_with(|| quorate_traces::internal::start_node_trace(&running.node));
                running.node.accept(read, input.clone(), effects);
                let effects = effects.as_slice().iter().cloned().map(Into::into).collect();
                trace.steps.push(quorate_traces::Step { now: read, input: input.into(), effects });
            }
            Some(_) | None => running.node.accept(read, input, effects),
        }
    }

    fn check_promise(&self, cx: &mut Context, node: usize, effect: &Effect) {
        let Some((promise, running)) = RaftPromise::of(effect).zip(self.all[node].running()) else { return };
        if let Some(what) = promise.describe_if_not_durable(&running.node, running.store.tree()) {
            cx.observe(Observation::RaftStateNotDurable { node, what });
        }
    }

    /// Returns whether `other` is a member in the view of `node`.
    fn is_known_member(&self, node: usize, other: NodeId) -> bool {
        let cluster = self.all[node].cluster();
        cluster.is_some_and(|cluster| cluster.is_member(other))
    }

    /// Returns whether `node` is a replica of the key in its own view.
    fn is_replica(&self, node: usize, info: &KeyInfo) -> bool {
        let host = &self.all[node];
        let cluster = host.cluster();
        cluster.is_some_and(|cluster| {
            cluster.replicas(info.partition.group, info.partition.id).replica_on(host.id).is_some()
        })
    }

    /// Runs the cheap checks that follow every input.
    fn check_after_input(&mut self, cx: &mut Context, node: usize, read: Now) {
        let Some(running) = self.all[node].running() else { return };
        let (clock, standing) = (running.node.clock(), running.node.standing());
        if let Some(clock) = clock {
            cx.observe(Observation::Clock { node, at: cx.now, read, clock });
        }
        if !running.has_served && running.node.service() >= Service::Region {
            self.on_starts_serving(cx, node);
        }
        if standing == IdentityStatus::Member && !self.all[node].was_member {
            self.all[node].was_member = true;
        }
    }

    fn perform_effect(&mut self, cx: &mut Context, node: usize, effect: &mut Effect, completed: &mut CompletedOps) {
        // A message is the largest effect, and is not moved.
        if let &mut Effect::Send { to, ref message } = effect {
            if let Body::Repair(RepairMessage::Compare { hashes }) = &message.body {
                self.record_sent_hashes(node, to, hashes);
            }
            if self.check_message_version(cx, node, to, message) {
                self.send(cx, node, to, message);
            }
            return;
        }

        match effect.take() {
            Effect::Send { .. } => unreachable!("handled above"),
            Effect::Reply { call, response } => on_reply(cx, node, self.all[node].cluster(), call, response),
            Effect::Store { token, op } => self.submit_store_op(cx, node, token, op, completed),
            Effect::Notice(notice) => self.on_notice(cx, node, notice),
        }
    }

    fn submit_store_op(
        &mut self,
        cx: &mut Context,
        node: usize,
        token: StoreToken,
        op: StoreOp,
        completed: &mut CompletedOps,
    ) {
        let (mut keys, mut writes, read) = (Vec::new(), Vec::new(), key_read(cx, &op));
        if let StoreOp::Apply { steps } = &op {
            for step in steps.iter() {
                if !cx.has_oracles() {
                    keys.push(None);
                    continue;
                }
                self.check_stored_step(cx, node, step);
                self.report_chain_step(cx, node, step);
                let written = written_key(cx, step);
                // A former replica repairs the values that it still has to replay.
                if let Some((key, _)) =
                    written.as_ref().filter(|(key, _)| !self.is_replica(node, &cx.keys[*key as usize]))
                    && token.owner != Owner::ValueRepair
                {
                    cx.observe(Observation::StrayRecord { node, key: *key as usize });
                }
                keys.push(written.clone());
                writes.extend(self.report_gc_step(cx, node, step));
                writes.extend(written);
                writes.extend(hint_and_drop_writes(cx, self.all[node].tree(), step));
                writes.extend(written_off_keys(cx, self.all[node].tree(), step));
            }
        }
        let has_key_table = cx.has_oracles();
        cx.record_action(|keys| {
            let name = |key: usize| keys[key].name.clone();
            let description = match (&op, read) {
                (StoreOp::Apply { .. }, _) if !has_key_table => "writes to its log".to_owned(),
                (StoreOp::Apply { steps: NonEmpty { first: Step::Purge { row, .. }, more } }, _) => {
                    let others = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
                    format!("purges {}{others}", name(keys.index_of(&row.key)))
                }
                (StoreOp::Apply { steps: NonEmpty { first: Step::Backfill(backfill), .. } }, _) => {
                    format!("indexes partition {}", backfill.partition.id)
                }
                (StoreOp::Apply { .. }, _) if writes.is_empty() => "writes its metadata".to_owned(),
                (StoreOp::Apply { .. }, _) => {
                    let description = |(key, written): &(u32, KeyWrite)| match written {
                        KeyWrite::Merged(summary) => {
                            format!("merges version {} into {}", summary.newest(), name(*key as usize))
                        }
                        KeyWrite::DotAssigned(version) => {
                            format!("assigns version {version} to a write of {}", name(*key as usize))
                        }
                        KeyWrite::HintStored(summary) => {
                            format!("stores a hint for {} with version {}", name(*key as usize), summary.newest())
                        }
                        KeyWrite::HintDeleted => format!("deletes its hint for {}", name(*key as usize)),
                        KeyWrite::ReplicaDropped => format!("drops its replica of {}", name(*key as usize)),
                    };
                    writes.iter().map(description).collect::<Vec<_>>().join(", ")
                }
                (StoreOp::Read { .. } | StoreOp::ReadMetadata { .. }, Some(key)) => format!("reads {}", name(key)),
                (
                    StoreOp::Read { .. }
                    | StoreOp::Scan { .. }
                    | StoreOp::ReadMetadata { .. }
                    | StoreOp::ScanMetadata { .. },
                    _,
                ) => "reads rows".to_owned(),
            };
            Action::by_node(node, description)
        });
        if let Some(key) = read.filter(|_| token.owner == Owner::Replica) {
            self.report_served_key(cx, node, key);
        }
        if !matches!(op, StoreOp::Apply { .. }) {
            return completed.extend(self.submit_read(cx, node, token, op).map(|outcome| (token, outcome)));
        }
        let Process::Up(running) = &mut self.all[node].process else { return };
        let outcome = match op {
            StoreOp::Apply { steps } if running.has_disk_failed => {
                Some(running.store.holds(&steps).unwrap_or(StoreOutcome::Failed { error: StoreError::Io }))
            }
            op => running.store.submit(token, op),
        };
        match &outcome {
            None => {
                running.keys_waiting.push_back(keys);
                cx.observe(Observation::Logged { node, writes });
            }
            // An operation that completes before any batch is written is still only in the WAL's memory, unless it
            // changed nothing.
            Some(StoreOutcome::Applied { done, .. }) => {
                let is_unchanged = |done: &StepOutcome| matches!(done, StepOutcome::Merged { old, new } if old == new);
                if !done.iter().all(is_unchanged) {
                    cx.observe(Observation::Logged { node, writes });
                }
                report_completed_writes(cx, node, &keys, done);
            }
            Some(StoreOutcome::Found { .. } | StoreOutcome::Scanned { .. }) => unreachable!("a write returns no rows"),
            Some(StoreOutcome::Failed { error }) => on_store_error(cx, *error),
        }
        if running.store.needs_flush() {
            self.start_flush(cx, node);
        }
        if outcome.is_none() {
            self.report_disk_use(cx, node);
        }
        completed.extend(outcome.map(|outcome| (token, outcome)));
    }

    fn on_notice(&mut self, cx: &mut Context, node: usize, notice: Notice) {
        match notice {
            Notice::CoveragePoint(point) => cx.hit_coverage_point_as(self.all[node].role(), point),
            Notice::Identity(notice) => {
                if notice == IdentityNotice::Ready {
                    self.on_became_member(cx, node);
                }
                on_identity_notice(cx, node, notice);
            }
            Notice::Coordinator(_) if !cx.has_oracles() => {}
            Notice::Coordinator(notice) => self.on_coordinator_notice(cx, node, notice),
            Notice::Configuration(notice) => self.on_configuration_notice(cx, node, &notice),
            Notice::ConfigLog(ConfigLogNotice::Leads { term, .. }) => {
                cx.count_event("notice: a leader was elected");
                cx.observe(Observation::Elected { node, generation: self.all[node].generation, term });
            }
            Notice::Clock(notice) => on_clock_notice(cx, node, &notice),
            // Coverage points report these.
            Notice::Hints(_) | Notice::Membership(MembershipNotice::Suspected { .. }) => {}
            Notice::Membership(
                found @ (MembershipNotice::Down { node: peer } | MembershipNotice::Alive { node: peer }),
            ) => {
                let is_dead = matches!(found, MembershipNotice::Down { .. });
                cx.observe(Observation::MemberStateChanged {
                    at: cx.now,
                    by: node,
                    node: peer.0 as usize - 1,
                    is_dead,
                });
            }
            Notice::Chain(ChainNotice::Begun { call, request_id }) => {
                let (call, version) = (call.sequence as usize, version_of(self.all[node].cluster()));
                cx.observe(Observation::Chain(ChainEvent::Accepted { call, request_id, version }));
            }
            Notice::Chain(ChainNotice::Ordered { key, version, is_met, .. }) => {
                let description = if is_met {
                    "orders the update at the position"
                } else {
                    "finds a different value at the position"
                };
                cx.record_action(|_| Action::by_node(node, format!("{description} of version {version}, key {key:?}")));
            }
            Notice::Chain(ChainNotice::Committed { of, up_to }) => {
                self.check_chain_commit(cx, node, of, up_to);
                self.report_chain_commit(cx, node, of, up_to);
            }
            Notice::Chain(ChainNotice::AnsweredAlone { of }) => {
                cx.observe(Observation::LocalChainRead { node, place: PartitionRef::new(of.group, of.partition) });
            }
            Notice::Repair(notice) => self.on_repair_notice(cx, node, notice),
            Notice::ClockRefused { .. } => {
                cx.hit_coverage_point("notice: a peer's clock was rejected");
                cx.fault_had_effect(FaultKind::ClockSkew);
            }
        }
    }

    fn on_coordinator_notice(&self, cx: &mut Context, node: usize, notice: CoordinatorNotice) {
        match notice {
            CoordinatorNotice::Begun { call, request } => {
                let op = cx.oracles.op_of_call(call.sequence as usize);
                cx.record_action(|_| {
                    let request = Some(format!("{request:?}"));
                    Action { request, op, ..Action::by_node(node, "starts coordinating the request".to_owned()) }
                });
                cx.observe(Observation::RequestAccepted {
                    node,
                    call: call.sequence as usize,
                    counter: request.counter,
                });
            }
            // The call joined an existing request, which already represents its operation.
            CoordinatorNotice::Joined { .. } => {}
            CoordinatorNotice::RepairedInBackground => {
                cx.hit_coverage_point_as(
                    self.all[node].role(),
                    "notice: a lagging replica is repaired in the background",
                );
            }
            CoordinatorNotice::Forwarded { request, request_id } => {
                let generation = self.all[node].generation;
                cx.observe(Observation::Forwarded { node, generation, counter: request.counter, request_id });
            }
            CoordinatorNotice::TakenOver { request_id, request } => {
                cx.observe(Observation::ForwardedWriteAccepted { node, counter: request.counter, request_id });
            }
            CoordinatorNotice::Chosen { request, key, version } => {
                let (generation, key) = (self.all[node].generation, key_number(cx, &key));
                cx.observe(Observation::VersionAssigned { node, generation, counter: request.counter, key, version });
            }
            CoordinatorNotice::Withdrawn { request, version } => {
                cx.observe(Observation::VersionWithdrawn { node, counter: request.counter, version });
            }
            CoordinatorNotice::PhaseDone { request, key, phase, summary, replicas } => {
                let by = (node, request.counter);
                let cluster = self.all[node].cluster().expect("a coordinator has a cluster state");
                if let Some(location) = cluster.locate(&key) {
                    let config = &cluster.config_of(location.group, location.partition);
                    let partition = PartitionRef::new(location.group, location.partition);
                    let is_regional = |node: &NodeId| cluster.is_in_sync_for_region(partition, *node);
                    let regional: &Vec<NodeId> = &replicas.iter().copied().filter(is_regional).collect();
                    cx.observe(Observation::QuorumReached { by, phase, config, regional, repliers: &replicas });
                }
                let key = key_number(cx, &key);
                if cx.keys[key].is_register {
                    let repliers = &self.actors_of(&replicas);
                    cx.observe(Observation::PhaseDone { by, key, phase, summary, repliers });
                }
            }
        }
    }

    fn on_configuration_notice(&self, cx: &mut Context, node: usize, notice: &ConfigurationNotice) {
        match *notice {
            ConfigurationNotice::Configured { epoch } => {
                let cluster = self.all[node].cluster();
                let cluster = cluster.expect("a node that applied a change has a cluster state").without_learned();
                cx.observe(Observation::ConfigApplied { node, cluster: &cluster });
                cx.observe(Observation::Service {
                    at: cx.now,
                    event: ServiceEvent::Configured { node, cluster: &cluster },
                });
                if let Some(last) = self.all[node].running().and_then(|running| running.node.last_entry()) {
                    cx.observe(Observation::RaftLogEnd { node, read: cluster.last_applied(), last });
                }
                self.check_chains_served(cx, node, &cluster);
                self.report_purged_keys(cx, node);
                cx.outputs.push(NodeOutput::Configured { node: node as u32, epoch, cluster });
            }
            // Information from peers runs ahead of the changes that this node has applied, and the service relies only
            // on those.
            ConfigurationNotice::Learned { .. }
            | ConfigurationNotice::Member { .. }
            | ConfigurationNotice::Gap { .. }
            | ConfigurationNotice::Unfit { .. } => {}
        }
    }

    /// Handles a node becoming a full member, and checks whether it did so on a rolled-back disk.
    fn on_became_member(&mut self, cx: &mut Context, node: usize) {
        let Some(running) = self.all[node].running() else { return };
        let (Some(sender), Some(cluster)) = (running.node.sender(), running.node.cluster()) else { return };
        // Members that have left are not consulted, whatever they remember.
        let has_left = |id: &u32| cluster.member_row(NodeId(*id)).is_some_and(|row| !row.is_member());
        let members = self.all.len() - (1..=self.all.len() as u32).filter(has_left).count();
        let rollback =
            self.rollback_detection.as_mut().and_then(|detection| detection.on_became_member(node, sender.incarnation));
        if let Some((vouchers, known_epoch)) = rollback {
            // Nor is a member that is unknown both to this node and to all peers that accepted it.
            let members = if cluster.epoch() >= known_epoch { members.min(cluster.members_len()) } else { members };
            if 2 * (vouchers + 1) > members {
                cx.on_undetected_disk_loss(node);
            } else {
                cx.observe(Observation::ServingFromStaleDisk { node, vouchers });
            }
        }
    }

    /// Handles a process that starts to serve. If it serves only its region, checks whether its disk was rolled back.
    fn on_starts_serving(&mut self, cx: &mut Context, node: usize) {
        let (id, Some(running)) = (self.all[node].id, self.all[node].running_mut()) else { return };
        running.has_served = true;
        let cluster = running.node.cluster().expect("a node that serves has a cluster state");
        let is_peer = |peer: &NodeId| *peer != id && cluster.region(*peer) == cluster.region(id);
        let peers: Vec<NodeId> = cluster.members().map(|member| member.id).filter(is_peer).collect();
        let index = |peer: &NodeId| peer.0 as usize - 1;
        let is_regional = running.node.service() == Service::Region;
        if is_regional || cluster.admitted_incarnation(id).is_some() {
            cx.observe(Observation::TrustsRegion { node, peers: peers.iter().map(index).collect() });
        }
        let detection = self.rollback_detection.as_ref().filter(|_| is_regional);
        let Some(vouchers) = detection.and_then(|detection| detection.vouchers(node)) else { return };
        match peers.iter().all(|peer| cluster.is_lost(*peer) || vouchers.contains(&index(peer))) {
            true => {
                if let Some(copy) = detection.and_then(|detection| detection.copy(node)) {
                    cx.observe(Observation::Service { at: cx.now, event: ServiceEvent::ServesFromOldDisk(copy) });
                }
                cx.on_undetected_disk_loss(node);
            }
            false => cx.observe(Observation::ServingFromStaleDisk { node, vouchers: vouchers.len() }),
        }
    }

    /// Returns each of these nodes with the incarnation whose replies count.
    fn actors_of(&self, replicas: &[NodeId]) -> Vec<Actor> {
        let actor = |&node: &NodeId| Actor { node, incarnation: self.all[node.0 as usize - 1].incarnation };
        replicas.iter().map(actor).collect()
    }

    pub(crate) fn wake(&mut self, cx: &mut Context, node: usize) {
        let now = cx.now;
        let Host { process: Process::Up(running), clock, .. } = &mut self.all[node] else { return };
        if running.wake.is_some_and(|wake| wake <= now) {
            running.wake = None;
        }
        let due = running.node.next_deadline().is_some_and(|deadline| clock.real_time_of(deadline, 0) <= now);
        if due {
            self.feed_input(cx, node, Input::Tick);
        } else {
            self.schedule_wake(cx, node);
        }
    }

    pub(crate) fn schedule_wake(&mut self, cx: &mut Context, node: usize) {
        let generation = self.all[node].generation;
        let Host { process: Process::Up(running), clock, .. } = &mut self.all[node] else { return };
        let Some(deadline) = running.node.next_deadline() else { return };
        let at = clock.real_time_of(deadline, cx.now);
        if running.wake.is_none_or(|wake| at < wake) {
            running.wake = Some(at);
            cx.schedule_at(at, node, super::event::Event::Wake { node: node as u32, generation });
        }
    }
}

/// If `input` is a Raft heartbeat, returns its send time on the leader's clock.
fn heartbeat_sent_at(input: &Input) -> Option<Instant> {
    let Input::Message { message, .. } = input else { return None };
    let Body::ConfigLog(ConfigLogMessage::Heartbeat { sent, .. }) = message.body else { return None };
    Some(sent)
}

fn is_about_identity(message: &Message) -> bool {
    matches!(message.body, Body::Identity(_))
}

/// Returns whether an effect is real work, rather than a notice or part of the identity handshake.
fn is_real_work(effect: &Effect) -> bool {
    match effect {
        Effect::Send { message, .. } => !is_about_identity(message),
        Effect::Store { .. } | Effect::Reply { .. } => true,
        Effect::Notice(_) => false,
    }
}

/// Returns the key that a step writes and the effect on it, for the oracles.
fn written_key(cx: &mut Context, step: &Step) -> Option<(u32, KeyWrite)> {
    let (Step::Merge { row, .. } | Step::AssignDot { row, .. }) = step else { return None };
    if row.range.kind != RowKind::Data {
        return None;
    }
    let key = cx.keys.index_of(&row.key);
    if cx.keys[key].is_chained() {
        return None;
    }
    let written = match step {
        Step::AssignDot { put, .. } => {
            cx.observe(Observation::Merging { key, version: put.version, content: content_hash(&put.content) });
            KeyWrite::DotAssigned(put.version)
        }
        Step::Merge { record, .. } => {
            match record {
                // The tombstone of an expired value does not count as different content.
                Record::Stamped(VersionedValue { content: Content::Tombstone, expiry: Some(_), .. }) => {}
                Record::Stamped(VersionedValue { version, content, expiry: _ }) => {
                    cx.observe(Observation::Merging { key, version: *version, content: content_hash(content) });
                }
                Record::Siblings(siblings) => {
                    for Sibling { version, value, ends: _ } in siblings.values() {
                        let content = content_hash(&Content::Value(value.clone()));
                        cx.observe(Observation::Merging { key, version: *version, content });
                    }
                }
            }
            KeyWrite::Merged(record.summary())
        }
        Step::Put { .. }
        | Step::Delete { .. }
        | Step::DeleteRange { .. }
        | Step::Expire { .. }
        | Step::Settle { .. }
        | Step::Fact(_)
        | Step::Purge { .. }
        | Step::Backfill(_)
        | Step::WriteOff(_) => return None,
    };
    Some((key as u32, written))
}

/// Returns the effects of a step on hints and on dropped partitions.
fn hint_and_drop_writes(cx: &Context, tree: &SimTree, step: &Step) -> Vec<(u32, KeyWrite)> {
    match step {
        Step::Merge { row, record } if row.range.kind == RowKind::Hint => {
            vec![(cx.keys.index_of(&row.key) as u32, KeyWrite::HintStored(record.summary()))]
        }
        Step::AssignDot { row, put } if row.range.kind == RowKind::Hint => {
            vec![(cx.keys.index_of(&row.key) as u32, KeyWrite::HintStored(Summary::of_event(put.version)))]
        }
        Step::DeleteRange { range, .. } if range.kind == RowKind::Hint => {
            let is_in_partition =
                |key: &usize| cx.keys[*key].partition == PartitionRef::new(range.group, range.partition);
            (0..cx.keys.len()).filter(is_in_partition).map(|key| (key as u32, KeyWrite::HintDeleted)).collect()
        }
        // The node is no longer a replica of the partition. This forecast counts only if the node crashes before the
        // deletion completes: see `report_range_deletions`.
        Step::DeleteRange { range, after, bytes_max } if range.kind == RowKind::Data => {
            // The rows after this chunk stay, and count again if the partition moves back.
            let mut chunk = Piece::default();
            let mut rows = tree.rows(*range).filter(|(key, _)| Some(*key) > after.as_ref());
            let last = rows.find(|&(key, value)| chunk.push(key.clone(), value.clone(), *bytes_max));
            let is_dropped = |key: &usize| {
                cx.keys[*key].partition == PartitionRef::new(range.group, range.partition)
                    && last.is_none_or(|(last, _)| cx.keys[*key].key.bytes() <= last)
            };
            // A chunk with an unreadable row fails, and deletes nothing.
            if (0..cx.keys.len()).filter(is_dropped).any(|key| tree.is_damaged(&cx.keys[key].row())) {
                return Vec::new();
            }
            (0..cx.keys.len()).filter(is_dropped).map(|key| (key as u32, KeyWrite::ReplicaDropped)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the keys that a node writes off because it cannot read them.
fn written_off_keys(cx: &Context, tree: &SimTree, step: &Step) -> Vec<(u32, KeyWrite)> {
    let Step::WriteOff(off) = step else { return Vec::new() };
    let keys = (0..cx.keys.len()).filter(|&key| off.partitions.contains(&cx.keys[key].partition.into()));
    keys.filter(|&key| tree.is_damaged(&cx.keys[key].row())).map(|key| (key as u32, KeyWrite::ReplicaDropped)).collect()
}

fn key_number(cx: &Context, key: &Key) -> usize {
    cx.keys.index_of(key.bytes())
}

fn on_identity_notice(cx: &mut Context, node: usize, notice: IdentityNotice) {
    match notice {
        IdentityNotice::Ready => cx.hit_coverage_point("notice: ready"),
        IdentityNotice::AsksIn { node, incarnation } => {
            cx.hit_coverage_point("notice: a node asks to join");
            cx.outputs.push(NodeOutput::JoinRequest { node, incarnation });
        }
        IdentityNotice::PeerRefused { .. } => cx.hit_coverage_point("notice: a peer was refused"),
        IdentityNotice::Blank(reason) => {
            cx.hit_coverage_point("notice: a node is fenced");
            cx.observe(Observation::Fenced { node, reason });
        }
    }
}

fn on_clock_notice(cx: &mut Context, node: usize, notice: &ClockNotice) {
    let ClockNotice::Trust { is_trusted, .. } = *notice else { return };
    cx.observe(Observation::Chain(ChainEvent::TrustChanged { node, is_trusted }));
    if !is_trusted {
        cx.observe(Observation::ClockDistrusted);
        [FaultKind::ClockSkew, FaultKind::ClockStep].into_iter().for_each(|kind| cx.fault_had_effect(kind));
    }
}

fn version_of(cluster: Option<&ClusterState>) -> ClusterVersion {
    cluster.map_or(ClusterVersion::INITIAL, ClusterState::version)
}

/// Handles a node's reply to a call.
fn on_reply(cx: &mut Context, node: usize, cluster: Option<&ClusterState>, call: CallId, response: ClientResponse) {
    if let Some(op) = cx.frontend.as_ref().map(|calls| calls.op_of(node, call)) {
        cx.record_action(|_| answer_action(node, op, &response.outcome));
    }
    if let Some(calls) = &mut cx.frontend {
        return calls.on_response(cx.now, node, call, response);
    }
    if call.sequence >= Context::FIRST_SCAN_CALL {
        cx.record_action(|_| {
            let answer = match response.outcome.page().cloned() {
                Ok(page) => format!("{:?}", page.entries.iter().map(|entry| &entry.key).collect::<Vec<_>>()),
                Err(_) => describe_with_variant(&response.outcome),
            };
            Action::by_node(node, format!("answers a scan with {answer}"))
        });
        return cx.outputs.push(NodeOutput::ScanReply { call, response: Box::new(response) });
    }
    let number = call.sequence as usize;
    let op = cx.oracles.op_of_call(number);
    cx.record_action(|_| answer_action(node, op, &response.outcome));
    cx.observe(Observation::Answered { node, call: number, response: &response, cluster });
    if let Some(cluster) = cluster {
        let event = ServiceEvent::Answered { call: number, outcome: &response.outcome, cluster };
        cx.observe(Observation::Service { at: cx.now, event });
    }
    let version = version_of(cluster);
    cx.observe(Observation::Chain(ChainEvent::Answered { node, call: number, response: &response, version }));
    if op.is_some() {
        cx.outputs.push(NodeOutput::Reply { call: number as u32, reply: CallResult::Response(Box::new(response)) });
    }
}

fn answer_action(node: usize, op: Option<u32>, outcome: &Outcome) -> Action {
    let parts = match outcome {
        Outcome::Values(values) => values.iter().map(|value| Blob(value.clone()).to_string()).collect(),
        outcome => vec![describe_with_variant(outcome)],
    };
    Action { op, ..Action::by_node(node, format!("answers {}", parts.join(", "))) }
}
