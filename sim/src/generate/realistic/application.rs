//! Generates the faults of an application test, each aimed at one of its calls.
//!
//! The calls are those of the same seed without faults. The first fault therefore meets its call exactly. Later ones may
//! miss theirs, because the earlier ones have delayed the test. As in `frontend`, the store keeps all its promises.

use super::faults::{START, survives_lost_disk};
use super::frontend::{
    any_node, chains_keep_two_copies, change_members, clock_step, cluster_fault, connection_fault_kind, duration,
};
use super::{MS, SECOND};
use crate::generate::{GenerateOptions, outages, sockets};
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::NodeId;
use quorate_traces::{ConnectionFault, Connections, Fault, FaultKind, FaultRecord, Plan, TaskFault, TaskFaultKind};

/// The draws after which the allowed kinds of faults count as impossible in this cluster.
const DRAWS_MAX: usize = 64;
/// The longest pause of a task. It outlasts the TTLs that are usual for a lock.
const TASK_PAUSE_MAX: u64 = 90 * SECOND;

/// A call that a fault can be aimed at.
#[derive(Clone, Debug)]
pub struct Target {
    /// Its start.
    pub at: u64,
    /// Its end.
    pub until: u64,
    /// The start of its client's next call, or else `until`.
    pub next_at: u64,
    /// The node that it went to.
    pub node: NodeId,
    /// Its client's machine.
    pub machine: u32,
    /// The task that made it, if the simulator may pause and kill that.
    pub task: Option<String>,
}

/// The changes of a cluster that a correct test can be expected to survive.
#[derive(Clone, Copy, Debug)]
pub struct Tolerance {
    /// None of its writes is acknowledged by one replica alone.
    pub survives_lost_disk: bool,
    /// It names no node.
    pub survives_removal: bool,
}

struct Generator<'a> {
    plan: &'a mut Plan,
    options: &'a GenerateOptions,
    targets: &'a [Target],
    rng: Stream,
}

/// Adds faults to a plan that has none, and sets the time at which they heal. It adds at least one if it can.
pub fn add_application_faults(plan: &mut Plan, options: &GenerateOptions, targets: &[Target], tolerance: Tolerance) {
    if targets.is_empty() {
        return;
    }
    let (rng, steps) = (Stream::new(plan.shape.seed, Purpose::Realistic, 6), plan.steps().len());
    let mut generator = Generator { plan, options, targets, rng };
    for _ in 0..DRAWS_MAX {
        generator.add_cluster_faults();
        generator.add_connection_faults();
        generator.add_task_faults();
        generator.add_cluster_change(tolerance);
        generator.add_clock_step();
        if !generator.plan.faults.is_empty() || generator.plan.steps().len() > steps {
            break;
        }
    }

    plan.faults.sort_by_key(|record| record.at);
    super::suspend::stop_clocks(options, plan);
    outages::add_hang_step(plan);
    sockets::generate(options, plan);
}

impl<'a> Generator<'a> {
    fn add_cluster_faults(&mut self) {
        for _ in 0..self.rng.pick(&[0, 1, 1, 2, 3, 4]) {
            let (target, at, until) = self.aim();
            let (cluster, rng) = (&self.plan.shape.cluster, &mut self.rng);
            let n = if rng.one_in(3) { target.node } else { any_node(cluster, rng) };
            let fault = cluster_fault(cluster, n, (at, until), rng);
            if self.options.allows(fault.kind()) {
                self.add(at, until, fault);
            }
        }
    }

    fn add_connection_faults(&mut self) {
        if !self.options.allows(FaultKind::ClientGone) {
            return;
        }
        for _ in 0..self.rng.pick(&[0, 1, 2, 3, 5]) {
            let (target, at, until) = self.aim();
            let (node, machine) = (Connections::Node(target.node), Connections::Machine(target.machine));
            let of = self.rng.pick(&[Connections::All, node, node, machine, machine]);
            let kind = connection_fault_kind(&mut self.rng);
            self.plan.connection_faults.push(ConnectionFault { at, until, of, kind });
            self.heal_after(until);
        }
    }

    fn add_task_faults(&mut self) {
        let of_tasks: Vec<_> = self.targets.iter().filter_map(|it| Some((it, it.task.as_ref()?))).collect();
        if of_tasks.is_empty() {
            return;
        }
        for _ in 0..self.rng.pick(&[0, 1, 1, 2, 3]) {
            let rng = &mut self.rng;
            let (target, task) = rng.pick(&of_tasks);
            // A task acts on a reply before its next call, so that is where a pause does harm.
            let (first, last) = if rng.one_in(2) { (target.at, target.until) } else { (target.until, target.next_at) };
            let at = rng.between(first, last);
            let (kind, needed, length) = match rng.one_in(2) {
                true => (TaskFaultKind::Pause, FaultKind::Pause, rng.log_uniform(200 * MS, TASK_PAUSE_MAX)),
                false => (TaskFaultKind::Kill, FaultKind::Crash, duration(rng)),
            };
            if self.options.allows(needed) {
                self.plan.task_faults.push(TaskFault { at, until: at + length, task: task.clone(), kind });
                self.heal_after(at + length);
            }
        }
    }

    /// Sometimes loses a disk, or changes the members.
    fn add_cluster_change(&mut self, tolerance: Tolerance) {
        let (_, at, until) = self.aim();
        let cluster = &self.plan.shape.cluster;
        if cluster.nodes < 3 || !cluster.joins.is_empty() {
            return;
        }
        let n = any_node(cluster, &mut self.rng);

        let has_copies = tolerance.survives_lost_disk && cluster.keyspaces.iter().all(survives_lost_disk);
        if self.rng.one_in(8) && has_copies && self.options.allows(FaultKind::Wipe) {
            if !chains_keep_two_copies(self.plan) {
                self.plan.faults.clear();
            }
            self.add(at, until, Fault::Wipe { n, down: until - at });
        } else if self.rng.one_in(7) && self.options.is_unrestricted() {
            // The member may be the last of its region.
            let may_leave = tolerance.survives_removal && cluster.regions == 1;
            change_members(at, (may_leave && self.rng.one_in(2)).then_some(n), self.plan);
        }
    }

    fn add_clock_step(&mut self) {
        // It takes a majority to tell which clock is wrong.
        if self.plan.shape.cluster.nodes >= 3 && self.rng.one_in(3) && self.options.allows(FaultKind::ClockStep) {
            let (_, at, until) = self.aim();
            let at = if self.rng.one_in(3) { at } else { START / 2 };
            let n = any_node(&self.plan.shape.cluster, &mut self.rng);
            let by = clock_step(&mut self.rng);
            self.add(at, until, Fault::ClockStep { n, by });
        }
    }

    /// Returns a call, and a period that begins before it, with it, or while it is in flight.
    fn aim(&mut self) -> (&'a Target, u64, u64) {
        let rng = &mut self.rng;
        let target = &self.targets[rng.below(self.targets.len() as u64) as usize];
        let length = duration(rng);
        let at = match rng.below(4) {
            0 => target.at.saturating_sub(rng.below(length)).max(START),
            1 => target.at,
            _ => rng.between(target.at, target.until),
        };
        (target, at, at + length)
    }

    fn add(&mut self, at: u64, until: u64, fault: Fault) {
        self.plan.faults.push(FaultRecord { at, fault });
        self.heal_after(until);
    }

    fn heal_after(&mut self, until: u64) {
        let heal_at = &mut self.plan.shape.phases.heal_at;
        *heal_at = (until + 1).max(*heal_at);
    }
}
