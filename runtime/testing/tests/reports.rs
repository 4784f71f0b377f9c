//! Tests that a report shows the application's side, and what the store really did.

use std::time::Duration;

use quorate_client::Error;
use quorate_testing::{FaultKind, Sim, Simulation};
use quorate_traces::{ApplicationEvent, PlanTrace};

use crate::support::{assert_says, output_of_own_process};

/// Fails after an indeterminate increment, if it was `applied`, or else if it was not.
async fn check_increment(sim: Sim, applied: bool) {
    let client = sim.connect().await;
    let result = client.increment("cas:sales", 1).await;
    sim.log("has an answer");
    println!("plain print");
    for _ in 0..10 {
        let _ = client.put("filler", sim.random().to_string()).await;
    }
    if let Err(Error::Indeterminate { .. }) = result {
        sim.healed().await;
        assert!(client.get("cas:sales").await.unwrap().value().is_some() != applied, "the outcome is the wanted one");
    }
}

fn failure(kind: FaultKind, applied: bool) -> quorate_testing::Failure {
    Simulation::new().faults([kind]).try_run(|sim| check_increment(sim, applied)).unwrap_err()
}

#[test]
fn every_update_of_a_chain_is_shown_although_its_rows_skip_some() {
    let failure = Simulation::new().try_run(|sim| async move {
        let client = sim.connect().await;
        for _ in 0..5 {
            client.add("cas:k", 2).await.unwrap();
        }
        panic!();
    });
    let plan = PlanTrace::load(failure.unwrap_err().trace().unwrap()).unwrap().plan;
    let changes = plan.application.into_iter().filter_map(|event| match event {
        ApplicationEvent::Change { values, is_acknowledged: true, .. } => Some(values),
        _ => None,
    });
    assert_eq!(Vec::from_iter(changes), ["2", "4", "6", "8", "10"]);
}

#[test]
fn failed_call_is_listed_with_the_fate_of_its_request_or_reply() {
    let applied = failure(FaultKind::ClientGone, true);
    assert_says(&applied, "client 1: INCRBY cas:sales 1 → indeterminate");
    assert_says(&applied, "and replied 1 at");
    assert_says(&applied, "GET cas:sales → 1");
    assert_says(&failure(FaultKind::ClientGone, false), "it did not reach n");
}

#[test]
fn write_that_no_node_has_answered_is_looked_up_in_the_replicas() {
    let applied = failure(FaultKind::Crash, true);
    assert_says(&applied, "crashes");
    assert_says(&applied, "cas:sales became 1 at");

    let plan = PlanTrace::load(applied.trace().unwrap()).unwrap().plan;
    let events = plan.application;
    assert!(events.iter().any(|event| matches!(event, ApplicationEvent::Log { text, .. } if text == "has an answer")));
    assert!(events.iter().any(|event| matches!(event, ApplicationEvent::Reset { .. })));

    assert!(!failure(FaultKind::Crash, false).to_string().contains("became"));
}

#[test]
fn one_marked_run_has_the_log_the_prints_and_the_backtrace() {
    let Some(output) = output_of_own_process(&[("RUST_BACKTRACE", "1")]) else {
        return println!("{}", failure(FaultKind::ClientGone, true));
    };
    let (before, rest) = output.split_once("==== start of the reported run").unwrap();
    let (marked, after) = rest.split_once("==== end of the reported run").unwrap();
    assert!(!before.contains("has an answer") && !before.contains("panicked") && !after.contains("start of"));

    let position = |text| marked.find(text).unwrap_or_else(|| panic!("{text} is not in {marked}"));
    // An optimized build inlines the test's own function, so the backtrace may not name it.
    let order = ["s  client 1: INCRBY", "s  test: has an answer", "plain print", "panicked at", "stack backtrace:"];
    assert!(order.map(position).is_sorted(), "{marked}");
}

#[test]
fn call_whose_future_is_dropped_has_no_result() {
    let failure = Simulation::new().try_run(|sim| async move {
        let client = sim.connect().await;
        let _ = tokio::time::timeout(Duration::ZERO, client.put("k", "v")).await;
        panic!();
    });
    assert_says(&failure.unwrap_err(), "Q.PUT k v → no result: its future was dropped");
}
