//! Generates runs in which all wall clocks, or all but one, jump far ahead and are later corrected.
//!
//! Writes from that period hide later writes unless the coordinator detects them. Swarm testing rarely moves enough
//! clocks together, for long enough, that they become trusted.

use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{ClockPlan, Fault, FaultKind, FaultRecord, Plan};

const SECOND: u64 = 1_000_000;

/// Uses its own random stream, so other seeds are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    let shape = &mut plan.shape;
    let has_static_membership = shape.service.is_none() && shape.timeouts.election == 0 && shape.timeouts.probe == 0;
    if options.scenario != Scenario::Default
        || !has_static_membership
        || !options.allows(FaultKind::ClockStep)
        || !rng.one_in(10)
    {
        return;
    }
    shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    let (ahead, back, end) = (SECOND / 2, 3 * SECOND, 8 * SECOND);
    let before = std::mem::replace(&mut shape.phases.heal_at, end).max(1);
    plan.ops.iter_mut().for_each(|op| op.at = op.at.min(before) * end / before);
    if !rng.one_in(3) {
        // Only one node coordinates the early operations, so the others first meet their versions long after the correction.
        for op in &mut plan.ops {
            match op.at < back {
                true => op.via = NodeId(shape.cluster.nodes),
                false => op.at = end - (end - op.at) / 4,
            }
        }
    }
    let by = rng.log_uniform(10 * SECOND, 3_600 * SECOND) as i64;
    let first = rng.between(1, 2) as u32;
    let step_clocks = |at, by| {
        (first..=shape.cluster.nodes).map(move |n| FaultRecord { at, fault: Fault::ClockStep { n: NodeId(n), by } })
    };
    plan.faults = step_clocks(ahead, by).chain(step_clocks(back, -by)).collect();
}
