//! The simulated clients: their requests, their timeouts and their handling of responses.
//!
//! A client runs one operation at a time. An operation may take several calls: a retry with the same request ID at the
//! same coordinator while the first call is still open, or a retry that presents the version named in a response with
//! an unknown outcome. In the history they form one operation, from the first call to the last response.
//!
//! A call belongs to a connection, and therefore to one process. If that process dies, the call is reset and is not
//! resent to the next process. A client that times out closes its connection, and the node is told.

mod bursts;
mod failover;
mod full_checks;
mod request_ids;
mod requests;
mod scans;
mod transactions;

use super::context::{Context, NodeOutput};
use super::event::{Call, CallResult, Event, OpId};
use super::machine::clock::correct_time;
use super::machine::hosts::Hosts;
use crate::history::{Ending, OpRecord};
use crate::oracle::{ChainEvent, Observation, ServiceEvent};
use crate::rng::{Purpose, SplitMix, Stream};
use crate::table::Table;
use bytes::Bytes;
use failover::Failover;
use quorate_core::Input;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::id::{CallId, NodeId};
use quorate_core::types::keyspace::Versions;
use quorate_core::types::version::{CausalContext, Summary, Version};
use quorate_traces::{FaultKind, Latency, Level, Op, OpKind, Plan, Retry, Timeouts, TransactionPlan};
use request_ids::SentId;
use requests::forged_version;
use scans::Scans;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use transactions::Absence;

/// The timeout of the requests that check the data at the end of a run, if the plan's own may be too short for them.
const FINAL_REQUEST_TIMEOUT: u64 = 60_000_000;

/// All clients, with their operations and calls.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Clients {
    clients: Vec<Client>,
    /// The seed from which client latencies are derived.
    seed: u64,
    latency: Latency,
    timeout: Timeouts,
    /// The plan's operations, followed by those added during the run.
    #[serde(with = "crate::as_json")]
    ops: Arc<Vec<Op>>,
    planned: u32,
    /// The plan's transactions, by operation number.
    #[serde(with = "crate::as_json")]
    transactions: Arc<BTreeMap<u32, TransactionPlan>>,
    /// See [`quorate_traces::Plan::wrong_ids_every`].
    wrong_ids_every: Option<u32>,
    has_small_client_table: bool,
    /// See [`quorate_traces::Plan::newest_reads_every`].
    newest_reads_every: Option<u32>,
    /// The think times of an experiment. `None` in other runs.
    think_times: Option<Vec<u64>>,
    failover: Option<Failover>,
    /// Whether the operations that are added during the run have [`FINAL_REQUEST_TIMEOUT`].
    pub(super) has_long_final_timeout: bool,
    /// The time at which a planned operation last ended.
    pub(crate) last_planned_end: u64,
    /// The number for the next operation that is added during the run.
    next_number: u32,
    /// The key number of each operation.
    op_keys: Table<u32>,
    progress: Table<Progress>,
    calls: Table<CallRecord>,
    pub(crate) scans: Scans,
}

/// One client.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Client {
    /// Operations that became due while the client was busy.
    waiting: VecDeque<u32>,
    active: Option<u32>,
    /// The end of its think time.
    ready_at: u64,
    /// Whether any of the client's operations sends a causal context. Only then are contexts stored.
    sends_context: bool,
    /// For each chain key, the value that the client last saw, or `None` if the key was absent.
    last_values: BTreeMap<u32, Option<Bytes>>,
    /// For each chain key, the version that the client last read or wrote.
    last_versions: BTreeMap<u32, Version>,
    /// For each key, the version that the client last saw and the context token that it received. The token must stand
    /// for that version.
    seen: BTreeMap<u32, (Summary, CausalContext)>,
}

/// One call: a single attempt at an operation.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct CallRecord {
    op: u32,
    node: u32,
    /// The generation of the process that the connection leads to.
    generation: u32,
    /// The attempt number within the operation.
    attempt: u32,
    /// Whether the node has received the call and not yet answered.
    open: bool,
}

/// The state of one operation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Progress {
    invoke: u64,
    ret: Option<u64>,
    /// The outcome, or `None` until the operation ends.
    ending: Option<Ending>,
    version: Option<Version>,
    /// The values that a read returned. For a key with siblings, all of them.
    values: Vec<Bytes>,
    acks: u8,
    hints: u8,
    via: u32,
    /// The calls that may still be answered.
    outstanding: Vec<u32>,
    attempts: u32,
    /// The number of messages between client and node so far.
    messages: u32,
    /// Whether any of the calls may have taken effect.
    may_have_effect: bool,
    /// The version named in a response with an unknown outcome.
    named_version: Option<Version>,
    retried: bool,
    /// Whether a node has refused the request for a reason that holds on every node.
    is_invalid: bool,
    /// The extra latency to a node in another region, after a failover.
    detour: u64,
    sent_id: SentId,
    /// The client's causal context at the start of the operation, if it sends one. All calls send the same.
    context: Option<(Summary, CausalContext)>,
    /// The value that a compare-and-set expects, and (`found`) the value that it found instead.
    expected: Option<Bytes>,
    found: Option<Option<Bytes>>,
    /// The version that a transaction watches.
    watched: Option<Version>,
    /// For a read of a missing chain key, when it was missing. A transaction that watches that read has a copy.
    absence: Option<Absence>,
    /// The key's earlier value, if the response to a successful write showed it.
    replaced: Option<Option<Bytes>>,
}

impl Clients {
    pub(crate) fn new(cx: &Context) -> Self {
        let plan: &Plan = &cx.plan;
        let count = plan.ops.iter().map(|op| op.client + 1).max().unwrap_or(0);
        let mut clients = vec![Client::default(); count as usize];
        plan.ops.iter().filter(|op| op.context).for_each(|op| clients[op.client as usize].sends_context = true);
        Self {
            clients,
            wrong_ids_every: plan.wrong_ids_every,
            has_small_client_table: plan.chain_clients_max.is_some(),
            newest_reads_every: plan.newest_reads_every,
            think_times: plan.experiment.as_ref().map(|it| it.think_times.clone()),
            failover: plan.experiment.as_ref().and_then(|it| it.failover_time).map(Failover::new),
            has_long_final_timeout: cx.allows_overload(),
            transactions: Arc::new(plan.transactions.iter().map(|it| (it.of, it.clone())).collect()),
            seed: Stream::new(plan.shape.seed, Purpose::Client, 0).next_u64(),
            latency: plan.shape.net.client_latency,
            timeout: plan.shape.timeouts.clone(),
            ops: Arc::new(plan.ops.clone()),
            planned: plan.ops.len() as u32,
            last_planned_end: 0,
            next_number: plan.ops.iter().map(|op| op.op).max().unwrap_or(0) + 1,
            op_keys: plan.ops.iter().map(|op| cx.keys.index_of(&op.key.0) as u32).collect(),
            progress: Table::filled(Progress::default(), plan.ops.len()),
            calls: Table::default(),
            scans: Scans::new(plan),
        }
    }

    /// Schedules all operations and scans of the plan.
    pub(crate) fn schedule(&self, cx: &mut Context) {
        for (index, op) in self.ops.iter().enumerate() {
            cx.schedule_at(op.at, 0, Event::Op { op: OpId { index: index as u32, number: op.op } });
        }
        self.scans.schedule(cx);
    }

    /// Derives latencies from another seed from now on.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.seed = Stream::new(seed, Purpose::Client, 0).next_u64();
    }

    fn op_id(&self, op: u32) -> OpId {
        OpId { index: op, number: self.ops[op as usize].op }
    }

    fn call_name(&self, call: u32) -> Call {
        let CallRecord { op, node, attempt, .. } = self.calls[call as usize];
        Call { index: call, node, op: self.ops[op as usize].op, attempt }
    }

    /// Returns an operation as planned, and the number of its key.
    pub(crate) fn op(&self, op: u32) -> (&Op, u32) {
        (&self.ops[op as usize], self.op_keys[op as usize])
    }

    pub(crate) fn ending(&self, op: u32) -> Option<Ending> {
        self.progress[op as usize].ending
    }

    /// Returns the number of operations.
    pub(crate) fn count(&self) -> usize {
        self.ops.len()
    }

    /// Returns the number of operations and scans that have not ended.
    pub(crate) fn open_count(&self) -> usize {
        self.progress.iter().filter(|progress| progress.ending.is_none()).count() + self.scans.open_count()
    }

    pub(crate) fn are_done(&self) -> bool {
        self.progress.iter().all(|progress| progress.ending.is_some()) && self.scans.open_count() == 0
    }

    /// Returns the latency of the next message between an operation's client and its node. It is independent of all
    /// other operations.
    fn op_latency(&mut self, op: u32) -> u64 {
        let progress = &mut self.progress[op as usize];
        progress.messages += 1;
        let identity = u64::from(self.ops[op as usize].op) << 20 ^ u64::from(progress.messages);
        SplitMix(self.seed ^ identity.rotate_left(24)).latency(&self.latency) + progress.detour
    }

    /// Starts an operation that has become due, or queues it if its client is busy.
    pub(crate) fn op_due(&mut self, cx: &mut Context, hosts: &Hosts, op: u32) {
        let client = &mut self.clients[self.ops[op as usize].client as usize];
        match client.active {
            Some(_) => client.waiting.push_back(op),
            None if cx.now < client.ready_at => cx.schedule_at(client.ready_at, 0, Event::Op { op: self.op_id(op) }),
            None => self.begin_op(cx, hosts, op),
        }
    }

    fn begin_op(&mut self, cx: &mut Context, hosts: &Hosts, op: u32) {
        let planned_op = &self.ops[op as usize];
        self.clients[planned_op.client as usize].active = Some(op);
        let via = self.route(cx, hosts, op).expect("no node has been tried yet");
        let (gone, retry, is_forged) = (planned_op.gone, planned_op.retry, planned_op.forged.is_some());
        let context = self.context_of(op, cx.now);
        let planned_op = &self.ops[op as usize];
        let expected = match planned_op.what {
            OpKind::Swap => {
                self.clients[planned_op.client as usize].last_values.get(&self.op_keys[op as usize]).cloned().flatten()
            }
            _ => None,
        };
        let key = self.op_keys[op as usize];
        let last_version = self.clients[planned_op.client as usize].last_versions.get(&key).copied();
        let absence = self.watched_absence(op);
        let last_version = absence.map(|absence| absence.version).or(last_version);
        let watched = self.transaction_plan(op).filter(|plan| plan.watch).map(|_| last_version.unwrap_or_default());
        self.progress[op as usize] = Progress {
            invoke: cx.now,
            via,
            context: context.clone(),
            expected,
            watched,
            absence,
            ..Progress::default()
        };
        let (need, context) = (self.required_replicas(cx, op), context.map(|(seen, _)| seen));
        let Op { lasts: ttl, level, .. } = self.ops[op as usize];
        let is_sloppy = cx.keys[self.op_keys[op as usize] as usize].keyspace.sloppy
            && !matches!(level, Level::All | Level::Replicas(_) | Level::EachQuorum);
        hosts.count_pairs(cx, self.ops[op as usize].what.into());
        cx.observe(Observation::OpStarted { op, record: &self.record_of(cx, op), need, is_sloppy, context, ttl });
        if cx.keys[key as usize].is_chained() && cx.oracles.follows_chain_logs() {
            let (key, request, at) = (key as usize, self.chain_request(op), correct_time(cx.now));
            cx.observe(Observation::Chain(ChainEvent::OpStarted { op, key, request, at }));
        }
        self.choose_id(cx, hosts, op);
        let call = self.send_call(cx, hosts, op, via);
        if is_forged {
            cx.audit.fired(FaultKind::ClientForged);
        }
        if let Some(after) = gone {
            cx.audit.fired(FaultKind::ClientGone);
            cx.schedule_at(cx.now + after, via as usize, Event::ClientTimeout { call });
        }
        if let Some(Retry::SameId { after }) = retry {
            cx.schedule_at(cx.now + after, via as usize, Event::Retry { op: self.op_id(op) });
        }
    }

    /// Sends one call for `op` to node `via`.
    fn send_call(&mut self, cx: &mut Context, hosts: &Hosts, op: u32, via: u32) -> Call {
        let call = self.calls.len() as u32;
        let generation = hosts.generation(via as usize);
        let progress = &mut self.progress[op as usize];
        let attempt = progress.attempts;
        progress.attempts += 1;
        progress.outstanding.push(call);
        progress.via = via;
        if self.failover.is_some() {
            let own = self.ops[op as usize].via.0 - 1;
            progress.detour = cx.layout.region_penalty(own, via, cx.plan.shape.net.region_penalty);
        }
        self.calls.push(CallRecord { op, node: via, generation, attempt, open: false });
        cx.observe(Observation::CallSent { op });
        let (latency, call) = (self.op_latency(op), self.call_name(call));
        cx.schedule_at(cx.now + latency, via as usize, Event::CallArrives { call });
        let Timeouts { client, request, .. } = self.timeout;
        // Operations added during the run, such as the final reads, wait for their responses even if the plan's clients
        // time out early.
        let timeout = match &self.failover {
            _ if op >= self.planned => client.max(10 * self.own_timeout(op).unwrap_or(request)),
            Some(failover) => client.min(failover.deadline(&self.progress[op as usize]).saturating_sub(cx.now)),
            None => client,
        };
        cx.schedule_at(cx.now + timeout, via as usize, Event::ClientTimeout { call });
        call
    }

    /// Returns the timeout that an operation sends, in place of the node's.
    fn own_timeout(&self, op: u32) -> Option<u64> {
        (self.has_long_final_timeout && op >= self.planned).then_some(FINAL_REQUEST_TIMEOUT)
    }

    /// Handles the arrival of a call. Returns the input for the node, if the process is still running.
    pub(crate) fn on_call_arrived(&mut self, cx: &mut Context, hosts: &Hosts, call: u32) -> Option<Input> {
        let CallRecord { op, node, generation, .. } = self.calls[call as usize];
        if !hosts.is_running(node as usize, generation) {
            self.schedule_result(cx, call, CallResult::NoConnection);
            return None;
        }
        let request = self.request(cx, op, call);
        self.calls[call as usize].open = true;
        cx.observe(Observation::CallArrived { call: call as usize });
        if let Some(cluster) = hosts.all[node as usize].cluster().filter(|_| cx.oracles.has_service_level()) {
            hosts.report_conditions(cx);
            let bytes = self.ops[op as usize].value.as_ref().map_or(0, |value| value.0.len() as u64);
            let need = self.required_replicas(cx, op);
            let (level, has_ttl) = (self.ops[op as usize].level, self.ops[op as usize].lasts.is_some());
            let (call, node) = (call as usize, node as usize);
            let event = ServiceEvent::Arrived { call, node, need, level, bytes, has_ttl, cluster };
            cx.observe(Observation::Service { at: cx.now, event });
        }
        Some(Input::Client { call: self.id_of(call), request: request.into() })
    }

    fn id_of(&self, call: u32) -> CallId {
        let op = self.calls[call as usize].op;
        CallId { connection: u64::from(self.ops[op as usize].client), sequence: u64::from(call) }
    }

    /// Handles a node's reply or crash, which reaches the affected clients after a delay.
    pub(crate) fn on_node_output(&mut self, cx: &mut Context, output: NodeOutput) {
        match output {
            NodeOutput::Reply { call, reply: result } => {
                self.calls[call as usize].open = false;
                self.schedule_result(cx, call, result);
            }
            NodeOutput::ScanReply { call, response } => self.scans.on_response(cx, call, &response),
            NodeOutput::Reset { node } => {
                for call in 0..self.calls.len() {
                    if self.calls[call].node == node && self.calls[call].open {
                        self.calls[call].open = false;
                        cx.observe(Observation::CallReset { call });
                        self.schedule_result(cx, call as u32, CallResult::Reset);
                    }
                }
            }
            NodeOutput::JoinRequest { .. } | NodeOutput::Configured { .. } | NodeOutput::Started { .. } => {
                unreachable!("these outputs are routed to the configuration service")
            }
        }
    }

    fn schedule_result(&mut self, cx: &mut Context, call: u32, result: CallResult) {
        let CallRecord { op, node, .. } = self.calls[call as usize];
        let at = cx.now + self.op_latency(op);
        cx.schedule_at(at, node as usize, Event::CallReturns { call: self.call_name(call), result });
    }

    /// Handles the result of a call at its client.
    pub(crate) fn on_call_result(&mut self, cx: &mut Context, hosts: &Hosts, call: u32, result: CallResult) {
        let op = self.calls[call as usize].op;
        let progress = &mut self.progress[op as usize];
        let Some(at) = progress.outstanding.iter().position(|&open| open == call) else { return };
        progress.outstanding.swap_remove(at);
        match result {
            CallResult::Reset => progress.may_have_effect = true,
            CallResult::NoConnection => {}
            CallResult::Response(response) => {
                let ClientResponse { outcome, version, context, acks, via: _, hints, .. } = *response;
                let refused = matches!(outcome, Outcome::Refused(_));
                if self.ops[op as usize].forged.is_some_and(|ahead| refused || version > forged_version(cx.now, ahead))
                {
                    cx.fault_had_effect(FaultKind::ClientForged);
                }
                if outcome == Outcome::Missing && self.ops[op as usize].what == OpKind::Get {
                    self.record_absence(cx, hosts, call, version);
                }
                let progress = &mut self.progress[op as usize];
                (progress.acks, progress.hints) = (acks, hints);
                match outcome {
                    Outcome::Values(values) => {
                        progress.values = values.iter().cloned().collect();
                        return self.finish(cx, hosts, op, Ending::Ok, Some((version, context)));
                    }
                    Outcome::Unmet { .. } | Outcome::Evaluated { is_applied: false, .. } => {
                        self.progress[op as usize].found = self.previous_value(op, &outcome);
                        return self.finish(cx, hosts, op, Ending::Failed, None);
                    }
                    Outcome::Changed { .. } | Outcome::Evaluated { is_applied: true, .. } => {
                        self.progress[op as usize].replaced = self.previous_value(op, &outcome);
                        return self.finish(cx, hosts, op, Ending::Ok, Some((version, context)));
                    }
                    Outcome::Missing | Outcome::Stored => {
                        return self.finish(cx, hosts, op, Ending::Ok, Some((version, context)));
                    }
                    Outcome::Page(_) => unreachable!("scans have their own calls"),
                    Outcome::Unknown => {
                        progress.may_have_effect = true;
                        progress.named_version =
                            Some(version).filter(|version| !version.is_absent()).or(progress.named_version);
                    }
                    Outcome::Unavailable(_) | Outcome::Overloaded { .. } => {}
                    Outcome::Refused(_) => progress.is_invalid = true,
                }
            }
        }
        self.retry_or_finish(cx, hosts, op);
    }

    /// Continues an operation that has not succeeded: waits for its other calls, retries it, or ends it.
    fn retry_or_finish(&mut self, cx: &mut Context, hosts: &Hosts, op: u32) {
        if !self.progress[op as usize].outstanding.is_empty() {
            return;
        }
        if let Some(via) = self.fail_over(cx, hosts, op) {
            self.send_call(cx, hosts, op, via);
            return;
        }

        let progress = &mut self.progress[op as usize];
        let planned_op = &self.ops[op as usize];
        let is_retry_safe = progress.named_version.is_some() || planned_op.id && progress.may_have_effect;
        if let (Some(Retry::Present { after, .. }), true, false) = (planned_op.retry, is_retry_safe, progress.retried) {
            progress.retried = true;
            return cx.schedule_at(cx.now + after, 0, Event::Retry { op: self.op_id(op) });
        }
        let is_read = planned_op.what == OpKind::Get;
        let (ending, named_version) = match progress.may_have_effect && !is_read {
            true => (Ending::Unknown, progress.named_version),
            false => (Ending::Failed, None),
        };
        self.finish(cx, hosts, op, ending, named_version.map(|version| (version, CausalContext::EMPTY)));
    }

    /// Retries an operation.
    pub(crate) fn retry(&mut self, cx: &mut Context, hosts: &Hosts, op: u32) {
        let progress = &self.progress[op as usize];
        if progress.ending.is_some() {
            return;
        }
        match self.ops[op as usize].retry {
            Some(Retry::Present { via, .. }) => {
                cx.audit.fired(FaultKind::ClientRetry);
                cx.fault_had_effect(FaultKind::ClientRetry);
                self.send_call(cx, hosts, op, via.0 - 1);
            }
            Some(Retry::SameId { .. }) => {
                let Some(&first) = progress.outstanding.first() else { return };
                let CallRecord { node, generation, .. } = self.calls[first as usize];
                cx.audit.fired(FaultKind::ClientRetry);
                if hosts.generation(node as usize) == generation {
                    cx.fault_had_effect(FaultKind::ClientRetry);
                    self.send_call(cx, hosts, op, node);
                }
            }
            None => unreachable!("only operations with a retry policy are retried"),
        }
    }

    /// Handles a client's timeout for a call.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context, hosts: &Hosts, call: u32) {
        let CallRecord { op, node, .. } = self.calls[call as usize];
        let progress = &mut self.progress[op as usize];
        let Some(at) = progress.outstanding.iter().position(|&open| open == call) else { return };
        progress.outstanding.swap_remove(at);
        progress.may_have_effect = true;
        if self.ops[op as usize].gone.is_some() {
            cx.fault_had_effect(FaultKind::ClientGone);
        }
        let at = cx.now + self.op_latency(op);
        cx.schedule_at(at, node as usize, Event::ClientGone { call: self.call_name(call) });
        self.retry_or_finish(cx, hosts, op);
    }

    /// Returns whether the client of a call still waits for its result.
    pub(crate) fn is_waiting_for(&self, call: u32) -> bool {
        self.progress[self.calls[call as usize].op as usize].outstanding.contains(&call)
    }

    /// Returns the input that tells a node that a call was abandoned, if the process is still running.
    pub(crate) fn on_client_gone(&mut self, cx: &mut Context, hosts: &Hosts, call: u32) -> Option<Input> {
        let CallRecord { node, generation, .. } = self.calls[call as usize];
        if !hosts.is_running(node as usize, generation) {
            return None;
        }
        self.calls[call as usize].open = false;
        cx.observe(Observation::CallAbandoned { call: call as usize });
        Some(Input::ClientGone { call: self.id_of(call) })
    }

    /// Ends an operation. `seen` is the version named in its response, with the context token that the client received.
    fn finish(
        &mut self,
        cx: &mut Context,
        hosts: &Hosts,
        op: u32,
        ending: Ending,
        seen: Option<(Version, CausalContext)>,
    ) {
        let (key, client) = (self.op_keys[op as usize], self.ops[op as usize].client as usize);
        let progress = &mut self.progress[op as usize];
        assert!(progress.ending.is_none(), "an operation must end only once");
        progress.ending = Some(ending);
        progress.version = seen.as_ref().map(|(version, _)| *version);
        let mut values = progress.values.clone();
        progress.ret = (ending != Ending::Unknown).then_some(cx.now);
        progress.outstanding.clear();
        if op < self.planned {
            self.last_planned_end = cx.now;
        }
        let (info, is_read) = (&cx.keys[key as usize], self.ops[op as usize].what == OpKind::Get);
        // Trust the token only where the version alone cannot express what the client has seen.
        let summary_of = |(version, context): &(Version, CausalContext)| match info.versions {
            Versions::Replica if is_read => context.summary().clone(),
            Versions::Clock if ending == Ending::Ok => context.summary().clone(),
            Versions::Replica | Versions::Clock | Versions::Quorum | Versions::Head => info.summary_of(*version),
        };
        // The context of such a read leaves out the other siblings, so it is no measure of how recent the read is.
        let is_partial = self.is_newest_only(cx, op);
        if is_partial {
            values.truncate(1);
        }
        let summary = seen.as_ref().filter(|_| !is_partial).map(summary_of);
        if let (Ending::Ok, Some((version, context)), true) = (ending, seen, self.clients[client].sends_context) {
            let read = if is_partial { Summary::ABSENT } else { Summary::of(version) };
            self.clients[client].seen.insert(key, (read, context));
        }
        cx.observe(Observation::OpEnded { op, record: &self.record_of(cx, op), seen: summary, values: &values });
        if cx.keys[key as usize].is_chained() {
            let Progress { found, replaced, .. } = &self.progress[op as usize];
            let (has_failed, before) = (ending == Ending::Failed, found.clone().or_else(|| replaced.clone()));
            cx.observe(Observation::Chain(ChainEvent::OpEnded { op, has_failed, before }));
            self.remember_chain_value(op, ending);
        }
        self.check_history_after(cx, op);
        let pause = self.think_times.as_ref().and_then(|times| times.get(client.checked_rem(times.len())?));
        let client = &mut self.clients[client];
        (client.active, client.ready_at) = (None, cx.now.saturating_add(pause.copied().unwrap_or(0)));
        if let Some(next) = client.waiting.pop_front() {
            self.op_due(cx, hosts, next);
        }
    }

    /// Returns all values that an operation has read.
    pub(crate) fn values_read(&self, op: u32) -> &[Bytes] {
        &self.progress[op as usize].values
    }

    /// Records the value and the version that the client last saw for a chain key.
    fn remember_chain_value(&mut self, op: u32, ending: Ending) {
        let (planned_op, progress) = (&self.ops[op as usize], &self.progress[op as usize]);
        if let Some(version) = progress.version.filter(|version| !version.is_absent()) {
            self.clients[planned_op.client as usize].last_versions.insert(self.op_keys[op as usize], version);
        }
        let held = match (planned_op.what, ending, &progress.found) {
            (_, _, Some(found)) => found.clone(),
            (OpKind::Get, Ending::Ok, _) => progress.values.first().cloned(),
            (OpKind::Put | OpKind::Swap, Ending::Ok, _) => self.written_value(op),
            (OpKind::Delete, Ending::Ok, _) => None,
            _ => return,
        };
        self.clients[planned_op.client as usize].last_values.insert(self.op_keys[op as usize], held);
    }

    /// Adds an operation beyond the plan, due now and with its own client. It writes `value`, or reads if that is
    /// `None`.
    pub(crate) fn add_op(
        &mut self,
        cx: &mut Context,
        hosts: &Hosts,
        key: u32,
        via: NodeId,
        level: Level,
        value: Option<Bytes>,
    ) -> u32 {
        let op = Op {
            at: cx.now,
            op: self.next_number,
            client: self.clients.len() as u32,
            what: if value.is_some() { OpKind::Put } else { OpKind::Get },
            key: quorate_traces::names::Blob(cx.keys[key as usize].key.bytes().clone()),
            value: value.map(quorate_traces::names::Blob),
            lasts: None,
            via,
            level,
            context: false,
            forged: None,
            id: false,
            gone: None,
            retry: None,
        };
        self.clients.push(Client::default());
        self.start_added_op(cx, hosts, op)
    }

    /// Adds an operation with the number `next_number`, which is due now. Returns its index.
    fn start_added_op(&mut self, cx: &mut Context, hosts: &Hosts, op: Op) -> u32 {
        let index = self.ops.len() as u32;
        self.next_number += 1;
        self.op_keys.push(cx.keys.index_of(&op.key.0) as u32);
        Arc::make_mut(&mut self.ops).push(op);
        self.progress.push(Progress::default());
        self.op_due(cx, hosts, index);
        index
    }

    /// Returns the history of all operations that have started.
    pub(crate) fn history(&self, cx: &Context) -> Vec<OpRecord> {
        self.started_ops().map(|op| self.record_of(cx, op)).collect()
    }

    fn started_ops(&self) -> impl Iterator<Item = u32> {
        let has_started = |progress: &Progress| progress.invoke > 0 || progress.ending.is_some();
        (0..).zip(self.progress.iter()).filter(move |(_, progress)| has_started(progress)).map(|(op, _)| op)
    }

    pub(crate) fn record_of(&self, cx: &Context, op: u32) -> OpRecord {
        let (planned_op, progress) = (&self.ops[op as usize], &self.progress[op as usize]);
        OpRecord {
            op: planned_op.op,
            client: planned_op.client,
            key: self.op_keys[op as usize],
            what: planned_op.what,
            value: match planned_op.what {
                OpKind::Get => progress.values.first().cloned(),
                OpKind::Put | OpKind::Swap => self.written_value(op),
                OpKind::Delete | OpKind::Expire => None,
            },
            invoke: progress.invoke,
            ret: progress.ret,
            ending: progress.ending.unwrap_or(Ending::Unknown),
            version: progress.version.or_else(|| cx.oracles.version_of(op)),
            via: NodeId(progress.via + 1),
            acks: progress.acks,
            hints: progress.hints,
            expected: progress.expected.clone(),
            found: progress.found.clone(),
        }
    }
}
