//! Tests nodes outside the bootstrap configuration, which do not serve until they are admitted, and operator commands.

use crate::scaled::scaled;
use quorate_core::types::id::NodeId;
use quorate_sim::generate::Scenario;
use quorate_sim::{GenerateOptions, Session, TimeTravel, VerdictWord, generate, run};
use quorate_traces::{ClockPlan, Plan, Scheduler};
use std::collections::BTreeSet;

/// Generates a plan in which two nodes start later.
fn with_joins(scenario: Scenario, seed: u64) -> Plan {
    let mut plan = generate(seed, &GenerateOptions { nodes: Some(3), ..GenerateOptions::of(scenario) });
    let last = plan.shape.phases.heal_at;
    // No service admits them, and the scheduler starts them exactly on time.
    plan.shape.service = None;
    plan.shape.scheduler = Scheduler::Latency;
    plan.shape.clocks.truncate(3);
    plan.shape.cluster.joins = vec![last / 3, last / 2];
    plan.shape.clocks.extend([ClockPlan { skew: 0, drift_ppm: 0, tick: 1 }; 2]);
    plan
}

#[test]
fn joining_node_starts_on_time_and_is_not_a_member() {
    let plan = with_joins(Scenario::Quiet, 1);
    let mut debugger = TimeTravel::new(Session::new(&plan).expect("the plan is valid"));
    debugger.go_to_time(plan.shape.cluster.joins[0] - 1);
    assert!(debugger.session().node(NodeId(3)).is_some() && debugger.session().node(NodeId(4)).is_none());
    debugger.go_to_time(plan.shape.cluster.joins[0]);
    let node = debugger.session().node(NodeId(4)).expect("the node is running");
    assert!(!node.contains("status: Member,"), "{node}");
    assert!(debugger.session().node(NodeId(5)).is_none());
    debugger.go_to_time(plan.shape.cluster.joins[1]);
    assert!(debugger.session().node(NodeId(5)).is_some());
}

#[test]
fn run_with_unadmitted_nodes_satisfies_all_properties() {
    for seed in 0..scaled(2, 40) {
        let report = run(&with_joins(Scenario::Default, seed));
        assert_eq!(report.verdict, VerdictWord::Ok, "seed {seed}: {:?}", report.violations);
    }
}

#[test]
#[ignore = "slow"]
fn operator_completes_every_kind_of_command() {
    let of_members = ["add", "replace", "remove", "remove --lost", "recover", "upgrade"];
    let of_settings = ["keyspace add", "keyspace levels", "keyspace replicas", "weight", "rebalance"];
    let mut missing = BTreeSet::from_iter(of_members.into_iter().chain(of_settings));
    for seed in 0..16_000 {
        let plan = generate::generate_with_operator(seed, &GenerateOptions::default());
        // Few plans set valid levels.
        let sets_levels = |step: &quorate_traces::OperatorStep| {
            matches!(step.action, quorate_traces::OperatorAction::Levels(_, 1..=5, _))
        };
        if seed >= 150 && !plan.operator.iter().any(sets_levels) {
            continue;
        }
        let report = run(&plan);
        assert_eq!(report.verdict, VerdictWord::Ok, "seed {seed}: {:?}", report.violations);
        let reached = report.audit.coverage_points();
        missing.retain(|command| !reached.contains_key(&*format!("operator: {command} succeeds")));
        if missing.is_empty() && seed >= 150 {
            return;
        }
    }
    panic!("these commands never succeed: {missing:?}");
}

#[test]
fn snapshot_resumes_the_commands_in_progress() {
    for seed in 0..scaled(1, 8) {
        let plan = generate::generate_with_operator(seed, &GenerateOptions::default());
        let (whole, mut session) = (run(&plan), Session::new(&plan).expect("the plan is valid"));
        for quarter in 1..4 {
            session.run_to_event(whole.events * quarter / 4);
            session = Session::load(&session.save("build"), "build").expect("the snapshot loads");
        }
        while session.step() {}
        assert_eq!(session.report().digest, whole.digest, "seed {seed}");
    }
}
