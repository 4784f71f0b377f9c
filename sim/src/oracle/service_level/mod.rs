//! Service level oracle: every request that the machines and links allow must succeed within the request timeout, and
//! background work must finish in time.
//!
//! A node that refuses everything is safe, so the safety oracles cannot see this. The bounds are those of the manual's
//! page on consistency. They hold for the server's default settings, and so apply to plans with
//! [`quorate_traces::Plan::realistic`], until their faults heal. A fault of unknown effect is charged to the nodes
//! that it touches, and the others owe what they would if those were dead.
//!
//! | file | contents |
//! |---|---|
//! | conditions.rs | the true state of machines and links, and each node's role under it |
//! | requests.rs, chain_requests.rs, clocks.rs, clock_history.rs | which requests must succeed, and which must fail |
//! | answers.rs | the check of each answer, and of its latency, against that duty |
//! | progress.rs, slow_members.rs | deadlines for hints, rebuilds and voter changes; the members that a chain keeps |
//! | layout_changes.rs | the changes of replicas and voters that need a cause |
//! | domain_claims.rs | the failure domains that the status names as critical |
//! | positions.rs | the log positions that members must remember after a power failure |
//! | status.rs | readiness, the status and `can-stop` |
//! | costs.rs | copies between regions and the latency of local requests, without faults |
//! | transfers.rs | the pace of streams, hint replay and anti-entropy, and their queues |
//! | chain_links.rs | relays across a cut link, and the pause before a reordering |
//! | refutations.rs | the place of a refutation in a full SWIM message |

mod answers;
mod chain_links;
mod chain_requests;
mod clock_history;
mod clocks;
mod conditions;
mod costs;
mod domain_claims;
mod layout_changes;
mod positions;
mod progress;
mod refutations;
mod requests;
mod slow_members;
mod status;
mod transfers;

pub(crate) use conditions::Machine;
pub(crate) use costs::LARGE_BYTES_MIN;
pub(crate) use status::StatusView;

use super::property::{Property, fail_check, node_id_at};
use super::{Oracles, ViolationSink};
use crate::keys::Keys;
use crate::layout::Layout;
use chain_links::ChainLinks;
use clock_history::ClockHistory;
use conditions::{Conditions, SECOND, index};
use costs::Costs;
use domain_claims::DomainClaims;
use positions::{NodePosition, SavedPositions};
use progress::Progress;
use quorate_core::Service;
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::Outcome;
use quorate_core::io::message::{Body, ChainMessage, HintMessage, RepairMessage, ReplicaReply};
use quorate_core::types::config::server_defaults;
use quorate_core::types::keyspace::Need;
use quorate_traces::{Level, MessageDelays, OpKind, Plan, Scheduler, Shape};
use refutations::Refutations;
use requests::{Duty, Request};
use serde::{Deserialize, Serialize};
use status::StatusClaims;
use std::collections::BTreeMap;
use transfers::Transfers;

/// The time by which a new cluster has ordered its chains.
const FIRST_LAYOUT_TIME: u64 = 10 * SECOND;
const ROUND_TRIP_MAX: u64 = 300_000;

/// The events that only this oracle needs.
pub(crate) enum ServiceEvent<'a> {
    /// The state of every machine, and the role that its node claims.
    Measured { machines: Vec<Machine>, claims: Vec<Service> },
    /// A running node claims another role.
    RoleChanged { node: usize, claim: Service },
    /// A periodic report of each holder of hints, with their target.
    Hints(&'a [(usize, usize)]),
    /// A periodic report of what a node knows about the others.
    Status(StatusView<'a>),
    /// A call arrives at a node with this configuration.
    Arrived { call: usize, node: usize, need: Need, level: Level, bytes: u64, has_ttl: bool, cluster: &'a ClusterState },
    /// A node with this configuration answers a call.
    Answered { call: usize, outcome: &'a Outcome, cluster: &'a ClusterState },
    /// A node has applied changes.
    Configured { node: usize, cluster: &'a ClusterState },
    /// A node sends a message.
    Sent(SentMessage<'a>),
    /// A node has stored a write, in a run with old disks. It knows these positions of its peers.
    Stored { node: usize, known: Vec<NodePosition> },
    /// A node accepts a peer that runs on this old copy of its disk.
    AcceptsOldDisk { node: usize, copy: NodePosition },
}

#[derive(Clone, Copy)]
pub(crate) struct SentMessage<'a> {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) body: &'a Body,
    pub(crate) bytes: u64,
    /// The time until it arrives, or 0 if it is lost.
    pub(crate) latency: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ServiceLevelOracle {
    heal_at: u64,
    is_fault_free: bool,
    /// Whether fences change the epochs of partitions.
    has_gc: bool,
    conditions: Conditions,
    clocks: ClockHistory,
    /// The latest configuration that any node has applied.
    latest: Option<ClusterState>,
    /// The open calls, with the duties that they had on arrival.
    open: BTreeMap<usize, (Request, Option<Duty>)>,
    /// The size of the largest value of each key that has had a large one.
    large_keys: BTreeMap<usize, u64>,
    /// The time at which the slowest link would have sent every large value so far.
    link_busy_until: u64,
    progress: Progress,
    costs: Costs,
    domain_claims: DomainClaims,
    positions: SavedPositions,
    transfers: Transfers,
    chain_links: ChainLinks,
    refutations: Refutations,
    status_claims: StatusClaims,
}

impl Oracles {
    pub(super) fn on_service_event(
        &mut self,
        keys: &Keys,
        at: u64,
        event: ServiceEvent<'_>,
        found: &mut ViolationSink,
    ) {
        let Some(oracle) = self.service_level.as_mut().filter(|oracle| at < oracle.heal_at) else { return };
        match event {
            ServiceEvent::Measured { machines, claims } => oracle.on_measured(at, machines, claims),
            ServiceEvent::RoleChanged { node, claim } => oracle.on_role_changed(at, node, claim),
            ServiceEvent::Hints(hints) => oracle.check_deadlines(at, hints, found),
            ServiceEvent::Arrived { call, node, need, level, bytes, has_ttl, cluster } => {
                let op = self.answers.op_of_call(call).expect("a call that arrives was sent");
                let state = &self.ops[op as usize];
                let (key, is_read) = (state.key as usize, state.what == Some(OpKind::Get));
                let is_delete = state.what == Some(OpKind::Delete);
                let request = Request {
                    op,
                    key,
                    via: node,
                    need,
                    level,
                    is_read,
                    is_delete,
                    bytes,
                    head: answers::head_of(cluster, &keys[key]).filter(|_| state.what == Some(OpKind::Swap)),
                    has_ttl,
                    at,
                    transfer_time: 0,
                    meets_full_member: false,
                    is_contended: false,
                };
                oracle.on_arrived(keys, (call, request), cluster);
            }
            ServiceEvent::Answered { call, outcome, cluster } => {
                self.requests.with_deadline += u64::from(oracle.on_answered(keys, (at, call), outcome, cluster, found));
            }
            ServiceEvent::Status(_) if oracle.conditions.had_charge => {}
            ServiceEvent::Status(view) => {
                found.checked.insert(Property::DiskReadiness);
                found.checked.insert(Property::TrueStatus);
                found.record(None, None, oracle.status_claims.check(at, &oracle.conditions, &view));
            }
            ServiceEvent::Configured { node, cluster } => {
                found.checked.insert(Property::StableLayout);
                oracle.chain_links.on_applied(at, node, cluster);
                found.record(None, None, oracle.on_configured(at, cluster));
                if oracle.conditions.has_only_slow_disks() {
                    found.checked.insert(Property::SlowChainKeepsTwo);
                    found.record(None, None, slow_members::check_chain_lengths(&oracle.conditions, cluster));
                }
            }
            ServiceEvent::Stored { node, known } => oracle.positions.on_stored(at, &oracle.conditions, node, known),
            ServiceEvent::AcceptsOldDisk { .. } if !oracle.conditions.is_exact() => {}
            ServiceEvent::AcceptsOldDisk { node, copy } => {
                found.checked.insert(Property::SavedPositions);
                found.record(None, None, oracle.positions.check_accepted(&oracle.conditions, node, copy));
            }
            ServiceEvent::Sent(sent) => oracle.on_sent(at, sent, found),
        }
    }
}

impl ServiceLevelOracle {
    /// Records that a concurrent write has made another take a second version, which is sent like the first.
    pub(super) fn on_second_version(&mut self, op: u32, key: usize) {
        for (request, _) in self.open.values_mut().filter(|(request, _)| request.op == op) {
            request.is_contended = true;
        }
        if self.large_keys.contains_key(&key) {
            self.costs.allow_copy();
        }
    }

    /// Returns `None` if the oracle does not apply to the plan.
    pub(super) fn new(plan: &Plan) -> Option<Self> {
        let (shape, settings) = (&plan.shape, plan.realistic?);
        let is_predictable = plan.is_workload_only()
            && (plan.slow_reads, plan.read_errors_per_million, plan.triggers.len()) == (None, None, 0)
            && (plan.layout.is_none() || has_documented_timing(shape))
            && plan.experiment.as_ref().is_none_or(|it| it.delays == MessageDelays::default())
            && (plan.send_queue_bytes, plan.uplink_bandwidth) == (None, None)
            && plan.value_damage_per_million.is_none()
            && shape.scheduler == Scheduler::Latency
            && shape.cluster.machines() <= u128::BITS;
        let mut progress = Progress::default();
        progress.down_after = plan.effective_down_after();
        Some(Self {
            heal_at: shape.phases.heal_at,
            has_gc: plan.gc_delay.is_some(),
            is_fault_free: plan.faults.is_empty() && shape.cluster.joins.is_empty(),
            conditions: Conditions::new(
                plan,
                Layout::of(plan),
                settings.region_bandwidth,
                plan.chain_members_min.unwrap_or(1),
            )
            .filter(|_| is_predictable)?,
            clocks: ClockHistory::default(),
            latest: None,
            open: BTreeMap::new(),
            large_keys: BTreeMap::new(),
            link_busy_until: 0,
            progress,
            costs: Costs::default(),
            domain_claims: DomainClaims::default(),
            positions: SavedPositions::default(),
            transfers: Transfers::default(),
            chain_links: ChainLinks::default(),
            refutations: Refutations::default(),
            status_claims: StatusClaims::default(),
        })
    }

    fn on_measured(&mut self, at: u64, machines: Vec<Machine>, claims: Vec<Service>) {
        let conditions = &mut self.conditions;
        conditions.claims = claims;
        if machines == conditions.machines {
            return;
        }
        for (node, machine) in machines.iter().enumerate() {
            let is_restarted = conditions.machines.get(node).is_some_and(|before| before.process != machine.process);
            if is_restarted {
                self.refutations.on_restart(node);
            }
        }
        self.clocks.on_period_ended(at, conditions);
        conditions.change(at, machines);
        self.clocks.record(conditions);
        self.transfers = Transfers::default();
        // A call whose coordinator has stopped gets no answer.
        self.open.retain(|_, (request, _)| conditions.are_linked(request.via, request.via));
        self.positions.on_conditions_changed(at);
    }

    fn on_role_changed(&mut self, at: u64, node: usize, claim: Service) {
        self.conditions.claims_since = at;
        // Nodes start before the first measurement, which includes their roles.
        if let Some(known) = self.conditions.claims.get_mut(node) {
            *known = claim;
        }
    }

    fn on_sent(&mut self, at: u64, sent: SentMessage<'_>, found: &mut ViolationSink) {
        // Nodes start to send before the first measurement.
        if self.conditions.machines.is_empty() {
            return;
        }
        let (conditions, has_large_values) = (&self.conditions, !self.large_keys.is_empty());
        match sent.body {
            Body::Hint(HintMessage::Keep { replicas, .. }) => {
                replicas.iter().for_each(|&target| self.progress.on_new_hint(sent.to, index(target)))
            }
            // After a refusal, a coordinator may keep a hint itself, which takes no message.
            Body::ReplicaReply(ReplicaReply::Refused { .. }) => self.progress.on_new_hint(sent.to, sent.from),
            // Anti-entropy also repairs a value that is still crossing a thin link.
            Body::Repair(RepairMessage::List { .. }) => self.costs.allow_copy(),
            // A large value on a thin link holds up the updates behind it. A member drops those that cross a fence.
            Body::Chain(ChainMessage::Append { of, update })
                if self.is_fault_free && !has_large_values && !self.has_gc && at >= FIRST_LAYOUT_TIME =>
            {
                found.checked.insert(Property::OneCopy);
                found.record(None, None, self.costs.check_update(sent.from, *of, update.sequence()));
            }
            Body::Membership(message) => {
                if refutations::is_full(message) {
                    found.checked.insert(Property::RefutationFirst);
                }
                found.record(None, None, self.refutations.check(sent.from, message));
            }
            _ => {}
        }
        if !conditions.is_exact() {
            return;
        }
        if let Body::Chain(message) = sent.body {
            found.record(None, None, self.chain_links.check(at, conditions, self.latest.as_ref(), sent, message));
            self.chain_links.tested_by(message).into_iter().for_each(|property| found.checked.insert(property));
        }
        let region = conditions.region(sent.to);
        // These messages list keys, and hold no value however long they are.
        let has_large_value = sent.bytes >= LARGE_BYTES_MIN && !matches!(sent.body, Body::Gc(_) | Body::Repair(_));
        if has_large_value && self.is_fault_free && region != conditions.region(sent.from) {
            found.checked.insert(Property::OneCopy);
            found.record(None, None, self.costs.check_copy(region));
        }
        if !has_large_values {
            if region != conditions.region(sent.from) {
                found.checked.insert(Property::TransferPace);
            }
            found.record(None, None, self.transfers.check(at, conditions, sent, self.progress.bytes));
        }
    }

    fn check_deadlines(&mut self, at: u64, hints: &[(usize, usize)], found: &mut ViolationSink) {
        let timeout = self.conditions.timeouts.request;
        if let Some((request, _)) = self.open.values().find(|(request, duty)| {
            duty.is_some() && at > request.at.max(self.conditions.changed_at[request.via]) + 2 * timeout
        }) {
            let message = format!("{} has not answered a request after two timeouts", node_id_at(request.via));
            found.record(request.key, request.op, fail_check(Property::StableService, message));
        }
        if let Some(latest) = &self.latest {
            found.record(None, None, self.progress.check(at, &self.conditions, latest, hints));
            self.progress.awaited().for_each(|property| found.checked.insert(property));
            found.checked.insert(Property::CriticalDomains);
            found.record(None, None, self.domain_claims.check(&self.conditions, latest));
            if self.conditions.is_exact() {
                found.record(None, None, self.transfers.check_waiting_replicas(at, &self.conditions, hints));
            }
        }
    }
}

/// Returns whether the timeouts and round trips are those for which the manual states its bounds.
pub(crate) fn has_documented_timing(Shape { cluster, timeouts, net, .. }: &Shape) -> bool {
    let defaults = server_defaults(cluster.regions > 1);
    let pairs = [
        (timeouts.request, defaults.request_timeout),
        (timeouts.resend, defaults.resend_interval),
        (timeouts.probe, defaults.probe_interval),
        (timeouts.election, defaults.election_timeout),
        (timeouts.repair, defaults.repair_interval),
        (timeouts.drift_max, defaults.clock_drift_max),
    ];
    pairs.iter().all(|(own, default)| *own == default.as_micros()) && 2 * net.region_penalty <= ROUND_TRIP_MAX
}
