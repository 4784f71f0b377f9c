//! Drawing values that end: in some runs most of what is written does, and clients say anew when.

use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_traces::{Do, KeyspacePlan, Lasts, Op, Plan};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;

/// A stream of its own: a seed without values that end is what it would be without this file.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    if !are_allowed(options) || !stream.one_in(4) {
        return;
    }
    let share = stream.pick(&[20, 50, 100]);
    // Where the clocks' differences are small beside it, both sides of an end are judged.
    let longest = stream.pick(&[SECOND, 10 * SECOND, 100 * SECOND]);
    let keyspaces = plan.shape.cluster.keyspaces.clone();
    for op in plan.ops.iter_mut().filter(|op| may_end(&keyspaces, op)) {
        let (is_drawn, span) = (stream.below(100) < share, stream.decades(MS, longest));
        let (as_before, for_ever, anew) = (stream.one_in(8), stream.one_in(4), stream.one_in(5));
        match op.what {
            Do::Put if is_drawn => op.lasts = Some(if as_before { Lasts::AsBefore } else { Lasts::For(span) }),
            Do::Get if anew => {
                op.what = Do::Expire;
                op.lasts = (!for_ever).then_some(Lasts::For(span));
            }
            Do::Get | Do::Put | Do::Delete | Do::Expire | Do::Swap => {}
        }
    }
}

/// What is judged as one order of writes has no others that nobody made.
pub(super) fn are_allowed(options: &DrawOptions) -> bool {
    !matches!(options.scenario, Scenario::UnsafeQuorum | Scenario::OneClock)
}

/// Whether values of an operation's key may end.
pub(super) fn may_end(keyspaces: &[KeyspacePlan], op: &Op) -> bool {
    let of_key = keyspaces.iter().filter(|space| op.key.0.starts_with(space.prefix.as_bytes()));
    let space = of_key.max_by_key(|space| space.prefix.len());
    space.is_some_and(|space| space.mode.rules().expires && !space.linearizable)
}
