//! Generates session reads: reads that carry the client's context and must never return less than it.

use crate::rng::Stream;
use quorate_traces::{Do, Plan};

/// Uses its own random stream, so seeds without session reads are unaffected.
pub(super) fn draw(plan: &mut Plan, stream: &mut Stream) {
    if !stream.one_in(3) {
        return;
    }
    let share = stream.pick(&[20, 100]);
    for op in plan.ops.iter_mut().filter(|op| op.what == Do::Get) {
        op.context = stream.below(100) < share;
    }
}
