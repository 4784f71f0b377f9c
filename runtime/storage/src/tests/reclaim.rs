//! Tests that the space of deleted and overwritten rows returns, and that reclaiming it changes no read.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_core::io::storage_op::{Step, StoreOp, StoreOutcome};
use quorate_core::storage::store::Tree;
use quorate_core::types::id::LogPosition;
use quorate_core::types::version::Content;
use xxhash_rust::xxh3::xxh3_64;

use super::manual_tree::{
    KEYS, KEYS_PER_PARTITION, LEVEL, ManualTree, RECLAIM, SURVEY, record, row, spare, table_bytes, value,
};
use crate::DiskEngine;
use crate::tests::{TestStore, test_each_engine};
use crate::tree::backend::{CompactionJob, Progress, SpareSpace};
use crate::tree::builtin::gradual_deletion::READER_WAIT;

fn run(harness: &mut TestStore, keys: Range<u64>, step: impl Fn(u64) -> Step) {
    for keys in keys.collect::<Vec<_>>().chunks(200) {
        keys.iter().for_each(|&key| assert_eq!(harness.submit(StoreOp::step(step(key))), None));
        harness.wait_for(keys.len());
    }
}

/// Returns a store with `KEYS` flushed values, and the size of its tables.
fn filled_store(engine: DiskEngine, folder: &Path) -> (TestStore, u64) {
    let (mut harness, _) = TestStore::open_with_engine(engine, folder);
    run(&mut harness, 0..KEYS, |key| Step::Merge { row: row(key), record: value(key, 400) });
    harness.store.flush_all().unwrap();
    let bytes = harness.store.stats().tree_bytes;
    assert!(bytes > KEYS * 400);
    (harness, bytes)
}

/// Polls an idle store until its tables have at most `bytes`.
fn wait_for_shrinking(harness: &mut TestStore, folder: &Path, bytes: u64) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while table_bytes(folder) > bytes {
        assert!(Instant::now() < deadline, "the tables have {} bytes instead of {bytes}", table_bytes(folder));
        harness.store.collect(&mut Vec::new()).unwrap();
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn stored_keys(harness: &mut TestStore) -> Vec<u64> {
    let is_stored = |key: &u64| match harness.submit(StoreOp::Read { row: row(*key) }) {
        Some(StoreOutcome::Found { value }) => value.is_some(),
        other => panic!("key {key}: {other:?}"),
    };
    (0..KEYS).filter(is_stored).collect()
}

test_each_engine!(
    idle_store_frees_deleted_values_and_then_their_tombstones,
    space_returns_after_a_crash_or_a_shutdown,
    idle_store_frees_a_partition_that_moved_away
);

fn idle_store_frees_deleted_values_and_then_their_tombstones(engine: DiskEngine) {
    let folder = tempfile::tempdir().unwrap();
    let (mut harness, before) = filled_store(engine, folder.path());
    run(&mut harness, 0..KEYS, |key| Step::Merge { row: row(key), record: record(2, Content::Tombstone) });
    // RocksDB sees a tombstone record as an ordinary overwrite.
    if engine == DiskEngine::Lsm {
        wait_for_shrinking(&mut harness, folder.path(), before / 4);
    }
    assert_eq!(stored_keys(&mut harness).len() as u64, KEYS, "tombstone records are rows like any other");
    run(&mut harness, 0..KEYS, |key| Step::Delete { row: row(key) });
    wait_for_shrinking(&mut harness, folder.path(), before / 40);
    assert_eq!(stored_keys(&mut harness), []);
}

fn space_returns_after_a_crash_or_a_shutdown(engine: DiskEngine) {
    for is_clean in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let (mut harness, before) = filled_store(engine, folder.path());
        run(&mut harness, 1..KEYS, |key| Step::Delete { row: row(key) });
        if is_clean {
            harness.store.flush_all().unwrap();
        }
        drop(harness);
        wait_for_shrinking(&mut TestStore::open_with_engine(engine, folder.path()).0, folder.path(), before / 20);
        assert_eq!(stored_keys(&mut TestStore::open_with_engine(engine, folder.path()).0), [0]);
    }
}

fn idle_store_frees_a_partition_that_moved_away(engine: DiskEngine) {
    let folder = tempfile::tempdir().unwrap();
    let (mut harness, before) = filled_store(engine, folder.path());
    run(&mut harness, 0..10, |_| Step::DeleteRange { range: row(1_000).range, after: None, bytes_max: 64 << 10 });
    // A rewrite may begin before the last deletion, whose rows are then too few for another: less than an eighth of the table.
    wait_for_shrinking(&mut harness, folder.path(), before * 7 / 8);
    assert_eq!(stored_keys(&mut harness), (0..1_000).chain(2_000..KEYS).collect::<Vec<_>>());
}

#[test]
fn overwritten_rows_are_freed_once_they_are_flushed() {
    let mut tree = ManualTree::filled(64 << 20);
    let before = tree.bytes();
    tree.write(0..KEYS, Some(400));
    assert_eq!(tree.step(SURVEY), Progress::Unchanged);

    tree.flush();
    assert_eq!(
        [SURVEY, RECLAIM, RECLAIM].map(|job| tree.step(job)),
        [Progress::FlushedGarbageFound, Progress::Changed, Progress::Unchanged]
    );
    assert!(tree.bytes() < before * 11 / 10);
    assert_eq!(tree.missing_keys(), []);
}

#[test]
fn scattered_deletions_need_the_space_of_one_table() {
    let mut tree = ManualTree::filled(128 << 10);
    let before = tree.bytes();
    let deleted = (0..KEYS).filter(|key| xxh3_64(&key.to_le_bytes()).is_multiple_of(2));
    tree.write(deleted.clone(), None);
    tree.flush();

    while tree.step(CompactionJob::Reclaim(spare(128 << 10))) == Progress::Changed {}
    assert!(tree.bytes() < before * 65 / 100, "{} of {before} bytes are left", tree.bytes());
    assert_eq!(tree.missing_keys(), deleted.collect::<Vec<_>>());
}

#[test]
fn rewrites_between_flushes_compactions_and_restarts_change_no_read() {
    let mut tree = ManualTree::filled(64 << 10);
    let mut model: BTreeMap<u64, u64> = (0..KEYS).map(|key| (key, 400)).collect();
    let mut rewrites = 0;
    for round in 0..24u64 {
        let random = |purpose: u64| xxh3_64(&(round << 32 | purpose).to_le_bytes());
        let first = random(0) % KEYS;
        let keys: Vec<u64> =
            (first..KEYS.min(first + random(1) % 1_500)).filter(|key| random(key + 9) % 4 > 0).collect();
        let bytes = (random(2) % 3 > 0).then_some(200 + 8 * round);
        model.retain(|key, _| keys.binary_search(key).is_err());
        model.extend(keys.iter().filter_map(|key| Some((*key, bytes?))));
        tree.write(keys.into_iter(), bytes);
        tree.flush();

        rewrites += (0..random(3) % 5).filter(|_| tree.step(RECLAIM) == Progress::Changed).count();
        match random(4) % 6 {
            0 => _ = tree.step(LEVEL),
            1 => tree = tree.reopen(),
            _ => {}
        }

        let read = |key: u64| Some((key, tree.tree.get(&row(key)).unwrap()?.record()?.value_bytes() as u64));
        assert_eq!((0..KEYS).filter_map(read).collect::<BTreeMap<_, _>>(), model, "round {round}");
        let scanned =
            (0..4).flat_map(|at| tree.tree.scan(row(at * KEYS_PER_PARTITION).range, None, u32::MAX).unwrap().rows);
        assert!(
            scanned.map(|(_, value)| value.record().unwrap().value_bytes() as u64).eq(model.values().copied()),
            "round {round}"
        );
    }
    assert!(rewrites >= 8, "{rewrites}");
}

#[test]
fn flush_during_a_rewrite_is_not_hidden_by_its_copy() {
    let mut tree = ManualTree::filled(64 << 20);
    tree.write(0..KEYS / 2, None);
    tree.flush();

    let backend = tree.tree.backend();
    let rewrite = std::thread::spawn(move || backend.compact(RECLAIM));
    let mut deleted = KEYS / 2;
    while !rewrite.is_finished() && deleted < KEYS {
        tree.write(deleted..deleted + 1, None);
        tree.flush();
        deleted += 1;
    }
    rewrite.join().unwrap();
    assert_eq!(tree.missing_keys(), (0..deleted).collect::<Vec<_>>());
}

#[test]
fn few_overwrites_and_deletions_cause_no_work() {
    let mut tree = ManualTree::filled(64 << 20);
    tree.write(0..KEYS / 5, Some(400));
    tree.write((0..KEYS).step_by(47), None);
    tree.flush();
    assert_eq!([SURVEY, RECLAIM].map(|job| tree.step(job)), [Progress::Unchanged; 2]);
}

#[test]
fn garbage_is_weighed_by_bytes() {
    let mut tree = ManualTree::filled(64 << 20);
    let before = tree.bytes();
    tree.write(2_000..2_002, Some(400_000));
    tree.flush();
    tree.write(2_000..2_002, None);
    tree.flush();
    assert_eq!(tree.step(RECLAIM), Progress::Changed);
    assert!(tree.bytes() < before + 10_000);
}

#[test]
fn dead_tables_are_dropped_without_spare_space_once_the_deletions_are_flushed() {
    let mut tree = ManualTree::filled(16 << 10);
    let deleted = (1_000..1_400).filter(|key| *key != 1_203);
    tree.write(deleted.clone(), None);
    let survey = CompactionJob::Survey(spare(0));
    assert_eq!([survey, RECLAIM].map(|job| tree.step(job)), [Progress::GarbageFound, Progress::Unchanged]);
    tree.flush();
    let before = tree.bytes();
    while tree.step(CompactionJob::Reclaim(spare(0))) == Progress::Changed {}
    assert!(before - tree.bytes() > 250 * 400, "{} of {before} bytes are left", tree.bytes());
    assert_eq!(tree.missing_keys(), deleted.collect::<Vec<_>>());
}

#[test]
fn table_of_deletion_markers_is_not_dropped() {
    let tree = ManualTree::filled(16 << 10);
    // Without the row `applied`, like the later tables of a large flush or compaction.
    for keys in [1_000..1_005, 1_005..1_100, 900..1_000] {
        tree.tree.backend().write(&mut keys.map(|key| (row(key).encode(), None)), LogPosition(20)).unwrap();
        tree.flush();
    }
    while tree.step(RECLAIM) == Progress::Changed {}
    assert_eq!(tree.missing_keys(), (900..1_100).collect::<Vec<_>>());
}

#[test]
fn rewrite_without_space_or_with_an_interruption_is_postponed_and_leaves_no_files() {
    let mut tree = ManualTree::filled(64 << 20);
    tree.write(0..KEYS / 2, None);
    tree.flush();
    let before = tree.bytes();
    assert_eq!(tree.step(CompactionJob::Reclaim(spare(before / 3))), Progress::Postponed);
    tree.tree.backend().set_interrupted(true);
    assert_eq!((tree.step(RECLAIM), tree.bytes()), (Progress::Postponed, before));
    tree.tree.backend().set_interrupted(false);
    assert_eq!([RECLAIM, RECLAIM].map(|job| tree.step(job)), [Progress::Changed, Progress::Unchanged]);
    assert!(tree.bytes() < before * 6 / 10);
    assert_eq!(tree.missing_keys(), (0..KEYS / 2).collect::<Vec<_>>());
}

#[test]
fn large_table_is_emptied_after_its_last_scan_has_ended() {
    let mut tree = ManualTree::filled(64 << 20);
    tree.write(0..KEYS, Some(2_000));
    tree.flush();
    let tables = fs::read_dir(tree.folder.path().join("tree/tables")).unwrap().map(|file| file.unwrap().path());
    let files = tables.map(|path| fs::File::open(path).unwrap());
    let bytes = |file: &fs::File| file.metadata().unwrap().len();
    let largest = files.max_by_key(bytes).unwrap();
    let scan = tree.tree.backend().scan(&row(0).encode(), &row(9).encode(), tree.tree.cut().unwrap()).unwrap();
    tree.write(0..KEYS, None);
    tree.flush();
    let began = Instant::now();
    while tree.step(RECLAIM) == Progress::Changed {}
    assert_eq!(scan.map(Result::unwrap).count(), 9);
    // A reader that outlasts the wait frees the file itself.
    let is_taken_over = began.elapsed() < READER_WAIT;
    while tree.bytes() > KEYS * 400 || is_taken_over && bytes(&largest) > 0 {
        assert!(began.elapsed() < Duration::from_secs(120), "{} bytes are left", bytes(&largest));
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn rewrite_keeps_the_markers_that_hide_rows_of_other_tables() {
    let mut tree = ManualTree::filled(64 << 20);
    tree.write(0..10, None);
    for _ in 0..2 {
        tree.write(10..100, Some(400));
        tree.flush();
    }
    assert_eq!(tree.step(CompactionJob::Reclaim(spare(1 << 20))), Progress::Changed);
    assert_eq!(tree.missing_keys(), (0..10).collect::<Vec<_>>());
}

#[test]
fn flushed_table_that_spans_all_others_is_rewritten_by_itself() {
    let mut tree = ManualTree::filled(64 << 10);
    let before = tree.bytes();
    for part in 0..3 {
        tree.write((part..KEYS).step_by(30), Some(1_200));
        tree.flush();
    }
    tree.write((0..KEYS).filter(|key| key % 30 < 3), None);
    tree.flush();

    while tree.step(CompactionJob::Reclaim(spare(64 << 10))) == Progress::Changed {}
    assert!(tree.bytes() < before + 40_000, "{} bytes instead of {before}", tree.bytes());
    assert!(tree.missing_keys().into_iter().eq((0..KEYS).filter(|key| key % 30 < 3)));
}

#[test]
fn full_disk_frees_a_small_share_of_garbage() {
    let mut tree = ManualTree::filled(64 << 20);
    let before = tree.bytes();
    tree.write((0..KEYS).filter(|key| xxh3_64(&key.to_le_bytes()).is_multiple_of(14)), None);
    tree.flush();

    let space = SpareSpace { is_disk_full: true, ..spare(before * 2) };
    assert_eq!(
        [RECLAIM, CompactionJob::Reclaim(space)].map(|job| tree.step(job)),
        [Progress::Unchanged, Progress::Changed]
    );
    assert!(tree.bytes() < before * 96 / 100);
}

#[test]
fn rows_that_level_0_overwrites_are_left_to_an_expected_merge_unless_space_is_short() {
    for (value_bytes, spare_bytes, expects_merge, progress) in [
        (Some(400), u64::MAX, true, Progress::Unchanged),
        (Some(400), u64::MAX, false, Progress::Changed),
        (Some(400), 100 << 20, true, Progress::Changed),
        (None, u64::MAX, true, Progress::Changed),
    ] {
        let mut tree = ManualTree::filled(64 << 20);
        tree.write(0..KEYS, value_bytes);
        tree.flush();
        let space = SpareSpace { expects_merge, ..spare(spare_bytes) };
        assert_eq!(tree.step(CompactionJob::Reclaim(space)), progress, "{value_bytes:?} {space:?}");
    }
}
