//! Generates session reads: reads that carry the client's context and must never return less than it.

use crate::rng::Stream;
use quorate_traces::{OpKind, Plan};

/// Uses its own random stream, so seeds without session reads are unaffected.
pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) {
    if !rng.one_in(3) {
        return;
    }
    let percent = rng.pick(&[20, 100]);
    for op in plan.ops.iter_mut().filter(|op| op.what == OpKind::Get) {
        op.context = rng.below(100) < percent;
    }
}
