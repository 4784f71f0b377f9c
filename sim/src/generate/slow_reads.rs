//! Makes the reads of some runs slow, as on a node whose data exceeds its caches.

use super::GenerateOptions;
use crate::rng::Stream;
use quorate_traces::{Latency, Plan};

/// A request may take this many fault-free steps, each with one access to the disk.
const STEPS_PER_REQUEST: u64 = 12;

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    if options.scenario.fails_on_purpose() || !rng.one_in(3) {
        return;
    }
    let longest = plan.shape.timeouts.request / STEPS_PER_REQUEST;
    let latency = rng.pick(&[plan.shape.disk.sync, Latency::HeavyTail { min: 1, unit: longest / 64, max: longest }]);
    plan.slow_reads = Some(latency);
}
