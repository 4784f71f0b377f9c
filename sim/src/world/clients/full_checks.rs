//! Schedules the checks of whole histories, for the keys that the online checker cannot verify.
//!
//! A short history is checked after every response, so that a run stops at the first illegal one. That takes quadratic
//! time or more, so a long history is checked at growing intervals, and again at the end of the run. An illegal
//! response stays illegal whatever follows it. An experiment is checked only at its end.

use super::Clients;
use crate::history::OpRecord;
use crate::world::context::Context;

/// The number of operations on a key up to which every response is followed by a check.
const SHORT_HISTORY_MAX: u32 = 256;

impl Clients {
    /// Checks the history of the key of an operation that has just ended, if that is due.
    pub(super) fn check_history_after(&self, cx: &mut Context, op: u32) {
        let key = self.op_keys[op as usize];
        if self.think_times.is_some() || cx.has_violation() || !needs_full_check(cx, key) {
            return;
        }

        let ops: Vec<u32> = self.started_ops_of(key).collect();
        let position = ops.partition_point(|other| *other < op);
        if is_check_due(position as u32, ops.len() as u32) {
            let history: Vec<OpRecord> = ops.into_iter().map(|op| self.record_of(cx, op)).collect();
            cx.check_history(&history, |checked| checked == key);
        }
    }

    /// Checks the histories whose last responses may not have been checked.
    pub(crate) fn check_deferred_histories(&self, cx: &mut Context) {
        let is_deferred = |key: u32| match self.think_times {
            Some(_) => cx.oracles.must_be_linearizable(&cx.keys, key),
            None => needs_full_check(cx, key) && self.started_ops_of(key).count() > SHORT_HISTORY_MAX as usize,
        };
        let wanted: Vec<bool> = (0..cx.keys.len() as u32).map(is_deferred).collect();
        if wanted.contains(&true) && !cx.has_violation() {
            cx.check_history(&self.history(cx), |key| wanted[key as usize]);
        }
    }

    fn started_ops_of(&self, key: u32) -> impl Iterator<Item = u32> {
        self.started_ops().filter(move |op| self.op_keys[*op as usize] == key)
    }
}

fn needs_full_check(cx: &Context, key: u32) -> bool {
    // The online checker is not told the order that a chain's head assigns.
    let is_unverified = cx.keys[key as usize].is_chained() || cx.oracles.needs_full_check(key);
    is_unverified && cx.oracles.must_be_linearizable(&cx.keys, key)
}

/// Returns whether the end of the operation at `position`, in a history of `length` operations, is followed by a check.
fn is_check_due(position: u32, length: u32) -> bool {
    // That makes eight checks while the history doubles.
    length <= SHORT_HISTORY_MAX || position.is_multiple_of(length.next_power_of_two() / 16)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Property;
    use crate::exemption::Exemption;
    use crate::generate::{GenerateOptions, Scenario, generate};
    use crate::run::build_report;
    use crate::world::World;
    use quorate_traces::{OpKind, VerdictWord};

    /// Runs a fault-free plan with a long history on one chain key, up to the final checks.
    fn run_long_history() -> World {
        let options = GenerateOptions { faults: Vec::new(), ops: Some(400), ..GenerateOptions::of(Scenario::Chains) };
        let mut plan = generate(0, &options);
        // A key with TTLs or transactions is checked against the chain's log instead.
        plan.remove_steps(0..plan.steps().len());
        plan.ops.retain(|op| op.lasts.is_none() && op.what != OpKind::Expire);
        let key = plan.ops.iter().find(|op| op.key.0.starts_with(b"cas/")).unwrap().key.clone();
        plan.ops.iter_mut().for_each(|op| op.key = key.clone());
        assert!(plan.ops.len() > SHORT_HISTORY_MAX as usize);

        let mut world = World::new(&plan).unwrap();
        while !world.is_over() && world.step() {}
        world
    }

    #[test]
    fn illegal_read_at_the_end_of_a_long_history_is_found_by_the_final_check() {
        let mut world = run_long_history();
        let mut correct = world.clone();
        correct.run_final_checks();
        assert_eq!(correct.cx.violations, []);

        let last_read = world.clients.ops.iter().rposition(|op| op.what == OpKind::Get).unwrap();
        world.clients.progress[last_read].values = vec!["never written".into()];
        world.run_final_checks();
        let violated: Vec<Property> = world.cx.violations.iter().map(|violation| violation.property).collect();
        assert_eq!(violated, [Property::Linearizable]);
    }

    #[test]
    fn run_whose_search_has_used_up_its_budget_has_no_verdict() {
        let plan = generate(0, &GenerateOptions { ops: Some(1), ..GenerateOptions::of(Scenario::Quiet) });
        let mut world = World::new(&plan).unwrap();
        while !world.is_over() && world.step() {}
        assert_eq!(build_report(&plan, world.clone()).verdict, VerdictWord::Ok);

        assert!(world.cx.is_exempt(Exemption::SearchBudget));
        assert_eq!(build_report(&plan, world).verdict, VerdictWord::Unknown);
    }

    #[test]
    fn short_history_is_checked_at_every_response_and_a_long_one_eight_times_per_doubling() {
        let checks = |from: u32, to: u32| (from..to).filter(|position| is_check_due(*position, position + 1)).count();
        assert_eq!(checks(0, 256), 256);
        assert_eq!([checks(256, 512), checks(512, 1_024), checks(4_096, 8_192)], [8; 3]);
    }
}
