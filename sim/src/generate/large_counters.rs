//! Drawing what a short run would never meet: counters that have come far, and a cluster that nobody reads any more.

use super::{DrawOptions, Scenario};
use crate::rng::Stream;
use quorate_traces::{LastReads, Latency, Plan, Scheduler, Shape};

/// A stream of its own: a seed without any of it is what it would be without this file.
pub(super) fn draw(options: &DrawOptions, plan: &mut Plan, stream: &mut Stream) {
    if stream.one_in(6) {
        plan.shape.counters_from = near_a_limit(stream, 100);
    }
    let last_reads = stream.pick(&[LastReads::OneNode, LastReads::Nobody]);
    // Who fails on purpose does so in his own way, and what a new home lacks it is told by reads.
    let is_usual = options.scenario == Scenario::UnsafeQuorum || plan.shape.service.is_some();
    if stream.one_in(4) && !is_usual {
        plan.shape.phases.last_reads = last_reads;
        if last_reads == LastReads::OneNode && stream.one_in(2) {
            leave_it_to_reads(&mut plan.shape);
        }
    }
    if stream.one_in(6) && plan.shape.service.as_ref().is_none_or(|service| service.proposes) {
        // A run has few elections.
        plan.shape.epochs_from = near_a_limit(stream, 10);
    }
}

/// A little below the numbers at which one more byte, or one more bit than a careless type has, is needed.
fn near_a_limit(stream: &mut Stream, within: u64) -> u64 {
    let bits = stream.pick(&[8, 16, 16, 32, 32, 48, 63]);
    (1 << bits) - stream.decades(1, within)
}

/// Homes do not compare themselves, and all of them answer a read in time.
fn leave_it_to_reads(shape: &mut Shape) {
    let net = &mut shape.net;
    net.latency = Latency::Uniform { min: 1, max: (shape.patience.resend / 8).clamp(2, 500) };
    (net.rack_penalty, net.region_penalty, net.bandwidth) = (0, 0, 0);
    (shape.scheduler, shape.phases.ask_twice, shape.patience.repair) = (Scheduler::Latency, false, 0);
}
