//! Generates conditions that a short run would otherwise never reach: very large counters, and a final phase with few
//! or no reads.

use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_traces::{LastReads, Latency, Plan, Scheduler, Shape};

/// Uses its own random stream, so seeds without these features are unaffected.
pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    if rng.one_in(6) {
        plan.shape.counters_from = just_below_power_of_two(rng, 100);
    }
    let last_reads = rng.pick(&[LastReads::OneNode, LastReads::Nobody]);
    // Keep the default final reads if the scenario must fail in a specific way, or if new replicas are filled by reads.
    let needs_default_reads = options.scenario == Scenario::UnsafeQuorum || plan.shape.service.is_some();
    if rng.one_in(4) && !needs_default_reads {
        plan.shape.phases.last_reads = last_reads;
        if last_reads == LastReads::OneNode && rng.one_in(2) {
            rely_on_read_repair(&mut plan.shape);
        }
    }
    if rng.one_in(6) && plan.shape.service.as_ref().is_none_or(|service| service.proposes) {
        // Start close to the limit, because a run has few elections. A partition's row has 63 bits for the epoch of a
        // forced recovery, which takes thousands of recoveries to exceed.
        let start = just_below_power_of_two(rng, 10);
        plan.shape.epochs_from = if start > 1 << 62 { start - (1 << 62) } else { start };
    }
}

/// Returns a number just below a power of two at which an encoding needs another byte, or a narrow integer type
/// overflows.
fn just_below_power_of_two(rng: &mut Stream, within: u64) -> u64 {
    let bits = rng.pick(&[8, 16, 16, 32, 32, 48, 63]);
    (1 << bits) - rng.log_uniform(1, within)
}

/// Leaves repair to reads: disables anti-entropy and makes every replica answer in time.
pub(super) fn rely_on_read_repair(shape: &mut Shape) {
    let net = &mut shape.net;
    net.latency = Latency::Uniform { min: 1, max: (shape.timeouts.resend / 8).clamp(2, 500) };
    (net.rack_penalty, net.region_penalty, net.bandwidth) = (0, 0, 0);
    (shape.scheduler, shape.phases.ask_twice, shape.timeouts.repair) = (Scheduler::Latency, false, 0);
}
