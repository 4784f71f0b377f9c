//! Reconfiguration tests: replicas are replaced and nodes return with new incarnations, without clients ever seeing an
//! epoch.

use std::assert_matches;

use super::harness::{TestCluster, get, key, put, value};
use quorate_core::IdentityStatus;
use quorate_core::cluster::{Change, ClusterState, PartitionChange, Stage, Step};
use quorate_core::io::effect::{ConfigurationNotice, FenceReason, IdentityNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::KeyRequest;
use quorate_core::types::config::Member;
use quorate_core::types::id::{Epoch, GroupId, Incarnation, NodeId, PartitionId};
use quorate_core::types::keyspace::{Consistency, Regional};
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const ALL: [u32; 5] = [1, 2, 3, 4, 5];

fn partition_of(cluster: &TestCluster, k: &str) -> PartitionId {
    ClusterState::bootstrapped(cluster.bootstrap.clone()).partition_of(&key(k))
}

fn step(cluster: &TestCluster, k: &str, step: Step) -> Change {
    let partition = partition_of(cluster, k);
    Change::Partitions(vec![PartitionChange { group: GroupId(0), partition, step }])
}

/// Returns the change that starts moving the key's replica from node `from` to node `to`.
fn replacing(cluster: &TestCluster, k: &str, from: u32, to: u32) -> Change {
    let replicas =
        cluster.replicas(k).into_iter().map(|replica| NodeId(if replica == from { to } else { replica })).collect();
    step(cluster, k, Step::WriteBoth { replicas })
}

fn admitting(id: u32, incarnation: Incarnation) -> Change {
    let member = Member::new(NodeId(id), "z", format!("r{id}"));
    Change::Admit { member, address: format!("10.0.0.{id}:7000"), incarnation }
}

/// Returns the key's replicas, and one node that is not a replica.
fn replicas_and_outsider(cluster: &TestCluster, k: &str) -> (Vec<u32>, u32) {
    let replicas = cluster.replicas(k);
    let other = ALL.into_iter().find(|id| !replicas.contains(id)).unwrap();
    (replicas, other)
}

fn epochs(cluster: &TestCluster, id: u32) -> Vec<u64> {
    let epochs = cluster.hosts[&id].notices.iter().filter_map(|notice| match notice {
        Notice::Configuration(ConfigurationNotice::Configured { epoch }) => Some(epoch.0),
        _ => None,
    });
    epochs.collect()
}

fn has_notice(cluster: &TestCluster, id: u32, expected: &Notice) -> bool {
    cluster.hosts[&id].notices.contains(expected)
}

#[test]
fn replica_is_replaced_while_serving_clients() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(5);
        let (replicas, newcomer) = replicas_and_outsider(&cluster, k);
        cluster.put(replicas[0], k, "before");
        cluster.commit(&ALL, 2, &replacing(&cluster, k, replicas[2], newcomer));
        assert_eq!(cluster.put(replicas[1], k, "during the move").outcome, Outcome::Stored);
        assert!(
            cluster.stored_record(newcomer, k).is_some(),
            "a write during the move reaches the old and new replica sets"
        );
        cluster.commit(&ALL, 3, &step(&cluster, k, Step::UseNew));
        // Crash the outgoing replica and a remaining one, so that a quorum needs the new replica.
        cluster.crash(replicas[2]);
        cluster.crash(replicas[1]);
        assert_eq!(value(&cluster.get(replicas[0], k)), "during the move");
        for id in [replicas[0], newcomer] {
            let state = cluster.hosts[&id].node.cluster().unwrap();
            let replica_set = state.replicas(GroupId(0), partition_of(&cluster, k));
            assert_eq!((replica_set.epoch, replica_set.stage()), (Epoch(3), Stage::Settled));
        }
    }
}

#[test]
fn partition_that_moves_back_during_cleanup_is_rehashed() {
    let mut cluster = TestCluster::new(5);
    let (replicas, newcomer) = replicas_and_outsider(&cluster, "k");
    let (node, partition) = (replicas[2], (GroupId(0), partition_of(&cluster, "k")));
    let roots = |cluster: &TestCluster| cluster.hosts[&node].node.merkle_roots(partition.into(), [].into_iter());
    cluster.put(node, "k", "v");
    cluster.run_for(SECOND);
    cluster.commit(&ALL, 2, &replacing(&cluster, "k", node, newcomer));
    cluster.commit(&ALL, 3, &step(&cluster, "k", Step::UseNew));
    // Isolate the node, so that no rebuild refills the partition.
    cluster.partition(&[node], &ALL.into_iter().filter(|&id| id != node).collect::<Vec<_>>());
    // The move back waits for the disk, and cleanup queues its range delete behind it.
    cluster.hosts.get_mut(&node).unwrap().is_storage_stalled = true;
    cluster.commit(&ALL, 4, &replacing(&cluster, "k", node, node));
    cluster.run_for(Duration::from_secs(5));
    cluster.complete_next_storage_op(node);
    cluster.run_for(Duration::from_secs(30));
    assert!(roots(&cluster).is_some_and(|(cached, empty)| cached != empty), "the row is hashed before its deletion");

    cluster.hosts.get_mut(&node).unwrap().is_storage_stalled = false;
    cluster.release_storage(node);
    cluster.run_for(Duration::from_secs(30));
    assert_eq!(cluster.stored_record(node, "k"), None);
    let (cached, empty) = roots(&cluster).expect("the partition is hashed");
    assert_eq!(cached, empty);
}

#[test]
fn regional_quorum_during_move_needs_old_and_new_replicas() {
    let mut cluster = TestCluster::new(5);
    let replicas = cluster.replicas("plain");
    let others: Vec<u32> = ALL.into_iter().filter(|id| !replicas.contains(id)).collect();
    let to = [replicas[2], others[0], others[1]].map(NodeId).into();
    cluster.commit(&ALL, 2, &step(&cluster, "plain", Step::WriteBoth { replicas: to }));
    cluster.crash(others[0]);
    cluster.crash(others[1]);
    let consistency = Consistency::Regional(Regional::EachQuorum);
    let call = cluster.submit(replicas[0], KeyRequest { consistency, ..put("plain", "x") });
    cluster.run_for(SECOND + SECOND);
    assert_eq!(cluster.responses[&call].outcome, Outcome::Unknown, "only one of the new replicas has the write");
}

#[test]
fn quorum_during_move_needs_old_and_new_replicas() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(5);
        let replicas = cluster.replicas(k);
        let others: Vec<u32> = ALL.into_iter().filter(|id| !replicas.contains(id)).collect();
        let to = [replicas[2], others[0], others[1]].map(NodeId).into();
        cluster.commit(&ALL, 2, &step(&cluster, k, Step::WriteBoth { replicas: to }));
        // A majority of the old replicas is up, but only one of the new ones.
        cluster.crash(others[0]);
        cluster.crash(others[1]);
        let call = cluster.submit(replicas[0], put(k, "x"));
        cluster.run_for(SECOND + SECOND);
        let outcome = &cluster.responses[&call].outcome;
        assert_matches!(outcome, Outcome::Unknown | Outcome::Unavailable(Unavailable::TimedOut { .. }));
        cluster.restart(others[0]);
        cluster.run_for(SECOND + SECOND);
        assert_eq!(cluster.put(replicas[0], k, "y").outcome, Outcome::Stored);
    }
}

#[test]
fn stale_coordinator_learns_new_epoch_from_replica_within_request() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(5);
        let (replicas, newcomer) = replicas_and_outsider(&cluster, k);
        let coordinator = ALL.into_iter().find(|id| !replicas.contains(id) && *id != newcomer).unwrap();
        cluster.put(replicas[0], k, "a");
        let informed: Vec<u32> = ALL.into_iter().filter(|&id| id != coordinator).collect();
        cluster.commit(&informed, 2, &replacing(&cluster, k, replicas[2], newcomer));
        assert_eq!(value(&cluster.get(coordinator, k)), "a");
        assert_eq!(cluster.put(coordinator, k, "b").outcome, Outcome::Stored);
        let state = cluster.hosts[&coordinator].node.cluster().unwrap();
        assert_eq!(state.replicas(GroupId(0), partition_of(&cluster, k)).epoch, Epoch(2));
        assert_eq!(
            state.epoch(),
            ClusterState::BOOTSTRAP_EPOCH,
            "it learned one partition's configuration without applying the log"
        );
        // The learned configuration survives a restart, and the log entry arrives afterwards.
        cluster.crash(coordinator);
        cluster.restart(coordinator);
        cluster.settle();
        cluster.commit(&[coordinator], 2, &replacing(&cluster, k, replicas[2], newcomer));
        let state = cluster.hosts[&coordinator].node.cluster().unwrap();
        assert_eq!(state, cluster.hosts[&replicas[0]].node.cluster().unwrap());
    }
}

#[test]
fn stale_replica_is_updated_and_retried_immediately() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(5);
        let (replicas, newcomer) = replicas_and_outsider(&cluster, k);
        cluster.put(replicas[0], k, "a");
        cluster.run_for(Duration::from_millis(20));
        // Only the coordinator has applied the change. Each replica must learn of it before replying.
        cluster.commit(&[newcomer], 2, &replacing(&cluster, k, replicas[2], newcomer));
        assert_eq!(cluster.put(newcomer, k, "b").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(replicas[0], k)), "b");
    }
}

#[test]
fn change_takes_effect_only_when_durable() {
    let k = "reg/x";
    let mut cluster = TestCluster::new(5);
    let (replicas, newcomer) = replicas_and_outsider(&cluster, k);
    cluster.put(replicas[0], k, "a");
    let id = replicas[0];
    cluster.hosts.get_mut(&id).unwrap().is_storage_stalled = true;
    cluster.commit(&[id], 2, &replacing(&cluster, k, replicas[2], newcomer));
    assert_eq!(cluster.hosts[&id].node.cluster().unwrap().epoch(), Epoch(1));
    assert_eq!(epochs(&cluster, id), [1]);
    cluster.hosts.get_mut(&id).unwrap().is_storage_stalled = false;
    cluster.release_storage(id);
    assert_eq!(epochs(&cluster, id), [1, 2]);
    // A crash before the change is durable loses it. The host must deliver it again.
    let id = replicas[1];
    cluster.hosts.get_mut(&id).unwrap().is_storage_stalled = true;
    cluster.commit(&[id], 2, &replacing(&cluster, k, replicas[2], newcomer));
    cluster.crash(id);
    cluster.restart(id);
    cluster.settle();
    assert_eq!(cluster.hosts[&id].node.cluster().unwrap().epoch(), Epoch(1));
}

#[test]
fn changes_are_applied_in_order_and_duplicates_are_ignored() {
    let mut cluster = TestCluster::new(3);
    cluster.commit(&[1], 4, &Change::Nothing);
    let gap = Notice::Configuration(ConfigurationNotice::Gap { wanted: Epoch(2) });
    assert!(has_notice(&cluster, 1, &gap), "a change that skips an epoch is rejected");
    for epoch in [2, 3, 2, 3, 4] {
        cluster.commit(&[1], epoch, &Change::Nothing);
    }
    assert_eq!(epochs(&cluster, 1), [1, 2, 3, 4]);
    // An inapplicable change still advances the epoch.
    cluster.commit(&[1], 5, &Change::Remove { node: NodeId(2) });
    assert_eq!(cluster.hosts[&1].node.cluster().unwrap().epoch(), Epoch(5));
    assert!(
        cluster.hosts[&1].notices.iter().any(|notice| {
            matches!(notice, Notice::Configuration(ConfigurationNotice::Unfit { epoch: Epoch(5), .. }))
        })
    );
}

#[test]
fn write_stored_across_epoch_change_does_not_count_toward_old_quorum() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(5);
        let (replicas, newcomer) = replicas_and_outsider(&cluster, k);
        let (coordinator, slow) = (replicas[0], replicas[1]);
        cluster.partition(&[replicas[2]], &ALL);
        // One replica is still persisting the change when a write arrives from a coordinator in the old epoch.
        cluster.hosts.get_mut(&slow).unwrap().is_storage_stalled = true;
        cluster.commit(&[slow], 2, &replacing(&cluster, k, coordinator, newcomer));
        let call = cluster.submit(coordinator, put(k, "a"));
        cluster.deliver();
        assert!(!cluster.responses.contains_key(&call));
        cluster.hosts.get_mut(&slow).unwrap().is_storage_stalled = false;
        cluster.release_storage(slow);
        cluster.settle();
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
        assert!(cluster.stored_record(newcomer, k).is_some(), "{k}: the write must reach the new replica set");
    }
}

#[test]
fn epoch_change_restarts_phase_and_ignores_old_replies() {
    let k = "reg/x";
    let mut cluster = TestCluster::new(5);
    let (replicas, newcomer) = replicas_and_outsider(&cluster, k);
    let coordinator = replicas[0];
    cluster.put(coordinator, k, "a");
    // Delay the old replicas' replies to the write's query phase.
    let call = cluster.submit(coordinator, put(k, "b"));
    for &replica in &replicas[1..] {
        cluster.deliver_between(coordinator, replica);
    }
    let everything_moves = step(&cluster, k, {
        let others = ALL.into_iter().filter(|id| !replicas.contains(id)).map(NodeId);
        Step::WriteBoth { replicas: others.chain([NodeId(replicas[2])]).collect() }
    });
    cluster.commit(&ALL, 2, &everything_moves);
    // Now deliver them: a majority of the old replicas, replying in the old epoch.
    for &replica in &replicas[1..] {
        cluster.deliver_between(replica, coordinator);
    }
    assert!(!cluster.responses.contains_key(&call));
    assert!(cluster.stored_record(newcomer, k).is_none(), "replies from the old epoch must not start the store phase");
    cluster.deliver();
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    assert!(cluster.stored_record(newcomer, k).is_some());
}

#[test]
fn wiped_node_rejoins_with_out_of_sync_replicas() {
    for k in ["plain", "reg/x"] {
        let mut cluster = TestCluster::new(3);
        let replicas = cluster.replicas(k);
        let wiped = replicas[2];
        cluster.put(replicas[0], k, "a");
        cluster.crash(wiped);
        cluster.restart_wiped(wiped, 777);
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.standing(), IdentityStatus::Joining);
        let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
        let rejoin_notice = Notice::Identity(IdentityNotice::AsksIn { node: NodeId(wiped), incarnation });
        assert!(has_notice(&cluster, replicas[0], &rejoin_notice) && has_notice(&cluster, replicas[1], &rejoin_notice));
        let refused = cluster.get(wiped, k).outcome;
        assert_eq!(refused, Outcome::Unavailable(Unavailable::Blank), "the node is not admitted yet");

        // After a restart, the node asks to rejoin with the same incarnation.
        cluster.crash(wiped);
        cluster.restart(wiped);
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.sender().unwrap().incarnation, incarnation);
        cluster.commit(&[1, 2, 3], 2, &admitting(wiped, incarnation));
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.standing(), IdentityStatus::Member);
        assert_eq!(value(&cluster.get(wiped, k)), "a", "the node can coordinate requests");
        assert_eq!(cluster.put(wiped, k, "b").outcome, Outcome::Stored);

        // One in-sync replica and one empty replica are not a quorum.
        cluster.crash(replicas[1]);
        let call = cluster.submit(replicas[0], get(k));
        cluster.run_for(SECOND + SECOND);
        let outcome = &cluster.responses[&call].outcome;
        assert_matches!(outcome, Outcome::Unavailable(Unavailable::TimedOut { .. }));
        cluster.restart(replicas[1]);
        cluster.settle();
        // A configuration change marks the replica as in sync.
        let count = Step::Count { node: NodeId(wiped), generation: Epoch(2) };
        cluster.commit(&[1, 2, 3], 3, &step(&cluster, k, count));
        cluster.crash(replicas[1]);
        assert_eq!(value(&cluster.get(replicas[0], k)), "b");
    }
}

/// Wipes a node's disk, restarts it, and commits the admission of its new incarnation on `members`.
fn wipe_and_readmit(cluster: &mut TestCluster, wiped: u32, members: &[u32]) {
    cluster.crash(wiped);
    cluster.restart_wiped(wiped, 778);
    cluster.settle();
    let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
    cluster.commit(members, 2, &admitting(wiped, incarnation));
    cluster.settle();
}

#[test]
fn late_reply_to_old_incarnation_is_ignored() {
    let k = "reg/x";
    let mut cluster = TestCluster::new(3);
    let replicas = cluster.replicas(k);
    let wiped = replicas[2];
    cluster.put(replicas[0], k, "a");
    // The old incarnation sends a request, and the replies are delayed.
    cluster.submit(wiped, put(k, "old incarnation"));
    for &replica in &replicas[..2] {
        cluster.deliver_between(wiped, replica);
    }
    let late = cluster.take_in_flight(replicas[0], wiped);
    assert!(!late.is_empty());
    cluster.drop_in_flight();
    wipe_and_readmit(&mut cluster, wiped, &[1, 2, 3]);
    // The new incarnation's boot and request counters start at 1 again.
    cluster.partition(&[replicas[0]], &[wiped]);
    let call = cluster.submit(wiped, put(k, "new incarnation"));
    cluster.deliver();
    for message in late {
        cluster.receive(wiped, replicas[0], message);
    }
    cluster.deliver();
    assert_eq!(cluster.responses.get(&call), None, "one replica plus a reply to the old incarnation is not a quorum");
}

/// If the node is not a replica of the partition, its readmission does not change the partition's epoch. Only the
/// incarnation distinguishes the replies.
#[test]
fn late_reply_to_old_incarnation_is_ignored_on_non_replica() {
    let k = "reg/x";
    let mut cluster = TestCluster::new(4);
    let replicas = cluster.replicas(k);
    let wiped = (1..=4).find(|node| !replicas.contains(node)).expect("only three of the four nodes are replicas");
    cluster.put(replicas[0], k, "a");
    cluster.submit(wiped, get(k));
    cluster.deliver_between(wiped, replicas[0]);
    let late = cluster.take_in_flight(replicas[0], wiped);
    assert!(!late.is_empty());
    cluster.drop_in_flight();
    wipe_and_readmit(&mut cluster, wiped, &[1, 2, 3, 4]);
    cluster.partition(&replicas[..2], &[wiped]);
    let call = cluster.submit(wiped, get(k));
    cluster.deliver();
    for message in late {
        cluster.receive(wiped, replicas[0], message);
    }
    cluster.deliver();
    assert_eq!(cluster.responses.get(&call), None, "one replica plus a reply to the old incarnation is not a quorum");
}

/// Restarts the crashed node 3 on an empty disk and admits it.
fn replace_third(cluster: &mut TestCluster, seed: u64) {
    cluster.restart_wiped(3, seed);
    cluster.settle();
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    cluster.commit(&[1, 2, 3], 2, &admitting(3, incarnation));
    cluster.settle();
}

#[test]
fn old_incarnation_is_fenced_after_replacement() {
    let mut cluster = TestCluster::new(3);
    let old = cluster.hosts[&3].disk.clone();
    cluster.crash(3);
    replace_third(&mut cluster, 779);
    // An operator puts the old disk back.
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.restart(3);
    cluster.settle();
    assert_matches!(cluster.hosts[&3].node.standing(), IdentityStatus::Blank(_));
}

#[test]
fn new_node_joins_and_its_address_is_reported_to_host() {
    let mut cluster = TestCluster::new(3);
    cluster.add(4, 780);
    cluster.settle();
    assert_eq!(cluster.hosts[&4].node.standing(), IdentityStatus::Joining);
    let incarnation = cluster.hosts[&4].node.sender().unwrap().incarnation;
    cluster.commit(&[1, 2, 3, 4], 2, &admitting(4, incarnation));
    cluster.settle();
    assert_eq!(cluster.hosts[&4].node.standing(), IdentityStatus::Member);
    let member_notice = Notice::Configuration(ConfigurationNotice::Member {
        node: NodeId(4),
        address: "10.0.0.4:7000".into(),
        present: true,
    });
    assert!(has_notice(&cluster, 1, &member_notice));
    for k in ["plain", "reg/x"] {
        assert_eq!(cluster.put(4, k, "through the newcomer").outcome, Outcome::Stored);
        // The new node can also be assigned a partition.
        let replicas = cluster.replicas(k);
        let epoch = cluster.hosts[&1].node.cluster().unwrap().epoch().0;
        cluster.commit(&[1, 2, 3, 4], epoch + 1, &replacing(&cluster, k, replicas[2], 4));
        assert_eq!(value(&cluster.get(4, k)), "through the newcomer");
        cluster.commit(&[1, 2, 3, 4], epoch + 2, &step(&cluster, k, Step::UseNew));
        assert!(cluster.stored_record(4, k).is_some());
    }
}

#[test]
fn invalid_partition_configuration_is_ignored() {
    let mut cluster = TestCluster::new(3);
    let partition = PartitionId(0);
    let mut config = cluster.hosts[&1].node.cluster().unwrap().config_of(GroupId(0), partition);
    config.epoch = Epoch(9);
    config.old[0] = config.old[1];
    cluster.send_partition_config(1, 2, config);
    cluster.deliver();
    let state = cluster.hosts[&1].node.cluster().unwrap();
    assert_eq!(state.replicas(GroupId(0), partition).epoch, Epoch(1));
}

#[test]
fn disk_copy_from_before_admission_is_verified_before_serving() {
    let mut cluster = TestCluster::new(3);
    cluster.crash(3);
    cluster.restart_wiped(3, 780);
    cluster.settle();
    let old = cluster.hosts[&3].disk.clone();
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    cluster.commit(&[1, 2, 3], 2, &admitting(3, incarnation));
    cluster.settle();
    assert_eq!(cluster.put(3, "reg/x", "a").outcome, Outcome::Stored);
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.partition(&[3], &[1, 2]);
    cluster.restart(3);
    cluster.commit(&[3], 2, &admitting(3, incarnation));
    cluster.run_for(SECOND);
    assert_eq!(
        cluster.hosts[&3].node.standing(),
        IdentityStatus::Returning,
        "no peer has verified the node's log position yet"
    );
    cluster.heal();
    cluster.run_for(SECOND);
    assert_matches!(
        cluster.hosts[&3].node.standing(),
        IdentityStatus::Blank(_),
        "the node lost acknowledged data and must be fenced"
    );
}

#[test]
fn replaced_incarnation_is_not_readmitted() {
    let mut cluster = TestCluster::new(3);
    let mut incarnations = Vec::new();
    for epoch in [2, 3] {
        cluster.crash(3);
        cluster.restart_wiped(3, 780 + epoch);
        cluster.settle();
        let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
        incarnations.push((cluster.hosts[&3].disk.clone(), admitting(3, incarnation)));
        cluster.commit(&[1, 2, 3], epoch, &admitting(3, incarnation));
        cluster.settle();
    }
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = incarnations[0].0.clone();
    cluster.restart(3);
    for (epoch, index) in [(2, 0), (3, 1), (4, 0)] {
        cluster.commit(&[1, 2, 3], epoch, &incarnations[index].1);
    }
    cluster.run_for(SECOND);
    assert_matches!(cluster.hosts[&3].node.standing(), IdentityStatus::Blank(_));
}

#[test]
fn old_disk_copy_is_verified_by_majority_of_current_members() {
    let mut cluster = TestCluster::new(3);
    let old = cluster.hosts[&1].disk.clone();
    cluster.add(4, 780);
    cluster.settle();
    let incarnation = cluster.hosts[&4].node.sender().unwrap().incarnation;
    cluster.commit(&[1, 2, 3, 4], 2, &admitting(4, incarnation));
    cluster.settle();
    assert_eq!(cluster.put(1, "reg/x", "a").outcome, Outcome::Stored);
    cluster.crash(1);
    cluster.hosts.get_mut(&1).unwrap().disk = old;
    // Confirmation by one peer that has forgotten the log position would be a majority of three members, but is not of
    // four.
    cluster.crash(2);
    cluster.restart(2);
    cluster.partition(&[1], &[3, 4]);
    cluster.run_for(SECOND);
    cluster.restart(1);
    cluster.run_for(SECOND + SECOND);
    assert_eq!(cluster.hosts[&1].node.standing(), IdentityStatus::Returning);
    cluster.commit(&[1], 2, &admitting(4, incarnation));
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&1].node.standing(), IdentityStatus::Returning);
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    assert_matches!(
        cluster.hosts[&1].node.standing(),
        IdentityStatus::Blank(_),
        "the node lost acknowledged data and must be fenced"
    );
}

#[test]
fn new_incarnation_is_not_compared_with_old_log_position() {
    let mut cluster = TestCluster::new(3);
    for round in 0..200 {
        cluster.put(1, "reg/x", &round.to_string());
    }
    cluster.crash(3);
    let old_log_position = cluster.hosts[&3].disk.applied();
    replace_third(&mut cluster, 780);
    cluster.crash(3);
    assert!(cluster.hosts[&3].disk.applied() < old_log_position);
    cluster.restart(3);
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&3].node.standing(), IdentityStatus::Member);
}

#[test]
fn late_message_from_earlier_boot_still_records_its_log_position() {
    let mut cluster = TestCluster::new(3);
    let old = cluster.hosts[&3].disk.clone();
    cluster.submit(1, put("k", "v"));
    cluster.deliver_between(1, 3);
    let late = cluster.take_in_flight(3, 1);
    assert!(!late.is_empty());
    cluster.partition(&[2], &[3]);
    // A new incarnation asks to rejoin but is not admitted.
    cluster.crash(3);
    cluster.restart_wiped(3, 780);
    cluster.settle();
    cluster.crash(3);
    late.into_iter().for_each(|message| cluster.receive(1, 3, message));
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.restart(3);
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    assert_matches!(standing, IdentityStatus::Blank(FenceReason::Refused { .. }));
}
