//! Small sweeps that check that each scenario serves its purpose.

use crate::scaled::scaled;
use quorate_core::types::id::NodeId;
use quorate_sim::generate::Scenario;
use quorate_sim::runner::{Sweep, SweepEvent, sweep};
use quorate_sim::shrink::shrink;
use quorate_sim::{Change, EVENTS_MAX, GenerateOptions, Property, Session, Stopwatch, VerdictWord, generate, run};
use quorate_traces::{Fault, FaultRecord, Latency, Op, OpKind};

fn run_sweep(scenario: Scenario, seeds: std::ops::Range<u64>, threads: usize) -> quorate_sim::runner::Summary {
    run_sweep_with(GenerateOptions::of(scenario), seeds, threads)
}

fn run_sweep_with(
    options: GenerateOptions,
    seeds: std::ops::Range<u64>,
    threads: usize,
) -> quorate_sim::runner::Summary {
    let may_fail = options.scenario.fails_on_purpose();
    let plan = Sweep { options, seeds, shard: (0, 1), threads, failures_max: None, micros: || 0 };
    sweep(&plan, &|| false, &|event| {
        if let SweepEvent::Failed(_, report, _) = event {
            assert!(may_fail, "{:?}", report.first());
        }
    })
}

#[test]
#[ignore = "slow"]
fn all_properties_hold_in_every_scenario() {
    for scenario in Scenario::ALL.into_iter().filter(|scenario| !scenario.fails_on_purpose()) {
        let summary = run_sweep(scenario, 10_000..10_050, 2);
        assert_eq!((summary.seeds, summary.bad), (50, vec![]), "{}", scenario.name());
    }
}

#[test]
fn realistic_runs_require_service_and_get_it() {
    for seed in 0..scaled(1, 24) {
        let report = run(&generate(seed, &GenerateOptions::of(Scenario::Realistic)));
        assert_eq!(report.verdict, VerdictWord::Ok, "seed {seed}: {:?}", report.violations);
    }
}

#[test]
#[ignore = "slow"]
fn election_timeout_below_the_round_trip_is_reported() {
    let plans = (0..100).map(|seed| generate(seed, &GenerateOptions::of(Scenario::Realistic)));
    let quiet = plans.filter(|plan| plan.faults.is_empty() && plan.shape.cluster.joins.is_empty());
    let distant = quiet.filter(|plan| plan.shape.net.region_penalty > 90_000);
    let violations = distant.take(4).filter_map(|mut plan| {
        plan.shape.timeouts.election = 50_000;
        run(&plan).violations.into_iter().next()
    });
    let violations = Vec::from_iter(violations);

    // The timers of a chain follow the round trip, so it still sends each update once.
    let is_expected =
        |property: Property| ["available", "no-flapping", "liveness"].iter().any(|name| property.is_expected_as(name));
    assert!(!violations.is_empty() && violations.iter().all(|it| is_expected(it.property)), "{violations:?}");
}

#[test]
#[ignore = "slow"]
fn single_replica_quorums_are_not_linearizable() {
    let summary = run_sweep(Scenario::UnsafeQuorum, 0..30, 2);
    assert!(summary.failures() >= 8, "{} of 30", summary.failures());
    assert!(summary.bad.iter().all(|bad| bad.signature.as_deref() == Some("linearizable lww/")));
}

#[test]
#[ignore = "slow"]
fn slow_clocks_break_lease_reads_but_not_confirmed_reads() {
    let sweep_with_leases = |leases, seeds| {
        run_sweep_with(GenerateOptions { leases, ..GenerateOptions::of(Scenario::SlowClock) }, seeds, 2)
    };
    assert!(
        sweep_with_leases(true, 0..100)
            .bad
            .iter()
            .any(|bad| bad.signature.as_deref().is_some_and(|signature| signature.starts_with("members-alone")))
    );
    assert_eq!(sweep_with_leases(false, 0..300).bad, vec![]);
}

#[test]
fn run_stops_at_first_non_linearizable_response() {
    let seeds = scaled(6, 200);
    let reports = (0..seeds).map(|seed| run(&generate(seed, &GenerateOptions::of(Scenario::UnsafeQuorum))));
    let mut stopped = 0;
    for report in reports.filter(|report| !report.violations.is_empty()) {
        let [violation] = report.violations.as_slice() else {
            panic!("expected exactly one violation: {:?}", report.violations)
        };
        let last = report.history.iter().filter_map(|record| record.ret).max();
        assert_eq!((violation.at, Some(violation.at)), (report.sim_time, last));
        let is_involved = |record: &&quorate_sim::OpRecord| violation.ops.contains(&record.op);
        assert!(
            report.history.iter().filter(is_involved).any(|record| record.ret == last),
            "the violation involves the last response"
        );
        stopped += 1;
    }
    assert!(stopped > scaled(0, 50), "{stopped} of {seeds}");
}

#[test]
#[ignore = "slow"]
fn liveness_deadline_extends_for_long_workload() {
    // These clients are slow: thousands of operations remain two minutes after the faults heal.
    let options = GenerateOptions { ops: Some(2_000), faults: vec![], ..GenerateOptions::default() };
    let report = run(&generate(4, &options));
    assert!(report.sim_time > 120_000_000, "{} us of virtual time", report.sim_time);
    assert_eq!(report.violations, []);
}

#[test]
fn sweep_result_is_independent_of_threads_and_shards() {
    let seeds = || 0..scaled(4, 40);
    let one = run_sweep(Scenario::UnsafeQuorum, seeds(), 1);
    assert_eq!(run_sweep(Scenario::UnsafeQuorum, seeds(), 3).digest, one.digest);
    let mut merged = quorate_sim::runner::Summary::default();
    for shard in 0..3 {
        let options = GenerateOptions::of(Scenario::UnsafeQuorum);
        let part = Sweep { options, seeds: seeds(), shard: (shard, 3), threads: 1, failures_max: None, micros: || 0 };
        merged.merge(&sweep(&part, &|| false, &|_| {}));
    }
    assert_eq!((merged.seeds, merged.digest, &merged.bad), (one.seeds, one.digest, &one.bad));
}

#[test]
#[ignore = "slow"]
fn every_fault_kind_affects_a_run_within_two_thousand_seeds() {
    let mut audit = quorate_sim::Audit::default();
    for first in (0..2_000).step_by(100) {
        if audit.kinds().any(|(_, count)| count.mattered == 0) {
            audit.add(&run_sweep(Scenario::Default, first..first + 100, 2).audit);
        }
    }
    for (kind, count) in audit.kinds() {
        assert!(count.mattered > 0, "{} never affected a run", kind.name());
    }
}

#[test]
fn branched_run_is_not_checked_against_original_plan_expectations() {
    for (scenario, seed) in
        [Scenario::CutOff, Scenario::Gossip].into_iter().flat_map(|of| (0..scaled(1, 5)).map(move |seed| (of, seed)))
    {
        let mut session = Session::new(&generate(seed, &GenerateOptions::of(scenario))).expect("the plan is valid");
        while session.now() < 2_000_000 && session.step() {}
        session.change(&Change::Crash(NodeId(1), 60_000_000));
        session.run_to_event(EVENTS_MAX);
        assert_eq!(session.violations(), [], "{} {seed}", scenario.name());
    }
}

#[test]
#[ignore = "slow"]
fn flood_on_slow_node_takes_bounded_events_per_input() {
    const CLIENTS: u32 = 1_500;
    let mut plan = generate(1, &GenerateOptions::of(Scenario::Quiet));
    let template = Op { at: 1_000_000, what: OpKind::Get, value: None, lasts: None, ..plan.ops[0].clone() };
    plan.ops = (0..CLIENTS).map(|client| Op { op: client + 1, client, ..template.clone() }).collect();
    // Nearly all requests are rejected, so each is a single input.
    (plan.shape.timeouts.in_flight_max, plan.shape.timeouts.client) = (2, 10_000_000);
    (plan.shape.net.client_latency, plan.shape.phases.heal_at) = (Latency::Uniform { min: 1, max: 1 }, 3_000_000);
    plan.faults =
        vec![FaultRecord { at: 900_000, fault: Fault::SlowNode { n: template.via, by: 100, until: 2_000_000 } }];
    let report = run(&plan);
    assert_eq!(report.verdict, VerdictWord::Ok, "{:?}", report.violations);
    // If every waiting input were rescheduled at each step, the average would be 750.
    assert!((100..400).contains(&(report.events / u64::from(CLIENTS))), "{} events", report.events);
}

struct FrozenStopwatch;

impl Stopwatch for FrozenStopwatch {
    fn elapsed_ms(&self) -> u64 {
        0
    }
}

#[test]
fn failing_plans_shrink_and_still_fail() {
    let failing = (0..).map(|seed| generate(seed, &GenerateOptions::of(Scenario::UnsafeQuorum)));
    // One of these plans shrinks only to 17 records unless the shrinker also tries other random choices.
    for plan in failing.filter(|plan| run(plan).verdict == VerdictWord::Violation).take(scaled(1, 6)) {
        let shrunk = shrink(&plan, &FrozenStopwatch, 1).expect("the plan fails");
        assert_eq!(shrunk.report.first().map(|violation| violation.property), Some(Property::Linearizable));
        assert_eq!(run(&shrunk.plan), shrunk.report);
        let records = shrunk.plan.ops.len() + shrunk.plan.faults.len();
        assert!(records <= 6, "{records} of {} records remain after shrinking", plan.ops.len() + plan.faults.len());
    }
}
