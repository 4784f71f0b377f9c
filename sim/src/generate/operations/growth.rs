//! Generates runs in which a cluster of one or two members grows, and nobody chooses a replica count.

use super::{Script, prepare};
use crate::generate::GenerateOptions;
use crate::generate::topology::GeneratedShape;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{Level, OperatorAction as Action, Plan};

pub(in crate::generate) fn shape(seed: u64, options: &GenerateOptions, rng: &mut Stream) -> GeneratedShape {
    let has_three_machines = |generated: &GeneratedShape| generated.shape.cluster.machines() >= 3;
    std::iter::repeat_with(|| super::shape(seed, options, &[1, 1, 2], 0, rng))
        .find(has_three_machines)
        .expect("the iterator is endless")
}

pub(in crate::generate) fn add_steps(plan: &mut Plan, rng: &mut Stream) {
    prepare(plan);
    let (cluster, election) = (&mut plan.shape.cluster, plan.shape.timeouts.election);
    for keyspace in &mut cluster.keyspaces {
        (keyspace.n, keyspace.r, keyspace.w) = (cluster.rf, cluster.rf, cluster.rf);
        keyspace.regions.clear();
    }
    // With fewer than three replicas at first, the oracles could not tell the other levels apart.
    plan.ops.iter_mut().for_each(|op| op.level = Level::Keyspace);
    plan.version4_at = Some(0);
    plan.has_default_counts = true;

    let joins: Vec<(u32, u64)> = (cluster.nodes + 1..).zip(cluster.joins.clone()).collect();
    let mut script = Script { plan, rng, election, steps: Vec::new() };
    for (id, starts_at) in joins {
        let at = script.soon_after(starts_at);
        script.command(at, Action::Add(NodeId(id)));
    }
    script.finish();
}
