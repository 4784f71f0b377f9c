//! Service level oracle: once the machines and links have been stable for a while, every request that they allow must
//! succeed within the request timeout, and background work must finish in time.
//!
//! A node that refuses everything is safe, so the safety oracles cannot see this. The bounds are those of the manual's
//! page on consistency. They hold for the server's default settings, and so apply to plans with
//! [`quorate_traces::WorkloadStep::Realistic`] whose faults all have a known effect, until those faults heal.
//!
//! | file | contents |
//! |---|---|
//! | conditions.rs | the true state of machines and links, and each node's role under it |
//! | requests.rs | which requests must succeed, and which must fail |
//! | progress.rs | deadlines for hints, rebuilds and voter changes |
//! | domain_claims.rs | the failure domains that the status names as critical |
//! | positions.rs | the log positions that a region must remember after a power failure |
//! | disks.rs | the readiness of nodes with bad disks |
//! | costs.rs | copies between regions and the latency of local requests, without faults |
//! | transfers.rs | the pace of streams, hint replay and anti-entropy, and their queues |
//! | chain_links.rs | relays across a cut link, and the backoff of an unstable chain member |
//! | refutations.rs | the place of a refutation in a full SWIM message |

mod chain_links;
mod conditions;
mod costs;
mod disks;
mod domain_claims;
mod positions;
mod progress;
mod refutations;
mod requests;
mod transfers;

pub(crate) use conditions::Machine;
pub(crate) use costs::LARGE_BYTES_MIN;

use super::property::{CheckResult, Excusable, Guarantee, fail_check, node_id_at};
use super::{Oracles, ViolationSink};
use crate::exemption::Exemption;
use crate::keys::Keys;
use crate::layout::Layout;
use chain_links::ChainLinks;
use conditions::{Conditions, LOG_SETTLE_TIME, REGIONAL_VERSION, SECOND, index, members};
use costs::Costs;
use domain_claims::DomainClaims;
use positions::{NodePosition, SavedPositions};
use progress::Progress;
use quorate_node::Service;
use quorate_node::cluster::{ClusterState, Metadata};
use quorate_node::io::effect::Outcome;
use quorate_node::io::message::{Body, ChainMessage, HintMessage, RepairMessage, ReplicaReply};
use quorate_node::types::config::server_defaults;
use quorate_node::types::id::{NodeId, PartitionRef};
use quorate_node::types::keyspace::{Need, Versions};
use quorate_traces::internal::{MessageDelays, PlanSteps};
use quorate_traces::{CrashPoint, Fault, Level, OpKind, Plan, Scheduler, Shape};
use refutations::Refutations;
use requests::{Assessment, ClockHistory, Duty, EXEMPTIONS, Request};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use transfers::Transfers;

/// The time by which a new cluster has been finalized and has ordered its chains.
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
    /// A periodic report of whether each node calls its disk faulty.
    FaultyDisks(Vec<bool>),
    /// A call arrives at a node with this configuration.
    Arrived { call: usize, node: usize, need: Need, level: Level, bytes: u64, cluster: &'a ClusterState },
    /// A node with this configuration answers a call.
    Answered { call: usize, outcome: &'a Outcome, cluster: &'a ClusterState },
    /// A node has applied changes.
    Configured { node: usize, cluster: &'a ClusterState },
    /// A node sends a message.
    Sent(SentMessage<'a>),
    /// A node has stored a write, in a run with old disks. It knows these positions of its peers.
    Stored { node: usize, known: Vec<NodePosition> },
    /// A node starts to serve its region from an old disk, which no running peer could have detected from memory.
    ServesFromOldDisk(NodePosition),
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
    /// The calls that have been open only under the current conditions, with their duties.
    open: BTreeMap<usize, (Request, Option<Duty>)>,
    /// The size of the largest value of each key that has had a large one.
    large_keys: BTreeMap<usize, u64>,
    /// The time at which the last write of each key with timestamps arrived.
    last_writes: BTreeMap<usize, u64>,
    /// The latest timestamp that a clock which is far ahead may have given to a write of each key.
    future_timestamps: BTreeMap<usize, u64>,
    /// The time at which the slowest link would have sent every large value so far.
    link_busy_until: u64,
    progress: Progress,
    costs: Costs,
    domain_claims: DomainClaims,
    positions: SavedPositions,
    transfers: Transfers,
    chain_links: ChainLinks,
    refutations: Refutations,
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
            ServiceEvent::Arrived { call, node, need, level, bytes, cluster } => {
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
                    at,
                    transfer_time: 0,
                    meets_full_member: false,
                };
                oracle.on_arrived(keys, (call, request), bytes, cluster);
            }
            ServiceEvent::Answered { call, outcome, cluster } => {
                oracle.on_answered(keys, (at, call), outcome, cluster, found)
            }
            ServiceEvent::FaultyDisks(claims) => {
                found.checked.insert(Guarantee::DiskReadiness);
                for (node, is_faulty) in claims.into_iter().enumerate() {
                    found.record(None, None, disks::check_readiness(at, &oracle.conditions, node, is_faulty));
                }
            }
            ServiceEvent::Configured { node, cluster } => {
                found.checked.insert(Guarantee::StableLayout);
                oracle.chain_links.on_applied(at, &oracle.conditions, node, cluster);
                found.record(None, None, oracle.on_configured(at, cluster));
            }
            ServiceEvent::Stored { node, known } => oracle.positions.on_stored(at, &oracle.conditions, node, known),
            ServiceEvent::ServesFromOldDisk(start) => {
                found.checked.insert(Guarantee::SavedPositions);
                found.record(None, None, oracle.positions.check_old_disk(&oracle.conditions, start));
            }
            ServiceEvent::Sent(sent) => oracle.on_sent(at, sent, found),
        }
    }
}

impl ServiceLevelOracle {
    /// Returns `None` if the oracle does not apply to the plan.
    pub(super) fn new(plan: &Plan, steps: &PlanSteps) -> Option<Self> {
        let (shape, settings) = (&plan.shape, steps.realistic?);
        let is_predictable = plan.faults.iter().all(|record| has_known_effect(&record.fault))
            && steps.is_workload_only()
            && (steps.slow_reads, steps.read_errors_per_million, steps.triggers.len()) == (None, None, 0)
            && (steps.layout.is_none() || has_documented_timing(shape))
            && steps.experiment.as_ref().is_none_or(|it| it.delays == MessageDelays::default())
            && steps.send_queue_bytes.is_none()
            && steps.value_damage_per_million.is_none()
            && shape.scheduler == Scheduler::Latency
            && shape.cluster.machines() <= u128::BITS;
        let mut progress = Progress::default();
        progress.down_after = steps.down_after();
        Some(Self {
            heal_at: shape.phases.heal_at,
            has_gc: steps.gc_delay.is_some(),
            is_fault_free: plan.faults.is_empty() && shape.cluster.joins.is_empty(),
            conditions: Conditions::new(
                plan,
                Layout::of(&shape.cluster, steps),
                settings.region_bandwidth,
                steps.chain_members_min.unwrap_or(1),
            )
            .filter(|_| is_predictable)?,
            clocks: ClockHistory::default(),
            latest: None,
            open: BTreeMap::new(),
            large_keys: BTreeMap::new(),
            last_writes: BTreeMap::new(),
            future_timestamps: BTreeMap::new(),
            link_busy_until: 0,
            progress,
            costs: Costs::default(),
            domain_claims: DomainClaims::default(),
            positions: SavedPositions::default(),
            transfers: Transfers::default(),
            chain_links: ChainLinks::default(),
            refutations: Refutations::default(),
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
                self.chain_links.on_restart(node);
                self.refutations.on_restart(node);
            }
        }
        (conditions.machines, conditions.since) = (machines, at);
        conditions.record_faults();
        self.clocks.record(conditions);
        self.transfers = Transfers::default();
        self.open.clear();
        self.positions.on_conditions_changed(at);
    }

    fn on_role_changed(&mut self, at: u64, node: usize, claim: Service) {
        self.conditions.claims_since = at;
        // Nodes start before the first measurement, which includes their roles.
        if let Some(known) = self.conditions.claims.get_mut(node) {
            *known = claim;
        }
    }

    fn on_arrived(&mut self, keys: &Keys, (call, mut request): (usize, Request), bytes: u64, cluster: &ClusterState) {
        if !request.is_read {
            self.progress.on_write(keys[request.key].key.bytes().len() as u64, bytes);
        }
        if !request.is_read && keys[request.key].versions == Versions::Clock {
            self.last_writes.insert(request.key, request.at);

            let step = self.conditions.machines.get(request.via).map_or(0, |machine| machine.clock_step);
            let ahead = step.max(0).unsigned_abs();
            if ahead > self.conditions.timeouts.drift_max / 2 {
                let latest = self.future_timestamps.entry(request.key).or_default();
                *latest = (request.at + ahead).max(*latest);
            }
        }
        if bytes >= LARGE_BYTES_MIN {
            let largest = self.large_keys.entry(request.key).or_default();
            *largest = bytes.max(*largest);
        }
        let largest = self.large_keys.get(&request.key).copied();
        self.costs.on_request(&self.conditions, &request, &keys[request.key], largest.is_some());
        if let Some(bytes) = largest {
            self.link_busy_until = self.link_busy_until.max(request.at) + self.conditions.transfer_time(bytes);
            request.transfer_time = self.link_busy_until - request.at;
        }
        // The updates of a chain are sent in order, so a small one waits for a large one too.
        if keys[request.key].is_chained() {
            request.transfer_time = self.link_busy_until.saturating_sub(request.at);

            let PartitionRef { group, id } = keys[request.key].partition;
            let has_full_member =
                cluster.replicas(group, id).chain().all().any(|node| self.conditions.is_full(index(node)));
            request.meets_full_member = has_full_member && !request.is_read && !request.is_delete;
        }
        self.open.insert(call, (request, self.duty(keys, &request, cluster, None)));
    }

    fn on_answered(
        &mut self,
        keys: &Keys,
        (at, call): (u64, usize),
        outcome: &Outcome,
        cluster: &ClusterState,
        found: &mut ViolationSink,
    ) {
        let Some((request, duty)) = self.open.remove(&call) else { return };
        let current = self.duty(keys, &request, cluster, None);
        if duty.or(current).is_none() && is_failure(outcome) {
            let lifts_duty =
                |exemption: &Exemption| self.duty(keys, &request, cluster, Some(*exemption)) == Some(Duty::Serve);
            if let Some(exemption) = EXEMPTIONS.into_iter().find(lifts_duty) {
                found.record(
                    request.key,
                    request.op,
                    check_outcome(at, &request, Duty::Serve, outcome).excused_by(exemption, true),
                );
            }
        }

        // The replicas may have changed since the request arrived.
        let Some(duty) = duty.filter(|_| duty == current) else { return };
        found.checked.insert(match duty {
            Duty::Serve => Guarantee::StableService,
            Duty::RefuseAtOnce => Guarantee::FailFast,
            Duty::RefuseLevel => Guarantee::ConfirmedReplicas,
        });
        let is_exclusion_slow = 2 * self.conditions.timeouts.election > self.conditions.timeouts.request;
        let mut result = check_outcome(at, &request, duty, outcome)
            .excused_by(Exemption::FullChainMember, request.meets_full_member && is_exclusion_slow);
        if self.is_fault_free {
            found.checked.insert(Guarantee::LocalLatency);
            result = result.and_then(|()| {
                self.costs.check_latency(&self.conditions, cluster, (&request, &keys[request.key]), at - request.at)
            });
        }
        let result = result
            .excused_by(Exemption::OvertakenWrite, self.is_hidden_by(&self.last_writes, &request, outcome))
            .excused_by(Exemption::WrongClock, self.is_hidden_by(&self.future_timestamps, &request, outcome));
        found.record(request.key, request.op, result);
    }

    /// Returns whether an indeterminate write may have met a version that is much later than its own.
    fn is_hidden_by(&self, timestamps: &BTreeMap<usize, u64>, request: &Request, outcome: &Outcome) -> bool {
        // The other half allows for the offset between the two coordinators' clocks.
        let later = request.at + self.conditions.timeouts.drift_max / 2;
        *outcome == Outcome::Unknown && timestamps.get(&request.key).is_some_and(|&at| at > later)
    }

    /// Returns the duty on which the coordinator's configuration and the latest one agree.
    fn duty(&self, keys: &Keys, request: &Request, cluster: &ClusterState, without: Option<Exemption>) -> Option<Duty> {
        let (conditions, clocks, info) = (&self.conditions, &self.clocks, &keys[request.key]);

        let under = |cluster| Assessment { conditions, clocks, cluster, request, info, without }.duty();
        under(cluster).filter(|&duty| self.latest.as_ref().is_none_or(|latest| under(latest) == Some(duty)))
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
            Body::Repair(RepairMessage::List { .. }) => self.costs.on_keys_listed(),
            // A large value on a thin link holds up the updates behind it. A member drops those that cross a fence.
            Body::Chain(ChainMessage::Append { of, update })
                if self.is_fault_free && !has_large_values && !self.has_gc && at >= FIRST_LAYOUT_TIME =>
            {
                found.checked.insert(Guarantee::OneCopy);
                found.record(None, None, self.costs.check_update(sent.from, *of, update.sequence()));
            }
            Body::Membership(message) => {
                if refutations::is_full(message) {
                    found.checked.insert(Guarantee::RefutationFirst);
                }
                found.record(None, None, self.refutations.check(sent.from, message));
            }
            _ => {}
        }
        if let Body::Chain(message) = sent.body {
            found.record(None, None, self.chain_links.check(at, conditions, self.latest.as_ref(), sent, message));
            self.chain_links
                .tested_by(sent.from, message)
                .into_iter()
                .for_each(|guarantee| found.checked.insert(guarantee));
        }
        let region = conditions.region(sent.to);
        // These messages list keys, and hold no value however long they are.
        let has_large_value = sent.bytes >= LARGE_BYTES_MIN && !matches!(sent.body, Body::Gc(_) | Body::Repair(_));
        if has_large_value && self.is_fault_free && region != conditions.region(sent.from) {
            found.checked.insert(Guarantee::OneCopy);
            found.record(None, None, self.costs.check_copy(region));
        }
        if !has_large_values {
            if region != conditions.region(sent.from) {
                found.checked.insert(Guarantee::TransferPace);
            }
            found.record(None, None, self.transfers.check(at, conditions, sent, self.progress.bytes));
        }
    }

    fn check_deadlines(&mut self, at: u64, hints: &[(usize, usize)], found: &mut ViolationSink) {
        let timeout = self.conditions.timeouts.request;
        if let Some((request, _)) =
            self.open.values().find(|(request, duty)| duty.is_some() && at > request.at + 2 * timeout)
        {
            let message = format!("{} has not answered a request after two timeouts", node_id_at(request.via));
            found.record(request.key, request.op, fail_check(Guarantee::StableService, message));
        }
        if let Some(latest) = &self.latest {
            found.record(None, None, self.progress.check(at, &self.conditions, latest, hints));
            self.progress.awaited().for_each(|guarantee| found.checked.insert(guarantee));
            found.checked.insert(Guarantee::CriticalDomains);
            found.record(None, None, self.domain_claims.check(&self.conditions, latest));
            found.record(None, None, self.transfers.check_waiting_replicas(at, &self.conditions, hints));
        }
    }

    /// Checks that the layout stays as it is while every member is healthy and at most one link is cut.
    fn on_configured(&mut self, at: u64, cluster: &ClusterState) -> CheckResult {
        if self.latest.as_ref().is_some_and(|latest| latest.epoch() >= cluster.epoch()) {
            return Ok(());
        }
        self.conditions.compares_disks = cluster.version() >= REGIONAL_VERSION;
        let Some(before) = self.latest.replace(cluster.clone()) else { return Ok(()) };
        let (conditions, stable_for) = (&self.conditions, at - self.conditions.since);
        let is_healthy = stable_for >= LOG_SETTLE_TIME + self.progress.readmission_delay(conditions)
            && members(cluster).all(|node| conditions.machines[node].has_original_disk)
            && conditions.log_quorum(0, cluster, stable_for).is_some_and(|it| it.len() == cluster.members_len())
            && conditions.machines.iter().all(|machine| machine.process == Some(0) && !machine.is_full)
            && !cluster.members().any(|member| cluster.is_leaving(member.id))
            // A member that was cut off may be getting its share back.
            && (self.progress.down_after == 0 || !conditions.had_other_fault);
        let is_fence = |it: &PartitionRef| {
            let [old, new] = [&before, cluster].map(|state| state.replicas(it.group, it.id));
            old.is_collectable() && new.is_collectable() && old.replicas().eq(new.replicas())
        };
        let changed = cluster
            .each_partition()
            .find(|it| cluster.partition_epoch(it.group, it.id) > before.epoch() && !(self.has_gc && is_fence(it)));
        if changed.is_some() {
            self.conditions.replicas_since = at;
        }
        let conditions = &self.conditions;
        check_exclusions(conditions, &before, cluster)?;
        check_intact_replicas(conditions, &before, cluster)?;
        let what = match changed {
            _ if !is_healthy => return Ok(()),
            Some(partition) => format!("the replicas of {} {}", partition.group, partition.id),
            // The leader replaces a voter that it cannot reach.
            None if before.voters() != cluster.voters()
                && conditions.cut_links(&members(cluster).collect::<Vec<_>>()) == 0 =>
            {
                "the voters".to_owned()
            }
            None => return Ok(()),
        };
        fail_check(Guarantee::StableLayout, format!("{what} change, {stable_for} µs after the last fault or start"))
    }
}

/// Checks that a chain excludes no member for another one's slow disk.
fn check_exclusions(conditions: &Conditions, before: &ClusterState, after: &ClusterState) -> CheckResult {
    if conditions.had_other_fault {
        return Ok(());
    }
    for PartitionRef { group, id } in before.each_partition().filter(|partition| before.is_chain(partition.group)) {
        let is_excluded = |node: &NodeId| after.replicas(group, id).replica_on(*node).is_some_and(|slot| !slot.counted);
        let mut excluded = before.replicas(group, id).chain().serving.into_iter().filter(is_excluded);
        if let Some(node) = excluded.find(|node| !conditions.were_slow.contains(&index(*node))) {
            return fail_check(
                Guarantee::StableLayout,
                format!("{group} {id} excludes {node}, which has had no fault"),
            );
        }
    }
    Ok(())
}

/// Checks that a replica with quorums stays in sync while its disk is intact. The duties of requests follow the metadata,
/// so they would excuse the quorums that are lost with it.
fn check_intact_replicas(conditions: &Conditions, before: &ClusterState, after: &ClusterState) -> CheckResult {
    for PartitionRef { group, id } in before.each_partition().filter(|partition| !before.is_chain(partition.group)) {
        let is_intact = |node: &NodeId| conditions.machines[index(*node)].has_original_disk && !after.is_lost(*node);
        let is_out = |node: &NodeId| after.replicas(group, id).replica_on(*node).is_some_and(|slot| !slot.counted);
        let in_sync = before.replicas(group, id).old_replicas().filter(|slot| slot.counted);
        if let Some(node) = in_sync.map(|slot| slot.node).filter(is_out).find(is_intact) {
            return fail_check(Guarantee::SafeShrink, format!("{group} {id} gives up the intact replica of {node}"));
        }
    }
    Ok(())
}

/// Returns whether the timeouts and round trips are those for which the manual states its bounds.
pub(crate) fn has_documented_timing(Shape { cluster, patience: timeouts, net, .. }: &Shape) -> bool {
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

/// Returns whether [`Machine`] describes the whole effect of a fault.
fn has_known_effect(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Partition { .. }
            | Fault::RegionCut { .. }
            | Fault::OneWay { .. }
            | Fault::Pause { .. }
            | Fault::PowerLoss { .. }
            | Fault::SyncFails { .. }
            | Fault::WriteFails { .. }
            | Fault::CreateFails { .. }
            | Fault::Crash { point: CrashPoint::Now, .. }
            | Fault::SlowDisk { .. }
            | Fault::DiskFull { .. }
            | Fault::ClockStep { .. }
            | Fault::Wipe { .. }
            | Fault::Restore { .. }
    )
}

fn is_failure(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Unknown | Outcome::Unavailable(_) | Outcome::Overloaded { .. })
}

fn check_outcome(at: u64, request: &Request, duty: Duty, outcome: &Outcome) -> CheckResult {
    let Request { via, need, is_read, .. } = *request;
    let what = format!("{} answers a {} that needs {need:?}", node_id_at(via), if is_read { "read" } else { "write" });
    let is_success = matches!(outcome, Outcome::Values(_) | Outcome::Missing | Outcome::Stored);
    match duty {
        Duty::Serve if is_failure(outcome) => {
            fail_check(Guarantee::StableService, format!("{what} with {outcome:?}, although all that it needs is up"))
        }
        Duty::RefuseAtOnce if at > request.at => {
            let message =
                format!("{what} only after {} µs, although its replicas have long been down", at - request.at);
            fail_check(Guarantee::FailFast, message)
        }
        Duty::RefuseLevel if is_success => fail_check(
            Guarantee::ConfirmedReplicas,
            format!("{what}, although too few of its replicas are full members"),
        ),
        Duty::Serve | Duty::RefuseAtOnce | Duty::RefuseLevel => Ok(()),
    }
}
