//! Costs of a run without faults: a large value crosses to each region once, and local requests stay local.

use super::conditions::{Conditions, index};
use super::requests::{PHASES_MAX, Request};
use crate::keys::KeyInfo;
use crate::oracle::property::{CheckResult, Property, fail_check, node_id_at};
use quorate_core::cluster::ClusterState;
use quorate_core::io::message::ChainId;
use quorate_core::types::id::PartitionRef;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The size from which a message is taken to carry a large value. Only lists of keys are that long without one.
pub(crate) const LARGE_BYTES_MIN: u64 = 32 << 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Costs {
    /// The number of copies that each region may receive, and the number that it has.
    copies_allowed: u64,
    copies: BTreeMap<usize, u64>,
    /// The times of the first and the last of an unbroken series of reads, by chain member and partition.
    read_series: BTreeMap<(usize, PartitionRef), (u64, u64)>,
    /// The time of the last write of each chain.
    last_writes: BTreeMap<PartitionRef, u64>,
    /// The time of the last request with a large value, which may hold up a lease renewal on a thin link.
    last_large: Option<u64>,
    /// The last update that each member of a chain has sent.
    last_updates: BTreeMap<(usize, ChainId), u64>,
}

impl Costs {
    pub(super) fn on_request(&mut self, conditions: &Conditions, request: &Request, info: &KeyInfo, is_large: bool) {
        if is_large {
            self.last_large = Some(request.at);
            // A read may fetch the value from each replica, and write it back to each.
            self.copies_allowed += if request.is_read { 2 * u64::from(info.replication_factor()) } else { 1 };
        }
        if info.is_chained() && request.is_read {
            let series = self.read_series.entry((request.via, info.partition)).or_insert((request.at, request.at));
            let is_unbroken = request.at - series.1 <= conditions.timeouts.lease / 3;
            *series = (if is_unbroken { series.0 } else { request.at }, request.at);
        } else if info.is_chained() {
            self.last_writes.insert(info.partition, request.at);
        }
    }

    /// Allows one more copy of a value.
    pub(super) fn allow_copy(&mut self) {
        self.copies_allowed += 1;
    }

    /// Counts a large message that crosses to `region`.
    pub(super) fn check_copy(&mut self, region: usize) -> CheckResult {
        let copies = self.copies.entry(region).or_default();
        *copies += 1;
        if *copies <= self.copies_allowed {
            return Ok(());
        }
        let message = format!("region {region} was sent {copies} large values; {} were needed", self.copies_allowed);
        fail_check(Property::OneCopy, message)
    }

    /// Checks that a chain member sends each update once.
    pub(super) fn check_update(&mut self, from: usize, chain: ChainId, sequence: u64) -> CheckResult {
        if self.last_updates.insert((from, chain), sequence).is_none_or(|last| last < sequence) {
            return Ok(());
        }
        let (from, ChainId { group, partition, .. }) = (node_id_at(from), chain);
        fail_check(
            Property::OneCopy,
            format!("{from} resends update {sequence} of {group} {partition}, although none was lost"),
        )
    }

    /// Checks that a request that was served after `elapsed` did not wait for a node that it does not need.
    pub(super) fn check_latency(
        &self,
        conditions: &Conditions,
        cluster: &ClusterState,
        (request, info): (&Request, &KeyInfo),
        elapsed: u64,
    ) -> CheckResult {
        let (what, limit) = if request.need.is_local() && request.transfer_time == 0 {
            let write_time = 2 * conditions.machines[request.via].sync;
            ("a request at a local level", PHASES_MAX * (conditions.local_round_trip + write_time) + write_time)
        } else if self.must_hold_lease(conditions, cluster, request, info) {
            ("a chain read under steady load", 0)
        } else {
            return Ok(());
        };
        if elapsed <= limit {
            return Ok(());
        }
        let via = node_id_at(request.via);
        fail_check(Property::LocalLatency, format!("{via} took {elapsed} µs for {what}; the limit is {limit} µs"))
    }

    /// Returns whether a chain member has served reads for long enough to hold a lease, with no write to wait for.
    fn must_hold_lease(&self, conditions: &Conditions, cluster: &ClusterState, read: &Request, info: &KeyInfo) -> bool {
        let (lease, partition) = (conditions.timeouts.lease, info.partition);
        let Some(&(first, _)) = self.read_series.get(&(read.via, partition)) else { return false };
        let serving = cluster.replicas(partition.group, partition.id).chain().serving;
        let last_obstacle = self.last_writes.get(&partition).copied().max(self.last_large);
        read.is_read
            && serving.iter().any(|&member| index(member) == read.via)
            && 2 * conditions.round_trip <= lease
            && read.at >= first + lease + 2 * conditions.round_trip
            && last_obstacle.is_none_or(|at| read.at > at + conditions.timeouts.request)
    }
}
