//! Tests nodes outside the bootstrap configuration: they start during a run, and do not serve until they are admitted.

use quorate_core::types::id::NodeId;
use quorate_sim::generate::Scenario;
use quorate_sim::{DrawOptions, Journey, Session, VerdictWord, draw, run};
use quorate_traces::{ClockPlan, Plan, Scheduler};

/// Generates a plan in which two nodes start later.
fn with_joins(scenario: Scenario, seed: u64) -> Plan {
    let mut plan = draw(seed, &DrawOptions { nodes: Some(3), ..DrawOptions::of(scenario) });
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
fn a_node_is_not_there_before_its_time_and_blank_from_then_on() {
    let plan = with_joins(Scenario::Quiet, 1);
    let mut journey = Journey::new(Session::new(&plan).expect("the plan is valid"));
    journey.go_to_time(plan.shape.cluster.joins[0] - 1);
    assert!(journey.session().node(NodeId(3)).is_some() && journey.session().node(NodeId(4)).is_none());
    journey.go_to_time(plan.shape.cluster.joins[0]);
    let node = journey.session().node(NodeId(4)).expect("the node is running");
    assert!(!node.contains("standing: Member"), "{node}");
    assert!(journey.session().node(NodeId(5)).is_none());
    journey.go_to_time(plan.shape.cluster.joins[1]);
    assert!(journey.session().node(NodeId(5)).is_some());
}

#[test]
fn a_run_with_blank_nodes_keeps_every_promise_and_comes_to_rest() {
    for seed in 0..40 {
        let report = run(&with_joins(Scenario::Default, seed));
        assert_eq!(report.verdict, VerdictWord::Ok, "seed {seed}: {:?}", report.violations);
    }
}
