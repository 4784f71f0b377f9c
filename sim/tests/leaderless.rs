//! Tests that reads and writes do not depend on the Raft leader.

use quorate_core::io::message::ConfigLogKind;
use quorate_sim::generate::Scenario;
use quorate_sim::{DrawOptions, Ending, Report, draw, run};
use quorate_traces::{Fault, FaultKind, FaultRecord, Plan};

/// Drops all Raft messages from the first operation on, so that the cluster has no leader.
fn silenced(mut plan: Plan) -> Plan {
    let at = plan.ops.first().map_or(0, |op| op.at);
    let lost = |kind: &ConfigLogKind| Fault::Filter { kind: kind.name().to_owned(), until: u64::MAX / 2 };
    plan.faults.extend(ConfigLogKind::ALL.iter().map(|kind| FaultRecord { at, fault: lost(kind) }));
    plan
}

/// Returns the numbers of failed operations and of operations with an unknown outcome.
fn failures(report: &Report) -> (usize, usize) {
    let count = |ending| report.history.iter().filter(|record| record.ending == ending).count();
    (count(Ending::Failed), count(Ending::Unknown))
}

fn longest(report: &Report) -> u64 {
    report.history.iter().filter_map(|record| Some(record.ret? - record.invoke)).max().unwrap_or(0)
}

#[test]
fn without_a_leader_no_operation_fails_or_waits() {
    let (mut operations, mut unheard) = (0, 0);
    for seed in 0..300 {
        let mut plan = draw(seed, &DrawOptions::of(Scenario::Quiet));
        let patience = &mut plan.shape.patience;
        (patience.election, patience.probe) = (4 * patience.request, patience.request);
        // Short client timeouts and low request limits cause occasional failures even without faults, so raise them.
        (patience.client, patience.in_flight_max, patience.siblings_max) = (10 * patience.request, 16_384, 64);
        let (led, leaderless) = (run(&plan), run(&silenced(plan)));
        assert_eq!((&led.violations, &leaderless.violations), (&vec![], &vec![]), "seed {seed}");
        assert_eq!(
            failures(&leaderless),
            failures(&led),
            "seed {seed}: losing the leader must not cause additional failures"
        );
        assert!(longest(&leaderless) <= 2 * longest(&led), "seed {seed}: {} µs", longest(&leaderless));
        operations += leaderless.history.len();
        unheard += leaderless.audit.of_kind(FaultKind::Filter).mattered;
    }
    assert!(operations > 10_000 && unheard > 1_000, "{operations} operations, {unheard} Raft messages dropped");
}
