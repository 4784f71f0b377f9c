//! Generates runs in which a chain loses its last member, and `cluster recover` runs while the newest copy is down.

use super::{Script, prepare};
use crate::bootstrap::bootstrap_config_of;
use crate::generate::topology::GeneratedShape;
use crate::generate::{GenerateOptions, sort_and_renumber_ops};
use crate::rng::Stream;
use quorate_core::cluster::ClusterState;
use quorate_core::types::id::{Key, NodeId};
use quorate_traces::names::Blob;
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultRecord, OpKind, OperatorAction as Action, Plan};

/// The time between two steps, in election timeouts. It allows for an exclusion that waits for a lease.
const STEP_ELECTIONS: u64 = 12;

/// Generates five members with three replicas, so that the voters keep their majority while two replicas are down.
pub(in crate::generate) fn shape(seed: u64, options: &GenerateOptions, rng: &mut Stream) -> GeneratedShape {
    let is_suitable = |it: &GeneratedShape| it.shape.cluster.rf == 3 && it.shape.cluster.joins.is_empty();
    std::iter::repeat_with(|| super::shape(seed, options, &[5], 0, rng))
        .find(is_suitable)
        .expect("the iterator is endless")
}

/// Replaces the faults of a plan with chain keys. The replicas of one chain fail in turn, with requests in between.
pub(in crate::generate) fn add_steps(plan: &mut Plan, rng: &mut Stream) {
    prepare(plan);
    let Some((key, mut members)) = written_chain(plan) else { return };
    rng.shuffle(&mut members);
    let [older, newest, last] = members;
    let election = plan.shape.timeouts.election;
    let step = STEP_ELECTIONS * election;

    // The newest copy returns only after the command has stopped waiting for members that restart.
    let end = 7 * step;
    let crash = |n, at, until: u64| FaultRecord {
        at,
        fault: Fault::Crash { n, point: CrashPoint::Now, disk: DiskFate::AnySubset, down: until - at },
    };
    plan.faults = vec![crash(older, step, 3 * step + election), crash(newest, 2 * step, end)];
    plan.shape.phases.heal_at = plan.shape.phases.heal_at.max(end + election);
    plan.ops.iter_mut().for_each(|op| op.at = rng.between(step / 2, 3 * step));

    // The two copies must differ, so some writes need no condition and a coordinator that stays up.
    let bystander = (1..).map(NodeId).find(|node| !members.contains(node)).expect("there are five members");
    let writes = plan.ops.iter_mut().filter(|op| matches!(op.what, OpKind::Put | OpKind::Swap));
    for (op, elections) in writes.zip([8, 5, 10, 2]) {
        (op.what, op.key, op.via, op.at) = (OpKind::Put, key.clone(), bystander, step + elections * election);
    }
    sort_and_renumber_ops(plan);

    let mut script = Script { plan, rng, election, steps: Vec::new() };
    script.act(3 * step, Action::Destroy(last));
    script.act(3 * step + step / 2, Action::RemoveLost(last));
    script.act(4 * step, Action::Recover(older));
    script.finish();
}

/// Returns a chain key that the plan writes to, and the initial members of its chain.
fn written_chain(plan: &Plan) -> Option<(Blob, [NodeId; 3])> {
    let bootstrap = bootstrap_config_of(plan).expect("the shape is valid");
    let cluster = ClusterState::bootstrapped(bootstrap);

    let writes = plan.ops.iter().filter(|op| op.what != OpKind::Get);
    let mut locations = writes.filter_map(|op| Some((op, cluster.locate(&Key::new(op.key.0.clone()).ok()?)?)));
    let (op, location) = locations.find(|(_, location)| cluster.is_chain(location.group))?;
    let members = cluster.replicas(location.group, location.partition).chain().serving;
    Some((op.key.clone(), members.try_into().ok()?))
}
