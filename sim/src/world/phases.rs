//! The phases of a run: faults, then healing, after which the cluster must converge and become quiescent.
//!
//! At [`quorate_traces::Phases::heal_at`] all faults end, all machines start and frozen clocks resume. The run waits
//! until every operation has ended, every node that can be a member is one, and no messages are in flight. Then:
//!
//! 1. If anti-entropy is enabled, it alone must make the replicas equal.
//! 2. Each key that holds a far-future version is written through every node. The clocks are correct again, so writes
//!    must succeed without intervention.
//! 3. Each key is read once at ALL, which repairs lagging replicas if anti-entropy is off. In some runs the first query
//!    of each read is dropped on every link, because a cluster that never resends would otherwise pass.
//! 4. Once no messages are in flight, the replicas of each key are compared with each other and with the acknowledged
//!    writes. All replicas also run anti-entropy once more, which must find no difference and transfer nothing.
//! 5. After all checks of stored data, each key is written once more, and the write must be acknowledged. Nothing else
//!    would expose a cluster that answers every write with an unknown outcome.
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
use super::machine::clock::WALL_START;
use super::machine::hosts::Hosts;
use super::probes::garbage;
use super::service::Service;
use crate::history::Ending;
use crate::oracle::{Seen, Sent, node_name};
use quorate_core::Standing;
use quorate_core::types::id::{Epoch, NodeId};
use quorate_core::types::keyspace::{Levels, Versions};
use quorate_core::types::row::RowRange;
use quorate_core::types::time::{Duration, WallTime};
use quorate_core::types::version::{Hlc, Record};
use quorate_traces::{FaultKind, LastReads, Latency, Level, Scheduler, Shape};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The interval between checks of whether the current phase is complete.
const PROBE_EVERY: u64 = 20_000;
/// The time allowed for the final reads in a run that does not require liveness.
const LAST_READS_WITHIN: u64 = 3_000_000;

/// The number of extra rounds of final reads. Registers are always read at a majority, and a replica ignores queries
/// until it knows the coordinator's boot. So while replicas differ, their final reads are repeated through every
/// coordinator and then this many more times. The same applies to all keys in runs where a single node reads first.
const ROUNDS_EXTRA: u32 = 3;

/// The maximum expected number of attempts at a key's closing write, and (`SMALL_RECORD_BYTES`) the largest existing
/// record that leaves room for them.
const TRIES_MAX: usize = 10;
const SMALL_BYTES: usize = 512;

/// One in this many runs measures the traffic of the idle cluster, for `IDLE_DURATION` microseconds.
const REST_IN: u64 = 4;
const REST: u64 = 1_000_000;

/// The faults after which a replica may be rebuilt, at whatever time the loss is detected.
const LOSES_COPIES: [FaultKind; 6] =
    [FaultKind::Wipe, FaultKind::Restore, FaultKind::Rot, FaultKind::TreeRot, FaultKind::Misdirect, FaultKind::Lying];

/// The number of rounds in which a single node reads, at the level that clients use.
const USUAL_ROUNDS: u32 = 2;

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
    LastWrites { deadline: u64, writes: Vec<u32> },
    /// Each key is read once, by the operations in `reads`.
    LastReads { deadline: u64, reads: Vec<u32>, rounds: u32 },
    /// There are no more requests, and the remaining messages drain.
    Settling { deadline: u64, quiet_probes: u32, rounds: u32 },
    /// The data no longer changes, so a forced anti-entropy round must find no differences.
    Comparing { deadline: u64 },
    /// The cluster is idle. Any traffic until `until` counts as permanent background traffic.
    Resting { deadline: u64, until: u64, before: Sent, epoch: Option<Epoch> },
    /// Background cleanup removes the leftovers.
    Tidying { deadline: u64, since: u64 },
    /// The stored data has been checked, and each key is written once by the operations in `writes`.
    Serving { deadline: u64, writes: Vec<u32> },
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
        let within = cx.plan.shape.phases.live_within.unwrap_or(LAST_READS_WITHIN);
        *self = Self::Healed { deadline: cx.now.saturating_add(within) };
        faults.heal(cx, hosts);
        hosts.healed = (cx.now, hosts.sent);
        cx.at(cx.now + PROBE_EVERY, 0, Event::Probe);
    }

    /// Checks whether the current phase is complete, and if so advances to the next.
    pub(crate) fn probe(&mut self, cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts, service: &Service) {
        match std::mem::take(self) {
            Self::Healed { deadline } => {
                // Clients issue operations one at a time, and each may rightly take until its timeout. That time does
                // not count against the cluster.
                let anew =
                    cx.plan.shape.phases.live_within.map(|within| clients.last_planned_end.saturating_add(within));
                let deadline = deadline.max(anew.unwrap_or(0));
                if is_ready(cx, clients, hosts) && service.is_done(hosts) {
                    judge_hints(cx, hosts, service);
                    *self = Self::Repairing { deadline };
                } else {
                    *self = Self::Healed { deadline };
                }
                self.check_deadline(
                    cx,
                    (clients, hosts, service),
                    deadline,
                    "all operations ended and all nodes were serving",
                );
            }
            Self::Repairing { deadline } => {
                if !is_repaired(cx, hosts, service) {
                    *self = Self::Repairing { deadline };
                } else if cx.plan.shape.phases.last_reads == LastReads::Nobody {
                    *self = Self::Settling { deadline, quiet_probes: 0, rounds: 0 };
                } else {
                    let keys = (0..cx.keys.len()).filter(|&key| is_from_the_future(cx, hosts, service, key));
                    let keys: Vec<usize> = keys.collect();
                    let members = (0..hosts.len()).filter(|&node| hosts.is_member(node));
                    let everywhere = members.flat_map(|node| keys.iter().map(move |&key| (key, node)));
                    let write = |(key, node)| last_write(cx, clients, hosts, key, NodeId(node as u32 + 1), 0);
                    *self = Self::LastWrites { deadline, writes: everywhere.map(write).collect() };
                }
                self.check_deadline(
                    cx,
                    (clients, hosts, service),
                    deadline,
                    "anti-entropy alone made the replicas equal",
                );
            }
            Self::LastWrites { deadline, mut writes } => {
                // Retry through the same node: having detected the future version, it must succeed the next time.
                let again = |clients: &mut Clients, key, at: usize| {
                    let via = clients.op(at as u32 - 1).0.via;
                    last_write(cx, clients, hosts, key, via, at)
                };
                if is_acknowledged(clients, &mut writes, again) {
                    hosts.asked = cx.plan.shape.phases.ask_twice.then(BTreeSet::new);
                    let reads =
                        (0..cx.keys.len()).map(|key| last_read(cx, clients, hosts, service, key, 0, 1)).collect();
                    *self = Self::LastReads { deadline, reads, rounds: 1 };
                } else {
                    *self = Self::LastWrites { deadline, writes };
                }
                self.check_deadline(
                    cx,
                    (clients, hosts, service),
                    deadline,
                    "keys with far-future versions could be written",
                );
            }
            Self::LastReads { deadline, mut reads, rounds } => {
                let again = |clients: &mut Clients, key, at| last_read(cx, clients, hosts, service, key, at, rounds);
                *self = match is_acknowledged(clients, &mut reads, again) {
                    true => Self::Settling { deadline, quiet_probes: 0, rounds },
                    false => Self::LastReads { deadline, reads, rounds },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "every key was read once");
            }
            Self::Settling { deadline, quiet_probes, rounds } => {
                *self = match (is_ready(cx, clients, hosts), quiet_probes) {
                    (true, 1..) => rest_or_read_on(cx, clients, hosts, service, deadline, rounds),
                    (true, 0) => Self::Settling { deadline, quiet_probes: 1, rounds },
                    (false, _) => Self::Settling { deadline, quiet_probes: 0, rounds },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "message traffic settled");
            }
            Self::Comparing { deadline } => {
                *self = match hosts.have_compared() {
                    true => idle(cx, clients, hosts, service, deadline),
                    false => Self::Comparing { deadline },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "the final anti-entropy round completed");
            }
            Self::Resting { deadline, until, before, epoch } if cx.now >= until => {
                let (span, sent) = (cx.now + REST - until, hosts.sent.since(before));
                // The cluster is not idle while partitions move, or while messages delayed by a fault still arrive.
                let healed = (until - REST).checked_sub(hosts.healed.0.max(hosts.held_until));
                if let Some(healed) = healed.filter(|_| latest_epoch(hosts) == epoch) {
                    // The last node to join may have been admitted only just now.
                    let has_joined = !cx.plan.shape.cluster.joins.is_empty();
                    let refilled = has_joined || LOSES_COPIES.into_iter().any(|kind| cx.audit.of_kind(kind).fired > 0);
                    cx.see(Seen::Rested { span, healed, sent, refilled });
                } else {
                    cx.mark("idle: traffic not checked because the cluster was still busy");
                }
                *self = Self::Tidying { deadline, since: until - REST };
            }
            Self::Tidying { deadline, since } => *self = tidy(cx, clients, hosts, service, deadline, since),
            Self::Serving { deadline, mut writes } => {
                let again = |clients: &mut Clients, key, at| closing_write(cx, clients, hosts, service, key, at);
                *self = match is_acknowledged(clients, &mut writes, again) {
                    true => Self::Over { complete: true },
                    false => Self::Serving { deadline, writes },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "every key could be written");
            }
            phase @ (Self::Faults | Self::Resting { .. } | Self::Over { .. }) => *self = phase,
        }
        if !self.is_over() {
            cx.at(cx.now + PROBE_EVERY, 0, Event::Probe);
        }
    }

    fn check_deadline(
        &mut self,
        cx: &mut Context,
        (clients, hosts, service): (&Clients, &Hosts, &Service),
        deadline: u64,
        what: &str,
    ) {
        if cx.now < deadline || self.is_over() {
            return;
        }
        *self = Self::Over { complete: false };
        if cx.plan.shape.phases.live_within.is_some() {
            let unfinished = unfinished(clients, hosts, service);
            cx.see(Seen::RanOut {
                why: format!("all faults healed, but the deadline passed before {what}: {unfinished}"),
            });
        }
    }

    /// Runs the checks that need the whole run.
    pub(crate) fn conclude(&self, cx: &mut Context, clients: &Clients, hosts: &Hosts, service: &Service) {
        if *self == (Self::Over { complete: true }) && !cx.is_broken() {
            if cx.plan.shape.phases.live_within.is_none() {
                judge_what_is_held(cx, hosts, service);
            }
            cx.see(Seen::Over);
        }
        if !cx.is_broken() && cfg!(debug_assertions) {
            cx.judge_again(&clients.history(cx));
        }
    }
}

/// Returns whether all of `ops` have succeeded. Retries each one that failed or has an unknown outcome.
fn is_acknowledged(
    clients: &mut Clients,
    asked: &mut [u32],
    mut again: impl FnMut(&mut Clients, usize, usize) -> u32,
) -> bool {
    let mut all = true;
    for op in asked {
        match clients.ending(*op) {
            Some(Ending::Ok) => {}
            None => all = false,
            Some(Ending::Failed | Ending::Unknown) => {
                all = false;
                let key = clients.op(*op).1 as usize;
                *op = again(clients, key, *op as usize + 1);
            }
        }
    }
    all
}

/// Returns whether anti-entropy is enabled and required to converge.
fn compares(cx: &Context) -> bool {
    cx.plan.shape.patience.repair > 0 && cx.plan.shape.phases.live_within.is_some()
}

/// Returns whether anti-entropy has made the replicas equal, or `true` if it is disabled. A replica that has
/// permanently lost part of a partition cannot take part.
fn is_repaired(cx: &Context, hosts: &Hosts, service: &Service) -> bool {
    if !compares(cx) {
        return true;
    }
    let is_read = cx.plan.shape.phases.last_reads != LastReads::Nobody;
    let is_alike = |key: usize| {
        service.moves(&cx.keys[key].key)
            || is_read && has_harmed_home(cx, hosts, service, key)
            || cx.oracles.agree(key, &finals(cx, hosts, service, key))
    };
    (0..cx.keys.len()).all(is_alike)
}

/// Returns whether a replica of `key` has permanently lost part of its partition, and so accepts no repairs.
fn has_harmed_home(cx: &Context, hosts: &Hosts, service: &Service, key: usize) -> bool {
    let facts = &cx.keys[key];
    let range = RowRange::data(facts.place.0, facts.place.1);
    service.counted_homes(&facts.key).into_iter().any(|home| hosts.lacks(home, range))
}

/// Checks hinted handoff once all hints are replayed. If no process crashed, every replica must hold the writes that
/// fallback replicas acknowledged. If every coordinator is a replica, and so stores hints itself, every replica must
/// hold all acknowledged writes.
fn judge_hints(cx: &mut Context, hosts: &Hosts, service: &Service) {
    if cx.plan.shape.service.is_some() || !hosts.nobody_died() {
        return;
    }
    for key in 0..cx.keys.len() {
        // The run does not wait for a replica with damage in any partition, so its hints may still be pending.
        if service.counted_homes(&cx.keys[key].key).into_iter().any(|home| !hosts.is_whole(home)) {
            continue;
        }
        let held = finals(cx, hosts, service, key);
        let all = cx.keys[key].homes.len() == hosts.len();
        cx.see(Seen::Drained { key, held: &held, all });
    }
}

/// Returns whether `key` is ordered by timestamps and some replica holds a version too far ahead of real time.
fn is_from_the_future(cx: &mut Context, hosts: &Hosts, service: &Service, key: usize) -> bool {
    let patience = &cx.plan.shape.patience;
    let wall = WallTime::from_micros(WALL_START + cx.now);
    let bound = Hlc::of_wall(wall).later_by(Duration::from_micros(patience.drift_max));
    let held = finals(cx, hosts, service, key);
    let is_far = |record: &Record| record.summary().newest().hlc > bound;
    let is_future =
        cx.keys[key].versions == Versions::Clock && held.iter().filter_map(|(_, record)| *record).any(is_far);
    if is_future {
        cx.mark("final writes: a key with a far-future version was written");
    }
    is_future
}

fn last_write(cx: &mut Context, clients: &mut Clients, hosts: &Hosts, key: usize, via: NodeId, attempt: usize) -> u32 {
    let value = format!("last {key} {via} {attempt}").into_bytes().into();
    clients.add(cx, hosts, key as u32, via, Level::Quorum, Some(value))
}

/// Checks the final records of all replicas.
fn judge_what_is_held(cx: &mut Context, hosts: &Hosts, service: &Service) {
    let alike = cx.plan.shape.phases.live_within.is_some();
    let unread = cx.plan.shape.phases.last_reads == LastReads::Nobody && !compares(cx);
    for key in 0..cx.keys.len() {
        let held = finals(cx, hosts, service, key);
        let alike =
            alike && !(service.moves(&cx.keys[key].key) && cx.plan.shape.phases.last_reads == LastReads::Nobody);
        let alike = alike && !may_spread(cx, hosts, service, key);
        cx.see(if unread { Seen::Unread { key, held: &held } } else { Seen::Final { key, held: &held, alike } });
    }
}

/// Checks the stored data, then starts the closing writes that overwrite it.
fn serve(cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts, service: &Service, deadline: u64) -> Phase {
    if cx.plan.shape.phases.live_within.is_none() {
        return Phase::Over { complete: true };
    }
    judge_what_is_held(cx, hosts, service);
    if cx.is_broken() {
        return Phase::Over { complete: true };
    }
    (hosts.same_at_rest, hosts.asked) = (None, None);
    // A key at its sibling limit, by count or size, rejects a write that has not seen the siblings. Each failed attempt
    // may also add one.
    let values_max = usize::from(cx.plan.shape.patience.siblings_max);
    let has_room = |key: &usize| {
        let is_small = |record: &Record| match record {
            Record::Stamped(_) => true,
            Record::Siblings(all) => all.values().len() <= 1 && record.encoded_bytes() <= SMALL_BYTES,
        };
        let held = finals(cx, hosts, service, *key);
        let is_free = held.iter().filter_map(|(_, record)| *record).all(is_small);
        cx.keys[*key].versions != Versions::Home || is_free && values_max > TRIES_MAX
    };
    let keys: Vec<usize> = (0..cx.keys.len()).filter(has_room).collect();
    let writes = keys.into_iter().map(|key| closing_write(cx, clients, hosts, service, key, 0)).collect();
    Phase::Serving { deadline, writes }
}

fn closing_write(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &Hosts,
    service: &Service,
    key: usize,
    attempt: usize,
) -> u32 {
    let value = format!("end {key} {attempt}").into_bytes().into();
    // Keep the coordinator fixed for chains. Rotating would eventually reach the head, which needs no message to accept
    // the write.
    let turn = if cx.keys[key].is_chained() { key } else { key + attempt };
    let via = hosts.coordinator(turn).unwrap_or(NodeId(1));
    // In half of the multi-region runs, require a quorum in each region that has replicas.
    let space = &cx.keys[key].space;
    let may = space.rules().levels == Levels::PerRequest && !cx.keys[key].linearizable;
    let in_each = cx.plan.shape.cluster.regions > 1 && may && cx.plan.shape.seed.is_multiple_of(2);
    let usual = if in_each { Level::EachQuorum } else { Level::Keyspace };
    let level = level_of(cx, hosts, service, key, usual);
    clients.add(cx, hosts, key as u32, via, level, Some(value))
}

/// Returns a level that the available replicas of `key` can satisfy: `usual` if all of them are available.
fn level_of(cx: &Context, hosts: &Hosts, service: &Service, key: usize, usual: Level) -> Level {
    let facts = &cx.keys[key];
    let counted = service.answering(&facts.key, |home| hosts.has(home, &facts.row()));
    match (facts.register, counted == usize::from(facts.n())) {
        (true, _) => Level::Keyspace,
        (false, true) => usual,
        (false, false) => Level::Homes(counted.max(1) as u8),
    }
}

/// Handles a cluster with no work left. In some runs it is kept idle to measure its traffic.
fn idle(cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts, service: &Service, deadline: u64) -> Phase {
    let is_whole = (0..hosts.len()).all(|node| hosts.is_whole(node));
    if cx.plan.shape.phases.live_within.is_none() || !is_whole {
        return serve(cx, clients, hosts, service, deadline);
    }
    if !cx.plan.shape.seed.is_multiple_of(REST_IN) {
        return tidy(cx, clients, hosts, service, deadline, cx.now);
    }
    Phase::Resting { deadline, until: cx.now + REST, before: hosts.sent, epoch: latest_epoch(hosts) }
}

/// Waits until no leftovers remain. This time does not count against the liveness deadline.
fn tidy(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &Service,
    deadline: u64,
    since: u64,
) -> Phase {
    // A node that has left meanwhile is rightly considered dead, and no longer cleans up.
    let is_whole = (0..hosts.len()).all(|node| hosts.is_whole(node));
    let Some(leftover) = garbage::first(cx, hosts, since).filter(|_| is_whole && !cx.oracles.is_deceived()) else {
        return serve(cx, clients, hosts, service, deadline.saturating_add(cx.now - since));
    };
    if cx.now - since > REST + garbage::gone_within(&cx.plan) {
        cx.see(Seen::Stays(leftover));
    }
    Phase::Tidying { deadline, since }
}

fn latest_epoch(hosts: &Hosts) -> Option<Epoch> {
    (0..hosts.len()).filter_map(|node| hosts.epoch(node)).max()
}

/// Checks the traffic since healing, and starts the final anti-entropy round if there is one.
fn rest(cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts, service: &Service, deadline: u64) -> Phase {
    let (healed, before) = hosts.healed;
    let (span, ops) = (cx.now - healed, clients.count() as u64);
    cx.see(Seen::Calmed { span, ops, sent: hosts.sent.since(before) });
    if !compares(cx) || (0..cx.keys.len()).any(|key| may_spread(cx, hosts, service, key)) {
        return idle(cx, clients, hosts, service, deadline);
    }
    hosts.compare(cx);
    Phase::Comparing { deadline }
}

/// Continues once the cluster is quiescent. Reads again any key whose replicas differ because its reads need not reach
/// all of them.
fn rest_or_read_on(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &Service,
    deadline: u64,
    rounds: u32,
) -> Phase {
    let by_one = cx.plan.shape.phases.last_reads == LastReads::OneNode;
    let is_read = cx.plan.shape.phases.last_reads != LastReads::Nobody;
    // A damaged replica is excluded from anti-entropy, and may have become in sync since the key was read.
    let is_again =
        |key: usize| is_read && (by_one || cx.keys[key].register || has_harmed_home(cx, hosts, service, key));
    let differs = |key: &usize| is_again(*key) && !cx.oracles.agree(*key, &finals(cx, hosts, service, *key));
    let differing: Vec<usize> = (0..cx.keys.len()).filter(differs).collect();
    if differing.is_empty() {
        return rest(cx, clients, hosts, service, deadline);
    }
    if by_one && rounds == USUAL_ROUNDS && answer_in_time(cx, hosts) {
        differing.iter().for_each(|&key| judge_read_repair(cx, clients, hosts, service, key));
    }
    if rounds >= hosts.len() as u32 + ROUNDS_EXTRA {
        return serve(cx, clients, hosts, service, deadline);
    }
    let reads = differing
        .into_iter()
        .map(|key| last_read(cx, clients, hosts, service, key, rounds as usize, rounds + 1))
        .collect();
    Phase::LastReads { deadline, reads, rounds: rounds + 1 }
}

/// Returns whether every replica answers a read before the coordinator stops listening, and has room for the repair.
fn answer_in_time(cx: &Context, hosts: &Hosts) -> bool {
    let Shape { net, patience, scheduler, phases, .. } = &cx.plan.shape;
    let Latency::Uniform { max, .. } = net.latency else { return false };
    2 * (max + net.rack_penalty + net.region_penalty) < patience.resend
        && (net.bandwidth, scheduler, phases.ask_twice) == (0, &Scheduler::Latency, false)
        && u64::from(patience.value_bytes_max) < patience.waiting_bytes_max.min(1 << 20)
        && (0..hosts.len()).all(|node| hosts.is_whole(node))
}

/// Checks that every replica holds the version that the last read of `key` returned.
fn judge_read_repair(cx: &mut Context, clients: &Clients, hosts: &Hosts, service: &Service, key: usize) {
    let of_key = |op: &u32| clients.op(*op).1 as usize == key;
    let Some(op) = (0..clients.count() as u32).rev().find(of_key) else { return };
    let read = clients.record_of(cx, op).version.unwrap_or_default();
    let held = finals(cx, hosts, service, key);
    cx.see(Seen::ReadTwice { key, op, read, held: &held });
}

/// Returns the record of `key` on each in-sync replica. Without final reads, a replica with any damaged rows in the
/// partition is left out, because it receives no repairs even for other keys.
fn finals<'a>(cx: &Context, hosts: &'a Hosts, service: &Service, key: usize) -> Vec<(usize, Option<&'a Record>)> {
    let facts = &cx.keys[key];
    let is_read = cx.plan.shape.phases.last_reads != LastReads::Nobody;
    let is_sound = |home: &usize| match is_read {
        true => hosts.has(*home, &facts.row()),
        false => !hosts.lacks(*home, facts.row().range),
    };
    let counted = service.counted_homes(&facts.key).into_iter().filter(is_sound);
    let held = counted.filter_map(|home| {
        let running = hosts.all[home].running()?;
        Some((home, running.store.tree().record(&facts.row())))
    });
    held.collect()
}

/// Returns whether a damaged replica that the run did not wait for holds a readable version that an intact replica
/// lacks. Depending on which rows are damaged, it may propagate that version at any time, or never.
fn may_spread(cx: &Context, hosts: &Hosts, service: &Service, key: usize) -> bool {
    let (row, sound) = (cx.keys[key].row(), finals(cx, hosts, service, key));
    let is_harmed = |home: &usize| hosts.has(*home, &row) && sound.iter().all(|(other, _)| other != home);
    let is_more =
        |more: &Record| sound.iter().any(|(_, held)| held.is_none_or(|held| !held.summary().covers(&more.summary())));
    let harmed = service.counted_homes(&cx.keys[key].key).into_iter().filter(is_harmed);
    harmed.filter_map(|home| hosts.all[home].tree().record(&row)).any(is_more)
}

fn unfinished(clients: &Clients, hosts: &Hosts, service: &Service) -> String {
    let mut words = Vec::new();
    for (node, host) in hosts.all.iter().enumerate() {
        match host.running() {
            None => words.push(format!("{} is down", node_name(node))),
            Some(running) => match running.node.standing() {
                Standing::Member if running.is_idle() => {}
                Standing::Member => words.push(format!("{} is busy", node_name(node))),
                standing => words.push(format!("{} is {standing:?}", node_name(node))),
            },
        }
    }
    let (open, flying) = (clients.open(), hosts.flying.foreground);
    words.push(format!("{open} operations open, {flying} messages in flight"));
    words.extend(service.unfinished(hosts));
    words.join(", ")
}

/// Returns whether no messages are in flight and no node is busy, so that no earlier request can overtake a read that
/// starts now. A disconnected client may also have left a request in flight.
fn is_quiet(cx: &Context, hosts: &Hosts) -> bool {
    let asked = |event: &Event| matches!(event, Event::Ask { .. });
    hosts.are_at_rest() && !cx.queue.any(asked)
}

fn is_ready(cx: &Context, clients: &Clients, hosts: &Hosts) -> bool {
    let nodes_ready = (0..hosts.len()).all(|node| hosts.is_member(node) || hosts.is_out(node));
    nodes_ready && is_quiet(cx, hosts) && clients.are_done()
}

fn last_read(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &Hosts,
    service: &Service,
    key: usize,
    attempt: usize,
    round: u32,
) -> u32 {
    let by_one = cx.plan.shape.phases.last_reads == LastReads::OneNode;
    // Read at least two replicas, since a single response has nothing to be compared with.
    let facts = &cx.keys[key];
    let few = Level::Homes(facts.space.r.max(2).min(facts.n()));
    let usual = if by_one && round <= USUAL_ROUNDS { few } else { Level::All };
    let level = level_of(cx, hosts, service, key, usual);
    let from = if by_one && round <= USUAL_ROUNDS { cx.plan.shape.seed as usize % hosts.len() } else { key + attempt };
    let via = hosts.coordinator(from).unwrap_or(NodeId(1));
    // Each read has its own client, so that none waits for another.
    clients.add(cx, hosts, key as u32, via, level, None)
}
