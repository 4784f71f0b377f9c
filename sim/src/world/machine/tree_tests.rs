//! Runs the store conformance tests on the simulated store, with crashes at every point of its disk I/O.

#[path = "../../../../core/tests/store/conformance.rs"]
mod conformance;

use super::disk::SimDisk;
use super::tree::SimTree;
use conformance::{StoreUnderTest, action_sequences, check_actions, scan_with_concurrent_writes};
use proptest::prelude::*;
use quorate_core::io::storage_op::{StoreOp, StoreOutcome};
use quorate_core::storage::store::Store;
use quorate_core::storage::wal::{self, Disk};
use quorate_core::types::id::{Owner, StoreToken};

struct SimulatedStore {
    store: Store<SimTree>,
    disk: SimDisk,
}

fn options(salt: u64) -> wal::Options {
    let (segment_bytes, batch_bytes_max, record_bytes_max) = (1 << 20, 512 << 10, 64 << 10);
    wal::Options { segment_bytes, batch_bytes_max, record_bytes_max, salt, ..wal::Options::default() }
}

impl SimulatedStore {
    fn new() -> Self {
        let mut disk = SimDisk::new(u64::MAX);
        let (store, opened) = Store::open(&mut disk, SimTree::default(), options(1)).unwrap();
        assert!(opened.lost.is_empty());
        Self { store, disk }
    }
}

impl StoreUnderTest for SimulatedStore {
    fn submit(&mut self, number: u64, op: StoreOp) -> Option<StoreOutcome> {
        self.store.submit(StoreToken { owner: Owner::Replica, number }, op)
    }

    fn complete_pending(&mut self) -> Vec<(u64, StoreOutcome)> {
        let mut completed = Vec::new();
        while let Some(batch) = self.store.seal() {
            let result = batch.write(&mut self.disk).and_then(|()| batch.sync(&mut self.disk));
            self.store.committed(batch.id(), result, &mut completed).unwrap();
        }
        completed.into_iter().map(|(token, outcome)| (token.number, outcome)).collect()
    }

    fn crash(&mut self, entropy: u64) -> bool {
        // Crash with no batch in flight, or with one that is written and either synced or not.
        if !entropy.is_multiple_of(3)
            && let Some(batch) = self.store.seal()
        {
            batch.write(&mut self.disk).unwrap();
            if entropy % 3 == 1 {
                batch.sync(&mut self.disk).unwrap();
            }
        }
        let mut tree = std::mem::take(self.store.tree_mut());
        tree.roll_back((entropy >> 8) as usize % (tree.unflushed() + 1));
        let mut random = entropy | 1;
        self.disk.crash(|below| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) % below
        });
        let (store, opened) = Store::open(&mut self.disk, tree, options(entropy)).unwrap();
        assert!(opened.lost.is_empty(), "{:?}", opened.lost);
        self.store = store;
        true
    }

    fn flush(&mut self) {
        let position = self.store.tree().applied();
        self.store.tree_mut().flushed(position);
        for segment in self.store.flushed(position) {
            self.disk.delete(segment).unwrap();
        }
    }

    fn keys(&self) -> u64 {
        self.store.tree().keys()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    #[ignore = "slow"]
    fn simulated_store_matches_the_model(steps in action_sequences()) {
        check_actions(SimulatedStore::new(), steps);
    }
}

#[test]
#[ignore = "slow"]
fn large_partition_is_scanned_during_concurrent_writes() {
    scan_with_concurrent_writes(SimulatedStore::new(), 100_000);
}
