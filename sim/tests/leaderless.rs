//! Tests that reads and writes do not depend on the Raft leader.

use quorate_core::io::message::ConfigLogKind;
use quorate_sim::generate::Scenario;
use quorate_sim::{Ending, GenerateOptions, Report, generate, run};
use quorate_traces::{Fault, FaultKind, FaultRecord, Plan};

/// Drops all Raft messages from the first operation on, so that the cluster has no leader.
fn without_raft_messages(mut plan: Plan) -> Plan {
    let at = plan.ops.first().map_or(0, |op| op.at);
    let filter = |kind: &ConfigLogKind| Fault::Filter { kind: kind.name().to_owned(), until: u64::MAX / 2 };
    plan.faults.extend(ConfigLogKind::ALL.iter().map(|kind| FaultRecord { at, fault: filter(kind) }));
    plan
}

/// Returns the numbers of failed operations and of operations with an unknown outcome.
fn failures(report: &Report) -> (usize, usize) {
    let count = |ending| report.history.iter().filter(|record| record.ending == ending).count();
    (count(Ending::Failed), count(Ending::Unknown))
}

fn max_latency(report: &Report) -> u64 {
    report.history.iter().filter_map(|record| Some(record.ret? - record.invoke)).max().unwrap_or(0)
}

#[test]
#[ignore = "slow"]
fn operations_do_not_fail_or_stall_without_leader() {
    let (mut operations, mut dropped) = (0, 0);
    for seed in 0..300 {
        let mut plan = generate(seed, &GenerateOptions::of(Scenario::Quiet));
        let timeout = &mut plan.shape.timeouts;
        (timeout.election, timeout.probe) = (4 * timeout.request, timeout.request);
        // Short timeouts and low request limits cause occasional failures even without faults, so raise them.
        timeout.request *= 4;
        (timeout.client, timeout.in_flight_max, timeout.siblings_max) = (10 * timeout.request, 16_384, 64);
        // In either run, a read may happen to ask a slow replica, and wait for its hedge.
        let hedge_delay_max = timeout.resend;
        let (with_leader, leaderless) = (run(&plan), run(&without_raft_messages(plan)));
        assert_eq!((&with_leader.violations, &leaderless.violations), (&vec![], &vec![]), "seed {seed}");
        let (without, with) = (failures(&leaderless), failures(&with_leader));
        assert!(
            without.0 <= with.0 && without.1 <= with.1,
            "seed {seed}: {without:?} failures, {with:?} with a leader"
        );
        assert!(
            max_latency(&leaderless) <= 2 * max_latency(&with_leader) + hedge_delay_max,
            "seed {seed}: {} µs",
            max_latency(&leaderless)
        );
        operations += leaderless.history.len();
        dropped += leaderless.audit.of_kind(FaultKind::Filter).mattered;
    }
    assert!(operations > 10_000 && dropped > 1_000, "{operations} operations, {dropped} Raft messages dropped");
}
