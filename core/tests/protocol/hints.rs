//! Hinted handoff tests: writes that a replica missed are replayed to it.

use std::assert_matches;

use super::clocks::{store_as_repair, store_for};
use super::harness::{TestCluster, delete, get, key, put, scripted_config, value};
use quorate_core::cluster::Change;
use quorate_core::io::effect::{HintNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::io::message::{Body, HintMessage};
use quorate_core::io::storage_op::StoreOp;
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Content, Record, Version};

const SECOND: Duration = Duration::from_secs(1);

fn count_notices(cluster: &TestCluster, id: u32, expected: HintNotice) -> usize {
    cluster.hosts[&id].notices.iter().filter(|notice| **notice == Notice::Hints(expected)).count()
}

/// Returns whether each key exists and is identical on all three nodes.
fn is_replicated_everywhere(cluster: &TestCluster, keys: &[&str]) -> bool {
    keys.iter().all(|k| {
        cluster.stored_record(3, k).is_some()
            && (1..=2).all(|id| cluster.stored_record(id, k) == cluster.stored_record(3, k))
    })
}

#[test]
fn newest_record_of_each_missed_key_is_replayed_once_without_reads() {
    let mut cluster = TestCluster::new(3);
    cluster.partition(&[3], &[1, 2]);
    let keys = ["plain", "reg/x", "sib/x", "gone"];
    for round in ["a", "b", "c"] {
        keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, round).outcome, Outcome::Stored));
    }
    cluster.execute(2, delete("gone")).unwrap();
    cluster.run_for(SECOND);
    assert_eq!(count_notices(&cluster, 1, HintNotice::Kept { replica: NodeId(3) }), 12, "one hint per missed write");
    assert_eq!(cluster.hosts[&1].node.hints()[&NodeId(3)], 4, "hints cover four partitions");
    cluster.heal();
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_replicated_everywhere(&cluster, &keys));
    let replayed = count_notices(&cluster, 1, HintNotice::Taken { replica: NodeId(3) });
    assert_eq!(replayed, 4, "only the current record of each key is replayed, once");
    for id in 1..=3 {
        assert!(cluster.hosts[&id].node.hints().is_empty());
    }
}

#[test]
fn undeliverable_hint_does_not_block_others() {
    let mut cluster = TestCluster::new(3);
    let keys = ["a", "b", "c", "d", "e", "f"];
    for blocked_key in keys {
        cluster.partition(&[3], &[1, 2]);
        keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, blocked_key).outcome, Outcome::Stored));
        cluster.run_for(SECOND);
        cluster.blocked_replay_key = Some(key(blocked_key));
        cluster.heal();
        cluster.run_for(Duration::from_secs(6));
        let others = keys.iter().filter(|&&k| k != blocked_key);
        others.for_each(|k| {
            assert_eq!(
                cluster.stored_record(3, k),
                cluster.stored_record(1, k),
                "replay of {k} must not be blocked by {blocked_key}"
            )
        });
        assert_ne!(cluster.stored_record(3, blocked_key), cluster.stored_record(1, blocked_key));
        cluster.blocked_replay_key = None;
        cluster.run_for(Duration::from_secs(6));
        assert!(is_replicated_everywhere(&cluster, &keys) && cluster.hosts[&1].node.hints().is_empty());
    }
}

#[test]
fn hints_survive_restart() {
    let mut cluster = TestCluster::new(3);
    cluster.crash(3);
    cluster.put(1, "k", "v");
    cluster.run_for(SECOND);
    cluster.crash(1);
    cluster.restart(1);
    cluster.restart(3);
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_replicated_everywhere(&cluster, &["k"]));
    assert!(cluster.hosts[&1].node.hints().is_empty());
    cluster.restart(1);
    assert!(cluster.hosts[&1].node.hints().is_empty(), "a replayed hint does not reappear after a restart");
}

#[test]
fn failed_hint_deletion_is_retried() {
    let mut cluster = TestCluster::new(3);
    let keys = write_keys_missed_by_n3(&mut cluster, 3);
    let stored_hints = |cluster: &TestCluster| cluster.hosts[&1].disk.count(RowKind::Missed);
    cluster.hosts.get_mut(&1).unwrap().fails_hint_deletes = true;
    cluster.heal();
    cluster.run_for(Duration::from_secs(3));
    assert!(is_replicated_everywhere(&cluster, &keys.iter().map(String::as_str).collect::<Vec<_>>()));
    assert_eq!(stored_hints(&cluster), 3);
    cluster.hosts.get_mut(&1).unwrap().fails_hint_deletes = false;
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(stored_hints(&cluster), 0);
    assert!(cluster.hosts[&1].node.hints().is_empty());
}

#[test]
fn hint_overflow_without_anti_entropy_replays_everything() {
    let config = Config { hint_bytes_max: 80, repair_interval: Duration::ZERO, ..scripted_config() };
    let mut cluster = TestCluster::with(3, config);
    let keys = write_keys_missed_by_n3(&mut cluster, 40);
    assert!(count_notices(&cluster, 1, HintNotice::Everything { replica: NodeId(3), is_late: false }) > 0);
    cluster.heal();
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_replicated_everywhere(&cluster, &keys.iter().map(String::as_str).collect::<Vec<_>>()));
}

/// Writes `count` keys while n3 is unreachable. n3 has an older value of the first key only.
fn write_keys_missed_by_n3(cluster: &mut TestCluster, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
    cluster.put(1, &keys[0], "before");
    cluster.partition(&[3], &[1, 2]);
    keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, "v").outcome, Outcome::Stored));
    cluster.run_for(SECOND);
    keys
}

#[test]
fn hint_overflow_with_anti_entropy_replays_only_differences() {
    let size_limited = Config { hint_bytes_max: 600, ..scripted_config() };
    let age_limited = Config { hint_age_max: Duration::ZERO, ..scripted_config() };
    for (config, restarts) in [(size_limited, true), (age_limited, false)] {
        let mut cluster = TestCluster::with(3, Config { repair_interval: Duration::from_secs(10), ..config });
        let old: Vec<String> = (0..200).map(|number| format!("old{number}")).collect();
        old.iter().for_each(|k| assert_eq!(cluster.put(1, k, "v").outcome, Outcome::Stored));
        // Let anti-entropy find all replicas in sync first.
        cluster.run_for(Duration::from_secs(40));
        let keys = write_keys_missed_by_n3(&mut cluster, 20);
        let rejected = |is_late| HintNotice::Everything { replica: NodeId(3), is_late };
        assert!(
            (1..=2).any(|id| count_notices(&cluster, id, rejected(false))
                + count_notices(&cluster, id, rejected(true))
                > 0)
        );
        if restarts {
            // The record of the hint overflow must survive a restart.
            cluster.crash(1);
            cluster.restart(1);
        }
        cluster.heal();
        let has_pending_hints =
            |cluster: &TestCluster| cluster.hosts.values().any(|host| !host.node.hints().is_empty());
        let polls = (0..200)
            .take_while(|_| has_pending_hints(&cluster).then(|| cluster.run_for(Duration::from_millis(100))).is_some())
            .count();
        assert!(polls < 200, "{:?}", cluster.hosts[&1].node.hints());
        assert!(is_replicated_everywhere(&cluster, &keys.iter().map(String::as_str).collect::<Vec<_>>()));
        let replayed: usize =
            (1..=2).map(|id| count_notices(&cluster, id, HintNotice::Taken { replica: NodeId(3) })).sum();
        assert!(
            replayed < 3 * keys.len(),
            "{replayed} records were replayed to a replica that missed only {}",
            keys.len()
        );
    }
}

#[test]
fn one_target_uses_at_most_half_of_hint_quota() {
    let mut cluster = TestCluster::with(3, Config { hint_bytes_max: 1_000, ..scripted_config() });
    write_keys_missed_by_n3(&mut cluster, 100);
    cluster.heal();
    cluster.partition(&[2], &[1]);
    let (bytes, _) = cluster.hosts[&1].node.hint_usage();
    assert!((400..=500).contains(&bytes), "{bytes}");
}

#[test]
fn hint_quota_usage_survives_restart() {
    let mut cluster = TestCluster::with(3, Config { hint_bytes_max: 1_000, ..scripted_config() });
    write_keys_missed_by_n3(&mut cluster, 40);
    let hint_usage =
        |cluster: &TestCluster| (cluster.hosts[&1].disk.count(RowKind::Missed), cluster.hosts[&1].node.hint_usage().0);
    let before = hint_usage(&cluster);
    cluster.crash(1);
    cluster.restart(1);
    cluster.run_for(SECOND + SECOND);
    assert_eq!(hint_usage(&cluster), before);
    assert!((450..=500).contains(&before.1), "{before:?}");
}

#[test]
fn write_missed_during_replay_is_replayed() {
    // Anti-entropy is off, because it would repair the key even if the hint were lost.
    check_write_during_replay(Config { repair_interval: Duration::ZERO, ..scripted_config() });
}

#[test]
fn write_missed_during_full_replay_is_replayed() {
    check_write_during_replay(Config { hint_bytes_max: 0, repair_interval: Duration::ZERO, ..scripted_config() });
}

fn check_write_during_replay(config: Config) {
    let mut cluster = TestCluster::with(3, config);
    cluster.partition(&[3], &[1, 2]);
    cluster.put(1, "k", "old");
    cluster.run_for(SECOND);
    cluster.heal();
    // The old value is being replayed, and is not yet durable on the replica, when that replica misses the next write.
    cluster.hosts.get_mut(&3).unwrap().is_storage_stalled = true;
    cluster.run_for(SECOND + SECOND);
    let Some(Record::Stamped(old)) = cluster.stored_record(1, "k").cloned() else {
        panic!("expected a last-write-wins record")
    };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    let record = Record::versioned(version, Content::Value("new".into()));
    store_as_repair(&mut cluster, 1, "k", version, "new");
    cluster.inject(2, 1, Body::Hint(HintMessage::Keep { key: key("k"), replicas: vec![NodeId(3)] }));
    cluster.hosts.get_mut(&3).unwrap().is_storage_stalled = false;
    cluster.release_storage(3);
    cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    assert_eq!(cluster.stored_record(3, "k"), Some(&record));
}

#[test]
fn hint_not_yet_durable_when_target_returns_is_replayed() {
    let mut cluster = TestCluster::new(3);
    cluster.partition(&[3], &[1, 2]);
    assert_eq!(cluster.put(1, "k", "v").outcome, Outcome::Stored);
    // Stall the disk, so that the replica is back before the hint is durable.
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    cluster.run_for(SECOND);
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    cluster.release_storage(1);
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_replicated_everywhere(&cluster, &["k"]) && cluster.hosts[&1].node.hints().is_empty());
}

#[test]
fn storage_result_of_abandoned_handoff_is_ignored() {
    let mut cluster = TestCluster::new(3);
    // Both keys are in the same partition.
    let (hinted, late) = ("{k}1", "{k}2");
    cluster.put(1, late, "old");
    cluster.partition(&[3], &[1, 2]);
    cluster.put(1, hinted, "v");
    cluster.run_for(SECOND);
    let Some(Record::Stamped(old)) = cluster.stored_record(1, late).cloned() else {
        panic!("expected a last-write-wins record")
    };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    store_as_repair(&mut cluster, 1, late, version, "new");
    // Stall the disk beyond the handoff timeout, and store another hint meanwhile.
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    cluster.inject(2, 1, Body::Hint(HintMessage::Keep { key: key(late), replicas: vec![NodeId(3)] }));
    cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    cluster.release_storage(1);
    cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    for k in [hinted, late] {
        assert_eq!(cluster.stored_record(3, k), cluster.stored_record(1, k), "{k}");
    }
}

#[test]
fn receiver_grants_two_handoffs_at_a_time() {
    let mut cluster = TestCluster::new(5);
    let k = "k";
    let replica = cluster.replicas(k)[0];
    let others: Vec<u32> = (1..=5).filter(|&id| id != replica).collect();
    cluster.drop_in_flight();
    let granted = |cluster: &mut TestCluster, from: u32| {
        let messages = cluster.take_in_flight(replica, from);
        messages.iter().any(|message| matches!(message.body, Body::Hint(HintMessage::Grant { .. })))
    };
    let mut grants = Vec::new();
    for &from in &others {
        let sender = cluster.hosts[&from].node.sender().unwrap();
        let message = quorate_core::io::message::Message {
            sender,
            clock: quorate_core::types::version::Hlc::ZERO,
            epoch: quorate_core::types::id::Epoch(1),
            body: Body::Hint(HintMessage::Offer),
        };
        cluster.receive(replica, from, message);
        grants.push(granted(&mut cluster, from));
    }
    assert_eq!(grants, [true, true, false, false]);
}

/// Partitions the key's replicas from all other nodes, and tells those nodes that the replicas are unreachable. Returns
/// both groups.
fn isolate_replicas(cluster: &mut TestCluster, k: &str) -> (Vec<u32>, Vec<u32>) {
    let replicas = cluster.replicas(k);
    let others: Vec<u32> = cluster.ids().into_iter().filter(|id| !replicas.contains(id)).collect();
    cluster.partition(&replicas, &others);
    for (&other, &replica) in others.iter().flat_map(|other| replicas.iter().map(move |replica| (other, replica))) {
        cluster.lose_connection(other, replica);
    }
    (replicas, others)
}

#[test]
fn fallbacks_accept_writes_and_hand_them_off() {
    for k in ["any/k", "anysib/k"] {
        let mut cluster = TestCluster::new(6);
        let (replicas, others) = isolate_replicas(&mut cluster, k);
        // A node that has never assigned a dot must first wait for a durable reservation of sequence numbers.
        let call = cluster.submit(others[0], put(k, "v"));
        cluster.run_for(SECOND);
        let written = cluster.responses[&call].clone();
        assert_eq!((written.outcome, written.acks, written.hints), (Outcome::Stored, 0, 2), "{k}");
        let read = cluster.get(others[1], k);
        assert_eq!((value(&read), read.hints), ("v".to_owned(), 2), "a read from the fallback replicas sees the write");
        let strict = KeyRequest { consistency: Consistency::Replicas(2), ..get(k) };
        let strict = cluster.execute(others[1], strict).unwrap().outcome;
        assert_matches!(strict, Outcome::Unavailable(Unavailable::Silent { .. }));
        let other_side = cluster.get(replicas[0], k);
        assert_eq!((other_side.outcome, other_side.hints), (Outcome::Missing, 0));
        cluster.heal();
        cluster.run_for(SECOND + SECOND + SECOND + SECOND);
        for &replica in &replicas {
            assert!(cluster.stored_record(replica, k).is_some(), "the write was replayed to n{replica}");
        }
        let hint_holders = others.iter().filter(|&&id| !cluster.hosts[&id].node.hints().is_empty());
        assert_eq!(hint_holders.count(), 0);
        let remaining = others.iter().map(|id| cluster.hosts[id].disk.count(RowKind::Hint)).sum::<usize>();
        assert_eq!(remaining, 0, "the fallback replicas deleted their copies");
        assert_eq!(value(&cluster.get(replicas[0], k)), "v");
    }
}

#[test]
fn fallback_write_that_is_not_yet_durable_outlives_a_replay_of_its_key() {
    let config = Config { hint_window_bytes: 1, repair_interval: Duration::ZERO, ..scripted_config() };
    let (mut cluster, keys) = (TestCluster::with(4, config), ["any/{p}a", "any/{p}b", "any/{p}c"]);
    let replicas = cluster.replicas(keys[0]);
    let (target, fallback) = (replicas[0], (1..=4).find(|id| !replicas.contains(id)).unwrap());
    // When the new write arrives, its key is in flight, has been read, or is still to be read.
    for rewritten in keys {
        let [old, new] = [(); 2].map(|()| cluster.put(1, "other", "v").version);
        cluster.hold(|_, body| matches!(body, Body::Hint(HintMessage::Taken { .. })));
        keys.iter().for_each(|k| store_for(&mut cluster, (fallback, vec![NodeId(target)]), k, old, "old"));
        while !cluster.is_holding() {
            cluster.run_for(Duration::from_millis(50));
        }
        cluster.hosts.get_mut(&fallback).unwrap().is_storage_stalled = true;
        store_for(&mut cluster, (fallback, vec![NodeId(target)]), rewritten, new, "new");
        cluster.hold(|_, _| false);
        cluster.deliver();
        // As on a real disk, reads overtake the write.
        while let Some((_, StoreOp::Read { .. } | StoreOp::ReadMetadata { .. })) =
            cluster.hosts[&fallback].pending_storage.back()
        {
            cluster.hosts.get_mut(&fallback).unwrap().pending_storage.rotate_right(1);
            cluster.complete_next_storage_op(fallback);
            cluster.deliver();
        }
        cluster.hosts.get_mut(&fallback).unwrap().is_storage_stalled = false;
        cluster.release_storage(fallback);
        cluster.run_for(Duration::from_secs(5));
        let expected = Record::versioned(new, Content::Value("new".into()));
        assert_eq!(cluster.stored_record(target, rewritten), Some(&expected), "{rewritten}");
        assert_eq!(cluster.hosts[&fallback].disk.count(RowKind::Hint), 0);
    }
}

#[test]
fn fallback_is_used_immediately_when_replicas_fail_mid_request() {
    let (mut cluster, k) = (TestCluster::new(5), "any/k");
    let replicas = cluster.replicas(k);
    cluster.put(replicas[0], k, "first");
    replicas[1..].iter().for_each(|&replica| cluster.crash(replica));
    let call = cluster.submit(replicas[0], put(k, "v"));
    cluster.lose_connection(replicas[0], replicas[1]);
    cluster.deliver();
    assert!(!cluster.responses.contains_key(&call), "two replicas may still answer");
    cluster.lose_connection(replicas[0], replicas[2]);
    cluster.deliver();
    assert_eq!((&cluster.responses[&call].outcome, cluster.responses[&call].hints), (&Outcome::Stored, 1));
}

#[test]
fn leaving_node_is_removed_only_after_handing_off_hints() {
    let k = "any/k";
    let mut cluster = TestCluster::with_raft(6);
    let (replicas, others) = isolate_replicas(&mut cluster, k);
    assert_eq!(cluster.put(others[0], k, "v").hints, 2);
    let hint_holders: Vec<u32> = others.into_iter().filter(|id| !cluster.hosts[id].node.hints().is_empty()).collect();
    let leaving = hint_holders[0];
    cluster.blocked_replay_key = Some(key(k));
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    cluster.propose(leaving, &Change::Leave { node: NodeId(leaving), is_lost: false });
    cluster.run_for(Duration::from_secs(20));
    let known = cluster.hosts[&replicas[0]].node.cluster().unwrap();
    assert!(known.has_handed_over(NodeId(leaving)), "only the hint remains on the leaving node");
    cluster.blocked_replay_key = None;
    cluster.run_for(Duration::from_secs(10));
    assert!(
        !cluster.hosts[&replicas[0]].node.cluster().unwrap().is_member(NodeId(leaving)),
        "the node has left the cluster"
    );
    assert!(replicas.iter().all(|&replica| cluster.stored_record(replica, k).is_some()));
}

#[test]
fn leaving_node_is_never_a_fallback_even_for_stale_coordinators() {
    let k = "any/k";
    let mut cluster = TestCluster::new(6);
    let (_, others) = isolate_replicas(&mut cluster, k);
    let leaving = others[1];
    cluster.commit(&[leaving], 2, &Change::Leave { node: NodeId(leaving), is_lost: false });
    cluster.deliver();
    for on in others {
        let call = cluster.submit(on, put(k, "v"));
        cluster.run_for(SECOND);
        assert_eq!(
            (&cluster.responses[&call].outcome, cluster.responses[&call].hints),
            (&Outcome::Stored, 2),
            "write coordinated by n{on}"
        );
        assert!(cluster.hosts[&leaving].node.hints().is_empty());
    }
}

#[test]
fn puts_on_fallback_do_not_supersede_each_other() {
    let k = "anysib/k";
    let mut cluster = TestCluster::new(6);
    for text in ["a", "b"] {
        let (_, others) = isolate_replicas(&mut cluster, k);
        let call = cluster.submit(others[0], put(k, text));
        cluster.run_for(SECOND);
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
        cluster.heal();
        // Let the first write be handed off and deleted from the fallback before it assigns the second dot.
        cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    }
    let replica = cluster.replicas(k)[0];
    assert_eq!(value(&cluster.get(replica, k)), "b | a");
}

#[test]
fn strict_quorum_uses_no_fallbacks() {
    let mut cluster = TestCluster::new(6);
    for k in ["plain", "reg/x"] {
        let (_, others) = isolate_replicas(&mut cluster, k);
        // The first request is still sent, to probe whether the replicas are back.
        let _probe = cluster.submit(others[0], put(k, "v"));
        let rejected = cluster.put(others[0], k, "v").outcome;
        assert_matches!(rejected, Outcome::Unavailable(Unavailable::Silent { .. }));
        cluster.heal();
        cluster.settle();
    }
}

#[test]
fn ack_from_before_restart_does_not_delete_hint() {
    let mut cluster = TestCluster::new(3);
    cluster.partition(&[3], &[1, 2]);
    assert_eq!(cluster.put(1, "k", "v").outcome, Outcome::Stored);
    cluster.run_for(SECOND);
    cluster.crash(1);
    cluster.restart(1);
    cluster.blocked_replay_key = Some(key("k"));
    cluster.heal();
    for _ in 0..50 {
        cluster.run_for(Duration::from_millis(100));
        // Acks for records that the node might have replayed before its restart.
        (0..100).for_each(|number| cluster.inject(3, 1, Body::Hint(HintMessage::Taken { number })));
        cluster.deliver();
    }
    assert!(
        cluster.hosts[&1].node.hints().contains_key(&NodeId(3)),
        "the hint must be kept, because the replica lacks the write"
    );
    assert_eq!(cluster.stored_record(3, "k"), None);
}
