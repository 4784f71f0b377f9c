//! Converts a plan into the core's bootstrap configuration and node configuration.

use crate::layout::Layout;
use crate::node_settings;
use bytes::Bytes;
use quorate_core::types::config::{BootstrapConfig, Config};
use quorate_core::types::id::ClusterId;
use quorate_core::types::keyspace::Keyspace;
use quorate_core::types::keyspace::Regional;
use quorate_core::types::time::Duration;
use quorate_traces::{Cluster, KeyspacePlan, Plan, Shape};
use std::collections::BTreeMap;

/// Returns the bootstrap configuration of the plan's cluster.
pub(crate) fn bootstrap_config_of(plan: &Plan) -> Result<BootstrapConfig, String> {
    let levels = plan.frontend.as_ref().map_or_default(|frontend| &frontend.levels[..]);
    bootstrap_config(plan.shape.seed, &plan.shape.cluster, &Layout::of(plan), levels)
}

/// `levels` has the default level of each keyspace that has one, by prefix.
pub(crate) fn bootstrap_config(
    seed: u64,
    cluster: &Cluster,
    layout: &Layout,
    levels: &[(String, Regional)],
) -> Result<BootstrapConfig, String> {
    // The simulator's own clients name the level in each request.
    let level_of = |prefix: &str| Some(levels.iter().find(|(own, _)| own == prefix)?.1);
    let keyspaces =
        cluster.keyspaces.iter().map(|it| Keyspace { level: level_of(&it.prefix), ..keyspace_of(it, layout) });
    let members = (0..cluster.nodes).map(|index| layout.member(index)).collect();
    let id = ClusterId(seed | 1);
    BootstrapConfig::checked(id, members, cluster.partitions, cluster.rf, keyspaces.collect())
        .map_err(|error| format!("invalid cluster in the plan: {error}"))
}

pub(crate) fn keyspace_of(keyspace: &KeyspacePlan, layout: &Layout) -> Keyspace {
    Keyspace {
        prefix: Bytes::copy_from_slice(keyspace.prefix.as_bytes()),
        mode: keyspace.mode,
        n: keyspace.n,
        r: keyspace.r,
        w: keyspace.w,
        sloppy: keyspace.sloppy,
        regions: replicas_by_region(&keyspace.regions, layout),
        level: None,
    }
}

pub(crate) fn replicas_by_region(replicas: &[u8], layout: &Layout) -> BTreeMap<String, u8> {
    let by_name = (0..).zip(replicas).map(|(region, &replicas)| (layout.region_name(region), replicas));
    by_name.filter(|&(_, replicas)| replicas > 0).collect()
}

/// The number of partitions that move at once. Less than the partition count, so that some moves must wait.
pub(crate) const MOVES_MAX: u16 = 4;

/// Returns the node configuration for a plan's shape.
pub(crate) fn config_of(plan: &Plan) -> Result<Config, String> {
    let shape = &plan.shape;
    let Shape { timeouts: timeout, disk, counters_from, epochs_from, .. } = shape;
    let micros = Duration::from_micros;
    let config = Config {
        request_timeout: micros(timeout.request),
        resend_interval: micros(timeout.resend),
        introduce_interval: micros(timeout.introduce),
        clock_drift_max: micros(timeout.drift_max),
        sequence_lease: timeout.sequence_lease,
        value_bytes_max: timeout.value_bytes_max as usize,
        in_flight_max: timeout.in_flight_max as usize,
        waiting_bytes_max: timeout.waiting_bytes_max as usize,
        remembered_operations_max: timeout.remembered_max as usize,
        siblings_max: timeout.siblings_max,
        hint_bytes_max: timeout.hint_bytes_max as usize,
        hint_age_max: micros(timeout.hint_age_max),
        hint_window_bytes: timeout.hint_window_bytes,
        repair_interval: micros(timeout.repair),
        election_timeout: micros(timeout.election),
        lease: micros(node_settings::shortest_lease(timeout)),
        voters_max: timeout.voters_max,
        moves_max: if plan.realistic.is_some() { Config::default().moves_max } else { MOVES_MAX },
        probe_interval: micros(timeout.probe),
        // Half of the WAL's record limit. The rest is left for the causal context, which lists the writers.
        record_bytes_max: disk.batch_bytes_max / 4,
        counters_from: *counters_from,
        epochs_from: *epochs_from,
        // Each machine adds its own settings when it starts a node.
        ..Config::default()
    };
    config.checked().map_err(|error| format!("invalid timeouts or limits in the plan: {error}"))
}
