//! Sibling tests: a value is superseded only by a write whose causal context covers it.

use crate::harness::{Cluster, delete, get, named, presenting, put, told_of_changes, with_context};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal};
use quorate_core::io::input::{ClientRequest, Command};
use quorate_core::types::config::Config;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;
use quorate_core::types::version::CausalContext;

const K: &str = "sib/k";

/// Returns the values in a response, sorted.
fn values(answer: &ClientResponse) -> Vec<String> {
    let Outcome::Values(values) = &answer.outcome else { return Vec::new() };
    let mut values: Vec<String> = values.iter().map(|value| String::from_utf8(value.to_vec()).unwrap()).collect();
    values.sort();
    values
}

/// Returns the key's replicas and the two other nodes of a five-node cluster.
fn homes(cluster: &Cluster) -> (Vec<u32>, Vec<u32>) {
    let homes = cluster.homes(K);
    let others = (1..=5).filter(|id| !homes.contains(id)).collect();
    (homes, others)
}

#[test]
fn two_who_know_nothing_of_each_other_both_keep_their_value_and_a_third_merges_them() {
    let mut cluster = Cluster::new(5);
    for (coordinator, text) in [(1, "a"), (4, "b")] {
        assert_eq!(cluster.put(coordinator, K, text).outcome, Outcome::Stored);
    }
    let read = cluster.get(2, K);
    assert_eq!(values(&read), ["a", "b"]);
    let merged = cluster.answer(3, with_context(put(K, "ab"), read.context.clone())).unwrap();
    assert_eq!(merged.outcome, Outcome::Stored);
    assert!(merged.version > read.version, "the merged version is higher than all that it supersedes");
    assert_eq!(values(&cluster.get(5, K)), ["ab"]);
}

#[test]
fn what_a_writer_has_not_seen_outlives_its_write() {
    let mut cluster = Cluster::new(5);
    cluster.put(1, K, "a");
    let read = cluster.get(1, K);
    cluster.put(2, K, "b");
    cluster.answer(3, with_context(put(K, "c"), read.context.clone())).unwrap();
    assert_eq!(values(&cluster.get(4, K)), ["b", "c"]);
    // Each of one client's successive writes supersedes only the previous one.
    let mut seen = CausalContext::EMPTY;
    for number in 0..20 {
        let written = cluster.answer(1 + number % 5, with_context(put(K, "mine"), seen.clone())).unwrap();
        seen = written.context;
    }
    assert_eq!(values(&cluster.get(1, K)), ["b", "c", "mine"]);
}

#[test]
fn who_was_shown_the_newest_value_alone_leaves_the_others_standing() {
    let mut cluster = Cluster::new(5);
    ["a", "b", "c"].into_iter().for_each(|text| drop(cluster.put(1, K, text)));
    let read = |context| ClientRequest { command: Command::Get { context, newest_only: true }, ..get(K) };
    let shown = cluster.answer(2, read(None)).unwrap();
    let all = values(&shown);
    let Outcome::Values(found) = &shown.outcome else { panic!("expected three values") };
    let newest = String::from_utf8(found.first.to_vec()).unwrap();
    cluster.answer(3, with_context(put(K, "d"), shown.context.clone())).unwrap();
    let mut left: Vec<String> = all.into_iter().filter(|text| *text != newest).collect();
    left.push("d".to_owned());
    assert_eq!(values(&cluster.get(4, K)), left);
    // A read with that context succeeds and returns all current values.
    assert_eq!(cluster.answer(5, read(Some(shown.context))).unwrap().outcome.clone(), cluster.get(5, K).outcome);
}

#[test]
fn only_the_first_writes_wait_for_a_home_that_has_been_cut_off() {
    let mut cluster = Cluster::new(5);
    (1..=5).for_each(|via| drop(cluster.put(via, K, "a")));
    let (homes, others) = homes(&cluster);
    // Do not notify the other nodes of the partition.
    let rest: Vec<u32> = (1..=5).filter(|&id| id != homes[0]).collect();
    cluster.cut(&[homes[0]], &rest);
    let via = others[0];
    let began: Vec<_> = (0..8).map(|_| cluster.ask(via, put(K, "b"))).collect();
    cluster.run_for(Duration::from_secs(2));
    assert!(began.iter().all(|call| cluster.answers.contains_key(call)));
    for _ in 0..8 {
        let call = cluster.ask(via, put(K, "c"));
        cluster.run_for(Duration::from_millis(20));
        assert_eq!(cluster.answers[&call].outcome, Outcome::Stored);
    }
}

#[test]
fn a_deletion_takes_what_it_has_seen_or_else_what_a_quorum_holds() {
    let mut cluster = Cluster::new(5);
    cluster.put(1, K, "a");
    let read = cluster.get(1, K);
    cluster.put(2, K, "b");
    cluster.answer(3, with_context(delete(K), read.context.clone())).unwrap();
    assert_eq!(values(&cluster.get(4, K)), ["b"]);
    cluster.put(1, K, "c");
    cluster.answer(5, delete(K)).unwrap();
    assert_eq!(cluster.get(4, K).outcome, Outcome::Missing);
    cluster.put(3, K, "d");
    assert_eq!(values(&cluster.get(2, K)), ["d"]);
}

#[test]
fn a_put_is_told_to_nobody_before_it_is_durable_where_it_was_minted() {
    let mut cluster = Cluster::new(5);
    let home = homes(&cluster).0[0];
    // Write once first, so that the next write does not wait for a reservation of sequence numbers.
    cluster.put(home, K, "a");
    cluster.hosts.get_mut(&home).unwrap().holds_back = true;
    let call = cluster.ask(home, ClientRequest { consistency: Consistency::One, ..put(K, "b") });
    cluster.deliver();
    assert!(!cluster.answers.contains_key(&call));
    assert_eq!(values(&cluster.answer(home % 5 + 1, get(K)).unwrap()), ["a"]);
    // The client gets an unknown outcome, without a version.
    cluster.run_for(Duration::from_secs(2));
    let answer = &cluster.answers[&call];
    assert_eq!((&answer.outcome, answer.version.is_absent()), (&Outcome::Unknown, true));
    cluster.hosts.get_mut(&home).unwrap().holds_back = false;
    cluster.release_storage(home);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(values(&cluster.get(home % 5 + 1, K)), ["a", "b"], "the write completes after its client has timed out");
}

#[test]
fn a_retry_with_its_id_is_one_sibling() {
    let mut cluster = Cluster::new(5);
    let (homes, others) = homes(&cluster);
    for coordinator in [homes[0], others[0]] {
        let request = named(put(K, "once"), u64::from(coordinator));
        let first = cluster.answer(coordinator, request.clone()).unwrap();
        let again = cluster.answer(coordinator, request).unwrap();
        assert_eq!((again.outcome, again.version), (Outcome::Stored, first.version));
    }
    assert_eq!(values(&cluster.get(1, K)), ["once", "once"], "one sibling per coordinator");
}

#[test]
fn a_retry_replaces_what_the_put_had_seen_though_its_client_does_not_say_so_again() {
    let mut cluster = Cluster::new(5);
    cluster.put(1, K, "a");
    let read = cluster.get(1, K);
    let first = cluster.answer(2, with_context(put(K, "b"), read.context.clone())).unwrap();
    let again = cluster.answer(4, presenting(put(K, "b"), first.version)).unwrap();
    assert_eq!((again.outcome, again.version), (Outcome::Stored, first.version));
    assert_eq!(values(&cluster.get(3, K)), ["b"]);
}

/// A retry need not repeat the original context. The context returned by the retry must still cover what the write
/// superseded.
#[test]
fn what_a_retried_write_had_replaced_stays_replaced_wherever_its_writer_writes_next() {
    let mut cluster = Cluster::new(5);
    let (homes, others) = homes(&cluster);
    cluster.put(homes[0], K, "a");
    let (behind, rest) = (homes[2], [homes[0], homes[1], others[0], others[1]]);
    cluster.cut(&[behind], &rest);
    let gone = named(delete(K), 7);
    assert_eq!(cluster.answer(homes[0], gone.clone()).unwrap().outcome, Outcome::Stored);
    let again = cluster.answer(homes[0], gone).unwrap();
    // The replica that missed the deletion assigns the next dot, and cannot send its record to any other node.
    let next = ClientRequest { consistency: Consistency::One, ..with_context(put(K, "b"), again.context) };
    assert_eq!(cluster.answer(behind, next).unwrap().outcome, Outcome::Stored);
    cluster.heal();
    cluster.run_for(Duration::from_secs(30));
    let held = |home: &u32| cluster.held(*home, K).cloned();
    assert_eq!(held(&homes[0]), held(&behind));
    assert_eq!(values(&cluster.get(others[0], K)), ["b"]);
}

#[test]
fn a_retry_is_done_once_the_home_that_minted_the_put_is_heard_again() {
    let mut cluster = Cluster::new(5);
    let (homes, others) = homes(&cluster);
    let rest: Vec<u32> = cluster.ids().into_iter().filter(|&id| id != homes[0]).collect();
    // Write once before the partition, so that the next write needs no reservation or extra round trip.
    cluster.put(homes[0], K, "a");
    let call = cluster.ask(homes[0], put(K, "b"));
    cluster.cut(&[homes[0]], &rest);
    cluster.run_for(Duration::from_secs(3));
    let first = cluster.answers[&call].clone();
    assert_eq!(first.outcome, Outcome::Unknown);
    let again = presenting(put(K, "b"), first.version);
    // No reachable replica has the write, so its outcome is still unknown.
    let call = cluster.ask(others[0], again.clone());
    cluster.run_for(Duration::from_secs(3));
    let in_the_cut = &cluster.answers[&call];
    assert_eq!((&in_the_cut.outcome, in_the_cut.version), (&Outcome::Unknown, first.version));
    cluster.heal();
    let healed = cluster.answer(others[0], again).unwrap();
    assert_eq!((healed.outcome, healed.version), (Outcome::Stored, first.version));
    assert_eq!(values(&cluster.get(others[1], K)), ["a", "b"]);
}

#[test]
fn a_context_stays_short_however_often_its_client_writes_without_reading() {
    let mut cluster = Cluster::new(5);
    let other = homes(&cluster).1[0];
    let mut seen = [CausalContext::EMPTY, CausalContext::EMPTY];
    for number in 0..6_000 {
        // Two clients alternate, so each has seen only every other write.
        let mine = &mut seen[number % 2];
        let written = cluster.answer(other, with_context(put(K, &format!("v{}", number % 2)), mine.clone())).unwrap();
        assert_eq!(written.outcome, Outcome::Stored);
        *mine = written.context;
    }
    assert!(seen[0].to_bytes().len() < 300, "{} bytes", seen[0].to_bytes().len());
    assert_eq!(values(&cluster.get(1, K)), ["v0", "v1"]);
}

#[test]
fn a_key_that_nobody_merges_takes_no_more_values_until_somebody_does() {
    let mut cluster = Cluster::with(5, Config { siblings_max: 2, ..told_of_changes() });
    let other = homes(&cluster).1[0];
    for text in ["a", "b"] {
        assert_eq!(cluster.put(other, K, text).outcome, Outcome::Stored);
    }
    // A forwarding coordinator returns the same details as a replica.
    for via in [homes(&cluster).0[0], other] {
        let refused = cluster.answer(via, put(K, "c")).unwrap();
        assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::TooManySiblings { values: 2 }), "via n{via}");
    }
    let read = cluster.get(1, K);
    assert_eq!(values(&read), ["a", "b"]);
    assert_eq!(
        cluster.answer(other, with_context(put(K, "ab"), read.context.clone())).unwrap().outcome,
        Outcome::Stored
    );
    assert_eq!(cluster.put(other, K, "c").outcome, Outcome::Stored);
    assert_eq!(values(&cluster.get(1, K)), ["ab", "c"]);
}

#[test]
fn a_context_of_another_kind_of_key_says_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.put(1, K, "a");
    let other = cluster.put(1, "plain", "x");
    cluster.answer(2, with_context(put(K, "b"), other.context.clone())).unwrap();
    assert_eq!(values(&cluster.get(3, K)), ["a", "b"]);
}
