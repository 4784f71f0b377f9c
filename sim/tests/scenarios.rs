//! Small sweeps that check that each scenario serves its purpose.

use quorate_core::types::id::NodeId;
use quorate_sim::generate::Scenario;
use quorate_sim::runner::{News, Sweep, sweep};
use quorate_sim::shrink::shrink;
use quorate_sim::{Change, DrawOptions, EVENTS_MAX, Property, Session, Stopwatch, VerdictWord, draw, run};
use quorate_traces::{Do, Fault, FaultRecord, Latency, Op};

fn swept(scenario: Scenario, seeds: std::ops::Range<u64>, threads: usize) -> quorate_sim::runner::Summary {
    swept_with(DrawOptions::of(scenario), seeds, threads)
}

fn swept_with(options: DrawOptions, seeds: std::ops::Range<u64>, threads: usize) -> quorate_sim::runner::Summary {
    let may_fail = options.scenario.fails_on_purpose();
    let plan = Sweep { options, seeds, shard: (0, 1), threads, failures_max: None, micros: || 0 };
    sweep(&plan, &|| false, &|news| {
        if let News::Failed(_, report, _) = news {
            assert!(may_fail, "{:?}", report.first());
        }
    })
}

#[test]
fn every_promise_is_kept_whatever_goes_wrong() {
    for scenario in Scenario::ALL.into_iter().filter(|scenario| !scenario.fails_on_purpose()) {
        let summary = swept(scenario, 10_000..10_150, 2);
        assert_eq!((summary.seeds, summary.bad), (150, vec![]), "{}", scenario.name());
    }
}

#[test]
fn reads_and_writes_of_one_copy_are_not_linearizable() {
    let summary = swept(Scenario::UnsafeQuorum, 0..30, 2);
    assert!(summary.failures() >= 8, "{} of 30", summary.failures());
    assert!(summary.bad.iter().all(|bad| bad.signature.as_deref() == Some("linearizable lww/")));
}

#[test]
fn leases_count_on_clocks_and_members_who_ask_do_not() {
    let of = |leases| swept_with(DrawOptions { leases, ..DrawOptions::of(Scenario::SlowClock) }, 0..100, 2);
    assert!(
        of(true).bad.iter().any(|bad| bad.signature.as_deref().is_some_and(|words| words.starts_with("members-alone")))
    );
    assert_eq!(of(false).bad, vec![]);
}

#[test]
fn a_run_stops_at_its_first_answer_that_no_order_explains() {
    let reports = (0..200).map(|seed| run(&draw(seed, &DrawOptions::of(Scenario::UnsafeQuorum))));
    let mut stopped = 0;
    for report in reports.filter(|report| !report.violations.is_empty()) {
        let [violation] = report.violations.as_slice() else {
            panic!("expected exactly one violation: {:?}", report.violations)
        };
        let last = report.history.iter().filter_map(|record| record.ret).max();
        assert_eq!((violation.at, Some(violation.at)), (report.sim_time, last));
        let named = |record: &&quorate_sim::OpRecord| violation.ops.contains(&record.op);
        assert!(
            report.history.iter().filter(named).any(|record| record.ret == last),
            "the violation involves the last response"
        );
        stopped += 1;
    }
    assert!(stopped > 50, "{stopped} of 200");
}

#[test]
fn a_long_workload_is_given_the_time_that_it_takes() {
    // These clients are slow: thousands of operations remain two minutes after the faults heal.
    let options = DrawOptions { ops: Some(2_000), faults: vec![], ..DrawOptions::default() };
    let report = run(&draw(4, &options));
    assert!(report.sim_time > 120_000_000, "{} us of virtual time", report.sim_time);
    assert_eq!(report.violations, []);
}

#[test]
fn a_sweep_does_not_depend_on_its_threads_or_shards() {
    let one = swept(Scenario::UnsafeQuorum, 0..40, 1);
    assert_eq!(swept(Scenario::UnsafeQuorum, 0..40, 3).digest, one.digest);
    let mut merged = quorate_sim::runner::Summary::default();
    for shard in 0..3 {
        let options = DrawOptions::of(Scenario::UnsafeQuorum);
        let part = Sweep { options, seeds: 0..40, shard: (shard, 3), threads: 1, failures_max: None, micros: || 0 };
        merged.merge(&sweep(&part, &|| false, &|_| {}));
    }
    assert_eq!((merged.seeds, merged.digest, &merged.bad), (one.seeds, one.digest, &one.bad));
}

#[test]
fn every_kind_of_fault_matters_within_two_thousand_seeds() {
    let summary = swept(Scenario::Default, 0..2_000, 2);
    for (kind, count) in summary.audit.kinds() {
        assert!(count.mattered > 0, "{} never affected a run", kind.name());
    }
}

#[test]
fn a_branch_is_not_held_to_what_followed_from_its_plan_alone() {
    for (scenario, seed) in
        [Scenario::CutOff, Scenario::Gossip].into_iter().flat_map(|of| (0..5).map(move |seed| (of, seed)))
    {
        let mut session = Session::new(&draw(seed, &DrawOptions::of(scenario))).expect("the plan is valid");
        while session.now() < 2_000_000 && session.step() {}
        session.change(&Change::Crash(NodeId(1), 60_000_000));
        session.walk_to(EVENTS_MAX);
        assert_eq!(session.violations(), [], "{} {seed}", scenario.name());
    }
}

#[test]
fn a_flood_at_a_slow_machine_takes_no_more_events_than_so_many_for_each_input() {
    const CLIENTS: u32 = 1_500;
    let mut plan = draw(1, &DrawOptions::of(Scenario::Quiet));
    let like = Op { at: 1_000_000, what: Do::Get, value: None, lasts: None, ..plan.ops[0].clone() };
    plan.ops = (0..CLIENTS).map(|client| Op { op: client + 1, client, ..like.clone() }).collect();
    // Nearly all requests are rejected, so each is a single input.
    (plan.shape.patience.in_flight_max, plan.shape.patience.client) = (2, 10_000_000);
    (plan.shape.net.client_latency, plan.shape.phases.heal_at) = (Latency::Uniform { min: 1, max: 1 }, 3_000_000);
    plan.faults = vec![FaultRecord { at: 900_000, fault: Fault::SlowNode { n: like.via, by: 100, until: 2_000_000 } }];
    let report = run(&plan);
    assert_eq!(report.verdict, VerdictWord::Ok, "{:?}", report.violations);
    // If every waiting input were rescheduled at each step, the average would be 750.
    assert!((100..400).contains(&(report.events / u64::from(CLIENTS))), "{} events", report.events);
}

struct Unhurried;

impl Stopwatch for Unhurried {
    fn elapsed_ms(&self) -> u64 {
        0
    }
}

#[test]
fn failing_plans_become_small_and_still_fail() {
    let failing = (0..).map(|seed| draw(seed, &DrawOptions::of(Scenario::UnsafeQuorum)));
    // One of these plans shrinks only to 17 records unless the shrinker also tries other random choices.
    for plan in failing.filter(|plan| run(plan).verdict == VerdictWord::Violation).take(6) {
        let small = shrink(&plan, &Unhurried, 1).expect("the plan fails");
        assert_eq!(small.report.first().map(|violation| violation.property), Some(Property::Linearizable));
        assert_eq!(run(&small.plan), small.report);
        let records = small.plan.ops.len() + small.plan.faults.len();
        assert!(records <= 6, "{records} of {} records remain after shrinking", plan.ops.len() + plan.faults.len());
    }
}
