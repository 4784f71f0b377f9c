//! Generates an operator's mistakes: wrong and stale arguments, and commands for a failure that has not happened.
//!
//! Each must be refused or change nothing. The oracles for commands and for committed changes see it if not.

use super::Script;
use quorate_core::types::id::NodeId;
use quorate_traces::{KeyspacePlan, OperatorAction as Action, OperatorStep};

impl Script<'_> {
    pub(super) fn give_wrong_arguments(&mut self) {
        for _ in 0..self.rng.between(2, 6) {
            let (keyspace, member) = (self.keyspace(), self.bootstrap_member());
            let (prefix, unknown, too_many) = (keyspace.prefix.clone(), "unknown/".to_owned(), 9);
            let added = KeyspacePlan { prefix: format!("{prefix}wrong/"), ..keyspace.clone() };
            let actions = [
                Action::Levels(prefix.clone(), 0, 1),
                Action::Levels(prefix.clone(), too_many, too_many),
                Action::Levels(unknown.clone(), 1, 1),
                Action::Replicas(prefix.clone(), 0, Vec::new()),
                Action::Replicas(prefix.clone(), too_many, Vec::new()),
                Action::Replicas(prefix.clone(), keyspace.n, vec![keyspace.n + 1]),
                Action::Replicas(unknown.clone(), 1, Vec::new()),
                Action::AddKeyspace(KeyspacePlan { n: too_many, ..added.clone() }),
                Action::AddKeyspace(KeyspacePlan { r: 0, ..added.clone() }),
                Action::AddKeyspace(KeyspacePlan { w: too_many, ..added }),
                Action::CancelKeyspace(prefix),
                Action::CancelKeyspace(unknown),
                Action::Weight(member, u16::MAX),
                Action::UpgradeTo(too_many.into()),
                Action::Add(member),
                // These are valid, unless they are stale.
                Action::Weight(member, 100),
                Action::Resume,
            ];
            let mut step =
                OperatorStep::new(self.time(), actions[self.rng.below(actions.len() as u64) as usize].clone());
            (step.is_stale, step.within) = (self.rng.one_in(2), Some(12 * self.election));
            self.steps.push(step);
        }
    }

    /// Gives the commands for lost disks and machines while nothing has failed, and names machines that are no members.
    pub(super) fn mistake_healthy_cluster_for_broken(&mut self) {
        let (election, last) = (self.election, NodeId(self.plan.shape.cluster.machines()));
        self.keep_calm_until(20 * election);
        for _ in 0..4 {
            let node = if self.rng.one_in(3) { last } else { self.bootstrap_member() };
            let action = match self.rng.below(4) {
                0 => Action::Recover(node),
                1 => Action::Replace(node),
                2 if node.0 > self.plan.shape.cluster.nodes => Action::Remove(node),
                2 => Action::Weight(last, 100),
                _ => Action::RemoveLost(node),
            };
            let mut step = OperatorStep::new(self.rng.between(4 * election, 6 * election), action);
            step.within = Some(14 * election);
            self.steps.push(step);
        }
        self.plan.shape.phases.heal_at = self.plan.shape.phases.heal_at.max(21 * election);
    }
}
