//! Makes some of the stored values of a run unreadable.

use super::GenerateOptions;
use crate::oracle::has_timing_bounds;
use crate::rng::Stream;
use quorate_traces::{FaultKind, Plan};

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan, rng: &mut Stream) {
    // Runs that keep all their disks have this fault too, because it costs no replica.
    if options.allows(FaultKind::ReadFails) && rng.one_in(5) && !has_timing_bounds(plan) {
        let per_million = rng.pick(&[20_000, 100_000, 300_000]);
        plan.value_damage_per_million = Some(per_million);
    }
}
