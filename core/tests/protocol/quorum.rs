//! Tests of quorum reads and writes, node identity and backpressure.

use std::assert_matches;

use super::harness::{
    TestCluster, delete, get, key, put, scripted_config, value, with_context, with_request_id, with_version,
};
use quorate_core::io::effect::{CoordinatorNotice, FenceReason, Notice, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::io::message::{Body, IdentityRefusal, QueryDetail, ReplicaRequest};
use quorate_core::types::config::Config;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Hlc, Values, Version};
use quorate_core::{IdentityStatus, Input};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn write_is_visible_through_another_coordinator() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(5);
        assert_eq!(cluster.put(1, k, "a").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(4, k)), "a");
        let written = cluster.put(2, k, "b");
        let read = cluster.get(5, k);
        assert_eq!(value(&read), "b");
        assert_eq!(read.version, written.version, "a read returns the version it saw");
    }
}

#[test]
fn read_of_deleted_key_returns_tombstone_version() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(3);
        cluster.put(1, k, "a");
        let deleted = cluster.execute(2, delete(k)).unwrap();
        let miss = cluster.get(3, k);
        assert_eq!(miss.outcome, Outcome::Missing);
        assert_eq!(miss.version, deleted.version);
    }
}

#[test]
fn late_write_does_not_resurrect_deleted_key() {
    let mut cluster = TestCluster::new(3);
    let late = cluster.submit(1, put("k", "old"));
    // Only the coordinator's own replica has the write; the messages to the others are delayed.
    cluster.partition(&[1], &[2, 3]);
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(cluster.responses[&late].outcome, Outcome::Unknown);
    cluster.execute(2, delete("k")).unwrap();
    cluster.heal();
    cluster.run_for(SECOND);
    assert_eq!(cluster.get(1, "k").outcome, Outcome::Missing);
}

#[test]
fn write_is_acknowledged_only_when_durable_on_quorum() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(3);
        // Write once first, so that the next write does not wait for a timestamp reservation.
        cluster.put(1, k, "before");
        for id in [1, 2, 3] {
            cluster.hosts.get_mut(&id).unwrap().is_storage_stalled = true;
        }
        let call = cluster.submit(1, put(k, "a"));
        cluster.deliver();
        // A register write starts with a read phase, so let those reads complete.
        for id in [1, 2, 3] {
            if k.starts_with("reg/") {
                cluster.release_storage(id);
            }
        }
        cluster.deliver();
        assert!(!cluster.responses.contains_key(&call));
        cluster.release_storage(2);
        cluster.deliver();
        assert!(!cluster.responses.contains_key(&call), "one durable replica is not a quorum");
        cluster.release_storage(3);
        cluster.deliver();
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
        for id in [2, 3] {
            cluster.hosts.get_mut(&id).unwrap().is_storage_stalled = false;
        }
        cluster.crash(1);
        cluster.restart(1);
        cluster.settle();
        assert_eq!(value(&cluster.get(1, k)), "a");
    }
}

#[test]
fn indeterminate_write_returns_unknown_with_its_version() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(3);
        cluster.put(1, k, "before");
        let call = cluster.submit(1, put(k, "a"));
        if k.starts_with("reg/") {
            // Complete the query phase before the network is partitioned.
            cluster.deliver_between(1, 2);
            cluster.deliver_between(2, 1);
        }
        cluster.drop_in_flight();
        cluster.partition(&[1], &[2, 3]);
        cluster.run_for(SECOND);
        let unknown = cluster.responses[&call].clone();
        assert_eq!(unknown.outcome, Outcome::Unknown);
        assert_ne!(unknown.version, Version::ABSENT);
        cluster.heal();
        // Presenting the version to another node repeats the same write, with one effect and one version.
        let retry = cluster.execute(3, with_version(put(k, "a"), unknown.version)).unwrap();
        assert_eq!((retry.outcome, retry.version), (Outcome::Stored, unknown.version));
        assert_eq!(cluster.get(2, k).version, unknown.version);
    }
}

#[test]
fn write_that_was_never_sent_fails_definitely() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "before");
    cluster.partition(&[1], &[2, 3]);
    let call = cluster.submit(1, put("reg/x", "a"));
    cluster.run_for(SECOND);
    let answer = &cluster.responses[&call];
    assert_eq!(answer.outcome, Outcome::Unavailable(Unavailable::TimedOut { have: 1, need: 2 }));
    cluster.heal();
    cluster.run_for(SECOND);
    assert_eq!(value(&cluster.get(3, "reg/x")), "before");
}

#[test]
fn quorum_reads_are_monotonic() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(3);
        cluster.put(1, k, "old");
        // The write reaches only its coordinator.
        let call = cluster.submit(1, put(k, "new"));
        cluster.deliver_between(1, 2);
        cluster.deliver_between(2, 1);
        cluster.drop_in_flight();
        cluster.crash(2);
        assert!(!cluster.responses.contains_key(&call) || k == "plain");
        // A read through nodes 1 and 3 finds it, and must write it back to a majority.
        let seen = cluster.submit(3, get(k));
        cluster.run_for(SECOND);
        let seen = value(&cluster.responses[&seen]);
        cluster.restart(2);
        cluster.settle();
        cluster.crash(1);
        cluster.run_for(SECOND);
        let later = cluster.submit(2, get(k));
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.responses[&later]), seen, "{k}");
    }
}

#[test]
fn background_read_repair_is_reported() {
    let mut cluster = TestCluster::new(3);
    cluster.partition(&[3], &[1, 2]);
    cluster.put(1, "k", "v");
    cluster.heal();
    let repair_notice = Notice::Coordinator(CoordinatorNotice::RepairedInBackground);
    for _ in 0..2 {
        assert_eq!(value(&cluster.get(1, "k")), "v");
        cluster.deliver();
        assert!(cluster.stored_record(3, "k").is_some());
        let repairs = cluster.hosts[&1].notices.iter().filter(|notice| **notice == repair_notice);
        assert_eq!(repairs.count(), 1, "the second read finds nothing to repair");
    }
}

#[test]
fn slow_read_is_hedged_to_one_more_replica() {
    let mut cluster = TestCluster::new(5);
    cluster.put(1, "plain", "v");
    let replicas = cluster.replicas("plain");
    let outside = cluster.ids().into_iter().find(|id| !replicas.contains(id)).unwrap();
    // Let the coordinator learn the typical read latency.
    for _ in 0..100 {
        cluster.get(outside, "plain");
    }
    cluster.delivered_routes.clear();
    cluster.partition(&[outside], &[replicas[0]]);
    let call = cluster.submit(outside, get("plain"));
    cluster.run_for(Duration::from_millis(240));
    assert_eq!(value(&cluster.responses[&call]), "v");
    let queries = cluster.delivered_routes.iter().filter(|(kind, from, _)| kind.name() == "Query" && *from == outside);
    assert_eq!(queries.count(), 3, "expected two summary queries and one hedged query for the value");
}

#[test]
fn register_write_supersedes_tag_from_fast_clock() {
    let mut cluster = TestCluster::new(3);
    // Two of the three clocks agree, so both are trusted.
    cluster.set_wall_clock_offsets(&[1, 3], 3_600_000_000);
    let fast = cluster.put(1, "reg/x", "from the future");
    assert_eq!(fast.outcome, Outcome::Stored);
    let slow = cluster.put(2, "reg/x", "from today");
    assert!(slow.version > fast.version);
    assert_eq!(value(&cluster.get(3, "reg/x")), "from today");
    // The fast clock does not advance the other node's HLC.
    assert!(cluster.hosts[&2].node.clock() < Some(fast.version.hlc));
}

#[test]
fn retry_with_request_id_reuses_original_version() {
    let mut cluster = TestCluster::new(3);
    let first = cluster.execute(1, with_request_id(put("reg/x", "a"), 1)).unwrap();
    cluster.put(2, "reg/x", "b");
    let retry = cluster.execute(1, with_request_id(put("reg/x", "a"), 1)).unwrap();
    assert_eq!((retry.outcome, retry.version), (Outcome::Stored, first.version));
    assert_eq!(value(&cluster.get(3, "reg/x")), "b", "the retry must not write again");
    let reused = cluster.execute(1, with_request_id(put("reg/x", "c"), 1)).unwrap();
    assert_eq!(reused.outcome, Outcome::Refused(RequestRefusal::IdReused));
}

#[test]
fn retry_joins_attempt_in_flight() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "before");
    let first = cluster.submit(1, with_request_id(put("reg/x", "a"), 1));
    let second = cluster.submit(1, with_request_id(put("reg/x", "a"), 1));
    cluster.deliver();
    assert_eq!(cluster.responses[&first], cluster.responses[&second]);
}

#[test]
fn dots_are_not_reused_across_crashes() {
    let mut cluster = TestCluster::new(3);
    let mut seen = std::collections::BTreeSet::new();
    for round in 0..10 {
        for k in ["plain", "reg/x"] {
            let call = cluster.submit(1, put(k, &round.to_string()));
            cluster.run_for(SECOND);
            let version = cluster.responses[&call].version;
            assert!(seen.insert(version.dot), "dot {:?} was used twice", version.dot);
        }
        cluster.crash(1);
        cluster.restart(1);
        cluster.settle();
    }
}

#[test]
fn restarted_node_does_not_write_ahead_of_wall_clock() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "k", "first");
    cluster.crash(1);
    cluster.restart(1);
    cluster.settle();
    // The recovered clock bound is ahead of the wall clock. A timestamp taken from it would beat node 2's later write.
    cluster.partition(&[1], &[2]);
    let call = cluster.submit(1, put("k", "after the restart"));
    while !cluster.responses.contains_key(&call) {
        cluster.run_for(Duration::from_millis(10));
    }
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    cluster.run_for(Duration::from_millis(10));
    // A later write at a quorum would meet the version, and supersede it. One at level `one` need not.
    assert!(cluster.responses[&call].version.hlc <= Hlc::of_wall_clock(cluster.wall_clock(2)));
    cluster.put(2, "k", "last");
    cluster.heal();
    assert_eq!(value(&cluster.get(3, "k")), "last");
}

#[test]
fn write_timestamp_exceeds_all_observed_clocks() {
    let mut cluster = TestCluster::new(3);
    // Just within the allowed drift, and beyond any timestamp reservation of node 2.
    cluster.hosts.get_mut(&1).unwrap().wall_clock_offset_micros = 499_000;
    for round in 0..3 {
        let fast = cluster.put(1, "k", &format!("fast {round}"));
        let slow = cluster.put(2, "k", &format!("slow {round}"));
        assert!(slow.version > fast.version, "round {round}");
        assert_eq!(value(&cluster.get(3, "k")), format!("slow {round}"));
        cluster.run_for(SECOND);
    }
}

#[test]
fn answered_reads_awaiting_late_replies_do_not_count_as_in_flight() {
    let config = Config { in_flight_max: 8, ..scripted_config() };
    let mut cluster = TestCluster::with(3, config);
    cluster.put(1, "k", "v");
    cluster.partition(&[1, 2], &[3]);
    for _ in 0..100 {
        assert_eq!(value(&cluster.get(1, "k")), "v", "two of three replicas are a quorum");
    }
    assert_eq!(cluster.hosts[&1].node.in_flight(), 0);
    cluster.hosts[&1].node.check_invariants();
}

#[test]
fn wiped_node_does_not_serve_until_readmitted() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "a");
    cluster.crash(3);
    cluster.restart_wiped(3, 776);
    cluster.settle();
    assert_eq!(cluster.hosts[&3].node.standing(), IdentityStatus::Joining);
    let refused = cluster.get(3, "reg/x");
    assert_eq!(refused.outcome, Outcome::Unavailable(Unavailable::Blank));
    assert_eq!(value(&cluster.get(1, "reg/x")), "a");
}

#[test]
fn wiped_node_that_bootstraps_again_is_fenced() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "a");
    cluster.crash(3);
    cluster.bootstrap_again(3);
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    let is_refused = matches!(
        standing,
        IdentityStatus::Blank(FenceReason::Refused { reason: IdentityRefusal::OtherIncarnation { .. }, .. })
    );
    assert!(is_refused, "{standing:?}");
}

#[test]
fn node_with_rolled_back_log_is_fenced() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "a");
    let old = cluster.hosts[&3].disk.clone();
    for round in 0..10 {
        cluster.put(1 + round % 2, "reg/x", &round.to_string());
    }
    cluster.crash(3);
    let newest = std::mem::replace(&mut cluster.hosts.get_mut(&3).unwrap().disk, old);
    // Each start appends to the log, which eventually passes the durable position it had advertised. The loss must
    // still be detected.
    for start in 0..20 {
        cluster.restart(3);
        cluster.run_for(SECOND);
        let standing = cluster.hosts[&3].node.standing();
        let is_refused = matches!(
            standing,
            IdentityStatus::Blank(FenceReason::Refused { reason: IdentityRefusal::StateLost { .. }, .. })
        );
        assert!(is_refused, "start {start}: {standing:?}");
        cluster.crash(3);
    }
    assert!(cluster.hosts[&3].disk.applied() > newest.applied());
    cluster.hosts.get_mut(&3).unwrap().disk = newest;
    cluster.restart(3);
    cluster.run_for(SECOND);
    assert_eq!(
        cluster.hosts[&3].node.standing(),
        IdentityStatus::Member,
        "the node serves again once its current disk is restored"
    );
}

#[test]
fn log_growth_while_isolated_does_not_hide_rollback() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "a");
    let old = cluster.hosts[&3].disk.clone();
    cluster.put(1, "reg/x", "b");
    cluster.crash(3);
    let applied = cluster.hosts[&3].disk.applied();
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.partition(&[3], &[1, 2]);
    while cluster.hosts[&3].disk.applied() <= applied {
        cluster.restart(3);
        cluster.run_for(SECOND);
        assert_eq!(cluster.hosts[&3].node.standing(), IdentityStatus::Returning);
        cluster.crash(3);
    }
    cluster.heal();
    cluster.restart(3);
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    assert_matches!(standing, IdentityStatus::Blank(FenceReason::Refused { .. }));
}

#[test]
fn fenced_disk_stays_fenced_across_restarts() {
    let mut cluster = TestCluster::new(3);
    let old = cluster.hosts[&3].disk.clone();
    // The old disk lacks nothing but one boot, whose log position reaches no peer.
    cluster.hold(|_, body| !matches!(body, Body::Identity(_)));
    cluster.crash(3);
    cluster.restart(3);
    cluster.run_for(SECOND);
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    for start in 0..5 {
        cluster.restart(3);
        cluster.run_for(SECOND);
        let standing = cluster.hosts[&3].node.standing();
        assert_matches!(standing, IdentityStatus::Blank(FenceReason::Refused { .. }), "start {start}: {standing:?}");
        cluster.crash(3);
    }
}

#[test]
fn cloned_node_is_detected() {
    let mut cluster = TestCluster::new(3);
    let copy = cluster.hosts[&3].disk.clone();
    cluster.crash(3);
    cluster.restart(3);
    cluster.settle();
    // The copy starts from the same disk, and therefore with the same boot counter.
    cluster.crash(3);
    let host = cluster.hosts.get_mut(&3).unwrap();
    host.disk = copy;
    host.wall_clock_offset_micros = 1;
    let config = quorate_core::types::config::Config::default();
    let position = quorate_core::types::id::LogPosition(host.disk.applied().0);
    let facts = quorate_core::storage::store::facts(&host.disk).unwrap();
    cluster.start(3, quorate_core::Node::recover(config, 999, &facts, position));
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    let is_refused =
        matches!(standing, IdentityStatus::Blank(FenceReason::Refused { reason: IdentityRefusal::SeenTwice, .. }));
    assert!(is_refused, "{standing:?}");
}

#[test]
fn bootstrap_waits_for_all_members() {
    let mut cluster = TestCluster::starting(3);
    cluster.crash(3);
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&1].node.standing(), IdentityStatus::Bootstrapping);
    assert_eq!(cluster.get(1, "k").outcome, Outcome::Unavailable(Unavailable::Starting));
    cluster.bootstrap_again(3);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.hosts[&1].node.standing(), IdentityStatus::Member);
    assert_eq!(cluster.hosts[&3].node.standing(), IdentityStatus::Member);
}

#[test]
fn consistency_level_is_honored_or_rejected() {
    let mut cluster = TestCluster::new(3);
    let at = |request: KeyRequest, consistency| KeyRequest { consistency, ..request };
    let outcome = |cluster: &mut TestCluster, request| cluster.execute(1, request).unwrap().outcome;
    assert_eq!(outcome(&mut cluster, at(put("k", "a"), Consistency::All)), Outcome::Stored);
    assert_eq!(
        outcome(&mut cluster, at(put("k", "a"), Consistency::Linearizable)),
        Outcome::Refused(RequestRefusal::NotLinearizable)
    );
    assert_eq!(outcome(&mut cluster, at(get("reg/x"), Consistency::One)), Outcome::Refused(RequestRefusal::LevelFixed));
    cluster.partition(&[1], &[2, 3]);
    // Node 1 is itself a replica.
    assert!(cluster.replicas("k").contains(&1));
    assert_eq!(outcome(&mut cluster, at(get("k"), Consistency::One)), Outcome::Values(Values::one("a".into())));
}

#[test]
fn lost_request_is_retransmitted() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "before");
    let call = cluster.submit(1, put("reg/x", "a"));
    cluster.drop_in_flight();
    cluster.run_for(Duration::from_millis(900));
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
}

#[test]
fn node_restored_from_snapshot_behaves_identically() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/x", "a");
    let bytes = postcard::to_vec(&cluster.hosts[&1].node).unwrap();
    let mut copy: quorate_core::Node = postcard::from_bytes(&bytes).unwrap();
    let call = quorate_core::types::id::CallId { connection: 9, sequence: 9 };
    let input = Input::Client { call, request: put("reg/x", "b").into() };
    let now = quorate_core::types::time::Now {
        monotonic: quorate_core::types::time::Instant::from_micros(60_000_000),
        wall: quorate_core::types::time::WallTime::from_micros(1_700_000_060_000_000),
    };
    let mut original_effects = quorate_core::Effects::default();
    let mut copy_effects = quorate_core::Effects::default();
    cluster.hosts.get_mut(&1).unwrap().node.handle(now, input.clone(), &mut original_effects);
    copy.handle(now, input, &mut copy_effects);
    assert_eq!(original_effects.as_slice(), copy_effects.as_slice());
    assert!(!original_effects.as_slice().is_empty());
    let after = |node: &quorate_core::Node| postcard::to_vec(node).unwrap();
    assert_eq!(after(&cluster.hosts[&1].node), after(&copy));
    assert!(cluster.stored_record(1, "reg/x").is_some_and(|record| !record.summary().is_absent()));
    assert_eq!(key("a").bytes().len(), 1);
}

#[test]
fn resent_write_joins_the_one_that_waits_for_the_disk() {
    let mut cluster = TestCluster::with(1, Config { waiting_bytes_max: 8 << 20, ..scripted_config() });
    cluster.put(1, "warm", "up");
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    let write = cluster.submit(1, put("large", &"v".repeat(1 << 20)));
    cluster.run_for(Duration::from_micros(3 * scripted_config().resend_interval.as_micros()));
    assert!(cluster.hosts[&1].node.has_capacity(), "three resends would fill half of the limit");
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    cluster.release_storage(1);
    cluster.settle();
    assert_eq!(cluster.responses[&write].outcome, Outcome::Stored);
}

#[test]
fn large_writes_leave_room_for_small_ones() {
    let mut cluster = TestCluster::with(1, Config { waiting_bytes_max: 32 << 20, ..scripted_config() });
    cluster.put(1, "warm", "up");
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    let mib = "v".repeat(1 << 20);
    let large: Vec<_> = (0..20).map(|number| cluster.submit(1, put(&format!("large {number}"), &mib))).collect();
    let small = cluster.submit(1, put("small", "v"));
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    cluster.release_storage(1);
    cluster.settle();
    assert_matches!(cluster.responses[&large[19]].outcome, Outcome::Overloaded { .. });
    assert_eq!(cluster.responses[&small].outcome, Outcome::Stored);
}

#[test]
fn node_with_slow_disk_sheds_client_writes_but_serves_peers() {
    let mib = "v".repeat(1 << 20);
    let config = Config { waiting_bytes_max: 8 << 20, ..scripted_config() };
    let mut cluster = TestCluster::with(3, config);
    // Make the timestamp reservation durable before the disk stalls.
    cluster.put(1, "warm", "up");
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    // Nodes 2 and 3 form a quorum for each write, while node 1's copy waits for its disk.
    for number in 0..7 {
        assert_eq!(cluster.put(1, &format!("own {number}"), &mib).outcome, Outcome::Stored);
    }
    let refused = cluster.put(1, "own 7", &mib);
    assert_matches!(refused.outcome, Outcome::Overloaded { .. }, "{refused:?}");
    cluster.settle();
    assert!(
        [1, 2, 3].iter().all(|&id| cluster.stored_record(id, "own 7").is_none()),
        "the rejected write is stored nowhere"
    );
    let read = cluster.submit(1, get("own 0"));
    cluster.run_for(Duration::from_millis(300));
    assert_eq!(value(&cluster.responses[&read]), mib, "reads are served by the other replicas");
    assert_eq!(cluster.put(1, "small", "v").outcome, Outcome::Stored, "a write within the limit is accepted");
    // Writes admitted by other coordinators are accepted up to twice the limit.
    for number in 0..20 {
        assert_eq!(cluster.put(2, &format!("other {number}"), &mib).outcome, Outcome::Stored);
    }
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    cluster.release_storage(1);
    let copies = (0..20).filter(|number| cluster.stored_record(1, &format!("other {number}")).is_some()).count();
    assert_eq!(
        copies, 8,
        "7 local and 8 remote values use 15 MiB of the 16 MiB limit; a 16th does not fit with its key"
    );
    cluster.settle();
    for number in 0..20 {
        assert_eq!(
            cluster.put(1, &format!("again {number}"), &mib).outcome,
            Outcome::Stored,
            "the node accepts writes again"
        );
    }
    cluster.hosts[&1].node.check_invariants();
}

#[test]
fn requests_fail_fast_while_quorum_is_unreachable() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(3);
        cluster.put(1, k, "a");
        cluster.partition(&[1], &[2, 3]);
        cluster.lose_connection(1, 2);
        assert_eq!(cluster.hosts[&1].node.in_flight(), 0);
        cluster.lose_connection(1, 3);
        // The first request is sent as a probe and waits. Later ones are rejected immediately, without sending
        // anything.
        let probe = cluster.submit(1, get(k));
        let refused = Outcome::Unavailable(Unavailable::Silent { have: 1, need: 2 });
        for request in [get(k), put(k, "b"), delete(k)] {
            let call = cluster.submit(1, request);
            assert_eq!(cluster.responses[&call].outcome, refused);
        }
        assert!(!cluster.responses.contains_key(&probe));
        let single_replica_read = cluster.submit(1, KeyRequest { consistency: Consistency::One, ..get("plain") });
        assert!(
            cluster.responses.contains_key(&single_replica_read),
            "a request that needs one replica is still served"
        );
        cluster.run_for(Duration::from_millis(100));
        let next_probe = cluster.submit(1, get(k));
        assert!(!cluster.responses.contains_key(&next_probe), "another probe is allowed after a delay");
        // Any message from one replica ends the fail-fast state.
        cluster.heal();
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.execute(1, get(k)).unwrap()), "a");
        assert_eq!(cluster.put(1, k, "c").outcome, Outcome::Stored);
    }
}

#[test]
fn read_never_returns_less_than_its_context() {
    let mut cluster = TestCluster::new(5);
    let replicas = cluster.replicas("plain");
    let at_consistency_one = |request| KeyRequest { consistency: Consistency::One, ..request };
    cluster.put(replicas[0], "plain", "old");
    // Only one replica has the newest write.
    cluster.partition(&replicas[..1], &replicas[1..]);
    let written = cluster.execute(replicas[0], at_consistency_one(put("plain", "new"))).unwrap();
    assert_eq!(value(&cluster.execute(replicas[1], at_consistency_one(get("plain"))).unwrap()), "old");
    let request = with_context(at_consistency_one(get("plain")), written.context.clone());
    let call = cluster.submit(replicas[1], request.clone());
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(cluster.responses[&call].outcome, Outcome::Unavailable(Unavailable::Behind));
    let call = cluster.submit(replicas[1], request);
    cluster.run_for(Duration::from_millis(300));
    assert!(!cluster.responses.contains_key(&call), "the read waits for a replica that covers its context");
    cluster.heal();
    cluster.run_for(Duration::from_millis(600));
    assert_eq!(value(&cluster.responses[&call]), "new");
}

#[test]
fn read_fetches_value_from_one_replica_and_summaries_from_others() {
    let mut cluster = TestCluster::new(5);
    cluster.put(1, "plain", "a");
    let replicas = cluster.replicas("plain");
    let outsider = (1..=5).find(|id| !replicas.contains(id)).unwrap();
    cluster.submit(outsider, get("plain"));
    let mut wanted = Vec::new();
    for &replica in &replicas {
        for message in cluster.take_in_flight(outsider, replica) {
            if let Body::Replica(ReplicaRequest::Query { wanted: one, .. }) = &message.body {
                wanted.push(*one);
            }
            cluster.receive(replica, outsider, message);
        }
    }
    wanted.sort_by_key(|wanted| *wanted == QueryDetail::Summary);
    assert_eq!(wanted, [QueryDetail::Record, QueryDetail::Summary, QueryDetail::Summary]);
    cluster.deliver();
    // The replica asked for the value has missed the newest write. The read must query the others and not return the
    // stale value.
    cluster.partition(&replicas[..1], &[replicas[1], replicas[2], outsider]);
    cluster.put(replicas[1], "plain", "b");
    cluster.heal();
    assert_eq!(value(&cluster.get(replicas[0], "plain")), "b");
}

/// The node has acknowledged a write since the copy was made, and its peers remember its durable log position.
#[test]
fn restored_old_disk_serves_no_reads_before_it_is_fenced() {
    let mut cluster = TestCluster::new(3);
    cluster.settle();
    let copy = cluster.hosts[&1].disk.clone();
    let at_consistency_all = |request: KeyRequest| KeyRequest { consistency: Consistency::All, ..request };
    assert_eq!(cluster.execute(2, at_consistency_all(put("k", "a"))).unwrap().outcome, Outcome::Stored);
    cluster.crash(1);
    cluster.hosts.get_mut(&1).unwrap().disk = copy;
    cluster.restart(1);
    let at_consistency_one = |request: KeyRequest| KeyRequest { consistency: Consistency::One, ..request };
    let early = cluster.submit(1, at_consistency_one(get("k")));
    assert_eq!(cluster.responses[&early].outcome, Outcome::Unavailable(Unavailable::Starting));
    cluster.settle();
    assert_matches!(cluster.hosts[&1].node.standing(), IdentityStatus::Blank(_));
    let late = cluster.execute(1, at_consistency_one(get("k"))).unwrap();
    assert_eq!(late.outcome, Outcome::Unavailable(Unavailable::Blank));
}

#[test]
fn rollback_is_detected_if_only_one_peer_remembers_log_position() {
    let mut cluster = TestCluster::new(3);
    cluster.settle();
    let copy = cluster.hosts[&1].disk.clone();
    cluster.execute(2, KeyRequest { consistency: Consistency::All, ..put("k", "a") }).unwrap();
    cluster.crash(1);
    // Peers' log positions are kept only in memory, so node 3 forgets them.
    cluster.crash(3);
    cluster.restart(3);
    cluster.settle();
    cluster.hosts.get_mut(&1).unwrap().disk = copy;
    cluster.restart(1);
    cluster.deliver_between(1, 3);
    cluster.deliver_between(3, 1);
    assert_eq!(cluster.hosts[&1].node.standing(), IdentityStatus::Returning);
    cluster.settle();
    assert_matches!(cluster.hosts[&1].node.standing(), IdentityStatus::Blank(_));
}

#[test]
fn read_at_one_uses_other_replicas_if_local_disk_stalls() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "k", "v");
    let one = || KeyRequest { consistency: Consistency::One, ..get("k") };
    cluster.hosts.get_mut(&2).unwrap().is_storage_stalled = true;
    let call = cluster.submit(2, one());
    cluster.run_for(Duration::from_millis(400));
    assert_eq!(value(&cluster.responses[&call]), "v");
}
