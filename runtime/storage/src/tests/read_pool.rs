//! Tests of a store with a read pool: the caller's thread reads nothing from the disk, and results stay current.

use std::assert_matches;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_core::io::storage_op::{Step, StepOutcome, StoreOp, StoreOutcome};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::RowValue;
use quorate_core::types::version::{Content, Expiry, Hlc, Record, Version, VersionedValue};
use tempfile::TempDir;

use crate::Wake;
use crate::tests::{TestStore, merge, row};

/// The number of stored keys. Their records exceed the record cache.
const KEYS: u64 = 400;

fn ticks(ticks: u64) -> Hlc {
    Hlc::from_ticks(ticks).unwrap()
}

/// Returns a record that was written at `at` and expires at `1_000 + at`.
fn record(at: u64) -> Record {
    let version = Version { hlc: ticks(at), ..Version::ABSENT };
    let expiry = Some(Box::new(Expiry { said: ticks(at), ends: Some(ticks(1_000 + at)) }));
    Record::Stamped(VersionedValue { version, content: Content::Value(vec![1; 500].into()), expiry })
}

/// Returns a store with a read pool and cold caches, whose keys are all in tables.
fn cold_store() -> (TestStore, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let (mut rig, _) = TestStore::open(folder.path());
    run(&mut rig, (0..KEYS).map(|name| merge(name, record(10))));
    rig.store.flush_all().unwrap();
    drop(rig);
    let (mut rig, _) = TestStore::open(folder.path());
    let wake: Wake = Arc::new(|| {});
    rig.store.start_read_pool(NonZeroUsize::new(4).unwrap(), &wake).unwrap();
    (rig, folder)
}

/// Runs operations concurrently, and returns their outcomes in the order of completion.
fn run(rig: &mut TestStore, operations: impl IntoIterator<Item = StoreOp>) -> Vec<StoreOutcome> {
    let submitted: Vec<Option<StoreOutcome>> = operations.into_iter().map(|op| rig.submit(op)).collect();
    let pending = submitted.iter().filter(|outcome| outcome.is_none()).count();
    let (mut completed, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(60));
    while completed.len() < pending {
        rig.store.commit(true, &mut completed).unwrap();
        rig.store.collect(&mut completed).unwrap();
        assert!(Instant::now() < deadline, "only {} of {pending} operations completed", completed.len());
        std::thread::sleep(Duration::from_micros(100));
    }
    submitted.into_iter().flatten().chain(completed.into_iter().map(|(_, outcome)| outcome)).collect()
}

fn found(record: Option<Record>) -> StoreOutcome {
    StoreOutcome::Found { value: record.map(RowValue::Record) }
}

#[test]
fn read_that_misses_the_cache_completes_later_and_fills_it() {
    let (mut rig, _folder) = cold_store();
    assert_eq!(run(&mut rig, [StoreOp::Read { row: row(1) }]), [found(Some(record(10)))]);
    assert_eq!(run(&mut rig, [StoreOp::Read { row: row(KEYS) }]), [found(None)]);
    assert_eq!(rig.submit(StoreOp::Read { row: row(1) }), Some(found(Some(record(10)))));
    let reads = rig.store.disk_reads();
    assert_eq!((reads.in_pool, reads.blocking), (2, 0));
}

#[test]
fn writes_read_nothing_from_the_disk_on_the_callers_thread() {
    let range = row(0).range;
    let expire = Step::Expire { range, by: ticks(1_010), bytes_max: 1 << 20 };
    let clear = Step::DeleteRange { range, after: None, bytes_max: 1 << 20 };
    for (what, operations, keys_left) in [
        ("one merge", vec![merge(1, record(20))], KEYS),
        ("many merges", (KEYS - 40..KEYS + 40).map(|name| merge(name, record(20))).collect(), KEYS + 40),
        ("a delete", vec![StoreOp::step(Step::Delete { row: row(1) })], KEYS - 1),
        ("an expiry", vec![StoreOp::step(expire)], 0),
        ("a range deletion", vec![StoreOp::step(clear)], 0),
    ] {
        let (mut rig, _folder) = cold_store();
        let outcomes = run(&mut rig, operations);
        assert!(outcomes.iter().all(|outcome| matches!(outcome, StoreOutcome::Applied { .. })), "{what}");
        assert_eq!((rig.store.keys(), rig.store.expiring_keys().count()), (keys_left, keys_left), "{what}");
        let reads = rig.store.disk_reads();
        assert!(reads.in_pool > 0 && reads.blocking == 0, "{what}: {reads:?}");
    }
}

#[test]
fn miss_after_many_cached_writes_is_read_in_the_pool_too() {
    for misses in [1, 40] {
        let (mut rig, _folder) = cold_store();
        (20..40).for_each(|at| drop(run(&mut rig, [merge(0, record(at))])));
        for outcome in run(&mut rig, (1..=misses).map(|name| merge(name, record(5)))) {
            let StoreOutcome::Applied { done, .. } = outcome else { panic!("{outcome:?}") };
            assert_eq!(done.first, StepOutcome::Merged { old: record(10).summary(), new: record(10).summary() });
        }
        let reads = rig.store.disk_reads();
        assert_eq!((reads.in_pool, reads.blocking), (1 + misses, 0));
    }
}

#[test]
fn merge_does_not_use_a_prefetched_row_that_an_earlier_batch_replaced() {
    let (mut rig, _folder) = cold_store();
    // A deleted row is not in the record cache, and most of the others have left it by the next batch.
    run(&mut rig, [StoreOp::step(Step::Delete { row: row(0) })]);
    assert_eq!(run(&mut rig, [StoreOp::Read { row: row(0) }]), [found(None)]);
    run(&mut rig, (1..KEYS).map(|name| merge(name, record(30))));
    for outcome in run(&mut rig, (1..KEYS).map(|name| merge(name, record(20)))) {
        let StoreOutcome::Applied { done, .. } = outcome else { panic!("{outcome:?}") };
        assert_eq!(done.first, StepOutcome::Merged { old: record(30).summary(), new: record(30).summary() });
    }
}

#[test]
fn new_keys_are_read_from_memory_and_evict_no_cached_record() {
    let (mut rig, _folder) = cold_store();
    run(&mut rig, [merge(1, record(20))]);
    run(&mut rig, (KEYS..3 * KEYS).map(|name| merge(name, record(20))));
    rig.store.flush_all().unwrap();
    run(&mut rig, [merge(3 * KEYS, record(20))]);
    let reads = [1, 3 * KEYS, 3 * KEYS - 1].map(|name| rig.submit(StoreOp::Read { row: row(name) }));
    assert_eq!(reads, [Some(found(Some(record(20)))), Some(found(Some(record(20)))), None]);
}

#[test]
fn sorted_merges_see_the_stored_rows_and_read_no_others() {
    // The second range has too many stored rows for one scan.
    for (names, reads) in [((395..415).collect::<Vec<u64>>(), 8), ((100..400).step_by(15).collect(), 20)] {
        let (mut rig, _folder) = cold_store();
        let merges = names.iter().map(|name| Step::Merge { row: row(*name), record: record(5) });
        let outcomes = run(&mut rig, [StoreOp::Apply { steps: NonEmpty::of(merges.collect()).unwrap() }]);
        assert_matches!(outcomes[..], [StoreOutcome::Applied { .. }]);
        // The keys of 4, 40 and 41 sort among these.
        assert!(rig.store.disk_reads().in_pool == reads && rig.store.disk_reads().blocking == 0);
        for name in names {
            let expected = record(if name < KEYS { 10 } else { 5 });
            assert_eq!(run(&mut rig, [StoreOp::Read { row: row(name) }]), [found(Some(expected))], "key {name}");
        }
    }
}
