//! Drawing readers who say what they have seen, and are never to be shown less.

use crate::rng::Stream;
use quorate_traces::{Do, Plan};

/// A stream of its own: a seed without such readers is what it would be without this file.
pub(super) fn draw(plan: &mut Plan, stream: &mut Stream) {
    if !stream.one_in(3) {
        return;
    }
    let share = stream.pick(&[20, 100]);
    for op in plan.ops.iter_mut().filter(|op| op.what == Do::Get) {
        op.context = stream.below(100) < share;
    }
}
