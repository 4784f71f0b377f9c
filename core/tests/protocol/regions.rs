//! Multi-region tests: local and global consistency levels, and cross-region traffic.

use std::assert_matches;

use super::clocks::store_as_repair;
use super::harness::{TestCluster, get, key, put, value};
use quorate_core::io::effect::{Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::io::message::{Body, HintKind, HintMessage, Kind, RepairKind, ReplicaKind};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::{Consistency, Regional};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Record, Version};

pub(crate) const A: [u32; 3] = [1, 4, 7];
pub(crate) const B: [u32; 3] = [2, 5, 8];
const C: [u32; 3] = [3, 6, 9];

pub(crate) fn at_level(level: Regional, request: KeyRequest) -> KeyRequest {
    KeyRequest { consistency: Consistency::Regional(level), ..request }
}

/// Isolates region a, and notifies both sides of the lost connections.
pub(crate) fn isolate_region_a(cluster: &mut TestCluster) {
    for other in [B, C] {
        cluster.partition(&A, &other);
        for (local, remote) in A.iter().flat_map(|local| other.iter().map(move |remote| (*local, *remote))) {
            cluster.lose_connection(local, remote);
            cluster.lose_connection(remote, local);
        }
    }
}

#[test]
fn isolated_region_serves_local_levels_and_replicates_after_healing() {
    let mut cluster = TestCluster::in_regions();
    cluster.put(1, "k", "old");
    isolate_region_a(&mut cluster);
    for (on, level) in A.into_iter().zip([Regional::LocalOne, Regional::LocalQuorum, Regional::LocalQuorum]) {
        let stored =
            cluster.execute(on, at_level(level, put("k", "new"))).expect("a local quorum needs no other region");
        assert_eq!(stored.outcome, Outcome::Stored);
        assert_eq!(value(&cluster.execute(on, at_level(Regional::LocalQuorum, get("k"))).unwrap()), "new");
    }
    assert_eq!(value(&cluster.execute(2, at_level(Regional::LocalQuorum, get("k"))).unwrap()), "old");
    // The first request is still sent, because the reachability information may be stale.
    cluster.submit(1, at_level(Regional::EachQuorum, put("k", "more")));
    let refused = cluster.execute(1, at_level(Regional::EachQuorum, put("k", "more"))).unwrap();
    assert_matches!(refused.outcome, Outcome::Unavailable(Unavailable::Silent { .. }), "{refused:?}");
    cluster.heal();
    cluster.run_for(Duration::from_secs(5));
    for on in [2, 3, 5] {
        let held = value(&cluster.execute(on, at_level(Regional::LocalOne, get("k"))).unwrap());
        assert_eq!(held, "more", "a write started during the partition is replayed too");
    }
}

#[test]
fn each_quorum_write_is_visible_to_local_quorum_in_every_region() {
    let mut cluster = TestCluster::in_regions();
    for (on, reader, text) in [(1, 3, "x"), (2, 4, "y"), (9, 8, "z")] {
        assert_eq!(
            cluster.execute(on, at_level(Regional::EachQuorum, put("k", text))).unwrap().outcome,
            Outcome::Stored
        );
        assert_eq!(value(&cluster.execute(reader, at_level(Regional::LocalQuorum, get("k"))).unwrap()), text);
    }
}

#[test]
fn write_is_sent_once_per_remote_region() {
    let mut cluster = TestCluster::in_regions();
    cluster.submit(1, at_level(Regional::LocalQuorum, put("k", "v")));
    let store = Kind::Replica(ReplicaKind::Store);
    let cross_region_stores = |cluster: &TestCluster| {
        let messages = cluster.routes_in_flight(store);
        messages.into_iter().filter(|(from, to)| from % 3 != to % 3).count()
    };
    assert_eq!(cross_region_stores(&cluster), 2, "one message to region b and one to region c");
    cluster.deliver();
    let replicas = cluster.replicas("k");
    assert_eq!(replicas.len(), 8);
    assert!(replicas.iter().all(|&replica| cluster.stored_record(replica, "k").is_some()));
    // If the relay fails, the coordinator contacts the region's other replicas directly.
    let (_, relay) = {
        cluster.submit(1, at_level(Regional::EachQuorum, put("k", "w")));
        cluster.routes_in_flight(store).into_iter().find(|(_, to)| B.contains(to)).unwrap()
    };
    cluster.partition(&[relay], &[1]);
    cluster.deliver();
    cluster.run_for(Duration::from_secs(1));
    let other_replica = B.iter().find(|&&node| node != relay).copied().unwrap();
    assert_eq!(value(&cluster.execute(other_replica, at_level(Regional::LocalQuorum, get("k"))).unwrap()), "w");
}

#[test]
fn region_without_replicas_rejects_local_levels() {
    let mut cluster = TestCluster::in_regions();
    let refused = cluster.execute(3, at_level(Regional::LocalOne, put("two/k", "v"))).unwrap();
    assert_eq!(refused.outcome, Outcome::Refused(RequestRefusal::NoLocalReplicas));
    let stored = cluster.execute(3, at_level(Regional::EachQuorum, put("two/k", "v"))).unwrap();
    assert_eq!(stored.outcome, Outcome::Stored, "each_quorum ignores a region without replicas");
    assert_eq!(value(&cluster.execute(1, at_level(Regional::LocalQuorum, get("two/k"))).unwrap()), "v");
}

#[test]
fn sibling_put_gets_its_dot_in_local_region() {
    let mut cluster = TestCluster::in_regions();
    let replicas = cluster.replicas("sib/k");
    let outsider =
        A.into_iter().find(|node| !replicas.contains(node)).expect("only two of the region's three nodes are replicas");
    isolate_region_a(&mut cluster);
    let stored = cluster.execute(outsider, at_level(Regional::LocalQuorum, put("sib/k", "v"))).unwrap();
    assert_eq!(stored.outcome, Outcome::Stored);
    assert!(A.contains(&stored.version.dot.actor.node.0), "{stored:?}");
}

#[test]
fn local_fallback_replaces_replicas_in_unreachable_regions() {
    let mut cluster = TestCluster::in_regions();
    isolate_region_a(&mut cluster);
    let stored = cluster.execute(4, put("any/k", "v")).unwrap();
    assert_eq!((stored.outcome, stored.acks, stored.hints), (Outcome::Stored, 1, 1));
    cluster.heal();
    cluster.run_for(Duration::from_secs(5));
    for replica in cluster.replicas("any/k") {
        assert!(cluster.stored_record(replica, "any/k").is_some(), "the write was replayed to n{replica}");
    }
}

/// Returns the number of hinted records that were replayed across regions.
fn cross_region_replays(cluster: &TestCluster) -> usize {
    let is_cross_region_replay =
        |(kind, from, to): &&(Kind, u32, u32)| *kind == Kind::Hint(HintKind::Bring) && from % 3 != to % 3;
    cluster.delivered_routes.iter().filter(is_cross_region_replay).count()
}

/// Performs `writes` writes in region b while region a is isolated.
fn write_keys_missed_by_region_a(cluster: &mut TestCluster, writes: usize) -> Vec<String> {
    isolate_region_a(cluster);
    let keys: Vec<String> = (0..writes).map(|number| format!("k{number}")).collect();
    for k in &keys {
        assert_eq!(cluster.execute(2, at_level(Regional::LocalQuorum, put(k, "v"))).unwrap().outcome, Outcome::Stored);
    }
    cluster.run_for(Duration::from_secs(1));
    keys
}

fn is_fully_repaired(cluster: &TestCluster, keys: &[String]) -> bool {
    let holds = |k: &String| cluster.replicas(k).into_iter().all(|replica| cluster.stored_record(replica, k).is_some());
    keys.iter().all(holds) && cluster.hosts.values().all(|host| host.node.hints().is_empty())
}

#[test]
fn write_missed_by_whole_region_is_replayed_across_regions_once() {
    let mut cluster = TestCluster::in_regions();
    let keys = write_keys_missed_by_region_a(&mut cluster, 60);
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    assert!(is_fully_repaired(&cluster, &keys));
    // Replaying to each of the three replicas separately would take 180.
    assert_eq!(cross_region_replays(&cluster), 60);
}

#[test]
fn replicas_that_waited_for_a_region_fanout_do_not_wait_for_the_periodic_check() {
    let mut cluster = TestCluster::in_regions();
    write_keys_missed_by_region_a(&mut cluster, 60);
    cluster.heal();
    while cluster.hosts[&2].node.hints().len() == A.len() {
        cluster.run_for(Duration::from_millis(10));
    }
    cluster.run_for(Duration::from_millis(400));
    assert!(cluster.hosts[&2].node.hints().is_empty());
}

#[test]
fn hint_is_kept_for_replica_that_region_fanout_cannot_reach() {
    let mut cluster = TestCluster::in_regions();
    let keys = write_keys_missed_by_region_a(&mut cluster, 60);
    cluster.heal();
    // Partition n4 from the rest of its region.
    cluster.partition(&[4], &[1, 7]);
    cluster.run_for(Duration::from_secs(10));
    assert!(is_fully_repaired(&cluster, &keys));
    assert!((61..=120).contains(&cross_region_replays(&cluster)), "{}", cross_region_replays(&cluster));
}

/// Disables anti-entropy, so that only hints repair replicas.
fn disable_anti_entropy(cluster: &mut TestCluster) {
    cluster.dropped_kind = Some(Kind::Repair(RepairKind::Compare).name());
}

#[test]
fn stalled_replica_does_not_block_replay_to_its_region() {
    let mut cluster = TestCluster::in_regions();
    disable_anti_entropy(&mut cluster);
    let keys = write_keys_missed_by_region_a(&mut cluster, 60);
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = true;
    cluster.heal();
    cluster.run_for(Duration::from_secs(6));
    for replica in [4, 7] {
        assert!(
            keys.iter().all(|k| cluster.stored_record(replica, k).is_some()),
            "n{replica} must not wait for the stalled replica"
        );
    }
    cluster.hosts.get_mut(&1).unwrap().is_storage_stalled = false;
    cluster.release_storage(1);
    cluster.run_for(Duration::from_secs(10));
    assert!(is_fully_repaired(&cluster, &keys));
}

#[test]
fn write_missed_during_region_fanout_is_replayed() {
    let mut cluster = TestCluster::in_regions();
    disable_anti_entropy(&mut cluster);
    let k = &write_keys_missed_by_region_a(&mut cluster, 1)[0];
    A.iter().for_each(|replica| cluster.hosts.get_mut(replica).unwrap().is_storage_stalled = true);
    cluster.heal();
    while cross_region_replays(&cluster) == 0 {
        cluster.run_for(Duration::from_millis(10));
    }
    // The forwarded record is not yet durable on its target when that replica misses the next write.
    let hint_holder = cluster.ids().into_iter().find(|id| !cluster.hosts[id].node.hints().is_empty()).unwrap();
    let Some(Record::Stamped(old)) = cluster.stored_record(hint_holder, k).cloned() else {
        panic!("expected a last-write-wins record")
    };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    store_as_repair(&mut cluster, hint_holder, k, version, "newer");
    cluster.inject(5, hint_holder, Body::Hint(HintMessage::Keep { key: key(k), replicas: vec![NodeId(4), NodeId(7)] }));
    for replica in A {
        cluster.hosts.get_mut(&replica).unwrap().is_storage_stalled = false;
        cluster.release_storage(replica);
    }
    cluster.run_for(Duration::from_secs(10));
    for replica in [4, 7] {
        assert_eq!(cluster.stored_record(replica, k), cluster.stored_record(hint_holder, k), "n{replica}");
    }
}

#[test]
fn isolated_region_writes_after_a_small_common_clock_step() {
    const MILLISECOND: i64 = 1_000;
    for (stepped, step, is_served) in [
        (&A[..], 200 * MILLISECOND, true),
        (&A[..], -200 * MILLISECOND, true),
        (&A[..2], 200 * MILLISECOND, true),
        // Node 1 forwards the write to a neighbour.
        (&A[..1], 200 * MILLISECOND, true),
        (&A[..], 3_600_000 * MILLISECOND, false),
    ] {
        let mut cluster = TestCluster::in_regions();
        isolate_region_a(&mut cluster);
        // The readings of the other regions expire.
        cluster.run_for(Duration::from_secs(12));
        cluster.set_wall_clock_offsets(stepped, step);
        let call = cluster.submit(1, at_level(Regional::LocalQuorum, put("k", "v")));
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(cluster.responses[&call].outcome == Outcome::Stored, is_served, "{stepped:?} by {step} µs");
    }
}
