//! Tests of rows that a disk loses: their repair in place, and what becomes of those without an intact copy.

use std::assert_matches;

use super::gc::call;
use super::harness::{TestCluster, get, key, put, value};
use super::recovery::admit_through;
use super::value_repair::{A_WHILE, KEYS, MODES, cluster_with_keys, lost_keys};
use quorate_core::Input;
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::effect::Outcome;
use quorate_core::io::storage_op::LostRows;
use quorate_core::storage::store::TreeBatch;
use quorate_core::types::config::Config;
use quorate_core::types::id::{GroupId, PartitionId};
use quorate_core::types::keyspace::Mode;
use quorate_core::types::row::{Row, RowKind, RowRange};

const DATA: RowRange = RowRange::data(GroupId(0), PartitionId(0));

/// Deletes rows from a node's disk, which rejects them from then on.
fn lose_rows(cluster: &mut TestCluster, id: u32, first: &Row, last: &Row) {
    let host = cluster.hosts.get_mut(&id).unwrap();
    let rows = host.disk.rows(first.range).map(|(key, _)| first.range.row(key.clone()));
    let rows = rows.filter(|row| (first..=last).contains(&row)).map(|row| (row, None)).collect();
    host.disk.change(TreeBatch { rows, applied: host.disk.applied(), keys_more: 0 });

    let lost = LostRows { number: host.lost.len() as u32, first: first.encode(), last: last.encode() };
    host.lost.push(lost.clone());
    cluster.handle(id, Input::RowsLost(vec![lost]));
}

fn lose_keys(cluster: &mut TestCluster, id: u32, first: &str, last: &str) {
    lose_rows(cluster, id, &DATA.row(key(first).into_bytes()), &DATA.row(key(last).into_bytes()));
}

fn lose_log(cluster: &mut TestCluster, id: u32) {
    let log = RowRange { kind: RowKind::Chain, ..DATA };
    lose_rows(cluster, id, &log.row("".into()), &log.row(vec![0xff; 64].into()));
}

fn in_sync_replicas(cluster: &TestCluster, id: u32) -> usize {
    let state = cluster.hosts[&id].node.cluster().unwrap();
    state.replicas(DATA.group, DATA.partition).old_replicas().filter(|replica| replica.counted).count()
}

fn is_healthy(cluster: &TestCluster) -> bool {
    let is_repaired = |id: &u32| cluster.hosts[id].lost.is_empty() && lost_keys(cluster, *id).is_empty();
    cluster.ids().iter().all(|id| is_repaired(id) && in_sync_replicas(cluster, *id) == 3)
}

/// Runs until all rows are restored, and checks that no replica has been out of sync meanwhile.
fn repair_in_place(cluster: &mut TestCluster) {
    cluster.run_until(|cluster| {
        assert_eq!(in_sync_replicas(cluster, 1), 3);
        is_healthy(cluster)
    });
}

#[track_caller]
fn assert_all_have(cluster: &mut TestCluster, replicas: [u32; 3], keys: &[&str]) {
    cluster.run_for(A_WHILE);
    for k in keys {
        let records = replicas.map(|id| cluster.stored_record(id, k));
        assert!(records[0].is_some() && records == [records[0]; 3], "{k}: {records:?}");
        assert_eq!(value(&call(cluster, replicas[0], get(k))), *k);
    }
}

#[test]
fn replicas_that_have_lost_different_keys_serve_all_and_repair_each_other() {
    for mode in MODES {
        let (mut cluster, replicas) = cluster_with_keys(mode);
        cluster.dropped_kind = Some("RangeRepairReply");
        replicas.into_iter().zip(KEYS).for_each(|(id, k)| lose_keys(&mut cluster, id, k, k));
        cluster.run_for(A_WHILE);
        for (id, k) in replicas.into_iter().zip(KEYS) {
            assert_eq!(value(&call(&mut cluster, id, get(k))), k, "{mode:?}");
        }

        cluster.dropped_kind = None;
        repair_in_place(&mut cluster);
        assert_all_have(&mut cluster, replicas, &KEYS);
    }
}

#[test]
fn each_key_is_restored_from_its_only_intact_copy() {
    for mode in MODES {
        let (mut cluster, replicas @ [a, b, c]) = cluster_with_keys(mode);
        lose_keys(&mut cluster, a, KEYS[0], KEYS[1]);
        lose_keys(&mut cluster, b, KEYS[1], KEYS[2]);
        [KEYS[0], KEYS[2]].into_iter().for_each(|k| lose_keys(&mut cluster, c, k, k));

        repair_in_place(&mut cluster);
        assert_all_have(&mut cluster, replicas, &KEYS);
    }
}

#[test]
fn damaged_replica_and_the_third_rebuild_an_empty_member() {
    for mode in MODES {
        let (mut cluster, replicas @ [a, _, c]) = cluster_with_keys(mode);
        cluster.crash(c);
        lose_keys(&mut cluster, a, KEYS[0], KEYS[0]);
        cluster.restart_wiped(c, 77);
        cluster.run_for(A_WHILE);
        assert_eq!(value(&call(&mut cluster, a, get(KEYS[1]))), KEYS[1], "{mode:?}");

        admit_through(&mut cluster, a, c);
        cluster.run_until(|cluster| cluster.stored_record(c, KEYS[2]).is_some() && is_healthy(cluster));
        assert_all_have(&mut cluster, replicas, &KEYS);
    }
}

#[test]
fn key_without_an_intact_copy_fails_alone_until_an_operator_gives_it_up() {
    for mode in MODES {
        let (mut cluster, replicas @ [a, b, c]) = cluster_with_keys(mode);
        lose_keys(&mut cluster, a, KEYS[0], KEYS[1]);
        lose_keys(&mut cluster, b, KEYS[1], KEYS[2]);
        lose_keys(&mut cluster, c, KEYS[1], KEYS[1]);
        let expected = [r#"the keys from "{p64}b" up to "{p64}b" of partition 0 in group 0"#];
        cluster.run_until(|cluster| replicas.iter().all(|id| lost_keys(cluster, *id) == expected));
        assert_all_have(&mut cluster, replicas, &[KEYS[0], KEYS[2]]);
        assert_matches!(call(&mut cluster, a, get(KEYS[1])).outcome, Outcome::Unavailable(_), "{mode:?}");
        if mode == Mode::Chain {
            assert_eq!(call(&mut cluster, a, put(KEYS[1], "new")).outcome, Outcome::Unknown);
        }

        replicas.into_iter().for_each(|id| cluster.handle(id, Input::GiveUpLostKeys));
        repair_in_place(&mut cluster);
        assert_eq!(call(&mut cluster, a, get(KEYS[1])).outcome, Outcome::Missing, "{mode:?}");
        call(&mut cluster, a, put(KEYS[1], KEYS[1]));
        assert_all_have(&mut cluster, replicas, &KEYS);
    }
}

#[test]
fn keys_are_not_named_as_lost_while_a_replica_is_down() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register] {
        let (mut cluster, replicas @ [a, b, c]) = cluster_with_keys(mode);
        cluster.crash(c);
        [a, b].into_iter().for_each(|id| lose_keys(&mut cluster, id, KEYS[0], KEYS[0]));
        cluster.run_for(A_WHILE + A_WHILE);
        assert!(lost_keys(&cluster, a).is_empty() && lost_keys(&cluster, b).is_empty(), "{mode:?}");

        cluster.restart(c);
        repair_in_place(&mut cluster);
        assert_all_have(&mut cluster, replicas, &KEYS);
    }
}

#[test]
fn chain_members_write_their_lost_logs_again() {
    let (mut cluster, replicas @ [a, ..]) = cluster_with_keys(Mode::Chain);
    call(&mut cluster, a, put("{p64}d", "{p64}d"));
    replicas.into_iter().for_each(|id| lose_log(&mut cluster, id));
    repair_in_place(&mut cluster);

    replicas.into_iter().for_each(|id| cluster.restart(id));
    assert_all_have(&mut cluster, replicas, &[KEYS[0], "{p64}d"]);
}

#[test]
fn chain_whose_members_all_restart_without_their_logs_continues_from_its_rows() {
    let (mut cluster, replicas @ [a, ..]) = cluster_with_keys(Mode::Chain);
    for id in replicas {
        lose_log(&mut cluster, id);
        cluster.restart(id);
    }
    let expected = ["the latest writes of partition 0 in group 0"];
    cluster.run_until(|cluster| replicas.iter().any(|id| lost_keys(cluster, *id) == expected));

    replicas.into_iter().for_each(|id| cluster.handle(id, Input::GiveUpLostKeys));
    cluster.run_until(is_healthy);
    assert_all_have(&mut cluster, replicas, &KEYS);
    call(&mut cluster, a, put(KEYS[0], "new"));
    assert_eq!(value(&call(&mut cluster, a, get(KEYS[0]))), "new");
}

#[test]
fn before_cluster_version_4_a_damaged_replica_is_rebuilt() {
    let mut cluster = TestCluster::at_version(3, Config::default(), ClusterVersion(3));
    cluster.run_for(A_WHILE);
    call(&mut cluster, 1, put(KEYS[0], KEYS[0]));
    cluster.run_for(A_WHILE);
    lose_keys(&mut cluster, 1, KEYS[0], KEYS[0]);

    cluster.run_until(|cluster| in_sync_replicas(cluster, 3) == 2);
    cluster.run_until(is_healthy);
    assert_all_have(&mut cluster, [1, 2, 3], &KEYS[..1]);
    assert!(cluster.delivered.iter().all(|kind| kind.name() != "RangeRepairRequest"));
}
