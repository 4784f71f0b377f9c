//! The phases of a run: faults, then healing, after which the cluster must converge and become quiescent.
//!
//! At [`quorate_traces::Phases::heal_at`] all faults end, all machines start and frozen clocks resume. The run waits
//! until every operation has ended, every node that can be a member is one, and no messages are in flight. With
//! accurate clocks, it also waits until the heads of chains have deleted all overdue values. Then:
//!
//! 1. If anti-entropy is enabled, it alone must make the replicas equal.
//! 2. Each key that holds a far-future version is written through every node. The clocks are correct again, so writes
//!    must succeed without intervention.
//! 3. Each key is read once at ALL, which repairs lagging replicas if anti-entropy is off. In some runs the first query
//!    of each read is dropped on every link, because a cluster that never resends would otherwise pass.
//! 4. Once no messages are in flight, the replicas of each key are compared with each other and with the acknowledged
//!    writes. All replicas also run anti-entropy once more, which must find no difference and transfer nothing.
//!    Tombstone GC, which has paused since the healing, must then purge every tombstone.
//! 5. After all checks of stored data, each key is written once more, and the write must be acknowledged. Nothing else
//!    would expose a cluster that answers every write with an unknown outcome.
//! 6. In a run with scans, one more scan must complete.
//!
//! Reads at ALL repair earlier losses and so can hide them. In some runs a single node therefore reads first, at the
//! level that clients use: two such reads must repair every replica that answers in time. They may miss a version that
//! only one replica holds, so if replicas still differ, the run continues as usual. Other runs have no final reads:
//! every replica that held an acknowledged write must then still hold it or, with anti-entropy, every replica must.
//!
//! A node with injected disk damage may stay fenced, or refuse some of its keys. Those keys are then read from all
//! other replicas, and the node is left out of the comparison.

use super::clients::Clients;
use super::context::Context;
use super::event::Event;
use super::faults::Faults;
use super::machine::clock::WALL_CLOCK_START;
use super::machine::hosts::Hosts;
use super::probes::{chain_log, garbage};
use super::service::ConfigService;
use crate::history::Ending;
use crate::oracle::{Guarantee, Invariant, Leftover, MessageCounts, NodeEvent, Observation, Property, node_id_at};
use quorate_node::IdentityStatus;
use quorate_node::cluster::{ClusterState, ClusterVersion, Metadata};
use quorate_node::types::id::PartitionRef;
use quorate_node::types::id::{Epoch, NodeId};
use quorate_node::types::keyspace::{Levels, Versions};
use quorate_node::types::row::RowRange;
use quorate_node::types::time::{Duration, WallTime};
use quorate_node::types::version::{Hlc, Record};
use quorate_traces::{FaultKind, LastReads, Latency, Level, ScanPlan, Scheduler, Shape};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The interval between checks of whether the current phase is complete.
const PHASE_CHECK_INTERVAL: u64 = 20_000;
/// The time allowed for the final reads in a run that does not require liveness.
const FINAL_READS_TIMEOUT: u64 = 3_000_000;

/// The number of extra rounds of final reads. Registers are always read at a majority, and a replica ignores queries
/// until it knows the coordinator's boot. So while replicas differ, their final reads are repeated through every
/// coordinator and then this many more times. The same applies to all keys in runs where a single node reads first.
const EXTRA_READ_ROUNDS: u32 = 3;

/// The maximum expected number of attempts at a key's closing write, and (`SMALL_RECORD_BYTES`) the largest existing
/// record that leaves room for them.
const CLOSING_ATTEMPTS_MAX: usize = 10;
const SMALL_RECORD_BYTES: usize = 512;

/// One in this many runs measures the traffic of the idle cluster, for `IDLE_DURATION` microseconds.
const IDLE_CHECK_ONE_IN: u64 = 4;
const IDLE_DURATION: u64 = 1_000_000;

/// The final scan covers all partitions in one of this many runs, and otherwise one partition that holds a key.
const WHOLE_SCAN_ONE_IN: u64 = 3;

/// The faults after which a replica may be rebuilt, at whatever time the loss is detected.
const FAULTS_CAUSING_REBUILD: [FaultKind; 6] =
    [FaultKind::Wipe, FaultKind::Restore, FaultKind::Rot, FaultKind::TreeRot, FaultKind::Misdirect, FaultKind::Lying];

/// The number of rounds in which a single node reads, at the level that clients use.
const SINGLE_READER_ROUNDS: u32 = 2;

/// The phase of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// Faults may occur.
    #[default]
    Faults,
    /// All faults have healed. Operations finish and nodes return.
    Healed { deadline: u64 },
    /// Anti-entropy runs until the replicas are equal. There are no reads.
    Repairing { deadline: u64 },
    /// Keys that hold a far-future version are written by the operations in `writes`.
    FinalWrites { deadline: u64, writes: Vec<u32> },
    /// Each key is read once, by the operations in `reads`.
    FinalReads { deadline: u64, reads: Vec<u32>, rounds: u32 },
    /// There are no more requests, and the remaining messages drain.
    Settling { deadline: u64, quiet_probes: u32, rounds: u32 },
    /// The data no longer changes, so a forced anti-entropy round must find no differences.
    Comparing { deadline: u64 },
    /// The cluster is idle. Any traffic until `until` counts as permanent background traffic.
    Idle { deadline: u64, until: u64, before: MessageCounts, epoch: Option<Epoch>, comparisons: u64 },
    /// Background cleanup removes the leftovers.
    CleaningUp { deadline: u64, since: u64 },
    /// The stored data has been checked, and each key is written once by the operations in `writes`.
    ClosingWrites { deadline: u64, writes: Vec<u32> },
    /// The keys are scanned once more.
    FinalScan { deadline: u64 },
    /// The run has ended.
    Over { complete: bool },
}

impl Phase {
    pub(crate) fn is_over(&self) -> bool {
        matches!(self, Self::Over { .. })
    }
    pub(crate) fn is_healed(&self) -> bool {
        !matches!(self, Self::Faults)
    }

    /// Heals all faults and enters the `Healed` phase.
    pub(crate) fn heal(&mut self, cx: &mut Context, faults: &mut Faults, hosts: &mut Hosts) {
        let within = cx.plan.shape.phases.live_within.unwrap_or(FINAL_READS_TIMEOUT);
        *self = Self::Healed { deadline: cx.now.saturating_add(within) };
        faults.heal(cx, hosts);
        hosts.enable_gc(cx, false);
        hosts.healed = (cx.now, hosts.sent);
        cx.schedule_at(cx.now + PHASE_CHECK_INTERVAL, 0, Event::CheckDone);
    }

    /// Checks whether the current phase is complete, and if so advances to the next.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context,
        clients: &mut Clients,
        hosts: &mut Hosts,
        service: &ConfigService,
    ) {
        match std::mem::take(self) {
            Self::Healed { deadline } => {
                // Clients issue operations one at a time, and each may rightly take until its timeout. That time does
                // not count against the cluster, and nor does the backoff of a chain member.
                let excused_until = clients.last_planned_end.max(if may_back_off(cx, hosts) { cx.now } else { 0 });
                let extended = cx.plan.shape.phases.live_within.map(|within| excused_until.saturating_add(within));
                let deadline = deadline.max(extended.unwrap_or(0));
                let awaited_expiry = chain_log::awaited_expiry(cx);
                let is_settled = is_ready(cx, clients, hosts) && service.is_done(hosts);
                if is_settled && awaited_expiry.is_none() {
                    check_hinted_handoff(cx, hosts);
                    *self = Self::Repairing { deadline };
                } else {
                    *self = Self::Healed { deadline };
                }
                if let Some(key) = awaited_expiry.filter(|_| is_settled) {
                    let what = format!("the overdue value of {} was deleted", cx.keys[key].name);
                    self.check_deadline_of(
                        Guarantee::ChainSweep.into(),
                        cx,
                        (clients, hosts, service),
                        deadline,
                        &what,
                    );
                } else {
                    let what = "all operations ended and all nodes were serving";
                    self.check_deadline(cx, (clients, hosts, service), deadline, what);
                }
            }
            Self::Repairing { deadline } => {
                if !is_repaired(cx, hosts, service) {
                    *self = Self::Repairing { deadline };
                } else if cx.plan.shape.phases.last_reads == LastReads::Nobody {
                    *self = Self::Settling { deadline, quiet_probes: 0, rounds: 0 };
                } else {
                    let keys = (0..cx.keys.len()).filter(|&key| has_future_version(cx, hosts, service, key));
                    let keys: Vec<usize> = keys.collect();
                    let members = (0..hosts.len()).filter(|&node| hosts.is_member(node));
                    let key_node_pairs = members.flat_map(|node| keys.iter().map(move |&key| (key, node)));
                    let write = |(key, node)| start_final_write(cx, clients, hosts, key, NodeId(node as u32 + 1), 0);
                    *self = Self::FinalWrites { deadline, writes: key_node_pairs.map(write).collect() };
                }
                self.check_deadline(
                    cx,
                    (clients, hosts, service),
                    deadline,
                    "anti-entropy alone made the replicas equal",
                );
            }
            Self::FinalWrites { deadline, mut writes } => {
                // Retry through the same node: having detected the future version, it must succeed the next time.
                let retry = |clients: &mut Clients, key, at: usize| {
                    let via = clients.op(at as u32 - 1).0.via;
                    start_final_write(cx, clients, hosts, key, via, at)
                };
                if retry_until_acknowledged(clients, &mut writes, retry) {
                    hosts.dropped_queries = cx.plan.shape.phases.ask_twice.then(BTreeSet::new);
                    let reads = (0..cx.keys.len())
                        .map(|key| start_final_read(cx, clients, hosts, service, key, 0, 1))
                        .collect();
                    *self = Self::FinalReads { deadline, reads, rounds: 1 };
                } else {
                    *self = Self::FinalWrites { deadline, writes };
                }
                self.check_deadline(
                    cx,
                    (clients, hosts, service),
                    deadline,
                    "keys with far-future versions could be written",
                );
            }
            Self::FinalReads { deadline, mut reads, rounds } => {
                let retry =
                    |clients: &mut Clients, key, at| start_final_read(cx, clients, hosts, service, key, at, rounds);
                *self = match retry_until_acknowledged(clients, &mut reads, retry) {
                    true => Self::Settling { deadline, quiet_probes: 0, rounds },
                    false => Self::FinalReads { deadline, reads, rounds },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "every key was read once");
            }
            Self::Settling { deadline, quiet_probes, rounds } => {
                *self = match (is_ready(cx, clients, hosts), quiet_probes) {
                    (true, 1..) => finish_or_repeat_reads(cx, clients, hosts, service, deadline, rounds),
                    (true, 0) => Self::Settling { deadline, quiet_probes: 1, rounds },
                    (false, _) => Self::Settling { deadline, quiet_probes: 0, rounds },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "message traffic settled");
            }
            Self::Comparing { deadline } => {
                *self = match hosts.is_final_comparison_done() {
                    true => enter_idle(cx, clients, hosts, service, deadline),
                    false => Self::Comparing { deadline },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "the final anti-entropy round completed");
            }
            Self::Idle { deadline, until, before, epoch, comparisons } if cx.now >= until => {
                let (span, sent) = (cx.now + IDLE_DURATION - until, hosts.sent.since(before));
                // The cluster is not idle while partitions move, values expire, or messages delayed by a fault arrive.
                let has_expired = cx.oracles.chain_log.has_expired_since(until - IDLE_DURATION);
                let healed = (until - IDLE_DURATION).checked_sub(hosts.healed.0.max(hosts.last_delayed_arrival));
                if let Some(healed) = healed.filter(|_| latest_epoch(hosts) == epoch && !has_expired) {
                    // The last node to join may have been admitted only just now.
                    let has_joined = !cx.plan.shape.cluster.joins.is_empty() || service.operations.is_some();
                    let was_rebuilt =
                        has_joined || FAULTS_CAUSING_REBUILD.into_iter().any(|kind| cx.audit.of_kind(kind).fired > 0);
                    cx.observe(Observation::IdleTraffic { span, healed, sent, was_rebuilt, comparisons });
                } else {
                    cx.count_event("idle: traffic not checked because the cluster was still busy");
                }
                *self = Self::CleaningUp { deadline, since: until - IDLE_DURATION };
            }
            Self::CleaningUp { deadline, since } => *self = await_cleanup(cx, clients, hosts, service, deadline, since),
            Self::ClosingWrites { deadline, mut writes } => {
                let retry = |clients: &mut Clients, key, at| start_closing_write(cx, clients, hosts, service, key, at);
                *self = match retry_until_acknowledged(clients, &mut writes, retry) {
                    true => start_final_scan(cx, clients, hosts, service, deadline),
                    false => Self::ClosingWrites { deadline, writes },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "every key could be written");
            }
            Self::FinalScan { deadline } => {
                *self = if clients.are_done() { Self::Over { complete: true } } else { Self::FinalScan { deadline } };
                let invariant = Guarantee::ScanTerminates.into();
                self.check_deadline_of(invariant, cx, (clients, hosts, service), deadline, "a scan completed");
            }
            phase @ (Self::Faults | Self::Idle { .. } | Self::Over { .. }) => *self = phase,
        }
        if !self.is_over() {
            cx.schedule_at(cx.now + PHASE_CHECK_INTERVAL, 0, Event::CheckDone);
        }
    }

    fn check_deadline(
        &mut self,
        cx: &mut Context,
        world: (&Clients, &Hosts, &ConfigService),
        deadline: u64,
        what: &str,
    ) {
        self.check_deadline_of(Property::Liveness.into(), cx, world, deadline, what);
    }

    fn check_deadline_of(
        &mut self,
        invariant: Invariant,
        cx: &mut Context,
        (clients, hosts, service): (&Clients, &Hosts, &ConfigService),
        deadline: u64,
        what: &str,
    ) {
        if cx.now < deadline || self.is_over() {
            return;
        }
        *self = Self::Over { complete: false };
        if cx.plan.shape.phases.live_within.is_some() {
            let pending = describe_pending(clients, hosts, service);
            cx.observe(Observation::TimedOut {
                invariant,
                reason: format!("all faults healed, but the deadline passed before {what}: {pending}"),
            });
        }
    }

    /// Runs the checks that need the whole run.
    pub(crate) fn run_final_checks(&self, cx: &mut Context, clients: &Clients, hosts: &Hosts, service: &ConfigService) {
        if *self == (Self::Over { complete: true }) && !cx.has_violation() {
            if cx.plan.shape.phases.live_within.is_none() {
                check_final_records(cx, hosts, service);
            } else {
                cx.observe(Observation::Checked(Property::Liveness));
            }
            cx.observe(Observation::RunEnded);
        }
        if !cx.has_violation() && cfg!(debug_assertions) {
            cx.recheck_history(&clients.history(cx));
        }
    }
}

/// Returns whether all of `ops` have succeeded. Retries each one that failed or has an unknown outcome.
fn retry_until_acknowledged(
    clients: &mut Clients,
    ops: &mut [u32],
    mut retry: impl FnMut(&mut Clients, usize, usize) -> u32,
) -> bool {
    let mut all = true;
    for op in ops {
        match clients.ending(*op) {
            Some(Ending::Ok) => {}
            None => all = false,
            Some(Ending::Failed | Ending::Unknown) => {
                all = false;
                let key = clients.op(*op).1 as usize;
                *op = retry(clients, key, *op as usize + 1);
            }
        }
    }
    all
}

/// Returns whether a member that a chain has excluded repeatedly may still be waiting before it asks to rejoin.
fn may_back_off(cx: &Context, hosts: &Hosts) -> bool {
    /// The longest wait, in election timeouts.
    const BACKOFF_TIMEOUTS_MAX: u64 = 16;
    let has_excluded = |cluster: &ClusterState| {
        let mut chains = cluster.each_partition().filter(|partition| cluster.is_chain(partition.group));
        cluster.version() >= ClusterVersion(3)
            && chains.any(|chain| cluster.replicas(chain.group, chain.id).old_replicas().any(|slot| !slot.counted))
    };
    cx.now < hosts.healed.0 + BACKOFF_TIMEOUTS_MAX * cx.plan.shape.patience.election
        && hosts.all.iter().filter_map(|host| host.cluster()).any(has_excluded)
}

/// Returns whether anti-entropy is enabled and required to converge.
fn requires_anti_entropy(cx: &Context) -> bool {
    cx.plan.shape.patience.repair > 0 && cx.plan.shape.phases.live_within.is_some()
}

/// Returns whether anti-entropy has made the replicas equal, or `true` if it is disabled. A replica that has
/// permanently lost part of a partition cannot take part.
fn is_repaired(cx: &Context, hosts: &Hosts, service: &ConfigService) -> bool {
    if !requires_anti_entropy(cx) {
        return true;
    }
    let has_final_reads = cx.plan.shape.phases.last_reads != LastReads::Nobody;
    let has_converged = |key: usize| {
        service.is_moving(&cx.keys[key].key)
            || has_final_reads && has_damaged_replica(cx, hosts, service, key)
            || cx.oracles.replicas_agree(key, &final_records(cx, hosts, service, key))
    };
    (0..cx.keys.len()).all(has_converged)
}

/// Returns whether a replica of `key` has permanently lost part of its partition, and so accepts no repairs.
fn has_damaged_replica(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let info = &cx.keys[key];
    let range = RowRange::data(info.partition.group, info.partition.id);
    service.in_sync_replicas(&info.key).into_iter().any(|replica| hosts.is_partition_incomplete(replica, range))
}

/// Checks hinted handoff once all hints are replayed. The run does not wait for the hints of or for a damaged member.
fn check_hinted_handoff(cx: &mut Context, hosts: &Hosts) {
    let intact = || (0..hosts.len()).filter(|&node| hosts.is_intact_member(node));
    let targets: Vec<NodeId> = intact().map(node_id_at).collect();
    intact().for_each(|node| hosts.report_node_event(cx, node, NodeEvent::HintsDrained { targets: &targets }));
}

/// Returns whether `key` is ordered by timestamps and some replica holds a version too far ahead of real time.
fn has_future_version(cx: &mut Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let timeout = &cx.plan.shape.patience;
    let wall_clock = WallTime::from_micros(WALL_CLOCK_START + cx.now);
    let bound = Hlc::of_wall_clock(wall_clock).later_by(Duration::from_micros(timeout.drift_max));
    let held = final_records(cx, hosts, service, key);
    let is_far = |record: &Record| record.summary().newest().hlc > bound;
    let is_future =
        cx.keys[key].versions == Versions::Clock && held.iter().filter_map(|(_, record)| *record).any(is_far);
    if is_future {
        cx.count_event("final writes: a key with a far-future version was written");
    }
    is_future
}

fn start_final_write(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &Hosts,
    key: usize,
    via: NodeId,
    attempt: usize,
) -> u32 {
    let value = format!("last {key} {via} {attempt}").into_bytes().into();
    clients.add_op(cx, hosts, key as u32, via, Level::Quorum, Some(value))
}

/// Checks the final records of all replicas.
fn check_final_records(cx: &mut Context, hosts: &Hosts, service: &ConfigService) {
    let must_be_equal = cx.plan.shape.phases.live_within.is_some();
    let unread = cx.plan.shape.phases.last_reads == LastReads::Nobody && !requires_anti_entropy(cx);
    for key in 0..cx.keys.len() {
        let held = final_records(cx, hosts, service, key);
        let must_be_equal = must_be_equal
            && !(service.is_moving(&cx.keys[key].key) && cx.plan.shape.phases.last_reads == LastReads::Nobody);
        let must_be_equal = must_be_equal
            && !may_propagate_late(cx, hosts, service, key)
            && !chain_log::may_be_expiring(cx, hosts, key);
        cx.observe(if unread {
            Observation::FinalUnread { key, held: &held }
        } else {
            Observation::Final { key, held: &held, must_be_equal }
        });
    }
}

/// Checks the stored data, then starts the closing writes that overwrite it.
fn start_closing_writes(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
) -> Phase {
    if cx.plan.shape.phases.live_within.is_none() {
        return Phase::Over { complete: true };
    }
    check_final_records(cx, hosts, service);
    if cx.has_violation() {
        return Phase::Over { complete: true };
    }
    (hosts.equal_when_idle, hosts.dropped_queries) = (None, None);
    // A key at its sibling limit, by count or size, rejects a write that has not seen the siblings. Each failed attempt
    // may also add one.
    let values_max = usize::from(cx.plan.shape.patience.siblings_max);
    let has_room = |key: &usize| {
        let is_small = |record: &Record| match record {
            Record::Stamped(_) => true,
            Record::Siblings(all) => all.values().len() <= 1 && record.encoded_bytes() <= SMALL_RECORD_BYTES,
        };
        let held = final_records(cx, hosts, service, *key);
        let is_free = held.iter().filter_map(|(_, record)| *record).all(is_small);
        cx.keys[*key].versions != Versions::Home || is_free && values_max > CLOSING_ATTEMPTS_MAX
    };
    let keys: Vec<usize> = (0..cx.keys.len()).filter(has_room).collect();
    let writes = keys.into_iter().map(|key| start_closing_write(cx, clients, hosts, service, key, 0)).collect();
    Phase::ClosingWrites { deadline, writes }
}

fn start_closing_write(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &Hosts,
    service: &ConfigService,
    key: usize,
    attempt: usize,
) -> u32 {
    let value = format!("end {key} {attempt}").into_bytes().into();
    // Keep the coordinator fixed for chains. Rotating would eventually reach the head, which needs no message to accept
    // the write.
    let turn = if cx.keys[key].is_chained() { key } else { key + attempt };
    let via = hosts.next_member(turn).unwrap_or(NodeId(1));
    // In half of the multi-region runs, require a quorum in each region that has replicas.
    let keyspace = &cx.keys[key].keyspace;
    let allows_level = keyspace.rules().levels == Levels::PerRequest && !cx.keys[key].linearizable;
    let uses_each_quorum = cx.plan.shape.cluster.regions > 1 && allows_level && cx.plan.shape.seed.is_multiple_of(2);
    let usual = if uses_each_quorum { Level::EachQuorum } else { Level::Keyspace };
    let level = achievable_level(cx, hosts, service, key, usual);
    clients.add_op(cx, hosts, key as u32, via, level, Some(value))
}

/// Starts a scan that must complete, if the plan has scans and the cluster has version 2 and all its replicas.
fn start_final_scan(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &Hosts,
    service: &ConfigService,
    deadline: u64,
) -> Phase {
    let cluster = &service.cluster;
    let is_complete = |PartitionRef { group, id: partition }| {
        let mut replicas = cluster.replicas(group, partition).replicas();
        replicas.all(|replica| replica.counted && hosts.is_intact_member(replica.node.0 as usize - 1))
    };
    let is_required = !clients.scans.is_empty() && cluster.version() > ClusterVersion::INITIAL;
    if !is_required || cx.oracles.has_undetected_rollback() || !cluster.each_partition().all(is_complete) {
        return Phase::Over { complete: true };
    }
    let members = (0..hosts.len()).filter(|&node| hosts.is_member(node)).map(node_id_at).collect();
    let mut scan = ScanPlan::new(cx.now, members, 2);
    (scan.values, scan.level) = (true, Level::Quorum);
    let is_whole = cx.plan.shape.seed.is_multiple_of(WHOLE_SCAN_ONE_IN);
    scan.partition =
        cx.keys.partitions(0).next().filter(|_| !is_whole).map(|PartitionRef { id: partition, .. }| partition.0);
    clients.scans.add(cx, scan);
    Phase::FinalScan { deadline }
}

/// Returns a level that the available replicas of `key` can satisfy: `usual` if all of them are available.
fn achievable_level(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize, usual: Level) -> Level {
    let info = &cx.keys[key];
    let in_sync = service.available_replica_count(&info.key, |replica| hosts.can_serve_row(replica, &info.row()));
    match (info.is_register, in_sync == usize::from(info.replication_factor())) {
        (true, _) => Level::Keyspace,
        (false, true) => usual,
        (false, false) => Level::Homes(in_sync.max(1) as u8),
    }
}

/// Handles a cluster with no work left. In some runs it is kept idle to measure its traffic.
fn enter_idle(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
) -> Phase {
    let all_intact = (0..hosts.len()).all(|node| hosts.is_intact_member(node));
    if cx.plan.shape.phases.live_within.is_none() || !all_intact {
        return start_closing_writes(cx, clients, hosts, service, deadline);
    }
    if !cx.plan.shape.seed.is_multiple_of(IDLE_CHECK_ONE_IN) {
        return await_cleanup(cx, clients, hosts, service, deadline, cx.now);
    }
    let (epoch, comparisons) = (latest_epoch(hosts), hosts.unfinished_comparisons());
    Phase::Idle { deadline, until: cx.now + IDLE_DURATION, before: hosts.sent, epoch, comparisons }
}

/// Waits until no leftovers remain. This time does not count against the liveness deadline.
fn await_cleanup(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
    since: u64,
) -> Phase {
    // A node that has left meanwhile is rightly considered dead, and no longer cleans up.
    let all_intact = (0..hosts.len()).all(|node| hosts.is_intact_member(node));
    let leftover = garbage::first_leftover(cx, hosts, since).or_else(|| hosts.first_tombstone(cx, since));
    let leftover = leftover.filter(|_| all_intact && !cx.oracles.has_undetected_rollback());
    if let Some(Leftover::Tombstone { .. }) = leftover {
        // Replicas purge one after another.
        hosts.equal_when_idle = None;
        hosts.enable_gc(cx, true);
    }
    let Some(leftover) = leftover else {
        if all_intact {
            cx.observe(Observation::Checked(Property::NoLeftovers));
        }
        return start_closing_writes(cx, clients, hosts, service, deadline.saturating_add(cx.now - since));
    };
    if cx.now - since > IDLE_DURATION + garbage::cleanup_bound(&cx.plan, hosts.gc_delay) {
        cx.observe(Observation::LeftoverRemains(leftover));
    }
    Phase::CleaningUp { deadline, since }
}

fn latest_epoch(hosts: &Hosts) -> Option<Epoch> {
    (0..hosts.len()).filter_map(|node| hosts.epoch(node)).max()
}

/// Checks the traffic since healing, and starts the final anti-entropy round if there is one.
fn finish_reads(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
) -> Phase {
    let (healed, before) = hosts.healed;
    let (span, ops) = (cx.now - healed, clients.count() as u64 + clients.scans.request_count());
    cx.observe(Observation::Quiesced { span, ops, sent: hosts.sent.since(before) });
    let may_differ = (0..cx.keys.len()).any(|key| may_propagate_late(cx, hosts, service, key))
        || cx.oracles.purges.keys().into_iter().any(|key| is_partly_purged(cx, hosts, service, key));
    if !requires_anti_entropy(cx) || may_differ {
        return enter_idle(cx, clients, hosts, service, deadline);
    }
    cx.observe(Observation::Checked(Property::QuietAtRest));
    hosts.start_final_comparison(cx);
    Phase::Comparing { deadline }
}

/// Continues once the cluster is quiescent. Reads again any key whose replicas differ because its reads need not reach
/// all of them.
fn finish_or_repeat_reads(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
    rounds: u32,
) -> Phase {
    let is_single_reader = cx.plan.shape.phases.last_reads == LastReads::OneNode;
    let has_final_reads = cx.plan.shape.phases.last_reads != LastReads::Nobody;
    // A damaged replica is excluded from anti-entropy, and may have become in sync since the key was read.
    let may_need_reread = |key: usize| {
        has_final_reads
            && (is_single_reader || cx.keys[key].is_register || has_damaged_replica(cx, hosts, service, key))
    };
    let differs = |key: &usize| {
        may_need_reread(*key) && !cx.oracles.replicas_agree(*key, &final_records(cx, hosts, service, *key))
    };
    let differing: Vec<usize> = (0..cx.keys.len()).filter(differs).collect();
    let must_repair = is_single_reader && replicas_answer_in_time(cx, hosts);
    if must_repair && !requires_anti_entropy(cx) {
        cx.observe(Observation::Checked(Property::ReadsRepair));
    }
    if differing.is_empty() {
        return finish_reads(cx, clients, hosts, service, deadline);
    }
    if must_repair && rounds == SINGLE_READER_ROUNDS {
        differing.iter().for_each(|&key| check_read_repair(cx, clients, hosts, service, key));
    }
    if rounds >= hosts.len() as u32 + EXTRA_READ_ROUNDS {
        return start_closing_writes(cx, clients, hosts, service, deadline);
    }
    let reads = differing
        .into_iter()
        .map(|key| start_final_read(cx, clients, hosts, service, key, rounds as usize, rounds + 1))
        .collect();
    Phase::FinalReads { deadline, reads, rounds: rounds + 1 }
}

/// Returns whether every replica answers a read before the coordinator stops listening, and has room for the repair.
fn replicas_answer_in_time(cx: &Context, hosts: &Hosts) -> bool {
    let Shape { net, patience: timeout, scheduler, phases, .. } = &cx.plan.shape;
    let Latency::Uniform { max, .. } = net.latency else { return false };
    2 * (max + net.rack_penalty + net.region_penalty) < timeout.resend
        && (net.bandwidth, scheduler, phases.ask_twice) == (0, &Scheduler::Latency, false)
        && u64::from(timeout.value_bytes_max) < timeout.waiting_bytes_max.min(1 << 20)
        && (0..hosts.len()).all(|node| hosts.is_intact_member(node))
}

/// Checks that every replica holds the version that the last read of `key` returned.
fn check_read_repair(cx: &mut Context, clients: &Clients, hosts: &Hosts, service: &ConfigService, key: usize) {
    let of_key = |op: &u32| clients.op(*op).1 as usize == key;
    let Some(op) = (0..clients.count() as u32).rev().find(of_key) else { return };
    let read = clients.record_of(cx, op).version.unwrap_or_default();
    let held = final_records(cx, hosts, service, key);
    cx.observe(Observation::ReadTwice { key, op, read, held: &held });
}

/// Returns the record of `key` on each in-sync replica. Without final reads, a replica with any damaged rows in the
/// partition is left out, because it receives no repairs even for other keys.
fn final_records<'a>(
    cx: &Context,
    hosts: &'a Hosts,
    service: &ConfigService,
    key: usize,
) -> Vec<(usize, Option<&'a Record>)> {
    let info = &cx.keys[key];
    let has_final_reads = cx.plan.shape.phases.last_reads != LastReads::Nobody;
    let is_intact = |replica: &usize| match has_final_reads {
        true => hosts.can_serve_row(*replica, &info.row()),
        false => !hosts.is_partition_incomplete(*replica, info.row().range),
    };
    let in_sync = service.in_sync_replicas(&info.key).into_iter().filter(is_intact);
    let held = in_sync.filter_map(|replica| {
        let running = hosts.all[replica].running()?;
        Some((replica, running.store.tree().record(&info.row())))
    });
    held.collect()
}

/// Returns whether a damaged replica that the run did not wait for holds a readable version that an intact replica
/// lacks. Depending on which rows are damaged, it may propagate that version at any time, or never.
fn may_propagate_late(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let (row, intact) = (cx.keys[key].row(), final_records(cx, hosts, service, key));
    let is_damaged =
        |replica: &usize| hosts.can_serve_row(*replica, &row) && intact.iter().all(|(other, _)| other != replica);
    let is_missing_elsewhere = |record: &Record| {
        intact.iter().any(|(_, held)| held.is_none_or(|held| !held.summary().covers(&record.summary())))
    };
    let damaged = service.in_sync_replicas(&cx.keys[key].key).into_iter().filter(is_damaged);
    damaged.filter_map(|replica| hosts.all[replica].tree().record(&row)).any(is_missing_elsewhere)
}

/// Returns whether the replicas of a purged key differ. A read that overlaps the purge can write the tombstone back.
fn is_partly_purged(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize) -> bool {
    let row = cx.keys[key].row();
    let summary = |replica: usize| hosts.all[replica].tree().record(&row).map(Record::summary);
    let summaries: Vec<_> = service.in_sync_replicas(&cx.keys[key].key).into_iter().map(summary).collect();
    summaries.windows(2).any(|pair| pair[0] != pair[1])
}

fn describe_pending(clients: &Clients, hosts: &Hosts, service: &ConfigService) -> String {
    let mut parts = Vec::new();
    for (node, host) in hosts.all.iter().enumerate() {
        match host.running() {
            None => parts.push(format!("{} is down", node_id_at(node))),
            Some(running) => match running.node.standing() {
                IdentityStatus::Member if running.is_idle() => {}
                IdentityStatus::Member => parts.push(format!("{} is busy", node_id_at(node))),
                standing => parts.push(format!("{} is {standing:?}", node_id_at(node))),
            },
        }
    }
    let (open, in_flight) = (clients.open_count(), hosts.in_flight.foreground);
    parts.push(format!("{open} operations open, {in_flight} messages in flight"));
    parts.extend(service.describe_pending(hosts));
    parts.join(", ")
}

/// Returns whether no messages are in flight and no node is busy, so that no earlier request can overtake a read that
/// starts now. A disconnected client may also have left a request in flight.
fn is_quiet(cx: &Context, hosts: &Hosts) -> bool {
    let is_request = |event: &Event| matches!(event, Event::CallArrives { .. });
    hosts.is_quiescent() && !cx.queue.any(is_request)
}

fn is_ready(cx: &Context, clients: &Clients, hosts: &Hosts) -> bool {
    let nodes_ready = (0..hosts.len()).all(|node| hosts.is_member(node) || hosts.may_be_lost(node));
    nodes_ready && is_quiet(cx, hosts) && clients.are_done()
}

fn start_final_read(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &Hosts,
    service: &ConfigService,
    key: usize,
    attempt: usize,
    round: u32,
) -> u32 {
    let is_single_reader = cx.plan.shape.phases.last_reads == LastReads::OneNode;
    // Read at least two replicas, since a single response has nothing to be compared with.
    let info = &cx.keys[key];
    let client_level = Level::Homes(info.keyspace.r.max(2).min(info.replication_factor()));
    let usual = if is_single_reader && round <= SINGLE_READER_ROUNDS { client_level } else { Level::All };
    let level = achievable_level(cx, hosts, service, key, usual);
    let from = if is_single_reader && round <= SINGLE_READER_ROUNDS {
        cx.plan.shape.seed as usize % hosts.len()
    } else {
        key + attempt
    };
    let via = hosts.next_member(from).unwrap_or(NodeId(1));
    // Each read has its own client, so that none waits for another.
    clients.add_op(cx, hosts, key as u32, via, level, None)
}
