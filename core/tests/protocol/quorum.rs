//! Tests of quorum reads and writes, node identity and backpressure.

use crate::harness::{Cluster, delete, get, key, named, presenting, put, told_of_changes, value, with_context};
use quorate_core::io::effect::{BlankReason, CoordinatorNotice, Notice, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::ClientRequest;
use quorate_core::io::message::{Body, IdentityRefusal, ReplicaRequest, Wanted};
use quorate_core::types::config::Config;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Values, Version};
use quorate_core::{Input, Standing};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn what_one_coordinator_stored_another_reads() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(5);
        assert_eq!(cluster.put(1, k, "a").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(4, k)), "a");
        let written = cluster.put(2, k, "b");
        let read = cluster.get(5, k);
        assert_eq!(value(&read), "b");
        assert_eq!(read.version, written.version, "a read returns the version it saw");
    }
}

#[test]
fn a_deleted_key_is_missing_and_its_miss_names_the_tombstone() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(3);
        cluster.put(1, k, "a");
        let deleted = cluster.answer(2, delete(k)).unwrap();
        let miss = cluster.get(3, k);
        assert_eq!(miss.outcome, Outcome::Missing);
        assert_eq!(miss.version, deleted.version);
    }
}

#[test]
fn an_old_write_that_arrives_late_does_not_come_back_over_a_tombstone() {
    let mut cluster = Cluster::new(3);
    let late = cluster.ask(1, put("k", "old"));
    // Only the coordinator's own replica has the write; the messages to the others are delayed.
    cluster.cut(&[1], &[2, 3]);
    cluster.deliver();
    cluster.heal();
    cluster.answer(2, delete("k")).unwrap();
    cluster.run_for(SECOND);
    assert!(cluster.answers.contains_key(&late));
    assert_eq!(cluster.get(3, "k").outcome, Outcome::Missing);
}

#[test]
fn nothing_is_acknowledged_before_it_is_durable_on_enough_homes() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(3);
        // Write once first, so that the next write does not wait for a timestamp reservation.
        cluster.put(1, k, "before");
        for id in [1, 2, 3] {
            cluster.hosts.get_mut(&id).unwrap().holds_back = true;
        }
        let call = cluster.ask(1, put(k, "a"));
        cluster.deliver();
        // A register write starts with a read phase, so let those reads complete.
        for id in [1, 2, 3] {
            if k.starts_with("reg/") {
                cluster.release_storage(id);
            }
        }
        cluster.deliver();
        assert!(!cluster.answers.contains_key(&call));
        cluster.release_storage(2);
        cluster.deliver();
        assert!(!cluster.answers.contains_key(&call), "one durable replica is not a quorum");
        cluster.release_storage(3);
        cluster.deliver();
        assert_eq!(cluster.answers[&call].outcome, Outcome::Stored);
        for id in [2, 3] {
            cluster.hosts.get_mut(&id).unwrap().holds_back = false;
        }
        cluster.crash(1);
        cluster.restart(1);
        cluster.settle();
        assert_eq!(value(&cluster.get(1, k)), "a");
    }
}

#[test]
fn a_write_that_may_have_happened_is_unknown_and_names_its_version() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(3);
        cluster.put(1, k, "before");
        let call = cluster.ask(1, put(k, "a"));
        if k.starts_with("reg/") {
            // Complete the query phase before the network is partitioned.
            cluster.deliver_between(1, 2);
            cluster.deliver_between(2, 1);
        }
        cluster.drop_waiting();
        cluster.cut(&[1], &[2, 3]);
        cluster.run_for(SECOND);
        let unknown = cluster.answers[&call].clone();
        assert_eq!(unknown.outcome, Outcome::Unknown);
        assert_ne!(unknown.version, Version::ABSENT);
        cluster.heal();
        // Presenting the version to another node repeats the same write, with one effect and one version.
        let again = cluster.answer(3, presenting(put(k, "a"), unknown.version)).unwrap();
        assert_eq!((again.outcome, again.version), (Outcome::Stored, unknown.version));
        assert_eq!(cluster.get(2, k).version, unknown.version);
    }
}

#[test]
fn a_write_that_never_left_is_refused_definitely() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "before");
    cluster.cut(&[1], &[2, 3]);
    let call = cluster.ask(1, put("reg/x", "a"));
    cluster.run_for(SECOND);
    let answer = &cluster.answers[&call];
    assert_eq!(answer.outcome, Outcome::Unavailable(Unavailable::TimedOut { have: 1, need: 2 }));
    cluster.heal();
    cluster.run_for(SECOND);
    assert_eq!(value(&cluster.get(3, "reg/x")), "before");
}

#[test]
fn a_read_that_saw_a_new_value_makes_every_later_read_see_it() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(3);
        cluster.put(1, k, "old");
        // The write reaches only its coordinator.
        let call = cluster.ask(1, put(k, "new"));
        cluster.deliver_between(1, 2);
        cluster.deliver_between(2, 1);
        cluster.drop_waiting();
        cluster.crash(2);
        assert!(!cluster.answers.contains_key(&call) || k == "plain");
        // A read through nodes 1 and 3 finds it, and must write it back to a majority.
        let seen = cluster.ask(3, get(k));
        cluster.run_for(SECOND);
        let seen = value(&cluster.answers[&seen]);
        cluster.restart(2);
        cluster.settle();
        cluster.crash(1);
        cluster.run_for(SECOND);
        let later = cluster.ask(2, get(k));
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.answers[&later]), seen, "{k}");
    }
}

#[test]
fn a_read_tells_of_the_home_that_it_repairs_after_its_answer() {
    let mut cluster = Cluster::new(3);
    cluster.cut(&[3], &[1, 2]);
    cluster.put(1, "k", "v");
    cluster.heal();
    let told = Notice::Coordinator(CoordinatorNotice::RepairedInBackground);
    for _ in 0..2 {
        assert_eq!(value(&cluster.get(1, "k")), "v");
        cluster.deliver();
        assert!(cluster.held(3, "k").is_some());
        let repairs = cluster.hosts[&1].notices.iter().filter(|notice| **notice == told);
        assert_eq!(repairs.count(), 1, "the second read finds nothing to repair");
    }
}

#[test]
fn a_value_that_is_late_is_asked_for_once_more_and_not_everywhere() {
    let mut cluster = Cluster::new(5);
    cluster.put(1, "plain", "v");
    let homes = cluster.homes("plain");
    let outside = cluster.ids().into_iter().find(|id| !homes.contains(id)).unwrap();
    // Let the coordinator learn the typical read latency.
    for _ in 0..100 {
        cluster.get(outside, "plain");
    }
    cluster.ways.clear();
    cluster.cut(&[outside], &[homes[0]]);
    let call = cluster.ask(outside, get("plain"));
    cluster.run_for(Duration::from_millis(240));
    assert_eq!(value(&cluster.answers[&call]), "v");
    let questions = cluster.ways.iter().filter(|(kind, from, _)| kind.name() == "Query" && *from == outside);
    assert_eq!(questions.count(), 3, "expected two summary queries and one hedged query for the value");
}

#[test]
fn a_register_write_goes_above_a_tag_from_a_fast_clock() {
    let mut cluster = Cluster::new(3);
    // Two of the three clocks agree, so both are trusted.
    cluster.set_walls(&[1, 3], 3_600_000_000);
    let fast = cluster.put(1, "reg/x", "from the future");
    assert_eq!(fast.outcome, Outcome::Stored);
    let slow = cluster.put(2, "reg/x", "from today");
    assert!(slow.version > fast.version);
    assert_eq!(value(&cluster.get(3, "reg/x")), "from today");
    // The fast clock does not advance the other node's HLC.
    assert!(cluster.hosts[&2].node.clock() < Some(fast.version.hlc));
}

#[test]
fn a_retry_with_its_id_finds_what_the_first_attempt_chose() {
    let mut cluster = Cluster::new(3);
    let first = cluster.answer(1, named(put("reg/x", "a"), 1)).unwrap();
    cluster.put(2, "reg/x", "b");
    let again = cluster.answer(1, named(put("reg/x", "a"), 1)).unwrap();
    assert_eq!((again.outcome, again.version), (Outcome::Stored, first.version));
    assert_eq!(value(&cluster.get(3, "reg/x")), "b", "the retry must not write again");
    let reused = cluster.answer(1, named(put("reg/x", "c"), 1)).unwrap();
    assert_eq!(reused.outcome, Outcome::Refused(RequestRefusal::IdReused));
}

#[test]
fn a_retry_joins_an_attempt_that_is_still_under_way() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "before");
    let first = cluster.ask(1, named(put("reg/x", "a"), 1));
    let second = cluster.ask(1, named(put("reg/x", "a"), 1));
    cluster.deliver();
    assert_eq!(cluster.answers[&first], cluster.answers[&second]);
}

#[test]
fn versions_are_never_chosen_twice_across_crashes() {
    let mut cluster = Cluster::new(3);
    let mut seen = std::collections::BTreeSet::new();
    for round in 0..10 {
        for k in ["plain", "reg/x"] {
            let call = cluster.ask(1, put(k, &round.to_string()));
            cluster.run_for(SECOND);
            let version = cluster.answers[&call].version;
            assert!(seen.insert(version.dot), "dot {:?} was used twice", version.dot);
        }
        cluster.crash(1);
        cluster.restart(1);
        cluster.settle();
    }
}

#[test]
fn a_restarted_node_does_not_write_ahead_of_its_wall() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "k", "first");
    cluster.crash(1);
    cluster.restart(1);
    cluster.settle();
    // The recovered clock bound is ahead of the wall clock. A timestamp taken from it would beat node 2's later write.
    cluster.cut(&[1], &[2]);
    let call = cluster.ask(1, put("k", "after the restart"));
    while !cluster.answers.contains_key(&call) {
        cluster.run_for(Duration::from_millis(10));
    }
    assert_eq!(cluster.answers[&call].outcome, Outcome::Stored);
    cluster.run_for(Duration::from_millis(10));
    cluster.put(2, "k", "last");
    cluster.heal();
    assert_eq!(value(&cluster.get(3, "k")), "last");
}

#[test]
fn a_write_is_stamped_above_every_clock_its_coordinator_has_heard() {
    let mut cluster = Cluster::new(3);
    // Just within the allowed drift, and beyond any timestamp reservation of node 2.
    cluster.hosts.get_mut(&1).unwrap().wall_ahead = 499_000;
    for round in 0..3 {
        let fast = cluster.put(1, "k", &format!("fast {round}"));
        let slow = cluster.put(2, "k", &format!("slow {round}"));
        assert!(slow.version > fast.version, "round {round}");
        assert_eq!(value(&cluster.get(3, "k")), format!("slow {round}"));
        cluster.run_for(SECOND);
    }
}

#[test]
fn answered_reads_that_linger_do_not_count_as_open() {
    let config = Config { in_flight_max: 8, ..told_of_changes() };
    let mut cluster = Cluster::with(3, config);
    cluster.put(1, "k", "v");
    cluster.cut(&[1, 2], &[3]);
    for _ in 0..100 {
        assert_eq!(value(&cluster.get(1, "k")), "v", "two of three replicas are a quorum");
    }
    assert_eq!(cluster.hosts[&1].node.in_flight(), 0);
    cluster.hosts[&1].node.check_invariants();
}

#[test]
fn a_node_that_lost_its_disk_stays_out_until_it_is_told_otherwise() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "a");
    cluster.crash(3);
    cluster.come_back_blank(3, 776);
    cluster.settle();
    assert_eq!(cluster.hosts[&3].node.standing(), Standing::Joining);
    let refused = cluster.get(3, "reg/x");
    assert_eq!(refused.outcome, Outcome::Unavailable(Unavailable::Blank));
    assert_eq!(value(&cluster.get(1, "reg/x")), "a");
}

#[test]
fn a_wiped_node_that_is_started_as_new_is_recognised() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "a");
    cluster.crash(3);
    cluster.found_again(3);
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    let is_refused = matches!(
        standing,
        Standing::Blank(BlankReason::Refused { reason: IdentityRefusal::OtherIncarnation { .. }, .. })
    );
    assert!(is_refused, "{standing:?}");
}

#[test]
fn a_node_that_came_back_with_less_than_it_had_called_durable_is_recognised() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "a");
    let old = cluster.hosts[&3].disk.clone();
    for round in 0..10 {
        cluster.put(1 + round % 2, "reg/x", &round.to_string());
    }
    cluster.crash(3);
    let newest = std::mem::replace(&mut cluster.hosts.get_mut(&3).unwrap().disk, old);
    // Each start appends to the log, which eventually passes the durable position it had advertised. The loss must
    // still be detected.
    for start in 0..20 {
        cluster.restart(3);
        cluster.run_for(SECOND);
        let standing = cluster.hosts[&3].node.standing();
        let is_refused =
            matches!(standing, Standing::Blank(BlankReason::Refused { reason: IdentityRefusal::StateLost { .. }, .. }));
        assert!(is_refused, "start {start}: {standing:?}");
        cluster.crash(3);
    }
    assert!(cluster.hosts[&3].disk.applied() > newest.applied());
    cluster.hosts.get_mut(&3).unwrap().disk = newest;
    cluster.restart(3);
    cluster.run_for(SECOND);
    assert_eq!(
        cluster.hosts[&3].node.standing(),
        Standing::Member,
        "the node serves again once its current disk is restored"
    );
}

#[test]
fn what_a_log_gains_while_nobody_hears_makes_up_for_nothing_that_it_has_lost() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "a");
    let old = cluster.hosts[&3].disk.clone();
    cluster.put(1, "reg/x", "b");
    cluster.crash(3);
    let applied = cluster.hosts[&3].disk.applied();
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.cut(&[3], &[1, 2]);
    while cluster.hosts[&3].disk.applied() <= applied {
        cluster.restart(3);
        cluster.run_for(SECOND);
        assert_eq!(cluster.hosts[&3].node.standing(), Standing::Returning);
        cluster.crash(3);
    }
    cluster.heal();
    cluster.restart(3);
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    assert!(matches!(standing, Standing::Blank(BlankReason::Refused { .. })), "{standing:?}");
}

#[test]
fn a_disk_that_was_refused_is_refused_however_often_it_is_started() {
    let mut cluster = Cluster::new(3);
    let old = cluster.hosts[&3].disk.clone();
    // The old disk lacks nothing but one boot.
    cluster.crash(3);
    cluster.restart(3);
    cluster.run_for(SECOND);
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    for start in 0..5 {
        cluster.restart(3);
        cluster.run_for(SECOND);
        let standing = cluster.hosts[&3].node.standing();
        assert!(matches!(standing, Standing::Blank(BlankReason::Refused { .. })), "start {start}: {standing:?}");
        cluster.crash(3);
    }
}

#[test]
fn two_nodes_with_one_identity_are_told_apart() {
    let mut cluster = Cluster::new(3);
    let copy = cluster.hosts[&3].disk.clone();
    cluster.crash(3);
    cluster.restart(3);
    cluster.settle();
    // The copy starts from the same disk, and therefore with the same boot counter.
    cluster.crash(3);
    let host = cluster.hosts.get_mut(&3).unwrap();
    host.disk = copy;
    host.wall_ahead = 1;
    let config = quorate_core::types::config::Config::default();
    let position = quorate_core::types::id::LogPosition(host.disk.applied().0);
    let facts = quorate_core::storage::store::facts(&host.disk).unwrap();
    host.node = quorate_core::Node::recover(config, 999, &facts, position);
    cluster.restart_as_is(3);
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    let is_refused =
        matches!(standing, Standing::Blank(BlankReason::Refused { reason: IdentityRefusal::SeenTwice, .. }));
    assert!(is_refused, "{standing:?}");
}

#[test]
fn a_cluster_counts_only_when_all_its_members_know_each_other() {
    let mut cluster = Cluster::unfounded(3);
    cluster.crash(3);
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&1].node.standing(), Standing::Founding);
    assert_eq!(cluster.get(1, "k").outcome, Outcome::Unavailable(Unavailable::Starting));
    cluster.found_again(3);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.hosts[&1].node.standing(), Standing::Member);
    assert_eq!(cluster.hosts[&3].node.standing(), Standing::Member);
}

#[test]
fn levels_are_kept_or_refused() {
    let mut cluster = Cluster::new(3);
    let at = |request: ClientRequest, consistency| ClientRequest { consistency, ..request };
    let outcome = |cluster: &mut Cluster, request| cluster.answer(1, request).unwrap().outcome;
    assert_eq!(outcome(&mut cluster, at(put("k", "a"), Consistency::All)), Outcome::Stored);
    assert_eq!(
        outcome(&mut cluster, at(put("k", "a"), Consistency::Linearizable)),
        Outcome::Refused(RequestRefusal::NotLinearizable)
    );
    assert_eq!(outcome(&mut cluster, at(get("reg/x"), Consistency::One)), Outcome::Refused(RequestRefusal::LevelFixed));
    cluster.cut(&[1], &[2, 3]);
    // Node 1 is itself a replica.
    assert!(cluster.homes("k").contains(&1));
    assert_eq!(outcome(&mut cluster, at(get("k"), Consistency::One)), Outcome::Values(Values::one("a".into())));
}

#[test]
fn a_lost_message_is_asked_again() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "before");
    let call = cluster.ask(1, put("reg/x", "a"));
    cluster.drop_waiting();
    cluster.run_for(Duration::from_millis(900));
    assert_eq!(cluster.answers[&call].outcome, Outcome::Stored);
}

#[test]
fn a_snapshot_and_the_same_inputs_give_the_same_node() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/x", "a");
    let bytes = postcard::to_allocvec(&cluster.hosts[&1].node).unwrap();
    let mut copy: quorate_core::Node = postcard::from_bytes(&bytes).unwrap();
    let call = quorate_core::types::id::CallId { connection: 9, sequence: 9 };
    let input = Input::Client { call, request: put("reg/x", "b") };
    let now = quorate_core::types::time::Now {
        monotonic: quorate_core::types::time::Instant::from_micros(60_000_000),
        wall: quorate_core::types::time::WallTime::from_micros(1_700_000_060_000_000),
    };
    let mut mine = quorate_core::Effects::default();
    let mut theirs = quorate_core::Effects::default();
    cluster.hosts.get_mut(&1).unwrap().node.handle(now, input.clone(), &mut mine);
    copy.handle(now, input, &mut theirs);
    assert_eq!(mine.as_slice(), theirs.as_slice());
    assert!(!mine.as_slice().is_empty());
    let after = |node: &quorate_core::Node| postcard::to_allocvec(node).unwrap();
    assert_eq!(after(&cluster.hosts[&1].node), after(&copy));
    assert!(cluster.held(1, "reg/x").is_some_and(|record| !record.summary().is_absent()));
    assert_eq!(key("a").bytes().len(), 1);
}

#[test]
fn a_node_whose_disk_lags_turns_writes_away_before_they_begin_and_goes_on_for_its_peers() {
    let mib = "v".repeat(1 << 20);
    let config = Config { waiting_bytes_max: 8 << 20, ..told_of_changes() };
    let mut cluster = Cluster::with(3, config);
    // Make the timestamp reservation durable before the disk stalls.
    cluster.put(1, "warm", "up");
    cluster.hosts.get_mut(&1).unwrap().holds_back = true;
    // Nodes 2 and 3 form a quorum for each write, while node 1's copy waits for its disk.
    for number in 0..7 {
        assert_eq!(cluster.put(1, &format!("own {number}"), &mib).outcome, Outcome::Stored);
    }
    let refused = cluster.put(1, "own 7", &mib);
    assert!(matches!(refused.outcome, Outcome::Overloaded { .. }), "{refused:?}");
    cluster.settle();
    assert!([1, 2, 3].iter().all(|&id| cluster.held(id, "own 7").is_none()), "the rejected write is stored nowhere");
    let read = cluster.ask(1, get("own 0"));
    cluster.run_for(Duration::from_millis(300));
    assert_eq!(value(&cluster.answers[&read]), mib, "reads are served by the other replicas");
    assert_eq!(cluster.put(1, "small", "v").outcome, Outcome::Stored, "a write within the limit is accepted");
    // Writes admitted by other coordinators are accepted up to twice the limit.
    for number in 0..20 {
        assert_eq!(cluster.put(2, &format!("other {number}"), &mib).outcome, Outcome::Stored);
    }
    cluster.hosts.get_mut(&1).unwrap().holds_back = false;
    cluster.release_storage(1);
    let copies = (0..20).filter(|number| cluster.held(1, &format!("other {number}")).is_some()).count();
    assert_eq!(
        copies, 8,
        "7 local and 8 remote values use 15 MiB of the 16 MiB limit; a 16th does not fit with its key"
    );
    cluster.settle();
    for number in 0..20 {
        assert_eq!(
            cluster.put(1, &format!("again {number}"), &mib).outcome,
            Outcome::Stored,
            "the node accepts writes again"
        );
    }
    cluster.hosts[&1].node.check_invariants();
}

#[test]
fn while_too_many_homes_are_silent_nobody_waits_in_vain() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(3);
        cluster.put(1, k, "a");
        cluster.cut(&[1], &[2, 3]);
        cluster.lose(1, 2);
        assert_eq!(cluster.hosts[&1].node.in_flight(), 0);
        cluster.lose(1, 3);
        // The first request is sent as a probe and waits. Later ones are rejected immediately, without sending
        // anything.
        let probe = cluster.ask(1, get(k));
        let refused = Outcome::Unavailable(Unavailable::Silent { have: 1, need: 2 });
        for request in [get(k), put(k, "b"), delete(k)] {
            let call = cluster.ask(1, request);
            assert_eq!(cluster.answers[&call].outcome, refused);
        }
        assert!(!cluster.answers.contains_key(&probe));
        let alone = cluster.ask(1, ClientRequest { consistency: Consistency::One, ..get("plain") });
        assert!(cluster.answers.contains_key(&alone), "a request that needs one replica is still served");
        cluster.run_for(Duration::from_millis(100));
        let next_probe = cluster.ask(1, get(k));
        assert!(!cluster.answers.contains_key(&next_probe), "another probe is allowed after a delay");
        // Any message from one replica ends the fail-fast state.
        cluster.heal();
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.answer(1, get(k)).unwrap()), "a");
        assert_eq!(cluster.put(1, k, "c").outcome, Outcome::Stored);
    }
}

#[test]
fn a_reader_is_never_shown_less_than_it_says_that_it_has_seen() {
    let mut cluster = Cluster::new(5);
    let homes = cluster.homes("plain");
    let at_one = |request| ClientRequest { consistency: Consistency::One, ..request };
    cluster.put(homes[0], "plain", "old");
    // Only one replica has the newest write.
    cluster.cut(&homes[..1], &homes[1..]);
    let written = cluster.answer(homes[0], at_one(put("plain", "new"))).unwrap();
    assert_eq!(value(&cluster.answer(homes[1], at_one(get("plain"))).unwrap()), "old");
    let request = with_context(at_one(get("plain")), written.context.clone());
    let asked = cluster.ask(homes[1], request.clone());
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(cluster.answers[&asked].outcome, Outcome::Unavailable(Unavailable::Behind));
    let asked = cluster.ask(homes[1], request);
    cluster.run_for(Duration::from_millis(300));
    assert!(!cluster.answers.contains_key(&asked), "the read waits for a replica that covers its context");
    cluster.heal();
    cluster.run_for(Duration::from_millis(600));
    assert_eq!(value(&cluster.answers[&asked]), "new");
}

#[test]
fn one_home_shows_a_value_and_the_others_tell_what_they_have_seen() {
    let mut cluster = Cluster::new(5);
    cluster.put(1, "plain", "a");
    let homes = cluster.homes("plain");
    let outsider = (1..=5).find(|id| !homes.contains(id)).unwrap();
    cluster.ask(outsider, get("plain"));
    let mut wanted = Vec::new();
    for &home in &homes {
        for message in cluster.take_waiting(outsider, home) {
            if let Body::Replica(ReplicaRequest::Query { wanted: one, .. }) = &message.body {
                wanted.push(*one);
            }
            cluster.hear(home, outsider, message);
        }
    }
    wanted.sort_by_key(|wanted| *wanted == Wanted::Summary);
    assert_eq!(wanted, [Wanted::Record, Wanted::Summary, Wanted::Summary]);
    cluster.deliver();
    // The replica asked for the value has missed the newest write. The read must query the others and not return the
    // stale value.
    cluster.cut(&homes[..1], &[homes[1], homes[2], outsider]);
    cluster.put(homes[1], "plain", "b");
    cluster.heal();
    assert_eq!(value(&cluster.get(homes[0], "plain")), "b");
}

/// The node has acknowledged a write since the copy was made, and its peers remember its durable log position.
#[test]
fn an_old_copy_of_a_disk_denies_nothing_before_it_is_found_out() {
    let mut cluster = Cluster::new(3);
    cluster.settle();
    let copy = cluster.hosts[&1].disk.clone();
    let everywhere = |request: ClientRequest| ClientRequest { consistency: Consistency::All, ..request };
    assert_eq!(cluster.answer(2, everywhere(put("k", "a"))).unwrap().outcome, Outcome::Stored);
    cluster.crash(1);
    cluster.hosts.get_mut(&1).unwrap().disk = copy;
    cluster.restart(1);
    let at_one = |request: ClientRequest| ClientRequest { consistency: Consistency::One, ..request };
    let early = cluster.ask(1, at_one(get("k")));
    assert_eq!(cluster.answers[&early].outcome, Outcome::Unavailable(Unavailable::Starting));
    cluster.settle();
    assert!(matches!(cluster.hosts[&1].node.standing(), Standing::Blank(_)));
    let late = cluster.answer(1, at_one(get("k"))).unwrap();
    assert_eq!(late.outcome, Outcome::Unavailable(Unavailable::Blank));
}

#[test]
fn a_majority_that_has_forgotten_does_not_outrun_the_peer_that_remembers() {
    let mut cluster = Cluster::new(3);
    cluster.settle();
    let copy = cluster.hosts[&1].disk.clone();
    cluster.answer(2, ClientRequest { consistency: Consistency::All, ..put("k", "a") }).unwrap();
    cluster.crash(1);
    // Peers' log positions are kept only in memory, so node 3 forgets them.
    cluster.crash(3);
    cluster.restart(3);
    cluster.settle();
    cluster.hosts.get_mut(&1).unwrap().disk = copy;
    cluster.restart(1);
    cluster.deliver_between(1, 3);
    cluster.deliver_between(3, 1);
    assert_eq!(cluster.hosts[&1].node.standing(), Standing::Returning);
    cluster.settle();
    assert!(matches!(cluster.hosts[&1].node.standing(), Standing::Blank(_)));
}

#[test]
fn who_needs_one_answer_gets_it_from_others_where_the_own_copy_gives_none() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "k", "v");
    let one = || ClientRequest { consistency: Consistency::One, ..get("k") };
    cluster.hosts.get_mut(&2).unwrap().holds_back = true;
    let call = cluster.ask(2, one());
    cluster.run_for(Duration::from_millis(400));
    assert_eq!(value(&cluster.answers[&call]), "v");
}
