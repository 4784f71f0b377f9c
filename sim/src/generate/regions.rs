//! Generates region-aware consistency levels and per-region replication factors, for clusters with more than one
//! region.

use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::keyspace::Levels;
use quorate_traces::{Cluster, Level, Plan};

/// Uses its own random stream, so seeds without such levels are unaffected.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let has_regions = plan.shape.cluster.regions.min(plan.shape.cluster.nodes) > 1;
    let is_judged_so = matches!(options.scenario, Scenario::UnsafeQuorum | Scenario::OneClock);
    if !stream.one_in(2) || !has_regions || is_judged_so {
        return;
    }
    let share = stream.pick(&[30, 100]);
    if stream.one_in(3) && plan.shape.service.is_none() {
        place_copies(&mut plan.shape.cluster, stream);
    }
    let keyspaces = plan.shape.cluster.keyspaces.clone();
    for op in &mut plan.ops {
        let level = stream.pick(&[Level::LocalQuorum, Level::LocalQuorum, Level::LocalOne, Level::EachQuorum]);
        let is_drawn = stream.below(100) < share;
        let of_key = keyspaces.iter().filter(|space| op.key.0.starts_with(space.prefix.as_bytes()));
        let space = of_key.max_by_key(|space| space.prefix.len());
        let may = |space: &quorate_traces::KeyspacePlan| {
            space.mode.rules().levels == Levels::PerRequest && !space.linearizable
        };
        if is_drawn && space.is_some_and(may) {
            op.level = level;
        }
    }
}

/// Distributes each keyspace's replicas over the regions, keeping their total. A region sometimes gets none.
fn place_copies(cluster: &mut Cluster, stream: &mut Stream) {
    let members = |region: u32| (0..cluster.nodes).filter(|node| node % cluster.regions == region).count() as u8;
    let room: Vec<u8> = (0..cluster.regions).map(members).collect();
    for keyspace in cluster.keyspaces.iter_mut().filter(|keyspace| !keyspace.linearizable) {
        let mut copies = vec![0; room.len()];
        for _ in 0..keyspace.n {
            let free: Vec<usize> = (0..room.len()).filter(|&region| copies[region] < room[region]).collect();
            copies[stream.pick(&free)] += 1;
        }
        keyspace.regions = copies;
    }
}
