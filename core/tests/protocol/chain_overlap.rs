//! Overlapped syncs: members store an update while the head does, and drop it if the head loses it.

use super::chain_regions::{KEY, bootstrapped, complete, exclude, increment, running, serving, short_timeouts};
use super::harness::{TestCluster, get, put, value};
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::effect::Outcome;
use quorate_core::io::message::Body;
use quorate_core::types::chain_update::Update;
use quorate_core::types::row::{RowKind, RowValue};
use quorate_core::types::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster and the members of the key's chain.
fn chain() -> (TestCluster, [u32; 3]) {
    let cluster = running("aaa", 3, short_timeouts());
    let members = serving(&cluster, 1).try_into().unwrap();
    (cluster, members)
}

fn stall(cluster: &mut TestCluster, id: u32) {
    cluster.hosts.get_mut(&id).unwrap().is_storage_stalled = true;
}

fn release(cluster: &mut TestCluster, id: u32) {
    cluster.hosts.get_mut(&id).unwrap().is_storage_stalled = false;
    cluster.release_storage(id);
    cluster.deliver();
}

fn restart(cluster: &mut TestCluster, id: u32) {
    cluster.crash(id);
    cluster.restart(id);
    cluster.deliver();
}

fn stored_updates(cluster: &TestCluster, id: u32) -> usize {
    let is_update = |value: &RowValue| matches!(value, RowValue::Bytes(bytes) if Update::decode(bytes).is_some());
    cluster.hosts[&id].disk.of_kind(RowKind::Chain).filter(|(_, _, value)| is_update(value)).count()
}

/// Makes the head lose two updates that the other members have stored.
fn lose_updates(cluster: &mut TestCluster, [head, _, tail]: [u32; 3]) {
    stall(cluster, head);
    cluster.submit(head, put(KEY, "7"));
    cluster.submit(head, increment());
    cluster.deliver();
    assert_eq!(stored_updates(cluster, tail), 2);
    restart(cluster, head);
}

fn read(cluster: &mut TestCluster, on: u32) -> String {
    let call = cluster.submit(on, get(KEY));
    cluster.run_for(SECOND);
    value(&cluster.responses[&call])
}

#[test]
fn write_waits_for_each_disk_but_not_for_one_after_another() {
    for slowest in 0..3 {
        let (mut cluster, members) = chain();
        members.iter().for_each(|id| stall(&mut cluster, *id));
        let call = cluster.submit(members[0], put(KEY, "v"));
        cluster.deliver();
        for id in members.into_iter().filter(|id| *id != members[slowest]) {
            cluster.release_storage(id);
            cluster.deliver();
        }
        assert!(!cluster.responses.contains_key(&call));
        // All disks stay stalled, so no member can have written a second time.
        cluster.release_storage(members[slowest]);
        cluster.deliver();
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    }
}

#[test]
fn nothing_is_sent_early_across_regions_or_for_a_large_value() {
    let large = "v".repeat(5_000);
    for (mut cluster, value) in [(running("abc", 3, short_timeouts()), "v"), (chain().0, &large)] {
        let members = serving(&cluster, 1);
        stall(&mut cluster, members[0]);
        let call = cluster.submit(members[0], put(KEY, value));
        cluster.deliver();
        assert_eq!(stored_updates(&cluster, members[1]), 0);
        release(&mut cluster, members[0]);
        assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    }
}

#[test]
fn updates_that_the_head_lost_are_replaced_on_running_and_restarted_members() {
    // At version 4, a restarted successor keeps them; see the next test.
    for (version, restarted) in [(3, &[][..]), (3, &[1]), (3, &[2]), (3, &[2, 1]), (4, &[]), (4, &[2])] {
        let mut cluster = bootstrapped("aaa", 3, short_timeouts(), ClusterVersion(version));
        cluster.run_for(SECOND);
        let members = serving(&cluster, 1).try_into().unwrap();
        lose_updates(&mut cluster, members);
        restarted.iter().for_each(|at| restart(&mut cluster, members[*at]));
        cluster.run_for(Duration::from_millis(200));
        assert_eq!(complete(&mut cluster, members[0], put(KEY, "new")), Outcome::Stored);
        for id in members {
            assert_eq!((stored_updates(&cluster, id), read(&mut cluster, id)), (1, "new".into()), "{restarted:?}");
        }
        assert_eq!(serving(&cluster, 1), members);
    }
}

#[test]
fn head_leaves_if_a_restarted_successor_has_the_updates_that_it_lost() {
    for restarted in [&[1][..], &[2, 1]] {
        let (mut cluster, members) = chain();
        lose_updates(&mut cluster, members);
        restarted.iter().for_each(|at| restart(&mut cluster, members[*at]));
        cluster.run_for(Duration::from_secs(3));

        // The successor cannot tell them from acknowledged ones.
        let serving = serving(&cluster, 1);
        assert_eq!((serving[0], serving.len()), (members[1], 3), "{restarted:?}");
        assert_eq!(members.map(|id| read(&mut cluster, id)), ["8"; 3], "{restarted:?}");
    }
}

#[test]
fn updates_that_the_head_lost_are_never_read_and_are_deleted_in_an_idle_chain() {
    let (mut cluster, members @ [_, _, tail]) = chain();
    let missing = read(&mut cluster, tail);
    lose_updates(&mut cluster, members);
    assert_eq!(read(&mut cluster, tail), missing);
    cluster.run_for(short_timeouts().request_timeout + SECOND);
    assert_eq!(members.map(|id| stored_updates(&cluster, id)), [0; 3]);
}

#[test]
fn new_head_does_not_sequence_over_its_early_updates() {
    let (mut cluster, members @ [head, middle, tail]) = chain();
    lose_updates(&mut cluster, members);
    cluster.run_for(Duration::from_millis(200));
    exclude(&mut cluster, head);
    cluster.deliver();
    cluster.crash(head);
    assert_eq!(complete(&mut cluster, middle, put(KEY, "new")), Outcome::Stored);
    restart(&mut cluster, middle);
    cluster.run_for(SECOND);
    assert_eq!([middle, tail].map(|id| read(&mut cluster, id)), ["new"; 2]);
}

#[test]
fn acknowledged_update_survives_a_restart_of_all_members_without_the_head() {
    let (mut cluster, [head, middle, tail]) = chain();
    stall(&mut cluster, head);
    let call = cluster.submit(head, put(KEY, "v"));
    cluster.deliver();
    release(&mut cluster, head);
    assert_eq!(cluster.responses[&call].outcome, Outcome::Stored);
    [head, middle, tail].into_iter().for_each(|id| cluster.crash(id));
    [tail, middle].into_iter().for_each(|id| cluster.restart(id));
    cluster.run_for(Duration::from_secs(3));
    assert_eq!((serving(&cluster, tail), read(&mut cluster, tail)), (vec![middle, tail], "v".into()));
}

#[test]
fn early_update_does_not_extend_the_history_of_another_process() {
    let (mut cluster, members @ [head, _, tail]) = chain();
    lose_updates(&mut cluster, members);
    cluster.run_for(Duration::from_millis(200));
    stall(&mut cluster, head);
    for _ in 0..3 {
        cluster.submit(head, put(KEY, "new"));
    }
    cluster.hold(|_, body| matches!(body, Body::Overlap(_)));
    cluster.deliver();
    assert_eq!(cluster.hold(|_, _| false).len(), 6);
    cluster.deliver();
    assert_eq!(stored_updates(&cluster, tail), 2);
}
