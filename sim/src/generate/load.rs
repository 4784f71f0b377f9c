//! Generates the limit on a node's write bytes in flight: either never reached, or so low that clients are rejected.

use crate::rng::Stream;
use quorate_core::types::keyspace::Mode;
use quorate_traces::{Op, Plan};

/// The maximum size of the value that the final phase writes to each key.
const CLOSING_BYTES: u64 = 64;

/// Uses its own random stream, so seeds without a tight limit are unaffected.
pub(super) fn draw(plan: &mut Plan, stream: &mut Stream) {
    let patience = &mut plan.shape.patience;
    // A record with siblings is larger than any single write and would have to fit too, so skip those plans.
    let are_single = plan.shape.cluster.keyspaces.iter().all(|space| space.mode != Mode::Siblings);
    if !stream.one_in(6) || !are_single {
        return;
    }
    // An oversized value is rejected and takes no space, but its key is still written in the final phase.
    let is_taken = |bytes: &u64| *bytes <= u64::from(patience.value_bytes_max);
    let value = |op: &Op| op.value.as_ref().map(|value| value.0.len() as u64).filter(is_taken).unwrap_or(0);
    let largest = plan.ops.iter().map(|op| op.key.0.len() as u64 + value(op).max(CLOSING_BYTES)).max();
    patience.waiting_bytes_max = largest.unwrap_or(1) * stream.pick(&[1, 2, 4]);
}
