//! Overload tests: a value is not sent behind its own first copy, and a long send queue refuses new writes.

use super::chain_regions;
use super::harness::{TestCluster, put};
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::{Backlog, Input, SendQueue};
use quorate_core::io::message::{Body, ChainMessage, ReplicaRequest};
use quorate_core::types::config::server_defaults;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;
use std::assert_matches;

const STEP_MILLIS: u64 = 50;

fn running() -> TestCluster {
    let mut cluster = TestCluster::with_leader(3);
    cluster.run_for(Duration::from_secs(1));
    cluster
}

fn large_value() -> String {
    "v".repeat(50_000)
}

fn has_value(body: &Body) -> bool {
    matches!(body, Body::Replica(ReplicaRequest::Store { .. }) | Body::Chain(ChainMessage::Append { .. }))
}

/// Reports for `steps` that the queues of `node` hold `bytes`, whose first has been there all along, and send 1 MB/s.
fn run_with_backlog(cluster: &mut TestCluster, node: u32, peers: &[u32], bytes: u64, steps: u64) {
    for step in 0..steps {
        let large = Some(Backlog { bytes, age: Duration::from_millis(STEP_MILLIS * step) });
        for &peer in peers {
            let queue = SendQueue { large, sent_bytes: 50_000, ..SendQueue::default() };
            cluster.handle(node, Input::PeerQueue { peer: NodeId(peer), queue });
        }
        cluster.run_for(Duration::from_millis(STEP_MILLIS));
    }
}

#[test]
fn value_that_waits_in_the_queue_is_sent_once() {
    for key in ["k", "cas/k"] {
        let mut cluster = running();
        let replicas = cluster.replicas(key);
        cluster.put(replicas[0], key, "warm");
        cluster.hold(|_, body| has_value(body));
        let call = cluster.submit(replicas[0], put(key, &large_value()));
        cluster.deliver();
        let copies = cluster.held.len();

        run_with_backlog(&mut cluster, replicas[0], &replicas[1..], 100_000, 16);
        assert!(copies > 0);
        assert_eq!(cluster.hold(|_, _| false).len(), copies, "{key}");
        cluster.deliver();
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored, "{key}");
    }
}

#[test]
fn value_is_sent_again_only_after_its_receiver_has_missed_it() {
    for key in ["k", "cas/k"] {
        let mut cluster = running();
        let head = cluster.replicas(key)[0];
        cluster.put(head, key, "warm");
        cluster.hold(|_, body| has_value(body));
        cluster.dropped_kind = Some("Missing");
        let call = cluster.submit(head, put(key, &large_value()));
        cluster.deliver();
        cluster.held.clear();

        cluster.run_for(Duration::from_millis(400));
        assert_eq!(cluster.hold(|_, _| false), [], "{key}");
        cluster.dropped_kind = None;
        cluster.run_for(Duration::from_millis(550));
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored, "{key}");
    }
}

#[test]
fn write_is_refused_only_while_it_would_wait_too_long_for_its_quorum() {
    for (key, long_queues, is_refused) in [("k", 1, false), ("k", 2, true), ("cas/k", 1, true)] {
        let mut cluster = running();
        let replicas = cluster.replicas(key);
        cluster.put(replicas[0], key, "warm");
        run_with_backlog(&mut cluster, replicas[0], &replicas[1..=long_queues], 900_000, 5);
        let outcome = cluster.put(replicas[0], key, &large_value()).outcome;
        assert_eq!(matches!(outcome, Outcome::Overloaded { .. }), is_refused, "{key}: {outcome:?}");
        assert_eq!(cluster.put(replicas[0], key, "small values overtake").outcome, Outcome::Stored);

        for &peer in &replicas[1..] {
            cluster.handle(replicas[0], Input::PeerQueue { peer: NodeId(peer), queue: SendQueue::default() });
        }
        assert_eq!(cluster.put(replicas[0], key, &large_value()).outcome, Outcome::Stored);
    }
}

#[test]
fn other_coordinators_accept_writes_as_soon_as_a_queue_has_drained() {
    let mut cluster = running();
    let [head, next, tail] = cluster.replicas("cas/k")[..] else { panic!() };
    run_with_backlog(&mut cluster, head, &[next], 1_900_000, 8);
    assert_matches!(cluster.put(tail, "cas/k", &large_value()).outcome, Outcome::Overloaded { .. });

    cluster.handle(head, Input::PeerQueue { peer: NodeId(next), queue: SendQueue::default() });
    cluster.deliver();
    assert_eq!(cluster.put(tail, "cas/k", &large_value()).outcome, Outcome::Stored);
}

#[test]
fn heartbeat_that_overtakes_a_value_does_not_make_its_queue_seem_slow() {
    let mut cluster = running();
    let [head, next, _] = cluster.replicas("cas/k")[..] else { panic!() };
    for (millis, sent_bytes) in [(0, 0), (STEP_MILLIS, 100)] {
        cluster.run_for(Duration::from_millis(millis));
        let large = Some(Backlog { bytes: 50_000, age: Duration::from_millis(millis) });
        let queue = SendQueue { large, sent_bytes, ..SendQueue::default() };
        cluster.handle(head, Input::PeerQueue { peer: NodeId(next), queue });
    }
    assert_eq!(cluster.put(head, "cas/k", &large_value()).outcome, Outcome::Stored);
}

#[test]
fn coordinator_with_a_full_link_refuses_a_flood_before_the_queues_show_it() {
    for (backlog_steps, is_refused) in [(0, false), (5, true)] {
        let mut cluster = running();
        let [head, next, _] = cluster.replicas("cas/k")[..] else { panic!() };
        run_with_backlog(&mut cluster, head, &[next], 50_000, backlog_steps);
        let calls: Vec<u64> = (0..20).map(|_| cluster.submit(head, put("cas/k", &large_value()))).collect();
        cluster.deliver();

        let outcome = |at: usize| &cluster.responses[&calls[at]].outcome;
        assert_eq!(outcome(2), &Outcome::Stored);
        assert_eq!(matches!(outcome(19), Outcome::Overloaded { .. }), is_refused);
    }
}

#[test]
fn writes_that_are_crossing_a_long_distance_do_not_count_as_a_flood() {
    let accepted = |round_trip_millis| {
        let mut cluster = chain_regions::running("abc", 3, server_defaults(true));
        chain_regions::set_round_trip(&mut cluster, round_trip_millis);
        let [head, next, _] = chain_regions::serving(&cluster, 1)[..] else { panic!() };
        run_with_backlog(&mut cluster, head, &[next], 50_000, 5);

        let write = || put(chain_regions::KEY, &large_value());
        let calls: Vec<u64> = (0..40).map(|_| cluster.submit(head, write())).collect();
        cluster.run_for(Duration::from_secs(2));
        let outcomes = || calls.iter().map(|call| &cluster.responses[call].outcome);
        assert!(outcomes().all(|outcome| matches!(outcome, Outcome::Stored | Outcome::Overloaded { .. })));
        outcomes().filter(|outcome| **outcome == Outcome::Stored).count()
    };

    // The head expects a write to take 400 ms, and has seen its link send five values in 200 ms.
    assert_eq!(accepted(200), accepted(0) + 10);
}
