//! Generates runs in which an operator gives `quorate cluster` commands under load and faults.
//!
//! Commands come at random times, so they overlap, meet members that are down, and are often refused. Some are given
//! twice or interrupted. A run either loses disks or may keep fewer than three replicas, never both, unless it is a
//! disaster that needs `cluster recover`. Three runs in eight aim at one online change instead, one at a
//! majority that returns after `cluster recover`, and a few at a restart while a keyspace shrinks. Long runs, wrong
//! commands, growth from fewer than three members and the recovery of a chain have their own files.

pub(super) mod growth;
mod long_runs;
mod mistakes;
pub(super) mod newest_copy;

use super::pacing;
use super::topology::{self, GeneratedShape};
use super::{GenerateOptions, sort_and_renumber_ops};
use crate::keys::keyspace_of;
use crate::rng::Stream;
use quorate_core::io::message::{HintKind, Kind};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{
    ClockPlan, CrashPoint, DiskFate, Fault, FaultRecord, KeyspacePlan, Level, OpKind, OperatorAction as Action,
    OperatorStep, Plan, ServicePlan,
};

/// The longest time for a message and its processing. Slower runs would consist of little but heartbeats.
const STEP_MAX: u64 = 8_000;

/// Generates a cluster of one of the `sizes` with a Raft log, whose timeouts have about the proportions of the defaults.
pub(super) fn shape(
    seed: u64,
    options: &GenerateOptions,
    sizes: &[u32],
    election_min: u64,
    rng: &mut Stream,
) -> GeneratedShape {
    let options = GenerateOptions { nodes: Some(rng.pick(sizes)), ..options.clone() };
    let is_quick = |generated: &GeneratedShape| generated.step <= STEP_MAX && !generated.large_values;
    let mut generated = std::iter::repeat_with(|| topology::generate(seed, &options, rng))
        .find(is_quick)
        .expect("the iterator is endless");
    let election = election_min.max(20 * generated.step.max(4_000));
    let elections = if pacing::is_paced(seed, &options) { rng.between(12, 30) } else { rng.between(30, 100) };
    generated.work_to = generated.work_from + elections * election;
    let shape = &mut generated.shape;
    let timeouts = &mut shape.timeouts;
    (timeouts.election, timeouts.resend, timeouts.introduce) = (election, election / 2, election / 2);
    (timeouts.request, timeouts.probe, timeouts.client) = (2 * election, 3 * election, rng.pick(&[1, 5]) * election);
    (shape.phases.heal_at, shape.phases.live_within) = (generated.work_to + election, Some(3_000 * election));
    // The oracles scale ONE, QUORUM and ALL with the replica count, and tell them apart by their initial numbers.
    let n = shape.cluster.rf;
    shape
        .cluster
        .keyspaces
        .iter_mut()
        .for_each(|keyspace| (keyspace.n, keyspace.r, keyspace.w) = (n, n / 2 + 1, n / 2 + 1));
    for _ in 0..rng.pick(&[0, 0, 1, 1, 2]) {
        shape.cluster.joins.push(rng.between(1, generated.work_to));
        shape.clocks.push(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 });
    }
    let told_after = vec![0; shape.cluster.machines() as usize];
    shape.service = Some(ServicePlan { told_after, proposes: true, moves_nothing: true, ..ServicePlan::default() });
    generated
}

/// Adapts anti-entropy and the levels of requests to a run that is long, and whose replica counts may change.
pub(super) fn prepare(plan: &mut Plan) {
    let election = plan.shape.timeouts.election;
    if plan.shape.timeouts.repair > 0 {
        plan.shape.timeouts.repair = plan.shape.timeouts.repair.max(5 * election);
    }
    plan.ops
        .iter_mut()
        .filter(|op| matches!(op.level, Level::Two | Level::Replicas(_)))
        .for_each(|op| op.level = Level::Quorum);
}

/// Adds the operator's steps to a plan that is otherwise complete.
pub(super) fn add_steps(plan: &mut Plan, is_long: bool, rng: &mut Stream) {
    prepare(plan);
    let election = plan.shape.timeouts.election;
    let mut script = Script { plan, rng, election, steps: Vec::new() };
    match script.rng.below(8) {
        _ if is_long => script.repeat_transitions(),
        0 | 1 => script.resize_and_return(),
        2 => script.add_keyspace(true),
        3 => script.cut_off_majority(),
        4 if script.rng.one_in(2) => script.restart_alone_while_shrinking(),
        5 if script.rng.one_in(2) => script.mistake_healthy_cluster_for_broken(),
        6 => script.lose_majority(),
        _ => script.mix_commands(),
    }
    if script.rng.one_in(3) {
        script.give_wrong_arguments();
    }
    script.finish();
}

struct Script<'a> {
    plan: &'a mut Plan,
    rng: &'a mut Stream,
    election: u64,
    steps: Vec<OperatorStep>,
}

impl Script<'_> {
    fn finish(self) {
        self.plan.operator.extend(self.steps);
        self.plan.operator.sort_by_key(|step| step.at);
        self.plan.faults.sort_by_key(|record| record.at);
    }

    fn time(&mut self) -> u64 {
        self.rng.between(4 * self.election, self.plan.shape.phases.heal_at * 3 / 4)
    }

    fn soon_after(&mut self, at: u64) -> u64 {
        at + self.rng.log_uniform(self.election / 4, 12 * self.election)
    }

    fn bootstrap_member(&mut self) -> NodeId {
        NodeId(self.rng.between(1, self.plan.shape.cluster.nodes.into()) as u32)
    }

    /// Returns the keyspace of a random operation.
    fn keyspace(&mut self) -> KeyspacePlan {
        let (keyspaces, ops) = (&self.plan.shape.cluster.keyspaces, &self.plan.ops);
        let op = ops.get(self.rng.below(ops.len().max(1) as u64) as usize);
        op.and_then(|op| keyspace_of(keyspaces, &op.key)).unwrap_or(&keyspaces[0]).clone()
    }

    fn act(&mut self, at: u64, action: Action) {
        self.steps.push(OperatorStep::new(at, action));
    }

    /// Adds a command, which may be interrupted, and may be given a second time.
    fn command(&mut self, at: u64, action: Action) {
        let mut step = OperatorStep::new(at, action.clone());
        step.within = self.rng.one_in(5).then(|| self.soon_after(0));
        self.steps.push(step);
        if self.rng.one_in(3) {
            let again = self.soon_after(at);
            self.act(again, action);
        }
    }

    fn crash(&mut self, at: u64, n: NodeId) {
        let fault =
            Fault::Crash { n, point: CrashPoint::Now, disk: DiskFate::AnySubset, down: self.soon_after(self.election) };
        self.plan.faults.push(FaultRecord { at, fault });
    }

    fn mix_commands(&mut self) {
        self.choose_builds();
        self.change_members();
        match self.rng.below(10) {
            0 | 1 => self.resize(1),
            2 | 3 => self.add_keyspace(false),
            4 => self.set_levels(),
            5 => self.rebalance(),
            6..=8 => self.lose_member(),
            _ => self.lose_majority(),
        }
    }

    /// Drops the faults that begin before `at`, so that a command at that time is not refused.
    fn keep_calm_until(&mut self, at: u64) {
        self.plan.faults.retain(|record| record.at >= at);
    }

    /// In some runs, one node or all start with the build of cluster version 3. They are upgraded one by one, some with a rollback.
    fn choose_builds(&mut self) {
        let old = match self.rng.below(8) {
            0 => vec![self.bootstrap_member()],
            1 => (1..=self.plan.shape.cluster.machines()).map(NodeId).collect(),
            _ => return,
        };
        let mut at = self.soon_after(2 * self.election);
        self.crash(at, old[0]);
        for node in old {
            self.act(0, Action::Install(node, 3));
            for &version in self.rng.pick(&[&[4][..], &[4], &[4, 3, 4]]) {
                at = self.soon_after(at);
                self.act(at, Action::Install(node, version));
            }
        }
        for at in [self.time(), self.soon_after(at + self.election)] {
            self.command(at, Action::Upgrade);
        }
    }

    fn change_members(&mut self) {
        let (leaver, cluster) = (self.bootstrap_member(), self.plan.shape.cluster.clone());
        for (id, starts_at) in (cluster.nodes + 1..).zip(cluster.joins) {
            match self.rng.below(6) {
                0 => self.act(0, Action::ReuseName(NodeId(id), leaver)),
                1 => self.act(0, Action::ReuseAddress(NodeId(id), leaver)),
                _ => {}
            }
            let at = self.soon_after(starts_at);
            self.command(at, Action::Add(NodeId(id)));
        }
        let other = self.bootstrap_member();
        for (odds, action) in [
            (3, Action::Remove(leaver)),
            (6, Action::Remove(other)),
            (8, Action::Replace(other)),
            (8, Action::Move(other)),
        ] {
            let at = self.time();
            if self.rng.one_in(odds) {
                self.command(at, action);
            }
        }
    }

    fn resize(&mut self, n_min: u64) {
        let cluster = self.plan.shape.cluster.clone();
        for _ in 0..self.rng.between(1, 2) {
            let n = self.rng.between(n_min, cluster.machines().min(5).into()) as u8;
            let mut regions = Vec::new();
            if cluster.regions > 1 && self.rng.one_in(2) {
                let mut machines: Vec<u32> = (0..cluster.machines()).collect();
                self.rng.shuffle(&mut machines);
                regions.resize(cluster.regions as usize, 0);
                machines.iter().take(n.into()).for_each(|machine| regions[(machine % cluster.regions) as usize] += 1);
            }
            let (at, prefix) = (self.time(), self.keyspace().prefix);
            self.command(at, Action::Replicas(prefix, n, regions));

            self.maybe_stop_moves(at);
        }
    }

    /// Changes a replica count and restores it, with all operations around the moves. Each time, one replica misses the
    /// last writes and streaming stalls, so that the replicas differ and the moves last.
    fn resize_and_return(&mut self) {
        let (KeyspacePlan { prefix, n, .. }, election) = (self.keyspace(), self.election);
        let has_room = u32::from(n) < self.plan.shape.cluster.nodes;
        let other = if has_room { n + 1 } else { n.saturating_sub(self.rng.pick(&[1, 2, 2])).max(1) };
        let starts = [8 * election, 32 * election];
        self.keep_calm_until(starts[0]);
        for (at, count) in starts.into_iter().zip([other, n]) {
            let crash = Fault::Crash {
                n: self.bootstrap_member(),
                point: CrashPoint::Now,
                disk: DiskFate::AnySubset,
                down: 3 * election,
            };
            let stall =
                Fault::Filter { kind: Kind::Hint(HintKind::Bring).name().to_owned(), until: at + 10 * election };
            self.plan.faults.extend([crash, stall].map(|fault| FaultRecord { at, fault }));
            self.act(at + 3 * election, Action::Replicas(prefix.clone(), count, Vec::new()));
        }
        self.plan.ops.iter_mut().for_each(|op| op.at = self.rng.pick(&starts) + self.rng.below(12 * election));
        sort_and_renumber_ops(self.plan);
        self.plan.shape.phases.heal_at = self.plan.shape.phases.heal_at.max(starts[1] + 12 * election);
    }

    /// Lowers a replica count to one while moves are paused. A member then restarts without reaching any other.
    fn restart_alone_while_shrinking(&mut self) {
        let lww = self.plan.shape.cluster.keyspaces.iter().find(|keyspace| keyspace.mode == Mode::Lww).cloned();
        let prefix = lww.unwrap_or_else(|| self.keyspace()).prefix;
        let (alone, election) = (self.bootstrap_member(), self.election);
        let (at, until) = (14 * election, 32 * election);
        self.keep_calm_until(until);
        self.act(6 * election, Action::Pause);
        self.act(10 * election, Action::Replicas(prefix, 1, Vec::new()));
        self.act(until, Action::Resume);
        let others = (1..=self.plan.shape.cluster.machines()).map(NodeId).filter(|&node| node != alone).collect();
        let crash = Fault::Crash { n: alone, point: CrashPoint::Now, disk: DiskFate::AnySubset, down: election };
        let faults = [Fault::Partition { a: vec![alone], b: others, until }, crash];
        self.plan.faults.extend(faults.map(|fault| FaultRecord { at, fault }));
        // It serves reads at `one` after five request timeouts.
        for op in &mut self.plan.ops {
            op.at = at + self.rng.below(4 * election);
            if op.what == OpKind::Get {
                (op.at, op.via) = (op.at + 13 * election, alone);
            }
        }
        sort_and_renumber_ops(self.plan);
        self.plan.shape.phases.heal_at = self.plan.shape.phases.heal_at.max(until + election);
    }

    fn rebalance(&mut self) {
        for _ in 0..self.rng.between(1, 3) {
            let (at, action) =
                (self.time(), Action::Weight(self.bootstrap_member(), self.rng.pick(&[0, 0, 30, 100, 250])));
            self.command(at, action);
            self.maybe_stop_moves(at);
        }
    }

    fn maybe_stop_moves(&mut self, mut at: u64) {
        for action in self.rng.pick(&[
            &[][..],
            &[],
            &[],
            &[Action::Abort],
            &[Action::Abort, Action::Resume],
            &[Action::Pause, Action::Resume],
        ]) {
            at = self.soon_after(at);
            self.command(at, action.clone());
        }
    }

    fn set_levels(&mut self) {
        let (at, KeyspacePlan { prefix, n, .. }) = (self.time(), self.keyspace());
        let [r, w] = [(); 2].map(|()| self.rng.between(1, n.into()) as u8);
        self.command(at, Action::Levels(prefix, r, w));
    }

    /// Adds a keyspace inside another. Clients start to use its keys at about that time, unless it has another mode.
    /// With `is_slow`, one member's disk prolongs each round of confirmations.
    fn add_keyspace(&mut self, is_slow: bool) {
        let (at, enclosing) = (self.time() / 2 + 2 * self.election, self.keyspace());
        let mut added = KeyspacePlan { prefix: format!("{}new/", enclosing.prefix), ..enclosing.clone() };
        let slowness = if is_slow { self.election } else { 0 };
        if is_slow {
            self.keep_calm_until(at + self.election);
            let fault = Fault::SlowDisk { n: self.bootstrap_member(), by: slowness, until: at + 24 * slowness };
            self.plan.shape.phases.heal_at = self.plan.shape.phases.heal_at.max(at + 24 * slowness);
            self.plan.faults.push(FaultRecord { at, fault });
        }
        if !is_slow && self.rng.one_in(3) {
            (added.mode, added.sloppy) = (self.rng.pick(Mode::ALL), false);
        } else {
            let (from, keyspaces) = (
                at + 7 * slowness + self.rng.below(3 * self.election + 5 * slowness),
                &self.plan.shape.cluster.keyspaces,
            );
            for op in &mut self.plan.ops {
                if keyspace_of(keyspaces, &op.key) == Some(&enclosing) && self.rng.one_in(2) {
                    op.key = Blob::text(&format!("{}{}", added.prefix, self.rng.pick(&["", "a", "b"])));
                    op.at = from + self.rng.log_uniform(self.election / 20, 10 * self.election);
                }
            }
            sort_and_renumber_ops(self.plan);
        }
        let (later, node) = (at + self.rng.below(2 * self.election), self.bootstrap_member());
        match self.rng.below(8) {
            _ if is_slow => {}
            0 => self.command(later, Action::CancelKeyspace(added.prefix.clone())),
            1..=3 => self.crash(later, node),
            4 => self.act(later, Action::Destroy(node)),
            _ => {}
        }
        self.command(at, Action::AddKeyspace(added));
    }

    fn lose_member(&mut self) {
        let (at, n) = (self.time(), self.bootstrap_member());
        match self.rng.below(5) {
            0 | 1 => self.act(at, Action::Destroy(n)),
            2 | 3 => self.plan.faults.push(FaultRecord { at, fault: Fault::Wipe { n, down: self.election } }),
            _ => self.crash(at, n),
        }
        for action in [Action::Replace(n), Action::RemoveLost(n), Action::Add(n)] {
            let at = self.soon_after(at);
            if self.rng.one_in(2) {
                self.command(at, action);
            }
        }
        match self.rng.below(4) {
            0 => self.resize(3),
            1 => self.rebalance(),
            _ => {}
        }
    }

    /// Loses half of the members or more, and restarts survivors. The advice of `cluster status` must do the rest.
    fn lose_majority(&mut self) {
        // A survivor that is removed would leave no member with data.
        self.steps.retain(|step| !matches!(step.action, Action::Remove(_)));
        let (at, count) = (self.time(), self.plan.shape.cluster.nodes);
        let mut nodes: Vec<NodeId> = (1..=count).map(NodeId).collect();
        self.rng.shuffle(&mut nodes);
        for &n in &nodes[1..=count.div_ceil(2) as usize] {
            match self.rng.below(5) {
                0 | 1 => self.act(at, Action::Destroy(n)),
                2 => self.act(at, Action::Abandon(n)),
                _ => self.plan.faults.push(FaultRecord { at, fault: Fault::Wipe { n, down: self.election } }),
            }
        }
        let later = self.soon_after(at);
        let survivors = [&nodes[..1], &nodes[count.div_ceil(2) as usize + 1..]].concat();
        for survivor in survivors {
            if !self.rng.one_in(3) {
                self.crash(later, survivor);
            }
        }
        self.command(later, Action::Replace(nodes[1]));
    }

    /// Cuts off a majority, which goes on committing changes and then stops. The others recover without it.
    fn cut_off_majority(&mut self) {
        let (at, count) = (self.time(), self.plan.shape.cluster.nodes);
        let mut lost: Vec<NodeId> = (1..=count).map(NodeId).collect();
        self.rng.shuffle(&mut lost);
        let survivors = lost.split_off(count as usize / 2 + 1);
        let stop_at = at + self.rng.between(self.election, 12 * self.election);
        for _ in 0..self.rng.below(4) {
            let action = Action::Weight(self.bootstrap_member(), self.rng.pick(&[30, 100, 250]));
            let during = self.rng.between(at, stop_at);
            self.act(during, action);
        }
        lost.iter().for_each(|&node| self.act(stop_at, Action::Abandon(node)));
        if self.rng.one_in(3) {
            let later = self.soon_after(stop_at);
            self.crash(later, survivors[0]);
        }
        let phases = &mut self.plan.shape.phases;
        phases.heal_at = phases.heal_at.max(stop_at + self.election);
        let fault = Fault::Partition { a: lost, b: survivors, until: phases.heal_at };
        self.plan.faults.push(FaultRecord { at, fault });
    }
}
