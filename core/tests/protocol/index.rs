//! Tests of the stored Merkle leaves and the hash index: the rows that a restart and a repair read, and the backfill.

use super::harness::{TestCluster, key, scripted_config};
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::{Notice, RepairNotice};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::storage::store::{IndexStatus, check_index};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, GroupId, NodeId, PartitionId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::row::{RowKind, RowRange};
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Content, Record};
use std::collections::BTreeSet;

const SECOND: Duration = Duration::from_secs(1);
const PARTITIONS: u16 = 16;
/// The partition of the hash tag `{b}`, which all keys have.
const DATA: RowRange = RowRange::data(GroupId(0), PartitionId(3));
const INDEX: RowRange = RowRange { kind: RowKind::Index, ..DATA };

/// Creates a cluster with two replicas of each partition.
fn new_cluster(nodes: u32, repair_interval: Duration) -> TestCluster {
    let members = (1..=nodes).map(|id| Member::new(NodeId(id), "z", format!("r{id}"))).collect();
    let keyspaces = vec![Keyspace::new(Default::default(), Mode::Lww, [2, 2, 2])];
    let bootstrap = BootstrapConfig::checked(ClusterId(7), members, PARTITIONS, 2, keyspaces).unwrap();
    let mut cluster = TestCluster::from_bootstrap_config(bootstrap, Config { repair_interval, ..scripted_config() });
    cluster.settle();
    cluster
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{{b}}{number:05}")).collect()
}

/// Stops a node, writes keys to its disk, and starts it again.
fn write_offline<'a>(cluster: &mut TestCluster, id: u32, keys: impl IntoIterator<Item = &'a String>, ticks: u64) {
    cluster.crash(id);
    let record = Record::versioned(format!("{ticks}.n1.i7.{ticks}").parse().unwrap(), Content::Value("v".into()));
    for k in keys {
        let step = Step::Merge { row: DATA.row(key(k).into_bytes()), record: record.clone() };
        cluster.hosts.get_mut(&id).unwrap().disk.execute(StoreOp::step(step));
    }
    cluster.restart(id);
    cluster.settle();
}

/// Returns two nodes that have just started on disks with the keys and without an index, as cluster version 1 left them.
fn unindexed_pair(keys: &[String]) -> TestCluster {
    let mut cluster = new_cluster(2, Duration::ZERO);
    for id in 1..=2 {
        cluster.crash(id);
        cluster.remove_indexes(id);
        write_offline(&mut cluster, id, keys, 1);
        assert_eq!(status(&cluster, id), IndexStatus::Incomplete);
    }
    cluster
}

fn indexed_pair(keys: &[String]) -> TestCluster {
    let mut cluster = unindexed_pair(keys);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!([1, 2].map(|id| status(&cluster, id)), [IndexStatus::Complete, IndexStatus::Complete]);
    cluster
}

fn status(cluster: &TestCluster, id: u32) -> IndexStatus {
    let disk = &cluster.hosts[&id].disk;
    check_index((DATA.group, DATA.partition), disk.rows(INDEX), disk.rows(DATA))
}

/// Returns the numbers of data rows and of index rows that a node has scanned since the last call.
fn take_scanned(cluster: &mut TestCluster, id: u32) -> [usize; 2] {
    let scanned = std::mem::take(&mut cluster.hosts.get_mut(&id).unwrap().rows_scanned);
    [RowKind::Data, RowKind::Index].map(|kind| scanned.get(&kind).copied().unwrap_or(0))
}

/// Has both nodes load their Merkle hashes, without comparing them.
fn load_hashes(cluster: &mut TestCluster) {
    (1..=2).for_each(|id| cluster.start_anti_entropy(id));
    cluster.drop_in_flight();
    cluster.run_for(Duration::from_secs(5));
}

/// Runs one comparison from node 1, which must repair everything. Returns the number of hints that it created.
fn repair(cluster: &mut TestCluster) -> u64 {
    cluster.start_anti_entropy(1);
    cluster.run_for(Duration::from_secs(5));
    assert!(cluster.hosts[&1].disk.rows(DATA).eq(cluster.hosts[&2].disk.rows(DATA)), "the replicas still differ");
    hints_created(cluster)
}

fn hints_created(cluster: &TestCluster) -> u64 {
    let keys =
        |notice: &Notice| if let Notice::Repair(RepairNotice::Differed { keys, .. }) = notice { *keys } else { 0 };
    cluster.hosts[&2].notices.iter().map(keys).sum()
}

fn discard_index(cluster: &mut TestCluster, id: u32) {
    let step = Step::DeleteRange { range: INDEX, after: None, bytes_max: 1 };
    cluster.hosts.get_mut(&id).unwrap().disk.execute(StoreOp::step(step));
    assert_eq!(status(cluster, id), IndexStatus::Incomplete);
}

/// Returns keys of 4 kB that share a Merkle leaf.
fn long_names_in_one_leaf(count: usize) -> Vec<String> {
    let (seed, padding) = (new_cluster(2, Duration::ZERO).bootstrap.fingerprint(), "x".repeat(4_000));
    let is_in_leaf = |k: &String| xxhash_rust::xxh3::xxh3_64_with_seed(k.as_bytes(), seed) >> 56 == 100;
    (0..).map(|number| format!("{{b}}{number:06}{padding}")).filter(is_in_leaf).take(count).collect()
}

#[test]
fn rows_read_after_a_restart_do_not_grow_with_the_data() {
    for count in [5_000, 25_600] {
        let mut cluster = indexed_pair(&names(count));
        take_scanned(&mut cluster, 1);
        write_offline(&mut cluster, 1, [], 1);
        load_hashes(&mut cluster);
        assert_eq!(repair(&mut cluster), 0);
        assert!(cluster.hosts[&1].node.in_sync_peers().contains_key(&NodeId(2)));
        // Each header twice, the leaves, and the entry that ends their page.
        assert_eq!(take_scanned(&mut cluster, 1), [0, 2 * usize::from(PARTITIONS) + 256 + 1]);
    }
}

#[test]
fn one_differing_key_reads_only_its_leaf_of_the_index() {
    let keys = names(25_600);
    let mut cluster = indexed_pair(&keys);
    write_offline(&mut cluster, 2, [&keys[77]], 2);
    load_hashes(&mut cluster);
    cluster.hosts.values_mut().for_each(|host| host.rows_scanned.clear());
    assert_eq!(repair(&mut cluster), 2, "one hint in each direction");
    // A leaf has about 100 entries, which takes the header and pages of 29, 57 and 114 rows.
    assert_eq!([1, 2].map(|id| take_scanned(&mut cluster, id)), [[0, 201]; 2]);
}

#[test]
#[ignore = "slow"]
fn differences_in_several_key_lists_are_found_once_whichever_side_has_an_index() {
    let keys = [names(20_000), long_names_in_one_leaf(200)].concat();
    let every = |start: usize| keys.iter().skip(start).step_by(50);
    let common: Vec<String> = keys.chunks(50).flat_map(|chunk| &chunk[2..]).cloned().collect();
    for unindexed in [&[][..], &[1], &[2], &[1, 2]] {
        let mut cluster = indexed_pair(&common);
        take_scanned(&mut cluster, 2);
        write_offline(&mut cluster, 1, every(0), 2);
        write_offline(&mut cluster, 2, every(1), 2);
        unindexed.iter().for_each(|&id| discard_index(&mut cluster, id));
        load_hashes(&mut cluster);
        assert_eq!(repair(&mut cluster), 2 * every(0).len() as u64, "{unindexed:?}");
        assert!(cluster.delivered.iter().filter(|kind| kind.name() == "List").count() > 3);
        assert_eq!(take_scanned(&mut cluster, 2)[0] == 0, unindexed.is_empty());
    }
}

#[test]
fn replica_without_an_index_bounds_its_scan_and_repairs_the_rest_itself() {
    let keys: Vec<String> = names(1_500).into_iter().map(|k| k + &"x".repeat(4_000)).collect();
    let mut cluster = indexed_pair(&keys);
    write_offline(&mut cluster, 1, keys.last(), 2);
    discard_index(&mut cluster, 2);
    load_hashes(&mut cluster);
    take_scanned(&mut cluster, 2);
    cluster.start_anti_entropy(1);
    cluster.run_for(SECOND);
    assert_eq!(take_scanned(&mut cluster, 2)[0], 17 * 65, "17 pages of 256 KiB");
    cluster.start_anti_entropy(2);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(repair(&mut cluster), 0, "keys beyond the scan do not count as missing");
}

#[test]
fn backfill_resumes_after_a_crash_and_counts_concurrent_writes_once() {
    let keys = names(10_000);
    let mut cluster = unindexed_pair(&keys);
    let (mut restarts, mut rows_before) = (0, 0);
    while status(&cluster, 1) == IndexStatus::Incomplete {
        let rows = cluster.hosts[&1].disk.rows(INDEX).count();
        assert!(rows > rows_before, "a restart must not lose progress");
        cluster.put(2, &keys[restarts], "before the cursor");
        cluster.put(2, &keys[9_999 - restarts], "after the cursor");
        write_offline(&mut cluster, 1, [], 1);
        (restarts, rows_before) = (restarts + 1, rows);
    }
    assert_eq!(status(&cluster, 1), IndexStatus::Complete);
    assert!(restarts > 3, "{restarts}");
}

#[test]
fn scheduled_repair_visits_co_replicas_only() {
    let mut cluster = new_cluster(12, SECOND);
    cluster.delivered_routes.clear();
    cluster.run_for(Duration::from_secs(20));
    let state = ClusterState::bootstrapped(cluster.bootstrap.clone());
    let sets = state.all_partitions().map(|(group, partition)| state.replicas(group, partition));
    let shared = sets.filter(|set| set.replica_on(NodeId(1)).is_some()).flat_map(|set| set.replicas());
    let co_replicas: BTreeSet<u32> = shared.map(|replica| replica.node.0).filter(|id| *id != 1).collect();
    let compared = cluster.delivered_routes.iter().filter(|(kind, from, _)| kind.name() == "Compare" && *from == 1);
    assert_eq!(compared.map(|(.., to)| *to).collect::<BTreeSet<u32>>(), co_replicas);
    assert!((1..11).contains(&co_replicas.len()));
    assert_eq!(cluster.hosts[&1].node.in_sync_peers().len(), 11, "no member is overdue for repair");
}
