//! Runs the core's store conformance suite against the runtime's storage engines, on real files.

#[path = "../../../core/tests/store/conformance.rs"]
mod conformance;

use super::*;
use crate::alarms::Troubles;
use crate::disk::{Claim, FileDisk};
use conformance::{Subject, scan_while_writes_go_on, story, tell};
use proptest::prelude::*;
use quorate_core::storage::wal;
use quorate_core::types::id::Owner;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

impl Subject for MemoryStore {
    fn submit(&mut self, _: u64, op: StoreOp) -> Option<StoreOutcome> {
        Some(MemoryStore::submit(self, op))
    }
    fn settle(&mut self) -> Vec<(u64, StoreOutcome)> {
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
struct OnFiles {
    folder: TempDir,
    /// `None` only while the store is being reopened.
    store: Option<DiskStore<FileDisk>>,
    open: usize,
    /// Flushes before the last simulated restart.
    flushes: u64,
}

fn open(folder: &TempDir) -> DiskStore<FileDisk> {
    let log = wal::Options {
        segment_bytes: 1 << 20,
        batch_bytes_max: 512 << 10,
        record_bytes_max: 64 << 10,
        salt: 5,
        ..wal::Options::default()
    };
    let tree = LsmOptions { record_cache_bytes: 64 << 10, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
    let options = DiskOptions { log, tree, memtable_bytes: 32 << 10, log_bytes_max: 16 << 20, full_percent: 100 };
    let disk = FileDisk::open(&folder.path().join("log")).unwrap();
    let second = disk.another();
    let wake: Wake = Arc::new(|| {});
    let (store, opened) = DiskStore::open(
        disk,
        second,
        &folder.path().join("tree"),
        options,
        &wake,
        Claim::default(),
        &Troubles::default(),
    )
    .unwrap();
    assert!(opened.lost.is_empty(), "{:?}", opened.lost);
    store
}

impl OnFiles {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Some(open(&folder));
        Self { folder, store, open: 0, flushes: 0 }
    }

    fn store(&mut self) -> &mut DiskStore<FileDisk> {
        self.store.as_mut().unwrap()
    }
}

impl Subject for OnFiles {
    fn submit(&mut self, number: u64, op: StoreOp) -> Option<StoreOutcome> {
        let ended = self.store().submit(StoreToken { owner: Owner::Replica, number }, op);
        self.open += usize::from(ended.is_none());
        ended
    }

    fn settle(&mut self) -> Vec<(u64, StoreOutcome)> {
        let (mut ended, until) = (Vec::new(), Instant::now() + Duration::from_secs(60));
        while ended.len() < self.open {
            self.store().commit(false, &mut ended).unwrap();
            self.store().collect(&mut ended).unwrap();
            assert!(Instant::now() < until, "only {} of {} operations completed", ended.len(), self.open);
            std::thread::sleep(Duration::from_micros(50));
        }
        self.open = 0;
        ended.into_iter().map(|(token, outcome)| (token.number, outcome)).collect()
    }

    /// Simulates a process crash, with or without a batch in flight. The files are left as they are.
    fn crash(&mut self, chance: u64) -> bool {
        if chance.is_multiple_of(2) {
            self.store().commit(false, &mut Vec::new()).unwrap();
        }
        self.flushes += self.store().figures().flushes;
        drop(self.store.take());
        self.store = Some(open(&self.folder));
        self.open = 0;
        true
    }

    fn flush(&mut self) {
        self.store().flush_all().unwrap();
    }

    fn keys(&self) -> u64 {
        self.store.as_ref().unwrap().figures().keys
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_store_on_files_is_the_model(turns in story()) {
        tell(OnFiles::new(), turns);
    }

    #[test]
    fn a_memory_store_is_the_model(turns in story()) {
        tell(MemoryStore::default(), turns);
    }
}

#[test]
fn a_large_partition_in_memory_is_scanned_while_writes_go_on() {
    assert!(scan_while_writes_go_on(MemoryStore::default(), 100_000).keys() > 80_000);
}

#[test]
fn a_large_partition_on_files_is_scanned_while_writes_go_on() {
    let mut subject = scan_while_writes_go_on(OnFiles::new(), 100_000);
    subject.crash(0);
    assert!(
        subject.flushes > 20,
        "the scan must read from tables as well as from memory, but there were {} flushes",
        subject.flushes
    );
}
