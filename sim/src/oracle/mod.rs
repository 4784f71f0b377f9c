//! Oracles: the properties that must hold under any faults, and the code that checks them.
//!
//! Oracles observe a run from outside and trust no node. They learn what is durable from the simulated disks, what is
//! required from the plan, and what was answered from the clients. Cheap checks run after every event, on the state
//! that it touched; the others run at the end. The first violation ends the run.
//!
//! All input arrives as an [`Observation`] (observation.rs). routing.rs dispatches it to the oracles, and operations.rs
//! and chain_routing.rs do so for the steps of a client operation. property.rs lists the properties, and
//! checked.rs records which properties a run has tested.
//!
//! | directory | what its oracles check |
//! |---|---|
//! | outcomes/ | what clients are told and what disks hold |
//! | steps/ | the rules of hints, repair, expiry, Raft, moves and SWIM, at the step where each applies |
//! | service_level/ | with the default settings, requests succeed and repairs finish in time once conditions are stable |

mod chain_routing;
mod checked;
mod observation;
mod operations;
pub(crate) mod outcomes;
mod property;
mod routing;
mod service_level;
mod steps;

pub(crate) use chain_routing::ChainEvent;
pub(crate) use observation::{DamageExtent, NodeEvent, NodeView, Observation, RecordChange};
pub use outcomes::availability::RequestCounts;
pub(crate) use outcomes::chain_log::Sequenced;
pub(crate) use outcomes::chain_model::{ChainRequest, Head};
pub(crate) use outcomes::durable::KeyWrite;
pub(crate) use outcomes::epochs::is_epoch_mismatch;
pub(crate) use outcomes::garbage::Leftover;
pub(crate) use outcomes::hints::HintBytes;
pub(crate) use outcomes::linearizable::{check_keys as check_linearizable, history_of};
pub(crate) use outcomes::scans::AnsweredPage;
pub(crate) use outcomes::traffic::MessageCounts;
pub(crate) use property::{PendingViolation, node_id_at};
pub use property::{Property, UNDETECTED_DISK_LOSS, Violation};
pub(crate) use service_level::{
    LARGE_BYTES_MIN, Machine, SentMessage, ServiceEvent, StatusView, has_documented_timing,
};
pub(crate) use steps::STRAGGLER_TIMEOUTS;

use crate::exemption::{Exemption, Exemptions};
use crate::history::{Ending, OpRecord};
use crate::keys::Keys;
use crate::layout::Layout;
use crate::table::Table;
use outcomes::acked_writes::AckedWriteOracle;
use outcomes::availability::AvailabilityOracle;
use outcomes::chain_log::ChainLogOracle;
use outcomes::chains::ChainOracle;
use outcomes::clocks::ClockOracle;
use outcomes::detection::DetectionOracle;
use outcomes::dots::DotOracle;
use outcomes::durable::DurabilityOracle;
use outcomes::election::ElectionOracle;
use outcomes::later_writes::LaterWriteOracle;
use outcomes::linearizable::LinearizabilityOracle;
use outcomes::load::LoadOracle;
use outcomes::monotonic::MonotonicReadOracle;
use outcomes::purges::PurgeOracle;
use outcomes::quorums::QuorumIntersectionOracle;
use outcomes::raft_safety::RaftSafetyOracle;
use outcomes::rebuild::NewReplicaOracle;
use outcomes::recovery::RecoveryOracle;
use outcomes::regions::RegionOracle;
use outcomes::repair_rate::FlowControlOracle;
use outcomes::replies::ResponseOracle;
use outcomes::rollbacks::Rollbacks;
use outcomes::scans::ScanOracle;
use outcomes::siblings::SiblingOracle;
use outcomes::traffic::TrafficOracle;
use outcomes::ttl::TtlOracle;
use outcomes::values::ValueOracle;
use outcomes::votes::VoteDelayOracle;
use outcomes::wal_loss::WalLossOracle;
use property::{CheckResult, PropertySet, fail_check};
use quorate_core::cluster::ClusterState;
use quorate_core::types::keyspace::{Need, Regional};
use quorate_core::types::version::{Hlc, Record, Summary, Version};
use quorate_traces::{OpKind, Plan, Shape, Ttl};
use serde::{Deserialize, Serialize};
use service_level::ServiceLevelOracle;
use std::collections::BTreeMap;
use steps::StepOracles;

/// All oracles, and the per-operation state that they share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Oracles {
    pub(crate) exemptions: Exemptions,
    pub(crate) requests: RequestCounts,
    /// Whether they follow the operations of clients. Those of a front end have oracles of their own.
    has_operations: bool,
    rollbacks: Rollbacks,
    /// Whether a property has been violated. The run is then over, and the rest of its last event is not checked.
    is_over: bool,
    /// If the plan allows overload, the first violation of each bound on performance, by name. They do not end the run.
    pub(crate) findings: Option<BTreeMap<String, String>>,
    pub(crate) checked: PropertySet,
    steps: StepOracles,
    ops: Table<OpState>,
    /// The replica history of each key whose replica set has changed.
    moved: BTreeMap<usize, ReplicaHistory>,
    /// The highest version that each key has been assigned.
    highest_versions: BTreeMap<usize, Version>,
    dots: DotOracle,
    clocks: ClockOracle,
    quorums: QuorumIntersectionOracle,
    durable: DurabilityOracle,
    monotonic: MonotonicReadOracle,
    later_writes: LaterWriteOracle,
    regions: RegionOracle,
    former_replicas: outcomes::former_replicas::FormerReplicas,
    available: AvailabilityOracle,
    service_level: Option<ServiceLevelOracle>,
    load: LoadOracle,
    recovery: RecoveryOracle,
    pace: FlowControlOracle,
    traffic: TrafficOracle,
    detection: DetectionOracle,
    copies: NewReplicaOracle,
    votes: VoteDelayOracle,
    election: ElectionOracle,
    answers: ResponseOracle,
    values: ValueOracle,
    wal_loss: WalLossOracle,
    acked_writes: AckedWriteOracle,
    siblings: SiblingOracle,
    ttl: TtlOracle,
    linear: LinearizabilityOracle,
    order: RaftSafetyOracle,
    pub(crate) chains: ChainOracle,
    /// Whether the plan has chain keys.
    has_chain_logs: bool,
    pub(crate) chain_log: ChainLogOracle,
    pub(crate) scans: ScanOracle,
    pub(crate) purges: PurgeOracle,
}

/// The oracles' record of an operation that has started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct OpState {
    /// The operation's number in the plan.
    number: u32,
    key: u32,
    /// The start time, in real (simulated) time.
    invoke: u64,
    /// For a write, the size of its key and value.
    bytes: u64,
    /// The hash of the value that a put writes.
    value: Option<u64>,
    what: Option<OpKind>,
    /// Whether the request must succeed: its first coordinator can reach all required replicas, and there is no other
    /// fault.
    must_serve: bool,
    /// Which replicas must respond, and (`needed`) the minimum number of responses.
    need: Need,
    needed: u8,
    /// The coordinator of the first attempt.
    via: u32,
    /// The other operation that sends the same request ID.
    shares_id_with: Option<u32>,
    has_unissued_id: bool,
    /// The last version that a response named.
    reported_version: Option<Version>,
    /// The causal context that the client sent.
    context: Option<Summary>,
    /// The TTL of the written value, if it has one.
    ttl: Option<Ttl>,
    /// The minimum that a read must return, and (`region_floor`) the minimum that its region requires.
    floor: Summary,
    region_floor: Summary,
    /// The result of its last query phase.
    queried: Option<Summary>,
    /// Whether former replicas that cannot know of their removal are enough to answer it.
    may_read_former_replicas: bool,
    outcome: Option<Ending>,
    /// The number of the key's replicas that were lost while the response was in flight. The response may count those
    /// replicas.
    lost_replicas: usize,
    /// The number of attempts.
    attempts: u32,
    /// Timestamps above this were far ahead of the coordinator's wall clock when the operation's version was assigned.
    future_bound: Option<Hlc>,
    /// Whether it has been assigned a version, even one that was withdrawn.
    has_had_version: bool,
}

/// The replica sets of a key since it moved from its initial replicas.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct ReplicaHistory {
    /// Every node that has been a replica of the key, in order of first appearance.
    replicas: Vec<u32>,
    /// After each change, the current replicas and the replicas that the key is moving to.
    sets: Vec<(Vec<u32>, Vec<u32>)>,
}

/// Collects violations, each with the key and operation it concerns.
struct ViolationSink {
    found: Vec<PendingViolation>,
    checked: PropertySet,
}

impl ViolationSink {
    fn record(&mut self, key: impl Into<Option<usize>>, op: impl Into<Option<u32>>, result: CheckResult) {
        if let Err(violation) = result {
            self.found.push(PendingViolation { key: key.into(), op: op.into(), ..violation });
        }
    }
}

impl Oracles {
    /// Creates the oracles for a run of `plan` that uses these keys.
    pub(crate) fn new(plan: &Plan, keys: &Keys) -> Self {
        let has_chain_logs = keys.iter().any(|info| info.is_chained());
        let keys = keys.len();
        let Shape { cluster, timeouts: timeout, .. } = &plan.shape;
        let (bootstrap_nodes, nodes, ops) = (cluster.nodes as usize, cluster.machines() as usize, plan.ops.len());
        Self {
            exemptions: Exemptions::without(&plan.strict),
            requests: RequestCounts::default(),
            has_operations: plan.frontend.is_none(),
            rollbacks: Rollbacks::default(),
            is_over: false,
            findings: plan.experiment.as_ref().is_some_and(|it| it.allows_overload).then(BTreeMap::new),
            checked: PropertySet::default(),
            steps: StepOracles::new(nodes, plan.effective_down_after()),
            ops: Table::filled(OpState::default(), ops),
            moved: BTreeMap::new(),
            highest_versions: BTreeMap::new(),
            dots: DotOracle::new(keys),
            clocks: ClockOracle::new(bootstrap_nodes, nodes, timeout.drift_max, timeout.resend),
            quorums: QuorumIntersectionOracle::new(nodes, keys),
            durable: DurabilityOracle::new(nodes, keys),
            monotonic: MonotonicReadOracle::new(keys),
            later_writes: LaterWriteOracle::default(),
            regions: RegionOracle::new(Layout::of(plan)),
            available: AvailabilityOracle::new(plan),
            service_level: ServiceLevelOracle::new(plan).filter(|_| plan.frontend.is_none()),
            load: LoadOracle::new(timeout.waiting_bytes_max),
            recovery: RecoveryOracle::new(plan, has_documented_timing(&plan.shape)),
            pace: FlowControlOracle::new(timeout.hint_window_bytes),
            traffic: TrafficOracle::new(nodes, keys, &plan.shape),
            detection: DetectionOracle::new(plan),
            former_replicas: Default::default(),
            copies: NewReplicaOracle::new(timeout.election > 0),
            votes: VoteDelayOracle::new(timeout.election),
            election: ElectionOracle::new(plan),
            answers: ResponseOracle::new(nodes, ops, plan.shape.counters_from),
            values: ValueOracle::new(nodes, keys),
            wal_loss: WalLossOracle::new(bootstrap_nodes, nodes),
            acked_writes: AckedWriteOracle::new(keys),
            siblings: SiblingOracle::default(),
            ttl: TtlOracle::default(),
            linear: LinearizabilityOracle::new(keys),
            order: RaftSafetyOracle::default(),
            chains: ChainOracle::default(),
            has_chain_logs,
            scans: ScanOracle::default(),
            purges: PurgeOracle::default(),
            chain_log: ChainLogOracle::new(plan, keys),
        }
    }

    /// Makes room for a key that a front end has used for the first time. Only the oracles on the nodes follow it.
    pub(crate) fn on_key_added(&mut self) {
        self.dots.on_key_added();
        self.durable.on_key_added();
        self.values.on_key_added();
        self.acked_writes.on_key_added();
        self.monotonic.on_key_added();
        self.quorums.on_key_added();
    }

    /// Passes an observation to the oracles that need it, and returns the violations it causes.
    pub(crate) fn observe(&mut self, keys: &Keys, observation: Observation<'_>) -> Vec<PendingViolation> {
        if self.is_over {
            return Vec::new();
        }

        let mut violations = ViolationSink { found: Vec::new(), checked: PropertySet::default() };
        let disk_owner = observation.local_node();
        match observation {
            // These follow every input, and so bypass the general routing.
            Observation::Node { view, event } => self.on_node_event(keys, view, event, &mut violations),
            Observation::Clock { node, at, read, clock } => {
                violations.checked.insert(Property::ClockForward);
                violations.checked.insert(Property::NoPanic);
                violations.record(None, None, self.clocks.check_clock(node, at, read, clock));
            }
            _ => self.route(keys, observation, &mut violations),
        }

        self.checked.extend(violations.checked);
        if !violations.found.is_empty() {
            self.on_violations(&mut violations.found, disk_owner);
        }
        violations.found
    }

    #[inline(never)]
    fn route(&mut self, keys: &Keys, observation: Observation<'_>, violations: &mut ViolationSink) {
        violations.checked = self.tested_by(keys, &observation);
        if let Observation::OpEnded { op, record, .. } = observation
            && let Some((property, result)) = self.recovery.on_op_ended(record)
        {
            violations.checked.insert(property);
            violations.record(record.key as usize, op, result);
        }
        match observation.final_records().map(|(key, held)| self.restore_records(key, held)) {
            Some(restored) => {
                self.dispatch(keys, observation.with_final_records(&borrow_records(&restored)), violations)
            }
            None => self.dispatch(keys, observation, violations),
        }
    }

    /// Removes the violations that are excused, or are only findings. Any other ends the run.
    #[cold]
    fn on_violations(&mut self, found: &mut Vec<PendingViolation>, disk_owner: Option<usize>) {
        found.retain(|violation| !self.is_excused(violation, disk_owner));
        if let Some(findings) = &mut self.findings {
            for finding in found.extract_if(.., |violation| violation.property.is_about_performance()) {
                findings.entry(finding.property.name().to_owned()).or_insert(finding.message);
            }
        }
        self.is_over = !found.is_empty();
    }

    /// Returns whether the run needs [`Observation::Service`].
    pub(crate) fn has_service_level(&self) -> bool {
        self.service_level.is_some()
    }

    /// Returns whether a disk has lost durable data without being detected.
    pub(crate) fn has_undetected_rollback(&self) -> bool {
        !self.rollbacks.is_empty()
    }

    /// Returns the properties that the run has tested, and that no lying disk has waived.
    pub(crate) fn checked_properties(&self) -> impl Iterator<Item = Property> + '_ {
        // No exemption covers the check of a forced recovery itself.
        let is_waived = |it: &Property| {
            it.leans_on_disks() && self.has_undetected_rollback() && *it != Property::RecoveryKeepsNewest
        };
        self.checked.iter().filter(move |it| !is_waived(it))
    }

    /// Returns whether an exemption covers a violation. `disk_owner` is the only node that it concerns, if any.
    fn is_excused(&mut self, violation: &PendingViolation, disk_owner: Option<usize>) -> bool {
        let follows_loss = violation.relies_on_disks
            && match (disk_owner, violation.key) {
                (Some(node), _) => self.rollbacks.affects_node(node),
                (None, Some(key)) => {
                    let is_lost = violation.property.is_about_lost_writes();
                    self.rollbacks.affects_write(key, violation.other.or(violation.op.filter(|_| is_lost)))
                }
                (None, None) => self.has_undetected_rollback(),
            };
        follows_loss || violation.exemption.is_some_and(|exemption| self.exemptions.apply(exemption))
    }

    /// Exempts the writes of a key so far, if `node` has just lost the last copy of one. A chain has each on all members.
    fn forget_last_copy(&mut self, keys: &Keys, node: usize, key: usize) {
        let replicas = self.moved.get(&key).map_or(&keys[key].replicas[..], |moved| &moved.replicas);
        if !keys[key].is_chained()
            && replicas.contains(&(node as u32))
            && self.acked_writes.has_lost_last_copy(node, key, replicas, &self.durable)
            && self.exemptions.apply(Exemption::LostHolders)
        {
            self.rollbacks.on_last_copy_lost(key, &self.ops);
        }
    }

    /// Records that the data on `node` may be lost and rebuilt. Versions that no other replica held are no longer
    /// required.
    fn forget_single_copies(&mut self, keys: &Keys, node: usize) {
        if !self.exemptions.apply(Exemption::LostHolders) {
            return;
        }
        for key in 0..keys.len() {
            let replicas = self.moved.get(&key).map_or(&keys[key].replicas[..], |moved| &moved.replicas);
            if replicas.contains(&(node as u32)) {
                let lost = replicas.iter().filter(|&&replica| self.wal_loss.is_damaged(replica as usize)).count();
                self.monotonic.on_replicas_lost(key, lost);
                self.later_writes.on_replicas_lost(key, lost);
                self.scans.on_replica_lost(key);
                let floors = (0..self.ops.len()).filter(|&op| self.ops[op].key as usize == key);
                let open: Vec<usize> = floors.filter(|&op| self.ops[op].outcome.is_none()).collect();
                for op in open {
                    (self.ops[op].floor, self.ops[op].lost_replicas) = (Summary::ABSENT, lost);
                }
            }
        }
    }

    /// Records the moves that `down_after` has allowed to end without a source. What only that replica had to hold is no
    /// longer required.
    fn forget_skipped_sources(&mut self, keys: &Keys, cluster: &ClusterState) {
        for (partition, skipped) in self.steps.restores.take_completed(cluster) {
            if !self.exemptions.apply(Exemption::SkippedSource) {
                return;
            }
            let (source, target) = (skipped.node.0 - 1, skipped.target.0 - 1);
            for key in (0..keys.len()).filter(|key| keys[*key].partition == partition) {
                let is_single = |op: u32| match self.ops[op as usize].need {
                    Need::Replicas(count) => count == 1,
                    Need::Regional(Regional::LocalOne) => true,
                    Need::Regional(Regional::LocalQuorum) => skipped.is_local_quorum,
                    Need::Regional(Regional::EachQuorum) => false,
                };
                let ever = self.moved.get(&key).map_or(&keys[key].replicas[..], |moved| &moved.replicas);
                self.acked_writes.on_source_skipped(key, ever, source, is_single);
                self.copies.on_source_skipped(key, target as usize, source as usize);
                self.monotonic.on_source_skipped(key);
                self.later_writes.on_source_skipped(key);
                self.former_replicas.on_given_up(key, source, cluster.partition_epoch(partition.group, partition.id));
                self.scans.on_replica_lost(key);
                // An open read of all replicas began with a floor that includes such writes.
                let reads_all = |op: &OpState| op.needed >= keys[key].replication_factor();
                for op in 0..self.ops.len() {
                    if self.ops[op].key as usize == key && reads_all(&self.ops[op]) {
                        self.ops[op].floor = Summary::ABSENT;
                    }
                }
            }
        }
    }

    fn on_config_applied(&mut self, keys: &Keys, node: usize, cluster: &ClusterState, violations: &mut ViolationSink) {
        self.chains.on_config_applied(cluster);
        self.rollbacks.chains.on_members(keys, &self.chains);
        self.chain_log.on_config_applied(cluster);
        for (key, info) in keys.iter().enumerate() {
            let floor = cluster.gc_floor(info.partition.group, info.partition.id);
            let epoch = cluster.partition_epoch(info.partition.group, info.partition.id);
            violations.record(key, None, self.purges.check_floor(key, epoch, floor));
            if self.has_operations {
                self.chain_log.on_gc_floor(key, floor);
            }
            self.former_replicas.on_applied(
                key,
                node as u32,
                cluster.replicas(info.partition.group, info.partition.id),
            );
            if epoch > ClusterState::BOOTSTRAP_EPOCH {
                self.rollbacks.on_reconfigured(key);
            }
        }
        self.clocks.on_config_applied(cluster.members_len());
        // Equal epochs mean equal metadata even after a forced recovery.
        let relies_on_disks = self.rollbacks.has_lying_disk;
        let is_same_state = self.order.check_applied_state(node, cluster);
        if is_same_state.is_err() {
            self.rollbacks.chains.on_conflicting_metadata();
        }
        violations.record(None, None, is_same_state.map_err(|found| PendingViolation { relies_on_disks, ..found }));
        self.forget_skipped_sources(keys, cluster);
        if !self.copies.advance_epoch(cluster.epoch()) {
            return;
        }
        for (key, info) in keys.iter().enumerate().filter(|(_, info)| !info.is_chained()) {
            let replicas = cluster.replicas(info.partition.group, info.partition.id);
            for &(_, generation, source) in self.steps.stragglers.iter().filter(|(at, ..)| *at == info.partition) {
                if let Some(target) = replicas.old_replicas().find(|slot| slot.generation == generation) {
                    self.copies.on_source_skipped(key, target.node.0 as usize - 1, source.0 as usize - 1);
                }
            }
            let is_intact = |node| !self.wal_loss.is_damaged(node);
            violations.record(key, None, self.copies.check_reconciled(key, replicas, &self.durable, is_intact));
            violations.record(
                key,
                None,
                self.copies.check_replica_set((key, info), replicas, &self.durable, is_intact),
            );
        }
    }

    /// Records that the replica set of `key` has changed or is about to change.
    fn on_replicas_changed(&mut self, keys: &Keys, key: usize, old: Vec<u32>, new: Vec<u32>) {
        let initial = || ReplicaHistory { replicas: keys[key].replicas.clone(), sets: Vec::new() };
        let moved = self.moved.entry(key).or_insert_with(initial);
        for replica in old.iter().chain(&new) {
            if !moved.replicas.contains(replica) {
                moved.replicas.push(*replica);
            }
        }
        self.acked_writes.on_replicas_changed(key, &moved.replicas, [&old, &new], &self.durable);
        moved.sets.push((old, new));
        self.quorums.moved(key);
        self.rollbacks.on_reconfigured(key);
    }

    fn on_node_started(&mut self, node: usize, recovered: bool) {
        self.answers.on_node_started(node);
        self.load.on_node_started(node);
        self.detection.on_node_started(node);
        self.quorums.on_node_started(node);
        self.clocks.on_node_started(node);
        self.chain_log.on_trust_changed(node, false);
        self.wal_loss.on_started(node, recovered);
        if self.wal_loss.has_started_on_older_disk(node) {
            self.order.forget_acknowledged(node);
            self.values.on_new_incarnation(node);
            self.clocks.on_new_incarnation(node);
        }
        if !recovered {
            self.durable.on_disk_lost(node);
        }
    }

    /// Reports a call that a live node never answered, although the run has become quiescent.
    fn check_all_calls_answered(&self, violations: &mut ViolationSink) {
        if let Some(op) = self.answers.first_unanswered() {
            let key = self.ops[op as usize].key as usize;
            violations.record(key, op, fail_check(Property::AnsweredOnce, "a client request was never answered"));
        }
    }

    /// Checks that the replicas of a key are equal at the end of the run.
    ///
    /// A version can be assigned twice only if disks lie, by a node that was rolled back undetected; in any other run
    /// that is a violation in itself. For siblings, such a node also claims to have seen all its own writes, although
    /// it has lost some.
    fn check_converged(&self, key: usize, held: &[(usize, Option<&Record>)]) -> CheckResult {
        let has_forgotten = |version: Version| {
            let is_replaced = || self.wal_loss.was_replaced(version.dot.actor.node.0 as usize - 1);
            self.rollbacks.affects_key(key)
                && matches!(held.first(), Some((_, Some(Record::Siblings(_)))))
                && is_replaced()
        };
        AckedWriteOracle::check_converged(held, |version| {
            self.dots.is_ambiguous(key, version) || has_forgotten(version)
        })
    }

    /// Returns a node that considers another node dead, and that other node.
    pub(crate) fn suspected_pair(&self) -> Option<(usize, usize)> {
        self.detection.considered_dead()
    }

    /// Returns whether the replicas of `key` are equal.
    pub(crate) fn replicas_agree(&self, key: usize, held: &[(usize, Option<&Record>)]) -> bool {
        self.check_converged(key, &borrow_records(&self.restore_records(key, held))).is_ok()
    }

    /// Returns the records of a key's replicas as they would be without GC.
    fn restore_records(&self, key: usize, held: &[(usize, Option<&Record>)]) -> Vec<(usize, Option<Record>)> {
        held.iter().map(|&(node, record)| (node, self.purges.restore_record(node, key, record))).collect()
    }

    /// Returns whether the history of `key` must be linearizable.
    pub(crate) fn must_be_linearizable(&self, keys: &Keys, key: u32) -> bool {
        keys[key as usize].linearizable && !self.rollbacks.affects_key(key as usize)
    }

    /// Returns whether the history of `key` needs a full linearizability check.
    pub(crate) fn needs_full_check(&self, key: u32) -> bool {
        !self.is_over && self.linear.needs_full_check(key)
    }

    /// Returns the plan's number for the operation that `call` belongs to, or `None` if there is no such call.
    pub(crate) fn op_of_call(&self, call: usize) -> Option<u32> {
        self.answers.op_of_call(call).map(|op| self.number_of(op))
    }

    /// Returns whether the operation of `call` has been sent more than once.
    pub(crate) fn is_retried(&self, call: usize) -> bool {
        self.answers.op_of_call(call).is_some_and(|op| self.ops[op as usize].attempts > 1)
    }

    /// Returns the plan's number for operation `op`.
    pub(crate) fn number_of(&self, op: u32) -> u32 {
        self.ops[op as usize].number
    }

    /// Returns the version most recently assigned to `op`.
    pub(crate) fn version_of(&self, op: u32) -> Option<Version> {
        self.answers.versions_of(op).last()
    }

    /// Returns the first versions of the writes that have been given a second, by their numbers in the plan.
    pub(crate) fn replaced_versions(&self) -> BTreeMap<u32, Vec<Version>> {
        let of_op = |op: u32| (self.number_of(op), self.answers.replaced_versions_of(op).collect::<Vec<_>>());
        (0..self.ops.len() as u32).map(of_op).filter(|(_, versions)| !versions.is_empty()).collect()
    }

    /// Rebuilds the online linearizability checker after a snapshot is loaded, by replaying its input events.
    pub(crate) fn rebuild_online_checker(&mut self, keys: usize, record_of: impl Fn(u32) -> OpRecord) {
        for event in self.linear.take_events(keys) {
            let chosen = self.answers.versions_of(event.op()).next();
            self.linear.replay(event, &record_of(event.op()), chosen);
        }
    }
}

/// Returns whether a plan's faults are so simple that detection, election or availability has a deadline.
pub(crate) fn has_timing_bounds(plan: &Plan) -> bool {
    DetectionOracle::new(plan).has_deadline()
        || ElectionOracle::new(plan).has_deadline()
        || AvailabilityOracle::new(plan).has_deadline()
}

fn borrow_records(held: &[(usize, Option<Record>)]) -> Vec<(usize, Option<&Record>)> {
    held.iter().map(|(node, record)| (*node, record.as_ref())).collect()
}
