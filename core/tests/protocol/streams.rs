//! Streaming tests: the volume and the rate of a transfer, across crashes.

use super::harness::{TestCluster, delete, get, key, put};
use super::one_partition::BATCH_BYTES;
use quorate_core::cluster::{Change, PartitionChange, Step};
use quorate_core::io::input::KeyRequest;
use quorate_core::io::storage_op::StoreError;
use quorate_core::types::config::Config;
use quorate_core::types::id::{GroupId, NodeId, PartitionId};
use quorate_core::types::keyspace::{Consistency, Mode};
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;

const KEYS: usize = 600;
const VALUE_BYTES: usize = 100;
const KEYS_PER_BATCH: usize = BATCH_BYTES as usize / VALUE_BYTES;
const RATE: u64 = 10_000;

fn name(number: usize) -> String {
    format!("{{p64}}{number:03}")
}

/// Returns a cluster whose partition has started to move to the fourth node.
fn moving(mode: Mode) -> (TestCluster, [u32; 4]) {
    let mut cluster = TestCluster::one_partition_with(mode, false, Config { rebuild_rate: RATE, ..Config::default() });
    let roles @ [a, b, _, d] = cluster.roles();
    (0..KEYS).for_each(|number| drop(cluster.execute(a, put(&name(number), &"v".repeat(VALUE_BYTES)))));
    cluster.run_for(Duration::from_secs(1));
    cluster.move_to([a, b, d]);
    (cluster, roles)
}

fn run_until_copied(cluster: &mut TestCluster, target: u32, number: usize) {
    cluster.run_until(|cluster| cluster.stored_record(target, &name(number)).is_some());
}

/// Completes the move, and checks that the target has all keys and has stored at most `merges_max` records.
#[track_caller]
fn finish(mut cluster: TestCluster, merges_max: usize) {
    let [a, .., d] = cluster.roles();
    cluster.run_until(|cluster| cluster.is_settled(a));
    (0..KEYS).map(name).for_each(|k| assert_eq!(cluster.stored_record(d, &k), cluster.stored_record(a, &k), "{k}"));
    let merges = cluster.hosts[&d].merges;
    assert!((KEYS..=merges_max).contains(&merges), "{merges} records were stored");
    assert!(cluster.delivered.iter().all(|kind| kind.name() != "Hint"), "a record was sent by itself");
}

#[test]
fn transfer_keeps_its_rate_limit() {
    for mode in [Mode::Lww, Mode::Chain] {
        let (mut cluster, [a, ..]) = moving(mode);
        let millis = cluster.run_until(|cluster| cluster.is_settled(a));
        // A row has about 140 bytes with its key and version.
        assert!((7_500..11_000).contains(&millis), "{mode:?}: {millis} ms");
        finish(cluster, KEYS);
    }
}

#[test]
#[ignore = "slow"]
fn transfer_resumes_after_crashes_of_its_target() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Chain] {
        let (mut cluster, [.., d]) = moving(mode);
        for number in [200, 400] {
            run_until_copied(&mut cluster, d, number);
            // The next batch is lost with the process, after any write that precedes it.
            cluster.hosts.get_mut(&d).unwrap().is_storage_stalled = true;
            cluster.run_for(Duration::from_millis(250));
            cluster.complete_storage_before_merge(d);
            cluster.crash(d);
            cluster.restart(d);
        }
        finish(cluster, KEYS + 2 * KEYS_PER_BATCH);
    }
}

#[test]
fn stream_continues_from_another_source() {
    let (mut cluster, [a, b, _, d]) = moving(Mode::Lww);
    for (source, number) in [(a, 100), (b, 350)] {
        run_until_copied(&mut cluster, d, number);
        cluster.crash(source);
        run_until_copied(&mut cluster, d, number + 150);
        cluster.restart(source);
    }
    finish(cluster, KEYS);
}

#[test]
fn cursor_of_a_dropped_copy_is_not_reused() {
    for mode in [Mode::Lww, Mode::Chain] {
        let (mut cluster, [a, b, _, d]) = moving(mode);
        run_until_copied(&mut cluster, d, 200);
        cluster.change_partition(a, Step::Abort);
        cluster.run_until(|cluster| cluster.stored_record(d, &name(200)).is_none());
        cluster.move_to([a, b, d]);
        finish(cluster, 2 * KEYS);
    }
}

#[test]
fn aborted_chain_join_fetches_only_what_it_lacks() {
    let (mut cluster, [a, b, _, d]) = moving(Mode::Chain);
    cluster.hosts.get_mut(&d).unwrap().fails_cleanup = true;
    for number in [200, 400] {
        run_until_copied(&mut cluster, d, number);
        cluster.change_partition(a, Step::Abort);
        [number - 100, number + 100].into_iter().for_each(|number| drop(cluster.execute(a, put(&name(number), "new"))));
        cluster.run_for(Duration::from_secs(2));
        cluster.move_to([a, b, d]);
    }
    finish(cluster, KEYS + 2 * KEYS_PER_BATCH);
}

#[test]
fn joiner_that_cannot_read_its_cursor_keeps_the_rows_that_the_cursor_covers() {
    for error in [StoreError::Io, StoreError::Corrupt] {
        let (mut cluster, [a, b, _, d]) = moving(Mode::Chain);
        cluster.change_partition(a, Step::Abort);
        // A joiner that is behind the GC floor deletes all rows that it has no cursor for.
        cluster.hosts.values_mut().for_each(|host| host.node.set_gc_delay(Duration::from_secs(1)));
        cluster.execute(a, delete("{p64}gone"));
        cluster.run_until(|cluster| cluster.hosts[&a].node.gc_status().purged > 0);
        cluster.hosts.get_mut(&d).unwrap().fails_cleanup = true;
        cluster.move_to([a, b, d]);
        run_until_copied(&mut cluster, d, 200);
        cluster.change_partition(a, Step::Abort);
        cluster.run_for(Duration::from_secs(2));
        // The second join ends before it has stored anything.
        cluster.hosts.get_mut(&d).unwrap().failing_reads = Some((RowKind::Progress, error));
        cluster.dropped_kind = Some("Rows");
        cluster.move_to([a, b, d]);
        cluster.run_for(Duration::from_secs(2));
        cluster.change_partition(a, Step::Abort);
        cluster.run_for(Duration::from_secs(2));
        cluster.hosts.get_mut(&d).unwrap().failing_reads = None;
        cluster.dropped_kind = None;
        cluster.move_to([a, b, d]);
        finish(cluster, 2 * KEYS);
    }
}

#[test]
fn write_that_one_source_alone_holds_reaches_the_target() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, b, c, d] = cluster.roles();
    cluster.blocked_replay_key = Some(key(&name(0)));
    cluster.dropped_kind = Some("Store");
    cluster.execute(c, KeyRequest { consistency: Consistency::One, ..put(&name(0), "v") });
    cluster.run_for(Duration::from_secs(1));
    cluster.move_to([a, b, d]);
    cluster.run_for(Duration::from_secs(3));
    assert!(!cluster.is_settled(a));
    cluster.blocked_replay_key = None;
    cluster.run_until(|cluster| cluster.is_settled(a));
    assert!(cluster.stored_record(d, &name(0)).is_some());
}

/// Streams four partitions to a node that syncs every 20 ms. Returns the most syncs from one batch to the next.
fn longest_stream_gap(has_clients: bool) -> usize {
    const TARGET: u32 = 4;
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let state = cluster.hosts[&1].node.cluster().unwrap().clone();
    let is_elsewhere = |id: &PartitionId| state.replicas(GroupId(0), *id).replica_on(NodeId(TARGET)).is_none();
    let partitions: Vec<PartitionId> = (0..16).map(PartitionId).filter(is_elsewhere).collect();
    assert_eq!(partitions.len(), 4);
    let keys =
        (0..).map(|number| format!("k{number}")).filter(|k| is_elsewhere(&state.locate(&key(k)).unwrap().partition));
    keys.take(KEYS).for_each(|k| drop(cluster.execute(1, put(&k, &"v".repeat(VALUE_BYTES)))));
    cluster.run_for(Duration::from_secs(1));

    let step = Step::WriteBoth { replicas: [1, 2, TARGET].map(NodeId).into() };
    let moves =
        partitions.into_iter().map(|partition| PartitionChange { group: GroupId(0), partition, step: step.clone() });
    cluster.hosts.get_mut(&TARGET).unwrap().is_storage_stalled = true;
    cluster.propose(1, &Change::Partitions(moves.collect()));

    let mut merges = Vec::new();
    for _ in 0..100 {
        if has_clients {
            cluster.submit(TARGET, get("missing"));
        }
        cluster.run_for(Duration::from_millis(20));
        cluster.release_storage(TARGET);
        merges.push(cluster.hosts[&TARGET].merges);
    }
    assert_eq!(merges.last(), Some(&KEYS));
    merges.retain(|count| (1..KEYS).contains(count));
    merges.chunk_by(PartialEq::eq).map(<[_]>::len).max().unwrap()
}

#[test]
fn streams_pause_only_for_clients_and_pay_once_for_a_shared_sync() {
    let [idle, busy] = [false, true].map(longest_stream_gap);
    assert_eq!(idle, 1);
    // The share is a quarter, and the first four batches wait for the same sync.
    assert!((2..=5).contains(&busy), "{busy} syncs");
}
