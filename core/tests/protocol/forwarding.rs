//! Write forwarding tests: a node that cannot assign a version forwards the write to a replica, and relays the result
//! to its client.

use super::harness::{TestCluster, get, put, scripted_config, value, with_request_id};
use quorate_core::io::effect::{CoordinatorNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::io::message::{Body, ForwardMessage, Message};
use quorate_core::types::config::Config;
use quorate_core::types::time::Duration;
use quorate_core::types::version::Version;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster and a key that node 1 does not replicate. Node 1 has just restarted, so its HLC is half a second
/// ahead of its wall clock.
fn cluster_with_restarted_node() -> (TestCluster, String) {
    let mut cluster = TestCluster::new(5);
    cluster.put(1, "warm", "up");
    cluster.crash(1);
    cluster.restart(1);
    cluster.settle();
    let k = (0..).map(|number| format!("k{number}")).find(|k| !cluster.replicas(k).contains(&1)).unwrap();
    (cluster, k)
}

/// Sets a timeout too short to wait until the clock is usable.
fn with_short_timeout(request: KeyRequest) -> KeyRequest {
    KeyRequest { timeout: Some(Duration::from_millis(300)), ..request }
}

/// Returns the number of versions assigned by all nodes.
fn versions_assigned(cluster: &TestCluster) -> usize {
    let notices = cluster.hosts.values().flat_map(|host| &host.notices);
    notices.filter(|notice| matches!(notice, Notice::Coordinator(CoordinatorNotice::Chosen { .. }))).count()
}

fn is_write(message: &Message) -> bool {
    matches!(message.body, Body::Forward(ForwardMessage::Write { .. }))
}

#[test]
fn write_that_cannot_wait_for_clock_is_forwarded_to_replica() {
    let (mut cluster, k) = cluster_with_restarted_node();
    let (replica, before) = (cluster.replicas(&k)[0], versions_assigned(&cluster));
    let stored = cluster.execute(1, with_short_timeout(put(&k, "a"))).expect("the write completes without waiting");
    assert_eq!((stored.outcome, stored.acks), (Outcome::Stored, 2));
    assert_eq!(stored.version.dot.actor.node.0, replica);
    assert_eq!((value(&cluster.get(4, &k)), versions_assigned(&cluster)), ("a".into(), before + 1));
    // A write with a long enough timeout waits for the local clock instead of depending on another node.
    let call = cluster.submit(1, put(&k, "b"));
    cluster.run_for(SECOND);
    assert_eq!(cluster.responses[&call].version.dot.actor.node.0, 1);
}

#[test]
fn duplicate_forwarded_write_takes_effect_once() {
    let (mut cluster, k) = cluster_with_restarted_node();
    let (replica, before) = (cluster.replicas(&k)[0], versions_assigned(&cluster));
    let call = cluster.submit(1, with_short_timeout(put(&k, "a")));
    let forwarded = cluster.take_in_flight(1, replica);
    assert!(forwarded.iter().all(is_write) && forwarded.len() == 1);
    for message in [&forwarded[0], &forwarded[0]] {
        cluster.receive(replica, 1, message.clone());
    }
    cluster.deliver();
    let answer = cluster.responses[&call].clone();
    assert_eq!(answer.outcome, Outcome::Stored);
    // Deliver another duplicate after the write has completed and been overwritten.
    cluster.put(replica, &k, "b");
    cluster.receive(replica, 1, forwarded[0].clone());
    cluster.deliver();
    assert_eq!((value(&cluster.get(4, &k)), versions_assigned(&cluster)), ("b".into(), before + 2));
    // After a restart the replica cannot know whether it executed the write, so it does nothing.
    cluster.crash(replica);
    cluster.restart(replica);
    cluster.settle();
    cluster.receive(replica, 1, forwarded[0].clone());
    cluster.deliver();
    assert_eq!((value(&cluster.get(4, &k)), versions_assigned(&cluster)), ("b".into(), before + 2));
}

#[test]
fn lost_reply_gives_unknown_outcome_and_retry_is_deduplicated() {
    let (mut cluster, k) = cluster_with_restarted_node();
    let (replica, before) = (cluster.replicas(&k)[0], versions_assigned(&cluster));
    let request = with_short_timeout(with_request_id(put(&k, "a"), 1));
    let call = cluster.submit(1, request.clone());
    cluster.deliver_between(1, replica);
    cluster.partition(&[1], &[replica]);
    cluster.run_for(SECOND);
    let unknown = &cluster.responses[&call];
    assert_eq!(
        (&unknown.outcome, unknown.version),
        (&Outcome::Unknown, Version::ABSENT),
        "the replica's reply with the version never arrived"
    );
    cluster.heal();
    let retry = cluster.execute(1, request).expect("the replica remembers the write");
    assert_eq!((retry.outcome, versions_assigned(&cluster)), (Outcome::Stored, before + 1));
}

#[test]
fn forwarded_write_completes_when_connection_is_lost() {
    let (mut cluster, k) = cluster_with_restarted_node();
    let replicas = cluster.replicas(&k);
    let call = cluster.submit(1, with_short_timeout(put(&k, "a")));
    cluster.lose_connection(1, replicas[1]);
    assert!(!cluster.responses.contains_key(&call));
    cluster.lose_connection(1, replicas[0]);
    assert_eq!(cluster.responses[&call].outcome, Outcome::Unknown);
}

#[test]
fn rejected_forward_is_retried_on_next_replica() {
    let (mut cluster, k) = cluster_with_restarted_node();
    let replicas = cluster.replicas(&k);
    // Restart two replicas, so that their clocks are unusable too.
    for &replica in &replicas[..2] {
        cluster.put(replica, "warm", "up");
        cluster.crash(replica);
        cluster.restart(replica);
    }
    cluster.settle();
    let stored = cluster.execute(1, with_short_timeout(put(&k, "a"))).expect("the write completes without waiting");
    assert_eq!((stored.outcome, stored.version.dot.actor.node.0), (Outcome::Stored, replicas[2]));
    // If no replica can assign a version, the write fails quickly and definitely.
    cluster.put(replicas[2], "warm", "up");
    cluster.crash(replicas[2]);
    cluster.restart(replicas[2]);
    cluster.settle();
    let failed = cluster.execute(1, with_short_timeout(put(&k, "b"))).expect("the write completes without waiting");
    assert_eq!(failed.outcome, Outcome::Unavailable(Unavailable::Starting));
    cluster.run_for(SECOND);
    assert_eq!(value(&cluster.execute(4, get(&k)).unwrap()), "a");
}

#[test]
fn duplicate_of_evicted_request_is_not_executed() {
    let config = Config { remembered_operations_max: 1, ..scripted_config() };
    let mut cluster = TestCluster::with(5, config);
    cluster.put(1, "warm", "up");
    cluster.crash(1);
    cluster.restart(1);
    cluster.settle();
    let k = (0..).map(|number| format!("k{number}")).find(|k| !cluster.replicas(k).contains(&1)).unwrap();
    let replica = cluster.replicas(&k)[0];
    cluster.submit(1, with_short_timeout(put(&k, "a")));
    let first = cluster.take_in_flight(1, replica);
    cluster.receive(replica, 1, first[0].clone());
    cluster.deliver();
    for text in ["b", "c"] {
        assert_eq!(cluster.execute(1, with_short_timeout(put(&k, text))).unwrap().outcome, Outcome::Stored);
    }
    let before = versions_assigned(&cluster);
    cluster.receive(replica, 1, first[0].clone());
    cluster.deliver();
    assert_eq!((value(&cluster.get(4, &k)), versions_assigned(&cluster)), ("c".into(), before));
}
