//! Request deduplication in chains: a write with a request ID takes effect once, however often and through whichever
//! node it is retried, and no other write is acknowledged under that ID.

use super::harness::{TestCluster, delete, get, key, put, value, with_request_id, with_ttl};
use super::online_changes::{amend, restart_all};
use bytes::Bytes;
use quorate_core::cluster::{Amendment, Change, ClusterVersion, PartitionChange, Step as ClusterStep};
use quorate_core::io::effect::{Outcome, RequestRefusal};
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::io::message::{Body, ChainMessage};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::config::Config;
use quorate_core::types::dedup::{CLIENT_KEY_BYTES, CLIENTS_MAX, RESULTS_MAX, Results};
use quorate_core::types::id::{Boot, ClientId, ClusterId, Incarnation, NodeId, OperationId};
use quorate_core::types::keyspace::{Consistency, Mode};
use quorate_core::types::limits::{Limit, Limits};
use quorate_core::types::row::{RowKind, RowValue};
use quorate_core::types::time::Duration;
use quorate_core::{Input, wire};

const KEY: &str = "cas/k";
/// Two keys of one partition.
const A: &str = "cas/{p64}a";
const B: &str = "cas/{p64}b";
const EVICTED: Outcome = Outcome::Refused(RequestRefusal::ClientEvicted);
const FORGOTTEN: Outcome = Outcome::Refused(RequestRefusal::IdTooOld);
const REUSED: Outcome = Outcome::Refused(RequestRefusal::IdReused);

/// Returns an increment by client `number` with the given sequence number.
fn add(number: u64, sequence: u64) -> KeyRequest {
    let client = ClientId { incarnation: Incarnation(7), boot: Boot(1), number };
    let id = OperationId::checked(Bytes::from(client.to_string()), sequence);
    let command = Command::Attempt(Attempt { when: Condition::Always, then: Edit::Add(1), tells: false });
    KeyRequest { id, command, ..get(KEY) }
}

/// Gives a request the ID of client 1 with this sequence number.
fn named(sequence: u64, request: KeyRequest) -> KeyRequest {
    KeyRequest { id: add(1, sequence).id, ..request }
}

fn swap(k: &str, when: Condition, value: &'static str) -> KeyRequest {
    KeyRequest { command: Command::Attempt(Attempt { when, then: Edit::Put(value.into()), tells: false }), ..get(k) }
}

/// Leaves the disks as release 0.2.0 would: client rows without fingerprints, and stubs only if `keeps_stubs`.
fn strip_fingerprints(cluster: &mut TestCluster, keeps_stubs: bool) {
    cluster.run_for(Duration::from_secs(1));
    for host in cluster.hosts.values_mut() {
        let mut steps = Vec::new();
        for (range, row_key, value) in host.disk.of_kind(RowKind::Chain) {
            let (row, RowValue::Bytes(bytes)) = (range.row(row_key.clone()), value) else { continue };
            if row_key.len() == CLIENT_KEY_BYTES {
                let (_, fingerprints) = postcard::take_from_bytes::<Results>(bytes).unwrap();
                assert!(!fingerprints.is_empty());
                steps.push(Step::Put { row, value: bytes.slice(..bytes.len() - fingerprints.len()) });
            } else if !keeps_stubs && row_key.iter().any(|byte| *byte != 0) {
                steps.push(Step::Delete { row });
            }
        }
        steps.into_iter().for_each(|step| drop(host.disk.execute(StoreOp::step(step))));
    }
    restart_all(cluster);
}

/// Returns a cluster whose results have no hash of their request.
fn at_version_3() -> TestCluster {
    let mut cluster = TestCluster::at_version(3, Config::default(), ClusterVersion(3));
    cluster.run_for(Duration::from_secs(1));
    cluster
}

fn ask(cluster: &mut TestCluster, on: u32, request: KeyRequest) -> Outcome {
    let call = cluster.submit(on, request);
    cluster.run_for(Duration::from_millis(900));
    cluster.responses[&call].outcome.clone()
}

#[test]
fn retry_on_any_node_returns_original_result() {
    let mut cluster = TestCluster::with_leader(3);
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
    let mut cluster = TestCluster::with_leader(3);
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
    let mut cluster = TestCluster::with_leader(3);
    for sequence in 1..=RESULTS_MAX as u64 + 1 {
        assert_eq!(cluster.execute(1, add(1, sequence)).unwrap().outcome, Outcome::Stored);
    }
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(ask(&mut cluster, 2, add(1, 1)), FORGOTTEN, "the result was evicted by newer requests");
    for number in 2..=CLIENTS_MAX as u64 + 1 {
        assert_eq!(cluster.execute(1, add(number, 1)).unwrap().outcome, Outcome::Stored);
    }
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(ask(&mut cluster, 2, add(1, 17)), EVICTED);
    assert_eq!(ask(&mut cluster, 3, add(2, 1)), Outcome::Stored);
    let written = RESULTS_MAX + 1 + CLIENTS_MAX;
    assert_eq!(value(&cluster.get(3, KEY)), written.to_string());
}

#[test]
fn head_whose_table_lags_does_not_apply_what_an_earlier_head_has_refused() {
    // Without a Raft log, the next head cannot exclude the tail whose commits it does not receive.
    let mut cluster = TestCluster::new(3);
    cluster.hosts.values_mut().for_each(|host| host.node.set_limits(Limits::with(&[(Limit::ChainClients, 1)])));
    let [head, next, tail] = cluster.replicas(KEY)[..] else { panic!("there are three replicas") };
    assert_eq!(ask(&mut cluster, tail, add(1, 1)), Outcome::Stored);

    // The next head stores the update that evicts the client, but does not learn that it has committed.
    cluster.hold(move |to, body| to == next && matches!(body, Body::Chain(ChainMessage::Committed { .. })));
    assert_eq!(ask(&mut cluster, tail, add(2, 1)), Outcome::Stored);
    assert_eq!(ask(&mut cluster, tail, add(1, 2)), EVICTED);

    cluster.crash(head);
    let place = cluster.hosts[&tail].node.cluster().unwrap().locate(&key(KEY)).unwrap();
    let step = ClusterStep::Out { node: NodeId(head) };
    let exclusion = PartitionChange { group: place.group, partition: place.partition, step };
    cluster.commit(&[next, tail], 2, &Change::Partitions(vec![exclusion]));
    let duplicate = cluster.submit(tail, add(1, 2));
    cluster.run_for(Duration::from_millis(50));
    assert!(!cluster.responses.contains_key(&duplicate), "the eviction may still be lost with the new head");

    cluster.hold(|_, _| false);
    cluster.run_for(Duration::from_millis(900));
    assert_eq!(cluster.responses[&duplicate].outcome, EVICTED);
    assert_eq!(value(&cluster.get(tail, KEY)), "2");
}

#[test]
fn unregistered_client_id_is_rejected() {
    let mut cluster = TestCluster::with_leader(3);
    let unregistered = KeyRequest { id: OperationId::checked(Bytes::from_static(b"me"), 1), ..put(KEY, "v") };
    let refused = Outcome::Refused(RequestRefusal::NotRegistered);
    assert_eq!(cluster.execute(1, unregistered).unwrap().outcome, refused);
    assert_eq!(value(&cluster.get(1, KEY)), "(missing)");
}

#[test]
fn id_reused_for_another_write_is_refused() {
    let mut cluster = TestCluster::with_leader(3);
    let expiring = |value| with_ttl(put(A, value), Lifetime::For(Duration::from_secs(900)));
    let writes = [put(A, "v"), put(B, "v"), put(A, "w"), put(A, ""), expiring("v"), delete(A), delete(B)];
    for (sequence, first) in (1..).zip(&writes) {
        let version = cluster.execute(1, named(sequence, first.clone())).unwrap().version;
        // The second round finds the result in the table instead of among the unapplied updates.
        for _ in 0..2 {
            for (on, second) in (1..=3).cycle().zip(&writes) {
                let response = cluster.execute(on, named(sequence, second.clone())).unwrap();
                match first == second {
                    true => assert_eq!((response.outcome, response.version), (Outcome::Stored, version)),
                    false => assert_eq!(response.outcome, REUSED, "{second:?} after {first:?}"),
                }
            }
            cluster.run_for(Duration::from_secs(1));
        }
        assert_eq!(cluster.get(2, &first.key.to_string()).version, version);
    }
}

#[test]
fn id_reused_for_another_edit_is_refused_by_every_head() {
    let mut cluster = TestCluster::with_leader(3);
    let edit = |then| named(1, KeyRequest { command: Command::Attempt(Attempt::unconditional(then)), ..get(KEY) });
    assert_eq!(ask(&mut cluster, 1, edit(Edit::Add(5))), Outcome::Stored);
    // Each node fails in turn, and rejoins.
    for victim in 1..=3 {
        let other = victim % 3 + 1;
        cluster.crash(victim);
        (1..=3).filter(|id| *id != victim).for_each(|id| cluster.lose_connection(id, victim));
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(ask(&mut cluster, other, edit(Edit::Add(5))), Outcome::Stored);
        for then in [Edit::Add(7), Edit::Append("5".into()), Edit::Put("5".into())] {
            assert_eq!(ask(&mut cluster, other, edit(then)), REUSED);
        }
        cluster.restart(victim);
        cluster.heal();
        cluster.run_for(Duration::from_secs(5));
    }
    assert_eq!(value(&cluster.get(1, KEY)), "5");
}

#[test]
fn addition_from_before_version_4_is_not_taken_for_any_other() {
    let mut cluster = at_version_3();
    assert_eq!(ask(&mut cluster, 1, add(1, 1)), Outcome::Stored);
    assert_eq!(ask(&mut cluster, 1, named(2, put(A, "v"))), Outcome::Stored);
    (1..=3).for_each(|id| cluster.handle(id, Input::DiskVersionRaised(ClusterVersion(4))));
    amend(&mut cluster, Amendment::Finalize { version: ClusterVersion(4) });
    assert_eq!(ask(&mut cluster, 2, add(1, 1)), FORGOTTEN);
    assert_eq!(ask(&mut cluster, 2, named(2, put(A, "v"))), Outcome::Stored);
    assert_eq!(value(&cluster.get(1, KEY)), "1");
}

#[test]
fn id_of_a_failed_condition_is_refused_for_another_write() {
    let mut cluster = TestCluster::with_leader(3);
    let failing = |k| named(1, swap(k, Condition::Present, "v"));
    for on in 1..=3 {
        assert_eq!(ask(&mut cluster, on, failing(A)), Outcome::Unmet { held: None });
        assert_eq!(ask(&mut cluster, on, failing(B)), REUSED);
        assert_eq!(ask(&mut cluster, on, named(1, put(A, "v"))), REUSED);
    }
}

#[test]
fn reused_id_is_an_error_through_a_node_outside_the_chain() {
    let mut cluster = TestCluster::one_partition(Mode::Chain, false);
    let [.., outsider] = cluster.roles();
    assert_eq!(ask(&mut cluster, outsider, named(1, put(A, "v"))), Outcome::Stored);
    assert_eq!(ask(&mut cluster, outsider, named(1, put(B, "v"))), REUSED);
    assert_eq!(ask(&mut cluster, outsider, named(1, put(A, "v"))), Outcome::Stored);
    assert_eq!(value(&cluster.get(outsider, B)), "(missing)");
}

#[test]
fn reused_id_is_named_to_a_node_outside_the_chain() {
    let mut cluster = TestCluster::with_leader(4);
    let outsider = (1..=4).find(|id| !cluster.replicas(A).contains(id)).unwrap();
    assert_eq!(ask(&mut cluster, outsider, named(1, put(A, "v"))), Outcome::Stored);
    cluster.hold(|_, body| matches!(body, Body::Chain(ChainMessage::Answer { .. })));
    let call = cluster.submit(outsider, named(1, put(B, "v")));
    cluster.deliver();
    let (from, _, answer) = cluster.hold(|_, _| false).remove(0);
    let frame = wire::encode(ClusterId(7), 0, &answer).into_bytes();
    cluster.receive(outsider, from, wire::decode_whole(ClusterId(7), frame).unwrap());
    assert_eq!(cluster.responses[&call].outcome, REUSED);
}

#[test]
fn id_taken_while_a_write_waits_for_its_read_is_not_used_twice() {
    let mut cluster = TestCluster::with_leader(3);
    let head = cluster.replicas(A)[0];
    cluster.hosts.get_mut(&head).unwrap().is_storage_stalled = true;
    let waiting = cluster.submit(head, named(1, swap(A, Condition::Absent, "v")));
    let overtaking = cluster.submit(head, named(1, put(B, "v")));
    cluster.deliver();
    cluster.hosts.get_mut(&head).unwrap().is_storage_stalled = false;
    cluster.release_storage(head);
    cluster.run_for(Duration::from_millis(900));
    assert_eq!([waiting, overtaking].map(|call| cluster.responses[&call].outcome.clone()), [REUSED, Outcome::Stored]);
    assert_eq!(value(&cluster.get(head, A)), "(missing)");
}

#[test]
fn reuse_is_told_from_a_retry_after_restarts_and_by_a_head_that_joined_later() {
    let mut cluster = TestCluster::one_partition(Mode::Chain, false);
    let [a, b, c, joiner] = cluster.roles();
    assert_eq!(ask(&mut cluster, a, named(1, put(A, "first"))), Outcome::Stored);
    cluster.put(a, A, "second");
    cluster.move_to([joiner, b, c]);
    cluster.run_until(|cluster| cluster.is_settled(joiner));
    // Each member that fails rejoins as the tail.
    for victim in [b, c] {
        cluster.crash(victim);
        cluster.lose_connection(joiner, victim);
        cluster.run_for(Duration::from_secs(4));
        cluster.restart(victim);
        cluster.heal();
        cluster.run_for(Duration::from_secs(4));
    }
    for _ in 0..2 {
        for on in [joiner, b, c] {
            assert_eq!(ask(&mut cluster, on, named(1, put(A, "first"))), Outcome::Stored);
            assert_eq!(ask(&mut cluster, on, named(1, put(B, "first"))), REUSED);
        }
        assert_eq!(value(&cluster.get(a, A)), "second");
        restart_all(&mut cluster);
    }
}

#[test]
fn result_without_a_fingerprint_is_verified_by_its_stub_or_the_record() {
    for keeps_stubs in [true, false] {
        let mut cluster = at_version_3();
        assert_eq!(ask(&mut cluster, 1, named(1, put(A, "overwritten"))), Outcome::Stored);
        assert_eq!(ask(&mut cluster, 1, named(2, put(A, "v"))), Outcome::Stored);
        assert_eq!(ask(&mut cluster, 1, named(3, swap(A, Condition::Absent, "w"))), Outcome::Unmet { held: None });
        strip_fingerprints(&mut cluster, keeps_stubs);
        let retried = if keeps_stubs { Outcome::Stored } else { FORGOTTEN };
        assert_eq!(ask(&mut cluster, 2, named(1, put(A, "overwritten"))), retried);
        assert_eq!(ask(&mut cluster, 2, named(2, put(A, "v"))), Outcome::Stored);
        assert_eq!(ask(&mut cluster, 2, named(2, put(A, "w"))), REUSED);
        assert_eq!(ask(&mut cluster, 2, named(2, put(B, "v"))), if keeps_stubs { REUSED } else { FORGOTTEN });
        assert_eq!(ask(&mut cluster, 2, named(3, swap(A, Condition::Absent, "w"))), Outcome::Unmet { held: None });
        assert_eq!(ask(&mut cluster, 2, named(3, put(B, "v"))), REUSED);
        assert_eq!([A, B].map(|k| value(&cluster.get(3, k))), ["v", "(missing)"]);
    }
}

#[test]
fn client_id_from_a_future_boot_is_rejected() {
    let mut cluster = TestCluster::with_leader(3);
    let issuer = cluster.hosts[&1].node.sender().unwrap();
    for on in 1..=3 {
        for (ahead, expected) in [(0, Outcome::Stored), (1, Outcome::Refused(RequestRefusal::NotRegistered))] {
            let client = ClientId { incarnation: issuer.incarnation, boot: Boot(issuer.boot.0 + ahead), number: 1 };
            let id = OperationId::checked(Bytes::from(client.to_string()), 1);
            assert_eq!(ask(&mut cluster, on, KeyRequest { id, ..put(KEY, "v") }), expected);
        }
    }
}

#[test]
fn put_is_limited_by_its_coordinator_and_growth_by_the_head() {
    let mut cluster = TestCluster::new(3);
    let [head, other, _] = cluster.replicas(A)[..] else { panic!("there are three replicas") };
    cluster.crash(head);
    cluster.restart_with(head, Config { value_bytes_max: 4, ..super::harness::scripted_config() });
    cluster.run_for(Duration::from_secs(1));
    let too_large = Outcome::Refused(RequestRefusal::ValueTooLarge { bytes: 8, bytes_max: 4 });
    assert_eq!(ask(&mut cluster, head, put(A, "too long")), too_large);
    assert_eq!(ask(&mut cluster, other, put(A, "too long")), Outcome::Stored);
    let append = Command::Attempt(Attempt::unconditional(Edit::Append("!".into())));
    assert_eq!(ask(&mut cluster, other, KeyRequest { command: append, ..put(A, "") }), Outcome::Unmet { held: None });
    assert_eq!(value(&cluster.get(other, A)), "too long");
}

#[test]
fn quorum_write_that_reuses_an_id_does_not_get_the_other_version() {
    let mut cluster = TestCluster::new(3);
    for k in ["k", "sib/k"] {
        let sequence = k.len() as u64;
        let version = cluster.execute(1, with_request_id(put(k, "v"), sequence)).unwrap().version;
        let mut send = |request| cluster.execute(1, with_request_id(request, sequence)).unwrap();
        assert_eq!(send(with_ttl(put(k, "v"), Lifetime::For(Duration::from_secs(9)))).outcome, REUSED);
        let invalid = |value| KeyRequest { consistency: Consistency::Replicas(9), ..put(k, value) };
        let (retry, reuse) = (send(invalid("v")), send(invalid("w")));
        assert_eq!((retry.outcome, retry.version), (Outcome::Unknown, version));
        assert!(matches!(reuse.outcome, Outcome::Refused(_)) && reuse.version.is_absent(), "{reuse:?}");
    }
}

#[test]
fn client_rows_of_updates_that_commit_together_are_split_over_records() {
    const RECORD_BYTES_MAX: usize = 4_096;
    let mut cluster = TestCluster::with(3, Config { record_bytes_max: RECORD_BYTES_MAX as u32, ..Config::default() });
    cluster.run_for(Duration::from_secs(1));
    let head = cluster.replicas(KEY)[0];
    cluster.hold(|_, body| matches!(body, Body::Chain(ChainMessage::Committed { .. })));
    for client in 0..200 {
        cluster.execute(head, add(client, 1));
    }
    cluster.hosts.get_mut(&head).unwrap().is_storage_stalled = true;
    cluster.hold(|_, _| false);

    let put_bytes = |step: &Step| if let Step::Put { row, value } = step { row.key.len() + value.len() } else { 0 };
    let mut records = Vec::new();
    for _ in 0..200 {
        cluster.run_for(Duration::from_millis(10));
        while let Some((_, op)) = cluster.hosts[&head].pending_storage.front() {
            if let StoreOp::Apply { steps } = op {
                records.push(steps.iter().map(put_bytes).sum::<usize>());
            }
            cluster.complete_next_storage_op(head);
        }
    }
    assert!(records.iter().sum::<usize>() > 2 * RECORD_BYTES_MAX, "{records:?}");
    assert!(records.iter().all(|bytes| *bytes <= RECORD_BYTES_MAX), "{records:?}");
}
