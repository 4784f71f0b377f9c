//! Tests the replica information in replies, and reads of a node's own replica.

use std::assert_matches;

use super::harness::{TestCluster, get, value};
use quorate_core::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::time::Duration;

fn read_local_replica(k: &str) -> KeyRequest {
    KeyRequest { consistency: Consistency::Own, ..get(k) }
}

#[test]
fn read_reports_replicas_that_answered() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "k", "v");
    cluster.partition(&[2], &[1, 3]);
    let ClientResponse { acks, mut via, .. } = cluster.get(1, "k");
    via.sort();
    assert_eq!((acks, via), (2, vec![NodeId(1), NodeId(3)]));
}

#[test]
fn local_read_returns_own_replica_in_any_mode() {
    for k in ["reg/k", "k"] {
        let mut cluster = TestCluster::new(3);
        cluster.put(1, k, "old");
        cluster.settle();
        cluster.partition(&[3], &[1, 2]);
        let written = cluster.put(1, k, "new").version;
        let stale = cluster.execute(3, read_local_replica(k)).unwrap();
        assert_eq!(value(&stale), "old");
        assert!(stale.version < written && stale.via == [NodeId(3)]);
        let current = cluster.execute(2, read_local_replica(k)).unwrap();
        assert_eq!((value(&current), current.version), ("new".to_owned(), written));
        // Reading a single replica triggers no repair.
        cluster.heal();
        assert_eq!(value(&cluster.execute(3, read_local_replica(k)).unwrap()), "old");
    }
}

#[test]
fn local_read_does_not_fall_back_to_other_replicas() {
    let mut cluster = TestCluster::new(3);
    cluster.put(1, "k", "v");
    cluster.hosts.get_mut(&2).unwrap().is_storage_stalled = true;
    let call = cluster.submit(2, read_local_replica("k"));
    cluster.run_for(Duration::from_secs(2));
    let outcome = &cluster.responses[&call].outcome;
    assert_matches!(outcome, Outcome::Unavailable(Unavailable::TimedOut { have: 0, need: 1 }));
}

#[test]
fn write_to_own_replica_only_is_rejected() {
    let mut cluster = TestCluster::new(3);
    let write = KeyRequest { consistency: Consistency::Own, ..super::harness::put("k", "v") };
    assert_eq!(cluster.execute(1, write).unwrap().outcome, Outcome::Refused(RequestRefusal::LevelFixed));
}
