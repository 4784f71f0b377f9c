//! Sibling tests: a value is superseded only by a write whose causal context covers it.

use super::harness::{TestCluster, delete, get, put, scripted_config, with_context, with_request_id, with_version};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::types::config::Config;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;
use quorate_core::types::version::CausalContext;

const KEY: &str = "sib/k";

/// Returns the values in a response, sorted.
fn values(answer: &ClientResponse) -> Vec<String> {
    let Outcome::Values(values) = &answer.outcome else { return Vec::new() };
    let mut values: Vec<String> = values.iter().map(|value| String::from_utf8(value.to_vec()).unwrap()).collect();
    values.sort();
    values
}

/// Returns the key's replicas and the two other nodes of a five-node cluster.
fn replicas(cluster: &TestCluster) -> (Vec<u32>, Vec<u32>) {
    let replicas = cluster.replicas(KEY);
    let others = (1..=5).filter(|id| !replicas.contains(id)).collect();
    (replicas, others)
}

#[test]
fn concurrent_writes_become_siblings_until_merged() {
    let mut cluster = TestCluster::new(5);
    for (coordinator, text) in [(1, "a"), (4, "b")] {
        assert_eq!(cluster.put(coordinator, KEY, text).outcome, Outcome::Stored);
    }
    let read = cluster.get(2, KEY);
    assert_eq!(values(&read), ["a", "b"]);
    let merged = cluster.execute(3, with_context(put(KEY, "ab"), read.context.clone())).unwrap();
    assert_eq!(merged.outcome, Outcome::Stored);
    assert!(merged.version > read.version, "the merged version is higher than all that it supersedes");
    assert_eq!(values(&cluster.get(5, KEY)), ["ab"]);
}

#[test]
fn value_outside_context_survives_write() {
    let mut cluster = TestCluster::new(5);
    cluster.put(1, KEY, "a");
    let read = cluster.get(1, KEY);
    cluster.put(2, KEY, "b");
    cluster.execute(3, with_context(put(KEY, "c"), read.context.clone())).unwrap();
    assert_eq!(values(&cluster.get(4, KEY)), ["b", "c"]);
    // Each of one client's successive writes supersedes only the previous one.
    let mut seen = CausalContext::EMPTY;
    for number in 0..20 {
        let written = cluster.execute(1 + number % 5, with_context(put(KEY, "mine"), seen.clone())).unwrap();
        seen = written.context;
    }
    assert_eq!(values(&cluster.get(1, KEY)), ["b", "c", "mine"]);
}

#[test]
fn context_of_newest_only_read_supersedes_only_that_value() {
    let mut cluster = TestCluster::new(5);
    ["a", "b", "c"].into_iter().for_each(|text| drop(cluster.put(1, KEY, text)));
    let read = |context| KeyRequest { command: Command::Get { context, newest_only: true }, ..get(KEY) };
    let response = cluster.execute(2, read(None)).unwrap();
    let all = values(&response);
    let Outcome::Values(found) = &response.outcome else { panic!("expected three values") };
    let newest = String::from_utf8(found.first.to_vec()).unwrap();
    cluster.execute(3, with_context(put(KEY, "d"), response.context.clone())).unwrap();
    let mut remaining: Vec<String> = all.into_iter().filter(|text| *text != newest).collect();
    remaining.push("d".to_owned());
    assert_eq!(values(&cluster.get(4, KEY)), remaining);
    // A read with that context succeeds and returns all current values.
    assert_eq!(cluster.execute(5, read(Some(response.context))).unwrap().outcome.clone(), cluster.get(5, KEY).outcome);
}

#[test]
fn only_first_writes_wait_for_unreachable_replica() {
    let mut cluster = TestCluster::new(5);
    (1..=5).for_each(|via| drop(cluster.put(via, KEY, "a")));
    let (replicas, others) = replicas(&cluster);
    // Do not notify the other nodes of the partition.
    let rest: Vec<u32> = (1..=5).filter(|&id| id != replicas[0]).collect();
    cluster.partition(&[replicas[0]], &rest);
    let via = others[0];
    let first_calls: Vec<_> = (0..8).map(|_| cluster.submit(via, put(KEY, "b"))).collect();
    cluster.run_for(Duration::from_secs(2));
    assert!(first_calls.iter().all(|call| cluster.responses.contains_key(call)));
    for _ in 0..8 {
        let call = cluster.submit(via, put(KEY, "c"));
        cluster.run_for(Duration::from_millis(20));
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    }
}

#[test]
fn delete_removes_its_context_or_else_all_values_on_quorum() {
    let mut cluster = TestCluster::new(5);
    cluster.put(1, KEY, "a");
    let read = cluster.get(1, KEY);
    cluster.put(2, KEY, "b");
    cluster.execute(3, with_context(delete(KEY), read.context.clone())).unwrap();
    assert_eq!(values(&cluster.get(4, KEY)), ["b"]);
    cluster.put(1, KEY, "c");
    cluster.execute(5, delete(KEY)).unwrap();
    assert_eq!(cluster.get(4, KEY).outcome, Outcome::Missing);
    cluster.put(3, KEY, "d");
    assert_eq!(values(&cluster.get(2, KEY)), ["d"]);
}

#[test]
fn put_is_not_replicated_before_its_dot_is_durable() {
    let mut cluster = TestCluster::new(5);
    let replica = replicas(&cluster).0[0];
    // Write once first, so that the next write does not wait for a reservation of sequence numbers.
    cluster.put(replica, KEY, "a");
    cluster.hosts.get_mut(&replica).unwrap().is_storage_stalled = true;
    let call = cluster.submit(replica, KeyRequest { consistency: Consistency::One, ..put(KEY, "b") });
    cluster.deliver();
    assert!(!cluster.responses.contains_key(&call));
    assert_eq!(values(&cluster.execute(replica % 5 + 1, get(KEY)).unwrap()), ["a"]);
    // The client gets an unknown outcome, without a version.
    cluster.run_for(Duration::from_secs(2));
    let answer = &cluster.responses[&call];
    assert_eq!((&answer.outcome, answer.version.is_absent()), (&Outcome::Unknown, true));
    cluster.hosts.get_mut(&replica).unwrap().is_storage_stalled = false;
    cluster.release_storage(replica);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(
        values(&cluster.get(replica % 5 + 1, KEY)),
        ["a", "b"],
        "the write completes after its client has timed out"
    );
}

#[test]
fn retry_with_request_id_creates_one_sibling() {
    let mut cluster = TestCluster::new(5);
    let (replicas, others) = replicas(&cluster);
    for coordinator in [replicas[0], others[0]] {
        let request = with_request_id(put(KEY, "once"), u64::from(coordinator));
        let first = cluster.execute(coordinator, request.clone()).unwrap();
        let retry = cluster.execute(coordinator, request).unwrap();
        assert_eq!((retry.outcome, retry.version), (Outcome::Stored, first.version));
    }
    assert_eq!(values(&cluster.get(1, KEY)), ["once", "once"], "one sibling per coordinator");
}

#[test]
fn retry_without_context_supersedes_same_values() {
    let mut cluster = TestCluster::new(5);
    cluster.put(1, KEY, "a");
    let read = cluster.get(1, KEY);
    let first = cluster.execute(2, with_context(put(KEY, "b"), read.context.clone())).unwrap();
    let retry = cluster.execute(4, with_version(put(KEY, "b"), first.version)).unwrap();
    assert_eq!((retry.outcome, retry.version), (Outcome::Stored, first.version));
    assert_eq!(values(&cluster.get(3, KEY)), ["b"]);
}

/// A retry need not repeat the original context. The context returned by the retry must still cover what the write
/// superseded.
#[test]
fn context_from_retry_covers_superseded_values() {
    let mut cluster = TestCluster::new(5);
    let (replicas, others) = replicas(&cluster);
    cluster.put(replicas[0], KEY, "a");
    let (stale, rest) = (replicas[2], [replicas[0], replicas[1], others[0], others[1]]);
    cluster.partition(&[stale], &rest);
    let deletion = with_request_id(delete(KEY), 7);
    assert_eq!(cluster.execute(replicas[0], deletion.clone()).unwrap().outcome, Outcome::Stored);
    let retry = cluster.execute(replicas[0], deletion).unwrap();
    // The replica that missed the deletion assigns the next dot, and cannot send its record to any other node.
    let next = KeyRequest { consistency: Consistency::One, ..with_context(put(KEY, "b"), retry.context) };
    assert_eq!(cluster.execute(stale, next).unwrap().outcome, Outcome::Stored);
    cluster.heal();
    cluster.run_for(Duration::from_secs(30));
    let held = |replica: &u32| cluster.stored_record(*replica, KEY).cloned();
    assert_eq!(held(&replicas[0]), held(&stale));
    assert_eq!(values(&cluster.get(others[0], KEY)), ["b"]);
}

#[test]
fn retry_succeeds_once_originating_replica_is_reachable() {
    let mut cluster = TestCluster::new(5);
    let (replicas, others) = replicas(&cluster);
    let rest: Vec<u32> = cluster.ids().into_iter().filter(|&id| id != replicas[0]).collect();
    // Write once before the partition, so that the next write needs no reservation or extra round trip.
    cluster.put(replicas[0], KEY, "a");
    let call = cluster.submit(replicas[0], put(KEY, "b"));
    cluster.partition(&[replicas[0]], &rest);
    cluster.run_for(Duration::from_secs(3));
    let first = cluster.responses[&call].clone();
    assert_eq!(first.outcome, Outcome::Unknown);
    let retry = with_version(put(KEY, "b"), first.version);
    // No reachable replica has the write, so its outcome is still unknown.
    let call = cluster.submit(others[0], retry.clone());
    cluster.run_for(Duration::from_secs(3));
    let during_partition = &cluster.responses[&call];
    assert_eq!((&during_partition.outcome, during_partition.version), (&Outcome::Unknown, first.version));
    cluster.heal();
    let healed = cluster.execute(others[0], retry).unwrap();
    assert_eq!((healed.outcome, healed.version), (Outcome::Stored, first.version));
    assert_eq!(values(&cluster.get(others[1], KEY)), ["a", "b"]);
}

#[test]
#[ignore = "slow"]
fn context_stays_small_under_writes_without_reads() {
    let mut cluster = TestCluster::new(5);
    let other = replicas(&cluster).1[0];
    let mut seen = [CausalContext::EMPTY, CausalContext::EMPTY];
    for number in 0..6_000 {
        // Two clients alternate, so each has seen only every other write.
        let context = &mut seen[number % 2];
        let written =
            cluster.execute(other, with_context(put(KEY, &format!("v{}", number % 2)), context.clone())).unwrap();
        assert_eq!(written.outcome, Outcome::Stored);
        *context = written.context;
    }
    assert!(seen[0].to_bytes().len() < 300, "{} bytes", seen[0].to_bytes().len());
    assert_eq!(values(&cluster.get(1, KEY)), ["v0", "v1"]);
}

#[test]
fn sibling_limit_rejects_puts_until_merge() {
    let mut cluster = TestCluster::with(5, Config { siblings_max: 2, ..scripted_config() });
    let other = replicas(&cluster).1[0];
    for text in ["a", "b"] {
        assert_eq!(cluster.put(other, KEY, text).outcome, Outcome::Stored);
    }
    // A forwarding coordinator returns the same details as a replica.
    for via in [replicas(&cluster).0[0], other] {
        let refused = cluster.execute(via, put(KEY, "c")).unwrap();
        assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::TooManySiblings { values: 2 }), "via n{via}");
    }
    let read = cluster.get(1, KEY);
    assert_eq!(values(&read), ["a", "b"]);
    assert_eq!(
        cluster.execute(other, with_context(put(KEY, "ab"), read.context.clone())).unwrap().outcome,
        Outcome::Stored
    );
    assert_eq!(cluster.put(other, KEY, "c").outcome, Outcome::Stored);
    assert_eq!(values(&cluster.get(1, KEY)), ["ab", "c"]);
}

#[test]
fn context_from_other_keyspace_mode_supersedes_nothing() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, KEY, "a");
    let other = cluster.put(1, "plain", "x");
    cluster.execute(2, with_context(put(KEY, "b"), other.context.clone())).unwrap();
    assert_eq!(values(&cluster.get(3, KEY)), ["a", "b"]);
}

#[test]
fn record_above_the_write_limit_is_replicated() {
    let mut cluster = TestCluster::with(3, Config { waiting_bytes_max: 100, ..scripted_config() });
    for number in 0..5 {
        assert_eq!(cluster.put(1, KEY, &number.to_string().repeat(80)).outcome, Outcome::Stored);
    }
    assert_eq!(values(&cluster.get(2, KEY)).len(), 5);
}
