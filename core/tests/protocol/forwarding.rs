//! Write forwarding tests: a node that cannot assign a version forwards the write to a replica, and relays the result
//! to its client.

use crate::harness::{Cluster, get, named, put, told_of_changes, value};
use quorate_core::io::effect::{CoordinatorNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::ClientRequest;
use quorate_core::io::message::{Body, ForwardMessage, Message};
use quorate_core::types::config::Config;
use quorate_core::types::time::Duration;
use quorate_core::types::version::Version;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster and a key that node 1 does not replicate. Node 1 has just restarted, so its HLC is half a second
/// ahead of its wall clock.
fn held_back() -> (Cluster, String) {
    let mut cluster = Cluster::new(5);
    cluster.put(1, "warm", "up");
    cluster.crash(1);
    cluster.restart(1);
    cluster.settle();
    let k = (0..).map(|number| format!("k{number}")).find(|k| !cluster.homes(k).contains(&1)).unwrap();
    (cluster, k)
}

/// Sets a timeout too short to wait until the clock is usable.
fn soon(request: ClientRequest) -> ClientRequest {
    ClientRequest { timeout: Some(Duration::from_millis(300)), ..request }
}

/// Returns the number of versions assigned by all nodes.
fn chosen(cluster: &Cluster) -> usize {
    let notices = cluster.hosts.values().flat_map(|host| &host.notices);
    notices.filter(|notice| matches!(notice, Notice::Coordinator(CoordinatorNotice::Chosen { .. }))).count()
}

fn is_write(message: &Message) -> bool {
    matches!(message.body, Body::Forward(ForwardMessage::Write { .. }))
}

#[test]
fn a_write_that_cannot_wait_for_the_clock_is_coordinated_by_a_home() {
    let (mut cluster, k) = held_back();
    let (home, before) = (cluster.homes(&k)[0], chosen(&cluster));
    let stored = cluster.answer(1, soon(put(&k, "a"))).expect("the write completes without waiting");
    assert_eq!((stored.outcome, stored.acks), (Outcome::Stored, 2));
    assert_eq!(stored.version.dot.actor.node.0, home);
    assert_eq!((value(&cluster.get(4, &k)), chosen(&cluster)), ("a".into(), before + 1));
    // A write with a long enough timeout waits for the local clock instead of depending on another node.
    let call = cluster.ask(1, put(&k, "b"));
    cluster.run_for(SECOND);
    assert_eq!(cluster.answers[&call].version.dot.actor.node.0, 1);
}

#[test]
fn a_write_that_is_forwarded_twice_happens_once() {
    let (mut cluster, k) = held_back();
    let (home, before) = (cluster.homes(&k)[0], chosen(&cluster));
    let call = cluster.ask(1, soon(put(&k, "a")));
    let asked = cluster.take_waiting(1, home);
    assert!(asked.iter().all(is_write) && asked.len() == 1);
    for message in [&asked[0], &asked[0]] {
        cluster.hear(home, 1, message.clone());
    }
    cluster.deliver();
    let answer = cluster.answers[&call].clone();
    assert_eq!(answer.outcome, Outcome::Stored);
    // Deliver another duplicate after the write has completed and been overwritten.
    cluster.put(home, &k, "b");
    cluster.hear(home, 1, asked[0].clone());
    cluster.deliver();
    assert_eq!((value(&cluster.get(4, &k)), chosen(&cluster)), ("b".into(), before + 2));
    // After a restart the replica cannot know whether it executed the write, so it does nothing.
    cluster.crash(home);
    cluster.restart(home);
    cluster.settle();
    cluster.hear(home, 1, asked[0].clone());
    cluster.deliver();
    assert_eq!((value(&cluster.get(4, &k)), chosen(&cluster)), ("b".into(), before + 2));
}

#[test]
fn a_silent_home_leaves_the_write_unknown_and_a_retry_finds_it_there() {
    let (mut cluster, k) = held_back();
    let (home, before) = (cluster.homes(&k)[0], chosen(&cluster));
    let request = soon(named(put(&k, "a"), 1));
    let call = cluster.ask(1, request.clone());
    cluster.deliver_between(1, home);
    cluster.cut(&[1], &[home]);
    cluster.run_for(SECOND);
    let unknown = &cluster.answers[&call];
    assert_eq!(
        (&unknown.outcome, unknown.version),
        (&Outcome::Unknown, Version::ABSENT),
        "the replica's reply with the version never arrived"
    );
    cluster.heal();
    let again = cluster.answer(1, request).expect("the replica remembers the write");
    assert_eq!((again.outcome, chosen(&cluster)), (Outcome::Stored, before + 1));
}

#[test]
fn nobody_waits_for_a_home_whose_connection_is_lost() {
    let (mut cluster, k) = held_back();
    let homes = cluster.homes(&k);
    let call = cluster.ask(1, soon(put(&k, "a")));
    cluster.lose(1, homes[1]);
    assert!(!cluster.answers.contains_key(&call));
    cluster.lose(1, homes[0]);
    assert_eq!(cluster.answers[&call].outcome, Outcome::Unknown);
}

#[test]
fn a_home_that_says_no_is_not_the_last_to_be_asked() {
    let (mut cluster, k) = held_back();
    let homes = cluster.homes(&k);
    // Restart two replicas, so that their clocks are unusable too.
    for &home in &homes[..2] {
        cluster.put(home, "warm", "up");
        cluster.crash(home);
        cluster.restart(home);
    }
    cluster.settle();
    let stored = cluster.answer(1, soon(put(&k, "a"))).expect("the write completes without waiting");
    assert_eq!((stored.outcome, stored.version.dot.actor.node.0), (Outcome::Stored, homes[2]));
    // If no replica can assign a version, the write fails quickly and definitely.
    cluster.put(homes[2], "warm", "up");
    cluster.crash(homes[2]);
    cluster.restart(homes[2]);
    cluster.settle();
    let failed = cluster.answer(1, soon(put(&k, "b"))).expect("the write completes without waiting");
    assert_eq!(failed.outcome, Outcome::Unavailable(Unavailable::Starting));
    cluster.run_for(SECOND);
    assert_eq!(value(&cluster.answer(4, get(&k)).unwrap()), "a");
}

#[test]
fn what_a_home_has_forgotten_is_not_done_again() {
    let config = Config { remembered_operations_max: 1, ..told_of_changes() };
    let mut cluster = Cluster::with(5, config);
    cluster.put(1, "warm", "up");
    cluster.crash(1);
    cluster.restart(1);
    cluster.settle();
    let k = (0..).map(|number| format!("k{number}")).find(|k| !cluster.homes(k).contains(&1)).unwrap();
    let home = cluster.homes(&k)[0];
    cluster.ask(1, soon(put(&k, "a")));
    let first = cluster.take_waiting(1, home);
    cluster.hear(home, 1, first[0].clone());
    cluster.deliver();
    for text in ["b", "c"] {
        assert_eq!(cluster.answer(1, soon(put(&k, text))).unwrap().outcome, Outcome::Stored);
    }
    let before = chosen(&cluster);
    cluster.hear(home, 1, first[0].clone());
    cluster.deliver();
    assert_eq!((value(&cluster.get(4, &k)), chosen(&cluster)), ("c".into(), before));
}
