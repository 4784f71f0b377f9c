//! Removes the faults that a failure does not need. The requests come from the test's code, and stay.
//!
//! A plan has about ten faults, so they are tried one at a time.

use quorate_sim::internal::without_member_change;
use quorate_traces::Plan;

use crate::run::Run;

/// Returns the smallest run that has the cause of `failed`. `rerun` may decline to run a plan.
pub(crate) fn shrink(mut failed: Run, mut rerun: impl FnMut(&Plan) -> Option<Run>) -> Run {
    loop {
        let candidates = smaller_plans(failed.recording.live_plan());
        match candidates.iter().filter_map(&mut rerun).find(|run| run.cause == failed.cause) {
            Some(smaller) => failed = smaller,
            None => return failed,
        }
    }
}

/// Returns the plans that lack one fault of `plan`.
fn smaller_plans(plan: &Plan) -> Vec<Plan> {
    let mut plans = Vec::from_iter(without_member_change(plan));
    for index in 0..plan.faults.len() {
        let mut smaller = plan.clone();
        smaller.faults.remove(index);
        plans.push(smaller);
    }
    for index in 0..plan.connection_faults.len() {
        let mut smaller = plan.clone();
        smaller.connection_faults.remove(index);
        plans.push(smaller);
    }
    for index in 0..plan.task_faults.len() {
        let mut smaller = plan.clone();
        smaller.task_faults.remove(index);
        plans.push(smaller);
    }
    plans
}
