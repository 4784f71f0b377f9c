//! Crash tests for the write-ahead log: randomized tests against a model, and exhaustive enumeration of crashes in a
//! small log.

use crate::scaled::scaled;
use crate::wal_model::{Step, TestDisk, World, steps};
use proptest::prelude::*;
use quorate_core::storage::wal::{Disk, DiskError};
use quorate_core::types::id::LogPosition;
use quorate_sim::disk::{Fault, SimDisk};

const DISK_CAPACITY_BYTES: u64 = 6 * 4_096;

impl TestDisk for SimDisk {
    fn kill(&mut self) {}

    fn crash(&mut self, seed: u64) {
        let mut state = seed;
        Self::crash(self, |bound| {
            // Knuth's MMIX linear congruential generator. Any generator would work here.
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        });
    }

    fn set_full(&mut self, full: bool) {
        self.set_capacity(if full { 0 } else { DISK_CAPACITY_BYTES });
    }

    fn arm(&mut self, choice: u64) {
        let detail = choice >> 8;
        Self::arm(
            self,
            match choice % 6 {
                0 => Fault::CreateFails,
                1 => Fault::WriteFails { sectors: (detail % 4) as u32, error: DiskError::Io },
                5 => Fault::WriteFails { sectors: (detail % 5) as u32, error: DiskError::Full },
                2 => Fault::SyncFails { persisted: detail, visible: false },
                3 => Fault::SyncFails { persisted: detail, visible: true },
                _ => Fault::ReadFails,
            },
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: scaled(100, 10_000), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn recovered_records_are_a_prefix_containing_all_acknowledged(steps in steps()) {
        World::new(SimDisk::new(DISK_CAPACITY_BYTES)).run(&steps);
    }
}

/// Returns every disk state that a crash can leave: one for each subset of the unsynced sectors.
fn all_crash_states(disk: &SimDisk) -> impl Iterator<Item = SimDisk> {
    let unsynced = disk.unsynced().count() as u32;
    assert!(unsynced <= 10, "{unsynced} unsynced sectors are too many to enumerate all subsets");
    let disk = disk.clone();
    (0..1_u32 << unsynced).map(move |subset| {
        let mut crashed = disk.clone();
        let mut sectors_seen = 0;
        crashed.crash_keeping(|_, _| {
            sectors_seen += 1;
            subset >> (sectors_seen - 1) & 1 == 1
        });
        crashed
    })
}

fn append(label: u32, fill: u8, bytes: usize) -> Step {
    Step::Append { label, letter: fill, bytes }
}

#[test]
#[ignore = "slow"]
fn acknowledged_records_survive_every_crash_and_crash_during_recovery() {
    // The steps cover three segments (the first is recycled), batches of one to four sectors, a commit marker, and
    // consecutive records with equal bytes.
    let mut script = Vec::new();
    for (round, bytes) in [900, 300, 900, 900, 10, 900, 900, 700].into_iter().enumerate() {
        script.extend([append(round as u32, 0, bytes), append(9, (round % 2) as u8, bytes)]);
        script.extend([Step::Seal, Step::Write, append(8, 0, 5), Step::Sync]);
        if round % 3 == 2 {
            script.extend([Step::Prepare, Step::Prepared, Step::Release { back: 2 }]);
        }
    }
    script.extend([Step::Seal, Step::Write, Step::Sync, Step::Mark, Step::Write, Step::Sync]);

    let mut world = World::new(SimDisk::new(DISK_CAPACITY_BYTES));
    let mut recoveries = 0_u64;
    for step in &script {
        world.step(step);
        for crashed in all_crash_states(&world.disk) {
            for changes in 0..8 {
                let mut interrupted = world.clone();
                interrupted.disk = crashed.clone();
                interrupted.recover_with_failure(changes);
                for crashed_again in all_crash_states(&interrupted.disk) {
                    let mut last = interrupted.clone();
                    last.disk = crashed_again;
                    let _ = last.reopen();
                    recoveries += 1;
                }
            }
        }
    }
    assert!(recoveries > 3_000, "only {recoveries} recoveries were tested");
}

#[test]
fn truncation_is_repeated_after_failed_sync_even_if_visible() {
    let mut world = World::new(SimDisk::new(DISK_CAPACITY_BYTES));
    // Commit one batch, then write a two-sector batch of which only the first sector survives the crash.
    let first = [append(0, 0, 0), Step::Seal, Step::Write, Step::Sync];
    for step in first.iter().chain(&[append(0, 1, 453), Step::Seal, Step::Write]) {
        world.step(step);
    }
    world.disk.crash_keeping(|_, sector| sector == 1);
    // The first recovery gets as far as truncating the torn tail. The sync fails, so reads show the truncation although
    // it never becomes durable.
    world.recover_with_failure(3);
    world.disk.arm(Fault::SyncFails { persisted: 0, visible: true });
    let segment = world.disk.list().expect("no fault is armed")[0];
    assert_eq!(world.disk.sync(segment), Err(DiskError::Io));
    let _ = world.reopen();
    // Write the same bytes again after the truncation point, and lose them in a crash.
    for step in [append(0, 1, 453), Step::Seal, Step::Write] {
        world.step(&step);
    }
    world.disk.crash_keeping(|_, _| false);
    assert_eq!(world.reopen().last, LogPosition(1), "a truncated tail must not reappear");
}
