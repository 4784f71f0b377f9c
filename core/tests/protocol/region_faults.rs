//! Faults during a regional partition: restarts, old disks, lost disks and dead members.

use std::assert_matches;

use super::harness::{TestCluster, get, key, put, value};
use super::regions::{A, B, at_level, isolate_region_a};
use bytes::Bytes;
use quorate_core::cluster::{Change, ClusterState};
use quorate_core::io::effect::{ClientResponse, Outcome, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::io::message::{Kind, ReplicaKind};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::keyspace::{Consistency, Keyspace, Mode, Regional};
use quorate_core::types::time::Duration;
use quorate_core::{IdentityStatus, Input, Service};

fn wait(cluster: &mut TestCluster, seconds: u64) {
    cluster.run_for(Duration::from_secs(seconds));
}

fn state(cluster: &TestCluster, on: u32) -> &ClusterState {
    cluster.hosts[&on].node.cluster().unwrap()
}

fn service(cluster: &TestCluster, on: u32) -> Service {
    cluster.hosts[&on].node.service()
}

/// Runs a new cluster until it has a leader and all its voters.
pub(crate) fn started(mut cluster: TestCluster) -> TestCluster {
    cluster.settle();
    wait(&mut cluster, 3);
    cluster
}

fn three_regions() -> TestCluster {
    started(TestCluster::in_regions_with(Config::default()))
}

/// Creates nodes in the regions that the letters name, with one `lww` keyspace that has these replicas per region.
fn with_regions(regions: &str, replicas: &[(&str, u8)], w: u8, config: Config) -> TestCluster {
    let member = |(id, region): (u32, char)| Member { region: region.into(), ..Member::new(NodeId(id), "z", "r") };
    let n = replicas.iter().map(|(_, count)| count).sum();
    let counts = replicas.iter().map(|&(region, count)| (region.to_owned(), count)).collect();
    let keyspace = Keyspace { regions: counts, ..Keyspace::new(Bytes::new(), Mode::Lww, [n, n + 1 - w, w]) };
    let members = (1..).zip(regions.chars()).map(member).collect();
    let bootstrap = BootstrapConfig::checked(ClusterId(7), members, 4, n, vec![keyspace]).unwrap();
    started(TestCluster::from_bootstrap_config(bootstrap, config))
}

pub(crate) fn run(cluster: &mut TestCluster, on: u32, request: KeyRequest) -> ClientResponse {
    let call = cluster.submit(on, request);
    cluster.deliver();
    if !cluster.responses.contains_key(&call) {
        wait(cluster, 2);
    }
    cluster.responses[&call].clone()
}

fn local(cluster: &mut TestCluster, on: u32, request: KeyRequest) -> ClientResponse {
    run(cluster, on, at_level(Regional::LocalQuorum, request))
}

fn restart(cluster: &mut TestCluster, ids: &[u32]) {
    ids.iter().for_each(|&id| cluster.crash(id));
    ids.iter().for_each(|&id| cluster.restart(id));
    wait(cluster, 3);
}

fn is_fenced(cluster: &TestCluster, id: u32) -> bool {
    matches!(cluster.hosts[&id].node.standing(), IdentityStatus::Blank(_))
}

#[test]
fn node_or_region_that_restarts_during_a_partition_serves_local_levels() {
    for restarted in [&A[..1], &A[..]] {
        let mut cluster = three_regions();
        isolate_region_a(&mut cluster);
        wait(&mut cluster, 12);
        for round in ["first", "second"] {
            restart(&mut cluster, restarted);
            assert_eq!(service(&cluster, 1), Service::Region);
            for k in ["k", "sib/k"] {
                let k = format!("{k}{round}");
                assert_eq!(local(&mut cluster, 1, put(&k, round)).outcome, Outcome::Stored);
                assert_eq!(value(&local(&mut cluster, 4, get(&k))), round);
            }
        }
        assert_eq!(run(&mut cluster, 1, get("k")).outcome, Outcome::Unavailable(Unavailable::Starting));
        cluster.crash(7);
        assert_eq!(value(&local(&mut cluster, 4, get("kfirst"))), "first", "the restarted node counts");
        cluster.heal();
        wait(&mut cluster, 5);
        assert_eq!(service(&cluster, 1), Service::Full);
        assert_eq!(value(&local(&mut cluster, 2, get("ksecond"))), "second");
    }
}

#[test]
fn node_confirmed_only_by_its_region_does_not_count_toward_a_global_quorum() {
    let mut cluster = with_regions("aaabbb", &[("a", 3), ("b", 2)], 3, Config::default());
    cluster.partition(&[1, 2, 3], &[4, 5, 6]);
    assert_eq!(run(&mut cluster, 2, put("k", "v")).outcome, Outcome::Stored);
    restart(&mut cluster, &[1]);
    assert_eq!(service(&cluster, 1), Service::Region);
    assert_matches!(run(&mut cluster, 2, get("k")).outcome, Outcome::Unavailable(_));
}

#[test]
fn old_disk_does_not_serve_while_a_member_of_its_region_is_missing() {
    let mut cluster = three_regions();
    isolate_region_a(&mut cluster);
    let old = cluster.hosts[&1].disk.clone();
    cluster.partition(&[7], &[1, 4]);
    assert_eq!(local(&mut cluster, 4, put("k", "v")).outcome, Outcome::Stored);
    cluster.crash(4);
    cluster.heal();
    isolate_region_a(&mut cluster);
    cluster.hosts.get_mut(&1).unwrap().disk = old;
    restart(&mut cluster, &[1]);
    assert_matches!(local(&mut cluster, 7, get("k")).outcome, Outcome::Unavailable(_));
}

#[test]
fn old_disk_is_detected_after_a_power_failure_of_its_region() {
    let mut cluster = three_regions();
    isolate_region_a(&mut cluster);
    let old = cluster.hosts[&1].disk.clone();
    assert_eq!(local(&mut cluster, 4, put("k", "v")).outcome, Outcome::Stored);
    wait(&mut cluster, 5);
    cluster.hosts.get_mut(&1).unwrap().disk = old;
    restart(&mut cluster, &A);
    assert!(is_fenced(&cluster, 1));
}

#[test]
fn writes_in_the_region_do_not_hide_an_old_disk_from_other_regions() {
    let mut cluster = three_regions();
    let old = cluster.hosts[&1].disk.clone();
    cluster.partition(&[1], &[4, 7]);
    assert_eq!(run(&mut cluster, B[0], put("sib/k", "v")).outcome, Outcome::Stored);
    assert_eq!(run(&mut cluster, 1, put("k", "v")).outcome, Outcome::Stored);
    wait(&mut cluster, 1);
    cluster.crash(1);
    cluster.heal();
    isolate_region_a(&mut cluster);
    cluster.hosts.get_mut(&1).unwrap().disk = old;
    restart(&mut cluster, &[1]);
    assert_eq!(service(&cluster, 1), Service::Region);
    (0..50).for_each(|number| drop(local(&mut cluster, 1, put(&format!("k{number}"), "v"))));
    restart(&mut cluster, &[1]);
    cluster.heal();
    wait(&mut cluster, 1);
    assert!(is_fenced(&cluster, 1));
}

#[test]
fn lone_survivor_answers_only_reads_at_one() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "k", "v");
    [2, 3].into_iter().for_each(|id| cluster.crash(id));
    restart(&mut cluster, &[1]);
    let one = |request| KeyRequest { consistency: Consistency::One, ..request };
    let loading = Outcome::Unavailable(Unavailable::Starting);
    assert_eq!(run(&mut cluster, 1, one(get("k"))).outcome, loading);
    wait(&mut cluster, 3);
    assert_eq!(value(&run(&mut cluster, 1, one(get("k")))), "v");
    for request in [get("k"), one(put("k", "new")), get("reg/k"), get("cas/k")] {
        assert_eq!(run(&mut cluster, 1, request).outcome, loading);
    }
    assert_eq!(cluster.hosts[&1].node.unconfirmed_members(), [NodeId(2), NodeId(3)]);
}

pub(crate) fn replace_disk(cluster: &mut TestCluster, id: u32, on: u32) {
    cluster.restart_wiped(id, 900 + u64::from(id));
    wait(cluster, 3);
    let member = cluster.bootstrap.members()[id as usize - 1].clone();
    let incarnation = cluster.hosts[&id].node.sender().unwrap().incarnation;
    cluster.propose(on, &Change::Admit { member, address: String::new(), incarnation });
    wait(cluster, 20);
}

#[test]
fn disks_are_replaced_one_after_another_while_a_remote_replica_is_down() {
    let mut cluster = with_regions("aaabbc", &[("a", 3), ("b", 2), ("c", 1)], 4, Config::default());
    cluster.crash(6);
    assert_eq!(local(&mut cluster, 1, put("k", "v")).outcome, Outcome::Stored);
    for id in [1, 2] {
        replace_disk(&mut cluster, id, 4);
        let known = state(&cluster, 3);
        assert!(known.each_partition().all(|partition| known.is_in_sync_for_region(partition, NodeId(id))), "{id}");
        assert!(cluster.stored_record(id, "k").is_some());
    }
    cluster.crash(3);
    assert_eq!(value(&local(&mut cluster, 1, get("k"))), "v");
    assert_matches!(run(&mut cluster, 1, get("k")).outcome, Outcome::Unavailable(_), "not for other levels");
    [3, 6].into_iter().for_each(|id| cluster.restart(id));
    wait(&mut cluster, 20);
    assert!([1, 2].iter().all(|id| cluster.hosts[id].node.rebuilding_partitions() == 0));
}

#[test]
fn lost_member_is_removed_while_a_remote_replica_is_down() {
    let mut cluster = with_regions("aaaabbc", &[("a", 3), ("b", 2), ("c", 1)], 4, Config::default());
    cluster.put(1, "k", "v");
    let holders: Vec<u32> = cluster.replicas("k").into_iter().filter(|id| *id <= 4).collect();
    [7, holders[0]].into_iter().for_each(|id| cluster.crash(id));
    wait(&mut cluster, 5);
    cluster.propose(5, &Change::Leave { node: NodeId(holders[0]), is_lost: true });
    wait(&mut cluster, 30);
    assert!(!state(&cluster, 5).is_member(NodeId(holders[0])));
    cluster.crash(holders[1]);
    assert_eq!(value(&local(&mut cluster, holders[2], get("k"))), "v");
}

#[test]
fn dead_member_is_restored_only_if_others_hold_its_writes_and_its_region_is_up() {
    for (w, dead, is_restored) in [(2, &[5][..], true), (1, &[5], false), (2, &[3, 4, 5], false)] {
        let config = Config { down_after: Duration::from_secs(20), ..Config::default() };
        let mut cluster = with_regions("aaaaabbbbccc", &[("a", 3)], w, config);
        dead.iter().for_each(|&id| cluster.crash(id));
        let holds_replica = |cluster: &TestCluster| {
            let known = state(cluster, 1);
            known.all_partitions().any(|(group, id)| known.replicas(group, id).replica_on(NodeId(5)).is_some())
        };
        wait(&mut cluster, 19);
        assert!(holds_replica(&cluster));
        wait(&mut cluster, 30);
        assert_eq!(holds_replica(&cluster), !is_restored, "w = {w}, {dead:?} down");
        assert!(state(&cluster, 1).is_member(NodeId(5)));
    }
}

#[test]
fn value_is_not_resent_while_it_may_be_on_its_way_to_another_region() {
    for (round_trip_ms, bytes) in [(300, 1), (1, 200_000)] {
        let mut cluster = TestCluster::in_regions();
        for peer in [2, 3, 5, 6, 8, 9].repeat(3) {
            let (within, wall) = (Duration::from_millis(round_trip_ms), cluster.wall_clock(peer));
            cluster.handle(1, Input::PeerWallClock { peer: NodeId(peer), within, wall });
        }
        cluster.hold(|to, body| !A.contains(&to) && body.kind() == Kind::Replica(ReplicaKind::Store));
        let request = KeyRequest { key: key("two/k"), ..put("k", &"v".repeat(bytes)) };
        cluster.submit(1, at_level(Regional::EachQuorum, request));
        cluster.run_for(Duration::from_millis(550));
        assert_eq!(cluster.held.len(), 1);
        cluster.run_for(Duration::from_millis(400));
        assert!(cluster.held.len() > 1, "a lost message is still resent");
    }
}

#[test]
fn value_is_not_resent_while_it_waits_behind_others() {
    let mut cluster = TestCluster::in_regions();
    cluster.hold(|to, body| !A.contains(&to) && body.kind() == Kind::Replica(ReplicaKind::Store));
    // A question follows its value on the connection, so it waits too.
    cluster.dropped_kind = Some("Inquire");
    for bytes in [250_000, 25_000] {
        let timeout = Some(Duration::from_secs(2));
        let request = KeyRequest { key: key("two/k"), timeout, ..put("k", &"v".repeat(bytes)) };
        cluster.submit(1, at_level(Regional::EachQuorum, request));
    }

    cluster.run_for(Duration::from_millis(1_200));
    assert_eq!(cluster.held.len(), 2);
    cluster.dropped_kind = None;
    cluster.run_for(Duration::from_millis(500));
    assert!(cluster.held.len() > 2, "a lost value is still resent");
}
