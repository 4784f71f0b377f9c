//! Multi-region tests: local and global consistency levels, and cross-region traffic.

use crate::clocks::repair;
use crate::harness::{Cluster, get, key, put, value};
use quorate_core::io::effect::{Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::ClientRequest;
use quorate_core::io::message::{Body, HintKind, HintMessage, Kind, RepairKind, ReplicaKind};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::{Consistency, Regional};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Record, Version};

const A: [u32; 3] = [1, 4, 7];
const B: [u32; 3] = [2, 5, 8];
const C: [u32; 3] = [3, 6, 9];

fn at(level: Regional, request: ClientRequest) -> ClientRequest {
    ClientRequest { consistency: Consistency::Regional(level), ..request }
}

/// Isolates region a, and notifies both sides of the lost connections.
fn cut_off_a(cluster: &mut Cluster) {
    for other in [B, C] {
        cluster.cut(&A, &other);
        for (here, there) in A.iter().flat_map(|here| other.iter().map(move |there| (*here, *there))) {
            cluster.lose(here, there);
            cluster.lose(there, here);
        }
    }
}

#[test]
fn a_region_that_is_cut_off_serves_its_own_and_tells_the_others_later() {
    let mut cluster = Cluster::in_regions();
    cluster.put(1, "k", "old");
    cut_off_a(&mut cluster);
    for (on, level) in A.into_iter().zip([Regional::LocalOne, Regional::LocalQuorum, Regional::LocalQuorum]) {
        let stored = cluster.answer(on, at(level, put("k", "new"))).expect("a local quorum needs no other region");
        assert_eq!(stored.outcome, Outcome::Stored);
        assert_eq!(value(&cluster.answer(on, at(Regional::LocalQuorum, get("k"))).unwrap()), "new");
    }
    assert_eq!(value(&cluster.answer(2, at(Regional::LocalQuorum, get("k"))).unwrap()), "old");
    // The first request is still sent, because the reachability information may be stale.
    cluster.ask(1, at(Regional::EachQuorum, put("k", "more")));
    let refused = cluster.answer(1, at(Regional::EachQuorum, put("k", "more"))).unwrap();
    assert!(matches!(refused.outcome, Outcome::Unavailable(Unavailable::Silent { .. })), "{refused:?}");
    cluster.heal();
    cluster.run_for(Duration::from_secs(5));
    for on in [2, 3, 5] {
        let held = value(&cluster.answer(on, at(Regional::LocalOne, get("k"))).unwrap());
        assert_eq!(held, "more", "a write started during the partition is replayed too");
    }
}

#[test]
fn what_each_region_has_acknowledged_every_region_finds() {
    let mut cluster = Cluster::in_regions();
    for (on, reader, text) in [(1, 3, "x"), (2, 4, "y"), (9, 8, "z")] {
        assert_eq!(cluster.answer(on, at(Regional::EachQuorum, put("k", text))).unwrap().outcome, Outcome::Stored);
        assert_eq!(value(&cluster.answer(reader, at(Regional::LocalQuorum, get("k"))).unwrap()), text);
    }
}

#[test]
fn into_another_region_a_write_goes_once() {
    let mut cluster = Cluster::in_regions();
    cluster.ask(1, at(Regional::LocalQuorum, put("k", "v")));
    let store = Kind::Replica(ReplicaKind::Store);
    let abroad = |cluster: &Cluster| {
        let ways = cluster.on_the_way(store);
        ways.into_iter().filter(|(from, to)| from % 3 != to % 3).count()
    };
    assert_eq!(abroad(&cluster), 2, "one message to region b and one to region c");
    cluster.deliver();
    let homes = cluster.homes("k");
    assert_eq!(homes.len(), 8);
    assert!(homes.iter().all(|&home| cluster.held(home, "k").is_some()));
    // If the relay fails, the coordinator contacts the region's other replicas directly.
    let (_, hub) = {
        cluster.ask(1, at(Regional::EachQuorum, put("k", "w")));
        cluster.on_the_way(store).into_iter().find(|(_, to)| B.contains(to)).unwrap()
    };
    cluster.cut(&[hub], &[1]);
    cluster.deliver();
    cluster.run_for(Duration::from_secs(1));
    let near = B.iter().find(|&&node| node != hub).copied().unwrap();
    assert_eq!(value(&cluster.answer(near, at(Regional::LocalQuorum, get("k"))).unwrap()), "w");
}

#[test]
fn a_region_without_copies_has_no_local_levels() {
    let mut cluster = Cluster::in_regions();
    let refused = cluster.answer(3, at(Regional::LocalOne, put("two/k", "v"))).unwrap();
    assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::NoLocalCopies));
    let stored = cluster.answer(3, at(Regional::EachQuorum, put("two/k", "v"))).unwrap();
    assert_eq!(stored.outcome, Outcome::Stored, "each_quorum ignores a region without replicas");
    assert_eq!(value(&cluster.answer(1, at(Regional::LocalQuorum, get("two/k"))).unwrap()), "v");
}

#[test]
fn a_put_of_siblings_is_minted_in_its_own_region() {
    let mut cluster = Cluster::in_regions();
    let homes = cluster.homes("sib/k");
    let outsider =
        A.into_iter().find(|node| !homes.contains(node)).expect("only two of the region's three nodes are replicas");
    cut_off_a(&mut cluster);
    let stored = cluster.answer(outsider, at(Regional::LocalQuorum, put("sib/k", "v"))).unwrap();
    assert_eq!(stored.outcome, Outcome::Stored);
    assert!(A.contains(&stored.version.dot.actor.node.0), "{stored:?}");
}

#[test]
fn neighbours_stand_in_for_homes_beyond_a_cut() {
    let mut cluster = Cluster::in_regions();
    cut_off_a(&mut cluster);
    let stored = cluster.answer(4, put("any/k", "v")).unwrap();
    assert_eq!((stored.outcome, stored.acks, stored.hints), (Outcome::Stored, 1, 1));
    cluster.heal();
    cluster.run_for(Duration::from_secs(5));
    for home in cluster.homes("any/k") {
        assert!(cluster.held(home, "any/k").is_some(), "the write was replayed to n{home}");
    }
}

/// Returns the number of hinted records that were replayed across regions.
fn brought_abroad(cluster: &Cluster) -> usize {
    let kept = |(kind, from, to): &&(Kind, u32, u32)| *kind == Kind::Hint(HintKind::Bring) && from % 3 != to % 3;
    cluster.ways.iter().filter(kept).count()
}

/// Performs `writes` writes in region b while region a is isolated.
fn missed_in_a(cluster: &mut Cluster, writes: usize) -> Vec<String> {
    cut_off_a(cluster);
    let keys: Vec<String> = (0..writes).map(|number| format!("k{number}")).collect();
    for k in &keys {
        assert_eq!(cluster.answer(2, at(Regional::LocalQuorum, put(k, "v"))).unwrap().outcome, Outcome::Stored);
    }
    cluster.run_for(Duration::from_secs(1));
    keys
}

fn is_whole(cluster: &Cluster, keys: &[String]) -> bool {
    let holds = |k: &String| cluster.homes(k).into_iter().all(|home| cluster.held(home, k).is_some());
    keys.iter().all(holds) && cluster.hosts.values().all(|host| host.node.hints().is_empty())
}

#[test]
fn what_a_whole_region_has_missed_crosses_the_sea_once() {
    let mut cluster = Cluster::in_regions();
    let keys = missed_in_a(&mut cluster, 60);
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    assert!(is_whole(&cluster, &keys));
    // Replaying to each of the three replicas separately would take 180.
    assert_eq!(brought_abroad(&cluster), 60);
}

#[test]
fn whoever_a_neighbour_does_not_reach_keeps_his_own_note() {
    let mut cluster = Cluster::in_regions();
    let keys = missed_in_a(&mut cluster, 60);
    cluster.heal();
    // Partition n4 from the rest of its region.
    cluster.cut(&[4], &[1, 7]);
    cluster.run_for(Duration::from_secs(10));
    assert!(is_whole(&cluster, &keys));
    assert!((61..=120).contains(&brought_abroad(&cluster)), "{}", brought_abroad(&cluster));
}

/// Disables anti-entropy, so that only hints repair replicas.
fn without_comparing(cluster: &mut Cluster) {
    cluster.lost_kind = Some(Kind::Repair(RepairKind::Compare).name());
}

#[test]
fn a_home_that_takes_nothing_in_does_not_hold_up_its_region() {
    let mut cluster = Cluster::in_regions();
    without_comparing(&mut cluster);
    let keys = missed_in_a(&mut cluster, 60);
    cluster.hosts.get_mut(&1).unwrap().holds_back = true;
    cluster.heal();
    cluster.run_for(Duration::from_secs(6));
    for home in [4, 7] {
        assert!(keys.iter().all(|k| cluster.held(home, k).is_some()), "n{home} must not wait for the stalled replica");
    }
    cluster.hosts.get_mut(&1).unwrap().holds_back = false;
    cluster.release_storage(1);
    cluster.run_for(Duration::from_secs(10));
    assert!(is_whole(&cluster, &keys));
}

#[test]
fn what_a_home_misses_while_another_one_hands_on_is_brought_as_well() {
    let mut cluster = Cluster::in_regions();
    without_comparing(&mut cluster);
    let k = &missed_in_a(&mut cluster, 1)[0];
    A.iter().for_each(|home| cluster.hosts.get_mut(home).unwrap().holds_back = true);
    cluster.heal();
    while brought_abroad(&cluster) == 0 {
        cluster.run_for(Duration::from_millis(10));
    }
    // The forwarded record is not yet durable on its target when that replica misses the next write.
    let keeper = cluster.ids().into_iter().find(|id| !cluster.hosts[id].node.hints().is_empty()).unwrap();
    let Some(Record::Stamped(old)) = cluster.held(keeper, k).cloned() else {
        panic!("expected a last-write-wins record")
    };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    repair(&mut cluster, keeper, k, version, "newer");
    cluster.say(5, keeper, Body::Hint(HintMessage::Keep { key: key(k), homes: vec![NodeId(4), NodeId(7)] }));
    for home in A {
        cluster.hosts.get_mut(&home).unwrap().holds_back = false;
        cluster.release_storage(home);
    }
    cluster.run_for(Duration::from_secs(10));
    for home in [4, 7] {
        assert_eq!(cluster.held(home, k), cluster.held(keeper, k), "n{home}");
    }
}
