//! Backlog probe: while clients keep writing, no disk holds a tombstone or an expired value for longer than a bound.
//!
//! It reads the disks, and not the lag that a node reports. A fault may stop GC for as long as it lasts, so the bounds
//! apply to realistic runs without faults.

use crate::oracle::{Observation, Property, node_id_at};
use crate::world::context::Context;
use crate::world::machine::clock::correct_time;
use crate::world::machine::hosts::Hosts;
use quorate_core::types::version::Version;
use quorate_traces::{Latency, Shape};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The bytes of keys that GC must handle per page, and expiry per step once it is behind.
const PAGE_BYTES: u64 = 256 << 10;
const STEP_BYTES: u64 = 64 << 10;
/// A short key counts as this long, because an operation also has a limited number of steps.
const KEY_BYTES_MIN: usize = 1 << 10;

/// Times are in microseconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::world) struct BacklogProbe {
    expiry_bound: u64,
    chain_expiry_bound: u64,
    /// `None` in a run without GC.
    tombstone_bound: Option<u64>,
    /// When each tombstone was first seen, by node and key.
    first_seen: BTreeMap<(usize, usize), (Version, u64)>,
}

impl BacklogProbe {
    /// Returns `None` if the bounds do not apply to the plan.
    pub(in crate::world) fn new(cx: &Context, gc_delay: Option<u64>) -> Option<Self> {
        let Shape { cluster, net, disk, timeouts, .. } = &cx.plan.shape;
        let is_steady = cx.plan.faults.is_empty() && cluster.joins.is_empty() && !cx.allows_overload();
        if !is_steady || !cx.oracles.has_service_level() {
            return None;
        }
        let (Latency::Uniform { max: one_way, .. }, Latency::Uniform { max: sync, .. }) = (net.latency, disk.sync)
        else {
            return None;
        };

        let round_trip = 2 * (one_way + net.region_penalty);
        let bytes: u64 = cx.keys.iter().map(|info| info.key.bytes().len().max(KEY_BYTES_MIN) as u64).sum();
        let partitions = cx.keys.partitions(0).count() as u64;
        let steps = partitions + bytes / STEP_BYTES;
        let expiry_bound = timeouts.drift_max + 6 * timeouts.resend + steps * 3 * sync;
        // The deletes of each step also pass through the chain, and a fence may delay them.
        let chain_expiry_bound = expiry_bound + steps * (2 * round_trip + 6 * sync);

        // A page is confirmed, purged on the others and purged on the collector. Each write may wait for a running sync.
        let pages = partitions + bytes / PAGE_BYTES.min(timeouts.hint_window_bytes.into());
        let round = 4 * timeouts.resend + (pages + 1) * (2 * round_trip + 6 * sync);
        // A tombstone can just miss a round. That of a chain needs one more, to learn its age.
        let tombstone_bound = gc_delay.map(|delay| 3 * (delay + round));
        Some(Self { expiry_bound, chain_expiry_bound, tombstone_bound, first_seen: BTreeMap::new() })
    }

    pub(in crate::world) fn check(&mut self, cx: &mut Context, hosts: &Hosts, node: usize) {
        let host = &hosts.all[node];
        let Some(cluster) = host.cluster() else {
            return;
        };
        for key in 0..cx.keys.len() {
            let info = &cx.keys[key];
            let replicas = cluster.replicas(info.partition.group, info.partition.id);
            let stored = host.tree().record(&info.row()).filter(|_| replicas.replica_on(host.id).is_some());
            // The collector purges last. A tombstone that repair has brought back to another replica waits for anti-entropy.
            let collector = replicas.replicas().next().map_or(host, |first| &hosts.all[first.node.0 as usize - 1]);
            let is_known = || info.is_chained() || collector.tree().record(&info.row()).is_some();
            let Some(record) = stored.filter(|record| !record.is_deleted() || is_known()) else {
                self.first_seen.remove(&(node, key));
                continue;
            };

            if let Some(bound) = self.tombstone_bound.filter(|_| record.is_deleted()) {
                let age = self.tombstone_age((node, key), record.summary().newest(), cx.now);
                require(cx, Property::GcKeepsUp, (node, key), age <= bound, ("a tombstone", bound));
            } else if let Some(expires_at) = record.earliest_expiry() {
                let bound = if info.is_chained() { self.chain_expiry_bound } else { self.expiry_bound };
                let is_recent = expires_at >= correct_time(cx.now.saturating_sub(bound));
                require(cx, Property::ExpiryKeepsUp, (node, key), is_recent, ("an expired value", bound));
            }
        }
    }

    fn tombstone_age(&mut self, place: (usize, usize), version: Version, now: u64) -> u64 {
        let seen = self.first_seen.entry(place).or_insert((version, now));
        if seen.0 != version {
            *seen = (version, now);
        }
        now - seen.1
    }
}

fn require(cx: &mut Context, property: Property, (node, key): (usize, usize), holds: bool, (what, bound): (&str, u64)) {
    cx.mark_checked(property);
    if !holds && !cx.has_violation() {
        let reason =
            format!("{} has held {what} of {:.32} for more than {bound} µs", node_id_at(node), cx.keys[key].name);
        cx.observe(Observation::OperationFailed { property, reason });
    }
}
