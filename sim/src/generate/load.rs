//! Generates the limit on a node's write bytes in flight: either never reached, or so low that clients are rejected.

use crate::rng::Stream;
use quorate_traces::{Op, Plan};

/// The maximum size of the value that the final phase writes to each key.
const FINAL_VALUE_BYTES: u64 = 64;

/// Uses its own random stream, so seeds without a tight limit are unaffected.
pub(super) fn generate(plan: &mut Plan, rng: &mut Stream) {
    let timeout = &mut plan.shape.timeouts;
    if !rng.one_in(6) {
        return;
    }
    // An oversized value is rejected and takes no space, but its key is still written in the final phase.
    let is_accepted = |bytes: &u64| *bytes <= u64::from(timeout.value_bytes_max);
    let value = |op: &Op| op.value.as_ref().map(|value| value.0.len() as u64).filter(is_accepted).unwrap_or(0);
    let largest = plan.ops.iter().map(|op| op.key.0.len() as u64 + value(op).max(FINAL_VALUE_BYTES)).max();
    timeout.waiting_bytes_max = largest.unwrap_or(1) * rng.pick(&[1, 2, 4]);
}
