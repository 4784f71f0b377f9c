//! Request deduplication in chains: a write with a request ID takes effect once, however often and through whichever
//! node it is retried.

use crate::harness::{TestCluster, get, put, value};
use bytes::Bytes;
use quorate_core::io::effect::{Outcome, RequestRefusal};
use quorate_core::io::input::{ClientRequest, Command};
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::dedup::{CLIENTS_MAX, RESULTS_MAX};
use quorate_core::types::id::{Boot, ClientId, Incarnation, OperationId};
use quorate_core::types::time::Duration;

const KEY: &str = "cas/k";

/// Returns an increment by client `number` with the given sequence number.
fn add(number: u64, sequence: u64) -> ClientRequest {
    let client = ClientId { incarnation: Incarnation(7), boot: Boot(1), number };
    let id = OperationId::checked(Bytes::from(client.to_string()), sequence);
    let command = Command::Attempt(Attempt { when: Condition::Always, then: Edit::Add(1), tells: false });
    ClientRequest { id, command, ..get(KEY) }
}

fn started() -> TestCluster {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    cluster
}

fn ask(cluster: &mut TestCluster, on: u32, request: ClientRequest) -> Outcome {
    let call = cluster.submit(on, request);
    cluster.run_for(Duration::from_millis(900));
    cluster.responses[&call].outcome.clone()
}

#[test]
fn retry_on_any_node_returns_original_result() {
    let mut cluster = started();
    for on in [1, 2, 3, 1] {
        assert_eq!(cluster.execute(on, add(1, 1)).unwrap().outcome, Outcome::Stored);
    }
    assert_eq!(value(&cluster.get(1, KEY)), "1");
    // Send the same request to all nodes concurrently, plus one from another client.
    let mut calls: Vec<u64> = (1..=3).map(|on| cluster.submit(on, add(1, 2))).collect();
    calls.push(cluster.submit(2, add(2, 2)));
    cluster.run_for(Duration::from_millis(900));
    assert!(calls.iter().all(|call| cluster.responses[call].outcome == Outcome::Stored));
    assert_eq!(value(&cluster.get(1, KEY)), "3");
}

#[test]
fn deduplication_survives_failover_and_restart() {
    let mut cluster = started();
    assert_eq!(cluster.execute(1, add(1, 1)).unwrap().outcome, Outcome::Stored);
    for victim in 1..=3 {
        cluster.crash(victim);
        let others: Vec<u32> = (1..=3).filter(|id| *id != victim).collect();
        others.iter().for_each(|other| cluster.lose_connection(*other, victim));
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(ask(&mut cluster, others[0], add(1, 1)), Outcome::Stored);
        assert_eq!(ask(&mut cluster, others[1], add(1, 1 + u64::from(victim))), Outcome::Stored);
        cluster.restart(victim);
        cluster.heal();
        cluster.run_for(Duration::from_secs(3));
    }
    // Every node has been down once, and has caught up on the results.
    for on in 1..=3 {
        assert_eq!(ask(&mut cluster, on, add(1, 2)), Outcome::Stored);
        assert_eq!(value(&cluster.get(on, KEY)), "4");
    }
    // Restart all nodes, so that the results must come from disk.
    (1..=3).for_each(|id| cluster.crash(id));
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.heal();
    cluster.run_for(Duration::from_secs(4));
    assert_eq!(ask(&mut cluster, 2, add(1, 4)), Outcome::Stored);
    assert_eq!(value(&cluster.get(1, KEY)), "4");
}

#[test]
fn retry_of_evicted_request_is_not_executed() {
    let mut cluster = started();
    for sequence in 1..=RESULTS_MAX as u64 + 1 {
        assert_eq!(cluster.execute(1, add(1, sequence)).unwrap().outcome, Outcome::Stored);
    }
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(ask(&mut cluster, 2, add(1, 1)), Outcome::Unknown, "the result was evicted by newer requests");
    for number in 2..=CLIENTS_MAX as u64 + 1 {
        assert_eq!(cluster.execute(1, add(number, 1)).unwrap().outcome, Outcome::Stored);
    }
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(ask(&mut cluster, 2, add(1, 17)), Outcome::Unknown, "the client was evicted by newer clients");
    assert_eq!(ask(&mut cluster, 3, add(2, 1)), Outcome::Stored);
    let written = RESULTS_MAX + 1 + CLIENTS_MAX;
    assert_eq!(value(&cluster.get(3, KEY)), written.to_string());
}

#[test]
fn unregistered_client_id_is_rejected() {
    let mut cluster = started();
    let unregistered = ClientRequest { id: OperationId::checked(Bytes::from_static(b"me"), 1), ..put(KEY, "v") };
    let refused = Outcome::Refused(RequestRefusal::NotRegistered);
    assert_eq!(cluster.execute(1, unregistered).unwrap().outcome, refused);
    assert_eq!(value(&cluster.get(1, KEY)), "(missing)");
}
