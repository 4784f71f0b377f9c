//! One step of one node: hands it an input, reports to the oracles, and carries out its effects.

use super::context::{Context, NodeOutput};
use super::event::CallResult;
use super::machine::host::{Host, Process};
use super::machine::hosts::Hosts;
use super::machine::votes::RaftPromise;
use super::probes::merkle::hashes_in_request;
use super::store_ops::CompletedOps;
use crate::action::{Action, describe_with_variant};
use crate::oracle::{ChainEvent, NodeEvent, Observation, Property, ServiceEvent, is_epoch_mismatch, node_id_at};
use quorate_core::cluster::{ClusterState, ClusterVersion};
use quorate_core::io::effect::{ClientResponse, ClockNotice, Notice, Outcome, Unavailable};
use quorate_core::io::message::{Body, ConfigLogMessage, Message, RepairMessage};
use quorate_core::io::storage_op::StoreOutcome;
use quorate_core::types::id::{CallId, NodeId, Owner};
use quorate_core::types::time::{Instant, Now};
use quorate_core::{Effect, Effects, IdentityStatus, Input, Service};
use quorate_traces::NodeTrace;
use quorate_traces::names::Blob;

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
        while let Some((peer, queue)) = self.network.next_queue_report(cx.now, node as u32) {
            if !self.step_node(cx, node, Input::PeerQueue { peer: NodeId(peer + 1), queue }, &mut completed) {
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

        // A node with a broken disk cannot store the newer configuration, and must fail the request at once.
        let host = &self.all[node];
        let has_broken_disk =
            || host.running().is_some_and(|it| it.node.write_limits().broken_disks.contains(&host.id));
        let is_mismatch_reply = is_epoch_mismatch(&input) && !has_broken_disk();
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
                let trace = trace.get_or_insert_with(|| NodeTrace::new(&running.node, ""));
                running.node.accept(read, input.clone(), effects);
                trace.record(read, input, effects);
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
        let Some(detection) = self.rollback_detection.as_mut().filter(|_| is_regional) else { return };
        detection.on_serves_region(node);
        let Some(vouchers) = detection.vouchers(node) else { return };
        match peers.iter().all(|peer| cluster.is_lost(*peer) || vouchers.contains(&index(peer))) {
            true => cx.on_undetected_disk_loss(node, detection.compares_chains(node)),
            false => cx.observe(Observation::ServingFromStaleDisk { node, vouchers: vouchers.len() }),
        }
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
        // The backfill advances after any input.
        Effect::Store { token, .. } => token.owner != Owner::Backfill,
        Effect::Reply { .. } => true,
        Effect::Notice(_) => false,
    }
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
    cx.observe(Observation::Chain(ChainEvent::Answered { node, call: number, response: &response }));
    let is_refused = match response.outcome {
        Outcome::Unavailable(Unavailable::Starting | Unavailable::Blank) => true,
        // A refused retry is indeterminate, because the earlier attempt may have taken effect.
        Outcome::Unknown => cx.oracles.is_retried(number),
        _ => false,
    };
    if let Some(cluster) = cluster.filter(|cluster| cluster.version() < ClusterVersion(3) && !is_refused) {
        let reason =
            format!("{} answered {:?} at cluster version {}", node_id_at(node), response.outcome, cluster.version());
        cx.observe(Observation::OperationFailed { property: Property::VersionGate, reason });
    }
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
