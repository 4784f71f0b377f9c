//! Makes some reads and scans of a run fail with transient errors, including those within writes.

use super::{GenerateOptions, Scenario};
use crate::oracle::has_timing_bounds;
use crate::rng::Stream;
use quorate_traces::{FaultKind, Plan};

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    // The hints scenario has no other disk faults, but most of the fallback records that a failed read could lose.
    let is_allowed = options.allows(FaultKind::ReadFails)
        || options.scenario == Scenario::Hints && options.faults.contains(&FaultKind::ReadFails);
    if is_allowed && rng.one_in(4) && !has_timing_bounds(plan) {
        let per_million = rng.pick(&[20_000, 100_000, 300_000, 500_000]);
        plan.read_errors_per_million = Some(per_million);
    }
}
