//! Drawing runs in which all walls are far ahead for a while, and right again afterwards: what was written meanwhile hides what is
//! written later, unless whoever writes finds that out. Swarm seldom bends so many clocks alike for as long as it takes to trust them.

use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_traces::{ClockPlan, Fault, FaultKind, FaultRecord, Plan};

const SECOND: u64 = 1_000_000;

/// A stream of its own: any other seed is what it would be without this file.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    let shape = &mut plan.shape;
    let is_plain = shape.service.is_none() && shape.patience.election == 0 && shape.patience.probe == 0;
    if options.scenario != Scenario::Default || !is_plain || !options.allows(FaultKind::ClockStep) || !stream.one_in(30)
    {
        return;
    }
    shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    let (ahead, back, end) = (SECOND / 2, 3 * SECOND, 8 * SECOND);
    let before = std::mem::replace(&mut shape.phases.heal_at, end).max(1);
    plan.ops.iter_mut().for_each(|op| op.at = op.at.min(before) * end / before);
    let by = stream.decades(10 * SECOND, 3_600 * SECOND) as i64;
    let all = |at, by| {
        (1..=shape.cluster.nodes).map(move |n| FaultRecord { at, fault: Fault::ClockStep { n: NodeId(n), by } })
    };
    plan.faults = all(ahead, by).chain(all(back, -by)).collect();
}
