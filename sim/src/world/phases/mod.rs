//! The phases of a run: faults, then healing, after which the cluster must converge and become quiescent.
//!
//! At [`quorate_traces::Phases::heal_at`] all faults end, all machines start and frozen clocks resume. The run waits
//! until every operation has ended, every node that can be a member is one, and no messages are in flight. With
//! accurate clocks, it also waits until the heads of chains have deleted all overdue values. Damaged values must be
//! repaired by then, without a restart. Then:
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
//! 7. One or two members fail for good, and the others must take writes (`outages.rs`).
//!
//! Reads at ALL repair earlier losses and so can hide them. In some runs a single node therefore reads first, at the
//! level that clients use: two such reads must repair every replica that answers in time. They may miss a version that
//! only one replica holds, so if replicas still differ, the run continues as usual. Other runs have no final reads:
//! every replica that held an acknowledged write must then still hold it or, with anti-entropy, every replica must.
//!
//! A node with unreadable rows is restarted before step 1, once the moves have ended and the intact replicas are equal, and
//! must then be rebuilt. If that is impossible, or a node stays fenced, its keys are read from all other replicas, and it
//! is left out of the comparison.

mod closing;
mod idle;
mod outages;
mod readiness;
mod replicas;
mod requests;
mod settling;

use super::clients::Clients;
use super::context::Context;
use super::event::Event;
use super::faults::Faults;
use super::machine::hosts::Hosts;
use super::probes::chain_log;
use super::service::ConfigService;
use crate::oracle::{MessageCounts, Observation, Property, node_id_at};
use closing::start_final_scan;
use idle::{IDLE_DURATION, await_cleanup, enter_idle, latest_epoch};
use outages::Outage;
use quorate_core::types::id::{Epoch, NodeId};
use quorate_traces::{FaultKind, LastReads};
use readiness::{describe_pending, is_ready, may_back_off};
use replicas::{check_final_records, check_hinted_handoff, has_future_version, is_repaired};
use requests::{
    allow_for_slow_chains, retry_until_acknowledged, start_closing_write, start_final_read, start_final_write,
};
use serde::{Deserialize, Serialize};
use settling::finish_or_repeat_reads;
use std::collections::BTreeSet;

/// The interval between checks of whether the current phase is complete, and the longest one while nothing happens.
const PHASE_CHECK_INTERVAL: u64 = 20_000;
const PHASE_CHECK_INTERVAL_MAX: u64 = 100_000;
/// The time allowed for the final reads in a run that does not require liveness.
const FINAL_READS_TIMEOUT: u64 = 3_000_000;

/// The faults after which a replica may be rebuilt, at whatever time the loss is detected.
const FAULTS_CAUSING_REBUILD: [FaultKind; 6] =
    [FaultKind::Wipe, FaultKind::Restore, FaultKind::Rot, FaultKind::TreeRot, FaultKind::Misdirect, FaultKind::Lying];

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
    /// Members have failed for good.
    Outage(Outage),
    /// The run has ended.
    Over { complete: bool },
}

impl Phase {
    fn during(outage: Option<Outage>) -> Self {
        outage.map_or(Self::Over { complete: true }, Self::Outage)
    }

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
        let before = std::mem::discriminant(self);
        match std::mem::take(self) {
            Self::Healed { deadline } => {
                // Clients issue operations one at a time, and each may rightly take until its timeout. That time does
                // not count against the cluster, and nor does the backoff of a chain member.
                let excused_until = clients.last_planned_end.max(if may_back_off(cx, hosts) { cx.now } else { 0 });
                let extended = cx.plan.shape.phases.live_within.map(|within| excused_until.saturating_add(within));
                let deadline = deadline.max(extended.unwrap_or(0));
                let awaited_expiry = chain_log::awaited_expiry(cx);
                let awaited_repair = awaited_repair(cx, hosts, service);
                let is_settled = awaited_repair.is_none() && is_ready(cx, clients, hosts) && service.is_done(hosts);
                let is_settled = is_settled && !(0..hosts.len()).any(|node| hosts.has_unreported_damage(node));
                if is_settled && awaited_expiry.is_none() {
                    check_hinted_handoff(cx, hosts);
                    *self = Self::Repairing { deadline };
                } else {
                    *self = Self::Healed { deadline };
                }
                let (property, what) = awaited_event(cx, awaited_repair, awaited_expiry.filter(|_| is_settled));
                self.check_deadline_of(property, cx, (clients, hosts, service), deadline, &what);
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
            // A member that waits for its readmission keeps asking, so the measurement begins after it.
            Self::Idle { deadline, until, .. } if may_back_off(cx, hosts) => {
                let deadline = deadline.saturating_add(cx.now + IDLE_DURATION - until);
                *self = enter_idle(cx, clients, hosts, service, deadline);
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
                allow_for_slow_chains(cx, clients);
                let retry = |clients: &mut Clients, key, at| start_closing_write(cx, clients, hosts, service, key, at);
                *self = match retry_until_acknowledged(clients, &mut writes, retry) {
                    true => start_final_scan(cx, clients, hosts, service, deadline),
                    false => Self::ClosingWrites { deadline, writes },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "every key could be written");
            }
            Self::FinalScan { deadline } => {
                *self = if clients.are_done() {
                    Self::during(Outage::first(cx, hosts, service))
                } else {
                    Self::FinalScan { deadline }
                };
                let property = Property::ScanTerminates;
                cx.mark_checked(property);
                self.check_deadline_of(property, cx, (clients, hosts, service), deadline, "a scan completed");
            }
            Self::Outage(outage) => *self = Self::during(outage.advance(cx, clients, hosts, service)),
            phase @ (Self::Faults | Self::Idle { .. } | Self::Over { .. }) => *self = phase,
        }
        let next_check = match *self {
            Self::Over { .. } => return,
            Self::Idle { until, .. } => until.max(cx.now + PHASE_CHECK_INTERVAL),
            _ if std::mem::discriminant(self) != before => cx.now + PHASE_CHECK_INTERVAL,
            // Until the next event, only the time changes.
            _ => cx
                .queue
                .peek()
                .map_or(0, |(at, _)| at + 1)
                .clamp(cx.now + PHASE_CHECK_INTERVAL, cx.now + PHASE_CHECK_INTERVAL_MAX),
        };
        cx.schedule_at(next_check, 0, Event::CheckDone);
    }

    fn check_deadline(
        &mut self,
        cx: &mut Context,
        world: (&Clients, &Hosts, &ConfigService),
        deadline: u64,
        what: &str,
    ) {
        self.check_deadline_of(Property::Liveness, cx, world, deadline, what);
    }

    fn check_deadline_of(
        &mut self,
        property: Property,
        cx: &mut Context,
        (clients, hosts, service): (&Clients, &Hosts, &ConfigService),
        deadline: u64,
        what: &str,
    ) {
        if cx.now < deadline || matches!(self, Self::Outage(_) | Self::Over { .. }) {
            return;
        }
        *self = Self::Over { complete: false };
        if cx.plan.shape.phases.live_within.is_some() {
            let pending = describe_pending(clients, hosts, service);
            cx.observe(Observation::TimedOut {
                property,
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
                cx.mark_checked(Property::Liveness);
            }
            cx.observe(Observation::RunEnded);
        }
        // This tests the online checker and not the store, so a sweep spends the time on a sample of its seeds.
        if !cx.has_violation() && (cfg!(debug_assertions) || cx.plan.shape.seed.is_multiple_of(8)) {
            cx.recheck_history(&clients.history(cx));
        }
    }
}

/// Describes what a healed cluster has yet to do, and names the rule that requires it.
fn awaited_event(cx: &Context, repair: Option<(Property, String)>, expiry: Option<usize>) -> (Property, String) {
    match (repair, expiry) {
        (Some(repair), _) => repair,
        (None, Some(key)) => (Property::ChainSweep, format!("the overdue value of {} was deleted", cx.keys[key].name)),
        (None, None) => (Property::Liveness, "all operations ended and all nodes were serving".to_owned()),
    }
}

/// Describes a repair of damaged data that has yet to end.
fn awaited_repair(cx: &mut Context, hosts: &mut Hosts, service: &ConfigService) -> Option<(Property, String)> {
    let (rows, value) = (hosts.awaited_range_repair(cx, &service.cluster), hosts.awaited_repair(cx, service));
    let rows = rows.map(|(node, at)| {
        (Property::RangeRepair, format!("{} restored its lost rows of {} {}", node_id_at(node), at.group, at.id))
    });
    rows.or(value.map(|(node, key)| {
        (Property::ValueRepair, format!("{} repaired its value of {}", node_id_at(node), cx.keys[key].name))
    }))
}
