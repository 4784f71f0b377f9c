//! An `lww` write that begins after another was acknowledged wins, whatever the clocks.

use super::clocks::store_as_repair;
use super::harness::{TestCluster, delete, get, put, value, with_request_id, with_version};
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::io::message::{Body, ReplicaReply, ReplicaRequest};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Hlc, Version};

/// Returns a cluster in which replicas 1 and 2 hold a version from a clock that is 20 ms ahead, and that version.
fn written_by_a_fast_clock() -> (TestCluster, Version) {
    let mut cluster = TestCluster::new(3);
    let template = cluster.put(1, "other", "v").version;
    let fast =
        Version { hlc: Hlc::of_wall_clock(cluster.wall_clock(1)).later_by(Duration::from_millis(20)), ..template };
    (1..=2).for_each(|id| store_as_repair(&mut cluster, id, "k", fast, "old"));
    (cluster, fast)
}

#[test]
fn put_and_delete_through_a_slower_clock_win() {
    for via in 1..=3 {
        let (mut cluster, fast) = written_by_a_fast_clock();
        let written = cluster.put(via, "k", "new");
        assert!(written.outcome == Outcome::Stored && written.version > fast, "{written:?}");
        assert_eq!(value(&cluster.get(1, "k")), "new");

        let (mut cluster, _) = written_by_a_fast_clock();
        assert_eq!(cluster.execute(via, delete("k")).unwrap().outcome, Outcome::Stored);
        assert_eq!(cluster.get(1, "k").outcome, Outcome::Missing);
    }
}

#[test]
fn token_of_a_failed_second_phase_names_the_second_version() {
    let (mut cluster, fast) = written_by_a_fast_clock();
    cluster.hold(|_, body| matches!(body, Body::Replica(ReplicaRequest::Store { round, .. }) if round.phase == 2));
    let call = cluster.submit(3, put("k", "new"));
    cluster.run_for(Duration::from_secs(5));
    let failed = cluster.responses[&call].clone();
    assert!(failed.outcome == Outcome::Unknown && failed.version > fast, "{failed:?}");

    cluster.hold(|_, _| false);
    let retried = cluster.execute(1, with_version(put("k", "new"), failed.version)).unwrap();
    assert_eq!((retried.outcome, retried.version), (Outcome::Stored, failed.version));
}

#[test]
fn hidden_retry_stays_unknown_and_gets_no_token() {
    let (mut cluster, _) = written_by_a_fast_clock();
    cluster.hold(|_, body| matches!(body, Body::ReplicaReply(ReplicaReply::Stored { .. })));
    let call = cluster.submit(3, put("k", "new"));
    cluster.run_for(Duration::from_secs(5));
    let token = cluster.responses[&call].version;

    cluster.hold(|_, _| false);
    let retried = cluster.execute(1, with_version(put("k", "new"), token)).unwrap();
    assert_eq!((retried.outcome, retried.version), (Outcome::Unknown, Version::ABSENT));
    assert_eq!(value(&cluster.get(1, "k")), "old");
}

#[test]
fn retry_of_an_acknowledged_write_succeeds_without_replacing_a_later_one() {
    let mut cluster = TestCluster::new(3);
    let first = cluster.execute(1, with_request_id(put("k", "first"), 1)).unwrap();
    cluster.put(2, "k", "second");

    let retried = cluster.execute(1, with_request_id(put("k", "first"), 1)).unwrap();
    assert_eq!((retried.outcome, retried.version), (Outcome::Stored, first.version));
    assert_eq!(value(&cluster.get(3, "k")), "second");
}

#[test]
fn put_with_a_shared_version_keeps_it_and_reports_a_newer_one() {
    let (mut cluster, fast) = written_by_a_fast_clock();
    let version = cluster.put(3, "first", "new").version;
    let put_at = |k| KeyRequest { command: Command::PutAt { value: "new".into(), version, context: None }, ..get(k) };

    for (k, reported, read) in [("fresh", version, "new"), ("k", fast, "old")] {
        let response = cluster.execute(3, put_at(k)).unwrap();
        assert_eq!((response.outcome, response.version), (Outcome::Stored, reported));
        assert_eq!(value(&cluster.get(1, k)), read);
    }
}
