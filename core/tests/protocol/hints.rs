//! Hinted handoff tests: writes that a replica missed are replayed to it.

use crate::clocks::repair;
use crate::harness::{Cluster, delete, get, key, put, told_of_changes, value};
use quorate_core::cluster::Change;
use quorate_core::io::effect::{HintNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::ClientRequest;
use quorate_core::io::message::{Body, HintMessage};
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Content, Record, Version};

const SECOND: Duration = Duration::from_secs(1);

fn told(cluster: &Cluster, id: u32, wanted: HintNotice) -> usize {
    cluster.hosts[&id].notices.iter().filter(|notice| **notice == Notice::Hints(wanted)).count()
}

/// Returns whether each key exists and is identical on all three nodes.
fn is_everywhere(cluster: &Cluster, keys: &[&str]) -> bool {
    keys.iter().all(|k| cluster.held(3, k).is_some() && (1..=2).all(|id| cluster.held(id, k) == cluster.held(3, k)))
}

#[test]
fn a_home_that_was_away_gets_the_newest_of_each_key_once_and_nobody_has_to_read() {
    let mut cluster = Cluster::new(3);
    cluster.cut(&[3], &[1, 2]);
    let keys = ["plain", "reg/x", "sib/x", "gone"];
    for round in ["a", "b", "c"] {
        keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, round).outcome, Outcome::Stored));
    }
    cluster.answer(2, delete("gone")).unwrap();
    cluster.run_for(SECOND);
    assert_eq!(told(&cluster, 1, HintNotice::Kept { home: NodeId(3) }), 12, "one hint per missed write");
    assert_eq!(cluster.hosts[&1].node.hints()[&NodeId(3)], 4, "hints cover four partitions");
    cluster.heal();
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_everywhere(&cluster, &keys));
    let brought = told(&cluster, 1, HintNotice::Taken { home: NodeId(3) });
    assert_eq!(brought, 4, "only the current record of each key is replayed, once");
    for id in 1..=3 {
        assert!(cluster.hosts[&id].node.hints().is_empty());
    }
}

#[test]
fn what_a_home_cannot_take_in_is_in_nobodys_way() {
    let mut cluster = Cluster::new(3);
    let keys = ["a", "b", "c", "d", "e", "f"];
    for cannot in keys {
        cluster.cut(&[3], &[1, 2]);
        keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, cannot).outcome, Outcome::Stored));
        cluster.run_for(SECOND);
        cluster.cannot_be_brought = Some(key(cannot));
        cluster.heal();
        cluster.run_for(Duration::from_secs(6));
        let others = keys.iter().filter(|&&k| k != cannot);
        others.for_each(|k| {
            assert_eq!(cluster.held(3, k), cluster.held(1, k), "replay of {k} must not be blocked by {cannot}")
        });
        assert_ne!(cluster.held(3, cannot), cluster.held(1, cannot));
        cluster.cannot_be_brought = None;
        cluster.run_for(Duration::from_secs(6));
        assert!(is_everywhere(&cluster, &keys) && cluster.hosts[&1].node.hints().is_empty());
    }
}

#[test]
fn a_restart_forgets_no_hint() {
    let mut cluster = Cluster::new(3);
    cluster.crash(3);
    cluster.put(1, "k", "v");
    cluster.run_for(SECOND);
    cluster.crash(1);
    cluster.restart(1);
    cluster.restart(3);
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_everywhere(&cluster, &["k"]));
    assert!(cluster.hosts[&1].node.hints().is_empty());
    cluster.restart(1);
    assert!(cluster.hosts[&1].node.hints().is_empty(), "a replayed hint does not reappear after a restart");
}

#[test]
fn notes_that_a_full_disk_would_not_delete_go_later() {
    let mut cluster = Cluster::new(3);
    let keys = write_some(&mut cluster, 3);
    let notes = |cluster: &Cluster| cluster.hosts[&1].disk.count(RowKind::Missed);
    cluster.hosts.get_mut(&1).unwrap().keeps_notes = true;
    cluster.heal();
    cluster.run_for(Duration::from_secs(3));
    assert!(is_everywhere(&cluster, &keys.iter().map(String::as_str).collect::<Vec<_>>()));
    assert_eq!(notes(&cluster), 3);
    cluster.hosts.get_mut(&1).unwrap().keeps_notes = false;
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(notes(&cluster), 0);
    assert!(cluster.hosts[&1].node.hints().is_empty());
}

#[test]
fn who_misses_more_than_there_is_room_for_gets_everything_where_copies_are_not_compared() {
    let config = Config { hint_bytes_max: 80, repair_interval: Duration::ZERO, ..told_of_changes() };
    let mut cluster = Cluster::with(3, config);
    let keys = write_some(&mut cluster, 40);
    assert!(told(&cluster, 1, HintNotice::Everything { home: NodeId(3), is_late: false }) > 0);
    cluster.heal();
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_everywhere(&cluster, &keys.iter().map(String::as_str).collect::<Vec<_>>()));
}

/// Writes `count` keys while n3 is unreachable. n3 has an older value of the first key only.
fn write_some(cluster: &mut Cluster, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
    cluster.put(1, &keys[0], "before");
    cluster.cut(&[3], &[1, 2]);
    keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, "v").outcome, Outcome::Stored));
    cluster.run_for(SECOND);
    keys
}

#[test]
fn who_has_missed_too_much_is_compared_and_gets_only_what_it_lacks() {
    let room = Config { hint_bytes_max: 600, ..told_of_changes() };
    let age = Config { hint_age_max: Duration::ZERO, ..told_of_changes() };
    for (config, restarts) in [(room, true), (age, false)] {
        let mut cluster = Cluster::with(3, Config { repair_interval: Duration::from_secs(10), ..config });
        let old: Vec<String> = (0..200).map(|number| format!("old{number}")).collect();
        old.iter().for_each(|k| assert_eq!(cluster.put(1, k, "v").outcome, Outcome::Stored));
        // Let anti-entropy find all replicas in sync first.
        cluster.run_for(Duration::from_secs(40));
        let keys = write_some(&mut cluster, 20);
        let refused = |is_late| HintNotice::Everything { home: NodeId(3), is_late };
        assert!((1..=2).any(|id| told(&cluster, id, refused(false)) + told(&cluster, id, refused(true)) > 0));
        if restarts {
            // The record of the hint overflow must survive a restart.
            cluster.crash(1);
            cluster.restart(1);
        }
        cluster.heal();
        let waits = |cluster: &Cluster| cluster.hosts.values().any(|host| !host.node.hints().is_empty());
        let turns = (0..200)
            .take_while(|_| waits(&cluster).then(|| cluster.run_for(Duration::from_millis(100))).is_some())
            .count();
        assert!(turns < 200, "{:?}", cluster.hosts[&1].node.hints());
        assert!(is_everywhere(&cluster, &keys.iter().map(String::as_str).collect::<Vec<_>>()));
        let brought: usize = (1..=2).map(|id| told(&cluster, id, HintNotice::Taken { home: NodeId(3) })).sum();
        assert!(
            brought < 3 * keys.len(),
            "{brought} records were replayed to a replica that missed only {}",
            keys.len()
        );
    }
}

#[test]
fn who_stays_away_takes_at_most_half_of_the_room() {
    let mut cluster = Cluster::with(3, Config { hint_bytes_max: 1_000, ..told_of_changes() });
    write_some(&mut cluster, 100);
    cluster.heal();
    cluster.cut(&[2], &[1]);
    let (bytes, _) = cluster.hosts[&1].node.hint_room();
    assert!((400..=500).contains(&bytes), "{bytes}");
}

#[test]
fn a_restart_makes_no_room() {
    let mut cluster = Cluster::with(3, Config { hint_bytes_max: 1_000, ..told_of_changes() });
    write_some(&mut cluster, 40);
    let kept =
        |cluster: &Cluster| (cluster.hosts[&1].disk.count(RowKind::Missed), cluster.hosts[&1].node.hint_room().0);
    let before = kept(&cluster);
    cluster.crash(1);
    cluster.restart(1);
    cluster.run_for(SECOND + SECOND);
    assert_eq!(kept(&cluster), before);
    assert!((450..=500).contains(&before.1), "{before:?}");
}

#[test]
fn what_is_written_while_it_is_brought_is_brought_as_well() {
    written_while_brought(told_of_changes());
}

#[test]
fn what_is_written_while_everything_is_brought_is_brought_as_well() {
    written_while_brought(Config { hint_bytes_max: 0, repair_interval: Duration::ZERO, ..told_of_changes() });
}

fn written_while_brought(config: Config) {
    let mut cluster = Cluster::with(3, config);
    cluster.cut(&[3], &[1, 2]);
    cluster.put(1, "k", "old");
    cluster.run_for(SECOND);
    cluster.heal();
    // The old value is being replayed, and is not yet durable on the replica, when that replica misses the next write.
    cluster.hosts.get_mut(&3).unwrap().holds_back = true;
    cluster.run_for(SECOND + SECOND);
    let Some(Record::Stamped(old)) = cluster.held(1, "k").cloned() else { panic!("expected a last-write-wins record") };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    let record = Record::stamped(version, Content::Value("new".into()));
    repair(&mut cluster, 1, "k", version, "new");
    cluster.say(2, 1, Body::Hint(HintMessage::Keep { key: key("k"), homes: vec![NodeId(3)] }));
    cluster.hosts.get_mut(&3).unwrap().holds_back = false;
    cluster.release_storage(3);
    cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    assert_eq!(cluster.held(3, "k"), Some(&record));
}

#[test]
fn a_note_on_its_way_to_the_disk_is_not_forgotten() {
    let mut cluster = Cluster::new(3);
    cluster.cut(&[3], &[1, 2]);
    assert_eq!(cluster.put(1, "k", "v").outcome, Outcome::Stored);
    // Stall the disk, so that the replica is back before the hint is durable.
    cluster.hosts.get_mut(&1).unwrap().holds_back = true;
    cluster.run_for(SECOND);
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    cluster.hosts.get_mut(&1).unwrap().holds_back = false;
    cluster.release_storage(1);
    cluster.run_for(SECOND + SECOND + SECOND);
    assert!(is_everywhere(&cluster, &["k"]) && cluster.hosts[&1].node.hints().is_empty());
}

#[test]
fn what_storage_did_for_a_handoff_that_was_given_up_says_nothing_to_the_next() {
    let mut cluster = Cluster::new(3);
    // Both keys are in the same partition.
    let (noted, late) = ("{k}1", "{k}2");
    cluster.put(1, late, "old");
    cluster.cut(&[3], &[1, 2]);
    cluster.put(1, noted, "v");
    cluster.run_for(SECOND);
    let Some(Record::Stamped(old)) = cluster.held(1, late).cloned() else {
        panic!("expected a last-write-wins record")
    };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    repair(&mut cluster, 1, late, version, "new");
    // Stall the disk beyond the handoff timeout, and store another hint meanwhile.
    cluster.hosts.get_mut(&1).unwrap().holds_back = true;
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    cluster.say(2, 1, Body::Hint(HintMessage::Keep { key: key(late), homes: vec![NodeId(3)] }));
    cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    cluster.hosts.get_mut(&1).unwrap().holds_back = false;
    cluster.release_storage(1);
    cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    for k in [noted, late] {
        assert_eq!(cluster.held(3, k), cluster.held(1, k), "{k}");
    }
}

#[test]
fn who_is_not_let_in_brings_nothing_and_two_are_let_in_at_a_time() {
    let mut cluster = Cluster::new(5);
    let k = "k";
    let home = cluster.homes(k)[0];
    let others: Vec<u32> = (1..=5).filter(|&id| id != home).collect();
    cluster.drop_waiting();
    let granted = |cluster: &mut Cluster, from: u32| {
        let messages = cluster.take_waiting(home, from);
        messages.iter().any(|message| matches!(message.body, Body::Hint(HintMessage::Grant { .. })))
    };
    let mut let_in = Vec::new();
    for &from in &others {
        let sender = cluster.hosts[&from].node.sender().unwrap();
        let message = quorate_core::io::message::Message {
            sender,
            clock: quorate_core::types::version::Hlc::ZERO,
            epoch: quorate_core::types::id::Epoch(1),
            body: Body::Hint(HintMessage::Offer),
        };
        cluster.hear(home, from, message);
        let_in.push(granted(&mut cluster, from));
    }
    assert_eq!(let_in, [true, true, false, false]);
}

/// Partitions the key's replicas from all other nodes, and tells those nodes that the replicas are unreachable. Returns
/// both groups.
fn cut_off(cluster: &mut Cluster, k: &str) -> (Vec<u32>, Vec<u32>) {
    let homes = cluster.homes(k);
    let others: Vec<u32> = cluster.ids().into_iter().filter(|id| !homes.contains(id)).collect();
    cluster.cut(&homes, &others);
    for (&other, &home) in others.iter().flat_map(|other| homes.iter().map(move |home| (other, home))) {
        cluster.lose(other, home);
    }
    (homes, others)
}

#[test]
fn others_stand_in_for_homes_that_are_away_and_bring_them_what_they_kept() {
    for k in ["any/k", "anysib/k"] {
        let mut cluster = Cluster::new(6);
        let (homes, others) = cut_off(&mut cluster, k);
        // A node that has never assigned a dot must first wait for a durable reservation of sequence numbers.
        let call = cluster.ask(others[0], put(k, "v"));
        cluster.run_for(SECOND);
        let written = cluster.answers[&call].clone();
        assert_eq!((written.outcome, written.acks, written.hints), (Outcome::Stored, 0, 2), "{k}");
        let read = cluster.get(others[1], k);
        assert_eq!((value(&read), read.hints), ("v".to_owned(), 2), "a read from the fallback replicas sees the write");
        let strict = ClientRequest { consistency: Consistency::Homes(2), ..get(k) };
        let strict = cluster.answer(others[1], strict).unwrap().outcome;
        assert!(matches!(strict, Outcome::Unavailable(Unavailable::Silent { .. })), "{strict:?}");
        let other_side = cluster.get(homes[0], k);
        assert_eq!((other_side.outcome, other_side.hints), (Outcome::Missing, 0));
        cluster.heal();
        cluster.run_for(SECOND + SECOND + SECOND + SECOND);
        for &home in &homes {
            assert!(cluster.held(home, k).is_some(), "the write was replayed to n{home}");
        }
        let keepers = others.iter().filter(|&&id| !cluster.hosts[&id].node.hints().is_empty());
        assert_eq!(keepers.count(), 0);
        let left = others.iter().map(|id| cluster.hosts[id].disk.count(RowKind::Hint)).sum::<usize>();
        assert_eq!(left, 0, "the fallback replicas deleted their copies");
        assert_eq!(value(&cluster.get(homes[0], k)), "v");
    }
}

#[test]
fn others_stand_in_at_once_for_homes_that_are_lost_while_they_are_asked() {
    let (mut cluster, k) = (Cluster::new(5), "any/k");
    let homes = cluster.homes(k);
    cluster.put(homes[0], k, "first");
    homes[1..].iter().for_each(|&home| cluster.crash(home));
    let call = cluster.ask(homes[0], put(k, "v"));
    cluster.lose(homes[0], homes[1]);
    cluster.deliver();
    assert!(!cluster.answers.contains_key(&call), "two replicas may still answer");
    cluster.lose(homes[0], homes[2]);
    cluster.deliver();
    assert_eq!((&cluster.answers[&call].outcome, cluster.answers[&call].hints), (&Outcome::Stored, 1));
}

#[test]
fn who_leaves_goes_once_it_has_brought_what_it_kept_for_others() {
    let k = "any/k";
    let mut cluster = Cluster::deciding(6);
    let (homes, others) = cut_off(&mut cluster, k);
    assert_eq!(cluster.put(others[0], k, "v").hints, 2);
    let keeps: Vec<u32> = others.into_iter().filter(|id| !cluster.hosts[id].node.hints().is_empty()).collect();
    let leaves = keeps[0];
    cluster.cannot_be_brought = Some(key(k));
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    cluster.propose(leaves, &Change::Leave { node: NodeId(leaves), is_lost: false });
    cluster.run_for(Duration::from_secs(20));
    let known = cluster.hosts[&homes[0]].node.cluster().unwrap();
    assert!(known.has_handed_over(NodeId(leaves)), "only the hint remains on the leaving node");
    cluster.cannot_be_brought = None;
    cluster.run_for(Duration::from_secs(10));
    assert!(!cluster.hosts[&homes[0]].node.cluster().unwrap().names(NodeId(leaves)), "the node has left the cluster");
    assert!(homes.iter().all(|&home| cluster.held(home, k).is_some()));
}

#[test]
fn who_leaves_stands_in_for_nobody_even_where_others_have_not_heard_of_it() {
    let k = "any/k";
    let mut cluster = Cluster::new(6);
    let (_, others) = cut_off(&mut cluster, k);
    let leaves = others[1];
    cluster.commit(&[leaves], 2, &Change::Leave { node: NodeId(leaves), is_lost: false });
    cluster.deliver();
    for on in others {
        let call = cluster.ask(on, put(k, "v"));
        cluster.run_for(SECOND);
        assert_eq!(
            (&cluster.answers[&call].outcome, cluster.answers[&call].hints),
            (&Outcome::Stored, 2),
            "write coordinated by n{on}"
        );
        assert!(cluster.hosts[&leaves].node.hints().is_empty());
    }
}

#[test]
fn puts_that_others_minted_do_not_bury_each_other() {
    let k = "anysib/k";
    let mut cluster = Cluster::new(6);
    for text in ["a", "b"] {
        let (_, others) = cut_off(&mut cluster, k);
        let call = cluster.ask(others[0], put(k, text));
        cluster.run_for(SECOND);
        assert_eq!(cluster.answers[&call].outcome, Outcome::Stored);
        cluster.heal();
        // Let the first write be handed off and deleted from the fallback before it assigns the second dot.
        cluster.run_for(SECOND + SECOND + SECOND + SECOND);
    }
    let home = cluster.homes(k)[0];
    assert_eq!(value(&cluster.get(home, k)), "b | a");
}

#[test]
fn where_quorums_are_strict_nobody_stands_in() {
    let mut cluster = Cluster::new(6);
    for k in ["plain", "reg/x"] {
        let (_, others) = cut_off(&mut cluster, k);
        // The first request is still sent, to probe whether the replicas are back.
        let _probe = cluster.ask(others[0], put(k, "v"));
        let refused = cluster.put(others[0], k, "v").outcome;
        assert!(matches!(refused, Outcome::Unavailable(Unavailable::Silent { .. })), "{refused:?}");
        cluster.heal();
        cluster.settle();
    }
}

#[test]
fn what_is_signed_for_late_is_not_what_is_brought_now() {
    let mut cluster = Cluster::new(3);
    cluster.cut(&[3], &[1, 2]);
    assert_eq!(cluster.put(1, "k", "v").outcome, Outcome::Stored);
    cluster.run_for(SECOND);
    cluster.crash(1);
    cluster.restart(1);
    cluster.cannot_be_brought = Some(key("k"));
    cluster.heal();
    for _ in 0..50 {
        cluster.run_for(Duration::from_millis(100));
        // Acks for records that the node might have replayed before its restart.
        (0..100).for_each(|number| cluster.say(3, 1, Body::Hint(HintMessage::Taken { number })));
        cluster.deliver();
    }
    assert!(
        cluster.hosts[&1].node.hints().contains_key(&NodeId(3)),
        "the hint must be kept, because the replica lacks the write"
    );
    assert_eq!(cluster.held(3, "k"), None);
}
