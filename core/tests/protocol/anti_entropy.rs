//! Anti-entropy tests.

use super::clocks::store_as_repair;
use super::harness::{TestCluster, delete, scripted_config};
use quorate_core::io::effect::{Notice, RepairNotice};
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Record, Version};

const SECOND: Duration = Duration::from_secs(1);

fn cluster_with_anti_entropy(nodes: u32) -> TestCluster {
    TestCluster::with(nodes, Config { repair_interval: SECOND, ..scripted_config() })
}

fn run_for(cluster: &mut TestCluster, seconds: u32) {
    (0..seconds).for_each(|_| cluster.run_for(SECOND));
}

fn differing_keys(cluster: &TestCluster) -> u64 {
    let notices = cluster.hosts.values().flat_map(|host| &host.notices);
    let keys = notices.filter_map(|notice| match notice {
        Notice::Repair(RepairNotice::Differed { keys, .. }) => Some(*keys),
        _ => None,
    });
    keys.sum()
}

/// Returns how many comparisons have found node `id` in sync with node `with`.
fn in_sync_count(cluster: &TestCluster, id: u32, with: u32) -> usize {
    let expected = Notice::Repair(RepairNotice::Equal { with: NodeId(with) });
    cluster.hosts[&id].notices.iter().filter(|notice| **notice == expected).count()
}

/// Stores a newer version of the key on node `id` only.
fn write_to_one_replica(cluster: &mut TestCluster, id: u32, k: &str, text: &'static str) {
    let Some(Record::Stamped(old)) = cluster.stored_record(id, k).cloned() else {
        panic!("expected a last-write-wins record")
    };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    store_as_repair(cluster, id, k, version, text);
}

#[test]
fn replicas_converge_without_reads() {
    let mut cluster = cluster_with_anti_entropy(3);
    let keys: Vec<String> = (0..50).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|k| drop(cluster.put(1, k, "a")));
    cluster.execute(2, delete("k7")).unwrap();
    run_for(&mut cluster, 6);
    assert!(in_sync_count(&cluster, 1, 2) > 0 && in_sync_count(&cluster, 1, 3) > 0);
    assert_eq!(differing_keys(&cluster), 0);
    write_to_one_replica(&mut cluster, 2, "k1", "b");
    write_to_one_replica(&mut cluster, 3, "k2", "c");
    run_for(&mut cluster, 12);
    for k in &keys {
        assert!((2..=3).all(|id| cluster.stored_record(id, k) == cluster.stored_record(1, k)), "{k}");
    }
    let equal = in_sync_count(&cluster, 1, 2);
    run_for(&mut cluster, 6);
    assert!(in_sync_count(&cluster, 1, 2) > equal, "a later round finds the replicas in sync");
}

#[test]
fn merkle_hashes_are_rebuilt_after_restart_under_concurrent_writes() {
    let mut cluster = cluster_with_anti_entropy(3);
    (0..50).for_each(|number| drop(cluster.put(1, &format!("k{number}"), "a")));
    cluster.crash(2);
    cluster.restart(2);
    // Slow its storage, so that some writes complete before a page is scanned and some after.
    for round in 0..20 {
        cluster.hosts.get_mut(&2).unwrap().is_storage_stalled = round % 2 == 0;
        cluster.put(1, &format!("k{}", 3 * round % 50), "b");
        cluster.run_for(Duration::from_millis(90));
        if round % 3 == 0 {
            cluster.release_storage(2);
        }
    }
    cluster.hosts.get_mut(&2).unwrap().is_storage_stalled = false;
    cluster.release_storage(2);
    let (before, keys) = (in_sync_count(&cluster, 2, 1), differing_keys(&cluster));
    run_for(&mut cluster, 12);
    assert!(in_sync_count(&cluster, 2, 1) > before);
    assert_eq!(differing_keys(&cluster), keys, "the rebuilt hashes must cause no spurious differences");
}

#[test]
fn in_sync_replicas_exchange_two_messages_per_round() {
    let mut cluster = cluster_with_anti_entropy(3);
    (0..50).for_each(|number| drop(cluster.put(1, &format!("k{number}"), "a")));
    run_for(&mut cluster, 6);
    cluster.delivered.clear();
    run_for(&mut cluster, 30);
    let kinds: std::collections::BTreeSet<&str> = cluster.delivered.iter().map(|kind| kind.name()).collect();
    assert_eq!(kinds.into_iter().collect::<Vec<_>>(), ["Compare", "Equal"]);
    assert!(cluster.delivered.len() < 3 * 30 * 2 * 2, "{}", cluster.delivered.len());
}

#[test]
fn on_demand_comparison_runs_without_schedule() {
    // Disable periodic anti-entropy.
    let mut cluster = TestCluster::with(4, Config { repair_interval: Duration::ZERO, ..scripted_config() });
    (0..20).for_each(|number| drop(cluster.put(1, &format!("k{number}"), "a")));
    run_for(&mut cluster, 5);
    assert_eq!(in_sync_count(&cluster, 1, 2), 0);
    let holder = (1..=4).find(|&id| cluster.stored_record(id, "k1").is_some()).unwrap();
    write_to_one_replica(&mut cluster, holder, "k1", "b");
    let compare = |cluster: &mut TestCluster| {
        cluster.start_anti_entropy(holder);
        run_for(cluster, 2);
        cluster.hosts[&holder].node.in_sync_peers().into_keys().map(|node| node.0).collect::<Vec<_>>()
    };
    let others: Vec<u32> = (1..=4).filter(|&id| id != holder).collect();
    let stale: Vec<u32> = others.iter().copied().filter(|&id| cluster.stored_record(id, "k1").is_some()).collect();
    let equal = compare(&mut cluster);
    assert!(!stale.is_empty() && stale.iter().all(|id| !equal.contains(id)), "{equal:?} {stale:?}");
    assert_eq!(compare(&mut cluster), others, "the first comparison repaired the stale replicas");
}
