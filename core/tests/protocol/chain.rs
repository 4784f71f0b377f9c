//! Chain replication tests: total order of updates, conditional writes evaluated once, and membership changes.

use crate::harness::{Cluster, delete, get, key, put, value};
use bytes::Bytes;
use quorate_core::Standing;
use quorate_core::cluster::{Change, ClusterState};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::{ClientRequest, Command};
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::config::Member;
use quorate_core::types::id::{GroupId, NodeId, PartitionId};
use quorate_core::types::time::Duration;

const KEY: &str = "cas/k";

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn attempt(when: Condition, then: Edit) -> ClientRequest {
    ClientRequest { command: Command::Attempt(Attempt { when, then, tells: true }), ..get(KEY) }
}

/// Returns `Ok` with the previous value, or `Err` with the current value if the condition failed.
fn told(response: &ClientResponse) -> Result<Option<Bytes>, Option<Bytes>> {
    match &response.outcome {
        Outcome::Changed { before } => Ok(before.clone()),
        Outcome::Unmet { held } => Err(held.clone()),
        other => panic!("{other:?}"),
    }
}

/// Returns the serving members of the key's chain, in the view of node `on`.
fn serving(cluster: &Cluster, on: u32) -> Vec<u32> {
    let state: &ClusterState = cluster.hosts[&on].node.cluster().unwrap();
    let place = state.place(&key(KEY)).unwrap();
    state.replicas(place.group, place.partition).chain().serving.iter().map(|node| node.0).collect()
}

/// Crashes a node and notifies the others that it is unreachable.
fn crash(cluster: &mut Cluster, id: u32) {
    cluster.crash(id);
    let others: Vec<u32> = cluster.ids().into_iter().filter(|other| *other != id).collect();
    others.into_iter().for_each(|other| cluster.lose(other, id));
}

#[test]
fn every_node_reads_what_any_node_has_written() {
    let mut cluster = Cluster::deciding(4);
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
    assert_eq!(cluster.answer(3, delete(KEY)).unwrap().outcome, Outcome::Stored);
    assert_eq!(value(&cluster.get(1, KEY)), "(missing)");
    cluster.run_for(Duration::from_secs(1));
    for id in cluster.homes(KEY) {
        assert!(cluster.held(id, KEY).unwrap().is_deleted(), "the deletion is applied on n{id}");
    }
}

#[test]
fn of_all_who_compare_and_set_one_wins() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    let absent = |text: &str| attempt(Condition::Absent, Edit::Put(bytes(text)));
    let calls: Vec<u64> = (1..=3).map(|on| cluster.ask(on, absent(&format!("n{on}")))).collect();
    cluster.deliver();
    let ends: Vec<_> = calls.iter().map(|call| told(&cluster.answers[call])).collect();
    assert_eq!(ends.iter().filter(|end| **end == Ok(None)).count(), 1);
    let winner = bytes(&value(&cluster.get(1, KEY)));
    assert!(ends.iter().filter_map(|end| end.clone().err()).all(|held| held == Some(winner.clone())));

    let version = cluster.get(2, KEY).version;
    let swap = |when, text| attempt(when, Edit::Put(bytes(text)));
    assert_eq!(told(&cluster.answer(2, swap(Condition::Version(version), "7")).unwrap()), Ok(Some(winner)));
    assert_eq!(told(&cluster.answer(1, swap(Condition::Version(version), "8")).unwrap()), Err(Some(bytes("7"))));
    assert_eq!(told(&cluster.answer(3, attempt(Condition::Always, Edit::Add(5))).unwrap()), Ok(Some(bytes("7"))));
    assert_eq!(value(&cluster.get(1, KEY)), "12");
}

#[test]
fn what_a_chain_does_not_do_is_refused() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    let elsewhere = ClientRequest { key: key("k"), ..attempt(Condition::Absent, Edit::Delete) };
    let refused = |cluster: &mut Cluster, request| cluster.answer(1, request).unwrap().outcome;
    assert_eq!(refused(&mut cluster, elsewhere), Outcome::Refused(RequestRefusal::NotAChain));
    let expire = crate::harness::expire(KEY, None);
    assert_eq!(refused(&mut cluster, expire), Outcome::Refused(RequestRefusal::NoExpiry));
}

#[test]
fn whoever_dies_is_left_out_and_comes_back() {
    for at in 0..3 {
        let mut cluster = Cluster::deciding(3);
        cluster.run_for(Duration::from_secs(1));
        let dies = serving(&cluster, 1)[at];
        let others: Vec<u32> = (1..=3).filter(|id| *id != dies).collect();
        cluster.put(others[0], KEY, "before");
        crash(&mut cluster, dies);
        let call = cluster.ask(others[0], put(KEY, "meanwhile"));
        cluster.run_for(Duration::from_millis(900));
        assert_eq!(cluster.answers[&call].outcome, Outcome::Stored, "the write succeeds without chain member {at}");
        assert_eq!(serving(&cluster, others[1]).len(), 2);
        assert_eq!(value(&cluster.get(others[1], KEY)), "meanwhile");

        cluster.restart(dies);
        cluster.heal();
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(serving(&cluster, dies).last(), Some(&dies), "the node rejoins as the tail");
        cluster.put(others[0], KEY, "after");
        assert_eq!(value(&cluster.get(dies, KEY)), "after");
        // It also has the writes it missed, in case it is the last member left.
        others.iter().for_each(|other| crash(&mut cluster, *other));
        assert_eq!(cluster.held(dies, KEY).map(|record| record.is_deleted()), Some(false));
    }
}

#[test]
fn a_request_has_one_effect_though_its_head_dies() {
    let mut cluster = Cluster::deciding(4);
    cluster.run_for(Duration::from_secs(1));
    let chain = serving(&cluster, 1);
    let outside = (1..=4).find(|id| !chain.contains(id)).unwrap();
    let add = || attempt(Condition::Always, Edit::Add(1));
    // The second member receives the update, and all further messages are lost.
    let call = cluster.ask(outside, add());
    cluster.deliver_between(outside, chain[0]);
    cluster.deliver_between(chain[0], chain[1]);
    cluster.drop_waiting();
    crash(&mut cluster, chain[0]);
    cluster.run_for(Duration::from_millis(1_500));
    let outcome = &cluster.answers[&call].outcome;
    // The previous value is no longer known, so the outcome is indeterminate.
    assert!(matches!(outcome, Outcome::Unknown), "{outcome:?}");
    assert_eq!(value(&cluster.get(outside, KEY)), "1");
    assert_eq!(told(&cluster.answer(outside, add()).unwrap()), Ok(Some(bytes("1"))));
}

#[test]
fn who_is_cut_off_answers_nothing_that_is_old() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "old");
    for alone in 1..=3 {
        let others: Vec<u32> = (1..=3).filter(|id| *id != alone).collect();
        cluster.cut(&[alone], &others);
        for other in &others {
            cluster.lose(alone, *other);
            cluster.lose(*other, alone);
        }
        let text = format!("without n{alone}");
        let call = cluster.ask(others[0], put(KEY, &text));
        cluster.run_for(Duration::from_millis(900));
        assert_eq!(cluster.answers[&call].outcome, Outcome::Stored);
        let call = cluster.ask(alone, get(KEY));
        cluster.run_for(Duration::from_millis(1_200));
        let refused = Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 });
        assert_eq!(cluster.answers[&call].outcome, refused, "isolated n{alone} must not serve the read");
        cluster.heal();
        cluster.run_for(Duration::from_secs(4));
        assert_eq!(value(&cluster.get(alone, KEY)), text);
        assert_eq!(serving(&cluster, alone).len(), 3);
    }
}

#[test]
fn under_its_lease_a_member_answers_alone_and_nobody_goes_on_without_it() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "old");
    for alone in 1..=3 {
        // The first read makes the node acquire a lease.
        cluster.get(alone, KEY);
        cluster.run_for(Duration::from_millis(200));
        let old = value(&cluster.get(alone, KEY));
        let others: Vec<u32> = (1..=3).filter(|id| *id != alone).collect();
        cluster.cut(&[alone], &others);
        for other in &others {
            cluster.lose(alone, *other);
            cluster.lose(*other, alone);
        }
        let text = format!("without n{alone}");
        let write = cluster.ask(others[0], put(KEY, &text));
        let (mut alone_for, mut is_written) = (0, false);
        for _ in 0..100 {
            cluster.run_for(Duration::from_millis(10));
            is_written |= cluster.answers.contains_key(&write);
            let read = cluster.ask(alone, get(KEY));
            let answer = cluster.answers.get(&read).map(value);
            assert!(
                !is_written || answer.is_none(),
                "n{alone} returned {answer:?} after n{} completed a write",
                others[0]
            );
            assert!(answer.is_none_or(|answer| answer == old));
            alone_for += u32::from(cluster.answers.contains_key(&read));
        }
        assert!(
            alone_for >= 5 && is_written,
            "expected local reads under the lease and then a completed write; got {alone_for} reads"
        );
        cluster.heal();
        cluster.run_for(Duration::from_secs(4));
        assert_eq!((value(&cluster.get(alone, KEY)), serving(&cluster, alone).len()), (text, 3));
    }
}

#[test]
fn after_all_have_died_any_one_of_them_goes_on() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(Duration::from_secs(1));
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
        cluster.lose(chain[2], id);
    }
    cluster.run_for(Duration::from_secs(4));
    assert_eq!(serving(&cluster, outside[0]), [chain[2]]);
    assert_eq!(value(&cluster.get(outside[1], KEY)), "kept");
    assert_eq!(cluster.put(outside[1], KEY, "new").outcome, Outcome::Stored);
}

#[test]
fn a_group_of_chains_is_one_of_its_own() {
    let cluster = Cluster::deciding(3);
    let state = cluster.hosts[&1].node.cluster().unwrap();
    let chains: Vec<GroupId> = state.groups().map(|(group, _)| group).filter(|group| state.is_chain(*group)).collect();
    assert_eq!(chains.len(), 1);
    assert!(state.keyspaces_of(chains[0]).all(|keyspace| keyspace.prefix == "cas/"));
    assert_eq!(state.replicas(chains[0], PartitionId(0)).chain().serving.len(), 3);
}

#[test]
fn what_comes_twice_is_not_answered_with_more_of_the_same() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    let [head, next, _] = serving(&cluster, 1)[..] else { panic!("all three members are serving") };
    let write = |cluster: &mut Cluster, text| {
        cluster.ask(head, put(KEY, text));
        cluster.deliver_between(head, head);
        cluster.take_waiting(head, next)
    };
    let first = write(&mut cluster, "one");
    let second = write(&mut cluster, "two");
    assert_eq!((first.len(), second.len()), (1, 1));
    // The first update is duplicated while the second is still in flight.
    for _ in 0..2 {
        cluster.hear(next, head, first[0].clone());
    }
    cluster.deliver_between(next, head);
    assert_eq!(
        cluster.take_waiting(head, next).len(),
        0,
        "a duplicate ack must not cause a retransmission, which would cause another ack"
    );
    cluster.hear(next, head, second[0].clone());
    cluster.deliver();
    assert_eq!(value(&cluster.get(next, KEY)), "two");
}

#[test]
fn whoever_answers_and_is_too_slow_is_left_out_for_a_while() {
    for at in 1..3 {
        let mut cluster = Cluster::deciding(3);
        cluster.run_for(Duration::from_secs(1));
        let chain = serving(&cluster, 1);
        let (head, slow) = (chain[0], chain[at]);
        cluster.put(head, KEY, "before");
        // Stall its disk. It still sends and receives messages.
        cluster.hosts.get_mut(&slow).unwrap().holds_back = true;
        cluster.ask(head, put(KEY, "slow"));
        cluster.run_for(Duration::from_millis(1_000));
        assert_eq!(serving(&cluster, head).len(), 3, "a brief stall does not remove the member");
        cluster.run_for(Duration::from_millis(1_500));
        assert_eq!(serving(&cluster, head).len(), 2);
        assert_eq!(cluster.put(head, KEY, "after").outcome, Outcome::Stored);
        cluster.hosts.get_mut(&slow).unwrap().holds_back = false;
        cluster.release_storage(slow);
        cluster.run_for(Duration::from_secs(40));
        assert_eq!(serving(&cluster, head).last(), Some(&slow), "the member rejoins as the tail");
    }
}

/// A head that was paused must not conclude that the other members are slow. It would remove them for half a minute and
/// be the only member left, so its next pause would block all clients.
#[test]
fn who_has_stood_still_leaves_nobody_out_for_that() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    let chain = serving(&cluster, 1);
    cluster.hosts.get_mut(&chain[1]).unwrap().holds_back = true;
    cluster.ask(chain[0], put(KEY, "under way"));
    cluster.run_for(Duration::from_millis(100));
    cluster.stand_still(chain[0]);
    cluster.run_for(Duration::from_millis(1_500));
    cluster.proceed(chain[0]);
    // It sees that the others are alive before it receives the ack it is waiting for.
    cluster.run_for(Duration::from_millis(100));
    cluster.hosts.get_mut(&chain[1]).unwrap().holds_back = false;
    cluster.release_storage(chain[1]);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(serving(&cluster, chain[0]), chain);
    assert_eq!(value(&cluster.get(chain[2], KEY)), "under way");
}

#[test]
fn who_is_removed_still_answers_who_has_asked() {
    let mut cluster = Cluster::deciding(4);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "1");
    cluster.propose(1, &Change::Leave { node: NodeId(4), is_lost: false });
    // A last-moment read is forwarded by a node that the others already ignore.
    let mut calls = Vec::new();
    while cluster.hosts[&4].node.standing() == Standing::Member {
        calls.push(cluster.ask(4, get(KEY)));
        cluster.run_for(Duration::from_millis(2));
        assert!(calls.len() < 50_000, "the node leaves the cluster");
    }
    cluster.run_for(Duration::from_secs(2));
    let unanswered = calls.iter().filter(|call| !cluster.answers.contains_key(call));
    assert_eq!(unanswered.count(), 0, "unanswered requests out of {}", calls.len());
}

/// An asymmetric partition: the node receives nothing, but its own messages arrive. It appears alive to the others,
/// while all others appear down to it.
#[test]
fn who_hears_nobody_is_left_out_though_it_goes_on_speaking() {
    for at in 0..3 {
        let mut cluster = Cluster::deciding(5);
        cluster.run_for(Duration::from_secs(1));
        let chain = serving(&cluster, 1);
        let deaf = chain[at];
        let outside = cluster.ids().into_iter().find(|id| !chain.contains(id)).unwrap();
        cluster.put(outside, KEY, "before");
        cluster.deafen(deaf);
        cluster.ask(deaf, put(KEY, "unanswered"));
        let patient = ClientRequest { timeout: Some(Duration::from_secs(10)), ..put(KEY, "after") };
        let call = cluster.ask(outside, patient);
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(
            cluster.answers[&call].outcome,
            Outcome::Stored,
            "the write succeeds without n{deaf}, at position {at} of the chain"
        );
        cluster.run_for(Duration::from_secs(3));
        let rest: Vec<u32> = chain.iter().copied().filter(|id| *id != deaf).collect();
        assert_eq!(serving(&cluster, outside), rest, "the faulty node must not remove other members");
    }
}

/// Clients write occasionally to each of hundreds of partitions. A committed update that waits to be applied must not
/// count toward the waiting time of the next one.
#[test]
fn a_quiet_partition_is_no_silent_member() {
    let mut cluster = Cluster::finely_divided();
    cluster.run_for(Duration::from_secs(1));
    let epoch = |cluster: &Cluster| cluster.hosts[&1].node.cluster().unwrap().epoch();
    let before = epoch(&cluster);
    for round in 0..10 {
        for key in 0..500 {
            cluster.ask(1, put(&format!("{key}"), &format!("{round}")));
            if key % 10 == 0 {
                cluster.run_for(Duration::from_millis(10));
            }
        }
    }
    assert_eq!(epoch(&cluster), before, "no chain member was removed");
}

#[test]
fn who_does_not_answer_is_asked_for_rows_ever_less() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    let chain = serving(&cluster, 1);
    crash(&mut cluster, chain[2]);
    cluster.ask(chain[0], put(KEY, "meanwhile"));
    cluster.run_for(Duration::from_secs(1));
    cluster.lost_kind = Some("Rows");
    cluster.restart(chain[2]);
    cluster.heal();
    cluster.heard.clear();
    cluster.run_for(Duration::from_secs(10));
    let asked = cluster.heard.iter().filter(|kind| kind.name() == "FetchRows").count();
    // There are 16 partitions. Without backoff there would be 480 requests.
    assert!((16..240).contains(&asked), "{asked}");
}

#[test]
fn who_loses_its_disk_while_it_joins_is_let_in_again() {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, KEY, "v");
    crash(&mut cluster, 3);
    cluster.run_for(Duration::from_secs(3));
    cluster.lost_kind = Some("Rows");
    cluster.restart(3);
    cluster.run_for(Duration::from_secs(2));
    // Admit the new incarnation before any node has detected the failure of the old one.
    cluster.come_back_blank(3, 777);
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(3), "z", "r3");
    cluster.propose(1, &Change::Admit { member, address: String::new(), incarnation });
    cluster.lost_kind = None;
    cluster.run_for(Duration::from_secs(10));
    assert_eq!((serving(&cluster, 1).len(), cluster.hosts[&3].node.refilling()), (3, 0));
}
