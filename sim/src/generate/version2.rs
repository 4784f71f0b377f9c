//! Chooses the runs that reach cluster version 2 or later, and gives them the workloads of version 2: scans, TTLs on chain keys, and GC.
//!
//! Finalization is a change of the configuration, so it needs a Raft log or a configuration service. Most such runs
//! finalize version 4 at once, as a new cluster does. The others pass through an earlier version, or stay at it.

use super::topology::GeneratedShape;
use super::{GenerateOptions, chain_ttl, gc, scans, wrong_ids};
use crate::rng::{Purpose, Stream};
use quorate_traces::Plan;

/// The features of one run. Each has its own random stream, so seeds without them are unaffected.
#[derive(Clone, Copy, Debug)]
pub(super) struct Features {
    seed: u64,
    is_enabled: bool,
    has_scans: bool,
    has_gc: bool,
}

impl Features {
    pub(super) fn choose(seed: u64, options: &GenerateOptions) -> Self {
        let mut rng = Stream::new(seed, Purpose::Version2, 0);
        let is_enabled = !options.scenario.fails_on_purpose() && !rng.one_in(3);
        Self { seed, is_enabled, has_scans: is_enabled && !rng.one_in(3), has_gc: is_enabled && rng.one_in(2) }
    }

    pub(super) fn with_version2(self) -> Self {
        Self { is_enabled: true, ..self }
    }

    pub(super) fn with_gc(self) -> Self {
        Self { is_enabled: true, has_gc: true, ..self }
    }

    fn rng(self, index: u64) -> Stream {
        Stream::new(self.seed, Purpose::Version2, index)
    }

    /// Delays the workload until the first leader has had time to finalize the version.
    pub(super) fn delay_workload(self, generated: &mut GeneratedShape) {
        if self.has_gc {
            gc::stretch_workload(generated);
        }
        let delay = if self.is_enabled { 2 * generated.shape.timeouts.election } else { 0 };
        generated.work_from += delay;
        generated.work_to += delay;
        generated.shape.phases.heal_at += delay;
        generated.shape.service.iter_mut().for_each(|service| service.at += delay);
    }

    /// Chooses the keys of a run with scans. Must run directly after the operations are generated.
    pub(super) fn choose_keys(self, plan: &mut Plan) {
        let rng = &mut self.rng(1);
        if self.has_scans && can_finalize(plan) && !rng.one_in(3) || super::limits::wants_packed_keys(plan.shape.seed) {
            scans::pack_keys(plan, rng);
        }
    }

    /// Adds the workload steps to a plan that is otherwise complete.
    pub(super) fn add_steps(self, options: &GenerateOptions, plan: &mut Plan) {
        if options.scenario.fails_on_purpose() || !can_finalize(plan) {
            return;
        }
        self.choose_versions(plan);
        if !self.is_enabled {
            return;
        }
        wrong_ids::generate(plan, &mut self.rng(5));
        chain_ttl::generate(plan, &mut self.rng(2));
        if self.has_gc {
            gc::generate(plan, &mut self.rng(4));
        }
        if self.has_scans {
            scans::generate(options, plan, &mut self.rng(3));
        }
    }

    fn choose_versions(self, plan: &mut Plan) {
        let rng = &mut self.rng(6);
        let has_operator = !plan.operator.is_empty();
        if !self.is_enabled && !has_operator && rng.one_in(2) {
            return;
        }
        let later = rng.between(0, plan.shape.phases.heal_at);
        let (finalize_at, version3_at, version4_at) = match (rng.below(20), has_operator) {
            (0, true) => (None, None, None),
            (0, false) => (Some(0), None, None),
            (1, false) => (Some(0), Some(later), None),
            (2, _) => (None, Some(0), None),
            (3 | 4, false) => (None, Some(0), Some(later)),
            _ => (None, None, Some(0)),
        };
        plan.finalize_at = finalize_at;
        plan.version3_at = version3_at;
        // An operator's script may need version 4.
        plan.version4_at = plan.version4_at.or(version4_at);
    }
}

fn can_finalize(plan: &Plan) -> bool {
    plan.shape.timeouts.election > 0 || plan.shape.service.is_some()
}
