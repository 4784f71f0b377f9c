//! Generates long runs, in which state from before a transition is used after it, and again after the next.
//!
//! The workload is repeated in several cycles, on keys of one partition, while GC runs. Some keys are written only in the
//! first cycle, so the floor passes their values. Each cycle has a transition, often while hints wait.

use super::Script;
use crate::generate::sort_and_renumber_ops;
use quorate_core::io::message::{ConfigLogKind, HintKind, Kind, ReplicaReplyKind};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{
    Fault, FaultRecord, KeyspacePlan, Op, OpKind, OperatorAction as Action, Transition, TriggerPlan, TriggeredFault,
};

/// The start of the first cycle and the length of each, in election timeouts.
const START_ELECTIONS: u64 = 6;
const CYCLE_ELECTIONS: u64 = 14;
const CYCLE_OPS_MAX: usize = 36;
/// These values together take more than one batch to delete.
const BALLAST_KEYS: u64 = 32;
const BALLAST_BYTES: usize = 5_000;

impl Script<'_> {
    pub(super) fn repeat_transitions(&mut self) {
        let (cycles, length) = (self.rng.between(3, 5), CYCLE_ELECTIONS * self.election);
        let starts: Vec<u64> = (0..cycles).map(|cycle| START_ELECTIONS * self.election + cycle * length).collect();
        self.repeat_workload(&starts);
        if self.rng.one_in(2) {
            self.plan.faults.clear();
        }
        let shape = &mut self.plan.shape;
        shape.timeouts.hint_window_bytes = self.rng.pick(&[1, 150, 1_500, 256 << 10]);
        shape.phases.heal_at = shape.phases.heal_at.max(starts[starts.len() - 1] + 2 * length);
        // A run either damages one disk, or may keep fewer than three replicas.
        let damaged = self.rng.one_in(2).then(|| self.bootstrap_member());
        if self.plan.shape.cluster.nodes > self.plan.shape.cluster.rf.into() && damaged.is_none() && self.rng.one_in(2)
        {
            return self.retire_member(starts[0], starts[starts.len() - 1]);
        }
        if self.rng.one_in(6) {
            self.interrupt_commits(starts[0]);
        }
        for (cycle, &start) in starts.iter().enumerate() {
            if !self.rng.one_in(3) {
                self.hold_back_hints(start);
            }
            if self.rng.one_in(2) {
                self.hold_back_replies(start + length / 4);
            }
            let at = start + self.rng.between(length / 2, length);
            self.make_transition(at, cycle, damaged);
        }
    }

    fn repeat_workload(&mut self, starts: &[u64]) {
        let mut cycle = std::mem::take(&mut self.plan.ops);
        cycle.truncate(CYCLE_OPS_MAX);
        let (first, span) = (cycle[0].at, cycle[cycle.len() - 1].at.saturating_sub(cycle[0].at).max(1));
        let (hot_keys, cold_keys) = (self.rng.between(2, 6), self.rng.between(2, 8));
        for &start in starts {
            for op in &cycle {
                let at = start + op.at.saturating_sub(first) * CYCLE_ELECTIONS * self.election / span;
                // Cold keys sort before, between and after the others.
                let number = match self.rng.one_in(if start == starts[0] { 2 } else { 8 }) {
                    true => 2 * self.rng.below(cold_keys),
                    false => 2 * self.rng.below(hot_keys) + 1,
                };
                self.plan.ops.push(Op { at, key: packed_key(op, number), ..op.clone() });
            }
        }
        sort_and_renumber_ops(self.plan);
        // A read of siblings identifies puts by their values.
        let bytes_max = self.plan.shape.timeouts.value_bytes_max as usize;
        for op in &mut self.plan.ops {
            op.value
                .iter_mut()
                .filter(|value| value.0.len() <= bytes_max)
                .for_each(|value| *value = Blob::text(&format!("v{}", op.op)));
        }
        let is_plain_put = |op: &&Op| op.what == OpKind::Put && op.lasts.is_none() && !op.key.0.starts_with(b"sib/");
        if let Some(model) = cycle.iter().find(is_plain_put).filter(|_| self.rng.one_in(3)) {
            let value = Some(Blob(vec![b'b'; BALLAST_BYTES].into()));
            let put = |number| Op {
                at: starts[0],
                key: packed_key(model, 100 + number),
                value: value.clone(),
                ..model.clone()
            };
            self.plan.ops.extend((0..BALLAST_KEYS).map(put));
            sort_and_renumber_ops(self.plan);
        }
    }

    /// Makes a member miss some writes, and keeps their hints from it while GC goes on.
    fn hold_back_hints(&mut self, at: u64) {
        let absent = self.bootstrap_member();
        let others = (1..=self.plan.shape.cluster.machines()).map(NodeId).filter(|&node| node != absent).collect();
        let (back_at, until) = (at + 3 * self.election, at + self.rng.between(4, CYCLE_ELECTIONS + 4) * self.election);
        let delay = match self.rng.one_in(3) {
            true => Fault::SlowDisk { n: absent, by: self.election / 8, until },
            false => Fault::Filter { kind: Kind::Hint(HintKind::Bring).name().to_owned(), until },
        };
        let faults = [Fault::Partition { a: vec![absent], b: others, until: back_at }, delay];
        self.plan.faults.extend(faults.map(|fault| FaultRecord { at, fault }));
    }

    /// Keeps requests in one phase until they time out, so that fences pass them.
    fn hold_back_replies(&mut self, at: u64) {
        let kind = Kind::ReplicaReply(self.rng.pick(&[
            ReplicaReplyKind::Stored,
            ReplicaReplyKind::Stored,
            ReplicaReplyKind::Found,
        ]));
        let fault = Fault::Filter { kind: kind.name().to_owned(), until: at + 7 * self.election };
        self.plan.faults.push(FaultRecord { at, fault });
    }

    /// Stops voters between an acknowledgement and the news of its commit, which only a heartbeat can then bring.
    fn interrupt_commits(&mut self, at: u64) {
        let (kind, until) = (Kind::ConfigLog(ConfigLogKind::Entries).name().to_owned(), self.plan.shape.phases.heal_at);
        self.plan.faults.push(FaultRecord { at, fault: Fault::Filter { kind, until } });
        for (skip, fault) in [(8, TriggeredFault::Partition), (12, TriggeredFault::Crash)] {
            let mut trigger = TriggerPlan::new(Transition::Acknowledgement, 0);
            (trigger.skip, trigger.fault) = (skip, Some((fault, 3 * self.election as u32)));
            self.plan.triggers.push(trigger);
        }
    }

    /// Drains a member, removes it while it may hold writes as a fallback, and admits its machine again with an empty disk.
    fn retire_member(&mut self, at: u64, last_cycle: u64) {
        let (n, election) = (self.bootstrap_member(), self.election);
        self.act(at, Action::Weight(n, 0));
        self.hold_back_hints(last_cycle - 2 * election);
        let removed_at = last_cycle + self.rng.below(2 * election);
        self.act(removed_at, Action::Remove(n));
        if self.rng.one_in(2) {
            let wiped_at = last_cycle + 22 * election;
            self.plan.faults.push(FaultRecord { at: wiped_at, fault: Fault::Wipe { n, down: election } });
            self.act(wiped_at + 3 * election, Action::Add(n));
        }
    }

    fn make_transition(&mut self, at: u64, cycle: usize, damaged: Option<NodeId>) {
        let (keyspace, node, nodes) = (self.keyspace(), self.bootstrap_member(), self.plan.shape.cluster.nodes);
        let (prefix, n, back_at) = (keyspace.prefix.clone(), keyspace.n, self.soon_after(at + 2 * self.election));
        let has_spare = u32::from(n) < nodes;
        if self.rng.one_in(3) {
            // Fences then wait, and compete with the transition.
            let (kind, until) = (Kind::ConfigLog(ConfigLogKind::Propose).name().to_owned(), at + self.election);
            self.plan.faults.push(FaultRecord { at: at - 3 * self.election, fault: Fault::Filter { kind, until } });
        }
        match (self.rng.below(7), damaged) {
            (0 | 1, _) if has_spare => {
                self.act(at, Action::Weight(node, 0));
                if cycle < 2 {
                    self.act(back_at, Action::Weight(node, 100));
                }
                // Partitions then move back while they are being deleted.
                let fault = Fault::SlowDisk { n: node, by: self.election / 2, until: back_at + self.election };
                self.plan.faults.extend(self.rng.one_in(2).then_some(FaultRecord { at, fault }));
            }
            // A chain could shrink to the damaged member.
            (0..=3, Some(n)) if self.plan.shape.cluster.keyspaces.iter().all(|it| it.mode != Mode::Chain) => {
                let first = if self.rng.one_in(2) { Fault::NEWEST_KEY } else { self.rng.below(500_000) as u32 };
                self.plan.faults.push(FaultRecord { at, fault: Fault::TreeRot { n, first, more: 0 } });
                // A simulated node finds the damage when it starts.
                self.crash(at + self.election / 2, n);
                let fault = Fault::SlowDisk { n, by: self.election / 4, until: at + CYCLE_ELECTIONS * self.election };
                self.plan.faults.extend(self.rng.one_in(2).then_some(FaultRecord { at, fault }));
            }
            (0..=3, None) => {
                self.act(at, Action::Replicas(prefix.clone(), if has_spare { n + 1 } else { n - 1 }, Vec::new()));
                self.act(back_at, Action::Replicas(prefix, n, Vec::new()));
            }
            (4, _) => {
                self.act(at, Action::AddKeyspace(KeyspacePlan { prefix: format!("{prefix}new{cycle}/"), ..keyspace }))
            }
            // The floor then passes this node's clock.
            (5, _) => self.plan.faults.push(FaultRecord { at, fault: Fault::ClockStep { n: node, by: -60_000_000 } }),
            _ => self.crash(at, node),
        }
    }
}

/// Returns a key in the keyspace of an operation. All such keys of a keyspace share a partition.
fn packed_key(op: &Op, number: u64) -> Blob {
    let prefix = op.key.0.iter().position(|byte| *byte == b'/').map_or(&b""[..], |at| &op.key.0[..=at]);
    Blob([prefix, format!("{{s}}{number:02}").as_bytes()].concat().into())
}
