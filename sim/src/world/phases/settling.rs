//! Follows a round of final reads: repeats it while replicas differ, and then starts the final anti-entropy round.

use super::Phase;
use super::closing::start_closing_writes;
use super::idle::enter_idle;
use super::replicas::{
    final_records, has_damaged_replica, is_partly_purged, may_propagate_late, requires_anti_entropy,
};
use super::requests::{SINGLE_READER_ROUNDS, start_final_read};
use crate::oracle::{Observation, Property};
use crate::world::clients::Clients;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use crate::world::service::ConfigService;
use quorate_traces::{LastReads, Latency, Scheduler, Shape};

/// The number of extra rounds of final reads. Registers are always read at a majority, and a replica ignores queries
/// until it knows the coordinator's boot. So while replicas differ, their final reads are repeated through every
/// coordinator and then this many more times. The same applies to all keys in runs where a single node reads first.
const EXTRA_READ_ROUNDS: u32 = 3;

/// Continues once the cluster is quiescent. Reads again any key whose replicas differ because its reads need not reach
/// all of them.
pub(super) fn finish_or_repeat_reads(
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
        cx.mark_checked(Property::ReadsRepair);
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
    cx.mark_checked(Property::QuietAtRest);
    hosts.start_final_comparison(cx);
    Phase::Comparing { deadline }
}

/// Returns whether every replica answers a read before the coordinator stops listening, and has room for the repair.
fn replicas_answer_in_time(cx: &Context, hosts: &Hosts) -> bool {
    let Shape { net, timeouts: timeout, scheduler, phases, .. } = &cx.plan.shape;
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
