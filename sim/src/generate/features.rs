//! Chooses the cluster versions of a run, and whether it has scans, TTLs on chain keys, and GC.
//!
//! Most runs have version 4 from their start. Some stay at version 3, or finalize 4 under load. Some begin below
//! version 3, as a new cluster or that of an earlier release does. They lose nodes while the leader finalizes it, and
//! index their data late.

use super::topology::GeneratedShape;
use super::{GenerateOptions, chain_ttl, gc, scans, wrong_ids};
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::NodeId;
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultKind, FaultRecord, Plan};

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
        let mut rng = Stream::new(seed, Purpose::Features, 0);
        let is_enabled = !options.scenario.fails_on_purpose() && !rng.one_in(3);
        Self { seed, is_enabled, has_scans: is_enabled && !rng.one_in(3), has_gc: is_enabled && rng.one_in(2) }
    }

    pub(super) fn enabled(self) -> Self {
        Self { is_enabled: true, ..self }
    }

    pub(super) fn with_gc(self) -> Self {
        Self { is_enabled: true, has_gc: true, ..self }
    }

    fn rng(self, index: u64) -> Stream {
        Stream::new(self.seed, Purpose::Features, index)
    }

    /// Delays the workload until there can be a leader, which GC and a finalization need.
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
        if self.has_scans && !rng.one_in(3) || super::limits::wants_packed_keys(plan.shape.seed) {
            scans::pack_keys(plan, rng);
        }
    }

    /// Adds the workload steps to a plan that is otherwise complete.
    pub(super) fn add_steps(self, options: &GenerateOptions, plan: &mut Plan) {
        self.choose_versions(options, plan);
        if options.scenario.fails_on_purpose() || !self.is_enabled {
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

    fn choose_versions(self, options: &GenerateOptions, plan: &mut Plan) {
        let rng = &mut self.rng(6);
        let shape = &plan.shape;
        let has_raft = shape.has_raft();
        let can_finalize = (has_raft || shape.service.is_some()) && plan.operator.is_empty();

        let later = rng.between(1, shape.phases.heal_at);
        let version4_at = match rng.below(20) {
            0 | 1 => None,
            2..=4 if can_finalize => Some(later),
            _ => Some(0),
        };
        // An operator's script may need version 4.
        plan.version4_at = plan.version4_at.or(version4_at);

        if has_raft && self.is_enabled && rng.one_in(4) {
            plan.first_version = Some(rng.pick(&[1, 1, 1, 2]));
            let until = rng.between(plan.shape.phases.heal_at / 4, plan.shape.phases.heal_at);
            plan.unindexed_until = (plan.first_version == Some(1) && !rng.one_in(4)).then_some(until);
            if options.allows(FaultKind::Crash) && rng.one_in(2) {
                crash_during_migration(plan, rng);
            }
        }
    }
}

/// Crashes some nodes or all of them around the first election. Some return only after the finalization.
fn crash_during_migration(plan: &mut Plan, rng: &mut Stream) {
    let (election, heal_at) = (plan.shape.timeouts.election, plan.shape.phases.heal_at);
    let is_full_stop = rng.one_in(3);
    let mut at = rng.between(election / 2, 3 * election);

    for node in 1..=plan.shape.cluster.nodes {
        if is_full_stop || rng.one_in(2) {
            let down = rng.log_uniform(election / 8, 4 * election);
            let fault = Fault::Crash { n: NodeId(node), point: CrashPoint::Now, disk: DiskFate::AnySubset, down };
            plan.faults.extend((at < heal_at).then_some(FaultRecord { at, fault }));
        }
        if !is_full_stop {
            at = rng.between(election / 2, 3 * election);
        }
    }
    plan.faults.sort_by_key(|record| record.at);
}
