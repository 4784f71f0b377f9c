//! Chains across regions: timers that follow the round trip, cut links, and the order of members.

use std::assert_matches;

use super::harness::{TestCluster, get, key, put, value};
use super::online_changes::amend;
use bytes::Bytes;
use quorate_core::cluster::{Amendment, Change, ClusterState, ClusterVersion, PartitionChange, Step};
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::io::message::{Body, ChainKind, ChainMessage, Kind};
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::config::{BootstrapConfig, Config, Member, server_defaults};
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::Duration;

pub(super) const KEY: &str = "k";
const SECOND: Duration = Duration::from_secs(1);

/// Creates a cluster with one node for each letter of `regions`, and chains of `n` members. It has no leader yet.
pub(super) fn bootstrapped(regions: &str, n: u8, config: Config, version: ClusterVersion) -> TestCluster {
    let member = |(id, region): (u32, char)| Member { region: region.into(), ..Member::new(NodeId(id), "z", "r") };
    let members = (1..).zip(regions.chars()).map(member).collect();
    let chains = Keyspace::new(Bytes::new(), Mode::Chain, [n, n / 2 + 1, n / 2 + 1]);
    let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 4, n, vec![chains]).unwrap();
    let mut cluster = TestCluster::starting_at(bootstrap, config, version);
    cluster.settle();
    cluster
}

/// Like [`bootstrapped`] at the latest version, and runs until a leader has ordered the chains.
pub(super) fn running(regions: &str, n: u8, config: Config) -> TestCluster {
    let mut cluster = bootstrapped(regions, n, config, ClusterVersion::LATEST);
    cluster.run_for(Duration::from_secs(4));
    cluster
}

/// The server's defaults for one region, whose election timeout is shorter than an update takes across three.
pub(super) fn short_timeouts() -> Config {
    server_defaults(false)
}

pub(super) fn set_round_trip(cluster: &mut TestCluster, millis: u64) {
    cluster.remote_latency = Duration::from_millis(millis / 2);
    cluster.run_for(Duration::from_secs(4));
}

fn state(cluster: &TestCluster, on: u32) -> &ClusterState {
    cluster.hosts[&on].node.cluster().unwrap()
}

pub(super) fn serving(cluster: &TestCluster, on: u32) -> Vec<u32> {
    let place = state(cluster, on).locate(&key(KEY)).unwrap();
    state(cluster, on).replicas(place.group, place.partition).chain().serving.iter().map(|node| node.0).collect()
}

/// Returns the highest number of times that any chain passes from one region to another.
fn crossings(cluster: &TestCluster) -> usize {
    let state = state(cluster, 1);
    let of_chain =
        |serving: Vec<NodeId>| serving.array_windows().filter(|&&[a, b]| state.region(a) != state.region(b)).count();
    state.each_partition().map(|it| of_chain(state.replicas(it.group, it.id).chain().serving)).max().unwrap()
}

fn delivered(cluster: &TestCluster, kind: ChainKind) -> usize {
    cluster.delivered.iter().filter(|delivered| **delivered == Kind::Chain(kind)).count()
}

pub(super) fn complete(cluster: &mut TestCluster, on: u32, request: KeyRequest) -> Outcome {
    let call = cluster.submit(on, request);
    while !cluster.responses.contains_key(&call) {
        cluster.run_for(Duration::from_millis(10));
    }
    cluster.responses[&call].outcome.clone()
}

pub(super) fn increment() -> KeyRequest {
    KeyRequest {
        command: Command::Attempt(Attempt { when: Condition::Always, then: Edit::Add(1), tells: true }),
        ..get(KEY)
    }
}

pub(super) fn exclude(cluster: &mut TestCluster, node: u32) {
    let place = state(cluster, 1).locate(&key(KEY)).unwrap();
    let step =
        PartitionChange { group: place.group, partition: place.partition, step: Step::Out { node: NodeId(node) } };
    cluster.propose(1, &Change::Partitions(vec![step]));
}

#[test]
fn slow_links_cause_no_exclusion_and_no_resend() {
    let mut cluster = running("abc", 3, short_timeouts());
    set_round_trip(&mut cluster, 260);
    let (epoch, tail) = (state(&cluster, 1).epoch(), serving(&cluster, 1)[2]);
    cluster.delivered.clear();
    assert_eq!(complete(&mut cluster, tail, put(KEY, "v")), Outcome::Stored);
    cluster.run_for(SECOND);
    assert_eq!((delivered(&cluster, ChainKind::Order), delivered(&cluster, ChainKind::Append)), (1, 2));
    assert_eq!(state(&cluster, 1).epoch(), epoch);
}

#[test]
fn successor_is_not_probed_while_commits_arrive_across_slow_links() {
    let mut cluster = running("abc", 3, short_timeouts());
    set_round_trip(&mut cluster, 260);
    let head = serving(&cluster, 1)[0];
    cluster.delivered.clear();
    // Each write begins just before the previous one commits.
    for _ in 0..8 {
        cluster.submit(head, put(KEY, "v"));
        cluster.run_for(Duration::from_millis(250));
    }
    cluster.run_for(SECOND);
    assert_eq!((delivered(&cluster, ChainKind::Confirm), delivered(&cluster, ChainKind::Append)), (0, 16));
}

#[test]
fn large_update_in_transit_is_not_resent() {
    let mut cluster = running("abc", 3, short_timeouts());
    let chain = serving(&cluster, 1);
    // Inquiries follow the update on its connection.
    cluster.hold(|_, body| matches!(body, Body::Chain(ChainMessage::Append { .. }) | Body::Link(_)));
    cluster.delivered.clear();
    let call = cluster.submit(chain[0], put(KEY, &"v".repeat(1 << 20)));
    cluster.run_for(Duration::from_millis(1_500));
    cluster.hold(|_, _| false);
    cluster.deliver();
    assert_eq!(delivered(&cluster, ChainKind::Append), 2);
    assert_eq!((&cluster.responses[&call].outcome, serving(&cluster, 1)), (&Outcome::Stored, chain));
}

#[test]
fn silent_successor_is_probed_although_the_bytes_in_transit_have_gone() {
    let mut cluster = running("abc", 3, short_timeouts());
    let chain = serving(&cluster, 1);
    let head_of = |name: &String| {
        let place = state(&cluster, 1).locate(&key(name)).unwrap();
        state(&cluster, 1).replicas(place.group, place.partition).chain().serving[0].0
    };
    let elsewhere = (0..).map(|number| format!("k{number}")).find(|name| head_of(name) != chain[0]).unwrap();

    // The large request puts off the probes of the successor, until it times out.
    let epoch = state(&cluster, 1).epoch();
    cluster.hold(|_, body| {
        matches!(body, Body::Chain(ChainMessage::Order { .. } | ChainMessage::Append { .. }) | Body::Overlap(_))
    });
    cluster.submit(chain[0], put(&elsewhere, &"v".repeat(1 << 20)));
    cluster.submit(chain[0], put(KEY, "v"));
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(state(&cluster, 1).epoch(), epoch);
}

#[test]
fn lost_update_is_resent_across_regions() {
    let mut cluster = running("abc", 3, server_defaults(true));
    let chain = serving(&cluster, 1);
    let call = cluster.submit(chain[0], put(KEY, "v"));
    cluster.drop_in_flight();
    cluster.run_for(SECOND);
    assert_eq!((&cluster.responses[&call].outcome, serving(&cluster, 1)), (&Outcome::Stored, chain));
}

#[test]
fn lost_update_is_resent_although_later_ones_keep_piling_up() {
    let mut cluster = running("abc", 3, server_defaults(true));
    let (head, value) = (serving(&cluster, 1)[0], "v".repeat(50_000));
    let call = cluster.submit(head, put(KEY, &value));
    cluster.drop_in_flight();
    for _ in 0..20 {
        cluster.submit(head, put(KEY, &value));
        cluster.run_for(Duration::from_millis(50));
    }
    assert_eq!(cluster.responses.get(&call).map(|response| &response.outcome), Some(&Outcome::Stored));
}

#[test]
fn update_that_a_lagging_successor_has_dropped_is_resent_as_soon_as_it_has_the_epoch() {
    let mut cluster = running("aaaaa", 3, short_timeouts());
    let [head, next, tail] = serving(&cluster, 1)[..] else { panic!() };
    cluster.hosts.get_mut(&next).unwrap().is_storage_stalled = true;
    cluster.crash(tail);
    cluster.run_until(|cluster| serving(cluster, head) == [head, next]);
    let dropped = cluster.submit(head, put(KEY, "dropped"));
    cluster.deliver();

    // A later update leaves before the successor's report arrives.
    cluster.hold(|_, body| matches!(body, Body::Chain(ChainMessage::Ready { .. })));
    cluster.hosts.get_mut(&next).unwrap().is_storage_stalled = false;
    cluster.release_storage(next);
    cluster.deliver();
    cluster.submit(head, put(KEY, "later"));
    cluster.deliver();
    assert!(!cluster.responses.contains_key(&dropped));

    cluster.hold(|_, _| false);
    cluster.deliver();
    assert_eq!(cluster.responses.get(&dropped).map(|response| &response.outcome), Some(&Outcome::Stored));
}

#[test]
fn slow_local_write_does_not_count_against_the_successor() {
    let mut cluster = running("abc", 3, short_timeouts());
    set_round_trip(&mut cluster, 100);
    let chain = serving(&cluster, 1);
    cluster.hosts.get_mut(&chain[0]).unwrap().is_storage_stalled = true;
    let call = cluster.submit(chain[0], put(KEY, "v"));
    cluster.run_for(SECOND);
    cluster.hosts.get_mut(&chain[0]).unwrap().is_storage_stalled = false;
    cluster.release_storage(chain[0]);
    cluster.run_for(SECOND);
    assert_eq!((&cluster.responses[&call].outcome, serving(&cluster, 1)), (&Outcome::Stored, chain));
}

#[test]
fn join_across_regions_takes_few_round_trips() {
    let mut cluster = running("abc", 3, server_defaults(true));
    let chain = serving(&cluster, 1);
    cluster.crash(chain[2]);
    chain[..2].iter().for_each(|id| cluster.lose_connection(*id, chain[2]));
    cluster.run_for(Duration::from_secs(10));
    let row = "v".repeat(100_000);
    (0..100).for_each(|number| drop(cluster.put(chain[0], &format!("{{{KEY}}}{number}"), &row)));
    cluster.restart(chain[2]);
    cluster.heal();
    cluster.remote_latency = Duration::from_millis(100);
    cluster.run_for(Duration::from_secs(15));
    assert_eq!(serving(&cluster, 1), chain);
    assert!(cluster.stored_record(chain[2], "{k}99").is_some());
    // Pages of `hint_window_bytes` would take 34 for this partition.
    assert!(delivered(&cluster, ChainKind::Rows) <= 14, "{} pages", delivered(&cluster, ChainKind::Rows));
}

#[test]
fn chain_survives_any_cut_link() {
    // The leader is the same in each run, so it is at either end of some cuts and at neither of others.
    for (from, to, is_symmetric) in (1..=3).flat_map(|a| (1..=3).flat_map(move |b| [(a, b, false), (a, b, true)])) {
        if from == to || is_symmetric && from > to {
            continue;
        }
        let mut cluster = running("abc", 3, short_timeouts());
        for (from, to) in [(from, to), (to, from)].into_iter().take(1 + usize::from(is_symmetric)) {
            cluster.block(from, to);
            cluster.lose_connection(to, from);
        }
        let (middle, case) = (6 - from - to, format!("n{from} to n{to}, symmetric: {is_symmetric}"));
        cluster.run_for(Duration::from_secs(5));
        let epoch = state(&cluster, middle).epoch();
        for on in 1..=3 {
            let outcome = complete(&mut cluster, on, increment());
            assert_matches!(outcome, Outcome::Changed { .. }, "{case}: {outcome:?} on n{on}");
            let read = cluster.submit(on, get(KEY));
            cluster.run_for(Duration::from_secs(2));
            assert_eq!(value(&cluster.responses[&read]), on.to_string(), "{case}");
        }
        let chain = serving(&cluster, middle);
        assert!(chain.len() == 2 && chain.contains(&middle), "{case}: {chain:?}");
        assert_eq!(state(&cluster, middle).epoch(), epoch, "{case}");
        cluster.heal();
        cluster.run_for(Duration::from_secs(5));
        assert_eq!(serving(&cluster, middle).len(), 3, "{case}");
    }
}

#[test]
fn tail_acts_on_a_cut_link_whose_other_end_cannot_reach_the_leader() {
    let mut cluster = running("aaa", 3, short_timeouts());
    let leader = cluster.hosts[&1].node.leader().1.unwrap().0;
    while serving(&cluster, leader).last() != Some(&leader) {
        exclude(&mut cluster, leader);
        cluster.run_for(Duration::from_secs(5));
    }
    let [head, middle, tail] = serving(&cluster, leader)[..] else { panic!("all three members are serving") };
    cluster.partition(&[middle], &[tail]);
    cluster.lose_connection(middle, tail);
    cluster.lose_connection(tail, middle);

    cluster.run_for(Duration::from_secs(5));
    assert_eq!(serving(&cluster, leader), [head, tail]);
    assert_eq!(complete(&mut cluster, head, put(KEY, "v")), Outcome::Stored);
}

#[test]
fn node_cut_off_from_a_sole_member_uses_a_relay() {
    let mut cluster = running("abc", 1, short_timeouts());
    let head = serving(&cluster, 1)[0];
    let outside = head % 3 + 1;
    // The transport does not notice.
    cluster.block(outside, head);
    assert_eq!(complete(&mut cluster, outside, increment()), Outcome::Changed { before: None });
    let read = cluster.submit(outside, get(KEY));
    cluster.run_for(SECOND);
    assert_eq!(value(&cluster.responses[&read]), "1");
}

#[test]
fn first_write_across_a_cut_link_to_a_local_head_is_relayed_in_time() {
    let mut cluster = running("aaabbbccc", 3, server_defaults(true));
    set_round_trip(&mut cluster, 300);
    let head = serving(&cluster, 1)[0];
    let neighbour = if head.is_multiple_of(3) { head - 1 } else { head + 1 };
    cluster.block(neighbour, head);
    assert_eq!(complete(&mut cluster, neighbour, increment()), Outcome::Changed { before: None });
}

#[test]
fn member_that_is_excluded_after_each_join_backs_off() {
    let mut cluster = running("abc", 3, short_timeouts());
    let tail = serving(&cluster, 1)[2];
    let mut absences = Vec::new();
    while absences.len() < 15 && absences.last().is_none_or(|steps| *steps < 12) {
        let mut steps = 0;
        while serving(&cluster, 1).contains(&tail) {
            exclude(&mut cluster, tail);
            cluster.run_for(Duration::from_millis(10));
        }
        while !serving(&cluster, 1).contains(&tail) {
            cluster.run_for(Duration::from_millis(100));
            steps += 1;
        }
        absences.push(steps);
    }
    assert!(absences.len() > 3 && (200..320).contains(absences.last().unwrap()), "tenths of a second: {absences:?}");
}

#[test]
fn members_of_a_region_become_adjacent() {
    let mut cluster = bootstrapped("abcabc", 6, short_timeouts(), ClusterVersion::LATEST);
    let head = serving(&cluster, 1)[0];
    assert!(crossings(&cluster) > 2, "the bootstrap order is frozen");
    assert_eq!(complete(&mut cluster, 1, put(KEY, "v")), Outcome::Stored);
    cluster.run_for(Duration::from_secs(4));
    assert_eq!((crossings(&cluster), serving(&cluster, 1)[0]), (2, head));

    // It returns as the tail, apart from its neighbour.
    exclude(&mut cluster, head);
    cluster.run_for(Duration::from_secs(5));
    let (chain, epoch) = (serving(&cluster, 1), state(&cluster, 1).epoch());
    assert_eq!((crossings(&cluster), chain.len(), chain[1]), (2, 6, head));
    cluster.run_for(Duration::from_secs(5));
    assert_eq!((state(&cluster, 1).epoch(), value(&cluster.get(head, KEY))), (epoch, "v".into()));
}

#[test]
fn order_changes_only_while_all_histories_are_equal() {
    let mut cluster = running("abab", 4, server_defaults(true));
    // The head returns as the tail, apart from its neighbour, and stays there while the rebalancer is paused.
    amend(&mut cluster, Amendment::Pause);
    let head = serving(&cluster, 1)[0];
    exclude(&mut cluster, head);
    cluster.run_until(|cluster| serving(cluster, 1).last() == Some(&head));
    let before = serving(&cluster, 1);

    // Only the head has this update, and it does not take its successor for silent.
    cluster.hold(|_, body| matches!(body, Body::Chain(ChainMessage::Append { .. })));
    let first = cluster.submit(before[0], put(KEY, "first"));
    cluster.propose(1, &Change::amend(Amendment::Resume, state(&cluster, 1).epoch()));
    cluster.run_for(Duration::from_millis(1_200));
    assert_eq!(serving(&cluster, 1), before);

    let second = cluster.submit(before[0], put(KEY, "second"));
    cluster.hold(|_, _| false);
    cluster.deliver();
    assert_eq!(cluster.responses[&first].outcome, Outcome::Stored);
    assert!(!cluster.responses.contains_key(&second), "the head sequences nothing during a reordering");
    cluster.run_for(SECOND);
    assert_ne!(serving(&cluster, 1), before);
    assert_eq!(cluster.responses[&second].outcome, Outcome::Stored);
}
