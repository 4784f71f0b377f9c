//! Computes the metrics of one run from its history.

use quorate_core::types::keyspace::Mode;
use std::collections::{BTreeMap, BTreeSet};

use quorate_sim::internal::Measurement;
use quorate_sim::{Ending, OpRecord};
use quorate_traces::{OpKind, Plan};

use super::results::{Sample, Table};
use super::setup::{Phase, Setup};
use super::values::show_micros;
use super::{model, plan};

/// The lower bounds of the groups of reads by their time since the last write, in microseconds.
const AGES: [u64; 8] = [0, 1_000, 3_000, 10_000, 30_000, 100_000, 300_000, 1_000_000];
/// The time after a change from which the manual promises that quorum requests succeed.
const SETTLE_TIME: u64 = 6_000_000;
/// The number of intervals in the timeline.
const INTERVALS: u64 = 60;
/// A node is out of balance if its load differs from the mean by more than this share, as in the Dynamo paper.
const IMBALANCE_MAX: f64 = 0.15;

/// A measured request. Times are from the start of the measurement.
#[derive(Clone, Copy, Debug)]
struct Request {
    /// The time at which it was scheduled, or at which the request that it follows had ended.
    due: u64,
    /// The time of its response, if it succeeded.
    done: Option<u64>,
    ending: Ending,
    is_read: bool,
    /// For a successful read, the time since the last acknowledged write, and whether it returned that or a later one.
    freshness: Option<(u64, bool)>,
    versions: usize,
    /// Whether it has read an older version than a request that ended before it began.
    is_stale: bool,
}

pub(super) fn of_run(setup: &Setup, plan: &Plan, measurement: &Measurement) -> Vec<Sample> {
    let (mut samples, phases) = (Vec::new(), setup.phases());
    for ((keyspace, region), requests) in requests(setup, plan, measurement) {
        let (keyspace, region_name) =
            (&setup.deployment.cluster.keyspaces[keyspace], &setup.deployment.layout.regions[region]);
        let labels = |last: &[&str]| {
            let labels = [&[keyspace.prefix.as_str(), region_name], last].concat();
            labels.into_iter().map(str::to_owned).collect::<Vec<_>>()
        };
        let between = |from: u64, to: u64| {
            &requests[requests.partition_point(|it| it.due < from)..requests.partition_point(|it| it.due < to)]
        };
        let ages = if setup.workload.read_after.is_empty() { &AGES[..] } else { &setup.workload.read_after };
        let predictions = setup.has_model.then(|| model::predict(setup, keyspace, region as u32, plan.shape.seed));
        for phase in &phases {
            let own = between(phase.from, phase.to);
            let served =
                requests.iter().filter(|it| it.done.is_some_and(|done| (phase.from..phase.to).contains(&done)));
            let mut metrics = vec![("throughput", Some(per_second(served.count() as u64, phase)))];
            metrics.extend(request_metrics(own, phase));
            let stable_from = if phase.from == 0 { 0 } else { phase.from + SETTLE_TIME };
            let stable = between(stable_from, phase.to.saturating_sub(plan.shape.timeouts.request).max(stable_from));
            // A retry that succeeds after the phase says nothing about it.
            let is_served = |request: &Request| request.done.is_some_and(|done| done <= phase.to);
            metrics.push(("ok_stable", percent(stable.iter().map(is_served))));
            // The versions of siblings have no order.
            let is_ordered = keyspace.mode != Mode::Siblings && own.iter().any(|request| request.is_read);
            metrics.push(("stale", is_ordered.then(|| own.iter().filter(|request| request.is_stale).count() as f64)));
            samples.push(Sample { table: Table::Requests, labels: labels(&[&phase.name]), metrics });
            for (at, &age) in ages.iter().enumerate() {
                let range = age..ages.get(at + 1).copied().unwrap_or(u64::MAX);
                let reads = || own.iter().filter_map(|it| it.freshness).filter(|(age, _)| range.contains(age));
                let metrics = vec![
                    ("reads", Some(reads().count() as f64)),
                    ("fresh", percent(reads().map(|(_, is_fresh)| is_fresh))),
                    ("model", predictions.as_ref().map(|predictions| predictions[at])),
                ];
                samples.push(Sample {
                    table: Table::Freshness,
                    labels: labels(&[&phase.name, &show_micros(age)]),
                    metrics,
                });
            }
        }
        let interval = setup.workload.time.div_ceil(INTERVALS);
        for from in (0..setup.workload.time).step_by(interval as usize) {
            let metrics = vec![("ok", percent(between(from, from + interval).iter().map(|it| it.done.is_some())))];
            samples.push(Sample { table: Table::Timeline, labels: labels(&[&show_micros(from)]), metrics });
        }
    }
    samples.extend(load_samples(setup, &phases, measurement));
    samples
}

/// Returns the measured requests of each keyspace and region, in the order in which they were due.
fn requests(setup: &Setup, plan: &Plan, measurement: &Measurement) -> BTreeMap<(usize, usize), Vec<Request>> {
    let (start, deployment, history) = (plan::start(setup), &setup.deployment, &measurement.report.history);
    let writes = || history[..plan.ops.len()].iter().filter(|record| record.what == OpKind::Put);
    let by_value: BTreeMap<_, &OpRecord> = writes().map(|write| ((write.key, write.value.as_ref()), write)).collect();
    let acknowledged = writes().filter(|write| write.ending == Ending::Ok);
    let by_time: BTreeMap<_, &OpRecord> = acknowledged.map(|write| ((write.key, write.ret), write)).collect();
    let mut groups: BTreeMap<_, Vec<Request>> = BTreeMap::new();
    let mut last_due = BTreeMap::new();
    let stale = stale_reads(&history[..plan.ops.len()]);
    for ((op, record), values) in
        plan.ops.iter().zip(history).zip(&measurement.values).filter(|((op, _), _)| op.at >= start)
    {
        let is_following = last_due.insert(op.client, op.at).is_some_and(|last| op.at == last + 1);
        let (is_read, is_ok) = (op.what == OpKind::Get, record.ending == Ending::Ok);
        let last_write = by_time.range((record.key, None)..=(record.key, Some(record.invoke))).next_back();
        let freshness = last_write.filter(|_| is_read && is_ok).map(|(_, last)| {
            let is_older = |value| by_value[&(record.key, Some(value))].ret.is_some_and(|ret| ret < last.invoke);
            (record.invoke - last.ret.unwrap_or(0), !values.iter().all(is_older))
        });
        let keyspace = deployment.cluster.keyspaces.iter().position(|it| Some(it) == deployment.keyspace(&op.key));
        let region = deployment.layout.members[op.via.0 as usize - 1].region as usize;
        groups.entry((keyspace.expect("every key has a keyspace"), region)).or_default().push(Request {
            due: if is_following { record.invoke } else { op.at } - start,
            done: record.ret.filter(|_| is_ok).map(|ret| ret - start),
            ending: record.ending,
            is_read,
            freshness,
            versions: values.len(),
            is_stale: stale.contains(&record.op),
        });
    }
    groups.values_mut().for_each(|requests| requests.sort_by_key(|request| request.due));
    groups
}

/// Returns the numbers of the reads whose version is older than that of a request which ended before they began.
fn stale_reads(history: &[OpRecord]) -> BTreeSet<u32> {
    let mut served: Vec<&OpRecord> = history.iter().filter(|record| record.ending == Ending::Ok).collect();
    served.sort_by_key(|record| record.ret);

    let mut newest: BTreeMap<(u32, Option<u64>), Option<_>> = BTreeMap::new();
    let mut stale = BTreeSet::new();
    for record in served {
        let newest_before = |end: Option<u64>| *newest.range((record.key, None)..(record.key, end)).next_back()?.1;
        if record.what == OpKind::Get && record.version < newest_before(Some(record.invoke)) {
            stale.insert(record.op);
        }
        let version = record.version.max(newest_before(Some(u64::MAX)));
        newest.insert((record.key, record.ret), version);
    }
    stale
}

fn request_metrics(requests: &[Request], phase: &Phase) -> Vec<(&'static str, Option<f64>)> {
    let share = |ending| percent(requests.iter().map(|request| request.ending == ending));
    let versions = || requests.iter().map(|request| request.versions).filter(|&versions| versions > 0);
    let mut metrics = vec![
        ("requests", Some(requests.len() as f64)),
        ("ok", share(Ending::Ok)),
        ("failed", share(Ending::Failed)),
        ("unknown", share(Ending::Unknown)),
        ("outage", (!requests.is_empty()).then(|| longest_outage(requests, phase.to) as f64 / 1e3)),
        ("fresh", percent(requests.iter().filter_map(|request| Some(request.freshness?.1)))),
        ("siblings", mean(versions().map(|versions| versions as f64))),
        ("one_version", percent(versions().map(|versions| versions == 1))),
    ];
    let names = [
        (true, ["read_mean", "read_p50", "read_p99", "read_p999"]),
        (false, ["write_mean", "write_p50", "write_p99", "write_p999"]),
    ];
    for (is_read, names) in names {
        let own = requests.iter().filter(|request| request.is_read == is_read);
        let mut times: Vec<u64> = own.filter_map(|request| Some(request.done? - request.due)).collect();
        times.sort_unstable();
        let at = |per_mille: usize| Some(*times.get((times.len() * per_mille).div_ceil(1_000).checked_sub(1)?)? as f64);
        let micros = [mean(times.iter().map(|&time| time as f64)), at(500), at(990), at(999)];
        metrics.extend(names.into_iter().zip(micros.map(|micros| Some(micros? / 1e3))));
    }
    metrics
}

/// Returns the longest time from a request that did not succeed to the next one that did, or to `end`.
fn longest_outage(requests: &[Request], end: u64) -> u64 {
    let (mut longest, mut next_success) = (0, end);
    for request in requests.iter().rev() {
        match request.done {
            Some(_) => next_success = request.due,
            None => longest = longest.max(next_success - request.due),
        }
    }
    longest
}

fn load_samples(setup: &Setup, phases: &[Phase], measurement: &Measurement) -> Vec<Sample> {
    let mut samples = Vec::new();
    for (phase, ends) in phases.iter().zip(measurement.loads.windows(2)) {
        let inputs = ends[0].inputs.iter().zip(&ends[1].inputs);
        let loads: Vec<f64> = inputs.map(|(before, after)| per_second(after - before, phase)).collect();
        let (average, highest) =
            (mean(loads.iter().copied()).unwrap_or(0.0), loads.iter().copied().fold(0.0, f64::max));
        let metrics = vec![
            ("load", Some(average)),
            ("balance", (highest > 0.0).then(|| average / highest)),
            ("unbalanced", percent(loads.iter().map(|load| (load - average).abs() > IMBALANCE_MAX * average))),
            ("wan", Some(per_second(ends[1].wan_bytes - ends[0].wan_bytes, phase) / 1e3)),
        ];
        samples.push(Sample { table: Table::Cluster, labels: vec![phase.name.clone()], metrics });
        for (member, load) in setup.deployment.layout.members.iter().zip(loads) {
            let labels = vec![phase.name.clone(), member.name.clone()];
            samples.push(Sample { table: Table::Nodes, labels, metrics: vec![("load", Some(load))] });
        }
    }
    samples
}

fn per_second(count: u64, phase: &Phase) -> f64 {
    count as f64 * 1e6 / (phase.to - phase.from) as f64
}

fn percent(conditions: impl Iterator<Item = bool>) -> Option<f64> {
    mean(conditions.map(|holds| if holds { 100.0 } else { 0.0 }))
}

fn mean(values: impl Iterator<Item = f64>) -> Option<f64> {
    let (sum, count) = values.fold((0.0, 0_u32), |(sum, count), value| (sum + value, count + 1));
    (count > 0).then(|| sum / f64::from(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_lasts_from_the_first_failure_to_the_next_success() {
        let outage = |pattern: &str| {
            let request = |(due, mark)| Request {
                due,
                done: (mark == '+').then_some(due + 1),
                ending: Ending::Ok,
                is_read: true,
                freshness: None,
                versions: 1,
                is_stale: false,
            };
            longest_outage(&(0..).step_by(10).zip(pattern.chars()).map(request).collect::<Vec<_>>(), 100)
        };
        assert_eq!(["++++", "+-+--+", "+-+++--"].map(outage), [0, 20, 50]);
    }
}
