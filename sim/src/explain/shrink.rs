//! Shrinking: reduces a failing plan to the parts that are needed for the failure.
//!
//! This is delta debugging (Zeller and Hildebrandt, *Simplifying and Isolating Failure-Inducing Input*, TSE 2002) over
//! the schedule. Faults are removed first, then operations, in halves, quarters and so on down to single records. What
//! remains is then simplified: keys, clients, values, consistency levels, contexts, durations, clocks, latencies and
//! nodes. A smaller plan is accepted only if it violates the same property.
//!
//! Some records seem necessary only because they influence random choices. When no record can be removed, each removal
//! is therefore retried with other seeds.
//!
//! Random streams are split by purpose and link, so removing a record does not disturb unrelated streams.

use crate::Stopwatch;
use crate::oracle::Property;
use crate::report::Report;
use crate::run::{record_directives, run};
use quorate_traces::names::Blob;
use quorate_traces::{ClockPlan, FaultKind, Latency, Level, Plan, Scheduler};
use std::collections::BTreeMap;

/// Values of up to this many bytes are not shortened.
const SHORT_BYTES_MAX: usize = 12;

/// A plan with at most this many records is small enough, and is not shrunk further by reseeding.
const SMALL_PLAN_RECORDS: usize = 6;
/// The number of alternative seeds tried for each removed record.
const RESEED_ATTEMPTS: u64 = 4;

/// The result of shrinking a failing plan.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest plan found.
    pub plan: Plan,
    /// The report of that plan.
    pub report: Report,
    /// The number of runs that shrinking took.
    pub runs: u64,
    /// Whether the time budget ran out before shrinking finished.
    pub out_of_time: bool,
}

/// Shrinks a failing plan for at most `budget_ms` milliseconds, as measured by `stopwatch`.
///
/// Returns `None` if the plan passes.
pub fn shrink(plan: &Plan, stopwatch: &dyn Stopwatch, budget_ms: u64) -> Option<Shrunk> {
    shrink_failure(plan, run(plan), None, stopwatch, budget_ms)
}

/// Like [`shrink`], but the violation stays on its key, so that reports of the two runs agree. The plan may stay larger.
pub fn shrink_keeping_key(plan: &Plan, stopwatch: &dyn Stopwatch, budget_ms: u64) -> Option<Shrunk> {
    let report = run(plan);
    let key = report.first()?.key.clone();
    shrink_failure(plan, report, key, stopwatch, budget_ms)
}

fn shrink_failure(
    plan: &Plan,
    report: Report,
    key: Option<String>,
    stopwatch: &dyn Stopwatch,
    budget_ms: u64,
) -> Option<Shrunk> {
    let property = report.first()?.property;
    // A recorded result says nothing about a changed run.
    if plan.frontend.is_some() {
        return Some(Shrunk { plan: plan.clone(), report, runs: 1, out_of_time: false });
    }
    let deadline = stopwatch.elapsed_ms().saturating_add(budget_ms);
    let mut shrinker = Shrinker { best: plan.clone(), report, property, key, runs: 1, stopwatch, deadline };
    shrinker.remove_records();
    loop {
        let before = shrinker.size();
        shrinker.replace_rates_with_directives();
        shrinker.simplify();
        shrinker.pin_invocation_times();
        // Removal comes last, because any simplification can make a record unnecessary.
        shrinker.remove_records();
        if shrinker.size() == before {
            shrinker.remove_with_reseeding();
        }
        if shrinker.size() == before || shrinker.is_out_of_time() {
            break;
        }
    }
    let out_of_time = shrinker.is_out_of_time();
    Some(Shrunk { plan: shrinker.best, report: shrinker.report, runs: shrinker.runs, out_of_time })
}

struct Shrinker<'a> {
    best: Plan,
    report: Report,
    property: Property,
    /// The key that the violation must concern, or `None` for any.
    key: Option<String>,
    runs: u64,
    stopwatch: &'a dyn Stopwatch,
    deadline: u64,
}

impl Shrinker<'_> {
    fn size(&self) -> (usize, usize, usize) {
        (self.best.faults.len() + self.best.ops.len(), self.best.steps().len(), self.best.shape.cluster.nodes as usize)
    }

    fn is_out_of_time(&self) -> bool {
        self.stopwatch.elapsed_ms() >= self.deadline
    }

    /// Applies `change` to a copy of the best plan, and keeps the copy if it fails in the same way. Checks the deadline
    /// first, because even copying a long plan is slow.
    fn attempt(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        if self.is_out_of_time() {
            return false;
        }
        let mut plan = self.best.clone();
        change(&mut plan);
        if plan == self.best
            || !keeps_operator(&self.best, &plan)
            || !has_valid_scans(&plan)
            || !keeps_hardware(&self.best, &plan)
        {
            return false;
        }
        self.runs += 1;
        let report = run(&plan);
        let fails_same_way = report.first().is_some_and(|violation| {
            violation.property == self.property && (self.key.is_none() || violation.key == self.key)
        });
        if fails_same_way {
            (self.best, self.report) = (plan, report);
        }
        fails_same_way
    }

    fn remove_records(&mut self) {
        self.remove_chunks(|plan| plan.faults.len(), |plan, at| drop(plan.faults.drain(at)));
        self.remove_chunks(|plan| plan.ops.len(), |plan, at| drop(plan.ops.drain(at)));
        self.remove_chunks(|plan| plan.steps().len(), Plan::remove_steps);
    }

    /// Schedules each operation at the time when its client really invoked it. Earlier operations that only kept the
    /// client busy can then be removed.
    fn pin_invocation_times(&mut self) {
        let invoked: BTreeMap<u32, u64> =
            self.report.history.iter().rev().map(|record| (record.op, record.invoke)).collect();
        self.attempt(|plan| {
            plan.ops.iter_mut().for_each(|op| op.at = invoked.get(&op.op).copied().unwrap_or(op.at));
            plan.ops.sort_by_key(|op| op.at);
        });
    }

    /// Replaces random fault rates with directives for the few messages that matter, if that makes the plan smaller.
    fn replace_rates_with_directives(&mut self) {
        let is_rate = |kind| {
            use FaultKind as K;
            matches!(kind, K::Loss | K::Filter | K::Corrupt | K::Duplicate | K::Replay | K::LargeLost)
        };
        if !self.best.faults.iter().any(|record| is_rate(record.fault.kind())) {
            return;
        }
        if self.is_out_of_time() {
            return;
        }
        let (before, report) = (self.best.clone(), self.report.clone());
        let is_replaced = self.attempt(|plan| {
            plan.directives.extend(record_directives(&before));
            plan.faults.retain(|record| !is_rate(record.fault.kind()));
        });
        if is_replaced {
            self.remove_records();
            if record_count(&self.best) > record_count(&before) {
                (self.best, self.report) = (before, report);
            }
        }
    }

    /// Removes single records, if the plan then fails in the same way with another seed.
    fn remove_with_reseeding(&mut self) {
        if record_count(&self.best) <= SMALL_PLAN_RECORDS {
            return;
        }
        self.remove_each_with_reseeding(|plan| plan.faults.len(), |plan, at| drop(plan.faults.remove(at)));
        self.remove_each_with_reseeding(|plan| plan.ops.len(), |plan, at| drop(plan.ops.remove(at)));
    }

    fn remove_each_with_reseeding(&mut self, length: impl Fn(&Plan) -> usize, remove: impl Fn(&mut Plan, usize)) {
        for at in (0..length(&self.best)).rev() {
            for attempt in 1..=RESEED_ATTEMPTS {
                let is_removed = self.attempt(|plan| {
                    remove(plan, at);
                    plan.shape.seed = plan.shape.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ attempt;
                });
                if is_removed || self.is_out_of_time() {
                    break;
                }
            }
        }
    }

    /// Removes as many records of one list as possible, halving the chunk size on each pass.
    fn remove_chunks(&mut self, length: impl Fn(&Plan) -> usize, remove: impl Fn(&mut Plan, std::ops::Range<usize>)) {
        let mut chunk = length(&self.best);
        while chunk > 0 {
            let mut at = 0;
            while at < length(&self.best) {
                let end = (at + chunk).min(length(&self.best));
                if !self.attempt(|plan| remove(plan, at..end)) {
                    at = end;
                }
                if self.is_out_of_time() {
                    return;
                }
            }
            chunk /= 2;
        }
    }

    /// Tries simpler settings, one at a time.
    fn simplify(&mut self) {
        let changes: [&dyn Fn(&mut Plan); 12] = [
            &|plan| {
                plan.shape.cluster.joins.clear();
                plan.shape.clocks.truncate(plan.shape.cluster.nodes as usize);
            },
            &|plan| plan.shape.scheduler = Scheduler::Latency,
            &|plan| plan.shape.clocks.fill(ClockPlan { skew: 0, drift_ppm: 0, tick: 1 }),
            &|plan| plan.shape.net.latency = Latency::Uniform { min: 1_000, max: 1_000 },
            &|plan| plan.shape.net.client_latency = Latency::Uniform { min: 1, max: 1 },
            &|plan| (plan.shape.net.rack_penalty, plan.shape.net.bandwidth) = (0, 0),
            &|plan| plan.shape.net.region_penalty = 0,
            &|plan| plan.shape.phases.ask_twice = false,
            &|plan| plan.shape.disk.write = Latency::Uniform { min: 10, max: 10 },
            &|plan| plan.shape.disk.sync = Latency::Uniform { min: 100, max: 100 },
            &|plan| plan.shape.disk.flush_after_batches = 1_000,
            &|plan| plan.shape.phases.heal_at = last_scheduled_time(plan) + 1_000,
        ];
        for change in changes {
            self.attempt(change);
        }
        for at in 0..self.best.ops.len() {
            self.attempt(|plan| {
                let op = &mut plan.ops[at];
                (op.level, op.context, op.gone, op.retry, op.id) = (Level::Keyspace, false, None, None, false);
                op.forged = None;
            });
        }
        self.shorten_faults();
        self.simplify_keys_and_clients();
        self.drop_nodes();
    }

    /// Reduces the number of keys and clients, and shortens keys and values.
    fn simplify_keys_and_clients(&mut self) {
        for at in 0..self.best.ops.len() {
            self.attempt(|plan| plan.ops[at].key = plan.ops[0].key.clone());
            if let Some(short) = short_key(&self.best, at) {
                self.attempt(|plan| {
                    let long = std::mem::replace(&mut plan.ops[at].key, short.clone());
                    plan.ops.iter_mut().filter(|op| op.key == long).for_each(|op| op.key = short.clone());
                });
            }
            self.attempt(|plan| plan.ops[at].client = plan.ops[0].client);
            if self.best.ops[at].value.as_ref().is_some_and(|value| value.0.len() > SHORT_BYTES_MAX) {
                self.attempt(|plan| plan.ops[at].value = Some(Blob::text(&format!("v{at}"))));
            }
        }
    }

    /// Repeatedly halves the duration of each fault and the downtime of each node.
    fn shorten_faults(&mut self) {
        for at in 0..self.best.faults.len() {
            while let Some(until) = self.best.faults[at].fault.until() {
                let begin = self.best.faults[at].at;
                let half = begin + until.saturating_sub(begin) / 2;
                let shorten =
                    |plan: &mut Plan| *plan.faults[at].fault.until_mut().expect("the fault has an end time") = half;
                if half <= begin || !self.attempt(shorten) {
                    break;
                }
            }
            // A fault without a downtime is left unchanged, which ends the loop.
            while self.attempt(|plan| plan.faults[at].fault.down_mut().into_iter().for_each(|down| *down /= 2)) {}
        }
    }

    /// Removes the last node for as long as the failure does not need it.
    fn drop_nodes(&mut self) {
        loop {
            let best = &self.best;
            let last = best.shape.cluster.nodes;
            let is_referenced = best.ops.iter().any(|op| op.via.0 == last)
                || best.faults.iter().any(|record| record.fault.nodes().iter().any(|node| node.0 == last));
            // Nodes that join later are numbered after the last bootstrap node, so they prevent its removal.
            let has_joins = !best.shape.cluster.joins.is_empty();
            if is_referenced || has_joins || last <= u32::from(best.shape.cluster.rf) {
                return;
            }
            let smaller = self.attempt(|plan| {
                plan.shape.cluster.nodes -= 1;
                plan.shape.clocks.pop();
            });
            if !smaller {
                return;
            }
        }
    }
}

/// Returns whether a smaller plan still has an operator, if it had one, and the nodes that its steps name. Otherwise it
/// would fail for another reason.
fn keeps_operator(before: &Plan, after: &Plan) -> bool {
    let steps = &after.operator;
    let mut nodes = steps.iter().flat_map(|step| step.action.nodes());
    nodes.all(|node| node.0 <= after.shape.cluster.machines()) && steps.is_empty() == before.operator.is_empty()
}

/// Returns whether a plan keeps its machines. Its timeouts are not meant for another model of the network or the disks.
fn keeps_hardware(before: &Plan, after: &Plan) -> bool {
    (before.realistic, &before.layout, before.disks_hang_from)
        == (after.realistic, &after.layout, after.disks_hang_from)
}

fn has_valid_scans(plan: &Plan) -> bool {
    let cluster = &plan.shape.cluster;
    plan.scans.iter().all(|scan| scan.check(cluster.machines(), cluster.partitions).is_ok())
}

/// Returns a short key in the same keyspace, if the key of operation `at` is long.
fn short_key(plan: &Plan, at: usize) -> Option<Blob> {
    let key = &plan.ops[at].key.0;
    let keyspaces = plan.shape.cluster.keyspaces.iter().filter(|keyspace| key.starts_with(keyspace.prefix.as_bytes()));
    let prefix = &keyspaces.max_by_key(|keyspace| keyspace.prefix.len())?.prefix;
    (key.len() > prefix.len() + SHORT_BYTES_MAX).then(|| Blob::text(&format!("{prefix}s{at}")))
}

fn record_count(plan: &Plan) -> usize {
    plan.ops.len() + plan.faults.len() + plan.steps().len()
}

/// Returns the time at which the last operation starts or the last fault starts or ends.
fn last_scheduled_time(plan: &Plan) -> u64 {
    let ops = plan.ops.iter().map(|op| op.at);
    let faults = plan.faults.iter().map(|record| record.fault.until().unwrap_or(record.at));
    ops.chain(faults).max().unwrap_or(0)
}
