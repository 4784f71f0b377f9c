//! SWIM failure detection tests.

use crate::harness::Cluster;
use quorate_core::io::effect::{MembershipNotice, Notice};
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn cluster(n: u32) -> Cluster {
    Cluster::with(n, Config { election_timeout: Duration::ZERO, ..Config::default() })
}

/// Takes all notices of node `observer`, and returns its membership notices about `subject`.
fn found(cluster: &mut Cluster, by: u32, of: u32) -> Vec<MembershipNotice> {
    let notices = std::mem::take(&mut cluster.hosts.get_mut(&by).unwrap().notices);
    let of = NodeId(of);
    let about = |notice: MembershipNotice| match notice {
        MembershipNotice::Suspected { node } | MembershipNotice::Down { node } | MembershipNotice::Alive { node } => {
            node == of
        }
    };
    let found = notices.into_iter().filter_map(|notice| match notice {
        Notice::Membership(notice) if about(notice) => Some(notice),
        _ => None,
    });
    found.collect()
}

#[test]
fn who_dies_is_suspected_then_down_and_alive_again_when_it_is_back() {
    let mut cluster = cluster(5);
    let node = NodeId(5);
    for _ in 0..3 {
        cluster.run_for(Duration::from_secs(20));
        (1..5).for_each(|by| assert_eq!(found(&mut cluster, by, 5), []));
        cluster.crash(5);
        cluster.run_for(Duration::from_secs(40));
        for by in 1..5 {
            let gone = [MembershipNotice::Suspected { node }, MembershipNotice::Down { node }];
            assert_eq!(found(&mut cluster, by, 5), gone, "n{by}");
        }
        cluster.restart(5);
        cluster.run_for(Duration::from_secs(20));
        (1..5).for_each(|by| assert_eq!(found(&mut cluster, by, 5), [MembershipNotice::Alive { node }], "n{by}"));
    }
}

#[test]
fn whoever_is_cut_off_from_one_other_alone_is_asked_through_the_rest() {
    let mut cluster = cluster(5);
    cluster.run_for(SECOND);
    cluster.cut(&[1], &[5]);
    cluster.run_for(Duration::from_secs(60));
    (2..5).for_each(|by| assert_eq!(found(&mut cluster, by, 5), []));
}

#[test]
fn two_halves_that_gave_each_other_up_find_each_other_again() {
    let mut cluster = cluster(6);
    cluster.run_for(SECOND);
    cluster.cut(&[1, 2, 3], &[4, 5, 6]);
    cluster.run_for(Duration::from_secs(60));
    assert!(found(&mut cluster, 1, 6).contains(&MembershipNotice::Down { node: NodeId(6) }));
    cluster.heal();
    cluster.run_for(Duration::from_secs(30));
    assert_eq!(found(&mut cluster, 1, 6), [MembershipNotice::Alive { node: NodeId(6) }]);
}

#[test]
fn after_everybody_has_restarted_nobody_is_taken_for_what_it_was() {
    let mut cluster = cluster(5);
    cluster.run_for(SECOND);
    cluster.crash(5);
    cluster.run_for(Duration::from_secs(40));
    (1..5).for_each(|by| assert_eq!(found(&mut cluster, by, 5).len(), 2));
    cluster.ids().into_iter().for_each(|id| cluster.crash(id));
    for id in cluster.ids() {
        cluster.restart(id);
    }
    cluster.run_for(Duration::from_secs(30));
    for by in 1..5 {
        let last = found(&mut cluster, by, 5).pop();
        assert!(matches!(last, None | Some(MembershipNotice::Alive { .. })), "n{by} {last:?}");
    }
}

#[test]
fn who_was_away_for_a_moment_denies_that_he_is_gone() {
    let mut cluster = cluster(5);
    let node = NodeId(5);
    cluster.run_for(SECOND);
    let rest: Vec<u32> = (1..5).collect();
    cluster.cut(&[5], &rest);
    let mut heard = vec![Vec::new(); 4];
    let mut listen = |cluster: &mut Cluster| {
        (1..5).zip(&mut heard).for_each(|(by, heard)| heard.extend(found(cluster, by, 5)));
        heard.iter().filter(|heard| heard.contains(&MembershipNotice::Suspected { node })).count()
    };
    while listen(&mut cluster) == 0 {
        cluster.run_for(Duration::from_millis(100));
    }
    cluster.heal();
    cluster.run_for(Duration::from_secs(60));
    listen(&mut cluster);
    for heard in heard {
        assert!(!heard.contains(&MembershipNotice::Down { node }), "{heard:?}");
        assert_ne!(heard.last(), Some(&MembershipNotice::Suspected { node }), "{heard:?}");
    }
}
