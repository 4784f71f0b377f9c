//! Reconfiguration tests: replicas are replaced and nodes return with new incarnations, without clients ever seeing an
//! epoch.

use crate::harness::{Cluster, get, key, put, value};
use quorate_core::Standing;
use quorate_core::cluster::{Change, ClusterState, PartitionChange, Stage, Step};
use quorate_core::io::effect::{BlankReason, ConfigurationNotice, IdentityNotice, Notice, Outcome, Unavailable};
use quorate_core::io::input::ClientRequest;
use quorate_core::types::config::Member;
use quorate_core::types::id::{Epoch, GroupId, Incarnation, NodeId, PartitionId};
use quorate_core::types::keyspace::{Consistency, Regional};
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const ALL: [u32; 5] = [1, 2, 3, 4, 5];

fn partition_of(cluster: &Cluster, k: &str) -> PartitionId {
    ClusterState::founded(cluster.founding.clone()).partition_of(&key(k))
}

fn step(cluster: &Cluster, k: &str, step: Step) -> Change {
    let partition = partition_of(cluster, k);
    Change::Partitions(vec![PartitionChange { group: GroupId(0), partition, step }])
}

/// Returns the change that starts moving the key's replica from node `from` to node `to`.
fn replacing(cluster: &Cluster, k: &str, away: u32, to: u32) -> Change {
    let homes = cluster.homes(k).into_iter().map(|home| NodeId(if home == away { to } else { home })).collect();
    step(cluster, k, Step::WriteBoth { homes })
}

fn admitting(id: u32, incarnation: Incarnation) -> Change {
    let member = Member::new(NodeId(id), "z", format!("r{id}"));
    Change::Admit { member, address: format!("10.0.0.{id}:7000"), incarnation }
}

/// Returns the key's replicas, and one node that is not a replica.
fn place(cluster: &Cluster, k: &str) -> (Vec<u32>, u32) {
    let homes = cluster.homes(k);
    let other = ALL.into_iter().find(|id| !homes.contains(id)).unwrap();
    (homes, other)
}

fn epochs(cluster: &Cluster, id: u32) -> Vec<u64> {
    let told = cluster.hosts[&id].notices.iter().filter_map(|notice| match notice {
        Notice::Configuration(ConfigurationNotice::Configured { epoch }) => Some(epoch.0),
        _ => None,
    });
    told.collect()
}

fn has_said(cluster: &Cluster, id: u32, wanted: &Notice) -> bool {
    cluster.hosts[&id].notices.contains(wanted)
}

#[test]
fn a_home_is_replaced_under_its_clients() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(5);
        let (homes, newcomer) = place(&cluster, k);
        cluster.put(homes[0], k, "before");
        cluster.commit(&ALL, 2, &replacing(&cluster, k, homes[2], newcomer));
        assert_eq!(cluster.put(homes[1], k, "during the move").outcome, Outcome::Stored);
        assert!(cluster.held(newcomer, k).is_some(), "a write during the move reaches the old and new replica sets");
        cluster.commit(&ALL, 3, &step(&cluster, k, Step::UseNew));
        // Crash the outgoing replica and a remaining one, so that a quorum needs the new replica.
        cluster.crash(homes[2]);
        cluster.crash(homes[1]);
        assert_eq!(value(&cluster.get(homes[0], k)), "during the move");
        for id in [homes[0], newcomer] {
            let state = cluster.hosts[&id].node.cluster().unwrap();
            let replicas = state.replicas(GroupId(0), partition_of(&cluster, k));
            assert_eq!((replicas.epoch, replicas.stage()), (Epoch(3), Stage::Settled));
        }
    }
}

#[test]
fn while_a_partition_moves_a_region_speaks_for_both_sides() {
    let mut cluster = Cluster::new(5);
    let homes = cluster.homes("plain");
    let others: Vec<u32> = ALL.into_iter().filter(|id| !homes.contains(id)).collect();
    let to = [homes[2], others[0], others[1]].map(NodeId).into();
    cluster.commit(&ALL, 2, &step(&cluster, "plain", Step::WriteBoth { homes: to }));
    cluster.crash(others[0]);
    cluster.crash(others[1]);
    let consistency = Consistency::Regional(Regional::EachQuorum);
    let asked = cluster.ask(homes[0], ClientRequest { consistency, ..put("plain", "x") });
    cluster.run_for(SECOND + SECOND);
    assert_eq!(cluster.answers[&asked].outcome, Outcome::Unknown, "only one of the new replicas has the write");
}

#[test]
fn while_a_partition_moves_neither_side_alone_is_enough() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(5);
        let homes = cluster.homes(k);
        let others: Vec<u32> = ALL.into_iter().filter(|id| !homes.contains(id)).collect();
        let to = [homes[2], others[0], others[1]].map(NodeId).into();
        cluster.commit(&ALL, 2, &step(&cluster, k, Step::WriteBoth { homes: to }));
        // A majority of the old replicas is up, but only one of the new ones.
        cluster.crash(others[0]);
        cluster.crash(others[1]);
        let asked = cluster.ask(homes[0], put(k, "x"));
        cluster.run_for(SECOND + SECOND);
        let outcome = &cluster.answers[&asked].outcome;
        assert!(
            matches!(outcome, Outcome::Unknown | Outcome::Unavailable(Unavailable::TimedOut { .. })),
            "{outcome:?}"
        );
        cluster.restart(others[0]);
        cluster.run_for(SECOND + SECOND);
        assert_eq!(cluster.put(homes[0], k, "y").outcome, Outcome::Stored);
    }
}

#[test]
fn a_coordinator_that_is_behind_learns_from_a_home_within_the_same_request() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(5);
        let (homes, newcomer) = place(&cluster, k);
        let coordinator = ALL.into_iter().find(|id| !homes.contains(id) && *id != newcomer).unwrap();
        cluster.put(homes[0], k, "a");
        let told: Vec<u32> = ALL.into_iter().filter(|&id| id != coordinator).collect();
        cluster.commit(&told, 2, &replacing(&cluster, k, homes[2], newcomer));
        assert_eq!(value(&cluster.get(coordinator, k)), "a");
        assert_eq!(cluster.put(coordinator, k, "b").outcome, Outcome::Stored);
        let state = cluster.hosts[&coordinator].node.cluster().unwrap();
        assert_eq!(state.replicas(GroupId(0), partition_of(&cluster, k)).epoch, Epoch(2));
        assert_eq!(
            state.epoch(),
            ClusterState::FOUNDED,
            "it learned one partition's configuration without applying the log"
        );
        // The learned configuration survives a restart, and the log entry arrives afterwards.
        cluster.crash(coordinator);
        cluster.restart(coordinator);
        cluster.settle();
        cluster.commit(&[coordinator], 2, &replacing(&cluster, k, homes[2], newcomer));
        let state = cluster.hosts[&coordinator].node.cluster().unwrap();
        assert_eq!(state, cluster.hosts[&homes[0]].node.cluster().unwrap());
    }
}

#[test]
fn a_home_that_is_behind_is_told_and_asked_again_without_time_passing() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(5);
        let (homes, newcomer) = place(&cluster, k);
        cluster.put(homes[0], k, "a");
        cluster.run_for(Duration::from_millis(20));
        // Only the coordinator has applied the change. Each replica must learn of it before replying.
        cluster.commit(&[newcomer], 2, &replacing(&cluster, k, homes[2], newcomer));
        assert_eq!(cluster.put(newcomer, k, "b").outcome, Outcome::Stored);
        assert_eq!(value(&cluster.get(homes[0], k)), "b");
    }
}

#[test]
fn a_change_takes_effect_when_it_is_durable_and_not_before() {
    let k = "reg/x";
    let mut cluster = Cluster::new(5);
    let (homes, newcomer) = place(&cluster, k);
    cluster.put(homes[0], k, "a");
    let id = homes[0];
    cluster.hosts.get_mut(&id).unwrap().holds_back = true;
    cluster.commit(&[id], 2, &replacing(&cluster, k, homes[2], newcomer));
    assert_eq!(cluster.hosts[&id].node.cluster().unwrap().epoch(), Epoch(1));
    assert_eq!(epochs(&cluster, id), [1]);
    cluster.hosts.get_mut(&id).unwrap().holds_back = false;
    cluster.release_storage(id);
    assert_eq!(epochs(&cluster, id), [1, 2]);
    // A crash before the change is durable loses it. The host must deliver it again.
    let id = homes[1];
    cluster.hosts.get_mut(&id).unwrap().holds_back = true;
    cluster.commit(&[id], 2, &replacing(&cluster, k, homes[2], newcomer));
    cluster.crash(id);
    cluster.restart(id);
    cluster.settle();
    assert_eq!(cluster.hosts[&id].node.cluster().unwrap().epoch(), Epoch(1));
}

#[test]
fn changes_come_in_order_and_a_repeat_changes_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.commit(&[1], 4, &Change::Nothing);
    let gap = Notice::Configuration(ConfigurationNotice::Gap { wanted: Epoch(2) });
    assert!(has_said(&cluster, 1, &gap), "a change that skips an epoch is rejected");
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
fn what_a_home_stores_across_a_change_helps_no_older_quorum() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(5);
        let (homes, newcomer) = place(&cluster, k);
        let (coordinator, slow) = (homes[0], homes[1]);
        cluster.cut(&[homes[2]], &ALL);
        // One replica is still persisting the change when a write arrives from a coordinator in the old epoch.
        cluster.hosts.get_mut(&slow).unwrap().holds_back = true;
        cluster.commit(&[slow], 2, &replacing(&cluster, k, coordinator, newcomer));
        let asked = cluster.ask(coordinator, put(k, "a"));
        cluster.deliver();
        assert!(!cluster.answers.contains_key(&asked));
        cluster.hosts.get_mut(&slow).unwrap().holds_back = false;
        cluster.release_storage(slow);
        cluster.settle();
        assert_eq!(cluster.answers[&asked].outcome, Outcome::Stored);
        assert!(cluster.held(newcomer, k).is_some(), "{k}: the write must reach the new replica set");
    }
}

#[test]
fn an_open_phase_begins_anew_and_the_answers_to_the_old_one_count_for_nothing() {
    let k = "reg/x";
    let mut cluster = Cluster::new(5);
    let (homes, newcomer) = place(&cluster, k);
    let coordinator = homes[0];
    cluster.put(coordinator, k, "a");
    // Delay the old replicas' replies to the write's query phase.
    let asked = cluster.ask(coordinator, put(k, "b"));
    for &home in &homes[1..] {
        cluster.deliver_between(coordinator, home);
    }
    let everything_moves = step(&cluster, k, {
        let others = ALL.into_iter().filter(|id| !homes.contains(id)).map(NodeId);
        Step::WriteBoth { homes: others.chain([NodeId(homes[2])]).collect() }
    });
    cluster.commit(&ALL, 2, &everything_moves);
    // Now deliver them: a majority of the old replicas, replying in the old epoch.
    for &home in &homes[1..] {
        cluster.deliver_between(home, coordinator);
    }
    assert!(!cluster.answers.contains_key(&asked));
    assert!(cluster.held(newcomer, k).is_none(), "replies from the old epoch must not start the store phase");
    cluster.deliver();
    assert_eq!(cluster.answers[&asked].outcome, Outcome::Stored);
    assert!(cluster.held(newcomer, k).is_some());
}

#[test]
fn a_node_without_its_disk_asks_to_be_let_in_and_its_copies_do_not_count() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(3);
        let homes = cluster.homes(k);
        let wiped = homes[2];
        cluster.put(homes[0], k, "a");
        cluster.crash(wiped);
        cluster.come_back_blank(wiped, 777);
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.standing(), Standing::Joining);
        let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
        let asks = Notice::Identity(IdentityNotice::AsksIn { node: NodeId(wiped), incarnation });
        assert!(has_said(&cluster, homes[0], &asks) && has_said(&cluster, homes[1], &asks));
        let refused = cluster.get(wiped, k).outcome;
        assert_eq!(refused, Outcome::Unavailable(Unavailable::Blank), "the node is not admitted yet");

        // After a restart, the node asks to rejoin with the same incarnation.
        cluster.crash(wiped);
        cluster.restart(wiped);
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.sender().unwrap().incarnation, incarnation);
        cluster.commit(&[1, 2, 3], 2, &admitting(wiped, incarnation));
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.standing(), Standing::Member);
        assert_eq!(value(&cluster.get(wiped, k)), "a", "the node can coordinate requests");
        assert_eq!(cluster.put(wiped, k, "b").outcome, Outcome::Stored);

        // One in-sync replica and one empty replica are not a quorum.
        cluster.crash(homes[1]);
        let asked = cluster.ask(homes[0], get(k));
        cluster.run_for(SECOND + SECOND);
        let outcome = &cluster.answers[&asked].outcome;
        assert!(matches!(outcome, Outcome::Unavailable(Unavailable::TimedOut { .. })), "{outcome:?}");
        cluster.restart(homes[1]);
        cluster.settle();
        // A configuration change marks the replica as in sync.
        let count = Step::Count { node: NodeId(wiped), life: Epoch(2) };
        cluster.commit(&[1, 2, 3], 3, &step(&cluster, k, count));
        cluster.crash(homes[1]);
        assert_eq!(value(&cluster.get(homes[0], k)), "b");
    }
}

/// Wipes a node's disk, restarts it, and commits the admission of its new incarnation on `members`.
fn let_in_anew(cluster: &mut Cluster, wiped: u32, members: &[u32]) {
    cluster.crash(wiped);
    cluster.come_back_blank(wiped, 778);
    cluster.settle();
    let incarnation = cluster.hosts[&wiped].node.sender().unwrap().incarnation;
    cluster.commit(members, 2, &admitting(wiped, incarnation));
    cluster.settle();
}

#[test]
fn a_late_answer_to_the_old_life_counts_for_nothing_in_the_new_one() {
    let k = "reg/x";
    let mut cluster = Cluster::new(3);
    let homes = cluster.homes(k);
    let wiped = homes[2];
    cluster.put(homes[0], k, "a");
    // The old incarnation sends a request, and the replies are delayed.
    cluster.ask(wiped, put(k, "old incarnation"));
    for &home in &homes[..2] {
        cluster.deliver_between(wiped, home);
    }
    let late = cluster.take_waiting(homes[0], wiped);
    assert!(!late.is_empty());
    cluster.drop_waiting();
    let_in_anew(&mut cluster, wiped, &[1, 2, 3]);
    // The new incarnation's boot and request counters start at 1 again.
    cluster.cut(&[homes[0]], &[wiped]);
    let asked = cluster.ask(wiped, put(k, "new incarnation"));
    cluster.deliver();
    for message in late {
        cluster.hear(wiped, homes[0], message);
    }
    cluster.deliver();
    assert_eq!(cluster.answers.get(&asked), None, "one replica plus a reply to the old incarnation is not a quorum");
}

/// If the node is not a replica of the partition, its readmission does not change the partition's epoch. Only the
/// incarnation distinguishes the replies.
#[test]
fn a_late_answer_to_the_old_life_counts_for_nothing_where_it_keeps_no_copy() {
    let k = "reg/x";
    let mut cluster = Cluster::new(4);
    let homes = cluster.homes(k);
    let wiped = (1..=4).find(|node| !homes.contains(node)).expect("only three of the four nodes are replicas");
    cluster.put(homes[0], k, "a");
    cluster.ask(wiped, get(k));
    cluster.deliver_between(wiped, homes[0]);
    let late = cluster.take_waiting(homes[0], wiped);
    assert!(!late.is_empty());
    cluster.drop_waiting();
    let_in_anew(&mut cluster, wiped, &[1, 2, 3, 4]);
    cluster.cut(&homes[..2], &[wiped]);
    let asked = cluster.ask(wiped, get(k));
    cluster.deliver();
    for message in late {
        cluster.hear(wiped, homes[0], message);
    }
    cluster.deliver();
    assert_eq!(cluster.answers.get(&asked), None, "one replica plus a reply to the old incarnation is not a quorum");
}

/// Restarts the crashed node 3 on an empty disk and admits it.
fn replace_third(cluster: &mut Cluster, seed: u64) {
    cluster.come_back_blank(3, seed);
    cluster.settle();
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    cluster.commit(&[1, 2, 3], 2, &admitting(3, incarnation));
    cluster.settle();
}

#[test]
fn the_old_life_is_refused_wherever_the_new_one_is_known() {
    let mut cluster = Cluster::new(3);
    let old = cluster.hosts[&3].disk.clone();
    cluster.crash(3);
    replace_third(&mut cluster, 779);
    // An operator puts the old disk back.
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.restart(3);
    cluster.settle();
    assert!(matches!(cluster.hosts[&3].node.standing(), Standing::Blank(_)));
}

#[test]
fn a_node_that_nobody_founded_becomes_a_member_and_the_host_hears_its_address() {
    let mut cluster = Cluster::new(3);
    cluster.add(4, 780);
    cluster.settle();
    assert_eq!(cluster.hosts[&4].node.standing(), Standing::Joining);
    let incarnation = cluster.hosts[&4].node.sender().unwrap().incarnation;
    cluster.commit(&[1, 2, 3, 4], 2, &admitting(4, incarnation));
    cluster.settle();
    assert_eq!(cluster.hosts[&4].node.standing(), Standing::Member);
    let told = Notice::Configuration(ConfigurationNotice::Member {
        node: NodeId(4),
        address: "10.0.0.4:7000".into(),
        present: true,
    });
    assert!(has_said(&cluster, 1, &told));
    for k in ["plain", "reg/x"] {
        assert_eq!(cluster.put(4, k, "through the newcomer").outcome, Outcome::Stored);
        // The new node can also be assigned a partition.
        let homes = cluster.homes(k);
        let epoch = cluster.hosts[&1].node.cluster().unwrap().epoch().0;
        cluster.commit(&[1, 2, 3, 4], epoch + 1, &replacing(&cluster, k, homes[2], 4));
        assert_eq!(value(&cluster.get(4, k)), "through the newcomer");
        cluster.commit(&[1, 2, 3, 4], epoch + 2, &step(&cluster, k, Step::UseNew));
        assert!(cluster.held(4, k).is_some());
    }
}

#[test]
fn a_configuration_that_cannot_be_is_not_learned() {
    let mut cluster = Cluster::new(3);
    let partition = PartitionId(0);
    let mut config = cluster.hosts[&1].node.cluster().unwrap().partition_config(GroupId(0), partition);
    config.epoch = Epoch(9);
    config.old.pop();
    cluster.tell(1, 2, config);
    cluster.deliver();
    let state = cluster.hosts[&1].node.cluster().unwrap();
    assert_eq!(state.replicas(GroupId(0), partition).epoch, Epoch(1));
}

#[test]
fn a_copy_from_before_it_was_let_in_is_looked_at_before_it_counts() {
    let mut cluster = Cluster::new(3);
    cluster.crash(3);
    cluster.come_back_blank(3, 780);
    cluster.settle();
    let old = cluster.hosts[&3].disk.clone();
    let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
    cluster.commit(&[1, 2, 3], 2, &admitting(3, incarnation));
    cluster.settle();
    assert_eq!(cluster.put(3, "reg/x", "a").outcome, Outcome::Stored);
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.cut(&[3], &[1, 2]);
    cluster.restart(3);
    cluster.commit(&[3], 2, &admitting(3, incarnation));
    cluster.run_for(SECOND);
    assert_eq!(
        cluster.hosts[&3].node.standing(),
        Standing::Returning,
        "no peer has verified the node's log position yet"
    );
    cluster.heal();
    cluster.run_for(SECOND);
    assert!(
        matches!(cluster.hosts[&3].node.standing(), Standing::Blank(_)),
        "the node lost acknowledged data and must be fenced"
    );
}

#[test]
fn a_life_that_was_replaced_is_not_let_in_again() {
    let mut cluster = Cluster::new(3);
    let mut lives = Vec::new();
    for epoch in [2, 3] {
        cluster.crash(3);
        cluster.come_back_blank(3, 780 + epoch);
        cluster.settle();
        let incarnation = cluster.hosts[&3].node.sender().unwrap().incarnation;
        lives.push((cluster.hosts[&3].disk.clone(), admitting(3, incarnation)));
        cluster.commit(&[1, 2, 3], epoch, &admitting(3, incarnation));
        cluster.settle();
    }
    cluster.crash(3);
    cluster.hosts.get_mut(&3).unwrap().disk = lives[0].0.clone();
    cluster.restart(3);
    for (epoch, life) in [(2, 0), (3, 1), (4, 0)] {
        cluster.commit(&[1, 2, 3], epoch, &lives[life].1);
    }
    cluster.run_for(SECOND);
    assert!(matches!(cluster.hosts[&3].node.standing(), Standing::Blank(_)));
}

#[test]
fn an_old_copy_is_looked_at_by_a_majority_of_the_members_of_now() {
    let mut cluster = Cluster::new(3);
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
    cluster.cut(&[1], &[3, 4]);
    cluster.run_for(SECOND);
    cluster.restart(1);
    cluster.run_for(SECOND + SECOND);
    assert_eq!(cluster.hosts[&1].node.standing(), Standing::Returning);
    cluster.commit(&[1], 2, &admitting(4, incarnation));
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&1].node.standing(), Standing::Returning);
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    assert!(
        matches!(cluster.hosts[&1].node.standing(), Standing::Blank(_)),
        "the node lost acknowledged data and must be fenced"
    );
}

#[test]
fn a_new_life_is_not_measured_by_the_log_of_the_one_before() {
    let mut cluster = Cluster::new(3);
    for round in 0..200 {
        cluster.put(1, "reg/x", &round.to_string());
    }
    cluster.crash(3);
    let long = cluster.hosts[&3].disk.applied();
    replace_third(&mut cluster, 780);
    cluster.crash(3);
    assert!(cluster.hosts[&3].disk.applied() < long);
    cluster.restart(3);
    cluster.run_for(SECOND);
    assert_eq!(cluster.hosts[&3].node.standing(), Standing::Member);
}

#[test]
fn a_late_word_of_a_boot_that_is_heard_no_more_still_tells_how_far_its_log_had_come() {
    let mut cluster = Cluster::new(3);
    let old = cluster.hosts[&3].disk.clone();
    cluster.ask(1, put("k", "v"));
    cluster.deliver_between(1, 3);
    let late = cluster.take_waiting(3, 1);
    assert!(!late.is_empty());
    cluster.cut(&[2], &[3]);
    // A new incarnation asks to rejoin but is not admitted.
    cluster.crash(3);
    cluster.come_back_blank(3, 780);
    cluster.settle();
    cluster.crash(3);
    late.into_iter().for_each(|message| cluster.hear(1, 3, message));
    cluster.hosts.get_mut(&3).unwrap().disk = old;
    cluster.restart(3);
    cluster.run_for(SECOND);
    let standing = cluster.hosts[&3].node.standing();
    assert!(matches!(standing, Standing::Blank(BlankReason::Refused { .. })), "{standing:?}");
}
