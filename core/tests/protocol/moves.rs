//! Partition moves: the grace period for a target, and the paced deletion of the old copy.

use super::harness::{TestCluster, key, scripted_config, value};
use quorate_core::cluster::availability::{WriteLimits, keyspace_health};
use quorate_core::cluster::{Change, ClusterState, PartitionChange, Step};
use quorate_core::types::config::{Config, Member};
use quorate_core::types::id::NodeId;
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;

const TICK: Duration = Duration::from_millis(10);
const ROWS: usize = 20;

fn state(cluster: &TestCluster) -> &ClusterState {
    cluster.hosts[&1].node.cluster().unwrap()
}

#[test]
fn move_outlasts_a_restart_of_its_target_but_not_a_long_absence() {
    let mut cluster = TestCluster::with_leader(3);
    // The moves never finish.
    cluster.dropped_kind = Some("Fill");
    cluster.add(4, 44);
    let incarnation = cluster.hosts[&4].node.sender().unwrap().incarnation;
    cluster
        .propose(1, &Change::Admit { member: Member::new(NodeId(4), "z", "r4"), address: String::new(), incarnation });
    cluster.run_for(Duration::from_secs(10));
    let targets = |cluster: &TestCluster| -> Vec<_> {
        let partitions = state(cluster).all_partitions().filter(|(group, _)| !state(cluster).is_chain(*group));
        partitions.flat_map(|(group, partition)| state(cluster).replicas(group, partition).move_targets()).collect()
    };
    let before = targets(&cluster);
    assert_eq!(before.len(), 12);
    for _ in 0..2 {
        cluster.crash(4);
        cluster.run_for(Duration::from_secs(25));
        for name in (0..32).map(|number| format!("reg/{number}")) {
            cluster.put(1, &name, "v");
            assert_eq!(value(&cluster.get(2, &name)), "v");
        }
        cluster.restart(4);
        cluster.run_for(Duration::from_secs(10));
        assert_eq!(targets(&cluster), before);
    }
    cluster.crash(4);
    cluster.run_for(Duration::from_secs(45));
    assert_eq!(targets(&cluster), []);
}

fn commit(cluster: &mut TestCluster, change: &Change) {
    cluster.commit(&cluster.ids(), state(cluster).epoch().0 + 1, change);
    cluster.ids().into_iter().for_each(|id| cluster.release_storage(id));
}

fn move_to(cluster: &mut TestCluster, nodes: &[u32]) {
    let (group, partition) = state(cluster).locate(&key("{k}")).map(|at| (at.group, at.partition)).unwrap();
    for step in [Step::WriteBoth { replicas: nodes.iter().copied().map(NodeId).collect() }, Step::UseNew] {
        commit(cluster, &Change::Partitions(vec![PartitionChange { group, partition, step }]));
    }
}

#[test]
fn status_needs_the_new_replicas_of_a_move_that_no_leader_can_abort() {
    for (name, prefix) in [("k", ""), ("reg/k", "reg/"), ("cas/k", "cas/")] {
        let mut cluster = TestCluster::new(7);
        let place = state(&cluster).locate(&key(name)).unwrap();
        let (group, partition) = (place.group, place.partition);
        let old = cluster.replicas(name);
        let target = (1..=7).find(|id| !old.contains(id)).unwrap();
        // The old replicas have a quorum without these nodes, and the new ones have none.
        let down = if prefix == "cas/" { vec![target] } else { vec![target, old[1]] };
        // No voter can store an entry.
        let unreadable = |cluster: &TestCluster| {
            let limits = WriteLimits { broken_disks: (1..=7).map(NodeId).collect(), ..WriteLimits::default() };
            let rated = keyspace_health(state(cluster), |node| !down.contains(&node.0), &limits);
            rated.into_iter().find(|keyspace| keyspace.prefix == prefix).unwrap().availability.unreadable
        };
        let before = unreadable(&cluster);

        let step = Step::WriteBoth { replicas: [old[1], old[2], target].map(NodeId).into() };
        commit(&mut cluster, &Change::Partitions(vec![PartitionChange { group, partition, step }]));
        assert_eq!(unreadable(&cluster), before + 1, "{name}");
    }
}

fn rows(cluster: &TestCluster, id: u32) -> usize {
    cluster.hosts[&id].disk.count(RowKind::Data)
}

/// Moves a partition of ten chunks away from a node on which a write takes one tick, and runs until the first chunk is
/// deleted. Returns that node too.
fn deleting(refill_share: u8) -> (TestCluster, u32) {
    let mut cluster = TestCluster::with(4, Config { refill_share, ..scripted_config() });
    for number in 0..ROWS {
        cluster.put(1, &format!("{{k}}{number}"), &"v".repeat(64 << 10));
    }
    let source = cluster.replicas("{k}")[0];
    move_to(&mut cluster, &(1..=4).filter(|id| *id != source).collect::<Vec<_>>());
    let host = cluster.hosts.get_mut(&source).unwrap();
    (host.is_storage_stalled, host.is_slow) = (true, true);
    cluster.run_for(Duration::from_secs(1) + TICK);
    assert_eq!(rows(&cluster, source), ROWS - 2);
    (cluster, source)
}

#[test]
fn deletion_of_a_moved_partition_takes_its_share_of_the_time() {
    for (share, ticks_per_chunk) in [(25, 4), (10, 10)] {
        let (mut cluster, source) = deleting(share);
        for left in (0..ROWS - 2).step_by(2).rev() {
            (0..ticks_per_chunk).for_each(|_| cluster.run_for(TICK));
            assert_eq!(rows(&cluster, source), left, "{share}%");
        }
    }
}

#[test]
fn paused_deletion_ends_when_the_partition_moves_back() {
    let (mut cluster, source) = deleting(25);
    let initial = cluster.replicas("{k}");
    move_to(&mut cluster, &initial);
    cluster.run_for(Duration::from_millis(200));
    assert_eq!(rows(&cluster, source), ROWS - 2);
}
