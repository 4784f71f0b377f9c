//! Tests that the space of deleted and overwritten rows returns, and that reclaiming it changes no read.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lsm_tree::{AbstractTree, SeqNo};
use quorate_node::io::storage_op::{Step, StoreOp, StoreOutcome};
use quorate_node::storage::store::{Tree, TreeBatch};
use quorate_node::types::id::{GroupId, LogPosition, PartitionId};
use quorate_node::types::row::{Row, RowRange, RowValue};
use quorate_node::types::version::{Content, Hlc, Record, Version};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use crate::DiskEngine;
use crate::alarms::Alarms;
use crate::tests::{TestStore, test_each_engine};
use crate::tree::backend::{CompactionJob, Progress};
use crate::tree::builtin::MemtableKind;
use crate::tree::builtin::gradual_deletion::READER_WAIT;
use crate::tree::lsm::{LsmOptions, LsmTree};

const KEYS: u64 = 4_000;
const KEYS_PER_PARTITION: u64 = 1_000;
const SURVEY: CompactionJob = CompactionJob::Survey { spare_bytes: u64::MAX };
const RECLAIM: CompactionJob = CompactionJob::Reclaim { spare_bytes: u64::MAX };

fn row(key: u64) -> Row {
    RowRange::data(GroupId(0), PartitionId((key / KEYS_PER_PARTITION) as u16)).row(format!("key{key:06}").into())
}

fn record(ticks: u64, content: Content) -> Record {
    Record::versioned(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }, content)
}

/// Returns a record with an incompressible value.
fn value(key: u64, bytes: u64) -> Record {
    let words = (0..bytes / 8).flat_map(|word| xxh3_64(&(key << 32 | word).to_le_bytes()).to_le_bytes());
    record(1, Content::Value(words.collect::<Bytes>()))
}

/// Measures the files, because a table that the tree no longer lists may still be on the disk.
fn table_bytes(folder: &Path) -> u64 {
    let list = |name| fs::read_dir(folder.join(name)).into_iter().flatten().flatten();
    let files = list("tree/tables").chain(list("tree").filter(|file| file.path().extension() == Some("sst".as_ref())));
    files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}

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
        harness.store.collect_completions(&mut Vec::new()).unwrap();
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

/// A tree whose compaction steps the test runs itself.
struct ManualTree {
    tree: LsmTree,
    alarms: Alarms,
    folder: TempDir,
}

impl ManualTree {
    fn open(folder: TempDir) -> Self {
        let alarms = Alarms::default();
        let options = LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
        let tree = LsmTree::open_builtin(&folder.path().join("tree"), &options, MemtableKind::Own, &alarms).unwrap();
        Self { tree, alarms, folder }
    }

    fn reopen(self) -> Self {
        drop(self.tree);
        Self::open(self.folder)
    }

    /// Creates a tree with `KEYS` values in tables of about `table_bytes`.
    fn filled(table_bytes: u64) -> Self {
        let mut filled = Self::open(tempfile::tempdir().unwrap());
        filled.write(0..KEYS, Some(400));
        filled.flush();
        filled.tree.inner().major_compact(table_bytes, SeqNo::MAX).unwrap();
        filled.reopen()
    }

    fn write(&mut self, keys: impl Iterator<Item = u64>, bytes: Option<u64>) {
        let rows = keys.map(|key| (row(key), bytes.map(|bytes| RowValue::Record(value(key, bytes))))).collect();
        let applied = LogPosition(self.tree.cut().unwrap().0 + 10);
        self.tree.apply(TreeBatch { rows, applied, keys_more: 0 }).unwrap();
    }

    fn flush(&self) {
        self.tree.flush(self.tree.cut().unwrap()).unwrap();
    }

    fn step(&self, job: CompactionJob) -> Progress {
        let progress = self.tree.backend().compact(job, self.tree.cut().unwrap());
        assert_eq!(self.alarms.active(), []);
        progress
    }

    fn bytes(&self) -> u64 {
        table_bytes(self.folder.path())
    }

    fn missing_keys(&self) -> Vec<u64> {
        (0..KEYS).filter(|key| self.tree.get(&row(*key)).unwrap().is_none()).collect()
    }
}

#[test]
fn reads_and_writes_do_not_wait_while_the_library_installs_tables() {
    let mut tree = ManualTree::filled(16 << 10);
    tree.write(5..7, None);
    tree.flush();
    let (library, backend) = (tree.tree.inner(), tree.tree.backend());
    let _installing = library.get_version_history_lock();
    let (done, finished) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        tree.write(7..8, None);
        assert!(backend.memtable_bytes() > 0 && backend.rotate_memtable());
        assert!(backend.table_bytes() > 0 && backend.overlapping_tables() == 1);
        assert_eq!(backend.scan(&row(0).encode(), &row(9).encode(), tree.tree.cut().unwrap()).unwrap().count(), 6);
        done.send(tree.missing_keys()).unwrap();
    });
    assert_eq!(finished.recv_timeout(Duration::from_secs(120)), Ok(vec![5, 6, 7]));
}

#[test]
fn overwritten_rows_are_freed_once_they_are_flushed() {
    let mut tree = ManualTree::filled(u64::MAX);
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

    while tree.step(CompactionJob::Reclaim { spare_bytes: 128 << 10 }) == Progress::Changed {}
    assert!(tree.bytes() < before * 65 / 100, "{} of {before} bytes are left", tree.bytes());
    assert_eq!(tree.missing_keys(), deleted.collect::<Vec<_>>());
}

#[test]
fn repeated_rewrites_do_not_lengthen_the_keys_of_a_table() {
    let mut tree = ManualTree::filled(u64::MAX);
    for left in [2_000, 1_000, 500, 250, 125, 60] {
        tree.write(0..KEYS - left, None);
        tree.flush();
        while tree.step(RECLAIM) == Progress::Changed {}
        assert!(tree.bytes() < left * 600);
    }
    let version = tree.tree.inner().current_version();
    assert!(version.iter_tables().all(|table| table.metadata.key_range.max().len() <= row(0).encode().len() + 1));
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
            0 => _ = tree.step(CompactionJob::Level),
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
    let mut tree = ManualTree::filled(u64::MAX);
    tree.write(0..KEYS / 2, None);
    tree.flush();

    let (backend, at) = (tree.tree.backend(), tree.tree.cut().unwrap());
    let rewrite = std::thread::spawn(move || backend.compact(RECLAIM, at));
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
fn rewrite_that_ends_before_its_drop_is_completed_after_a_restart() {
    let mut tree = ManualTree::filled(u64::MAX);
    let before = tree.bytes();
    tree.write(0..KEYS / 2, None);
    tree.flush();

    let manifest = tree.folder.path().join(format!("tree/v{}", tree.tree.inner().current_version().id() + 2));
    fs::create_dir(&manifest).unwrap();
    assert_eq!(tree.tree.backend().compact(RECLAIM, tree.tree.cut().unwrap()), Progress::Postponed);
    fs::remove_dir(manifest).unwrap();
    assert!(tree.bytes() > before * 14 / 10, "the copy stands beside its source");

    let tree = tree.reopen();
    while tree.step(RECLAIM) == Progress::Changed {}
    assert!(tree.bytes() < before * 6 / 10);
    assert_eq!(tree.missing_keys(), (0..KEYS / 2).collect::<Vec<_>>());
}

#[test]
fn few_overwrites_and_deletions_cause_no_work() {
    let mut tree = ManualTree::filled(u64::MAX);
    tree.write(0..KEYS / 5, Some(400));
    tree.write((0..KEYS).step_by(47), None);
    tree.flush();
    assert_eq!([SURVEY, RECLAIM].map(|job| tree.step(job)), [Progress::Unchanged; 2]);
}

#[test]
fn garbage_is_weighed_by_bytes() {
    let mut tree = ManualTree::filled(u64::MAX);
    let before = tree.bytes();
    tree.write(2_000..2_002, Some(400_000));
    tree.flush();
    tree.tree.inner().major_compact(u64::MAX, SeqNo::MAX).unwrap();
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
    let survey = CompactionJob::Survey { spare_bytes: 0 };
    assert_eq!([survey, RECLAIM].map(|job| tree.step(job)), [Progress::GarbageFound, Progress::Unchanged]);
    tree.flush();
    let before = tree.bytes();
    while tree.step(CompactionJob::Reclaim { spare_bytes: 0 }) == Progress::Changed {}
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
    let mut tree = ManualTree::filled(u64::MAX);
    tree.write(0..KEYS / 2, None);
    tree.flush();
    let before = tree.bytes();
    assert_eq!(tree.step(CompactionJob::Reclaim { spare_bytes: before / 3 }), Progress::Postponed);
    tree.tree.backend().set_interrupted(true);
    assert_eq!((tree.step(RECLAIM), tree.bytes()), (Progress::Postponed, before));
    tree.tree.backend().set_interrupted(false);
    assert_eq!([RECLAIM, RECLAIM].map(|job| tree.step(job)), [Progress::Changed, Progress::Unchanged]);
    assert!(tree.bytes() < before * 6 / 10);
    assert_eq!(tree.missing_keys(), (0..KEYS / 2).collect::<Vec<_>>());
}

#[test]
fn large_table_is_emptied_after_its_last_scan_has_ended() {
    let mut tree = ManualTree::filled(u64::MAX);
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
    let mut tree = ManualTree::filled(u64::MAX);
    tree.write(0..10, None);
    for _ in 0..2 {
        tree.write(10..100, Some(400));
        tree.flush();
    }
    assert_eq!(tree.step(RECLAIM), Progress::Changed);
    assert_eq!(tree.missing_keys(), (0..10).collect::<Vec<_>>());
}
