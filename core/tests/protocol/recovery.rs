//! Recovery tests: members have lost their disks or are gone, and an operator continues with the others.

use super::harness::{TestCluster, get, key, put, value};
use crate::scaled::scaled;
use proptest::prelude::*;
use quorate_core::cluster::{Change, ClusterState, Step};
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::types::config::{Config, Member};
use quorate_core::types::id::{GroupId, NodeId, PartitionId};
use quorate_core::types::keyspace::Mode;
use quorate_core::types::time::Duration;
use quorate_core::{IdentityStatus, Input, Node};

const SECOND: Duration = Duration::from_secs(1);
const KEYS: [&str; 3] = ["plain", "reg/x", "cas/x"];

pub(crate) fn node(cluster: &TestCluster, id: u32) -> &Node {
    &cluster.hosts[&id].node
}

pub(crate) fn state(cluster: &TestCluster) -> &ClusterState {
    node(cluster, 1).cluster().unwrap()
}

/// Returns a three-node cluster in which every node holds every key.
pub(crate) fn cluster_with_data() -> TestCluster {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(SECOND);
    KEYS.into_iter().for_each(|key| _ = cluster.submit(1, put(key, "v")));
    cluster.run_for(SECOND);
    cluster
}

fn isolate(cluster: &mut TestCluster, id: u32) {
    for other in (1..=3).filter(|&other| other != id) {
        cluster.partition(&[id], &[other]);
        cluster.lose_connection(other, id);
    }
}

pub(crate) fn wipe_the_others(cluster: &mut TestCluster) {
    for wiped in [2, 3] {
        cluster.crash(wiped);
        cluster.restart_wiped(wiped, 777 + u64::from(wiped));
    }
}

pub(crate) fn forced_recovery(cluster: &TestCluster) -> Change {
    Change::Alone(state(cluster).as_voter(NodeId(1)).unwrap())
}

pub(crate) fn admit(cluster: &mut TestCluster, id: u32) {
    admit_through(cluster, 1, id);
}

pub(super) fn admit_through(cluster: &mut TestCluster, on: u32, id: u32) {
    let incarnation = node(cluster, id).sender().unwrap().incarnation;
    let member = Member::new(NodeId(id), "z", format!("r{id}"));
    cluster.propose(on, &Change::Admit { member, address: String::new(), incarnation });
}

/// Performs one round of the operator's steps after n1 has become the sole voter. Returns whether recovery is complete.
fn run_operator_round(cluster: &mut TestCluster) -> bool {
    let non_members: Vec<u32> =
        [2, 3].into_iter().filter(|&id| node(cluster, id).standing() != IdentityStatus::Member).collect();
    non_members.iter().for_each(|&id| admit(cluster, id));
    if let Some(change) = state(cluster).plan_data_loss(|_| true) {
        cluster.propose(1, &change);
    }
    non_members.is_empty() && [1, 2, 3].into_iter().all(|id| node(cluster, id).rebuilding_partitions() == 0)
}

/// Asserts that recovery completes, and that n2 and n3 then serve n1's data without it.
pub(crate) fn assert_recovers(mut cluster: TestCluster) {
    let is_recovered = (0..40).any(|_| {
        cluster.run_for(Duration::from_millis(250));
        run_operator_round(&mut cluster)
    });
    assert!(is_recovered, "{:?}", [1, 2, 3].map(|id| node(&cluster, id).rebuilding_partitions()));
    cluster.run_for(SECOND + SECOND);
    cluster.crash(1);
    [2, 3].into_iter().for_each(|id| cluster.lose_connection(id, 1));
    cluster.run_for(SECOND + SECOND + SECOND);
    for (key, on) in KEYS.into_iter().zip([2, 3, 2]) {
        let call = cluster.submit(on, get(key));
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.responses[&call]), "v", "{key}");
    }
}

#[test]
fn survivor_recovers_after_operator_forces_it_and_accepts_loss() {
    let mut cluster = cluster_with_data();
    wipe_the_others(&mut cluster);
    cluster.run_for(SECOND);
    admit(&mut cluster, 2);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(node(&cluster, 2).standing(), IdentityStatus::Joining, "one of three voters cannot commit");
    let (known, change) = (state(&cluster).epoch(), forced_recovery(&cluster));
    cluster.inject(2, 1, Body::ConfigLog(ConfigLogMessage::Propose { known, change, is_passed_on: true }));
    cluster.run_for(SECOND);
    assert_eq!(node(&cluster, 1).leader().1, None, "a peer cannot trigger forced recovery");
    cluster.propose(1, &forced_recovery(&cluster));
    for id in [2, 3] {
        cluster.run_for(SECOND);
        admit(&mut cluster, id);
    }
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(state(&cluster).voters().len(), 3);
    assert!(
        node(&cluster, 2).rebuilding_partitions() > 0,
        "register replicas are not yet in sync, because the lost majority may have had newer writes"
    );
    assert_recovers(cluster);
}

#[test]
fn forced_recovery_does_not_add_undetected_dead_nodes_as_voters() {
    let mut cluster = cluster_with_data();
    [2, 3].into_iter().for_each(|id| cluster.crash(id));
    cluster.propose(1, &forced_recovery(&cluster));
    cluster.run_for(SECOND + SECOND);
    assert_eq!((state(&cluster).voters().len(), node(&cluster, 1).leader().1), (1, Some(NodeId(1))));
}

#[test]
fn survivor_removed_from_chain_is_preferred_over_empty_replicas() {
    let mut cluster = cluster_with_data();
    isolate(&mut cluster, 1);
    cluster.run_for(SECOND + SECOND + SECOND);
    // Node 1 learns that it was removed from the chains, and its rejoin requests are lost.
    cluster.dropped_kind = Some("Knock");
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    assert_eq!(node(&cluster, 1).rebuilding_partitions(), 16);
    cluster.dropped_kind = None;
    wipe_the_others(&mut cluster);
    cluster.propose(1, &forced_recovery(&cluster));
    assert_recovers(cluster);
}

#[test]
fn restarted_survivor_recovers_without_a_majority() {
    let mut cluster = cluster_with_data();
    cluster.crash(1);
    wipe_the_others(&mut cluster);
    // The second restart comes before the other members are admitted again.
    for _ in 0..2 {
        cluster.crash(1);
        cluster.restart(1);
        cluster.run_for(Duration::from_secs(5));
        cluster.propose(1, &Change::Nothing);
        cluster.propose(1, &Change::Alone(state(&cluster).as_voter(NodeId(2)).unwrap()));
        assert_eq!(
            node(&cluster, 1).standing(),
            IdentityStatus::Returning,
            "only its own forced recovery ends the wait"
        );
        cluster.propose(1, &forced_recovery(&cluster));
        assert_eq!(node(&cluster, 1).leader().1, Some(NodeId(1)));
    }
    assert_recovers(cluster);
}

#[test]
fn second_restarted_survivor_returns_once_the_lost_members_are_admitted() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    (1..=5).for_each(|id| cluster.crash(id));
    (3..=5).for_each(|id| cluster.restart_wiped(id, 777 + u64::from(id)));
    (1..=2).for_each(|id| cluster.restart(id));
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(node(&cluster, 2).standing(), IdentityStatus::Returning);
    cluster.propose(1, &forced_recovery(&cluster));
    for id in 3..=5 {
        cluster.run_for(SECOND);
        admit(&mut cluster, id);
    }
    cluster.run_for(Duration::from_secs(10));
    assert_eq!([1, 2, 3, 4, 5].map(|id| node(&cluster, id).standing()), [IdentityStatus::Member; 5]);
    assert_eq!(state(&cluster).voters().len(), 5);
}

#[test]
fn second_restarted_survivor_returns_once_the_others_are_declared_lost() {
    let mut cluster = TestCluster::with_raft(5);
    cluster.run_for(SECOND);
    (1..=5).for_each(|id| cluster.crash(id));
    (1..=2).for_each(|id| cluster.restart(id));
    cluster.run_for(Duration::from_secs(5));
    cluster.propose(1, &forced_recovery(&cluster));
    for (lost, expected) in [(5, IdentityStatus::Returning), (4, IdentityStatus::Member)] {
        cluster.run_for(SECOND);
        cluster.propose(1, &Change::Leave { node: NodeId(lost), is_lost: true });
        cluster.run_for(Duration::from_secs(10));
        assert_eq!(node(&cluster, 2).standing(), expected, "after n{lost}");
    }
}

#[test]
fn configuration_learned_from_the_lost_majority_is_dropped() {
    for (name, ahead) in [("cas/x", 1), ("cas/x", 40), ("reg/x", 40)] {
        let mut cluster = cluster_with_data();
        let place = state(&cluster).locate(&key(name)).unwrap();
        let mut config = state(&cluster).config_of(place.group, place.partition);
        config.epoch.0 = state(&cluster).epoch().0 + ahead;
        config.old.iter_mut().for_each(|slot| slot.counted = slot.node != NodeId(1));
        cluster.send_partition_config(1, 2, config);
        assert_ne!(*state(&cluster), state(&cluster).without_learned());
        wipe_the_others(&mut cluster);
        for _ in 0..2 {
            cluster.crash(1);
            cluster.restart(1);
            cluster.run_for(SECOND);

            cluster.propose(1, &forced_recovery(&cluster));
            cluster.run_for(SECOND + SECOND);
            assert_eq!(*state(&cluster), state(&cluster).without_learned(), "{name}");
        }
        assert_recovers(cluster);
    }
}

#[test]
fn leader_commits_until_its_log_has_passed_a_learned_configuration() {
    let mut cluster = cluster_with_data();
    let leader = node(&cluster, 1).leader().1.unwrap().0;
    let place = state(&cluster).locate(&key("reg/x")).unwrap();
    let mut config = state(&cluster).config_of(place.group, place.partition);
    config.epoch.0 = state(&cluster).epoch().0 + 5;
    cluster.send_partition_config(leader, leader % 3 + 1, config);
    cluster.run_for(SECOND);
    let state = node(&cluster, leader).cluster().unwrap();
    assert_eq!(*state, state.without_learned());
}

#[test]
fn removed_bootstrap_member_is_admitted_again() {
    let mut cluster = TestCluster::with_raft(4);
    for seed in [780, 781] {
        cluster.run_for(SECOND);
        cluster.propose(1, &Change::Leave { node: NodeId(4), is_lost: false });
        cluster.run_for(Duration::from_secs(20));
        assert!(!state(&cluster).is_member(NodeId(4)));
        cluster.crash(4);
        cluster.restart_wiped(4, seed);
        admit(&mut cluster, 4);
        cluster.run_for(Duration::from_secs(10));
        assert_eq!(node(&cluster, 4).standing(), IdentityStatus::Member);
    }
}

#[test]
fn node_joins_after_all_bootstrap_members_have_left() {
    let mut cluster = cluster_with_data();
    for id in 4..=8 {
        cluster.add(id, 780 + u64::from(id));
        (id - 3..id).for_each(|peer| cluster.handle(id, Input::PeerBack { peer: NodeId(peer) }));
        admit_through(&mut cluster, id - 1, id);
        cluster.run_for(Duration::from_secs(5));
        assert_eq!(node(&cluster, id).standing(), IdentityStatus::Member, "n{id}");
        cluster.propose(id, &Change::Leave { node: NodeId(id - 3), is_lost: false });
        cluster.run_for(Duration::from_secs(20));
        assert_eq!(node(&cluster, id).cluster().unwrap().members_len(), 3);
        cluster.crash(id - 3);
    }
    assert_eq!(value(&cluster.get(8, "reg/x")), "v");
}

/// Destroys all nodes but the first three, and removes them as lost. Returns the keys, each with whether it had a
/// replica on a survivor.
fn shrink_to_three(cluster: &mut TestCluster, size: u32) -> Vec<(String, bool)> {
    cluster.run_for(SECOND);
    let keys: Vec<String> = KEYS.iter().flat_map(|prefix| (0..24).map(move |at| format!("{prefix}{at}"))).collect();
    keys.iter().for_each(|key| _ = cluster.submit(1, put(key, "v")));
    cluster.run_for(SECOND);
    let survives = |name: &str| {
        let key = key(name);
        let place = state(cluster).locate(&key).unwrap();
        state(cluster).replicas(place.group, place.partition).replicas().any(|replica| replica.node.0 <= 3)
    };
    let expected = keys.iter().map(|name| (name.clone(), survives(name))).collect();
    for lost in 4..=size {
        cluster.crash(lost);
        (1..=3).for_each(|id| cluster.lose_connection(id, lost));
    }
    cluster.run_for(Duration::from_secs(5));
    if !(1..=3).any(|id| node(cluster, id).leader().1 == Some(NodeId(id))) {
        cluster.propose(1, &forced_recovery(cluster));
    }
    for lost in 4..=size {
        cluster.run_for(SECOND);
        cluster.propose(1, &Change::Leave { node: NodeId(lost), is_lost: true });
    }
    for _ in 0..12 {
        cluster.run_for(Duration::from_secs(5));
        if let Some(change) = state(cluster).plan_data_loss(|node| node.0 <= 3) {
            cluster.propose(1, &change);
        }
    }
    expected
}

#[test]
fn cluster_shrinks_to_its_survivors_without_spare_nodes() {
    for size in [5, 7] {
        let mut cluster = TestCluster::with_raft(size);
        let expected = shrink_to_three(&mut cluster, size);
        assert_eq!(state(&cluster).members().count(), 3, "of {size}");
        assert_eq!([1, 2, 3].map(|id| node(&cluster, id).rebuilding_partitions()), [0; 3], "of {size}");
        assert_eq!(expected.iter().all(|(_, survives)| *survives), size == 5);
        for ((key, survives), on) in expected.iter().zip([1, 2, 3].into_iter().cycle()) {
            if !survives {
                cluster.submit(on, put(key, "v"));
                cluster.run_for(SECOND);
            }
            let call = cluster.submit(on, get(key));
            cluster.run_for(Duration::from_millis(300));
            assert_eq!(value(&cluster.responses[&call]), "v", "{key} of {size}");
        }
    }
}

#[test]
fn replica_cannot_be_listed_until_it_is_rebuilt() {
    let mut cluster = cluster_with_data();
    let can_list = |cluster: &TestCluster, name: &str| {
        let key = key(name);
        let place = state(cluster).locate(&key).unwrap();
        node(cluster, 3).unapplied_keys(place.group, place.partition).is_some()
    };
    assert_eq!(KEYS.map(|name| can_list(&cluster, name)), [true; 3]);
    cluster.crash(3);
    cluster.restart_wiped(3, 780);
    cluster.run_for(SECOND);
    assert_eq!(KEYS.map(|name| can_list(&cluster, name)), [false; 3], "it is not admitted yet");
    // A chain replica is rebuilt with `Rows` messages, the others with a stream.
    cluster.dropped_kind = Some("Rows");
    cluster.hold(|to, body| to == 3 && matches!(body, Body::Stream(_)));
    admit(&mut cluster, 3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(node(&cluster, 3).standing(), IdentityStatus::Member);
    assert_eq!(["plain", "cas/x"].map(|name| can_list(&cluster, name)), [false; 2]);
    cluster.dropped_kind = None;
    cluster.hold(|_, _| false);
    cluster.run_for(Duration::from_secs(60));
    assert_eq!(KEYS.map(|name| can_list(&cluster, name)), [true; 3]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(scaled(2, 32)))]

    /// Durations are in units of 10 ms.
    #[test]
    fn forced_recovery_completes_for_any_loss_timing_and_pauses(
        (isolated, isolated_for, healed_for, recovery_delay) in (1..=3u32, 0..150u64, 0..80u64, 0..80u64),
        pauses in proptest::collection::vec((1..=3u32, 0..130u64, 0..40u64), 0..8),
    ) {
        let time = |hundredths| Duration::from_millis(10 * hundredths);
        let mut cluster = cluster_with_data();
        isolate(&mut cluster, isolated);
        cluster.run_for(time(isolated_for));
        cluster.heal();
        cluster.run_for(time(healed_for));
        wipe_the_others(&mut cluster);
        cluster.run_for(time(recovery_delay));
        cluster.propose(1, &forced_recovery(&cluster));
        for (id, paused_for, gap) in pauses {
            run_operator_round(&mut cluster);
            cluster.run_for(time(gap));
            cluster.pause(id);
            cluster.run_for(time(paused_for));
            cluster.resume(id);
        }
        assert_recovers(cluster);
    }
}

/// Loses a chain's last serving member, and continues from `behind` although `ahead` has three more updates. The chain
/// takes `writes` new updates before the others rejoin.
fn recover_chain_from_older_replica(cluster: &mut TestCluster, [lost, behind, ahead]: [u32; 3], writes: u64) {
    let keys @ [kept, overwritten, added] = ["{p64}kept", "{p64}overwritten", "{p64}added"];
    let write = |cluster: &mut TestCluster, key: &str, value: &str| {
        cluster.submit(behind, put(key, value));
        cluster.run_for(SECOND);
    };
    write(cluster, kept, "old");
    cluster.dropped_kind = Some("Knock");
    cluster.change_partition(lost, Step::Out { node: NodeId(behind) });
    keys.into_iter().for_each(|key| write(cluster, key, "lost"));
    assert!(cluster.stored_record(ahead, added).is_some());
    cluster.change_partition(lost, Step::Out { node: NodeId(ahead) });
    cluster.crash(lost);
    cluster.restart_wiped(lost, 777 + writes);
    cluster.run_for(Duration::from_secs(3));
    admit_through(cluster, behind, lost);
    cluster.run_for(Duration::from_secs(3));
    // `recover` would wait for `ahead`, but a survivor of release 0.5.0 does not.
    let replicas = node(cluster, behind).cluster().unwrap().replicas(GroupId(0), PartitionId(0));
    let generation = replicas.replica_on(NodeId(behind)).unwrap().generation;
    cluster.change_partition(behind, Step::Count { node: NodeId(behind), generation });
    cluster.run_for(SECOND);
    (0..writes).for_each(|_| write(cluster, overwritten, "new"));
    cluster.dropped_kind = None;
    cluster.run_until(|cluster| cluster.is_settled(behind));
    cluster.run_for(Duration::from_secs(3));
    for on in [lost, behind, ahead] {
        assert_eq!(keys.map(|key| value(&cluster.get(on, key))), ["old", "new", "(missing)"], "n{on}");
    }
}

#[test]
fn chain_replica_drops_the_updates_that_a_forced_recovery_lost() {
    // With five writes, the chain has passed the position of the returning replica.
    for [first, second] in [[1, 5], [5, 1]] {
        // The replica that the chain continues from takes writes as its only member.
        let config = Config { chain_members_min: 1, ..Config::default() };
        let mut cluster = TestCluster::one_partition_with(Mode::Chain, false, config);
        cluster.record_chain_minimum();
        let [a, b, c, _] = cluster.roles();
        recover_chain_from_older_replica(&mut cluster, [a, b, c], first);
        // The other members rejoin the chain meanwhile.
        cluster.run_for(Duration::from_secs(5));
        recover_chain_from_older_replica(&mut cluster, [a, c, b], second);
    }
}
