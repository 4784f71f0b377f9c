//! Tests of value expiry (TTL).

use crate::harness::{Cluster, expire, lasting, put};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::input::Lifetime;
use quorate_core::types::time::Duration;

const TEN: Duration = Duration::from_secs(10);

fn text(answer: &ClientResponse) -> Option<String> {
    let Outcome::Values(values) = &answer.outcome else { return None };
    assert!(values.more.is_empty(), "expected a single value: {answer:?}");
    Some(String::from_utf8(values.first.to_vec()).unwrap())
}

/// Writes a value with a TTL of ten seconds through node 1.
fn with_ten_seconds(cluster: &mut Cluster, k: &str) {
    let stored = cluster.answer(1, lasting(put(k, "a"), Lifetime::For(TEN))).unwrap();
    assert_eq!(stored.outcome, Outcome::Stored);
}

#[test]
fn a_value_is_there_until_its_end_and_its_homes_take_it_away_later() {
    for k in ["k", "sib/k", "any/k"] {
        let mut cluster = Cluster::new(5);
        with_ten_seconds(&mut cluster, k);
        cluster.run_for(Duration::from_secs(9));
        let read = cluster.get(4, k);
        assert_eq!(text(&read).as_deref(), Some("a"));
        assert!(read.lasts.is_some_and(|lasts| lasts <= Duration::from_secs(1)), "{read:?}");
        cluster.run_for(Duration::from_millis(1_010));
        for on in 1..=5 {
            assert_eq!(cluster.get(on, k).outcome, Outcome::Missing);
        }
        let homes = cluster.homes(k);
        let has_value = |cluster: &Cluster, id: u32| !cluster.held(id, k).unwrap().is_deleted();
        assert!(
            homes.iter().all(|&id| has_value(&cluster, id)),
            "replicas keep the value while a slow clock could still consider it live"
        );
        cluster.run_for(Duration::from_secs(10));
        assert!(!homes.iter().any(|&id| has_value(&cluster, id)), "replicas remove the value after the grace period");
    }
}

#[test]
fn a_new_end_makes_no_new_version_and_takes_nothing_from_a_new_value() {
    let mut cluster = Cluster::new(5);
    let first = cluster.put(1, "k", "a");
    let said = cluster.answer(2, expire("k", Some(TEN))).unwrap();
    assert_eq!((said.outcome, said.version), (Outcome::Stored, first.version));
    // Another client writes between the read phase and the write phase of the TTL change.
    let homes = cluster.homes("k");
    let asking = cluster.ask(homes[0], expire("k", Some(Duration::from_millis(5))));
    cluster.deliver_between(homes[0], homes[1]);
    let answers = cluster.take_waiting(homes[1], homes[0]);
    cluster.put(homes[1], "k", "b");
    for answer in answers {
        cluster.hear(homes[0], homes[1], answer);
    }
    cluster.deliver();
    assert_eq!(cluster.answers[&asking].outcome, Outcome::Stored);
    cluster.run_for(TEN + TEN);
    assert_eq!(text(&cluster.get(3, "k")).as_deref(), Some("b"));
}

#[test]
fn an_end_can_be_taken_back_and_a_new_value_can_keep_it() {
    for k in ["k", "sib/k"] {
        let mut cluster = Cluster::new(5);
        with_ten_seconds(&mut cluster, k);
        assert_eq!(cluster.answer(2, expire(k, None)).unwrap().outcome, Outcome::Stored);
        assert_eq!(
            cluster.answer(3, expire(k, None)).unwrap().outcome,
            Outcome::Missing,
            "the value has no TTL left to remove"
        );
        cluster.run_for(TEN + TEN);
        assert_eq!(text(&cluster.get(3, k)).as_deref(), Some("a"));
        assert_eq!(cluster.answer(2, expire("other", Some(TEN))).unwrap().outcome, Outcome::Missing);
    }
    let mut cluster = Cluster::new(5);
    with_ten_seconds(&mut cluster, "k");
    cluster.run_for(Duration::from_secs(5));
    cluster.answer(2, lasting(put("k", "b"), Lifetime::AsBefore)).unwrap();
    assert_eq!(text(&cluster.get(3, "k")).as_deref(), Some("b"));
    cluster.run_for(Duration::from_secs(6));
    assert_eq!(cluster.get(3, "k").outcome, Outcome::Missing);
}

#[test]
fn which_of_several_values_is_to_end_is_asked_back() {
    let mut cluster = Cluster::new(5);
    cluster.put(1, "sib/k", "a");
    cluster.put(2, "sib/k", "b");
    let refused = cluster.answer(3, expire("sib/k", Some(TEN))).unwrap();
    assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::TooManySiblings { values: 2 }));
}

#[test]
fn a_register_has_no_ends() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, "reg/k", "a");
    for request in [expire("reg/k", Some(TEN)), lasting(put("reg/k", "b"), Lifetime::For(TEN))] {
        let refused = cluster.answer(1, request).unwrap();
        assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::NoExpiry));
    }
    assert_eq!(text(&cluster.get(2, "reg/k")).as_deref(), Some("a"));
}

#[test]
fn a_wall_that_nobody_else_agrees_with_takes_nothing_away() {
    let mut cluster = Cluster::new(5);
    with_ten_seconds(&mut cluster, "k");
    let (homes, hour) = (cluster.homes("k"), 3_600_000_000);
    cluster.set_walls(&homes[..1], hour);
    // By then, all other replicas have removed the value.
    cluster.run_for(Duration::from_secs(1));
    let is_there = |cluster: &Cluster, id: u32| !cluster.held(id, "k").unwrap().is_deleted();
    assert!(is_there(&cluster, homes[0]) && !is_there(&cluster, homes[1]));
    cluster.set_walls(&homes[..1], 0);
    cluster.run_for(TEN);
    assert!(!is_there(&cluster, homes[0]));
}

#[test]
fn a_home_that_was_away_takes_away_what_ended_meanwhile() {
    let mut cluster = Cluster::new(5);
    with_ten_seconds(&mut cluster, "k");
    let home = cluster.homes("k")[0];
    cluster.crash(home);
    cluster.run_for(TEN + TEN);
    cluster.restart(home);
    assert!(!cluster.held(home, "k").unwrap().is_deleted());
    cluster.settle();
    assert_eq!(cluster.get(home, "k").outcome, Outcome::Missing);
    cluster.run_for(TEN);
    assert!(cluster.held(home, "k").unwrap().is_deleted());
}
