//! Value repair tests: a damaged value is replaced from another replica, and affects only its key until then.

use std::assert_matches;

use super::gc::call;
use super::harness::{TestCluster, get, key, put, value, with_ttl};
use quorate_core::Input;
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::Lifetime;
use quorate_core::types::id::{Epoch, GroupId, NodeId, PartitionId, PartitionRef};
use quorate_core::types::keyspace::Mode;
use quorate_core::types::time::Duration;

pub(super) const MODES: [Mode; 4] = [Mode::Lww, Mode::Siblings, Mode::Register, Mode::Chain];
pub(super) const KEYS: [&str; 3] = ["{p64}a", "{p64}b", "{p64}c"];
pub(super) const A_WHILE: Duration = Duration::from_secs(3);

/// Returns a cluster in which each key has its own name as its value, and the replicas.
pub(super) fn cluster_with_keys(mode: Mode) -> (TestCluster, [u32; 3]) {
    let mut cluster = TestCluster::one_partition(mode, false);
    let [a, b, c, _] = cluster.roles();
    KEYS.into_iter().for_each(|k| drop(call(&mut cluster, a, put(k, k))));
    cluster.run_for(A_WHILE);
    (cluster, [a, b, c])
}

fn damage(cluster: &mut TestCluster, id: u32, k: &str) {
    cluster.hosts.get_mut(&id).unwrap().blobs.damaged.insert(key(k).into_bytes());
}

fn report(cluster: &mut TestCluster, id: u32, k: &str) {
    cluster.handle(id, Input::ValueDamaged { partition: PartitionRef::new(GroupId(0), PartitionId(0)), key: key(k) });
}

fn is_repaired(cluster: &TestCluster, id: u32) -> bool {
    cluster.hosts[&id].blobs.damaged.is_empty() && cluster.hosts[&id].node.damaged_values().next().is_none()
}

pub(super) fn lost_keys(cluster: &TestCluster, id: u32) -> Vec<String> {
    cluster.hosts[&id].node.lost_keys().map(ToString::to_string).collect()
}

fn epoch(cluster: &TestCluster) -> Epoch {
    cluster.hosts[&1].node.cluster().unwrap().partition_epoch(GroupId(0), PartitionId(0))
}

#[test]
fn replicas_with_different_damaged_keys_repair_each_other_and_stay_in_sync() {
    for mode in MODES {
        let (mut cluster, replicas) = cluster_with_keys(mode);
        let before = epoch(&cluster);
        replicas.into_iter().zip(KEYS).for_each(|(id, k)| damage(&mut cluster, id, k));

        for (id, k) in replicas.into_iter().zip(KEYS) {
            report(&mut cluster, id, k);
            assert_eq!(value(&call(&mut cluster, id, get(k))), k, "{mode:?}");
        }
        cluster.run_until(|cluster| replicas.iter().all(|id| is_repaired(cluster, *id)));
        cluster.run_for(A_WHILE);

        assert_eq!(epoch(&cluster), before, "{mode:?}");
        for k in KEYS {
            let records = replicas.map(|id| cluster.stored_record(id, k));
            assert_eq!(records, [records[0]; 3], "{mode:?}");
        }
    }
}

#[test]
fn repair_finds_the_only_intact_copy() {
    for mode in MODES {
        let (mut cluster, [a, b, c]) = cluster_with_keys(mode);
        for (k, damaged, intact) in [(KEYS[0], b, c), (KEYS[2], c, b)] {
            [a, damaged].into_iter().for_each(|id| damage(&mut cluster, id, k));
            report(&mut cluster, a, k);
            cluster.run_until(|cluster| is_repaired(cluster, a));
            assert_eq!(cluster.stored_record(a, k), cluster.stored_record(intact, k), "{mode:?}");
        }
    }
}

#[test]
fn key_without_an_intact_copy_fails_alone_until_it_is_overwritten() {
    for mode in [Mode::Lww, Mode::Register, Mode::Chain] {
        let (mut cluster, replicas @ [a, ..]) = cluster_with_keys(mode);
        for id in replicas {
            damage(&mut cluster, id, KEYS[0]);
            report(&mut cluster, id, KEYS[0]);
        }
        assert_matches!(call(&mut cluster, a, get(KEYS[0])).outcome, Outcome::Unavailable(_), "{mode:?}");
        assert_eq!(value(&call(&mut cluster, a, get(KEYS[1]))), KEYS[1]);

        call(&mut cluster, a, put(KEYS[0], "new"));
        cluster.run_until(|cluster| replicas.iter().all(|id| is_repaired(cluster, *id)));
        assert_eq!(value(&call(&mut cluster, a, get(KEYS[0]))), "new");
    }
}

#[test]
fn value_is_repaired_although_its_neighbours_on_the_sources_are_damaged() {
    for mode in MODES {
        let (mut cluster, [a, b, c]) = cluster_with_keys(mode);
        for id in [b, c] {
            [KEYS[0], KEYS[2]].into_iter().for_each(|k| damage(&mut cluster, id, k));
        }
        damage(&mut cluster, a, KEYS[1]);
        report(&mut cluster, a, KEYS[1]);
        cluster.run_until(|cluster| is_repaired(cluster, a));
    }
}

#[test]
fn value_without_an_intact_copy_is_named_until_an_operator_gives_it_up() {
    for mode in MODES {
        let (mut cluster, replicas @ [a, ..]) = cluster_with_keys(mode);
        for id in replicas {
            damage(&mut cluster, id, KEYS[0]);
            report(&mut cluster, id, KEYS[0]);
        }
        let expected = [r#"the keys from "{p64}a" up to "{p64}a" of partition 0 in group 0"#];
        cluster.run_until(|cluster| replicas.iter().all(|id| lost_keys(cluster, *id) == expected));

        replicas.into_iter().for_each(|id| cluster.handle(id, Input::GiveUpLostKeys));
        cluster.run_until(|cluster| replicas.iter().all(|id| is_repaired(cluster, *id)));
        assert_eq!(call(&mut cluster, a, get(KEYS[0])).outcome, Outcome::Missing, "{mode:?}");
        assert_eq!(value(&call(&mut cluster, a, get(KEYS[1]))), KEYS[1]);
        assert!(replicas.iter().all(|id| lost_keys(&cluster, *id).is_empty()), "{mode:?}");
    }
}

#[test]
fn expiry_that_failed_on_a_damaged_sibling_resumes_after_the_repair() {
    let (mut cluster, [a, ..]) = cluster_with_keys(Mode::Siblings);
    for k in [KEYS[0], "{p64}other"] {
        call(&mut cluster, a, with_ttl(put(k, "brief"), Lifetime::For(Duration::from_secs(1))));
    }
    damage(&mut cluster, a, KEYS[0]);
    cluster.run_for(A_WHILE);

    report(&mut cluster, a, KEYS[0]);
    cluster.run_until(|cluster| cluster.stored_record(a, "{p64}other").unwrap().is_deleted());
}

#[test]
fn chain_takes_writes_while_a_joiner_waits_for_a_damaged_value() {
    let (mut cluster, replicas @ [a, b, _]) = cluster_with_keys(Mode::Chain);
    replicas.into_iter().for_each(|id| damage(&mut cluster, id, KEYS[0]));
    cluster.move_to([a, b, cluster.roles()[3]]);
    cluster.run_for(A_WHILE);
    assert!(!cluster.is_settled(a));

    assert_eq!(call(&mut cluster, a, put(KEYS[0], "new")).outcome, Outcome::Stored);
    cluster.run_until(|cluster| cluster.is_settled(a));
}

/// Returns a value so large that a scan for its key reads no other.
fn large_value(k: &str) -> String {
    k.repeat(200)
}

/// Damages 40 values of a replica while it is cut off. Returns their keys, after the replica has tried each.
fn damage_many_during_outage(cluster: &mut TestCluster, [a, b, c]: [u32; 3]) -> Vec<String> {
    let keys: Vec<String> = (10..50).map(|number| format!("{{p64}}{number}")).collect();
    keys.iter().for_each(|k| drop(call(cluster, a, put(k, &large_value(k)))));
    cluster.run_for(A_WHILE);
    cluster.partition(&[a], &[b, c]);
    for peer in [b, c] {
        cluster.handle(a, Input::PeerLost { peer: NodeId(peer) });
    }
    for k in &keys {
        damage(cluster, a, k);
        report(cluster, a, k);
    }
    cluster.run_for(A_WHILE);
    assert_eq!(cluster.hosts[&a].node.damaged_values().count(), keys.len());
    keys
}

#[test]
fn values_that_waited_for_a_source_are_repaired_together_when_it_returns() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register] {
        let (mut cluster, replicas @ [a, b, _]) = cluster_with_keys(mode);
        damage_many_during_outage(&mut cluster, replicas);
        cluster.heal();
        cluster.handle(a, Input::PeerBack { peer: NodeId(b) });
        cluster.run_for(Duration::from_secs(1));
        assert!(is_repaired(&cluster, a), "{mode:?}");
    }
}

#[test]
fn values_that_need_a_missing_source_do_not_delay_those_that_another_has() {
    for is_b_back in [true, false] {
        let (mut cluster, replicas @ [a, b, c]) = cluster_with_keys(Mode::Lww);
        let (back, missing) = if is_b_back { (b, c) } else { (c, b) };
        let keys = damage_many_during_outage(&mut cluster, replicas);
        // The replica that returns can supply only every other value.
        keys.iter().step_by(2).for_each(|k| damage(&mut cluster, back, k));
        cluster.heal();
        cluster.partition(&[a], &[missing]);
        cluster.handle(a, Input::PeerBack { peer: NodeId(back) });

        cluster.run_for(A_WHILE);
        assert_eq!(cluster.hosts[&a].node.damaged_values().count(), keys.len() / 2, "{back} is back");
    }
}

#[test]
fn requested_value_is_repaired_before_those_without_an_intact_copy() {
    let (mut cluster, replicas @ [a, b, c]) = cluster_with_keys(Mode::Lww);
    let keys = damage_many_during_outage(&mut cluster, replicas);
    let (requested, others) = keys.split_last().unwrap();
    others.iter().for_each(|k| [b, c].into_iter().for_each(|id| damage(&mut cluster, id, k)));
    cluster.heal();
    cluster.handle(a, Input::PeerBack { peer: NodeId(b) });

    assert_eq!(value(&call(&mut cluster, a, get(requested))), large_value(requested));
    cluster.run_for(Duration::from_millis(100));
    assert_eq!(cluster.hosts[&a].node.damaged_values().count(), others.len());
}
