//! Read error tests: a failed read is taken neither for a missing record nor, if it is transient, for a damaged copy.

use super::clocks::{store_as_repair, store_for};
use super::harness::{TestCluster, get, scripted_config, value};
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::io::storage_op::StoreError;
use quorate_core::types::chain_update::{Attempt, Edit};
use quorate_core::types::config::Config;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_core::types::limits::{Limit, Limits};
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;
use quorate_core::types::version::Version;

const A_WHILE: Duration = Duration::from_secs(5);
const CHAIN_KEY: &str = "cas/k";

fn fail_reads(cluster: &mut TestCluster, ids: &[u32], failing: Option<(RowKind, StoreError)>) {
    ids.iter().for_each(|id| cluster.hosts.get_mut(id).unwrap().failing_reads = failing);
}

/// Returns a chain write that needs the key's current value.
fn swap() -> KeyRequest {
    let attempt = Attempt { tells: true, ..Attempt::unconditional(Edit::Put("new".into())) };
    KeyRequest { command: Command::Attempt(attempt), ..get(CHAIN_KEY) }
}

/// Returns a cluster whose chain key is stored in the data rows of all members.
fn cluster_with_chain_key() -> TestCluster {
    let mut cluster = TestCluster::with_raft(3);
    cluster.run_for(Duration::from_secs(1));
    cluster.put(1, CHAIN_KEY, "old");
    cluster.run_for(Duration::from_secs(1));
    cluster
}

#[test]
fn hint_stays_until_its_record_can_be_read() {
    for error in [StoreError::Io, StoreError::Corrupt] {
        let mut cluster = TestCluster::new(3);
        cluster.partition(&[3], &[1, 2]);
        cluster.put(1, "k", "v");
        cluster.run_for(A_WHILE);
        fail_reads(&mut cluster, &[1], Some((RowKind::Data, error)));
        cluster.heal();
        cluster.run_for(A_WHILE);
        assert_eq!(cluster.hosts[&1].disk.count(RowKind::Missed), 1, "{error}");
        fail_reads(&mut cluster, &[1], None);
        cluster.run_for(A_WHILE);
        assert!(cluster.stored_record(3, "k").is_some() && cluster.hosts[&1].node.hints().is_empty(), "{error}");
    }
}

#[test]
fn holder_that_cannot_read_its_hints_lets_another_replay() {
    let mut cluster = TestCluster::with(3, Config { repair_interval: Duration::ZERO, ..scripted_config() });
    cluster.hosts.get_mut(&3).unwrap().node.set_limits(Limits::with(&[(Limit::HintSenders, 1)]));
    cluster.partition(&[3], &[1, 2]);
    cluster.put(1, "first", "v");
    cluster.put(2, "second", "v");
    cluster.run_for(A_WHILE);

    // Node 1 takes the only grant, and offers its hint again and again.
    fail_reads(&mut cluster, &[1], Some((RowKind::Missed, StoreError::Io)));
    cluster.heal();
    cluster.partition(&[3], &[2]);
    cluster.run_for(A_WHILE);

    cluster.heal();
    cluster.run_for(A_WHILE);
    assert!(cluster.stored_record(3, "first").is_none());
    assert!(cluster.stored_record(3, "second").is_some());
}

#[test]
fn fallback_keeps_the_only_copy_while_it_cannot_read_it() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, true);
    let [a, b, c, fallback] = cluster.roles();
    let first = cluster.put(a, "{p64}k", "first").version;
    cluster.run_for(A_WHILE);
    fail_reads(&mut cluster, &[fallback], Some((RowKind::Hint, StoreError::Io)));
    let newer = Version { hlc: first.hlc.successor(), ..first };
    store_for(&mut cluster, (fallback, [a, b, c].map(NodeId).to_vec()), "{p64}k", newer, "only copy");
    cluster.run_for(A_WHILE);
    assert_eq!(cluster.hosts[&fallback].disk.count(RowKind::Hint), 1);
    fail_reads(&mut cluster, &[fallback], None);
    cluster.run_for(A_WHILE);
    assert_eq!(value(&cluster.get(a, "{p64}k")), "only copy");
    assert_eq!(cluster.hosts[&fallback].disk.count(RowKind::Hint), 0);
}

#[test]
fn partition_is_compared_again_after_transient_errors() {
    for is_loading_hashes in [false, true] {
        let config = Config { repair_interval: Duration::from_secs(1), ..scripted_config() };
        let mut cluster = TestCluster::with(3, config);
        let first = cluster.put(1, "k", "first").version;
        fail_reads(&mut cluster, &[1], Some((RowKind::Data, StoreError::Io)));
        store_as_repair(&mut cluster, 1, "k", Version { hlc: first.hlc.successor(), ..first }, "second");
        if is_loading_hashes {
            cluster.restart(1);
        }
        cluster.run_for(A_WHILE);
        fail_reads(&mut cluster, &[1], None);
        cluster.run_for(A_WHILE + A_WHILE);
        assert_eq!(cluster.stored_record(2, "k"), cluster.stored_record(1, "k"), "{is_loading_hashes}");
    }
}

#[test]
fn move_completes_after_its_target_failed_to_load_its_hashes() {
    let mut cluster = TestCluster::one_partition(Mode::Lww, false);
    let [a, b, _, d] = cluster.roles();
    cluster.put(a, "{p64}k", "v");
    cluster.restart(d);
    cluster.run_for(A_WHILE);
    // The stored leaves are index rows, which have this kind.
    fail_reads(&mut cluster, &[d], Some((RowKind::Index, StoreError::Io)));
    cluster.move_to([a, b, d]);
    cluster.run_for(A_WHILE);
    assert!(!cluster.is_settled(a), "the rebuild waits for the hashes");
    fail_reads(&mut cluster, &[d], None);
    cluster.run_until(|cluster| cluster.is_settled(a));
}

#[test]
fn chain_serves_again_after_transient_errors_on_all_members() {
    for (kind, request) in [(RowKind::Data, get(CHAIN_KEY)), (RowKind::Data, swap()), (RowKind::Chain, get(CHAIN_KEY))]
    {
        let mut cluster = cluster_with_chain_key();
        fail_reads(&mut cluster, &[1, 2, 3], Some((kind, StoreError::Io)));
        if kind == RowKind::Chain {
            (1..=3).for_each(|id| cluster.restart(id));
        }
        for on in 1..=3 {
            cluster.submit(on, request.clone());
            cluster.run_for(A_WHILE);
        }
        fail_reads(&mut cluster, &[1, 2, 3], None);
        cluster.run_for(A_WHILE);
        let written = cluster.put(1, CHAIN_KEY, "last");
        assert_eq!((written.outcome, written.acks), (Outcome::Stored, 3), "{kind:?}, {request:?}");
        assert_eq!(value(&cluster.get(2, CHAIN_KEY)), "last");
    }
}

#[test]
fn queued_write_completes_after_one_failed_read() {
    let mut cluster = cluster_with_chain_key();
    let head = cluster.replicas(CHAIN_KEY)[0];
    fail_reads(&mut cluster, &[head], Some((RowKind::Data, StoreError::Io)));
    let call = cluster.submit(head, swap());
    fail_reads(&mut cluster, &[head], None);
    cluster.run_for(Duration::from_millis(200));
    let response = &cluster.responses[&call];
    assert_eq!((&response.outcome, response.acks), (&Outcome::Changed { before: Some("old".into()) }, 3));
}

#[test]
fn head_whose_reads_keep_failing_is_replaced() {
    let mut cluster = cluster_with_chain_key();
    let head = cluster.replicas(CHAIN_KEY)[0];
    fail_reads(&mut cluster, &[head], Some((RowKind::Data, StoreError::Io)));
    let call = cluster.submit(head % 3 + 1, KeyRequest { timeout: Some(A_WHILE), ..swap() });
    cluster.run_for(A_WHILE);
    assert_eq!(cluster.responses[&call].outcome, Outcome::Changed { before: Some("old".into()) });
}

/// Starts to move the first replica to the fourth node, while the replica at index `damaged` cannot read its data.
/// Only that one has the key `{p64}single`.
fn move_with_failing_source(damaged: usize, error: StoreError, sloppy: bool) -> (TestCluster, [u32; 4]) {
    let mut cluster = TestCluster::one_partition(Mode::Lww, sloppy);
    let roles @ [a, b, c, target] = cluster.roles();
    let version = cluster.put(a, "{p64}k", "v").version;
    store_as_repair(&mut cluster, roles[damaged], "{p64}single", version, "v");
    cluster.run_for(A_WHILE);

    fail_reads(&mut cluster, &[roles[damaged]], Some((RowKind::Data, error)));
    cluster.move_to([target, b, c]);
    (cluster, roles)
}

#[test]
fn move_ends_without_a_source_that_stays_after_a_wait() {
    let (mut cluster, [.., target]) = move_with_failing_source(1, StoreError::Corrupt, false);
    let millis = cluster.run_until(|cluster| cluster.is_settled(target));
    assert!(Duration::from_millis(millis) > A_WHILE, "{millis}");
    assert!(cluster.stored_record(target, "{p64}k").is_some());
}

#[test]
fn corrupt_replica_yields_to_the_move_that_replaces_it() {
    let (mut cluster, [.., target]) = move_with_failing_source(0, StoreError::Corrupt, false);
    cluster.run_for(Duration::from_secs(20));
    assert!(!cluster.is_settled(target), "the host may still report the rows as lost");
    cluster.run_until(|cluster| cluster.is_settled(target));
    assert!(cluster.stored_record(target, "{p64}k").is_some());
}

#[test]
fn move_waits_for_the_replaced_replica_after_transient_errors_or_with_sloppy_quorums() {
    for (error, sloppy) in [(StoreError::Io, false), (StoreError::Corrupt, true)] {
        let (mut cluster, [replaced, .., target]) = move_with_failing_source(0, error, sloppy);
        cluster.run_for(Duration::from_secs(30));
        assert!(!cluster.is_settled(target), "{error}");

        fail_reads(&mut cluster, &[replaced], None);
        cluster.run_until(|cluster| cluster.is_settled(target));
        assert!(cluster.stored_record(target, "{p64}single").is_some(), "{error}");
    }
}
