//! Members that were presumed lost return after a forced recovery.

use super::harness::{TestCluster, key, put, value};
use super::recovery::{admit, assert_recovers, cluster_with_data, forced_recovery, node, state, wipe_the_others};
use quorate_core::IdentityStatus;
use quorate_core::cluster::Change;
use quorate_core::io::effect::FenceReason;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;

const FENCED: IdentityStatus = IdentityStatus::Blank(FenceReason::Replaced);

fn wait(cluster: &mut TestCluster, seconds: u64) {
    cluster.run_for(Duration::from_secs(seconds));
}

fn cut_off(cluster: &mut TestCluster, side: &[u32], other_side: &[u32]) {
    cluster.partition(side, other_side);
    for (&a, &b) in side.iter().flat_map(|a| other_side.iter().map(move |b| (a, b))) {
        cluster.lose_connection(a, b);
        cluster.lose_connection(b, a);
    }
}

/// Returns a cluster in which n2 and n3 have committed changes and a write that n1 lacks.
fn diverged_cluster() -> TestCluster {
    let mut cluster = cluster_with_data();
    cut_off(&mut cluster, &[1], &[2, 3]);
    wait(&mut cluster, 3);
    cluster.submit(2, put("cas/x", "given up"));
    wait(&mut cluster, 3);
    assert!(node(&cluster, 2).cluster().unwrap().epoch() > state(&cluster).epoch());
    cluster
}

fn recover(cluster: &mut TestCluster) {
    cluster.propose(1, &forced_recovery(cluster));
    wait(cluster, 3);
}

fn standings(cluster: &TestCluster) -> [IdentityStatus; 3] {
    [1, 2, 3].map(|id| node(cluster, id).standing())
}

#[test]
fn members_with_changes_that_were_given_up_are_fenced() {
    for (do_they_restart, recoveries) in [(true, 1), (false, 1), (true, 3)] {
        let mut cluster = diverged_cluster();
        for _ in 0..recoveries {
            cluster.crash(1);
            cluster.restart(1);
            recover(&mut cluster);
        }
        cluster.heal();
        for id in [2, 3].into_iter().filter(|_| do_they_restart) {
            cluster.crash(id);
            cluster.restart(id);
        }
        wait(&mut cluster, 10);
        assert_eq!(standings(&cluster), [IdentityStatus::Member, FENCED, FENCED], "after {recoveries}");
        wipe_the_others(&mut cluster);
        assert_recovers(cluster);
    }
}

#[test]
fn fenced_members_do_not_form_a_cluster_after_a_restart() {
    let mut cluster = diverged_cluster();
    recover(&mut cluster);
    cluster.heal();
    wait(&mut cluster, 10);
    [1, 2, 3].into_iter().for_each(|id| cluster.crash(id));
    [2, 3].into_iter().for_each(|id| cluster.restart(id));
    wait(&mut cluster, 3);
    assert_eq!([2, 3].map(|id| node(&cluster, id).standing()), [FENCED; 2]);
}

#[test]
fn lost_member_does_not_fence_the_replacement_of_another() {
    let mut cluster = diverged_cluster();
    // The lost side is far ahead, so that it does not take the new incarnation for one that it has yet to learn of.
    (0..50).for_each(|_| cluster.propose(2, &Change::Nothing));
    [2, 3].into_iter().for_each(|id| cluster.crash(id));
    cluster.heal();
    recover(&mut cluster);
    cluster.restart_wiped(2, 779);
    admit(&mut cluster, 2);
    wait(&mut cluster, 3);
    cluster.restart(3);
    wait(&mut cluster, 10);
    assert_eq!(standings(&cluster), [IdentityStatus::Member, IdentityStatus::Member, FENCED]);
}

#[test]
fn members_that_missed_only_the_recoveries_keep_their_data() {
    let mut cluster = cluster_with_data();
    [2, 3].into_iter().for_each(|id| cluster.crash(id));
    for _ in 0..3 {
        cluster.crash(1);
        cluster.restart(1);
        recover(&mut cluster);
    }
    // The survivor has only its disk to tell where the histories forked.
    cluster.crash(1);
    [1, 2, 3].into_iter().for_each(|id| cluster.restart(id));
    wait(&mut cluster, 20);
    assert_eq!(standings(&cluster), [IdentityStatus::Member; 3]);
    assert_eq!(state(&cluster).voters().len(), 3);
    cut_off(&mut cluster, &[1], &[2, 3]);
    assert_eq!(value(&cluster.get(2, "reg/x")), "v");
}

#[test]
fn member_that_learned_a_configuration_that_was_given_up_is_fenced() {
    let mut cluster = cluster_with_data();
    let place = state(&cluster).locate(&key("cas/x")).unwrap();
    let mut config = state(&cluster).config_of(place.group, place.partition);
    cut_off(&mut cluster, &[1], &[2, 3]);
    config.epoch = state(&cluster).epoch().next();
    cluster.dropped_kind = Some("Append");
    cluster.send_partition_config(2, 3, config);
    [2, 3].into_iter().for_each(|id| cluster.crash(id));
    cluster.dropped_kind = None;
    recover(&mut cluster);
    cluster.heal();
    cluster.restart(2);
    wait(&mut cluster, 5);
    assert_eq!(node(&cluster, 2).standing(), FENCED);
}

#[test]
fn separate_recoveries_ignore_each_other() {
    let mut cluster = cluster_with_data();
    cluster.crash(3);
    cut_off(&mut cluster, &[1], &[2]);
    cluster.propose(2, &Change::Alone(state(&cluster).as_voter(NodeId(2)).unwrap()));
    recover(&mut cluster);
    cluster.heal();
    wait(&mut cluster, 10);
    for id in [1, 2] {
        let node = node(&cluster, id);
        assert_eq!((node.standing(), node.leader().1), (IdentityStatus::Member, Some(NodeId(id))));
        assert_eq!(node.cluster().unwrap().voters().len(), 1);
    }
}

#[test]
fn recovery_keeps_the_uncommitted_entries_of_the_survivor() {
    let mut cluster = TestCluster::with_raft(5);
    wait(&mut cluster, 1);
    let leader = node(&cluster, 1).leader().1.unwrap();
    let others: Vec<u32> = (1..=5).filter(|id| *id != leader.0).collect();
    cut_off(&mut cluster, &[leader.0], &others);
    cluster.propose(leader.0, &Change::Leave { node: NodeId(others[0]), is_lost: false });
    let state = |cluster: &TestCluster| node(cluster, leader.0).cluster().unwrap().clone();
    assert!(!state(&cluster).is_leaving(NodeId(others[0])));
    cluster.propose(leader.0, &Change::Alone(state(&cluster).as_voter(leader).unwrap()));
    assert!(state(&cluster).is_leaving(NodeId(others[0])));
}
