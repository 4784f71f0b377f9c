//! Tests of the store on real files: recovery after a restart, failed syncs, a full disk, and checkpoints.

use super::*;
use crate::alarms::{TroubleKind, Troubles};
use crate::disk::{Claim, FileDisk};
use bytes::Bytes;
use quorate_core::io::storage_op::{Step, StoreError};
use quorate_core::storage::wal::{self, DiskError, SegmentId};
use quorate_core::types::id::{GroupId, Owner, PartitionId};
use quorate_core::types::row::{Row, RowRange};
use quorate_core::types::version::{Content, Hlc, Record, Version};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A disk with fault injection: syncs can fail, and writes can fail with a full disk.
pub(super) struct Fragile {
    disk: FileDisk,
    harm: Arc<Harm>,
}

#[derive(Default)]
struct Harm {
    is_broken: AtomicBool,
    has_no_room: AtomicBool,
}

impl Disk for Fragile {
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
        if !self.harm.has_no_room.load(Ordering::SeqCst) {
            return self.disk.write(segment, offset, chunks);
        }
        // Write half of the data first, like a file system that fills up mid-write.
        self.disk.write(segment, offset, &chunks[..chunks.len() / 2]).and(Err(DiskError::Full))
    }
    fn sync(&mut self, segment: SegmentId) -> Result<(), DiskError> {
        if self.harm.is_broken.load(Ordering::SeqCst) { Err(DiskError::Io) } else { self.disk.sync(segment) }
    }
}

pub(super) struct Rig {
    pub(super) store: DiskStore<Fragile>,
    pub(super) troubles: Troubles,
    harm: Arc<Harm>,
    tokens: u64,
}

impl Rig {
    pub(super) fn open(folder: &Path) -> (Self, u64) {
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
        let harm = Arc::<Harm>::default();
        let disk = FileDisk::open(&folder.join("log")).unwrap();
        let second = Fragile { disk: disk.another(), harm: Arc::clone(&harm) };
        let first = Fragile { disk, harm: Arc::clone(&harm) };
        let wake: Wake = Arc::new(|| {});
        let troubles = Troubles::default();
        let (store, opened) =
            DiskStore::open(first, second, &folder.join("tree"), options, &wake, Claim::default(), &troubles).unwrap();
        assert!(opened.lost.is_empty());
        (Self { store, troubles, harm, tokens: 0 }, opened.replayed)
    }

    pub(super) fn submit(&mut self, op: StoreOp) -> Option<StoreOutcome> {
        self.tokens += 1;
        self.store.submit(StoreToken { owner: Owner::Replica, number: self.tokens }, op)
    }

    pub(super) fn put(&mut self, name: u64, ticks: u64) {
        let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT };
        let record = Record::stamped(version, Content::Value(vec![ticks as u8; 500].into()));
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
        let (mut ended, until) = (Vec::new(), Instant::now() + Duration::from_secs(10));
        while ended.len() < wanted {
            self.store.collect(&mut ended).unwrap();
            self.store.commit(false, &mut ended).unwrap();
            assert!(Instant::now() < until, "timed out: {} of {wanted} operations completed", ended.len());
            std::thread::sleep(Duration::from_micros(100));
        }
    }
}

pub(super) fn row(name: u64) -> Row {
    RowRange::data(GroupId(0), PartitionId(5)).row(Bytes::from(format!("key{name}")))
}

pub(super) fn merge(name: u64, record: Record) -> StoreOp {
    StoreOp::step(Step::Merge { row: row(name), record })
}

#[test]
fn a_lone_record_is_committed_inline_and_what_takes_long_by_the_sync_thread() {
    let folder = tempfile::tempdir().unwrap();
    let (mut rig, _) = Rig::open(folder.path());
    let mut ended = Vec::new();
    rig.put(0, 1);
    rig.store.commit(true, &mut ended).unwrap();
    assert!(rig.store.is_syncing(), "the first commit creates a segment, so it runs on the sync thread");
    rig.wait_for(1);
    rig.put(1, 1);
    assert_eq!(rig.version_of(1), Version::ABSENT, "a write must not be visible before it is durable");
    rig.store.commit(true, &mut ended).unwrap();
    assert_eq!(ended.len(), 1);
    (2..50).for_each(|name| rig.put(name, name));
    rig.store.commit(true, &mut ended).unwrap();
    assert!(ended.len() == 1 && rig.store.is_syncing(), "a large batch goes to the sync thread");
    rig.wait_for(48);
    let figures = rig.store.figures();
    assert_eq!((figures.commits, figures.commits_inline, figures.records), (3, 1, 50));
}

#[test]
fn what_found_no_room_where_it_only_overwrites_is_written_again() {
    let folder = tempfile::tempdir().unwrap();
    let (mut rig, _) = Rig::open(folder.path());
    rig.put(1, 1);
    rig.wait_for(1);
    rig.harm.has_no_room.store(true, Ordering::SeqCst);
    rig.put(1, 2);
    let (mut ended, until) = (Vec::new(), Instant::now() + Duration::from_secs(10));
    while !rig.troubles.has(TroubleKind::DiskFull) {
        rig.store.commit(false, &mut ended).unwrap();
        rig.store.collect(&mut ended).unwrap();
        assert!(Instant::now() < until, "the disk-full alarm should be raised");
    }
    assert!(ended.is_empty(), "the write should be neither acknowledged nor rejected");
    rig.harm.has_no_room.store(false, Ordering::SeqCst);
    rig.wait_for(1);
    let newest = rig.version_of(1);
    assert_eq!(newest.hlc, Hlc::from_ticks(2).unwrap());
    drop(rig);
    assert_eq!(Rig::open(folder.path()).0.version_of(1), newest, "the write should survive a restart");
}

#[test]
fn checkpoints_bound_the_log_and_a_restart_replays_only_the_rest() {
    let folder = tempfile::tempdir().unwrap();
    let (mut rig, _) = Rig::open(folder.path());
    for round in 1..=60u64 {
        (0..100).for_each(|name| rig.put(name, round * 100 + name));
        rig.wait_for(100);
    }
    // This write comes after the last flush, so it must be replayed from the log.
    rig.put(0, 6_200);
    rig.wait_for(1);
    let figures = rig.store.figures();
    assert!(figures.flushes >= 3, "{figures:?}");
    assert!(figures.log_bytes <= 2 << 20, "{figures:?}");
    assert!(
        figures.log_bytes_written > 3 << 20,
        "more bytes should be written to the log than it retains: {figures:?}"
    );
    drop(rig);
    let (mut rig, replayed) = Rig::open(folder.path());
    assert!(replayed < 6_000, "replayed {replayed} of 6,000 records");
    assert_eq!(rig.version_of(0).hlc.as_ticks(), 6_200);
    for name in 1..100 {
        assert_eq!(rig.version_of(name).hlc.as_ticks(), 6_000 + name, "key {name}");
    }
    rig.store.flush_all().unwrap();
    drop(rig);
    assert_eq!(Rig::open(folder.path()).1, 0, "a clean shutdown leaves nothing to replay");
}

#[test]
fn a_failed_sync_acknowledges_nothing_and_stops_the_store() {
    for inline in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let (mut rig, _) = Rig::open(folder.path());
        rig.put(1, 1);
        rig.wait_for(1);
        rig.harm.is_broken.store(true, Ordering::SeqCst);
        rig.put(1, 2);
        let (mut ended, until) = (Vec::new(), Instant::now() + Duration::from_secs(60));
        while ended.is_empty() {
            assert!(Instant::now() < until, "a failed sync must complete the operations that wait for it");
            rig.store.commit(inline, &mut ended).unwrap();
            rig.store.collect(&mut ended).unwrap();
        }
        let failed = StoreOutcome::Failed { error: StoreError::Io };
        assert!(ended.iter().all(|(_, outcome)| *outcome == failed), "nothing may be acknowledged: {ended:?}");
        assert!(rig.troubles.has(TroubleKind::WritingStopped));
        assert_eq!(rig.version_of(1).hlc.as_ticks(), 1, "the failed write must not be visible");
        // Even when the disk works again, the store rejects writes: only a restart can determine what is on disk.
        rig.harm.is_broken.store(false, Ordering::SeqCst);
        let record = Record::stamped(Version::ABSENT, Content::Tombstone);
        let refused = rig.submit(merge(3, record));
        assert!(matches!(refused, Some(StoreOutcome::Failed { .. })));
        let version = Version { hlc: Hlc::from_ticks(1).unwrap(), ..Version::ABSENT };
        let held = rig.submit(merge(1, Record::stamped(version, Content::Value(vec![1; 500].into()))));
        assert!(
            matches!(held, Some(StoreOutcome::Applied { .. })),
            "merging a version that is already durable should succeed: {held:?}"
        );
        drop(rig);
        let (mut rig, _) = Rig::open(folder.path());
        assert!(rig.version_of(1).hlc.as_ticks() >= 1, "the acknowledged write should survive a restart");
    }
}
