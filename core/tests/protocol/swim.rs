//! SWIM failure detection tests.

use std::assert_matches;

use super::harness::{TestCluster, put};
use quorate_core::io::effect::{MembershipNotice, Notice, Outcome};
use quorate_core::io::message::{Body, MembershipMessage};
use quorate_core::types::config::Config;
use quorate_core::types::id::{Boot, Epoch, NodeId};
use quorate_core::types::member_state::{MemberState, Rank, Rumour};
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn cluster(n: u32) -> TestCluster {
    TestCluster::with(n, Config { election_timeout: Duration::ZERO, ..Config::default() })
}

/// Takes all notices of node `observer`, and returns its membership notices about `subject`.
fn take_membership_notices(cluster: &mut TestCluster, observer: u32, subject: u32) -> Vec<MembershipNotice> {
    let notices = std::mem::take(&mut cluster.hosts.get_mut(&observer).unwrap().notices);
    let subject = NodeId(subject);
    let is_about_subject = |notice: MembershipNotice| match notice {
        MembershipNotice::Suspected { node } | MembershipNotice::Down { node } | MembershipNotice::Alive { node } => {
            node == subject
        }
    };
    let matching = notices.into_iter().filter_map(|notice| match notice {
        Notice::Membership(notice) if is_about_subject(notice) => Some(notice),
        _ => None,
    });
    matching.collect()
}

#[test]
fn crashed_node_is_suspected_then_down_then_alive_after_restart() {
    let mut cluster = cluster(5);
    let node = NodeId(5);
    for _ in 0..3 {
        cluster.run_for(Duration::from_secs(20));
        (1..5).for_each(|observer| assert_eq!(take_membership_notices(&mut cluster, observer, 5), []));
        cluster.crash(5);
        cluster.run_for(Duration::from_secs(40));
        for observer in 1..5 {
            let expected = [MembershipNotice::Suspected { node }, MembershipNotice::Down { node }];
            assert_eq!(take_membership_notices(&mut cluster, observer, 5), expected, "n{observer}");
        }
        cluster.restart(5);
        cluster.run_for(Duration::from_secs(20));
        (1..5).for_each(|observer| {
            assert_eq!(
                take_membership_notices(&mut cluster, observer, 5),
                [MembershipNotice::Alive { node }],
                "n{observer}"
            )
        });
    }
}

#[test]
fn indirect_probes_mask_single_link_failure() {
    let mut cluster = cluster(5);
    cluster.run_for(SECOND);
    cluster.partition(&[1], &[5]);
    cluster.run_for(Duration::from_secs(60));
    (2..5).for_each(|observer| assert_eq!(take_membership_notices(&mut cluster, observer, 5), []));
}

#[test]
fn halves_rediscover_each_other_after_partition_heals() {
    let mut cluster = cluster(6);
    cluster.run_for(SECOND);
    cluster.partition(&[1, 2, 3], &[4, 5, 6]);
    cluster.run_for(Duration::from_secs(60));
    assert!(take_membership_notices(&mut cluster, 1, 6).contains(&MembershipNotice::Down { node: NodeId(6) }));
    cluster.heal();
    cluster.run_for(Duration::from_secs(30));
    assert_eq!(take_membership_notices(&mut cluster, 1, 6), [MembershipNotice::Alive { node: NodeId(6) }]);
}

#[test]
fn down_state_does_not_survive_full_cluster_restart() {
    let mut cluster = cluster(5);
    cluster.run_for(SECOND);
    cluster.crash(5);
    cluster.run_for(Duration::from_secs(40));
    (1..5).for_each(|observer| assert_eq!(take_membership_notices(&mut cluster, observer, 5).len(), 2));
    cluster.ids().into_iter().for_each(|id| cluster.crash(id));
    for id in cluster.ids() {
        cluster.restart(id);
    }
    cluster.run_for(Duration::from_secs(30));
    for observer in 1..5 {
        let last = take_membership_notices(&mut cluster, observer, 5).pop();
        assert_matches!(last, None | Some(MembershipNotice::Alive { .. }), "n{observer} {last:?}");
    }
}

#[test]
fn briefly_unreachable_node_refutes_suspicion() {
    let mut cluster = cluster(5);
    let node = NodeId(5);
    cluster.run_for(SECOND);
    let rest: Vec<u32> = (1..5).collect();
    cluster.partition(&[5], &rest);
    let mut notices = vec![Vec::new(); 4];
    let mut collect_suspicions = |cluster: &mut TestCluster| {
        (1..5)
            .zip(&mut notices)
            .for_each(|(observer, notices)| notices.extend(take_membership_notices(cluster, observer, 5)));
        notices.iter().filter(|notices| notices.contains(&MembershipNotice::Suspected { node })).count()
    };
    while collect_suspicions(&mut cluster) == 0 {
        cluster.run_for(Duration::from_millis(100));
    }
    cluster.heal();
    cluster.run_for(Duration::from_secs(60));
    collect_suspicions(&mut cluster);
    for notices in notices {
        assert!(!notices.contains(&MembershipNotice::Down { node }), "{notices:?}");
        assert_ne!(notices.last(), Some(&MembershipNotice::Suspected { node }), "{notices:?}");
    }
}

#[test]
fn refutation_is_sent_ahead_of_a_burst_of_other_rumours() {
    let mut cluster = cluster(20);
    let rank = Rank { admitted: Epoch(1), boot: Boot(9), denials: 0 };
    let suspicion = |id| Rumour { of: NodeId(id), rank, presence: MemberState::Suspect, by: NodeId(1) };
    cluster.hold(|to, body| to == 1 && matches!(body, Body::Membership(MembershipMessage::Ack { number: 77, .. })));
    let rumours = (2..=20).map(suspicion).collect();
    cluster.inject(1, 20, Body::Membership(MembershipMessage::Ping { number: 77, rumours }));
    let held = cluster.hold(|_, _| false);
    let Body::Membership(MembershipMessage::Ack { rumours, .. }) = &held[0].2.body else { unreachable!() };
    assert!(rumours.iter().any(|rumour| (rumour.of, rumour.presence) == (NodeId(20), MemberState::Alive)));
}

#[test]
fn requests_fail_at_once_while_their_replicas_are_down() {
    let mut cluster = cluster(3);
    cluster.partition(&[1], &[2, 3]);
    cluster.run_for(Duration::from_secs(120));
    for key in 0..20 {
        let response = cluster.execute(1, put(&format!("k{key}"), "v")).expect("no write is sent as a probe");
        assert_matches!(response.outcome, Outcome::Unavailable(_), "{response:?}");
    }
    cluster.heal();
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(cluster.put(1, "k", "v").outcome, Outcome::Stored);
}
