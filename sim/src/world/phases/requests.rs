//! The reads and writes that the phases issue themselves, and their retries.

use crate::exemption::Exemption;
use crate::history::Ending;
use crate::world::clients::Clients;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use crate::world::service::ConfigService;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Levels;
use quorate_traces::{LastReads, Latency, Level, Shape};

/// The number of rounds in which a single node reads, at the level that clients use.
pub(super) const SINGLE_READER_ROUNDS: u32 = 2;

/// Returns whether all of `ops` have succeeded. Retries each one that failed or has an unknown outcome.
pub(super) fn retry_until_acknowledged(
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

pub(super) fn start_final_write(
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

pub(super) fn start_final_read(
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
    let client_level = Level::Replicas(info.keyspace.r.max(2).min(info.replication_factor()));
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

pub(super) fn start_closing_write(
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

/// Lengthens the timeout after many attempts, if a write may need longer than it just to pass its chain.
pub(super) fn allow_for_slow_chains(cx: &mut Context, clients: &mut Clients) {
    /// Each indeterminate write makes the search for a linearization slower.
    const ADDED_OPS_MAX: usize = 300;

    let Shape { net, timeouts, .. } = &cx.plan.shape;
    let Latency::Uniform { max, .. } = net.latency else { return };
    let is_late = clients.count() > cx.plan.ops.len() + ADDED_OPS_MAX;

    // It goes to the head, down the chain, back to the head, and to the coordinator.
    let hops =
        cx.keys.iter().filter(|info| info.is_chained()).map(|info| u64::from(info.replication_factor()) + 2).max();
    let pass = hops.unwrap_or(0) * (max + net.rack_penalty + net.region_penalty);
    if is_late && pass > timeouts.request && cx.is_exempt(Exemption::SlowHardware) {
        clients.has_long_final_timeout = true;
    }
}

/// Returns a level that the available replicas of `key` can satisfy: `usual` if all of them are available.
fn achievable_level(cx: &Context, hosts: &Hosts, service: &ConfigService, key: usize, usual: Level) -> Level {
    let info = &cx.keys[key];
    let in_sync = service.available_replica_count(&info.key, |replica| hosts.can_serve_row(replica, &info.row()));
    match (info.is_register, in_sync == usize::from(info.replication_factor())) {
        (true, _) => Level::Keyspace,
        (false, true) => usual,
        (false, false) => Level::Replicas(in_sync.max(1) as u8),
    }
}
