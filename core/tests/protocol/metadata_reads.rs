//! Tests of the work that needs only the metadata of records, and so reads no other value.

use std::assert_matches;

use super::gc::call;
use super::harness::{TestCluster, delete, get, key, put, with_ttl};
use quorate_core::io::effect::Outcome;
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::types::chain_update::STUBS;
use quorate_core::types::keyspace::{Consistency, Mode};
use quorate_core::types::row::RowKind;
use quorate_core::types::time::Duration;

const KEY: &str = "{p64}k";
const A_WHILE: Duration = Duration::from_secs(3);

fn get_metadata() -> KeyRequest {
    KeyRequest { command: Command::GetMetadata { context: None, newest_only: false }, ..get(KEY) }
}

/// Returns the values that all nodes have read since the last call.
fn take_values_read(cluster: &TestCluster) -> usize {
    cluster.hosts.values().map(|host| host.blobs.reads.take()).sum()
}

#[test]
fn read_of_metadata_and_delete_read_no_value() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register, Mode::Chain] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let ttl = if mode == Mode::Register { Lifetime::Forever } else { Lifetime::For(Duration::from_secs(100)) };
        call(&mut cluster, 1, with_ttl(put(KEY, "v"), ttl));
        cluster.run_for(A_WHILE);
        let whole = call(&mut cluster, 1, get(KEY));
        assert!(take_values_read(&cluster) > 0);

        for on in cluster.roles() {
            let read = call(&mut cluster, on, get_metadata());
            assert_matches!(read.outcome, Outcome::Values(_), "{mode:?}: {read:?}");
            assert_eq!((read.version, read.ttl.is_some()), (whole.version, whole.ttl.is_some()), "{mode:?}");
        }
        call(&mut cluster, 1, delete(KEY));
        cluster.run_for(A_WHILE);
        assert_eq!(call(&mut cluster, 1, get_metadata()).outcome, Outcome::Missing);
        assert_eq!(take_values_read(&cluster), 0, "{mode:?}");
    }
}

#[test]
fn read_of_metadata_stores_no_empty_value_on_a_lagging_replica() {
    for mode in [Mode::Lww, Mode::Siblings, Mode::Register] {
        let mut cluster = TestCluster::one_partition(mode, false);
        let [a, b, c, _] = cluster.roles();
        cluster.blocked_replay_key = Some(key(KEY));
        cluster.dropped_kind = Some("Store");
        call(&mut cluster, a, put(KEY, "v"));
        cluster.run_for(A_WHILE);
        cluster.dropped_kind = None;

        // This level would repair in the background.
        call(&mut cluster, a, KeyRequest { consistency: Consistency::One, ..get_metadata() });
        cluster.run_for(A_WHILE);
        assert_eq!([b, c].map(|id| cluster.stored_record(id, KEY)), [None; 2], "{mode:?}");

        // A quorum writes back.
        assert_matches!(call(&mut cluster, a, get_metadata()).outcome, Outcome::Values(_));
        let copies: Vec<_> = [b, c].into_iter().filter_map(|id| cluster.stored_record(id, KEY)).collect();
        assert!(!copies.is_empty() || mode != Mode::Register);
        assert!(copies.iter().all(|copy| !copy.has_empty_value()), "{mode:?}");
    }
}

#[test]
fn rejoin_reads_only_missed_values_and_scans_only_after_many_updates() {
    for updates in [3, STUBS + 1] {
        let mut cluster = TestCluster::one_partition(Mode::Chain, false);
        let [a, _, c, _] = cluster.roles();
        let name = |number: u64| format!("{KEY}{number}");
        (0..20).for_each(|number| drop(call(&mut cluster, a, put(&name(number), "old"))));
        cluster.run_for(A_WHILE);
        cluster.crash(c);
        call(&mut cluster, a, delete(&name(10)));
        cluster.run_until(|cluster| !cluster.is_settled(a));
        (0..updates).for_each(|number| drop(call(&mut cluster, a, put(&name(number % 3), "new"))));
        cluster.run_for(A_WHILE);

        take_values_read(&cluster);
        cluster.hosts.values_mut().for_each(|host| host.rows_scanned.clear());
        cluster.restart(c);
        cluster.run_until(|cluster| cluster.is_settled(a));

        let scanned: usize = cluster.hosts.values().filter_map(|host| host.rows_scanned.get(&RowKind::Data)).sum();
        assert_eq!((scanned > 0, take_values_read(&cluster)), (updates > STUBS, 3));
        (0..20).map(name).for_each(|k| assert_eq!(cluster.stored_record(c, &k), cluster.stored_record(a, &k)));
    }
}
