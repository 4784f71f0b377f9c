//! Replica rebuild and bulk replay tests: a replica gets its missing data without starving client requests.

use super::harness::{TestCluster, get, key, scripted_config};
use quorate_core::cluster::Change;
use quorate_core::io::effect::Outcome;
use quorate_core::io::message::{Body, StreamMessage};
use quorate_core::types::config::{Config, Member};
use quorate_core::types::id::{NodeId, PartitionRef};
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn write(cluster: &mut TestCluster, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|k| assert_eq!(cluster.put(1, k, "v").outcome, Outcome::Stored));
    keys
}

fn has_all(cluster: &TestCluster, id: u32, keys: &[String]) -> bool {
    keys.iter().all(|k| cluster.stored_record(id, k).is_some())
}

#[test]
fn bulk_replay_stays_within_its_disk_share_while_there_are_clients() {
    for (share, has_clients) in [(25, true), (25, false), (100, true)] {
        let config = Config { repair_interval: Duration::ZERO, refill_share: share, ..scripted_config() };
        let mut cluster = TestCluster::with(3, config);
        cluster.partition(&[3], &[1, 2]);
        let keys = write(&mut cluster, 500);
        cluster.run_for(SECOND);
        // Every disk operation takes one tick.
        let host = cluster.hosts.get_mut(&3).unwrap();
        (host.is_storage_stalled, host.is_slow) = (true, true);
        cluster.heal();
        let (mut ticks, mut busy) = (0, 0);
        while !has_all(&cluster, 3, &keys) {
            assert!(ticks < 1_000, "the replay must finish");
            if has_clients {
                cluster.submit(3, get("missing"));
            }
            let before = cluster.hosts[&3].disk.applied();
            cluster.run_for(Duration::from_millis(10));
            busy += usize::from(cluster.hosts[&3].disk.applied() > before);
            ticks += usize::from(busy > 0);
        }
        assert_eq!(3 * busy < ticks, share == 25 && has_clients, "disk busy in {busy} of {ticks} ticks");
    }
}

/// Restarts node 3 on an empty disk and proposes its admission.
fn wipe_and_readmit(cluster: &mut TestCluster) {
    cluster.crash(3);
    cluster.restart_wiped(3, 777);
    cluster.run_for(SECOND);
    cluster.hosts.get_mut(&3).unwrap().merges = 0;
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    let member = Member::new(NodeId(3), "z", "r3".to_owned());
    cluster.propose(1, &Change::Admit { member, address: String::new(), incarnation });
}

#[test]
fn rebuild_streams_each_record_about_once() {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    let keys = write(&mut cluster, 400);
    wipe_and_readmit(&mut cluster);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.hosts[&3].node.rebuilding_partitions(), 0);
    assert!(has_all(&cluster, 3, &keys));
    let streamed = cluster.hosts[&3].merges;
    assert!((400..500).contains(&streamed), "{streamed} records were streamed for 400 keys");
}

#[test]
fn stuck_partition_does_not_block_rebuild_of_others() {
    for blocked_key in ["k0", "k1", "k2", "k3"] {
        let mut cluster = TestCluster::with_raft(3);
        cluster.run_for(SECOND);
        write(&mut cluster, 100);
        let place = cluster.hosts[&1].node.cluster().unwrap().locate(&key(blocked_key)).unwrap();
        let blocked = PartitionRef::new(place.group, place.partition);
        cluster.hold(move |_, body| matches!(body, Body::Stream(StreamMessage::Pull(it)) if it.partition == blocked));
        wipe_and_readmit(&mut cluster);
        cluster.run_for(Duration::from_secs(30));
        assert_eq!(
            cluster.hosts[&3].node.rebuilding_partitions(),
            1,
            "only the partition of {blocked_key} is still rebuilding"
        );
        cluster.hold(|_, _| false);
        cluster.run_for(Duration::from_secs(10));
        assert_eq!(cluster.hosts[&3].node.rebuilding_partitions(), 0);
    }
}
