//! Anti-entropy tests.

use crate::clocks::repair;
use crate::harness::{Cluster, delete, told_of_changes};
use quorate_core::io::effect::{Notice, RepairNotice};
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;
use quorate_core::types::version::{Record, Version};

const SECOND: Duration = Duration::from_secs(1);

fn comparing(nodes: u32) -> Cluster {
    Cluster::with(nodes, Config { repair_interval: SECOND, ..told_of_changes() })
}

fn run_for(cluster: &mut Cluster, seconds: u32) {
    (0..seconds).for_each(|_| cluster.run_for(SECOND));
}

fn differed(cluster: &Cluster) -> u64 {
    let notices = cluster.hosts.values().flat_map(|host| &host.notices);
    let keys = notices.filter_map(|notice| match notice {
        Notice::Repair(RepairNotice::Differed { keys, .. }) => Some(*keys),
        _ => None,
    });
    keys.sum()
}

/// Returns how many comparisons have found node `id` in sync with node `with`.
fn found_equal(cluster: &Cluster, id: u32, with: u32) -> usize {
    let wanted = Notice::Repair(RepairNotice::Equal { with: NodeId(with) });
    cluster.hosts[&id].notices.iter().filter(|notice| **notice == wanted).count()
}

/// Stores a newer version of the key on node `id` only.
fn write_alone(cluster: &mut Cluster, id: u32, k: &str, text: &'static str) {
    let Some(Record::Stamped(old)) = cluster.held(id, k).cloned() else { panic!("expected a last-write-wins record") };
    let version = Version { hlc: old.version.hlc.successor(), ..old.version };
    repair(cluster, id, k, version, text);
}

#[test]
fn what_one_home_lacks_comes_to_it_and_nobody_reads() {
    let mut cluster = comparing(3);
    let keys: Vec<String> = (0..50).map(|number| format!("k{number}")).collect();
    keys.iter().for_each(|k| drop(cluster.put(1, k, "a")));
    cluster.answer(2, delete("k7")).unwrap();
    run_for(&mut cluster, 6);
    assert!(found_equal(&cluster, 1, 2) > 0 && found_equal(&cluster, 1, 3) > 0);
    assert_eq!(differed(&cluster), 0);
    write_alone(&mut cluster, 2, "k1", "b");
    write_alone(&mut cluster, 3, "k2", "c");
    run_for(&mut cluster, 12);
    for k in &keys {
        assert!((2..=3).all(|id| cluster.held(id, k) == cluster.held(1, k)), "{k}");
    }
    let equal = found_equal(&cluster, 1, 2);
    run_for(&mut cluster, 6);
    assert!(found_equal(&cluster, 1, 2) > equal, "a later round finds the replicas in sync");
}

#[test]
fn a_restart_reads_its_sums_again_while_writes_go_on() {
    let mut cluster = comparing(3);
    (0..50).for_each(|number| drop(cluster.put(1, &format!("k{number}"), "a")));
    cluster.crash(2);
    cluster.restart(2);
    // Slow its storage, so that some writes complete before a page is scanned and some after.
    for round in 0..20 {
        cluster.hosts.get_mut(&2).unwrap().holds_back = round % 2 == 0;
        cluster.put(1, &format!("k{}", 3 * round % 50), "b");
        cluster.run_for(Duration::from_millis(90));
        if round % 3 == 0 {
            cluster.release_storage(2);
        }
    }
    cluster.hosts.get_mut(&2).unwrap().holds_back = false;
    cluster.release_storage(2);
    let (before, keys) = (found_equal(&cluster, 2, 1), differed(&cluster));
    run_for(&mut cluster, 12);
    assert!(found_equal(&cluster, 2, 1) > before);
    assert_eq!(differed(&cluster), keys, "the rebuilt hashes must cause no spurious differences");
}

#[test]
fn equal_homes_say_two_numbers_a_round() {
    let mut cluster = comparing(3);
    (0..50).for_each(|number| drop(cluster.put(1, &format!("k{number}"), "a")));
    run_for(&mut cluster, 6);
    cluster.heard.clear();
    run_for(&mut cluster, 30);
    let kinds: std::collections::BTreeSet<&str> = cluster.heard.iter().map(|kind| kind.name()).collect();
    assert_eq!(kinds.into_iter().collect::<Vec<_>>(), ["Compare", "Equal"]);
    assert!(cluster.heard.len() < 3 * 30 * 2 * 2, "{}", cluster.heard.len());
}

#[test]
fn whoever_wants_to_know_need_not_wait_for_anybodys_turn() {
    // Disable periodic anti-entropy.
    let mut cluster = Cluster::with(4, Config { repair_interval: Duration::ZERO, ..told_of_changes() });
    (0..20).for_each(|number| drop(cluster.put(1, &format!("k{number}"), "a")));
    run_for(&mut cluster, 5);
    assert_eq!(found_equal(&cluster, 1, 2), 0);
    let holder = (1..=4).find(|&id| cluster.held(id, "k1").is_some()).unwrap();
    write_alone(&mut cluster, holder, "k1", "b");
    let compare = |cluster: &mut Cluster| {
        cluster.compare(holder);
        run_for(cluster, 2);
        cluster.hosts[&holder].node.equal().into_keys().map(|node| node.0).collect::<Vec<_>>()
    };
    let others: Vec<u32> = (1..=4).filter(|&id| id != holder).collect();
    let lacked: Vec<u32> = others.iter().copied().filter(|&id| cluster.held(id, "k1").is_some()).collect();
    let equal = compare(&mut cluster);
    assert!(!lacked.is_empty() && lacked.iter().all(|id| !equal.contains(id)), "{equal:?} {lacked:?}");
    assert_eq!(compare(&mut cluster), others, "the first comparison repaired the stale replicas");
}
