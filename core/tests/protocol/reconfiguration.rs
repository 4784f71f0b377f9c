//! How a cluster changes under its clients, told as stories: homes are replaced, nodes come back with a new life, and
//! nobody who asks ever hears of an epoch.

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

/// The change that moves the copy of `away` to `to`.
fn replacing(cluster: &Cluster, k: &str, away: u32, to: u32) -> Change {
    let homes = cluster.homes(k).into_iter().map(|home| NodeId(if home == away { to } else { home })).collect();
    step(cluster, k, Step::WriteBoth { homes })
}

fn admitting(id: u32, incarnation: Incarnation) -> Change {
    let member = Member::new(NodeId(id), "z", format!("r{id}"));
    Change::Admit { member, address: format!("10.0.0.{id}:7000"), incarnation }
}

/// A key, its homes, and somebody who is none.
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
        assert_eq!(cluster.put(homes[1], k, "while both are homes").outcome, Outcome::Stored);
        assert!(cluster.held(newcomer, k).is_some(), "what is written now reaches both sides");
        cluster.commit(&ALL, 3, &step(&cluster, k, Step::UseNew));
        // Whoever leaves and one that stays are gone: the newcomer's copy is needed.
        cluster.crash(homes[2]);
        cluster.crash(homes[1]);
        assert_eq!(value(&cluster.get(homes[0], k)), "while both are homes");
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
    assert_eq!(cluster.answers[&asked].outcome, Outcome::Unknown, "of the new homes one alone has it");
}

#[test]
fn while_a_partition_moves_neither_side_alone_is_enough() {
    for k in ["plain", "reg/x"] {
        let mut cluster = Cluster::new(5);
        let homes = cluster.homes(k);
        let others: Vec<u32> = ALL.into_iter().filter(|id| !homes.contains(id)).collect();
        let to = [homes[2], others[0], others[1]].map(NodeId).into();
        cluster.commit(&ALL, 2, &step(&cluster, k, Step::WriteBoth { homes: to }));
        // A majority of the old homes is there, and one of the new ones.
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
        assert_eq!(state.epoch(), ClusterState::FOUNDED, "it has read no change: it knows one partition");
        // What it was told is durable, and the change itself comes late.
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
        // The coordinator alone has read the change; every home must learn of it before it answers.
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
    // A crash before that forgets it, and the host tells again.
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
    assert!(has_said(&cluster, 1, &gap), "what comes too early is refused");
    for epoch in [2, 3, 2, 3, 4] {
        cluster.commit(&[1], epoch, &Change::Nothing);
    }
    assert_eq!(epochs(&cluster, 1), [1, 2, 3, 4]);
    // One that does not fit is an entry all the same.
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
        // The change is on its way to the disk of one home when a write comes from somebody who knows nothing of it.
        cluster.hosts.get_mut(&slow).unwrap().holds_back = true;
        cluster.commit(&[slow], 2, &replacing(&cluster, k, coordinator, newcomer));
        let asked = cluster.ask(coordinator, put(k, "a"));
        cluster.deliver();
        assert!(!cluster.answers.contains_key(&asked));
        cluster.hosts.get_mut(&slow).unwrap().holds_back = false;
        cluster.release_storage(slow);
        cluster.settle();
        assert_eq!(cluster.answers[&asked].outcome, Outcome::Stored);
        assert!(cluster.held(newcomer, k).is_some(), "{k}: whoever reads from the new homes finds it");
    }
}

#[test]
fn an_open_phase_begins_anew_and_the_answers_to_the_old_one_count_for_nothing() {
    let k = "reg/x";
    let mut cluster = Cluster::new(5);
    let (homes, newcomer) = place(&cluster, k);
    let coordinator = homes[0];
    cluster.put(coordinator, k, "a");
    // The answers of the old homes to the write's question wait on the network.
    let asked = cluster.ask(coordinator, put(k, "b"));
    for &home in &homes[1..] {
        cluster.deliver_between(coordinator, home);
    }
    let everything_moves = step(&cluster, k, {
        let others = ALL.into_iter().filter(|id| !homes.contains(id)).map(NodeId);
        Step::WriteBoth { homes: others.chain([NodeId(homes[2])]).collect() }
    });
    cluster.commit(&ALL, 2, &everything_moves);
    // They arrive now: a majority of the old homes, asked under the old epoch.
    for &home in &homes[1..] {
        cluster.deliver_between(home, coordinator);
    }
    assert!(!cluster.answers.contains_key(&asked));
    assert!(cluster.held(newcomer, k).is_none(), "nothing is stored on old answers");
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
        assert_eq!(refused, Outcome::Unavailable(Unavailable::Blank), "nobody has let it in");

        // A restart asks with the same life.
        cluster.crash(wiped);
        cluster.restart(wiped);
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.sender().unwrap().incarnation, incarnation);
        cluster.commit(&[1, 2, 3], 2, &admitting(wiped, incarnation));
        cluster.settle();
        assert_eq!(cluster.hosts[&wiped].node.standing(), Standing::Member);
        assert_eq!(value(&cluster.get(wiped, k)), "a", "it coordinates");
        assert_eq!(cluster.put(wiped, k, "b").outcome, Outcome::Stored);

        // One true copy and an empty one are no majority.
        cluster.crash(homes[1]);
        let asked = cluster.ask(homes[0], get(k));
        cluster.run_for(SECOND + SECOND);
        let outcome = &cluster.answers[&asked].outcome;
        assert!(matches!(outcome, Outcome::Unavailable(Unavailable::TimedOut { .. })), "{outcome:?}");
        cluster.restart(homes[1]);
        cluster.settle();
        // It has caught up, and a change says so.
        let count = Step::Count { node: NodeId(wiped), life: Epoch(2) };
        cluster.commit(&[1, 2, 3], 3, &step(&cluster, k, count));
        cluster.crash(homes[1]);
        assert_eq!(value(&cluster.get(homes[0], k)), "b");
    }
}

/// A node loses its disk, asks to be let in, and all members learn of its new life.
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
    // The old life asks, and the answers stay on the network.
    cluster.ask(wiped, put(k, "of the old life"));
    for &home in &homes[..2] {
        cluster.deliver_between(wiped, home);
    }
    let late = cluster.take_waiting(homes[0], wiped);
    assert!(!late.is_empty());
    cluster.drop_waiting();
    let_in_anew(&mut cluster, wiped, &[1, 2, 3]);
    // The new life begins its boots and its requests at 1 again.
    cluster.cut(&[homes[0]], &[wiped]);
    let asked = cluster.ask(wiped, put(k, "of the new life"));
    cluster.deliver();
    for message in late {
        cluster.hear(wiped, homes[0], message);
    }
    cluster.deliver();
    assert_eq!(cluster.answers.get(&asked), None, "one home and an answer to somebody else are no majority");
}

/// Where it keeps no copy, nothing changes with its new life: not even the epoch tells the two apart.
#[test]
fn a_late_answer_to_the_old_life_counts_for_nothing_where_it_keeps_no_copy() {
    let k = "reg/x";
    let mut cluster = Cluster::new(4);
    let homes = cluster.homes(k);
    let wiped = (1..=4).find(|node| !homes.contains(node)).expect("three of four keep a copy");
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
    assert_eq!(cluster.answers.get(&asked), None, "one home and an answer to somebody else are no majority");
}

/// The third of three nodes, which is down, comes back on an empty disk and is let in.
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
    // Somebody finds the old disk and puts it back.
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
        // And it can be given a partition.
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
    assert_eq!(cluster.hosts[&3].node.standing(), Standing::Returning, "nobody has looked at it");
    cluster.heal();
    cluster.run_for(SECOND);
    assert!(matches!(cluster.hosts[&3].node.standing(), Standing::Blank(_)), "it has lost what it had stored");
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
    // Of three members one that has forgotten would be enough; of four it is not.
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
    assert!(matches!(cluster.hosts[&1].node.standing(), Standing::Blank(_)), "it has lost what it had stored");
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
    // Somebody asks for its place, and is not let in.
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
