//! Makes the crashes and resets of some runs close connections, as when a process ends and its kernel runs on.

use super::GenerateOptions;
use crate::rng::{Purpose, Stream};
use quorate_traces::Plan;

pub(super) fn generate(options: &GenerateOptions, plan: &mut Plan) {
    let rng = &mut Stream::new(plan.shape.seed, Purpose::Gossip, 1);
    if !options.scenario.fails_on_purpose() && !plan.faults.is_empty() && rng.one_in(2) {
        plan.has_closing_sockets = true;
    }
}
