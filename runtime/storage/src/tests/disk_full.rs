//! Full-disk tests on a small dedicated file system. If none can be mounted, they print a notice and pass.

use crate::alarms::AlarmKind;
use crate::tests::{TestStore, merge, row};
use quorate_node::io::storage_op::StoreError;
use quorate_node::io::storage_op::{StoreOp, StoreOutcome};
use quorate_node::types::version::{Content, Hlc, Record, Version};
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
        eprintln!("SKIPPED: cannot mount a tmpfs here");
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
        rig.store.commit_writes(true, &mut completed).unwrap();
        rig.store.collect_completions(&mut completed).unwrap();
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
        assert!(matches!(put(&mut rig, 0, 1, value(1)), StoreOutcome::Applied { .. }));
        // The space reserve is created in the background.
        let deadline = Instant::now() + Duration::from_secs(60);
        while !folder.join("tree.reserve").exists() {
            rig.store.collect_completions(&mut Vec::new()).unwrap();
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
        assert!(matches!(deleted, StoreOutcome::Applied { .. }), "{options}: {deleted:?}");
        // Free the space. The store must recover without a restart.
        clear(folder);
        let deadline = Instant::now() + Duration::from_secs(60);
        while rig.alarms.has(AlarmKind::DiskFull) {
            rig.store.collect_completions(&mut Vec::new()).unwrap();
            assert!(Instant::now() < deadline, "{options}: the store did not recover: {:?}", rig.alarms.active());
        }
        assert!(matches!(put(&mut rig, 0, ticks + 1, value(2)), StoreOutcome::Applied { .. }), "{options}");
        drop(rig);
        let (mut rig, _) = TestStore::open(folder);
        assert_eq!(rig.version_of(1).hlc.as_ticks(), ticks, "{options}");
        for name in 2..50 {
            assert_eq!(rig.version_of(name).hlc.as_ticks(), newest(name).unwrap_or(0), "{options}: key {name}");
        }
        assert!(matches!(rig.submit(StoreOp::Read { row: row(1) }), Some(StoreOutcome::Found { value: Some(_) })));
    }
}
