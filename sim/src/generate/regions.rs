//! Generates region-aware consistency levels and per-region replication factors, for clusters with more than one
//! region.

use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::keyspace::Levels;
use quorate_traces::{Cluster, Level, Plan};

/// Uses its own random stream, so seeds without such levels are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let has_regions = plan.shape.cluster.regions.min(plan.shape.cluster.nodes) > 1;
    let has_fixed_levels = matches!(options.scenario, Scenario::UnsafeQuorum | Scenario::OneClock);
    if rng.one_in(5) || !has_regions || has_fixed_levels {
        return;
    }
    let percent = rng.pick(&[30, 100]);
    if rng.one_in(3) && plan.shape.service.is_none() {
        distribute_replicas(&mut plan.shape.cluster, rng);
    }
    let keyspaces = plan.shape.cluster.keyspaces.clone();
    for op in &mut plan.ops {
        let level = rng.pick(&[Level::LocalQuorum, Level::LocalQuorum, Level::LocalOne, Level::EachQuorum]);
        let is_chosen = rng.below(100) < percent;
        let matching = keyspaces.iter().filter(|keyspace| op.key.0.starts_with(keyspace.prefix.as_bytes()));
        let keyspace = matching.max_by_key(|keyspace| keyspace.prefix.len());
        let allows_level = |keyspace: &quorate_traces::KeyspacePlan| {
            keyspace.mode.rules().levels == Levels::PerRequest && !keyspace.linearizable
        };
        if is_chosen && keyspace.is_some_and(allows_level) {
            op.level = level;
        }
    }
}

/// Distributes each keyspace's replicas over the regions, keeping their total. A region sometimes gets none.
fn distribute_replicas(cluster: &mut Cluster, rng: &mut Stream) {
    let members = |region: u32| (0..cluster.nodes).filter(|node| node % cluster.regions == region).count() as u8;
    let capacity: Vec<u8> = (0..cluster.regions).map(members).collect();
    for keyspace in cluster.keyspaces.iter_mut().filter(|keyspace| !keyspace.linearizable) {
        let mut replicas = vec![0; capacity.len()];
        for _ in 0..keyspace.n {
            let free: Vec<usize> = (0..capacity.len()).filter(|&region| replicas[region] < capacity[region]).collect();
            replicas[rng.pick(&free)] += 1;
        }
        keyspace.regions = replicas;
    }
}
