//! Tests of reads that ask only as many replicas as their level needs.

use super::harness::scripted_config;
use super::harness::{TestCluster, get, key, value};
use quorate_core::cluster::{Change, PartitionChange, Step};
use quorate_core::io::storage_op::StoreError;
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;

fn with_partial_reads(nodes: u32) -> TestCluster {
    TestCluster::with(nodes, Config { has_partial_reads: true, ..scripted_config() })
}

/// Returns three nodes that all have the key, and the peers that node 1 asks and leaves out.
fn cluster_with_spare(key: &str) -> (TestCluster, u32, u32) {
    let mut cluster = with_partial_reads(3);
    cluster.put(1, key, "old");
    let peers: Vec<u32> = cluster.replicas(key).into_iter().filter(|id| *id != 1).collect();
    cluster.delivered_routes.clear();
    (cluster, peers[0], peers[1])
}

fn take_queried(cluster: &mut TestCluster) -> Vec<u32> {
    let routes = std::mem::take(&mut cluster.delivered_routes);
    routes.into_iter().filter(|(kind, ..)| kind.name() == "Query").map(|(.., to)| to).collect()
}

/// Overwrites the key without `node`, which gets no hint as long as no time passes.
fn write_without(cluster: &mut TestCluster, node: u32, key: &str) {
    cluster.block_incoming(node);
    cluster.put(1, key, "new");
    cluster.heal();
    cluster.delivered_routes.clear();
}

#[test]
fn read_asks_one_peer_in_every_quorum_mode() {
    for key in ["plain", "reg/x", "sib/x", "any/x"] {
        let (mut cluster, asked, _) = cluster_with_spare(key);
        assert_eq!(value(&cluster.get(1, key)), "old");
        assert_eq!(take_queried(&mut cluster), [asked], "{key}");
    }
}

#[test]
fn silent_replica_delays_one_read_and_is_then_avoided() {
    let (mut cluster, asked, spare) = cluster_with_spare("plain");
    cluster.block_incoming(asked);

    let call = cluster.submit(1, get("plain"));
    cluster.deliver();
    assert!(!cluster.responses.contains_key(&call));
    cluster.run_for(Duration::from_millis(40));
    assert_eq!(value(&cluster.responses[&call]), "old");
    assert_eq!(take_queried(&mut cluster), [spare]);

    assert_eq!(value(&cluster.get(1, "plain")), "old");
    assert_eq!(take_queried(&mut cluster), [spare]);
}

#[test]
fn refusal_brings_in_the_spare_without_delay() {
    let (mut cluster, asked, spare) = cluster_with_spare("plain");
    cluster.hosts.get_mut(&asked).unwrap().failing_reads = Some((RowKind::Data, StoreError::Io));

    assert_eq!(value(&cluster.get(1, "plain")), "old");
    assert_eq!(take_queried(&mut cluster), [asked, spare]);
}

#[test]
fn refusal_brings_in_the_spare_together_with_a_fallback() {
    for k in ["any/x", "anysib/x"] {
        let mut cluster = with_partial_reads(5);
        let [local, asked, spare] = cluster.replicas(k)[..] else { panic!("there are three replicas") };
        let target = (1..=5).find(|id| ![local, asked, spare].contains(id)).unwrap();
        cluster.put(local, k, "old");

        // The target stays out of sync, so the new replicas have no quorum without the one that refuses.
        let place = cluster.hosts[&local].node.cluster().unwrap().locate(&key(k)).unwrap();
        let (group, partition) = (place.group, place.partition);
        let replicas = [local, asked, target].map(NodeId).into();
        cluster.block_incoming(target);
        for (epoch, step) in [(2, Step::WriteBoth { replicas }), (3, Step::Out { node: NodeId(target) })] {
            let change = PartitionChange { group, partition, step };
            cluster.commit(&cluster.ids(), epoch, &Change::Partitions(vec![change]));
        }
        cluster.hosts.get_mut(&asked).unwrap().failing_reads = Some((RowKind::Data, StoreError::Io));

        let response = cluster.get(local, k);
        assert_eq!((value(&response).as_str(), response.hints), ("old", 1), "{k}");
        assert!(take_queried(&mut cluster).contains(&spare), "{k}");
    }
}

#[test]
fn lost_connection_brings_in_the_spare_without_delay() {
    let (mut cluster, asked, _) = cluster_with_spare("plain");
    cluster.block_incoming(asked);

    let call = cluster.submit(1, get("plain"));
    cluster.lose_connection(1, asked);
    cluster.deliver();
    assert_eq!(value(&cluster.responses[&call]), "old");
}

#[test]
fn stale_spare_is_repaired_within_31_reads() {
    let (mut cluster, _, spare) = cluster_with_spare("plain");
    write_without(&mut cluster, spare, "plain");
    let is_repaired =
        |cluster: &TestCluster| cluster.stored_record(spare, "plain") == cluster.stored_record(1, "plain");

    for _ in 0..30 {
        assert_eq!(value(&cluster.get(1, "plain")), "new");
    }
    assert!(!is_repaired(&cluster));
    cluster.get(1, "plain");
    assert!(is_repaired(&cluster));
}

#[test]
fn stale_replica_among_those_asked_is_repaired_at_once() {
    let (mut cluster, asked, _) = cluster_with_spare("plain");
    write_without(&mut cluster, asked, "plain");

    assert_eq!(value(&cluster.get(1, "plain")), "new");
    assert_eq!(cluster.stored_record(asked, "plain"), cluster.stored_record(1, "plain"));
}

#[test]
fn replica_that_replies_after_the_quorums_of_a_move_is_repaired() {
    let mut late_replies = 0;
    for (coordinator, late, leaving) in (1..=4).flat_map(|a| (1..=4).flat_map(move |b| (0..3).map(move |c| (a, b, c))))
    {
        let mut cluster = with_partial_reads(4);
        let mut replicas = cluster.replicas("plain");
        replicas[leaving] = (1..=4).find(|id| !replicas.contains(id)).unwrap();
        let place = cluster.hosts[&1].node.cluster().unwrap().locate(&key("plain")).unwrap();
        let step = Step::WriteBoth { replicas: replicas.into_iter().map(NodeId).collect() };
        let change = PartitionChange { group: place.group, partition: place.partition, step };
        cluster.commit(&cluster.ids(), 2, &Change::Partitions(vec![change]));
        let writer = late % 4 + 1;
        cluster.block_incoming(late);
        cluster.put(writer, "plain", "new");
        cluster.heal();

        cluster.hold(move |to, body| to == late && body.kind().name() == "Query");
        let is_answered = cluster.execute(coordinator, get("plain")).is_some();
        if is_answered && !cluster.hold(|_, _| false).is_empty() {
            late_replies += 1;
            cluster.deliver();
            let case = format!("n{late} replies to n{coordinator} while replica {leaving} leaves");
            assert_eq!(cluster.stored_record(late, "plain"), cluster.stored_record(writer, "plain"), "{case}");
        }
    }
    assert!(late_replies > 0);
}
