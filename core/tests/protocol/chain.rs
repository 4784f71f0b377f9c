//! Chain replication tests: total order of updates, conditional writes evaluated once, and membership changes.

use std::assert_matches;

use super::harness::{TestCluster, delete, get, key, put, value};
use bytes::Bytes;
use quorate_core::IdentityStatus;
use quorate_core::cluster::{Change, ClusterState, Stage};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::{Command, Input, KeyRequest};
use quorate_core::io::message::Body;
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::config::{Config, Member};
use quorate_core::types::id::{GroupId, NodeId, PartitionId};
use quorate_core::types::time::Duration;

const KEY: &str = "cas/k";

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn attempt(when: Condition, then: Edit) -> KeyRequest {
    KeyRequest { command: Command::Attempt(Attempt { when, then, tells: true }), ..get(KEY) }
}

/// Returns `Ok` with the previous value, or `Err` with the current value if the condition failed.
fn cas_result(response: &ClientResponse) -> Result<Option<Bytes>, Option<Bytes>> {
    match &response.outcome {
        Outcome::Changed { before } => Ok(before.clone()),
        Outcome::Unmet { held } => Err(held.clone()),
        other => panic!("{other:?}"),
    }
}

/// Returns the serving members of the key's chain, in the view of node `on`.
fn serving(cluster: &TestCluster, on: u32) -> Vec<u32> {
    let state: &ClusterState = cluster.hosts[&on].node.cluster().unwrap();
    let place = state.locate(&key(KEY)).unwrap();
    state.replicas(place.group, place.partition).chain().serving.iter().map(|node| node.0).collect()
}

/// Crashes a node and notifies the others that it is unreachable.
pub(super) fn crash(cluster: &mut TestCluster, id: u32) {
    cluster.crash(id);
    let others: Vec<u32> = cluster.ids().into_iter().filter(|other| *other != id).collect();
    others.into_iter().for_each(|other| cluster.lose_connection(other, id));
}

#[test]
fn write_is_visible_on_every_node() {
    let mut cluster = TestCluster::with_raft(4);
    cluster.run_for(Duration::from_secs(1));
    for (round, on) in [1, 2, 3, 4].into_iter().enumerate() {
        let written = cluster.put(on, KEY, &format!("v{round}"));
        assert_eq!(
            (written.outcome, written.acks, written.version.hlc.as_ticks()),
            (Outcome::Stored, 3, round as u64 + 1)
        );
        for reader in 1..=4 {
            assert_eq!(value(&cluster.get(reader, KEY)), format!("v{round}"));
        }
    }
    assert_eq!(cluster.execute(3, delete(KEY)).unwrap().outcome, Outcome::Stored);
    assert_eq!(value(&cluster.get(1, KEY)), "(missing)");
    cluster.run_for(Duration::from_secs(1));
    for id in cluster.replicas(KEY) {
        assert!(cluster.stored_record(id, KEY).unwrap().is_deleted(), "the deletion is applied on n{id}");
    }
}

#[test]
fn exactly_one_concurrent_compare_and_set_wins() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    let absent = |text: &str| attempt(Condition::Absent, Edit::Put(bytes(text)));
    let calls: Vec<u64> = (1..=3).map(|on| cluster.submit(on, absent(&format!("n{on}")))).collect();
    cluster.deliver();
    let results: Vec<_> = calls.iter().map(|call| cas_result(&cluster.responses[call])).collect();
    assert_eq!(results.iter().filter(|result| **result == Ok(None)).count(), 1);
    let winner = bytes(&value(&cluster.get(1, KEY)));
    assert!(results.iter().filter_map(|result| result.clone().err()).all(|held| held == Some(winner.clone())));

    let version = cluster.get(2, KEY).version;
    let swap = |when, text| attempt(when, Edit::Put(bytes(text)));
    assert_eq!(cas_result(&cluster.execute(2, swap(Condition::Version(version), "7")).unwrap()), Ok(Some(winner)));
    assert_eq!(cas_result(&cluster.execute(1, swap(Condition::Version(version), "8")).unwrap()), Err(Some(bytes("7"))));
    assert_eq!(
        cas_result(&cluster.execute(3, attempt(Condition::Always, Edit::Add(5))).unwrap()),
        Ok(Some(bytes("7")))
    );
    assert_eq!(value(&cluster.get(1, KEY)), "12");
}

#[test]
fn conditional_write_outside_a_chain_is_rejected() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    let non_chain_request = KeyRequest { key: key("k"), ..attempt(Condition::Absent, Edit::Delete) };
    assert_eq!(cluster.execute(1, non_chain_request).unwrap().outcome, Outcome::Refused(RequestRefusal::NotAChain));
}

#[test]
fn crashed_member_is_removed_and_rejoins_as_tail() {
    for at in 0..3 {
        let mut cluster = TestCluster::with_raft(3);
        cluster.run_for(Duration::from_secs(1));
        let victim = serving(&cluster, 1)[at];
        let others: Vec<u32> = (1..=3).filter(|id| *id != victim).collect();
        cluster.put(others[0], KEY, "before");
        crash(&mut cluster, victim);
        let call = cluster.submit(others[0], put(KEY, "meanwhile"));
        cluster.run_for(Duration::from_millis(900));
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored, "the write succeeds without chain member {at}");
        assert_eq!(serving(&cluster, others[1]).len(), 2);
        assert_eq!(value(&cluster.get(others[1], KEY)), "meanwhile");

        cluster.restart(victim);
        cluster.heal();
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(serving(&cluster, victim).last(), Some(&victim), "the node rejoins as the tail");
        cluster.put(others[0], KEY, "after");
        assert_eq!(value(&cluster.get(victim, KEY)), "after");
        // It also has the writes it missed, in case it is the last member left.
        others.iter().for_each(|other| crash(&mut cluster, *other));
        assert_eq!(cluster.stored_record(victim, KEY).map(|record| record.is_deleted()), Some(false));
    }
}

#[test]
fn request_takes_effect_once_despite_head_crash() {
    let mut cluster = TestCluster::with_raft(4);
    cluster.run_for(Duration::from_secs(1));
    let chain = serving(&cluster, 1);
    let outside = (1..=4).find(|id| !chain.contains(id)).unwrap();
    let add = || attempt(Condition::Always, Edit::Add(1));
    // The second member receives the update, and all further messages are lost.
    let call = cluster.submit(outside, add());
    cluster.deliver_between(outside, chain[0]);
    cluster.deliver_between(chain[0], chain[1]);
    cluster.drop_in_flight();
    crash(&mut cluster, chain[0]);
    cluster.run_for(Duration::from_millis(1_500));
    let outcome = &cluster.responses[&call].outcome;
    // The previous value is no longer known, so the outcome is indeterminate.
    assert_matches!(outcome, Outcome::Unknown);
    assert_eq!(value(&cluster.get(outside, KEY)), "1");
    assert_eq!(cas_result(&cluster.execute(outside, add()).unwrap()), Ok(Some(bytes("1"))));
}

#[test]
fn isolated_member_serves_no_stale_reads() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "old");
    for isolated in 1..=3 {
        let others: Vec<u32> = (1..=3).filter(|id| *id != isolated).collect();
        cluster.partition(&[isolated], &others);
        for other in &others {
            cluster.lose_connection(isolated, *other);
            cluster.lose_connection(*other, isolated);
        }
        let text = format!("without n{isolated}");
        let call = cluster.submit(others[0], put(KEY, &text));
        cluster.run_for(Duration::from_millis(900));
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
        let call = cluster.submit(isolated, get(KEY));
        cluster.run_for(Duration::from_millis(1_200));
        let refused = Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 });
        assert_eq!(cluster.responses[&call].outcome, refused, "isolated n{isolated} must not serve the read");
        cluster.heal();
        cluster.run_for(Duration::from_secs(4));
        assert_eq!(value(&cluster.get(isolated, KEY)), text);
        assert_eq!(serving(&cluster, isolated).len(), 3);
    }
}

#[test]
fn member_that_is_cut_off_answers_no_read_by_default_even_if_its_clock_stands_still() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "old");
    cluster.get(1, KEY);
    cluster.run_for(Duration::from_millis(100));
    assert_eq!(value(&cluster.get(1, KEY)), "old");

    cluster.partition(&[1], &[2, 3]);
    let read = cluster.submit(1, get(KEY));
    cluster.deliver();
    assert!(!cluster.responses.contains_key(&read));
}

#[test]
fn lease_allows_local_reads_and_blocks_writes_until_it_expires() {
    let mut cluster = TestCluster::with(3, Config { lease: Duration::from_millis(250), ..Config::default() });
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "old");
    for isolated in 1..=3 {
        // The first read makes the node acquire a lease.
        cluster.get(isolated, KEY);
        cluster.run_for(Duration::from_millis(200));
        let old = value(&cluster.get(isolated, KEY));
        let others: Vec<u32> = (1..=3).filter(|id| *id != isolated).collect();
        cluster.partition(&[isolated], &others);
        for other in &others {
            cluster.lose_connection(isolated, *other);
            cluster.lose_connection(*other, isolated);
        }
        let text = format!("without n{isolated}");
        let write = cluster.submit(others[0], put(KEY, &text));
        let (mut local_reads, mut is_written) = (0, false);
        for _ in 0..100 {
            cluster.run_for(Duration::from_millis(10));
            is_written |= cluster.responses.contains_key(&write);
            let read = cluster.submit(isolated, get(KEY));
            let answer = cluster.responses.get(&read).map(value);
            assert!(
                !is_written || answer.is_none(),
                "n{isolated} returned {answer:?} after n{} completed a write",
                others[0]
            );
            assert!(answer.is_none_or(|answer| answer == old));
            local_reads += u32::from(cluster.responses.contains_key(&read));
        }
        assert!(
            local_reads >= 5 && is_written,
            "expected local reads under the lease and then a completed write; got {local_reads} reads"
        );
        cluster.heal();
        cluster.run_for(Duration::from_secs(4));
        assert_eq!((value(&cluster.get(isolated, KEY)), serving(&cluster, isolated).len()), (text, 3));
    }
}

#[test]
fn any_member_resumes_after_whole_chain_crashes() {
    assert_matches!(write_to_resumed_member(2), Outcome::Unavailable(_), "it would be on one disk");
    assert_eq!(write_to_resumed_member(1), Outcome::Stored);
}

fn write_to_resumed_member(chain_members_min: u8) -> Outcome {
    let mut cluster = TestCluster::with(5, Config { chain_members_min, ..Config::default() });
    cluster.run_for(Duration::from_secs(1));
    cluster.record_chain_minimum();
    let chain = serving(&cluster, 1);
    let outside: Vec<u32> = (1..=5).filter(|id| !chain.contains(id)).collect();
    cluster.put(outside[0], KEY, "kept");
    chain.iter().for_each(|id| crash(&mut cluster, *id));
    // Three of the five voters are up again. Two chain members stay down.
    cluster.restart(chain[2]);
    for other in &outside {
        cluster.handle(*other, quorate_core::Input::PeerBack { peer: quorate_core::types::id::NodeId(chain[2]) });
    }
    for id in [chain[0], chain[1]] {
        cluster.lose_connection(chain[2], id);
    }
    cluster.run_for(Duration::from_secs(4));
    assert_eq!(serving(&cluster, outside[0]), [chain[2]]);
    assert_eq!(value(&cluster.get(outside[1], KEY)), "kept");
    cluster.put(outside[1], KEY, "new").outcome
}

#[test]
fn chain_keyspaces_have_their_own_group() {
    let cluster = TestCluster::with_raft(3);
    let state = cluster.hosts[&1].node.cluster().unwrap();
    let chains: Vec<GroupId> = state.groups().map(|(group, _)| group).filter(|group| state.is_chain(*group)).collect();
    assert_eq!(chains.len(), 1);
    assert!(state.keyspaces_of(chains[0]).all(|keyspace| keyspace.prefix == "cas/"));
    assert_eq!(state.replicas(chains[0], PartitionId(0)).chain().serving.len(), 3);
}

#[test]
fn duplicate_update_causes_no_retransmission() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    let [head, next, _] = serving(&cluster, 1)[..] else { panic!("all three members are serving") };
    let write = |cluster: &mut TestCluster, text| {
        cluster.submit(head, put(KEY, text));
        cluster.deliver_between(head, head);
        let sent = cluster.take_in_flight(head, next).into_iter();
        sent.filter(|message| !matches!(message.body, Body::Overlap(_))).collect::<Vec<_>>()
    };
    let first = write(&mut cluster, "one");
    let second = write(&mut cluster, "two");
    assert_eq!((first.len(), second.len()), (1, 1));
    // The first update is duplicated while the second is still in flight.
    for _ in 0..2 {
        cluster.receive(next, head, first[0].clone());
    }
    cluster.deliver_between(next, head);
    assert_eq!(
        cluster.take_in_flight(head, next).len(),
        0,
        "a duplicate ack must not cause a retransmission, which would cause another ack"
    );
    cluster.receive(next, head, second[0].clone());
    cluster.deliver();
    assert_eq!(value(&cluster.get(next, KEY)), "two");
}

#[test]
fn slow_member_is_removed_temporarily() {
    for at in 1..3 {
        // A disk that stalls for a whole request timeout would be excluded as broken.
        let config = Config { request_timeout: Duration::from_secs(10), ..Config::default() };
        let mut cluster = TestCluster::with(3, config);
        cluster.run_for(Duration::from_secs(1));
        let chain = serving(&cluster, 1);
        let (head, slow) = (chain[0], chain[at]);
        cluster.put(head, KEY, "before");
        // Stall its disk. It still sends and receives messages.
        cluster.hosts.get_mut(&slow).unwrap().is_storage_stalled = true;
        cluster.submit(head, put(KEY, "slow"));
        cluster.run_for(Duration::from_millis(1_000));
        assert_eq!(serving(&cluster, head).len(), 3, "a brief stall does not remove the member");
        cluster.run_for(Duration::from_millis(1_500));
        assert_eq!(serving(&cluster, head).len(), 2);
        assert_eq!(cluster.put(head, KEY, "after").outcome, Outcome::Stored);
        cluster.hosts.get_mut(&slow).unwrap().is_storage_stalled = false;
        cluster.release_storage(slow);
        cluster.run_for(Duration::from_secs(40));
        assert_eq!(serving(&cluster, head).last(), Some(&slow), "the member rejoins as the tail");
    }
}

#[test]
fn replica_stays_out_while_the_head_finds_their_link_slow() {
    let mut cluster = TestCluster::with_leader(3);
    let [head, middle, tail] = serving(&cluster, 1)[..] else { panic!() };
    let write_through_tail = |cluster: &mut TestCluster| {
        let (within, wall) = (Duration::from_millis(400), cluster.wall_clock(tail));
        (0..3).for_each(|_| cluster.handle(head, Input::PeerWallClock { peer: NodeId(tail), within, wall }));
        // The head's answer shows the tail that their link works.
        cluster.submit(tail, put(KEY, "v"));
        cluster.run_for(Duration::from_millis(100));
    };
    let epoch = |cluster: &TestCluster| {
        let state = cluster.hosts[&middle].node.cluster().unwrap();
        let place = state.locate(&key(KEY)).unwrap();
        state.replicas(place.group, place.partition).epoch
    };

    for _ in 0..50 {
        if serving(&cluster, middle).contains(&tail) {
            write_through_tail(&mut cluster);
        }
    }
    assert_eq!(serving(&cluster, middle), [head, middle]);
    let before = epoch(&cluster);
    (0..50).for_each(|_| write_through_tail(&mut cluster));
    assert_eq!(epoch(&cluster), before, "no join is begun and aborted");

    // The late replies have raised its penalty too.
    cluster.run_for(Duration::from_secs(35));
    assert_eq!(serving(&cluster, middle), [head, middle, tail]);
}

/// A head that was paused must not conclude that the other members are slow. It would remove them for half a minute and
/// be the only member left, so its next pause would block all clients.
#[test]
fn paused_head_removes_no_members() {
    // A disk that stalls for a whole request timeout would be reported as broken.
    let mut cluster = TestCluster::with(3, Config { request_timeout: Duration::from_secs(10), ..Config::default() });
    cluster.run_for(Duration::from_secs(1));
    let chain = serving(&cluster, 1);
    cluster.hosts.get_mut(&chain[1]).unwrap().is_storage_stalled = true;
    cluster.submit(chain[0], put(KEY, "under way"));
    cluster.run_for(Duration::from_millis(100));
    cluster.pause(chain[0]);
    cluster.run_for(Duration::from_millis(1_500));
    cluster.resume(chain[0]);
    // It sees that the others are alive before it receives the ack it is waiting for.
    cluster.run_for(Duration::from_millis(100));
    cluster.hosts.get_mut(&chain[1]).unwrap().is_storage_stalled = false;
    cluster.release_storage(chain[1]);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(serving(&cluster, chain[0]), chain);
    assert_eq!(value(&cluster.get(chain[2], KEY)), "under way");
}

#[test]
fn removed_node_answers_pending_requests() {
    let mut cluster = TestCluster::with_raft(4);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "1");
    cluster.propose(1, &Change::Leave { node: NodeId(4), is_lost: false });
    // A last-moment read is forwarded by a node that the others already ignore.
    let mut calls = Vec::new();
    while cluster.hosts[&4].node.standing() == IdentityStatus::Member {
        calls.push(cluster.submit(4, get(KEY)));
        cluster.run_for(Duration::from_millis(2));
        assert!(calls.len() < 50_000, "the node leaves the cluster");
    }
    cluster.run_for(Duration::from_secs(2));
    let unanswered = calls.iter().filter(|call| !cluster.responses.contains_key(call));
    assert_eq!(unanswered.count(), 0, "unanswered requests out of {}", calls.len());
}

/// An asymmetric partition: the node receives nothing, but its own messages arrive. It appears alive to the others,
/// while all others appear down to it.
#[test]
fn member_that_sends_but_cannot_receive_is_removed() {
    for at in 0..3 {
        let mut cluster = TestCluster::with_raft(5);
        cluster.run_for(Duration::from_secs(1));
        let chain = serving(&cluster, 1);
        let unreachable_node = chain[at];
        let outside = cluster.ids().into_iter().find(|id| !chain.contains(id)).unwrap();
        cluster.put(outside, KEY, "before");
        cluster.block_incoming(unreachable_node);
        cluster.submit(unreachable_node, put(KEY, "unanswered"));
        let long_timeout_put = KeyRequest { timeout: Some(Duration::from_secs(10)), ..put(KEY, "after") };
        let call = cluster.submit(outside, long_timeout_put);
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(
            cluster.responses[&call].outcome,
            Outcome::Stored,
            "the write succeeds without n{unreachable_node}, at position {at} of the chain"
        );
        cluster.run_for(Duration::from_secs(3));
        let rest: Vec<u32> = chain.iter().copied().filter(|id| *id != unreachable_node).collect();
        assert_eq!(serving(&cluster, outside), rest, "the faulty node must not remove other members");
    }
}

/// Clients write occasionally to each of hundreds of partitions. A committed update that waits to be applied must not
/// count toward the waiting time of the next one.
#[test]
#[ignore = "slow"]
fn idle_partition_does_not_trigger_member_removal() {
    let mut cluster = TestCluster::with_many_partitions();
    cluster.run_for(Duration::from_secs(1));
    let epoch = |cluster: &TestCluster| cluster.hosts[&1].node.cluster().unwrap().epoch();
    let before = epoch(&cluster);
    for round in 0..10 {
        for key in 0..500 {
            cluster.submit(1, put(&format!("{key}"), &format!("{round}")));
            if key % 10 == 0 {
                cluster.run_for(Duration::from_millis(10));
            }
        }
    }
    assert_eq!(epoch(&cluster), before, "no chain member was removed");
}

#[test]
fn row_fetch_retries_back_off() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    let chain = serving(&cluster, 1);
    crash(&mut cluster, chain[2]);
    cluster.submit(chain[0], put(KEY, "meanwhile"));
    cluster.run_for(Duration::from_secs(1));
    cluster.dropped_kind = Some("Rows");
    cluster.restart(chain[2]);
    cluster.heal();
    cluster.delivered.clear();
    cluster.run_for(Duration::from_secs(10));
    let requests = cluster.delivered.iter().filter(|kind| kind.name() == "FetchRows").count();
    // There are 16 partitions. Without backoff there would be 480 requests.
    assert!((16..240).contains(&requests), "{requests}");
}

#[test]
fn member_that_loses_disk_while_joining_is_readmitted() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "v");
    crash(&mut cluster, 3);
    cluster.run_for(Duration::from_secs(3));
    cluster.dropped_kind = Some("Rows");
    cluster.restart(3);
    let join = |cluster: &TestCluster| {
        let state = cluster.hosts[&1].node.cluster().unwrap();
        let place = state.locate(&key(KEY)).unwrap();
        let replicas = state.replicas(place.group, place.partition);
        (replicas.chain().joins, replicas.stage())
    };
    cluster.run_until(|cluster| join(cluster).0 == Some(NodeId(3)));
    // Admit the new incarnation before any node has detected the failure of the old one.
    cluster.restart_wiped(3, 777);
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(3), "z", "r3");
    cluster.propose(1, &Change::Admit { member, address: String::new(), incarnation });
    assert_eq!(join(&cluster), (None, Stage::Settled), "the admission ends the join of the old incarnation");

    cluster.dropped_kind = None;
    cluster.run_for(Duration::from_secs(10));
    assert_eq!((serving(&cluster, 1).len(), cluster.hosts[&3].node.rebuilding_partitions()), (3, 0));
}

#[test]
fn single_chain_write_may_take_the_whole_write_limit() {
    let mut cluster = TestCluster::with(3, Config { waiting_bytes_max: 100, ..Config::default() });
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.put(1, KEY, &"v".repeat(100)).outcome, Outcome::Stored);
}

#[test]
fn many_lost_updates_are_resent_together() {
    for sender in 0..2 {
        let mut cluster = TestCluster::with_leader(3);
        let chain = serving(&cluster, 1);
        cluster.block(chain[sender], chain[sender + 1]);
        let calls: Vec<u64> = (0..20).map(|_| cluster.submit(chain[0], put(KEY, "v"))).collect();
        cluster.deliver();
        cluster.heal();

        cluster.run_for(Duration::from_millis(500));
        let is_stored = |call| cluster.responses.get(call).is_some_and(|it| it.outcome == Outcome::Stored);
        assert!(calls.iter().all(is_stored), "lost after member {sender}");
    }
}
