//! Tests of the store on real files, with one module per topic.
//!
//! This file has the harness that they share, and the tests of restarts, failed syncs, a full disk and checkpoints.

mod alarms;
#[cfg(target_os = "linux")]
mod blobs;
mod conformance;
mod corruption;
mod disk_full;
mod expiry_index;
mod manual_tree;
mod merges;
mod read_pool;
mod reclaim;
mod replay;
#[cfg(feature = "rocksdb")]
mod rocks;
mod scrub;
mod small_files;
mod space;
mod stale_blocks;
mod table_repair;

use super::*;
use crate::alarms::{AlarmKind, Alarms};
use crate::log::disk::{DirectoryGuard, FileDisk};
use bytes::Bytes;
use quorate_core::io::storage_op::{Step, StoreError};
use quorate_core::io::storage_op::{StoreOp, StoreOutcome};
use quorate_core::storage::wal::{self, DiskError, SegmentId};
use quorate_core::types::id::StoreToken;
use quorate_core::types::id::{GroupId, Owner, PartitionId};
use quorate_core::types::row::{Row, RowRange};
use quorate_core::types::version::{Content, Hlc, Record, Version};
use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Defines the tests `lsm::NAME` and `rocksdb::NAME` for functions that take a [`DiskEngine`].
macro_rules! test_each_engine {
    ($($(#[$attribute:meta])* $name:ident),+ $(,)?) => {
        mod lsm {
            $(#[test] $(#[$attribute])* fn $name() { super::$name($crate::DiskEngine::Lsm) })+
        }
        #[cfg(feature = "rocksdb")]
        mod rocksdb {
            $(#[test] $(#[$attribute])* fn $name() { super::$name($crate::DiskEngine::RocksDb) })+
        }
    };
}
pub(super) use test_each_engine;

/// A disk with fault injection: syncs can fail, and writes can fail with a full disk.
pub(super) struct FaultyDisk {
    disk: FileDisk,
    faults: Arc<InjectedFaults>,
}

#[derive(Default)]
struct InjectedFaults {
    fail_syncs: AtomicBool,
    is_disk_full: AtomicBool,
}

impl Disk for FaultyDisk {
    fn list(&mut self) -> Result<Vec<SegmentId>, DiskError> {
        self.disk.list()
    }
    fn create(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.disk.create(segment)
    }
    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), DiskError> {
        self.disk.recycle(from, to)
    }
    fn delete(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        self.disk.delete(segment)
    }
    fn len(&mut self, segment: SegmentId) -> Result<u64, DiskError> {
        self.disk.len(segment)
    }
    fn read(&mut self, segment: SegmentId, offset: u64, bytes: usize) -> Result<Bytes, DiskError> {
        self.disk.read(segment, offset, bytes)
    }
    fn write(&mut self, segment: SegmentId, offset: u64, chunks: &[Bytes]) -> Result<(), DiskError> {
        if !self.faults.is_disk_full.load(Ordering::SeqCst) {
            return self.disk.write(segment, offset, chunks);
        }
        // Write half of the data first, like a file system that fills up mid-write.
        self.disk.write(segment, offset, &chunks[..chunks.len() / 2]).and(Err(DiskError::Full))
    }
    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        if self.faults.fail_syncs.load(Ordering::SeqCst) { Err(DiskError::Io) } else { self.disk.sync(segment) }
    }
}

pub(super) struct TestStore {
    pub(super) store: DiskStore<FaultyDisk>,
    pub(super) alarms: Alarms,
    faults: Arc<InjectedFaults>,
    tokens: u64,
}

impl TestStore {
    pub(super) fn open(folder: &Path) -> (Self, u64) {
        Self::open_with_engine(DiskEngine::Lsm, folder)
    }

    pub(super) fn open_with_engine(engine: DiskEngine, folder: &Path) -> (Self, u64) {
        let log = wal::Options {
            segment_bytes: 256 << 10,
            batch_bytes_max: 128 << 10,
            record_bytes_max: 64 << 10,
            salt: 5,
            ..wal::Options::default()
        };
        let tree =
            LsmOptions { record_cache_bytes: 64 << 10, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
        let options = DiskOptions { log, tree, memtable_bytes: 200 << 10, log_bytes_max: 2 << 20, full_percent: 100 };
        let faults = Arc::<InjectedFaults>::default();
        let disk = FileDisk::open(&folder.join("log"), &Alarms::default()).unwrap();
        let second = FaultyDisk { disk: disk.clone_handle(), faults: Arc::clone(&faults) };
        let first = FaultyDisk { disk, faults: Arc::clone(&faults) };
        let wake: Wake = Arc::new(|| {});
        let alarms = Alarms::default();
        let (store, opened) = DiskStore::open(
            engine,
            [first, second],
            &folder.join("tree"),
            options,
            &wake,
            DirectoryGuard::default(),
            &alarms,
        )
        .unwrap();
        assert!(opened.lost.is_empty());
        (Self { store, alarms, faults, tokens: 0 }, opened.replayed)
    }

    pub(super) fn submit(&mut self, op: StoreOp) -> Option<StoreOutcome> {
        self.tokens += 1;
        self.store.submit(StoreToken { owner: Owner::Replica, number: self.tokens }, op)
    }

    pub(super) fn put(&mut self, name: u64, ticks: u64) {
        let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT };
        let record = Record::versioned(version, Content::Value(vec![ticks as u8; 500].into()));
        assert_eq!(self.submit(merge(name, record)), None, "a merge completes only when its batch commits");
    }

    pub(super) fn version_of(&mut self, name: u64) -> Version {
        match self.submit(StoreOp::Read { row: row(name) }) {
            Some(StoreOutcome::Found { value }) => {
                value.map_or(Version::ABSENT, |value| value.into_record().unwrap().summary().newest())
            }
            other => panic!("a read should complete immediately, got {other:?}"),
        }
    }

    /// Polls the store until `wanted` operations have completed.
    pub(super) fn wait_for(&mut self, wanted: usize) {
        let (mut completed, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(10));
        while completed.len() < wanted {
            self.store.collect(&mut completed).unwrap();
            self.store.commit(false, &mut completed).unwrap();
            assert!(Instant::now() < deadline, "timed out: {} of {wanted} operations completed", completed.len());
            std::thread::sleep(Duration::from_micros(100));
        }
    }
}

/// Opens a tree without a store, whose background work the test runs itself.
fn open_tree(engine: DiskEngine, folder: &Path, alarms: &Alarms) -> crate::LsmTree {
    let options = DiskOptions {
        log: wal::Options::default(),
        tree: LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: false },
        memtable_bytes: 64 << 20,
        log_bytes_max: u64::MAX,
        full_percent: 100,
    };
    crate::repair::recovery::open_tree(engine, &folder.join("tree"), &options, alarms).unwrap()
}

/// Opens the tables of the tree in `folder` with the library, without changing them.
fn with_library<T>(folder: &Path, read: impl FnOnce(lsm_tree::AnyTree) -> T) -> T {
    let view = crate::directory::read_only::TreeView::of(&folder.join("tree")).unwrap();
    let options = LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: false };
    read(crate::LsmTree::open(view.folder(), &options, &Alarms::default()).unwrap().inner())
}

/// Returns the path of the manifest that the next change of the tree in `folder` writes.
fn next_manifest(folder: &Path) -> std::path::PathBuf {
    folder.join(format!("tree/v{}", crate::tree::table_index::current_version(&folder.join("tree")).unwrap() + 1))
}

pub(super) fn row(name: u64) -> Row {
    RowRange::data(GroupId(0), PartitionId(5)).row(Bytes::from(format!("key{name}")))
}

pub(super) fn merge(name: u64, record: Record) -> StoreOp {
    StoreOp::step(Step::Merge { row: row(name), record })
}

#[test]
fn single_record_commits_inline_and_slow_commits_use_the_sync_thread() {
    let folder = tempfile::tempdir().unwrap();
    let (mut harness, _) = TestStore::open(folder.path());
    let mut completed = Vec::new();
    harness.put(0, 1);
    harness.store.commit(true, &mut completed).unwrap();
    assert!(harness.store.is_syncing(), "the first commit creates a segment, so it runs on the sync thread");
    harness.wait_for(1);
    harness.put(1, 1);
    assert_eq!(harness.version_of(1), Version::ABSENT, "a write must not be visible before it is durable");
    harness.store.commit(true, &mut completed).unwrap();
    assert_eq!(completed.len(), 1);
    (2..50).for_each(|name| harness.put(name, name));
    harness.store.commit(true, &mut completed).unwrap();
    assert!(completed.len() == 1 && harness.store.is_syncing(), "a large batch goes to the sync thread");
    harness.wait_for(48);
    let stats = harness.store.stats();
    assert_eq!((stats.commits, stats.commits_inline, stats.records), (3, 1, 50));
}

#[test]
fn write_that_hits_a_full_disk_is_retried() {
    let folder = tempfile::tempdir().unwrap();
    let (mut harness, _) = TestStore::open(folder.path());
    harness.put(1, 1);
    harness.wait_for(1);
    harness.faults.is_disk_full.store(true, Ordering::SeqCst);
    harness.put(1, 2);
    let (mut completed, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(10));
    while !harness.alarms.has(AlarmKind::DiskFull) {
        harness.store.commit(false, &mut completed).unwrap();
        harness.store.collect(&mut completed).unwrap();
        assert!(Instant::now() < deadline, "the disk-full alarm should be raised");
    }
    assert!(completed.is_empty(), "the write should be neither acknowledged nor rejected");
    harness.faults.is_disk_full.store(false, Ordering::SeqCst);
    harness.wait_for(1);
    let newest = harness.version_of(1);
    assert_eq!(newest.hlc, Hlc::from_ticks(2).unwrap());
    drop(harness);
    assert_eq!(TestStore::open(folder.path()).0.version_of(1), newest, "the write should survive a restart");
}

test_each_engine!(checkpoints_bound_the_log_and_a_restart_replays_only_the_rest, log_is_kept_until_the_flush_ends);

fn checkpoints_bound_the_log_and_a_restart_replays_only_the_rest(engine: DiskEngine) {
    let folder = tempfile::tempdir().unwrap();
    let (mut harness, _) = TestStore::open_with_engine(engine, folder.path());
    for round in 1..=60u64 {
        (0..100).for_each(|name| harness.put(name, round * 100 + name));
        harness.wait_for(100);
    }
    // This write comes after the last flush, so it must be replayed from the log.
    harness.put(0, 6_200);
    harness.wait_for(1);
    let stats = harness.store.stats();
    assert!(stats.flushes >= 3, "{stats:?}");
    assert!(stats.log_bytes <= 2 << 20, "{stats:?}");
    assert!(stats.log_bytes_written > 3 << 20, "more bytes should be written to the log than it retains: {stats:?}");
    drop(harness);
    let (mut harness, replayed) = TestStore::open_with_engine(engine, folder.path());
    assert!(replayed < 6_000, "replayed {replayed} of 6,000 records");
    assert_eq!(harness.version_of(0).hlc.as_ticks(), 6_200);
    for name in 1..100 {
        assert_eq!(harness.version_of(name).hlc.as_ticks(), 6_000 + name, "key {name}");
    }
    harness.store.flush_all().unwrap();
    drop(harness);
    assert_eq!(TestStore::open_with_engine(engine, folder.path()).1, 0, "a clean shutdown leaves nothing to replay");
}

fn log_is_kept_until_the_flush_ends(engine: DiskEngine) {
    // Some of these flushes are the first to cover a whole segment.
    for flushes in 1..=5 {
        let folder = tempfile::tempdir().unwrap();
        let (mut harness, _) = TestStore::open_with_engine(engine, folder.path());
        for round in 0..flushes {
            harness.store.flush_all().unwrap();
            (0..150).for_each(|name| harness.put(round * 150 + name, 7));
            harness.wait_for(150);
        }
        // A flush cannot write its metadata backup over a directory. An earlier backup may still be using the name.
        let obstacle = folder.path().join("tree.ledger-new");
        while std::fs::create_dir(&obstacle).is_err_and(|error| error.kind() == std::io::ErrorKind::AlreadyExists) {
            std::thread::yield_now();
        }
        let log_bytes = harness.store.stats().log_bytes;
        harness.store.flush_all().unwrap_err();
        assert_eq!(harness.store.stats().log_bytes, log_bytes, "flush {flushes} released the log");
        drop(harness);
        let (mut harness, replayed) = TestStore::open_with_engine(engine, folder.path());
        assert_eq!(replayed, 150);
        assert!((0..flushes * 150).all(|name| harness.version_of(name).hlc.as_ticks() == 7));
    }
}

#[test]
fn a_failed_sync_acknowledges_nothing_and_stops_the_store() {
    for inline in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let (mut harness, _) = TestStore::open(folder.path());
        harness.put(1, 1);
        harness.wait_for(1);
        harness.faults.fail_syncs.store(true, Ordering::SeqCst);
        harness.put(1, 2);
        let (mut completed, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(60));
        while completed.is_empty() {
            assert!(Instant::now() < deadline, "a failed sync must complete the operations that wait for it");
            harness.store.commit(inline, &mut completed).unwrap();
            harness.store.collect(&mut completed).unwrap();
        }
        let failed = StoreOutcome::Failed { error: StoreError::Io };
        assert!(completed.iter().all(|(_, outcome)| *outcome == failed), "nothing may be acknowledged: {completed:?}");
        assert!(harness.alarms.has(AlarmKind::WritingStopped));
        assert_eq!(harness.version_of(1).hlc.as_ticks(), 1, "the failed write must not be visible");
        // Even when the disk works again, the store rejects writes: only a restart can determine what is on disk.
        harness.faults.fail_syncs.store(false, Ordering::SeqCst);
        let record = Record::versioned(Version::ABSENT, Content::Tombstone);
        let rejected = harness.submit(merge(3, record));
        assert_matches!(rejected, Some(StoreOutcome::Failed { .. }));
        let version = Version { hlc: Hlc::from_ticks(1).unwrap(), ..Version::ABSENT };
        let duplicate = harness.submit(merge(1, Record::versioned(version, Content::Value(vec![1; 500].into()))));
        assert_matches!(
            duplicate,
            Some(StoreOutcome::Applied { .. }),
            "merging a version that is already durable should succeed: {duplicate:?}"
        );
        drop(harness);
        let (mut harness, _) = TestStore::open(folder.path());
        assert!(harness.version_of(1).hlc.as_ticks() >= 1, "the acknowledged write should survive a restart");
    }
}
