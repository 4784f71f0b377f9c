//! Quorum scan tests: every key once, whatever single replicas have missed.

use std::assert_matches;

use super::harness::{TestCluster, delete, key, put, with_ttl};
use bytes::Bytes;
use quorate_core::cluster::{Amendment, Change, ClusterState};
use quorate_core::io::effect::{Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::Lifetime;
use quorate_core::io::input::Request;
use quorate_core::io::message::Body;
use quorate_core::io::scan::{ScanCursor, ScanEntry, ScanError, ScanPage, ScanQuery};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, GroupId, NodeId, PartitionId};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode, Regional};
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(10);
const ALL_KEYS: ScanQuery = ScanQuery::new(ScanCursor::START);

fn state(cluster: &TestCluster) -> &ClusterState {
    cluster.hosts[&1].node.cluster().unwrap()
}

fn propose(cluster: &mut TestCluster, amendment: Amendment) {
    cluster.propose(1, &Change::amend(amendment, state(cluster).epoch()));
}

/// Creates a cluster without anti-entropy.
fn without_repair(size: u32) -> TestCluster {
    let mut cluster = TestCluster::with(size, Config { repair_interval: Duration::ZERO, ..Config::default() });
    cluster.run_for(SECOND);
    cluster
}

/// Writes `count` keys under each prefix, and returns them sorted.
fn write(cluster: &mut TestCluster, prefixes: &[&str], count: usize) -> Vec<String> {
    let mut keys: Vec<String> = prefixes.iter().flat_map(|at| (0..count).map(move |n| format!("{at}{n}"))).collect();
    keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, k).outcome, Outcome::Stored));
    keys.sort();
    keys
}

fn wait_for(cluster: &mut TestCluster, call: u64) -> Result<ScanPage, Outcome> {
    cluster.deliver();
    for _ in 0..1_000 {
        if let Some(response) = cluster.responses.get(&call) {
            return response.outcome.page().cloned().map_err(|_| response.outcome.clone());
        }
        cluster.run_for(TICK);
    }
    panic!("the request has no response");
}

fn page(cluster: &mut TestCluster, on: u32, query: &ScanQuery, level: Consistency) -> Result<ScanPage, Outcome> {
    let call = cluster.submit(on, Request::scan(query.clone(), level, None));
    wait_for(cluster, call)
}

/// Scans to the end, through each of the nodes in turn and with the cursor passed as text.
fn scan(
    cluster: &mut TestCluster,
    on: &[u32],
    query: &ScanQuery,
    level: Consistency,
) -> Result<Vec<ScanEntry>, Outcome> {
    let (mut entries, mut query) = (Vec::new(), query.clone());
    for on in on.iter().cycle() {
        let page = page(cluster, *on, &query, level)?;
        entries.extend(page.entries);
        let Some(next) = page.next else { break };
        assert!(next > *query.cursor(), "a scan advances");
        query = query.with_cursor(next.to_string().parse().unwrap());
    }
    Ok(entries)
}

fn names(entries: &[ScanEntry]) -> Vec<String> {
    let mut keys: Vec<String> = entries.iter().map(|entry| entry.key.to_string()).collect();
    keys.sort();
    keys
}

fn list(cluster: &mut TestCluster, on: &[u32], query: &ScanQuery) -> Vec<String> {
    names(&scan(cluster, on, query, Consistency::Keyspace).unwrap())
}

/// Returns the query for the partition of a key.
fn around(cluster: &TestCluster, k: &str) -> ScanQuery {
    let location = state(cluster).locate(&key(k)).unwrap();
    ScanQuery::new(ScanCursor::at(location.group, location.partition))
}

#[test]
fn every_key_is_listed_once_at_any_limit_and_level() {
    let mut cluster = without_repair(5);
    let keys = write(&mut cluster, &["k", "reg/", "sib/", "any/", "cas/"], 40);
    for (limit, level) in [(1, Consistency::Keyspace), (3, Consistency::All), (1_000, Consistency::One)] {
        assert_eq!(names(&scan(&mut cluster, &[1, 2, 3, 4, 5], &ALL_KEYS.with_limit(limit), level).unwrap()), keys);
    }
    let by_partition = (0..16).map(|at| list(&mut cluster, &[2], &ALL_KEYS.with_partition(PartitionId(at))));
    let mut joined: Vec<String> = by_partition.flatten().collect();
    joined.sort();
    assert_eq!(joined, keys);
    for prefix in ["k1", "cas/3", "s", "cas/39", "none"] {
        let expected: Vec<String> = keys.iter().filter(|k| k.starts_with(prefix)).cloned().collect();
        assert_eq!(list(&mut cluster, &[3], &ALL_KEYS.with_prefix(prefix.into()).with_limit(1)), expected);
    }
}

#[test]
fn page_has_siblings_and_expiry_times_and_values_only_on_request() {
    let mut cluster = without_repair(3);
    cluster.put(1, "sib/k", "old");
    cluster.run_for(TICK);
    let expires_at = (cluster.wall_clock(1).as_micros() + 60_000_000) / 1_000;
    cluster.execute(2, with_ttl(put("sib/k", "new"), Lifetime::For(Duration::from_secs(60))));
    cluster.execute(2, with_ttl(put("brief", "v"), Lifetime::For(TICK)));
    cluster.run_for(SECOND);
    for (has_values, expected) in [(true, ["new", "old"]), (false, ["", ""])] {
        let entries = scan(&mut cluster, &[3], &ALL_KEYS.with_values(has_values), Consistency::Keyspace).unwrap();
        assert_eq!(names(&entries), ["sib/k"]);
        let [newest, oldest] = &entries[0].values[..] else { panic!("{entries:?}") };
        assert_eq!([&newest.value, &oldest.value], expected);
        assert!(newest.expires_at_millis().unwrap().abs_diff(expires_at) <= 1 && oldest.expires_at.is_none());
    }
}

#[test]
fn replica_that_missed_writes_and_deletes_changes_nothing() {
    let mut cluster = without_repair(3);
    let deleted = write(&mut cluster, &["{p}d", "sib/{p}d"], 10);
    cluster.dropped_kind = Some("Hint");
    cluster.partition(&[3], &[1, 2]);
    let keys = write(&mut cluster, &["{p}a", "{p}z", "reg/{p}"], 10);
    for k in &deleted {
        let context = cluster.get(1, k).context;
        assert_eq!(
            cluster.execute(1, super::harness::with_context(delete(k), context)).unwrap().outcome,
            Outcome::Stored
        );
    }
    cluster.heal();
    cluster.partition(&[1], &[2, 3]);
    for limit in [1, 4, 100] {
        let query = around(&cluster, "{p}").with_limit(limit).with_partition(state(&cluster).partition_of(&key("{p}")));
        let (mut found, mut cursor) = (Vec::new(), Some(query.cursor().clone()));
        while let Some(at) = cursor.filter(|at| at.group() == query.cursor().group()) {
            let page = page(&mut cluster, 3, &query.clone().with_cursor(at), Consistency::Keyspace).unwrap();
            assert!(page.entries.len() <= limit as usize);
            found.extend(page.entries);
            cursor = page.next;
        }
        assert_eq!(names(&found), keys);
    }
    assert!(!cluster.stored_record(3, "{p}d0").unwrap().is_deleted(), "the replica was stale throughout");
}

#[test]
fn rebuilding_replica_does_not_count() {
    let mut cluster = without_repair(3);
    write(&mut cluster, &["{p}"], 3);
    // Nothing is copied while the replica waits for its stream.
    cluster.hold(|to, body| to == 3 && matches!(body, Body::Stream(_)));
    cluster.crash(3);
    cluster.restart_wiped(3, 777);
    cluster.run_for(SECOND);
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(3), "z", "r3".to_owned());
    cluster.propose(1, &Change::Admit { member, address: String::new(), incarnation });
    cluster.run_for(Duration::from_secs(5));
    let query = around(&cluster, "{p}1").with_prefix("{p}".into());
    assert_eq!(page(&mut cluster, 3, &query, Consistency::One).unwrap().entries.len(), 3);
    let refused = Outcome::Unavailable(Unavailable::TooManyRefusals { have: 0, need: 3 });
    assert_eq!(page(&mut cluster, 3, &query, Consistency::All), Err(refused));
    cluster.crash(2);
    let timed_out = Outcome::Unavailable(Unavailable::TimedOut { have: 1, need: 2 });
    assert_eq!(page(&mut cluster, 3, &query, Consistency::Keyspace), Err(timed_out));
}

#[test]
fn lost_request_is_resent() {
    let mut cluster = without_repair(3);
    write(&mut cluster, &["k"], 1);
    let call = cluster.submit(1, Request::scan(around(&cluster, "k0"), Consistency::All, None));
    cluster.drop_in_flight();
    assert_eq!(names(&wait_for(&mut cluster, call).unwrap().entries), ["k0"]);
    assert_eq!(cluster.hosts[&1].node.in_flight(), 0);
}

#[test]
fn rows_of_an_earlier_epoch_do_not_count() {
    let mut cluster = without_repair(5);
    write(&mut cluster, &["k"], 1);
    let replicas = cluster.replicas("k0");
    let on = (1..=5).find(|id| !replicas.contains(id)).unwrap();
    let query = around(&cluster, "k0");
    let call = cluster.submit(on, Request::scan(query.clone(), Consistency::Keyspace, None));
    replicas.iter().for_each(|replica| cluster.deliver_between(on, *replica));
    cluster.deliver_between(replicas[0], on);
    let late = [1, 2].map(|at| (replicas[at], cluster.take_in_flight(replicas[at], on)));
    let mut config = state(&cluster).config_of(query.cursor().group(), query.cursor().partition());
    config.epoch = state(&cluster).epoch().next();
    cluster.send_partition_config(on, replicas[0], config);
    for (from, messages) in late {
        messages.into_iter().for_each(|message| cluster.receive(on, from, message));
    }
    assert!(!cluster.responses.contains_key(&call));
    assert_eq!(names(&wait_for(&mut cluster, call).unwrap().entries), ["k0"]);
}

#[test]
fn cursor_survives_moves_and_restarts() {
    let mut cluster = without_repair(5);
    let keys = write(&mut cluster, &["k", "sib/", "cas/"], 30);
    let (mut found, mut query, mut pages) = (Vec::new(), ALL_KEYS.with_limit(1), 0);
    loop {
        pages += 1;
        assert!(pages < 2_000, "the scan must finish");
        match pages {
            5 => propose(&mut cluster, Amendment::SetReplicas { prefix: "".into(), n: 5, regions: [].into() }),
            30 => {
                cluster.ids().into_iter().for_each(|id| cluster.crash(id));
                cluster.ids().into_iter().for_each(|id| cluster.restart(id));
            }
            70 => propose(&mut cluster, Amendment::SetReplicas { prefix: "cas/".into(), n: 4, regions: [].into() }),
            _ => cluster.run_for(Duration::from_millis(30)),
        }
        let Ok(page) = page(&mut cluster, 1 + pages % 5, &query, Consistency::Keyspace) else { continue };
        found.extend(page.entries);
        let Some(next) = page.next else { break };
        query = query.with_cursor(next);
    }
    assert_eq!(names(&found), keys);
    assert!(state(&cluster).changed_partitions().count() > 0);
}

#[test]
fn chain_member_lists_a_write_that_it_does_not_know_to_be_committed() {
    let mut cluster = without_repair(3);
    let [head, middle, tail] = cluster.replicas("cas/{p}")[..] else { panic!("a chain has three members") };
    write(&mut cluster, &["cas/{p}old"], 1);
    cluster.submit(head, delete("cas/{p}old0"));
    let written = cluster.submit(head, put("cas/{p}new", "v"));
    for (from, to) in [(head, middle), (middle, tail), (tail, head)] {
        cluster.deliver_between(from, to);
    }
    assert_eq!(cluster.responses[&written].outcome, Outcome::Stored);
    cluster.take_in_flight(tail, middle);
    let query = around(&cluster, "cas/{p}");
    assert_eq!(names(&page(&mut cluster, middle, &query, Consistency::All).unwrap().entries), ["cas/{p}new"]);
}

#[test]
fn excluded_chain_member_lists_nothing() {
    let mut cluster = without_repair(3);
    cluster.partition(&[3], &[1, 2]);
    [1, 2].into_iter().for_each(|id| cluster.lose_connection(id, 3));
    cluster.run_for(Duration::from_secs(10));
    write(&mut cluster, &["cas/"], 1);
    let query = around(&cluster, "cas/0");
    assert_matches!(page(&mut cluster, 3, &query, Consistency::One), Err(Outcome::Unavailable(_)));
    assert_eq!(names(&page(&mut cluster, 2, &query, Consistency::One).unwrap().entries), ["cas/0"]);
}

#[test]
fn node_that_has_missed_an_added_keyspace_does_not_end_the_scan() {
    let mut cluster = without_repair(4);
    let addition = Amendment::AddKeyspace(Keyspace::new(Bytes::from("new/"), Mode::Lww, [3, 2, 2]));
    propose(&mut cluster, addition.clone());
    let is_fenced = |cluster: &TestCluster| state(cluster).reservation().is_some_and(|open| open.is_fenced());
    for _ in 0..1_000 {
        if !is_fenced(&cluster) {
            cluster.run_for(TICK);
        }
    }
    assert!(is_fenced(&cluster));
    assert_matches!(scan(&mut cluster, &[1], &ALL_KEYS, Consistency::Keyspace), Err(Outcome::Unavailable(_)));
    assert_eq!(list(&mut cluster, &[1], &ALL_KEYS.with_prefix("other".into())), [""; 0]);
    cluster.run_for(Duration::from_secs(5));
    assert!(state(&cluster).is_in_effect(&addition));
    let keys = write(&mut cluster, &["new/", "ne"], 5);
    assert_eq!(list(&mut cluster, &[1, 2, 3, 4], &ALL_KEYS), keys);
}

#[test]
fn pages_and_concurrent_scans_are_bounded() {
    let mut cluster = without_repair(3);
    (0..5).for_each(|n| drop(cluster.put(1, &format!("{{p}}{n}"), &"v".repeat(400_000))));
    let query = around(&cluster, "{p}").with_values(true).with_limit(u32::MAX);
    assert_eq!(page(&mut cluster, 1, &query, Consistency::All).unwrap().entries.len(), 2);
    assert_eq!(list(&mut cluster, &[1], &query).len(), 5);
    let request = Request::scan(around(&cluster, "other").with_limit(u32::MAX), Consistency::All, None);
    let calls: Vec<u64> = (0..65).map(|_| cluster.submit(1, request.clone())).collect();
    assert_matches!(wait_for(&mut cluster, calls[64]), Err(Outcome::Overloaded { .. }));
    assert!(wait_for(&mut cluster, calls[63]).is_ok());
}

#[test]
fn complete_level_intersects_every_default_write() {
    for (quorums, level, expected) in [
        ([3, 1, 3], None, Consistency::Keyspace),
        ([3, 1, 2], None, Consistency::Quorum),
        ([5, 3, 2], None, Consistency::All),
        ([3, 2, 2], Some(Regional::LocalQuorum), Consistency::Regional(Regional::EachQuorum)),
        ([3, 2, 2], Some(Regional::LocalOne), Consistency::All),
    ] {
        let members = (1..=5).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
        let regions = [("default".to_owned(), quorums[0])].into();
        let keyspaces = vec![Keyspace { level, regions, ..Keyspace::new(Bytes::new(), Mode::Lww, quorums) }];
        let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 16, 5, keyspaces).unwrap();
        assert_eq!(ClusterState::bootstrapped(bootstrap).complete_scan_level(), expected, "{quorums:?} {level:?}");
    }
}

#[test]
fn bad_requests_are_refused() {
    let error = |cluster: &mut TestCluster, query: ScanQuery| {
        cluster.execute(1, Request::scan(query, Consistency::Keyspace, None)).unwrap().outcome.page().err()
    };
    let mut cluster = without_repair(3);
    let at = |group, partition| ScanQuery::new(ScanCursor::at(GroupId(group), PartitionId(partition)));
    let only = |query: ScanQuery, partition| query.with_partition(PartitionId(partition));
    for query in [at(0, 16), at(0, u16::MAX), at(2, 1), at(255, 0), only(at(0, 0), 16), only(at(0, 2), 3)] {
        assert_eq!(error(&mut cluster, query), Some(ScanError::InvalidCursor));
    }
    let too_many = Outcome::Refused(RequestRefusal::ReplicasOutOfRange { asked: 4, n: 3 });
    assert_eq!(page(&mut cluster, 1, &ALL_KEYS, Consistency::Replicas(4)), Err(too_many));
    let long = format!("0-0-{}", "61".repeat(4_097));
    for text in ["", "1", "0-0", "-1", "00", "0-1-", "0-1-6", "0-1-+6", "0-1-aé1", "0-1-6A", "256-0", "0-65536", &long]
    {
        assert_eq!(text.parse::<ScanCursor>(), Err(ScanError::InvalidCursor), "{text}");
    }
}
