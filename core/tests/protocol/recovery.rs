//! Forced recovery tests: two of three members have lost their disks, and an operator continues with the third.

use crate::harness::{Cluster, get, key, put, value};
use proptest::prelude::*;
use quorate_core::cluster::{Change, ClusterState};
use quorate_core::io::message::{Body, ConfigLogMessage};
use quorate_core::types::config::Member;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;
use quorate_core::{Node, Standing};

const SECOND: Duration = Duration::from_secs(1);
const KEYS: [&str; 3] = ["plain", "reg/x", "cas/x"];

fn node(cluster: &Cluster, id: u32) -> &Node {
    &cluster.hosts[&id].node
}

fn state(cluster: &Cluster) -> &ClusterState {
    node(cluster, 1).cluster().unwrap()
}

/// Returns a three-node cluster in which every node holds every key.
fn written() -> Cluster {
    let mut cluster = Cluster::deciding(3);
    cluster.run_for(SECOND);
    KEYS.into_iter().for_each(|key| _ = cluster.ask(1, put(key, "v")));
    cluster.run_for(SECOND);
    cluster
}

fn cut_off(cluster: &mut Cluster, id: u32) {
    for other in (1..=3).filter(|&other| other != id) {
        cluster.cut(&[id], &[other]);
        cluster.lose(other, id);
    }
}

fn wipe_the_others(cluster: &mut Cluster) {
    for wiped in [2, 3] {
        cluster.crash(wiped);
        cluster.come_back_blank(wiped, 777 + u64::from(wiped));
    }
}

fn alone(cluster: &Cluster) -> Change {
    Change::Alone(state(cluster).as_voter(NodeId(1)).unwrap())
}

fn admit(cluster: &mut Cluster, id: u32) {
    let incarnation = node(cluster, id).sender().unwrap().incarnation;
    let member = Member::new(NodeId(id), "z", format!("r{id}"));
    cluster.propose(1, &Change::Admit { member, address: String::new(), incarnation });
}

/// Performs one round of the operator's steps after n1 has become the sole voter. Returns whether recovery is complete.
fn tend(cluster: &mut Cluster) -> bool {
    let out: Vec<u32> = [2, 3].into_iter().filter(|&id| node(cluster, id).standing() != Standing::Member).collect();
    out.iter().for_each(|&id| admit(cluster, id));
    if let Some(change) = state(cluster).accepting_loss(|_| true) {
        cluster.propose(1, &change);
    }
    out.is_empty() && [1, 2, 3].into_iter().all(|id| node(cluster, id).refilling() == 0)
}

/// Asserts that recovery completes, and that n2 and n3 then serve n1's data without it.
fn recovers(mut cluster: Cluster) {
    let is_whole = (0..40).any(|_| {
        cluster.run_for(Duration::from_millis(250));
        tend(&mut cluster)
    });
    assert!(is_whole, "{:?}", [1, 2, 3].map(|id| node(&cluster, id).refilling()));
    cluster.run_for(SECOND + SECOND);
    cluster.crash(1);
    [2, 3].into_iter().for_each(|id| cluster.lose(id, 1));
    cluster.run_for(SECOND + SECOND + SECOND);
    for (key, on) in KEYS.into_iter().zip([2, 3, 2]) {
        let call = cluster.ask(on, get(key));
        cluster.run_for(SECOND);
        assert_eq!(value(&cluster.answers[&call]), "v", "{key}");
    }
}

#[test]
fn who_is_left_decides_alone_where_its_operator_says_so_and_counts_what_there_is() {
    let mut cluster = written();
    wipe_the_others(&mut cluster);
    cluster.run_for(SECOND);
    admit(&mut cluster, 2);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(node(&cluster, 2).standing(), Standing::Joining, "one of three voters cannot commit");
    let (known, change) = (state(&cluster).epoch(), alone(&cluster));
    cluster.say(2, 1, Body::ConfigLog(ConfigLogMessage::Propose { known, change, is_passed_on: true }));
    cluster.run_for(SECOND);
    assert_eq!(node(&cluster, 1).leader().1, None, "a peer cannot trigger forced recovery");
    cluster.propose(1, &alone(&cluster));
    for id in [2, 3] {
        cluster.run_for(SECOND);
        admit(&mut cluster, id);
    }
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(state(&cluster).voters().len(), 3);
    assert!(
        node(&cluster, 2).refilling() > 0,
        "register replicas are not yet in sync, because the lost majority may have had newer writes"
    );
    recovers(cluster);
}

#[test]
fn who_decides_alone_gives_no_vote_to_the_dead_of_whom_nobody_has_told_it() {
    let mut cluster = written();
    [2, 3].into_iter().for_each(|id| cluster.crash(id));
    cluster.propose(1, &alone(&cluster));
    cluster.run_for(SECOND + SECOND);
    assert_eq!((state(&cluster).voters().len(), node(&cluster, 1).leader().1), (1, Some(NodeId(1))));
}

#[test]
fn who_was_left_out_of_a_chain_has_more_than_an_empty_disk() {
    let mut cluster = written();
    cut_off(&mut cluster, 1);
    cluster.run_for(SECOND + SECOND + SECOND);
    // Node 1 learns that it was removed from the chains, and its rejoin requests are lost.
    cluster.lost_kind = Some("Knock");
    cluster.heal();
    cluster.run_for(SECOND + SECOND);
    assert_eq!(node(&cluster, 1).refilling(), 16);
    cluster.lost_kind = None;
    wipe_the_others(&mut cluster);
    cluster.propose(1, &alone(&cluster));
    recovers(cluster);
}

#[test]
fn restarted_survivor_recovers_without_a_majority() {
    let mut cluster = written();
    cluster.crash(1);
    wipe_the_others(&mut cluster);
    // The second restart comes before the other members are admitted again.
    for _ in 0..2 {
        cluster.crash(1);
        cluster.restart(1);
        cluster.run_for(Duration::from_secs(5));
        cluster.propose(1, &Change::Nothing);
        cluster.propose(1, &Change::Alone(state(&cluster).as_voter(NodeId(2)).unwrap()));
        assert_eq!(node(&cluster, 1).standing(), Standing::Returning, "only its own forced recovery ends the wait");
        cluster.propose(1, &alone(&cluster));
        assert_eq!(node(&cluster, 1).leader().1, Some(NodeId(1)));
    }
    recovers(cluster);
}

#[test]
fn second_restarted_survivor_returns_once_the_lost_members_are_admitted() {
    let mut cluster = Cluster::deciding(5);
    cluster.run_for(SECOND);
    (1..=5).for_each(|id| cluster.crash(id));
    (3..=5).for_each(|id| cluster.come_back_blank(id, 777 + u64::from(id)));
    (1..=2).for_each(|id| cluster.restart(id));
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(node(&cluster, 2).standing(), Standing::Returning);
    cluster.propose(1, &alone(&cluster));
    for id in 3..=5 {
        cluster.run_for(SECOND);
        admit(&mut cluster, id);
    }
    cluster.run_for(Duration::from_secs(10));
    assert_eq!([1, 2, 3, 4, 5].map(|id| node(&cluster, id).standing()), [Standing::Member; 5]);
    assert_eq!(state(&cluster).voters().len(), 5);
}

#[test]
fn replica_cannot_be_listed_until_it_is_rebuilt() {
    let mut cluster = written();
    let can_list = |cluster: &Cluster, name: &str| {
        let key = key(name);
        let place = state(cluster).place(&key).unwrap();
        node(cluster, 3).unapplied_keys(place.group, place.partition).is_some()
    };
    assert_eq!(KEYS.map(|name| can_list(&cluster, name)), [true; 3]);
    cluster.crash(3);
    cluster.come_back_blank(3, 780);
    cluster.run_for(SECOND);
    assert_eq!(KEYS.map(|name| can_list(&cluster, name)), [false; 3], "it is not admitted yet");
    // A chain replica is rebuilt with `Rows` messages, the others with `Bring`.
    cluster.lost_kind = Some("Rows");
    cluster.cannot_be_brought = Some(key("plain"));
    admit(&mut cluster, 3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(node(&cluster, 3).standing(), Standing::Member);
    assert_eq!(["plain", "cas/x"].map(|name| can_list(&cluster, name)), [false; 2]);
    (cluster.lost_kind, cluster.cannot_be_brought) = (None, None);
    cluster.run_for(Duration::from_secs(60));
    assert_eq!(KEYS.map(|name| can_list(&cluster, name)), [true; 3]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Durations are in units of 10 ms.
    #[test]
    fn it_ends_wherever_the_loss_has_met_the_cluster_and_whoever_stands_still_meanwhile(
        (out, away, back, unnoticed) in (1..=3u32, 0..150u64, 0..80u64, 0..80u64),
        pauses in proptest::collection::vec((1..=3u32, 0..130u64, 0..40u64), 0..8),
    ) {
        let time = |hundredths| Duration::from_millis(10 * hundredths);
        let mut cluster = written();
        cut_off(&mut cluster, out);
        cluster.run_for(time(away));
        cluster.heal();
        cluster.run_for(time(back));
        wipe_the_others(&mut cluster);
        cluster.run_for(time(unnoticed));
        cluster.propose(1, &alone(&cluster));
        for (id, still, between) in pauses {
            tend(&mut cluster);
            cluster.run_for(time(between));
            cluster.stand_still(id);
            cluster.run_for(time(still));
            cluster.proceed(id);
        }
        recovers(cluster);
    }
}
