//! The closing phases: one more write of each key, and one more scan.

use super::Phase;
use super::outages::Outage;
use super::replicas::{SMALL_RECORD_BYTES, check_final_records, final_records};
use super::requests::start_closing_write;
use crate::oracle::node_id_at;
use crate::world::clients::Clients;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use crate::world::service::ConfigService;
use quorate_core::types::id::PartitionRef;
use quorate_core::types::keyspace::Versions;
use quorate_core::types::version::Record;
use quorate_traces::{Level, ScanPlan};

/// The maximum expected number of attempts at a key's closing write.
const CLOSING_ATTEMPTS_MAX: usize = 10;

/// The final scan covers all partitions in one of this many runs, and otherwise one partition that holds a key.
const WHOLE_SCAN_ONE_IN: u64 = 3;

/// Checks the stored data, then starts the closing writes that overwrite it.
pub(super) fn start_closing_writes(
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
    let values_max = usize::from(cx.plan.shape.timeouts.siblings_max);
    let has_room = |key: &usize| {
        let is_small = |record: &Record| match record {
            Record::Stamped(_) => true,
            Record::Siblings(all) => all.values().len() <= 1 && record.encoded_bytes() <= SMALL_RECORD_BYTES,
        };
        let held = final_records(cx, hosts, service, *key);
        let is_free = held.iter().filter_map(|(_, record)| *record).all(is_small);
        cx.keys[*key].versions != Versions::Replica || is_free && values_max > CLOSING_ATTEMPTS_MAX
    };
    let keys: Vec<usize> = (0..cx.keys.len()).filter(has_room).collect();
    let writes = keys.into_iter().map(|key| start_closing_write(cx, clients, hosts, service, key, 0)).collect();
    Phase::ClosingWrites { deadline, writes }
}

/// Starts a scan that must complete, if the plan has scans and the cluster has all its replicas.
pub(super) fn start_final_scan(
    cx: &mut Context,
    clients: &mut Clients,
    hosts: &mut Hosts,
    service: &ConfigService,
    deadline: u64,
) -> Phase {
    let cluster = &service.cluster;
    let is_complete = |PartitionRef { group, id: partition }| {
        let mut replicas = cluster.replicas(group, partition).replicas();
        replicas.all(|replica| replica.counted && hosts.is_intact_member(replica.node.0 as usize - 1))
    };
    if clients.scans.is_empty() || cx.oracles.has_undetected_rollback() || !cluster.each_partition().all(is_complete) {
        return Phase::during(Outage::first(cx, hosts, service));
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
