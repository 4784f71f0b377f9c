//! Tests of blob files: large values survive flushes and restarts, their space returns, and damage to them is contained.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use lsm_tree::{AbstractTree, SeqNo};
use quorate_core::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome, WrittenOff};
use quorate_core::storage::store::{Tree, TreeBatch};
use quorate_core::types::id::{GroupId, LogPosition, PartitionId};
use quorate_core::types::row::{Row, RowRange, RowValue};
use quorate_core::types::version::{Content, Hlc, Record, Version};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::corruption::{apply, identity_with_replicas, lose_the_newest_table};
use crate::alarms::{AlarmKind, Alarms};
use crate::directory::read_only::TreeView;
use crate::tests::manual_tree::{AMPLE, spare};
use crate::tests::{TestStore, next_manifest, with_library};
use crate::tree::backend::{CompactionJob, Progress};
use crate::tree::builtin::Levels;
use crate::tree::lsm::{LsmOptions, LsmTree, ScanDetail};
use crate::tree::scrub_pass::DEFAULT_INTERVAL;
use crate::tree::table_index;

const KEYS: u64 = 100;
const VALUE_BYTES: u64 = 40_000;
const OPTIONS: LsmOptions =
    LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
const SURVEY: CompactionJob = CompactionJob::Survey(spare(0));
const RECLAIM: CompactionJob = CompactionJob::Reclaim(spare(0));

fn range(key: u64) -> RowRange {
    RowRange::data(GroupId(0), PartitionId((key / 10) as u16))
}

fn row(key: u64) -> Row {
    range(key).row(format!("key{key:06}").into())
}

fn noise(seed: u64, bytes: u64) -> Vec<u8> {
    (0..bytes / 8).flat_map(|word| xxh3_64(&(seed << 20 | word).to_le_bytes()).to_le_bytes()).collect()
}

fn record_of(round: u64, value: Vec<u8>) -> Record {
    Record::versioned(Version { hlc: Hlc::from_ticks(round).unwrap(), ..Version::ABSENT }, Content::Value(value.into()))
}

fn record(key: u64, round: u64) -> Record {
    record_of(round, noise(key << 8 | round, VALUE_BYTES))
}

fn blob_files(folder: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(folder.join("tree/large")).into_iter().flatten();
    let mut files: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    files.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    files
}

fn blob_bytes(folder: &Path) -> u64 {
    blob_files(folder).iter().filter_map(|path| fs::metadata(path).ok()).map(|file| file.blocks() * 512).sum()
}

fn table_bytes(folder: &Path) -> u64 {
    with_library(folder, |tree| Levels::of(&tree).unwrap().bytes())
}

fn flip(path: &Path, at: u64) {
    let (file, mut byte) = (fs::File::options().read(true).write(true).open(path).unwrap(), [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[!byte[0]], at).unwrap();
}

/// A tree whose flushes and compactions the test runs itself.
struct ManualTree {
    tree: LsmTree,
    alarms: Alarms,
    folder: TempDir,
}

impl ManualTree {
    fn open(folder: TempDir) -> Self {
        let alarms = Alarms::default();
        let tree = LsmTree::open_builtin(&folder.path().join("tree"), &OPTIONS, &alarms).unwrap();
        Self { tree, alarms, folder }
    }

    /// Returns a tree with `KEYS` values in 20 blob files.
    fn filled() -> Self {
        let mut filled = Self::open(tempfile::tempdir().unwrap());
        filled.tree.backend().allow_blob_files();
        for file in 0..20 {
            filled.write((file..KEYS).step_by(20).map(|key| (key, Some(record(key, 1)))));
            filled.flush();
        }
        filled
    }

    fn reopen(self) -> Self {
        drop(self.tree);
        Self::open(self.folder)
    }

    fn write(&mut self, rows: impl Iterator<Item = (u64, Option<Record>)>) {
        let rows = rows.map(|(key, record)| (row(key), record.map(RowValue::Record))).collect();
        let applied = LogPosition(self.tree.cut().unwrap().0 + 10);
        self.tree.apply(TreeBatch { rows, applied, keys_more: 0 }).unwrap();
    }

    fn flush(&self) {
        self.tree.flush(self.tree.cut().unwrap()).unwrap();
    }

    fn step(&self, job: CompactionJob) -> Progress {
        self.tree.backend().compact(job)
    }

    fn reclaim(&self) {
        assert!((0..20).any(|_| self.step(RECLAIM) != Progress::Changed), "reclaiming must end");
    }

    fn get(&self, key: u64) -> Option<Record> {
        self.tree.get(&row(key)).unwrap().and_then(RowValue::into_record)
    }

    fn bytes(&self) -> u64 {
        blob_bytes(self.folder.path())
    }
}

#[test]
fn values_of_any_size_are_read_back_from_old_tables_and_blob_files() {
    let value = |key: u64| match key % 5 {
        0 => noise(key, 100),
        1 => vec![7; 100_000],
        2 => [noise(key, 20_000), vec![7; 80_000]].concat(),
        3 => noise(key, 8_100 + key),
        _ => noise(key, 1 << 20),
    };
    let mut tree = ManualTree::open(tempfile::tempdir().unwrap());
    tree.write((0..10).map(|key| (key, Some(record_of(1, value(key))))));
    tree.flush();
    assert_eq!(tree.bytes(), 0, "an older release could still open this tree");
    tree.tree.backend().allow_blob_files();
    tree.write((60..80).map(|key| (key, Some(record_of(1, value(key))))));
    tree.flush();
    let expected_bytes = 4 * ((1 << 20) + 20_000 + 8_000);
    assert!(tree.bytes().abs_diff(expected_bytes) < 20_000, "{} bytes", tree.bytes());
    let written = fs::metadata(&blob_files(tree.folder.path())[0]).unwrap().modified().unwrap();
    for round in 0..4 {
        tree.write([(90, Some(record_of(round + 1, vec![1])))].into_iter());
        tree.flush();
        while tree.step(CompactionJob::Level(AMPLE)) == Progress::Changed {}
    }
    let tree = tree.reopen();
    assert_eq!(fs::metadata(&blob_files(tree.folder.path())[0]).unwrap().modified().unwrap(), written);
    assert_eq!(tree.tree.table_bytes(), table_bytes(tree.folder.path()) + tree.bytes());
    let view = TreeView::of(&tree.folder.path().join("tree")).unwrap();
    for reader in [&tree.tree, &LsmTree::open(view.folder(), &OPTIONS, &tree.alarms).unwrap()] {
        for key in (0..10).chain(60..80) {
            let expected = RowValue::Record(record_of(1, value(key)));
            assert!(reader.get(&row(key)).unwrap().as_ref() == Some(&expected), "key {key}");
            let page = reader.scan(range(key), None, u32::MAX).unwrap();
            assert!(page.rows[key as usize % 10] == (row(key).key, expected), "key {key}");
        }
    }
}

#[test]
fn space_of_dead_blobs_returns_after_a_flush_without_free_space() {
    let mut tree = ManualTree::filled();
    let before = tree.bytes();
    assert_eq!([SURVEY, RECLAIM].map(|job| tree.step(job)), [Progress::Unchanged; 2]);
    // This kills whole files, and parts of the others.
    let is_kept = |key: u64| key % 20 < 15 && key / 20 % 2 == 1;
    tree.write((0..KEYS).filter(|key| !is_kept(*key)).map(|key| (key, (key < 50).then(|| record_of(2, vec![2])))));
    assert_eq!([SURVEY, RECLAIM].map(|job| tree.step(job)), [Progress::GarbageFound, Progress::Unchanged]);
    assert_eq!(tree.bytes(), before, "a crash could still bring the pointers back");
    tree.flush();
    let mut tree = tree.reopen();
    tree.reclaim();
    assert!(tree.bytes() < before * 2 / 5 && blob_files(tree.folder.path()).len() == 15, "{}", tree.bytes());
    assert_eq!(tree.step(SURVEY), Progress::Unchanged);
    assert!((0..KEYS).filter(|key| is_kept(*key)).all(|key| tree.get(key) == Some(record(key, 1))));
    tree.write((0..KEYS).map(|key| (key, None)));
    tree.flush();
    tree.reclaim();
    assert_eq!((blob_files(tree.folder.path()), tree.tree.table_bytes()), (vec![], table_bytes(tree.folder.path())));
    tree.tree.backend().scrub(Duration::ZERO);
    assert_eq!(tree.alarms.active(), []);
}

#[test]
fn few_dead_blobs_beside_large_tables_cause_no_flush() {
    let survey = CompactionJob::Survey(AMPLE);
    let mut tree = ManualTree::open(tempfile::tempdir().unwrap());
    tree.tree.backend().allow_blob_files();
    tree.write((100..1_100).map(|key| (key, Some(record_of(1, noise(key, 4_000))))));
    tree.write((0..10).map(|key| (key, Some(record(key, 1)))));
    tree.flush();

    // A tenth of the blobs, but a hundredth of the tables.
    tree.write([(0, Some(record(0, 2)))].into_iter());
    assert_eq!(tree.step(survey), Progress::Unchanged);
    assert_eq!(tree.step(SURVEY), Progress::GarbageFound, "the disk is full");

    // After a flush for another reason, they are freed without a second one.
    tree.flush();
    let before = tree.bytes();
    tree.write([(1, None)].into_iter());
    assert_eq!(tree.step(survey), Progress::FlushedGarbageFound);
    tree.reclaim();
    assert!(tree.bytes() < before);
    assert_eq!(tree.step(survey), Progress::Unchanged);

    tree.write((2..10).map(|key| (key, None)));
    assert_eq!(tree.step(survey), Progress::GarbageFound);
}

#[test]
fn open_scan_keeps_its_blobs() {
    let mut tree = ManualTree::filled();
    let snapshot = tree.tree.snapshot();
    let cursor = snapshot.open(range(0), None, ScanDetail::Values);
    tree.write((0..KEYS).map(|key| (key, None)));
    tree.flush();
    assert_eq!([RECLAIM; 2].map(|job| tree.step(job)), [Progress::Postponed; 2]);
    assert_eq!(snapshot.read_page(cursor, u32::MAX).unwrap().rows.len(), 10);
    assert_eq!(tree.step(SURVEY), Progress::GarbageFound);
    tree.reclaim();
    assert_eq!(tree.bytes(), 0);
}

#[test]
fn hard_link_keeps_its_contents() {
    let mut tree = ManualTree::filled();
    let files = blob_files(tree.folder.path());
    let copies = ["partly dead", "dead"].map(|name| tree.folder.path().join(name));
    copies.iter().zip(&files).for_each(|(copy, file)| fs::hard_link(file, copy).unwrap());
    let before = copies.each_ref().map(|copy| fs::read(copy).unwrap());
    tree.write((1..KEYS).map(|key| (key, None)));
    tree.flush();
    tree.reclaim();
    assert_eq!(blob_files(tree.folder.path()), files[..1]);
    assert!(copies.map(|copy| fs::read(copy).unwrap()) == before);
}

#[test]
fn damaged_index_loses_no_value_and_its_file_is_still_freed() {
    let mut tree = ManualTree::filled();
    let file = &blob_files(tree.folder.path())[0];
    flip(file, fs::metadata(file).unwrap().len() - 20);
    tree.write((0..KEYS).filter(|key| *key != 80).map(|key| (key, None)));
    tree.flush();
    tree.reclaim();
    tree.tree.backend().scrub(Duration::ZERO);
    assert!(tree.bytes() < 2 * VALUE_BYTES && tree.get(80) == Some(record(80, 1)));
    assert_eq!(tree.alarms.active(), []);
}

#[test]
fn failed_flush_leaves_no_blob_file_and_its_retry_succeeds() {
    let mut tree = ManualTree::filled();
    let before = blob_files(tree.folder.path());
    tree.write((0..KEYS).map(|key| (key, Some(record(key, 2)))));
    // The manifest is written after the blob file has its name.
    let manifest = next_manifest(tree.folder.path());
    fs::create_dir(&manifest).unwrap();
    assert!(tree.tree.flush(tree.tree.cut().unwrap()).is_err());
    assert_eq!(blob_files(tree.folder.path()), before);
    fs::remove_dir(manifest).unwrap();
    tree.flush();
    let tree = tree.reopen();
    assert!((0..KEYS).all(|key| tree.get(key) == Some(record(key, 2))));
}

fn open_store(folder: &Path) -> TestStore {
    let (rig, _) = TestStore::open(folder);
    rig.store.allow_blob_files();
    rig
}

fn write_and_flush(rig: &mut TestStore, keys: std::ops::Range<u64>, round: u64) {
    keys.for_each(|key| apply(rig, [Step::Merge { row: row(key), record: record(key, round) }]));
    rig.store.flush_all().unwrap();
}

/// Returns a stopped replica whose WAL no longer has its first records.
fn filled_replica() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let mut rig = open_store(folder.path());
    apply(&mut rig, [identity_with_replicas(3)]);
    write_and_flush(&mut rig, 0..KEYS, 1);
    folder
}

/// Returns the keys whose reads fail. All others must have the value of `round`, if they have any.
fn failing_keys(rig: &mut TestStore, round: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
    let fails = |&key: &u64| match rig.submit(StoreOp::Read { row: row(key) }).unwrap() {
        StoreOutcome::Failed { error: StoreError::Corrupt } => true,
        found => {
            let value = round(key).map(|round| RowValue::Record(record(key, round)));
            assert!(found == StoreOutcome::Found { value }, "key {key}");
            false
        }
    };
    (0..KEYS).filter(fails).collect()
}

fn poll_until(rig: &mut TestStore, what: &str, is_done: impl Fn(&TestStore) -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_done(rig) {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        rig.store.collect(&mut Vec::new()).unwrap();
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn write_off_everything(rig: &mut TestStore) {
    apply(rig, [Step::WriteOff(Box::new(WrittenOff { up_to: u32::MAX, partitions: Vec::new(), is_all: true }))]);
}

#[test]
#[ignore = "slow"]
fn restart_gives_up_only_the_keys_of_blobs_that_stay_damaged() {
    let corruptions: [fn(&Path); 4] = [
        |file| flip(file, 100),
        |file| fs::remove_file(file).unwrap(),
        |file| fs::File::options().write(true).open(file).unwrap().set_len(VALUE_BYTES / 2).unwrap(),
        |file| fs::write(file, vec![0; fs::metadata(file).unwrap().len() as usize]).unwrap(),
    ];
    for (number, corrupt) in corruptions.into_iter().enumerate() {
        let folder = filled_replica();
        let file = &blob_files(folder.path())[1];
        corrupt(file);
        let mut rig = open_store(folder.path());
        poll_until(&mut rig, "the scrub finds the damage", |rig| rig.alarms.has(AlarmKind::Damaged));
        let lost = failing_keys(&mut rig, |_| Some(1));
        assert!((1..KEYS / 4).contains(&(lost.len() as u64)) && (number > 0 || lost.len() == 1), "{number}: {lost:?}");
        assert_eq!(rig.alarms.active().iter().map(|alarm| &alarm.path).collect::<Vec<_>>(), [file], "{number}");
        drop(rig);
        table_index::mark_corrupt(&folder.path().join("tree"));
        let mut rig = open_store(folder.path());
        assert_eq!(failing_keys(&mut rig, |_| Some(1)), lost, "{number}");
        write_off_everything(&mut rig);
        assert_eq!(failing_keys(&mut rig, |key| (!lost.contains(&key)).then_some(1)), [], "{number}");
        write_and_flush(&mut rig, 0..KEYS, 1);
        drop(rig);
        let mut rig = open_store(folder.path());
        assert_eq!((failing_keys(&mut rig, |_| Some(1)), rig.alarms.active()), (vec![], vec![]), "{number}");
    }
}

#[test]
fn lost_table_uncovers_no_pointer_to_a_freed_blob() {
    let mut tree = ManualTree::open(tempfile::tempdir().unwrap());
    tree.tree.backend().allow_blob_files();
    for (keys, round) in [(0..KEYS, 1), (20..60, 2)] {
        tree.write(keys.map(|key| (key, Some(record(key, round)))));
        tree.flush();
    }
    tree.reclaim();
    drop(tree.tree);
    lose_the_newest_table(tree.folder.path());
    let (old, new) = (tree.folder.path().join("tree"), tree.folder.path().join("new"));
    let backup = crate::tree::metadata_backup::MetadataBackup::read(&old).unwrap();
    assert!(crate::repair::salvage::salvage(&old, &new, &backup, &OPTIONS).unwrap());
    let mut salvaged = LsmTree::open(&new, &OPTIONS, &Alarms::default()).unwrap();
    assert_eq!(salvaged.lost().len(), 1);
    salvaged.write_off(&WrittenOff { up_to: 0, partitions: Vec::new(), is_all: true }, backup.cut.next()).unwrap();
    for key in 0..KEYS {
        let expected = (!(20..60).contains(&key)).then(|| RowValue::Record(record(key, 1)));
        assert!(salvaged.get(&row(key)) == Ok(expected), "key {key}");
    }
}

#[test]
fn blobs_survive_the_loss_of_the_manifest() {
    let folder = filled_replica();
    fs::remove_file(folder.path().join("tree/current")).unwrap();
    let mut rig = open_store(folder.path());
    assert_eq!((failing_keys(&mut rig, |_| Some(1)), rig.alarms.active()), (vec![], vec![]));
    assert!(blob_files(folder.path()).iter().all(|file| fs::metadata(file).unwrap().nlink() == 1));
}

#[test]
fn idle_store_frees_overwritten_blobs() {
    let folder = filled_replica();
    let (mut rig, before) = (open_store(folder.path()), blob_bytes(folder.path()));
    write_and_flush(&mut rig, 0..KEYS, 2);
    write_and_flush(&mut rig, 0..KEYS / 2, 3);
    poll_until(&mut rig, "the space has returned", |_| blob_bytes(folder.path()) < before * 9 / 8);
    assert_eq!(failing_keys(&mut rig, |key| Some(if key < KEYS / 2 { 3 } else { 2 })), []);
}

#[test]
fn damaged_values_are_reported_and_a_merge_replaces_them_without_a_restart() {
    let folder = filled_replica();
    fs::remove_file(&blob_files(folder.path())[1]).unwrap();
    let mut rig = open_store(folder.path());
    let damaged = failing_keys(&mut rig, |_| Some(1));
    assert!(damaged.len() >= 2 && rig.alarms.has(AlarmKind::Damaged));
    assert_eq!(rig.store.take_damaged_values(), Vec::from_iter(damaged.iter().copied().map(row)));

    // An older version changes nothing. The same one restores the value, and a newer one supersedes it.
    apply(&mut rig, [Step::Merge { row: row(damaged[0]), record: record(damaged[0], 0) }]);
    assert_eq!(failing_keys(&mut rig, |_| Some(1)), damaged);
    let round = |key| if key == damaged[0] { 2 } else { 1 };
    damaged.iter().for_each(|&key| apply(&mut rig, [Step::Merge { row: row(key), record: record(key, round(key)) }]));
    poll_until(&mut rig, "the alarm is cleared", |rig| !rig.alarms.has(AlarmKind::Damaged));
    assert!(!table_index::is_marked_corrupt(&folder.path().join("tree")));

    drop(rig);
    assert_eq!(failing_keys(&mut open_store(folder.path()), |key| Some(round(key))), []);
}

#[test]
fn alarm_of_a_blob_file_lasts_until_its_values_are_readable_again() {
    // The second number is above the limit of the values that are tracked one by one.
    for keys in [3, 200] {
        let mut tree = ManualTree::open(tempfile::tempdir().unwrap());
        tree.tree.backend().allow_blob_files();
        tree.write((0..keys).map(|key| (key, Some(record_of(1, noise(key, 9_000))))));
        tree.flush();
        let (file, aside) = (&blob_files(tree.folder.path())[0], tree.folder.path().join("aside"));
        let has_alarm_after_scrub = || {
            (0..3).for_each(|_| tree.tree.backend().scrub(DEFAULT_INTERVAL));
            tree.alarms.has(AlarmKind::Damaged)
        };
        assert!(!has_alarm_after_scrub());

        fs::rename(file, &aside).unwrap();
        assert!((0..keys).all(|key| tree.tree.get(&row(key)) == Err(StoreError::Corrupt)) && has_alarm_after_scrub());
        fs::rename(aside, file).unwrap();
        flip(file, keys * 9_000 - 100);
        assert!(has_alarm_after_scrub(), "{keys}: the last value is damaged");
        flip(file, keys * 9_000 - 100);
        assert!(!has_alarm_after_scrub(), "{keys}");
    }
}

#[test]
fn corrupt_table_does_not_keep_the_dead_blobs_of_other_tables() {
    let (tree, before) = (ManualTree::filled(), KEYS * VALUE_BYTES);
    // This reads nothing, so the filters stay out of the cache.
    let mut deletions = (0..KEYS).filter(|key| key % 20 < 10).map(|key| (row(key).encode(), None));
    tree.tree.backend().write(&mut deletions, tree.tree.cut().unwrap()).unwrap();
    tree.flush();
    let table = tree.folder.path().join("tree/tables/15");
    let intact = fs::read(&table).unwrap();
    fs::write(&table, []).unwrap();
    assert_eq!(tree.tree.get(&row(15)), Err(StoreError::Corrupt));

    tree.reclaim();
    assert!(tree.bytes() < before * 6 / 10, "{} of {before} bytes are left", tree.bytes());
    fs::write(table, intact).unwrap();
    assert!((0..KEYS).all(|key| tree.get(key) == (key % 20 >= 10).then(|| record(key, 1))));
}

#[test]
fn metadata_needs_no_blob_and_the_page_of_a_step_ends_where_it_would_with_values() {
    let tree = ManualTree::filled();
    let bytes_max = 3 * VALUE_BYTES as u32;
    let whole = tree.tree.scan(range(0), None, bytes_max).unwrap();
    blob_files(tree.folder.path()).iter().for_each(|file| fs::remove_file(file).unwrap());

    assert_eq!(tree.tree.get_metadata(&row(0)), Ok(Some(RowValue::Record(record_of(1, Vec::new())))));
    assert_eq!(tree.tree.scan_metadata(range(0), None, bytes_max).unwrap().resume, whole.resume);
    let snapshot = tree.tree.snapshot();
    assert_eq!(
        snapshot.read_page(snapshot.open(range(0), None, ScanDetail::Metadata), bytes_max).unwrap().rows.len(),
        10
    );
    assert_eq!(tree.alarms.active(), []);
    assert_eq!(tree.tree.get(&row(0)), Err(StoreError::Corrupt));
}

#[test]
fn read_of_metadata_leaves_no_empty_value_in_a_cache() {
    let folder = filled_replica();
    let mut rig = open_store(folder.path());
    (0..KEYS).for_each(|key| drop(rig.submit(StoreOp::ReadMetadata { row: row(key) })));
    apply(&mut rig, [Step::Merge { row: row(0), record: record(0, 0) }]);
    assert_eq!(failing_keys(&mut rig, |_| Some(1)), []);
}

#[test]
fn pointer_without_metadata_is_resolved_and_its_damage_is_left_to_a_restart() {
    let mut tree = ManualTree::filled();
    let pointer = with_library(tree.folder.path(), |tree| tree.get(row(0).encode(), SeqNo::MAX).unwrap().unwrap());
    let released = (row(0).encode(), Some(pointer[..33].to_vec().into()));
    tree.tree.backend().write(&mut [released].into_iter(), tree.tree.cut().unwrap()).unwrap();
    tree.flush();
    assert_eq!(tree.tree.get_metadata(&row(0)), Ok(Some(RowValue::Record(record(0, 1)))));

    flip(&blob_files(tree.folder.path())[0], 100);
    assert_eq!(tree.tree.get_metadata(&row(0)), Err(StoreError::Corrupt));
    assert!(
        tree.tree.take_damaged_values().is_empty() && table_index::is_marked_corrupt(&tree.folder.path().join("tree"))
    );
}

#[test]
fn index_of_a_file_shrinks_with_its_blobs() {
    let long_row = |key: u64| range(0).row(format!("{key:02000}").into());
    let mut tree = ManualTree::open(tempfile::tempdir().unwrap());
    tree.tree.backend().allow_blob_files();
    for (applied, is_deleted) in [(1, false), (2, true)] {
        let keys = (0..KEYS).filter(|key| !is_deleted || *key != 50);
        let rows = keys.map(|key| (long_row(key), (!is_deleted).then(|| RowValue::Record(record(key, 1))))).collect();
        tree.tree.apply(TreeBatch { rows, applied: LogPosition(applied), keys_more: 0 }).unwrap();
        tree.flush();
    }

    tree.reclaim();
    assert!(tree.bytes() < 2 * VALUE_BYTES, "{} bytes", tree.bytes());
    let mut tree = tree.reopen();
    assert_eq!(tree.tree.get(&long_row(50)), Ok(Some(RowValue::Record(record(50, 1)))));
    flip(&blob_files(tree.folder.path())[0], 50 * VALUE_BYTES + VALUE_BYTES / 2);
    tree.tree.backend().scrub(Duration::ZERO);
    assert_eq!(tree.tree.take_damaged_values(), [long_row(50)]);
}
