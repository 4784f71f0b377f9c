//! Replaces one replica of every partition under client load and faults. The configuration service notifies each node
//! at a different time.

use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_sim::generate::Scenario;
use quorate_sim::{GenerateOptions, Property, Report, VerdictWord, generate, run};
use quorate_traces::names::Blob;
use quorate_traces::{ClockPlan, Level, Op, OpKind, Plan, ServicePlan};

fn reached(report: &Report, point: &str) -> bool {
    report.audit.coverage_points().contains_key(point)
}

#[test]
#[ignore = "slow"]
fn replacement_under_load_and_faults_satisfies_all_properties() {
    let (mut complete, mut admitted, mut aborted) = (0, 0, 0);
    for seed in 0..200 {
        let report = run(&generate(seed, &GenerateOptions::of(Scenario::ReplaceHome)));
        assert_eq!(report.verdict, VerdictWord::Ok, "seed {seed}: {:?}", report.violations);
        complete += u32::from(reached(&report, "service: a replacement is complete"));
        admitted += u32::from(reached(&report, "service: a node was admitted"));
        aborted += u32::from(reached(&report, "service: a move was aborted"));
    }
    assert!(complete > 150 && admitted > 50 && aborted > 5, "{complete} {admitted} {aborted}");
}

/// Returns a plan with three nodes and one replica per key. Each key is written, and then every replica is replaced,
/// some by a fourth node.
fn single_replica_plan(copies_data: bool) -> Plan {
    let mut plan = generate(7, &GenerateOptions { nodes: Some(3), ..GenerateOptions::of(Scenario::Quiet) });
    for keyspace in &mut plan.shape.cluster.keyspaces {
        (keyspace.n, keyspace.r, keyspace.w) = (1, 1, 1);
    }
    plan.shape.cluster.keyspaces.retain(|keyspace| keyspace.mode == Mode::Lww);
    let prefix = plan.shape.cluster.keyspaces[0].prefix.clone();
    let (begin, end) = (2_000_000, 4_000_000);
    plan.shape.cluster.joins = vec![1];
    plan.shape.clocks = vec![ClockPlan { skew: 0, drift_ppm: 0, tick: 1 }; 4];
    plan.shape.phases.heal_at = end;
    plan.shape.timeouts.election = 0;
    let notification_delays = vec![1_000; 4];
    plan.shape.service =
        Some(ServicePlan { at: begin, told_after: notification_delays, copies: copies_data, ..ServicePlan::default() });
    let put = |op: u32| Op {
        at: begin / 2,
        op: op + 1,
        client: op,
        what: OpKind::Put,
        key: Blob::text(&format!("{prefix}k{op}")),
        value: Some(Blob::text("v")),
        via: NodeId(1),
        level: Level::Keyspace,
        lasts: None,
        context: false,
        forged: None,
        id: false,
        gone: None,
        retry: None,
    };
    plan.ops = (0..20).map(put).collect();
    plan
}

#[test]
fn replacement_without_copying_data_is_detected_as_loss() {
    let report = run(&single_replica_plan(true));
    assert_eq!(report.verdict, VerdictWord::Ok, "{:?}", report.violations);
    assert!(reached(&report, "service: a replacement is complete"));
    let report = run(&single_replica_plan(false));
    assert!(reached(&report, "service: a replacement is complete"));
    let violated = report.first().expect("the new replicas have no data").property;
    assert_eq!(violated, Property::MonotonicReads, "a read detects the loss first");
    let mut unread = single_replica_plan(false);
    unread.shape.phases.last_reads = quorate_traces::LastReads::Nobody;
    assert_eq!(
        run(&unread).first().map(|first| first.property),
        Some(Property::NoLostAck),
        "without reads, the acknowledged-write oracle detects the loss"
    );
}
