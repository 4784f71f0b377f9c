//! Recovery from overload, and from a fault that comes and goes, judged by the plan and by what the clients saw.
//!
//! Both checks count the operations of a period that went badly, and know nothing of the protocols. The periods follow from
//! the plan's operations and faults, so they stay true while a plan shrinks.

use super::super::property::{CheckResult, Property, fail_check};
use crate::history::{Ending, OpRecord};
use quorate_core::types::id::NodeId;
use quorate_traces::{Fault, Op, OpKind, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

const SECOND: u64 = 1_000_000;
/// The time by which a new cluster serves every request.
const START: u64 = 5 * SECOND;
/// The time after a burst from which every request must succeed again.
const RECOVERY_TIME: u64 = 5 * SECOND;
/// The most links that a value crosses: to a delegate or a head, and on to two other replicas.
const COPIES: u64 = 3;
/// The stalls of a member after which the others must do without it, and the longest time between two of them.
const STALLS_TO_NOTICE: usize = 8;
const STALL_PERIOD_MAX: u64 = 3 * SECOND;
/// The shortest stall that counts, and the latency at which a request has waited for one.
const STALL_MIN: u64 = 700_000;
const LATENCY_MAX: u64 = 200_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RecoveryOracle {
    periods: Vec<Period>,
}

/// The operations that begin in some period, of which only so many may go badly.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Period {
    times: Range<u64>,
    kind: PeriodKind,
    bad: usize,
    bad_max: usize,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum PeriodKind {
    /// The uplinks have carried all load with ease for some time.
    Calm,
    /// The clients offer more than the uplinks carry.
    Overloaded,
    /// This member has stalled again and again.
    Stalls(NodeId),
}

impl RecoveryOracle {
    pub(crate) fn new(plan: &Plan, has_documented_timing: bool) -> Self {
        let cluster = &plan.shape.cluster;
        let is_plain = plan.realistic.is_some()
            && plan.is_workload_only()
            && plan.triggers.is_empty()
            && plan.frontend.is_none()
            && has_documented_timing
            && cluster.regions == 1
            && cluster.keyspaces.iter().all(|keyspace| (keyspace.n, keyspace.w) == (3, 2));
        let periods = match plan.uplink_bandwidth {
            Some(bandwidth) if is_plain && plan.faults.is_empty() => load_periods(plan, bandwidth),
            None if is_plain => stall_period(plan).into_iter().collect(),
            Some(_) | None => Vec::new(),
        };
        Self { periods }
    }

    /// Checks an operation that has ended. Returns the property that it has put to the test, if any.
    pub(in crate::oracle) fn on_op_ended(&mut self, record: &OpRecord) -> Option<(Property, CheckResult)> {
        let period = self.periods.iter_mut().find(|period| period.times.contains(&record.invoke))?;
        let is_slow = record.ret.is_none_or(|at| at > record.invoke + LATENCY_MAX);
        let (property, is_bad, what) = match period.kind {
            PeriodKind::Calm => (Property::OverloadRecovery, false, "failed under a light load"),
            PeriodKind::Overloaded => {
                (Property::OverloadRecovery, false, "failed under overload, which wastes the links")
            }
            PeriodKind::Stalls(member) if record.via == member => return None,
            PeriodKind::Stalls(_) => {
                (Property::RejoinBackoff, is_slow, "failed or waited for a member that keeps stalling")
            }
        };

        period.bad += usize::from(is_bad || record.ending != Ending::Ok);
        let Period { times: Range { start, end }, bad, bad_max, .. } = *period;
        let message = || format!("{bad} requests from {start} to {end} µs have {what}; at most {bad_max} may");
        Some((property, if bad <= bad_max { Ok(()) } else { fail_check(property, message()) }))
    }
}

/// Divides a run into seconds of light load, and of overload. Every value is taken to be as large as the largest.
fn load_periods(plan: &Plan, bandwidth: u64) -> Vec<Period> {
    let bytes = plan.ops.iter().filter_map(|op| op.value.as_ref()).map(|value| value.0.len() as u64).max().unwrap_or(0);
    let per_uplink = (bandwidth / (COPIES * bytes).max(1)) as usize;
    let mut seconds: BTreeMap<u64, Vec<&Op>> = BTreeMap::new();
    plan.ops.iter().for_each(|op| seconds.entry(op.at / SECOND).or_default().push(op));

    let mut periods: Vec<Period> = Vec::new();
    for (&second, ops) in seconds.range(START / SECOND..plan.shape.phases.heal_at.max(START) / SECOND) {
        let times = second * SECOND..(second + 1) * SECOND;
        // Their load is light even if it all passes one uplink.
        let mut recent = seconds.range(second - RECOVERY_TIME / SECOND..=second + 1);
        if recent.all(|(_, ops)| ops.len() <= per_uplink) {
            periods.push(Period { times, kind: PeriodKind::Calm, bad: 0, bad_max: 0 });
            continue;
        }

        // Each node that gets more writes than its uplink carries must complete half of what that does.
        let writes = |node| ops.iter().filter(|op| op.via == NodeId(node) && op.what == OpKind::Put).count();
        let owed = (1..=plan.shape.cluster.nodes).filter(|node| writes(*node) > per_uplink).count() * per_uplink / 2;
        match periods.last_mut() {
            _ if owed == 0 => {}
            Some(last @ Period { kind: PeriodKind::Overloaded, .. }) if last.times.end == times.start => {
                (last.times.end, last.bad_max) = (times.end, last.bad_max + ops.len() - owed);
            }
            Some(_) | None => {
                periods.push(Period { times, kind: PeriodKind::Overloaded, bad: 0, bad_max: ops.len() - owed })
            }
        }
    }
    periods
}

/// Returns the period in which a member has stalled often enough, if its stalls are the only faults.
fn stall_period(plan: &Plan) -> Option<Period> {
    let stalls = plan.faults.iter().map(|record| {
        let (member, until) = match record.fault {
            Fault::Pause { n, until } => (n, until),
            Fault::SlowDisk { n, by, until } if plan.disks_hang_from.is_some_and(|from| by >= from) => (n, until),
            Fault::Partition { ref a, until, .. } if a.len() == 1 => (a[0], until),
            _ => return None,
        };
        (until >= record.at + STALL_MIN).then_some((member, record.at))
    });
    let stalls: Vec<(NodeId, u64)> = stalls.collect::<Option<_>>()?;
    let (&(member, start), &(_, end)) = stalls.get(STALLS_TO_NOTICE).zip(stalls.last())?;

    let is_series = stalls.array_windows().all(|[a, b]| a.0 == b.0 && b.1 <= a.1 + STALL_PERIOD_MAX);
    // The stalls show only under load. One request in twenty may meet a return of the member.
    let is_busy = |&[(_, from), (_, to)]: &[(NodeId, u64); 2]| {
        plan.ops.iter().filter(|op| op.what == OpKind::Put && (from..to).contains(&op.at)).count() as u64 * SECOND
            >= 10 * (to - from)
    };
    let bad_max = plan.ops.iter().filter(|op| (start..end).contains(&op.at)).count().div_ceil(20);
    (is_series && stalls.array_windows().all(is_busy)).then_some(Period {
        times: start..end,
        kind: PeriodKind::Stalls(member),
        bad: 0,
        bad_max,
    })
}
