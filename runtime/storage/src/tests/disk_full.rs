//! Full-disk tests on a small dedicated file system. If none can be mounted, they print a notice and pass.

use crate::alarms::AlarmKind;
use crate::tests::{TestStore, manual_tree, merge, row};
use quorate_core::io::storage_op::StoreError;
use quorate_core::io::storage_op::{Step, StoreOp, StoreOutcome};
use quorate_core::types::id::{GroupId, PartitionId};
use quorate_core::types::row::RowRange;
use quorate_core::types::version::{Content, Hlc, Record, Version};
use std::assert_matches;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// A tmpfs that is unmounted on drop.
struct SmallFileSystem(tempfile::TempDir);

impl SmallFileSystem {
    fn mount(options: &str) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", options, "quorate-test"]).arg(folder.path()).status();
        if mount.is_ok_and(|status| status.success()) {
            return Some(Self(folder));
        }
        // For `.ci/run`. The test harness would hide the output of `eprintln!`.
        std::io::Write::write_all(&mut std::io::stderr(), b"\nstep skipped: a tmpfs cannot be mounted\n").unwrap();
        None
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

fn put(rig: &mut TestStore, name: u64, ticks: u64, content: Content) -> StoreOutcome {
    let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT };
    if let Some(completed) = rig.submit(merge(name, Record::versioned(version, content))) {
        return completed;
    }
    let (mut completed, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(60));
    while completed.is_empty() {
        rig.store.commit(true, &mut completed).unwrap();
        rig.store.collect(&mut completed).unwrap();
        assert!(Instant::now() < deadline, "the store must keep responding on a full disk");
    }
    completed.remove(0).1
}

fn value(ticks: u64) -> Content {
    // Pseudo-random bytes, so that the value does not compress.
    let mut bytes = vec![0; 20_000];
    let mut state = ticks;
    for byte in &mut bytes {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *byte = (state >> 56) as u8;
    }
    Content::Value(bytes.into())
}

/// Exhausts the remaining space, or the remaining inodes if `by_files` is set, with unrelated files.
fn fill(folder: &Path, by_files: bool) {
    if by_files {
        for number in 0.. {
            if fs::write(folder.join(format!("theirs{number}")), []).is_err() {
                return;
            }
        }
    }
    // The write is expected to fail once the disk is full.
    let _ = fs::write(folder.join("theirs0"), vec![1; 64 << 20]);
}

fn clear(folder: &Path) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.file_name().unwrap().to_str().unwrap().starts_with("theirs") {
            fs::remove_file(path).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn full_disk_rejects_writes_keeps_data_and_recovers_automatically() {
    let limits = [("size=24m", false), ("size=200m,nr_inodes=40", true)];
    for ((options, by_files), has_blobs) in limits.into_iter().flat_map(|limit| [(limit, false), (limit, true)]) {
        let Some(small) = SmallFileSystem::mount(options) else { return };
        let folder = small.0.path();
        let (mut rig, _) = TestStore::open(folder);
        if has_blobs {
            rig.store.allow_blob_files();
        }
        assert_matches!(put(&mut rig, 0, 1, value(1)), StoreOutcome::Applied { .. });
        // The space reserve is created in the background.
        let deadline = Instant::now() + Duration::from_secs(60);
        while !folder.join("tree.reserve").exists() {
            rig.store.collect(&mut Vec::new()).unwrap();
            assert!(Instant::now() < deadline, "{options}: the space reserve was not created");
        }
        fill(folder, by_files);
        let (mut acknowledged, mut ticks) = (vec![(0, 1)], 1);
        let full = StoreOutcome::Failed { error: StoreError::Full };
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            ticks += 1;
            let name = ticks % 50;
            match put(&mut rig, name, ticks, value(ticks)) {
                StoreOutcome::Applied { .. } => acknowledged.push((name, ticks)),
                other => {
                    assert_eq!(other, full, "{options}: a full disk must be reported as StoreError::Full");
                    break;
                }
            }
            assert!(Instant::now() < deadline, "{options}: the disk never became full");
        }
        assert!(rig.alarms.has(AlarmKind::DiskFull), "{options}");
        // Reads and deletes still work.
        let newest = |name| acknowledged.iter().filter(|(of, _)| *of == name).map(|(_, ticks)| *ticks).max();
        for name in 0..50 {
            assert_eq!(rig.version_of(name).hlc.as_ticks(), newest(name).unwrap_or(0), "{options}: key {name}");
        }
        ticks += 1;
        let deleted = put(&mut rig, 1, ticks, Content::Tombstone);
        assert_matches!(deleted, StoreOutcome::Applied { .. }, "{options}: {deleted:?}");
        // Free the space. The store must recover without a restart.
        clear(folder);
        let deadline = Instant::now() + Duration::from_secs(60);
        while rig.alarms.has(AlarmKind::DiskFull) {
            rig.store.collect(&mut Vec::new()).unwrap();
            assert!(Instant::now() < deadline, "{options}: the store did not recover: {:?}", rig.alarms.active());
        }
        assert_matches!(put(&mut rig, 0, ticks + 1, value(2)), StoreOutcome::Applied { .. }, "{options}");
        drop(rig);
        let (mut rig, _) = TestStore::open(folder);
        assert_eq!(rig.version_of(1).hlc.as_ticks(), ticks, "{options}");
        for name in 2..50 {
            assert_eq!(rig.version_of(name).hlc.as_ticks(), newest(name).unwrap_or(0), "{options}: key {name}");
        }
        assert_matches!(rig.submit(StoreOp::Read { row: row(1) }), Some(StoreOutcome::Found { value: Some(_) }));
    }
}

/// Writes a batch of changes, of which `None` is a deletion. Returns whether all were applied.
fn change(rig: &mut TestStore, keys: impl Iterator<Item = u64>, ticks: u64, bytes: Option<u64>) -> bool {
    let content = |key: u64| {
        bytes.map_or(Content::Tombstone, |bytes| Content::Value(manual_tree::noise(key ^ ticks << 20, bytes)))
    };
    let merge = |key: u64| {
        let range = RowRange::data(GroupId(0), PartitionId(key as u16 % 64));
        StoreOp::step(Step::Merge {
            row: range.row(key.to_string().into()),
            record: manual_tree::record(ticks, content(key)),
        })
    };
    let outcomes: Vec<Option<StoreOutcome>> = keys.map(|key| rig.submit(merge(key))).collect();
    let (mut completed, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(60));
    while completed.len() < outcomes.iter().filter(|outcome| outcome.is_none()).count() {
        rig.store.commit(true, &mut completed).unwrap();
        rig.store.collect(&mut completed).unwrap();
        assert!(Instant::now() < deadline, "the store must keep responding on a full disk");
        std::thread::yield_now();
    }
    let mut outcomes = outcomes.into_iter().flatten().chain(completed.into_iter().map(|(_, outcome)| outcome));
    outcomes.all(|outcome| matches!(outcome, StoreOutcome::Applied { .. }))
}

/// Polls the store until `attempt` succeeds, or the time is up.
fn succeeds_within(rig: &mut TestStore, seconds: u64, mut attempt: impl FnMut(&mut TestStore) -> bool) -> bool {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    while !attempt(rig) {
        if Instant::now() >= deadline {
            return false;
        }
        rig.store.collect(&mut Vec::new()).unwrap();
        std::thread::sleep(Duration::from_millis(5));
    }
    true
}

#[test]
#[ignore = "slow"]
fn deletes_free_a_disk_that_writes_have_filled() {
    const VALUE_BYTES: u64 = 4_000;
    type Selection = fn(u64, u64) -> bool;
    let selections: [(&str, Selection); 3] = [
        ("newest", |key, keys| key >= keys * 2 / 3),
        ("oldest", |key, keys| key < keys / 3),
        ("scattered", |key, _| xxhash_rust::xxh3::xxh3_64(&key.to_le_bytes()).is_multiple_of(3)),
    ];
    for (name, is_deleted) in selections {
        let Some(small) = SmallFileSystem::mount("size=16m") else { return };
        let (mut rig, _) = TestStore::open(small.0.path());
        let mut keys = 0;
        while succeeds_within(&mut rig, 3, |rig| change(rig, keys..keys + 10, 1, Some(VALUE_BYTES))) {
            keys += 10;
        }
        let before = rig.store.stats().tree_bytes;
        assert!(keys * VALUE_BYTES > 12 << 20, "{name}: only {keys} keys fit");

        let deleted: Vec<u64> = (0..keys).filter(|key| is_deleted(*key, keys)).collect();
        for batch in deleted.chunks(100) {
            assert!(succeeds_within(&mut rig, 60, |rig| change(rig, batch.iter().copied(), 2, None)), "{name}");
        }
        let goal = before - deleted.len() as u64 * VALUE_BYTES * 7 / 10;
        let is_free = succeeds_within(&mut rig, 120, |rig| {
            rig.store.stats().tree_bytes <= goal && !rig.alarms.has(AlarmKind::DiskFull)
        });
        assert!(is_free, "{name}: {:?} instead of {goal} bytes", rig.store.stats());
    }
}

#[test]
#[ignore = "slow"]
fn overwrites_alone_do_not_fill_a_disk_for_good() {
    let Some(small) = SmallFileSystem::mount("size=16m") else { return };
    let (mut rig, _) = TestStore::open(small.0.path());
    // The live values take three quarters of the disk.
    for (round, first) in (1..=3).flat_map(|round| (0..300).map(move |first| (round, first))) {
        let write = |rig: &mut TestStore| change(rig, (first..3_000).step_by(300), round, Some(4_000));
        assert!(succeeds_within(&mut rig, 120, write), "round {round}: {:?}", rig.store.stats());
    }
}
