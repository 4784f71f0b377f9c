//! Of the removals that compete for one value, at most one is told that it has removed it.

use super::harness::{TestCluster, get, put, scripted_config};
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::io::message::{Body, ReplicaReply, ReplicaRequest};
use quorate_core::types::time::Duration;

const KEYS: [&str; 3] = ["k", "reg/k", "sib/k"];
const SECOND: Duration = Duration::from_secs(1);

fn remove(k: &str) -> KeyRequest {
    KeyRequest { command: Command::Remove { context: None }, ..get(k) }
}

fn count(cluster: &TestCluster, calls: &[u64], outcome: Outcome) -> usize {
    calls.iter().filter(|call| cluster.responses[call].outcome == outcome).count()
}

#[test]
fn exactly_one_of_many_removals_wins() {
    for k in KEYS {
        let mut cluster = TestCluster::with_leader(5);
        cluster.put(1, k, "token");
        let calls: Vec<u64> = (0..20).map(|number| cluster.submit(1 + number % 5, remove(k))).collect();
        cluster.run_for(SECOND);

        assert_eq!([Outcome::Stored, Outcome::Missing].map(|it| count(&cluster, &calls, it)), [1, 19], "{k}");
        assert_eq!(cluster.get(2, k).outcome, Outcome::Missing);
    }
}

#[test]
fn nodes_that_disagree_on_the_first_replica_get_at_most_one_winner() {
    for k in KEYS {
        let mut cluster = TestCluster::with_leader(3);
        cluster.put(1, k, "token");
        let [first, second, _] = cluster.replicas(k)[..] else { unreachable!() };
        cluster.partition(&[first], &[second]);
        cluster.lose_connection(second, first);

        // Both have found the value before either deletes it.
        cluster.hold(|_, body| matches!(body, Body::ReplicaReply(ReplicaReply::Found { .. })));
        let calls = [first, second].map(|id| cluster.submit(id, remove(k)));
        cluster.deliver();
        cluster.hold(|_, _| false);
        cluster.run_for(Duration::from_secs(5));

        assert_eq!(count(&cluster, &calls, Outcome::Stored), 1, "{k}");
    }
}

#[test]
fn removal_wins_with_a_replica_that_has_missed_the_value() {
    for k in KEYS {
        let mut cluster = TestCluster::with_leader(3);
        let [first, second, third] = cluster.replicas(k)[..] else { unreachable!() };
        cluster.block_incoming(second);
        assert_eq!(cluster.put(first, k, "token").outcome, Outcome::Stored);
        cluster.heal();
        cluster.crash(third);

        assert_eq!(cluster.execute(first, remove(k)).unwrap().outcome, Outcome::Stored, "{k}");
    }
}

#[test]
fn vote_is_repeated_if_its_reply_is_lost() {
    let mut cluster = TestCluster::with_leader(3);
    cluster.put(1, "k", "token");
    let [first, second, third] = cluster.replicas("k")[..] else { unreachable!() };
    cluster.hold(|_, body| matches!(body, Body::ReplicaReply(ReplicaReply::Deleted { .. })));
    let call = cluster.submit(first, remove("k"));
    cluster.deliver();

    assert_eq!(cluster.hold(|_, _| false).len(), 2);
    for replica in [second, third] {
        cluster.take_in_flight(replica, first);
    }
    cluster.run_for(SECOND);
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
}

#[test]
fn removal_that_a_concurrent_put_overtakes_removes_that_value() {
    let mut cluster = TestCluster::with_leader(3);
    cluster.put(1, "k", "old");
    let [first, second, _] = cluster.replicas("k")[..] else { unreachable!() };
    cluster.hold(|_, body| matches!(body, Body::Replica(ReplicaRequest::Store { record, .. }) if record.is_deleted()));
    let call = cluster.submit(first, remove("k"));
    cluster.deliver();
    assert_eq!(cluster.execute(second, put("k", "new")).unwrap().outcome, Outcome::Stored);

    cluster.hold(|_, _| false);
    cluster.run_for(SECOND);
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    assert_eq!(cluster.get(2, "k").outcome, Outcome::Missing);
}

#[test]
fn count_follows_the_query_before_cluster_version_4() {
    let mut cluster = TestCluster::at_version(4, scripted_config(), ClusterVersion(3));
    for k in KEYS {
        for via in 1..=4 {
            cluster.put(1, k, "token");
            let outcomes = [(); 2].map(|()| cluster.execute(via, remove(k)).unwrap().outcome);
            assert_eq!(outcomes, [Outcome::Stored, Outcome::Missing], "{k} via {via}");
        }
    }
}
