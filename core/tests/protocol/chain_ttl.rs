//! TTLs and transactions on chain keys.

use std::assert_matches;

use super::harness::{TestCluster, expire, get, key, put, value, with_ttl};
use bytes::Bytes;
use quorate_core::io::effect::{ClientResponse, Outcome, Unavailable};
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::config::Config;
use quorate_core::types::operation::{Operation, OperationError, Ttl};
use quorate_core::types::time::Duration;
use quorate_core::types::transaction::Transaction;

const KEY: &str = "cas/k";
const HOUR_MICROS: i64 = 3_600_000_000;

fn request(transaction: &Transaction) -> KeyRequest {
    KeyRequest { command: Command::from(transaction.clone()), ..get(KEY) }
}

fn add(by: i64) -> Operation {
    Operation::Write { when: Condition::Always, then: Edit::Add(by), ttl: Ttl::Keep }
}

fn lock(owner: &'static str, seconds: u64) -> KeyRequest {
    let (then, ttl) = (Edit::Put(Bytes::from(owner)), Ttl::After(Duration::from_secs(seconds)));
    request(&Transaction::new(vec![Operation::Write { when: Condition::Absent, then, ttl }]))
}

fn run(cluster: &mut TestCluster, on: u32, request: KeyRequest) -> ClientResponse {
    cluster.execute(on, request).expect("no message is lost")
}

fn chain(cluster: &TestCluster, on: u32) -> Vec<u32> {
    let state = cluster.hosts[&on].node.cluster().unwrap();
    let place = state.locate(&key(KEY)).unwrap();
    state.replicas(place.group, place.partition).chain().serving.iter().map(|node| node.0).collect()
}

fn exclude(cluster: &mut TestCluster, id: u32) {
    cluster.crash(id);
    cluster.ids().into_iter().filter(|other| *other != id).for_each(|other| cluster.lose_connection(other, id));
    cluster.run_for(Duration::from_secs(5));
}

fn is_deleted_on(cluster: &TestCluster, id: u32) -> bool {
    cluster.stored_record(id, KEY).unwrap().is_deleted()
}

#[test]
fn lock_is_refused_until_its_ttl_has_passed() {
    let mut cluster = TestCluster::with_leader(4);
    let mut token = None;
    for owner in ["a", "b"] {
        let acquired = run(&mut cluster, 1, lock(owner, 5));
        assert!(acquired.outcome == Outcome::Stored && Some(acquired.version) > token);
        token = Some(acquired.version);
        cluster.run_for(Duration::from_millis(4_999));
        assert_eq!(run(&mut cluster, 2, lock("other", 5)).outcome, Outcome::Unmet { held: None });
        let read = cluster.get(3, KEY);
        assert_eq!((value(&read), read.ttl), (owner.to_owned(), Some(Duration::from_millis(1))));
        cluster.run_for(Duration::from_millis(1));
    }
    (1..=4).for_each(|on| assert_eq!(cluster.get(on, KEY).outcome, Outcome::Missing));
}

#[test]
fn increment_keeps_the_ttl_and_put_clears_it() {
    let mut cluster = TestCluster::with_leader(3);
    let ttl = Duration::from_secs(60);
    assert_eq!(run(&mut cluster, 1, expire(KEY, Some(ttl))).outcome, Outcome::Missing);
    cluster.put(1, KEY, "1");
    assert_eq!(run(&mut cluster, 1, expire(KEY, None)).outcome, Outcome::Missing);
    assert_eq!(run(&mut cluster, 1, expire(KEY, Some(ttl))).outcome, Outcome::Stored);
    run(&mut cluster, 2, request(&Transaction::new(vec![add(1)])));
    assert_eq!((value(&cluster.get(3, KEY)), cluster.get(3, KEY).ttl), ("2".to_owned(), Some(ttl)));
    run(&mut cluster, 2, with_ttl(put(KEY, "3"), Lifetime::AsBefore));
    assert_eq!(cluster.get(3, KEY).ttl, Some(ttl));
    cluster.put(1, KEY, "4");
    cluster.run_for(ttl + ttl);
    assert_eq!((value(&cluster.get(3, KEY)), cluster.get(3, KEY).ttl), ("4".to_owned(), None));
}

#[test]
fn untouched_value_is_swept_after_a_restart_of_all_nodes() {
    let mut cluster = TestCluster::with_leader(3);
    // First with the update still in the log, then with it in the data rows.
    for before_restart in [Duration::ZERO, Duration::from_secs(2)] {
        assert_eq!(run(&mut cluster, 1, lock("a", 10)).outcome, Outcome::Stored);
        cluster.run_for(before_restart);
        (1..=3).for_each(|id| cluster.crash(id));
        (1..=3).for_each(|id| cluster.restart(id));
        cluster.run_for(Duration::from_secs(5));
        assert!((1..=3).all(|id| !is_deleted_on(&cluster, id)));
        cluster.run_for(Duration::from_secs(7));
        assert!((1..=3).all(|id| is_deleted_on(&cluster, id)));
    }
}

#[test]
fn lag_ends_on_a_member_that_was_down_when_its_value_expired() {
    for id in 1..=3 {
        let mut cluster = TestCluster::with_leader(3);
        run(&mut cluster, 1, lock("a", 3));
        cluster.run_for(Duration::from_secs(2));
        exclude(&mut cluster, id);
        cluster.run_for(Duration::from_secs(10));

        cluster.restart(id);
        cluster.run_for(Duration::from_secs(10));
        assert_eq!(cluster.hosts[&id].node.expiry_lag(), Duration::ZERO, "n{id}");
    }
}

#[test]
fn new_head_waits_for_the_drift_bound_and_then_sweeps() {
    let mut cluster = TestCluster::with_leader(3);
    let [head, next, _] = chain(&cluster, 1)[..] else { panic!("the chain has three members") };
    run(&mut cluster, head, lock("a", 10));
    exclude(&mut cluster, head);
    cluster.run_for(Duration::from_millis(5_400));
    assert_eq!(value(&cluster.get(next, KEY)), "a");
    cluster.run_for(Duration::from_secs(2));
    assert!(is_deleted_on(&cluster, next));
}

#[test]
fn rejoining_member_receives_the_expiry_time() {
    let mut cluster = TestCluster::with_leader(3);
    let [head, _, tail] = chain(&cluster, 1)[..] else { panic!("the chain has three members") };
    exclude(&mut cluster, tail);
    run(&mut cluster, head, lock("a", 60));
    cluster.restart(tail);
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    assert!(chain(&cluster, head).contains(&tail));
    assert_eq!(cluster.get(tail, KEY).ttl, Some(Duration::from_secs(50)));
}

#[test]
fn head_whose_clock_is_ahead_rejoins_as_the_tail() {
    let mut cluster = TestCluster::with_leader(3);
    let [head, next, tail] = chain(&cluster, 1)[..] else { panic!("all three members are serving") };
    cluster.set_wall_clock_offsets(&[head], HOUR_MICROS);

    assert_eq!(chain(&cluster, next), [next, tail, head]);
    assert_eq!(run(&mut cluster, head, lock("a", 5)).outcome, Outcome::Stored);
    assert_eq!(cluster.get(next, KEY).ttl, Some(Duration::from_secs(5)));
}

#[test]
fn clock_that_is_ahead_expires_nothing() {
    // The chain cannot spare its head, which would otherwise leave.
    let mut cluster = TestCluster::with(3, Config { chain_members_min: 3, ..Config::default() });
    cluster.run_for(Duration::from_secs(1));
    let members = chain(&cluster, 1);
    run(&mut cluster, 1, lock("a", 600));
    for &id in &members {
        cluster.set_wall_clock_offsets(&[id], HOUR_MICROS);
        (1..=3).for_each(|on| assert_eq!(value(&cluster.get(on, KEY)), "a"));
        if id == members[0] {
            let renewed = run(&mut cluster, id, expire(KEY, Some(Duration::from_secs(1))));
            assert_matches!(renewed.outcome, Outcome::Unavailable(Unavailable::ClockDoubted { .. }));
        }
        cluster.set_wall_clock_offsets(&[id], 0);
    }
}

#[test]
fn transaction_is_one_update_and_honours_the_watched_version() {
    let mut cluster = TestCluster::with_leader(3);
    let watched = cluster.put(1, KEY, "1").version;
    let operations = vec![add(1), Operation::AddDecimal(Bytes::from("0.5")), add(1), Operation::Read];
    let transaction = Transaction::new(operations).watching(watched).with_results();

    let response = run(&mut cluster, 2, request(&transaction));
    assert_matches!(response.outcome, Outcome::Evaluated { is_applied: true, .. }, "{response:?}");
    let applied: Vec<_> = response.outcome.results(&transaction).unwrap().map(|result| result.is_applied).collect();
    assert_eq!(applied, [Ok(true), Ok(true), Err(OperationError::NotAnInteger), Ok(false)]);
    assert_eq!(response.version.hlc, watched.hlc.successor());

    let outcome = run(&mut cluster, 2, request(&transaction)).outcome;
    assert_matches!(outcome, Outcome::Evaluated { is_applied: false, .. });
    assert!(outcome.results(&transaction).is_none());
    assert_eq!(value(&cluster.get(3, KEY)), "2.5");
}
