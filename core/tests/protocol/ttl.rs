//! Tests of value expiry (TTL).

use super::harness::{TestCluster, expire, put, with_ttl};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::input::Lifetime;
use quorate_core::types::time::Duration;

const TEN_SECONDS: Duration = Duration::from_secs(10);

fn text(answer: &ClientResponse) -> Option<String> {
    let Outcome::Values(values) = &answer.outcome else { return None };
    assert!(values.more.is_empty(), "expected a single value: {answer:?}");
    Some(String::from_utf8(values.first.to_vec()).unwrap())
}

/// Writes a value with a TTL of ten seconds through node 1.
fn put_with_ten_second_ttl(cluster: &mut TestCluster, k: &str) {
    let stored = cluster.execute(1, with_ttl(put(k, "a"), Lifetime::For(TEN_SECONDS))).unwrap();
    assert_eq!(stored.outcome, Outcome::Stored);
}

#[test]
fn value_is_readable_until_expiry_and_removed_later() {
    for k in ["k", "sib/k", "any/k"] {
        let mut cluster = TestCluster::new(5);
        put_with_ten_second_ttl(&mut cluster, k);
        cluster.run_for(Duration::from_secs(9));
        let read = cluster.get(4, k);
        assert_eq!(text(&read).as_deref(), Some("a"));
        assert!(read.ttl.is_some_and(|ttl| ttl <= Duration::from_secs(1)), "{read:?}");
        cluster.run_for(Duration::from_millis(1_010));
        for on in 1..=5 {
            assert_eq!(cluster.get(on, k).outcome, Outcome::Missing);
        }
        let replicas = cluster.replicas(k);
        let has_value = |cluster: &TestCluster, id: u32| !cluster.stored_record(id, k).unwrap().is_deleted();
        assert!(
            replicas.iter().all(|&id| has_value(&cluster, id)),
            "replicas keep the value while a slow clock could still consider it live"
        );
        cluster.run_for(Duration::from_secs(10));
        assert!(
            !replicas.iter().any(|&id| has_value(&cluster, id)),
            "replicas remove the value after the grace period"
        );
    }
}

#[test]
fn ttl_change_keeps_version_and_does_not_affect_concurrent_write() {
    let mut cluster = TestCluster::new(5);
    let first = cluster.put(1, "k", "a");
    let reply = cluster.execute(2, expire("k", Some(TEN_SECONDS))).unwrap();
    assert_eq!((reply.outcome, reply.version), (Outcome::Stored, first.version));
    // Another client writes between the read phase and the write phase of the TTL change.
    let replicas = cluster.replicas("k");
    let call = cluster.submit(replicas[0], expire("k", Some(Duration::from_millis(5))));
    cluster.deliver_between(replicas[0], replicas[1]);
    let answers = cluster.take_in_flight(replicas[1], replicas[0]);
    cluster.put(replicas[1], "k", "b");
    for answer in answers {
        cluster.receive(replicas[0], replicas[1], answer);
    }
    cluster.deliver();
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    cluster.run_for(TEN_SECONDS + TEN_SECONDS);
    assert_eq!(text(&cluster.get(3, "k")).as_deref(), Some("b"));
}

#[test]
fn ttl_can_be_removed_or_kept_by_new_value() {
    for k in ["k", "sib/k"] {
        let mut cluster = TestCluster::new(5);
        put_with_ten_second_ttl(&mut cluster, k);
        assert_eq!(cluster.execute(2, expire(k, None)).unwrap().outcome, Outcome::Stored);
        assert_eq!(
            cluster.execute(3, expire(k, None)).unwrap().outcome,
            Outcome::Missing,
            "the value has no TTL left to remove"
        );
        cluster.run_for(TEN_SECONDS + TEN_SECONDS);
        assert_eq!(text(&cluster.get(3, k)).as_deref(), Some("a"));
        assert_eq!(cluster.execute(2, expire("other", Some(TEN_SECONDS))).unwrap().outcome, Outcome::Missing);
    }
    let mut cluster = TestCluster::new(5);
    put_with_ten_second_ttl(&mut cluster, "k");
    cluster.run_for(Duration::from_secs(5));
    cluster.execute(2, with_ttl(put("k", "b"), Lifetime::AsBefore)).unwrap();
    assert_eq!(text(&cluster.get(3, "k")).as_deref(), Some("b"));
    cluster.run_for(Duration::from_secs(6));
    assert_eq!(cluster.get(3, "k").outcome, Outcome::Missing);
}

#[test]
fn ttl_change_is_rejected_for_key_with_siblings() {
    let mut cluster = TestCluster::new(5);
    cluster.put(1, "sib/k", "a");
    cluster.put(2, "sib/k", "b");
    let refused = cluster.execute(3, expire("sib/k", Some(TEN_SECONDS))).unwrap();
    assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::TooManySiblings { values: 2 }));

    cluster.execute(1, with_ttl(put("sib/older", "a"), Lifetime::For(TEN_SECONDS)));
    cluster.put(2, "sib/older", "b");
    let removal = cluster.execute(3, expire("sib/older", None)).unwrap();
    assert_eq!(removal.outcome, refused.outcome, "the older value still has a TTL");
}

#[test]
fn register_rejects_ttl() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "reg/k", "a");
    for request in [expire("reg/k", Some(TEN_SECONDS)), with_ttl(put("reg/k", "b"), Lifetime::For(TEN_SECONDS))] {
        let refused = cluster.execute(1, request).unwrap();
        assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::NoExpiry));
    }
    assert_eq!(text(&cluster.get(2, "reg/k")).as_deref(), Some("a"));
}

#[test]
fn replica_with_skewed_clock_removes_no_values() {
    let mut cluster = TestCluster::new(5);
    put_with_ten_second_ttl(&mut cluster, "k");
    let (replicas, hour) = (cluster.replicas("k"), 3_600_000_000);
    cluster.set_wall_clock_offsets(&replicas[..1], hour);
    // By then, all other replicas have removed the value.
    cluster.run_for(Duration::from_secs(1));
    let has_value = |cluster: &TestCluster, id: u32| !cluster.stored_record(id, "k").unwrap().is_deleted();
    assert!(has_value(&cluster, replicas[0]) && !has_value(&cluster, replicas[1]));
    cluster.set_wall_clock_offsets(&replicas[..1], 0);
    cluster.run_for(TEN_SECONDS);
    assert!(!has_value(&cluster, replicas[0]));
}

#[test]
fn restarted_replica_removes_values_that_expired_while_down() {
    let mut cluster = TestCluster::new(5);
    put_with_ten_second_ttl(&mut cluster, "k");
    let replica = cluster.replicas("k")[0];
    cluster.crash(replica);
    cluster.run_for(TEN_SECONDS + TEN_SECONDS);
    cluster.restart(replica);
    assert!(!cluster.stored_record(replica, "k").unwrap().is_deleted());
    cluster.settle();
    assert_eq!(cluster.get(replica, "k").outcome, Outcome::Missing);
    cluster.run_for(TEN_SECONDS);
    assert!(cluster.stored_record(replica, "k").unwrap().is_deleted());
}

#[test]
fn read_of_siblings_reports_their_longest_ttl_only_if_all_have_one() {
    let mut cluster = TestCluster::new(3);
    let mut add = |seconds: Option<u64>| {
        let lifetime = seconds.map_or(Lifetime::Forever, |seconds| Lifetime::For(Duration::from_secs(seconds)));
        cluster.execute(1, with_ttl(put("sib/k", "v"), lifetime));
        cluster.get(1, "sib/k").ttl_max.map(|ttl| ttl.as_micros().div_ceil(10_000_000) * 10)
    };
    assert_eq!([Some(600), Some(60), None, Some(60)].map(&mut add), [None, Some(600), None, None]);
}
