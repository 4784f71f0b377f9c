//! Drawing how many bytes of writes a node takes in at a time: more than there ever are, or so few that clients are turned away.

use crate::rng::Stream;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{Op, Plan};

/// What each key is written in the end takes no more beside the key.
const CLOSING_BYTES: u64 = 64;

/// A stream of its own: a seed with room for all is what it would be without this file.
pub(super) fn draw(plan: &mut Plan, stream: &mut Stream) {
    let patience = &mut plan.shape.patience;
    // What homes hold of a key of siblings is longer than any single write, and has to fit as well.
    let are_single = plan.shape.cluster.keyspaces.iter().all(|space| space.mode != Mode::Siblings);
    if !stream.one_in(6) || !are_single {
        return;
    }
    // A value that is too long takes no room, but its key is written in the end like any other.
    let is_taken = |bytes: &u64| *bytes <= u64::from(patience.value_bytes_max);
    let value = |op: &Op| op.value.as_ref().map(|value| value.0.len() as u64).filter(is_taken).unwrap_or(0);
    let largest = plan.ops.iter().map(|op| op.key.0.len() as u64 + value(op).max(CLOSING_BYTES)).max();
    patience.waiting_bytes_max = largest.unwrap_or(1) * stream.pick(&[1, 2, 4]);
}
