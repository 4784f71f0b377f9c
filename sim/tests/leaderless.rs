//! Whoever decides who the members are is not asked for data.

use quorate_core::io::message::ConfigLogKind;
use quorate_sim::generate::Scenario;
use quorate_sim::{DrawOptions, Ending, Report, draw, run};
use quorate_traces::{Fault, FaultKind, FaultRecord, Plan};

/// From the first operation on nobody hears a word of the config log: no voter its leader, and no leader that it is one.
fn silenced(mut plan: Plan) -> Plan {
    let at = plan.ops.first().map_or(0, |op| op.at);
    let lost = |kind: &ConfigLogKind| Fault::Filter { kind: kind.name().to_owned(), until: u64::MAX / 2 };
    plan.faults.extend(ConfigLogKind::ALL.iter().map(|kind| FaultRecord { at, fault: lost(kind) }));
    plan
}

/// Operations that were refused, and that ended as unknown.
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
        // Clients in a hurry, and nodes with room for two requests, fail now and then without any fault.
        (patience.client, patience.in_flight_max, patience.siblings_max) = (10 * patience.request, 16_384, 64);
        let (led, leaderless) = (run(&plan), run(&silenced(plan)));
        assert_eq!((&led.violations, &leaderless.violations), (&vec![], &vec![]), "seed {seed}");
        assert_eq!(failures(&leaderless), failures(&led), "seed {seed}: what nobody can do as asked, and nothing else");
        assert!(longest(&leaderless) <= 2 * longest(&led), "seed {seed}: {} µs", longest(&leaderless));
        operations += leaderless.history.len();
        unheard += leaderless.audit.of_kind(FaultKind::Filter).mattered;
    }
    assert!(operations > 10_000 && unheard > 1_000, "{operations} operations, {unheard} words that nobody heard");
}
