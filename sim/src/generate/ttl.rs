//! Generates TTLs: in some runs most written values expire, and clients change their TTLs.

use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_traces::{Do, KeyspacePlan, Lasts, Op, Plan};

const MS: u64 = 1_000;
const SECOND: u64 = 1_000_000;

/// Uses its own random stream, so seeds without TTLs are unaffected.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    if !are_allowed(options) || !stream.one_in(4) {
        return;
    }
    let share = stream.pick(&[20, 50, 100]);
    // If the clock skew is small compared with the TTL, reads both before and after the deadline are checked.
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

/// Returns whether the scenario allows TTLs. A history checked for linearizability must have no changes other than
/// client writes.
pub(super) fn are_allowed(options: &DrawOptions) -> bool {
    !matches!(options.scenario, Scenario::UnsafeQuorum | Scenario::OneClock)
}

/// Returns whether the values of an operation's key may have a TTL.
pub(super) fn may_end(keyspaces: &[KeyspacePlan], op: &Op) -> bool {
    let of_key = keyspaces.iter().filter(|space| op.key.0.starts_with(space.prefix.as_bytes()));
    let space = of_key.max_by_key(|space| space.prefix.len());
    space.is_some_and(|space| space.mode.rules().expires && !space.linearizable)
}
