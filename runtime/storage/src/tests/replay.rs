//! Tests of a replay on real files that finds an overwritten value damaged.

use lsm_tree::{AbstractTree, SeqNo};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use quorate_core::io::storage_op::{Step, StoreError, StoreOp, StoreOutcome, WrittenOff};
use quorate_core::storage::store::Tree;
use quorate_core::types::version::{Content, Hlc, Record, Version};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use super::corruption::{apply, identity_with_replicas};
use crate::DiskEngine;
use crate::alarms::{AlarmKind, Alarms};
use crate::tests::{TestStore, open_tree, row};

const FAILED: Option<StoreOutcome> = Some(StoreOutcome::Failed { error: StoreError::Corrupt });

fn version(ticks: u64) -> Version {
    Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }
}

/// Writes a value that is large enough for a blob file.
fn merge(key: u64, ticks: u64) -> Step {
    let value: Vec<u8> = (0..5_000_u64).flat_map(|word| xxh3_64(&word.to_le_bytes()).to_le_bytes()).collect();
    Step::Merge { row: row(key), record: Record::versioned(version(ticks), Content::Value(value.into())) }
}

fn blob_files(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder.join("tree/large")).unwrap().map(|file| file.unwrap().path()).collect()
}

/// Returns a crashed replica whose WAL overwrites keys 1 and 2. The flushed value of key 1 is damaged.
fn crashed_replica(replicas: u8) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let (mut rig, _) = TestStore::open(folder.path());
    rig.store.allow_blob_files();
    apply(&mut rig, [identity_with_replicas(replicas), merge(1, 1)]);
    rig.store.flush_all().unwrap();
    let blob = blob_files(folder.path()).pop().unwrap();
    // The WAL must lose its first records, or it would restore the whole tree.
    for ticks in 1..30 {
        apply(&mut rig, [merge(2, ticks)]);
    }
    rig.store.flush_all().unwrap();
    apply(&mut rig, [merge(1, 50), merge(2, 50)]);
    drop(rig);
    fs::File::options().write(true).open(blob).unwrap().write_all_at(b"damage", 1_000).unwrap();
    folder
}

/// Gives key 1 the pointer that release 0.3.0 writes, so that a merge must read its blob.
fn remove_metadata(folder: &Path) {
    let tree = open_tree(DiskEngine::Lsm, folder, &Alarms::default());
    let pointer = super::with_library(folder, |tree| tree.get(row(1).encode(), SeqNo::MAX).unwrap().unwrap());
    let flushed = tree.cut().unwrap();
    tree.backend().write(&mut [(row(1).encode(), Some(pointer[..33].to_vec().into()))].into_iter(), flushed).unwrap();
    tree.flush(flushed).unwrap();
}

#[test]
fn overwrite_is_replayed_without_reading_the_old_value() {
    let folder = crashed_replica(1);
    let (mut rig, _) = TestStore::open(folder.path());
    assert_eq!((rig.version_of(1), rig.alarms.active()), (version(50), vec![]));
}

#[test]
fn row_that_replay_cannot_restore_stays_lost_across_restarts() {
    let folder = crashed_replica(1);
    remove_metadata(folder.path());
    for expected in [2, 0] {
        let (mut rig, replayed) = TestStore::open(folder.path());
        assert_eq!((replayed, rig.version_of(2)), (expected, version(50)));
        assert_eq!(rig.submit(StoreOp::Read { row: row(1) }), FAILED);
        let is_loss = |reason: &str| reason.contains("a WAL record cannot be replayed");
        assert!(rig.alarms.active().iter().any(|alarm| alarm.kind == AlarmKind::Damaged && is_loss(&alarm.reason)));
    }
}

#[test]
fn replica_can_be_rebuilt_without_a_second_restart() {
    let folder = crashed_replica(3);
    remove_metadata(folder.path());
    let (mut rig, _) = TestStore::open(folder.path());
    assert_eq!((rig.submit(StoreOp::Read { row: row(1) }), rig.version_of(2)), (FAILED, version(50)));
    let write_off = WrittenOff { up_to: u32::MAX, partitions: Vec::new(), is_all: true };
    apply(&mut rig, [Step::WriteOff(Box::new(write_off)), merge(1, 50)]);
    assert_eq!((rig.version_of(1), rig.alarms.active()), (version(50), vec![]));
}
