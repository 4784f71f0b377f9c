//! One member returns from an old copy of its disk after all members have lost power.

use std::assert_matches;

use super::chain_regions::{KEY, complete, running, serving, short_timeouts};
use super::harness::{TestCluster, get, put, value};
use quorate_core::io::effect::{FenceReason, Outcome};
use quorate_core::io::message::IdentityRefusal;
use quorate_core::storage::store::MapTree;
use quorate_core::types::config::Config;
use quorate_core::types::time::Duration;
use quorate_core::{IdentityStatus, Input};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster, a member at `position` in the key's chain, and a copy of its disk that lacks the key's last write.
///
/// The members have just saved each other's positions, and will not do so again for a few seconds.
fn with_old_copy(position: usize, config: Config) -> (TestCluster, u32, MapTree) {
    let mut cluster = running("aaa", 3, config);
    assert_eq!(complete(&mut cluster, 1, put(KEY, "old")), Outcome::Stored);
    cluster.run_for(SECOND + SECOND);

    let old = serving(&cluster, 1)[position];
    let copy = cluster.hosts[&old].disk.clone();
    assert_eq!(complete(&mut cluster, 1, put(KEY, "new")), Outcome::Stored);
    (cluster, old, copy)
}

fn restart_all(cluster: &mut TestCluster, old: u32, copy: MapTree) {
    cluster.ids().into_iter().for_each(|id| cluster.crash(id));
    cluster.drop_in_flight();
    cluster.hosts.get_mut(&old).unwrap().disk = copy;
    cluster.ids().into_iter().for_each(|id| cluster.restart(id));
}

/// Reads the key on every node for some seconds, and returns the number of answers.
fn read_only_new_values(cluster: &mut TestCluster) -> usize {
    let mut calls = Vec::new();
    for _ in 0..100 {
        calls.extend(cluster.ids().into_iter().map(|id| cluster.submit(id, get(KEY))));
        cluster.run_for(Duration::from_millis(50));
    }

    let responses = calls.iter().filter_map(|call| cluster.responses.get(call));
    let answers: Vec<_> = responses.filter(|it| !matches!(it.outcome, Outcome::Unavailable(_))).map(value).collect();
    assert!(answers.iter().all(|answer| answer == "new"), "{answers:?}");
    answers.len()
}

fn assert_refused(cluster: &TestCluster, id: u32) {
    assert_matches!(
        cluster.hosts[&id].node.standing(),
        IdentityStatus::Blank(FenceReason::Refused { reason: IdentityRefusal::StateLost { .. }, .. })
    );
}

#[test]
fn peers_that_had_time_to_save_a_later_position_refuse_the_old_disk() {
    for probe_interval in [SECOND, Duration::ZERO] {
        let (mut cluster, old, copy) = with_old_copy(0, Config { probe_interval, ..short_timeouts() });
        cluster.run_for(Duration::from_secs(10));
        restart_all(&mut cluster, old, copy);
        assert!(read_only_new_values(&mut cluster) > 0);
        assert_refused(&cluster, old);
    }
}

#[test]
fn peers_save_the_positions_at_an_orderly_stop() {
    let (mut cluster, old, copy) = with_old_copy(2, short_timeouts());
    cluster.ids().into_iter().for_each(|id| cluster.handle(id, Input::Stopping));
    cluster.deliver();
    assert!(cluster.hosts.values().all(|host| !host.node.is_saving_positions()));
    restart_all(&mut cluster, old, copy);
    cluster.run_for(SECOND);
    assert_refused(&cluster, old);
}

#[test]
fn member_that_lacks_a_committed_update_is_fenced_for_good() {
    for position in 0..3 {
        let (mut cluster, old, copy) = with_old_copy(position, short_timeouts());
        // The members write their checkpoints.
        cluster.run_for(Duration::from_millis(500));
        restart_all(&mut cluster, old, copy);
        assert!(read_only_new_values(&mut cluster) > 0);
        assert_matches!(cluster.hosts[&old].node.standing(), IdentityStatus::Blank(FenceReason::LacksUpdates { .. }));

        cluster.crash(old);
        cluster.restart(old);
        cluster.run_for(SECOND);
        assert_matches!(cluster.hosts[&old].node.standing(), IdentityStatus::Blank(_));
    }
}

#[test]
fn acknowledged_update_survives_although_no_disk_shows_its_commit() {
    for position in 0..3 {
        let (mut cluster, old, copy) = with_old_copy(position, short_timeouts());
        restart_all(&mut cluster, old, copy);
        assert!(read_only_new_values(&mut cluster) > 0);
        assert_eq!(complete(&mut cluster, old, put(KEY, "newer")), Outcome::Stored);
        assert_eq!(serving(&cluster, old).len(), 3);
    }
}
