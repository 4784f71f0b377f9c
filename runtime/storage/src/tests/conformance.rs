//! Runs the core's store conformance suite against the runtime's storage engines, on real files.

#[path = "../../../../core/tests/store/conformance.rs"]
mod suite;

use crate::alarms::Alarms;
use crate::log::disk::{DirectoryGuard, FileDisk};
use crate::*;
use proptest::prelude::*;
use quorate_core::io::storage_op::{StoreOp, StoreOutcome};
use quorate_core::storage::wal;
use quorate_core::types::id::Owner;
use quorate_core::types::id::StoreToken;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};
use suite::{StoreUnderTest, action_sequences, check_actions, scan_with_concurrent_writes};
use tempfile::TempDir;

impl StoreUnderTest for MemoryStore {
    fn submit(&mut self, _: u64, op: StoreOp) -> Option<StoreOutcome> {
        Some(MemoryStore::submit(self, op))
    }
    fn complete_pending(&mut self) -> Vec<(u64, StoreOutcome)> {
        Vec::new()
    }
    fn crash(&mut self, _: u64) -> bool {
        false
    }
    fn flush(&mut self) {}
    fn keys(&self) -> u64 {
        MemoryStore::keys(self)
    }
}

/// A disk store in its own temporary directory.
struct FileBackedStore {
    engine: DiskEngine,
    /// `None` only while the store is being reopened.
    store: Option<DiskStore<FileDisk>>,
    folder: TempDir,
    read_threads: usize,
    in_flight: usize,
    /// Flushes before the last simulated restart.
    flushes: u64,
}

fn open(engine: DiskEngine, folder: &TempDir, read_threads: usize) -> DiskStore<FileDisk> {
    let log = wal::Options {
        segment_bytes: 1 << 20,
        batch_bytes_max: 512 << 10,
        record_bytes_max: 64 << 10,
        salt: 5,
        ..wal::Options::default()
    };
    let tree = LsmOptions { record_cache_bytes: 64 << 10, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
    let options = DiskOptions { log, tree, memtable_bytes: 32 << 10, log_bytes_max: 16 << 20, full_percent: 100 };
    let disk = FileDisk::open(&folder.path().join("log"), &Alarms::default()).unwrap();
    let second = disk.clone_handle();
    let wake: Wake = Arc::new(|| {});
    let (mut store, opened) = DiskStore::open(
        engine,
        [disk, second],
        &folder.path().join("tree"),
        options,
        &wake,
        DirectoryGuard::default(),
        &Alarms::default(),
    )
    .unwrap();
    assert!(opened.lost.is_empty(), "{:?}", opened.lost);
    if let Some(threads) = NonZeroUsize::new(read_threads) {
        store.start_read_pool(threads, &wake).unwrap();
    }
    store
}

impl FileBackedStore {
    fn new(engine: DiskEngine, read_threads: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Some(open(engine, &folder, read_threads));
        Self { engine, folder, store, read_threads, in_flight: 0, flushes: 0 }
    }

    fn store(&mut self) -> &mut DiskStore<FileDisk> {
        self.store.as_mut().unwrap()
    }
}

impl StoreUnderTest for FileBackedStore {
    fn submit(&mut self, number: u64, op: StoreOp) -> Option<StoreOutcome> {
        let completions = self.store().submit(StoreToken { owner: Owner::Replica, number }, op);
        self.in_flight += usize::from(completions.is_none());
        completions
    }

    fn complete_pending(&mut self) -> Vec<(u64, StoreOutcome)> {
        let (mut completions, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(60));
        while completions.len() < self.in_flight {
            self.store().commit(false, &mut completions).unwrap();
            self.store().collect(&mut completions).unwrap();
            assert!(Instant::now() < deadline, "only {} of {} operations completed", completions.len(), self.in_flight);
            std::thread::sleep(Duration::from_micros(50));
        }
        self.in_flight = 0;
        completions.into_iter().map(|(token, outcome)| (token.number, outcome)).collect()
    }

    /// Simulates a process crash, with or without a batch in flight. The files are left as they are.
    fn crash(&mut self, random: u64) -> bool {
        if random.is_multiple_of(2) {
            self.store().commit(false, &mut Vec::new()).unwrap();
        }
        self.flushes += self.store().stats().flushes;
        drop(self.store.take());
        self.store = Some(open(self.engine, &self.folder, self.read_threads));
        self.in_flight = 0;
        true
    }

    fn flush(&mut self) {
        self.store().flush_all().unwrap();
    }

    fn keys(&self) -> u64 {
        self.store.as_ref().unwrap().stats().keys
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn disk_store_matches_model(steps in action_sequences()) {
        check_actions(FileBackedStore::new(DiskEngine::Lsm, 0), steps);
    }

    #[test]
    fn disk_store_with_a_read_pool_matches_model(steps in action_sequences()) {
        check_actions(FileBackedStore::new(DiskEngine::Lsm, 3), steps);
    }

    #[cfg(feature = "rocksdb")]
    #[test]
    fn rocksdb_store_matches_model(steps in action_sequences()) {
        check_actions(FileBackedStore::new(DiskEngine::RocksDb, 0), steps);
    }

    #[cfg(feature = "rocksdb")]
    #[test]
    fn rocksdb_store_with_a_read_pool_matches_model(steps in action_sequences()) {
        check_actions(FileBackedStore::new(DiskEngine::RocksDb, 3), steps);
    }

    #[test]
    fn memory_store_matches_model(steps in action_sequences()) {
        check_actions(MemoryStore::default(), steps);
    }
}

#[test]
#[ignore = "slow"]
fn memory_store_scans_large_partition_during_writes() {
    assert!(scan_with_concurrent_writes(MemoryStore::default(), 100_000).keys() > 80_000);
}

crate::tests::test_each_engine!(
    #[ignore = "slow"]
    disk_store_scans_large_partition_during_writes
);

fn disk_store_scans_large_partition_during_writes(engine: DiskEngine) {
    let mut subject = scan_with_concurrent_writes(FileBackedStore::new(engine, 3), 100_000);
    subject.crash(0);
    assert!(
        subject.flushes > 20,
        "the scan must read from tables as well as from memory, but there were {} flushes",
        subject.flushes
    );
}
