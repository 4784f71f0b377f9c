//! First everything may go wrong; then everything is healed, and the cluster must come to rest.
//!
//! At [`quorate_traces::Phases::heal_at`] all faults end, all machines start, and the clocks that stood still run. Once
//! every operation has ended, every node that may count does and nothing is on its way, homes that compare themselves have to
//! come to hold the same by that alone. Then each key is read once, at ALL, which repairs what lags where they do not.
//! Before that, each key that holds a version from the far
//! future is written through every node: clocks are right again, so writes have to work again, by themselves. When
//! nothing is on its way any more, the homes of each key are compared with one another and with the ledger. In some runs
//! the first question of each of these reads is lost on every link, since a cluster that never asks twice would otherwise
//! look well. At last all homes are asked to compare themselves: at rest nothing may differ, and nothing is brought.
//!
//! Reads at ALL repair whatever was lost before they came. So in some runs one node alone reads, first as its clients would:
//! two such reads bring what they have returned to every home that answers in time. What one home alone holds they need not find,
//! so where homes still differ it goes on as in any other run. And in some nobody reads: then every home that held an acknowledged write still does, or, where homes compare
//! themselves, all do.
//!
//! At the very end, when all that was held has been judged, each key is written once more, and that has to be acknowledged: of
//! a cluster that answers every write with "perhaps" nothing else would tell.
//!
//! A node whose disk was harmed on purpose may stay out for good, or refuse some of its keys; these are then read on all
//! others, and it is not compared.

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

/// How often it is asked whether everything is done.
const PROBE_EVERY: u64 = 20_000;
/// How long a cluster of which nothing is demanded may take for its last reads.
const LAST_READS_WITHIN: u64 = 3_000_000;

/// Registers have one level, a majority, and a home that does not know the coordinator's boot yet does not hear its
/// question: their last reads are repeated through every coordinator while homes differ, and so often more. So are all reads
/// of runs in which one node reads alone at first.
const ROUNDS_EXTRA: u32 = 3;

/// So many attempts at the closing write of a key are expected at most, beside a record of so many bytes.
const TRIES_MAX: usize = 10;
const SMALL_BYTES: usize = 512;

/// In one of so many runs it is looked at what a cluster sends that has nothing to do, for so long.
const REST_IN: u64 = 4;
const REST: u64 = 1_000_000;

/// After these a copy may be brought from others what it lacks, whenever that is found out.
const LOSES_COPIES: [FaultKind; 6] =
    [FaultKind::Wipe, FaultKind::Restore, FaultKind::Rot, FaultKind::TreeRot, FaultKind::Misdirect, FaultKind::Lying];

/// So often one node reads alone, and waits for no more homes than its clients do.
const USUAL_ROUNDS: u32 = 2;

/// How far a run has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// Everything may go wrong.
    #[default]
    Faults,
    /// Healed: operations end, nodes come back.
    Healed { deadline: u64 },
    /// Homes compare themselves until they hold the same, and nobody reads meanwhile.
    Repairing { deadline: u64 },
    /// Keys that hold a version from the far future are written: the operations that do it.
    LastWrites { deadline: u64, writes: Vec<u32> },
    /// Each key is read once: the operations that do it.
    LastReads { deadline: u64, reads: Vec<u32>, rounds: u32 },
    /// Nothing more is asked; messages come to rest.
    Settling { deadline: u64, quiet_probes: u32, rounds: u32 },
    /// Nothing changes any more: homes that are asked to compare themselves have nothing to say to each other.
    Comparing { deadline: u64 },
    /// Nothing is left to do: what is sent until then is sent for ever.
    Resting { deadline: u64, until: u64, before: Sent, epoch: Option<Epoch> },
    /// What nobody waits for goes by itself.
    Tidying { deadline: u64, since: u64 },
    /// What is held has been judged, and each key is written once: the operations that do it.
    Serving { deadline: u64, writes: Vec<u32> },
    /// Over.
    Over { complete: bool },
}

impl Phase {
    pub(crate) fn is_over(&self) -> bool {
        matches!(self, Self::Over { .. })
    }
    pub(crate) fn is_healed(&self) -> bool {
        !matches!(self, Self::Faults)
    }

    /// Everything is healed.
    pub(crate) fn heal(&mut self, cx: &mut Context, faults: &mut Faults, hosts: &mut Hosts) {
        let within = cx.plan.shape.phases.live_within.unwrap_or(LAST_READS_WITHIN);
        *self = Self::Healed { deadline: cx.now.saturating_add(within) };
        faults.heal(cx, hosts);
        hosts.healed = (cx.now, hosts.sent);
        cx.at(cx.now + PROBE_EVERY, 0, Event::Probe);
    }

    /// Is everything done? Then on to the next phase.
    pub(crate) fn probe(&mut self, cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts, service: &Service) {
        match std::mem::take(self) {
            Self::Healed { deadline } => {
                // Clients ask one thing after the other, and each may rightly take until its timeout: that time is not the cluster's.
                let anew =
                    cx.plan.shape.phases.live_within.map(|within| clients.last_planned_end.saturating_add(within));
                let deadline = deadline.max(anew.unwrap_or(0));
                if is_ready(cx, clients, hosts) && service.is_done(hosts) {
                    judge_hints(cx, hosts, service);
                    *self = Self::Repairing { deadline };
                } else {
                    *self = Self::Healed { deadline };
                }
                self.check_deadline(cx, (clients, hosts, service), deadline, "operations ended and nodes served");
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
                    "homes held the same, by comparing themselves alone",
                );
            }
            Self::LastWrites { deadline, mut writes } => {
                // By the same node: whoever found out has to know it the next time.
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
                self.check_deadline(cx, (clients, hosts, service), deadline, "keys from the future could be written");
            }
            Self::LastReads { deadline, mut reads, rounds } => {
                let again = |clients: &mut Clients, key, at| last_read(cx, clients, hosts, service, key, at, rounds);
                *self = match is_acknowledged(clients, &mut reads, again) {
                    true => Self::Settling { deadline, quiet_probes: 0, rounds },
                    false => Self::LastReads { deadline, reads, rounds },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "each key had been read once");
            }
            Self::Settling { deadline, quiet_probes, rounds } => {
                *self = match (is_ready(cx, clients, hosts), quiet_probes) {
                    (true, 1..) => rest_or_read_on(cx, clients, hosts, service, deadline, rounds),
                    (true, 0) => Self::Settling { deadline, quiet_probes: 1, rounds },
                    (false, _) => Self::Settling { deadline, quiet_probes: 0, rounds },
                };
                self.check_deadline(cx, (clients, hosts, service), deadline, "messages had come to rest");
            }
            Self::Comparing { deadline } => {
                *self = match hosts.have_compared() {
                    true => idle(cx, clients, hosts, service, deadline),
                    false => Self::Comparing { deadline },
                };
                self.check_deadline(
                    cx,
                    (clients, hosts, service),
                    deadline,
                    "homes had compared what they hold at rest",
                );
            }
            Self::Resting { deadline, until, before, epoch } if cx.now >= until => {
                let (span, sent) = (cx.now + REST - until, hosts.sent.since(before));
                // Partitions that move are something to do, and so are messages that a fault has held back.
                let healed = (until - REST).checked_sub(hosts.healed.0.max(hosts.held_until));
                if let Some(healed) = healed.filter(|_| latest_epoch(hosts) == epoch) {
                    // Whoever joined last may have just been let in.
                    let has_joined = !cx.plan.shape.cluster.joins.is_empty();
                    let refilled = has_joined || LOSES_COPIES.into_iter().any(|kind| cx.audit.of_kind(kind).fired > 0);
                    cx.see(Seen::Rested { span, healed, sent, refilled });
                } else {
                    cx.mark("rest: traffic is not judged, since there was something to do");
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
                self.check_deadline(cx, (clients, hosts, service), deadline, "each key could be written");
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
                why: format!("everything was healed, but time ran out before {what}: {unfinished}"),
            });
        }
    }

    /// The end of a run: what only the whole can show.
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

/// Whether all these operations have ended well; whichever has not is asked once more.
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

/// Whether homes compare what they hold, and something is demanded of that.
fn compares(cx: &Context) -> bool {
    cx.plan.shape.patience.repair > 0 && cx.plan.shape.phases.live_within.is_some()
}

/// Whether homes have found out by themselves what they lack; where they compare nothing, nobody waits for that. Who has
/// lost something of a partition for good cannot be compared.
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

/// Whether a home has lost something of a key's partition for good, and takes nothing in.
fn has_harmed_home(cx: &Context, hosts: &Hosts, service: &Service, key: usize) -> bool {
    let facts = &cx.keys[key];
    let range = RowRange::data(facts.place.0, facts.place.1);
    service.counted_homes(&facts.key).into_iter().any(|home| hosts.lacks(home, range))
}

/// Nothing is kept for anybody any more. Where no process died, nothing excuses a home that lacks what
/// others have stood in for; and where each coordinator is a home, which keeps what others have missed itself, nothing that
/// was acknowledged.
fn judge_hints(cx: &mut Context, hosts: &Hosts, service: &Service) {
    if cx.plan.shape.service.is_some() || !hosts.nobody_died() {
        return;
    }
    for key in 0..cx.keys.len() {
        // Nobody waits for a home that has lost something of any partition: it may still be brought the others.
        if service.counted_homes(&cx.keys[key].key).into_iter().any(|home| !hosts.is_whole(home)) {
            continue;
        }
        let held = finals(cx, hosts, service, key);
        let all = cx.keys[key].homes.len() == hosts.len();
        cx.see(Seen::Drained { key, held: &held, all });
    }
}

/// Whether clocks order the versions of a key, and some home holds one that is too far ahead of the true time.
fn is_from_the_future(cx: &mut Context, hosts: &Hosts, service: &Service, key: usize) -> bool {
    let patience = &cx.plan.shape.patience;
    let wall = WallTime::from_micros(WALL_START + cx.now);
    let bound = Hlc::of_wall(wall).later_by(Duration::from_micros(patience.drift_max));
    let held = finals(cx, hosts, service, key);
    let is_far = |record: &Record| record.summary().newest().hlc > bound;
    let is_future =
        cx.keys[key].versions == Versions::Clock && held.iter().filter_map(|(_, record)| *record).any(is_far);
    if is_future {
        cx.mark("last writes: a key from the future was written");
    }
    is_future
}

fn last_write(cx: &mut Context, clients: &mut Clients, hosts: &Hosts, key: usize, via: NodeId, attempt: usize) -> u32 {
    let value = format!("last {key} {via} {attempt}").into_bytes().into();
    clients.add(cx, hosts, key as u32, via, Level::Quorum, Some(value))
}

/// What every home holds in the end.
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

/// All that was held is judged now, and then written over.
fn serve(cx: &mut Context, clients: &mut Clients, hosts: &mut Hosts, service: &Service, deadline: u64) -> Phase {
    if cx.plan.shape.phases.live_within.is_none() {
        return Phase::Over { complete: true };
    }
    judge_what_is_held(cx, hosts, service);
    if cx.is_broken() {
        return Phase::Over { complete: true };
    }
    (hosts.same_at_rest, hosts.asked) = (None, None);
    // A key that has as many values as it may, by number or length, takes no other from somebody who has not seen them; and an
    // attempt that came to nothing may have left one more.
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
    // Whoever went from node to node would find the head of a chain in the end, which needs no message to be asked.
    let turn = if cx.keys[key].is_chained() { key } else { key + attempt };
    let via = hosts.coordinator(turn).unwrap_or(NodeId(1));
    // Where copies are spread over regions each region that has some can be asked, in half of the runs.
    let space = &cx.keys[key].space;
    let may = space.rules().levels == Levels::PerRequest && !cx.keys[key].linearizable;
    let in_each = cx.plan.shape.cluster.regions > 1 && may && cx.plan.shape.seed.is_multiple_of(2);
    let usual = if in_each { Level::EachQuorum } else { Level::Keyspace };
    let level = level_of(cx, hosts, service, key, usual);
    clients.add(cx, hosts, key as u32, via, level, Some(value))
}

/// A level that can be met by the homes of a key that are there; `usual`, if they all are.
fn level_of(cx: &Context, hosts: &Hosts, service: &Service, key: usize, usual: Level) -> Level {
    let facts = &cx.keys[key];
    let counted = service.answering(&facts.key, |home| hosts.has(home, &facts.row()));
    match (facts.register, counted == usize::from(facts.n())) {
        (true, _) => Level::Keyspace,
        (false, true) => usual,
        (false, false) => Level::Homes(counted.max(1) as u8),
    }
}

/// Nothing is left to do. In some runs time passes like that.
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

/// Waits until nothing is left over; the time of that is not the clients'.
fn tidy(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &Service,
    deadline: u64,
    since: u64,
) -> Phase {
    // Whoever has left meanwhile is rightly missed, and clears nothing any more.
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

/// Nobody asks any more: over, once homes have compared themselves where they do.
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

/// Everything is quiet: over, or keys are read once more whose homes differ because their reads need not reach all.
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
    // A damaged copy is compared with nobody, and may have come to count since the key was read.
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

/// Whether every home answers a read before its coordinator stops listening, and has room for what it is brought.
fn answer_in_time(cx: &Context, hosts: &Hosts) -> bool {
    let Shape { net, patience, scheduler, phases, .. } = &cx.plan.shape;
    let Latency::Uniform { max, .. } = net.latency else { return false };
    2 * (max + net.rack_penalty + net.region_penalty) < patience.resend
        && (net.bandwidth, scheduler, phases.ask_twice) == (0, &Scheduler::Latency, false)
        && u64::from(patience.value_bytes_max) < patience.waiting_bytes_max.min(1 << 20)
        && (0..hosts.len()).all(|node| hosts.is_whole(node))
}

/// Every home holds what the last read of a key has returned.
fn judge_read_repair(cx: &mut Context, clients: &Clients, hosts: &Hosts, service: &Service, key: usize) {
    let of_key = |op: &u32| clients.op(*op).1 as usize == key;
    let Some(op) = (0..clients.count() as u32).rev().find(of_key) else { return };
    let read = clients.record_of(cx, op).version.unwrap_or_default();
    let held = finals(cx, hosts, service, key);
    cx.see(Seen::ReadTwice { key, op, read, held: &held });
}

/// What each counted home of a key holds. Where nobody reads, a copy of which some rows are damaged is brought nothing, be it of
/// other keys: nobody is compared with it.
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

/// Whether a home for which nobody has waited can read more of a key than some sound one holds. By which of its rows are damaged it
/// brings that to the others at any time, or never.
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
                Standing::Member => words.push(format!("{} is at work", node_name(node))),
                standing => words.push(format!("{} is {standing:?}", node_name(node))),
            },
        }
    }
    let (open, flying) = (clients.open(), hosts.flying.foreground);
    words.push(format!("{open} operations open, {flying} messages on their way"));
    words.extend(service.unfinished(hosts));
    words.join(", ")
}

/// Nothing is on its way, and nobody is at work: what is read now is not overtaken by what was asked before. A client
/// that went away may have left a request on its way, too.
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
    // One answer is compared with no other.
    let facts = &cx.keys[key];
    let few = Level::Homes(facts.space.r.max(2).min(facts.n()));
    let usual = if by_one && round <= USUAL_ROUNDS { few } else { Level::All };
    let level = level_of(cx, hosts, service, key, usual);
    let from = if by_one && round <= USUAL_ROUNDS { cx.plan.shape.seed as usize % hosts.len() } else { key + attempt };
    let via = hosts.coordinator(from).unwrap_or(NodeId(1));
    // A client of its own for each read, so that none waits for another.
    clients.add(cx, hosts, key as u32, via, level, None)
}
