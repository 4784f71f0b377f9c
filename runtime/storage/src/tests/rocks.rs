//! Tests of the RocksDB engine's recovery from damaged files. The tests that both engines share are in the other modules.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_core::io::storage_op::{StoreError, StoreOp, StoreOutcome};

use crate::DiskEngine;
use crate::alarms::AlarmKind;
use crate::tests::{TestStore, row};

fn open(folder: &Path) -> TestStore {
    TestStore::open_with_engine(DiskEngine::RocksDb, folder).0
}

/// Writes and flushes `hundreds` times 100 keys.
fn fill(folder: &Path, hundreds: u64) {
    let mut harness = open(folder);
    for round in 0..hundreds {
        (0..100).for_each(|name| harness.put(round * 100 + name, 7));
        harness.wait_for(100);
    }
    harness.store.flush_all().unwrap();
}

fn files(folder: &Path, part_of_name: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(folder).unwrap().map(Result::unwrap);
    all.filter(|file| file.file_name().to_string_lossy().contains(part_of_name)).map(|file| file.path()).collect()
}

fn is_unreadable(harness: &mut TestStore, name: u64) -> bool {
    harness.submit(StoreOp::Read { row: row(name) }) == Some(StoreOutcome::Failed { error: StoreError::Corrupt })
}

#[test]
fn missing_files_are_rebuilt_from_a_complete_log() {
    for missing in ["CURRENT", "MANIFEST", ".sst"] {
        let folder = tempfile::tempdir().unwrap();
        fill(folder.path(), 1);
        files(&folder.path().join("tree"), missing).iter().for_each(|file| fs::remove_file(file).unwrap());
        let mut harness = open(folder.path());
        assert!((0..100).all(|name| harness.version_of(name).hlc.as_ticks() == 7), "{missing}");
    }
}

#[test]
fn missing_files_make_all_rows_lost_rather_than_absent() {
    for missing in ["CURRENT", "MANIFEST", ".sst", ""] {
        let folder = tempfile::tempdir().unwrap();
        fill(folder.path(), 30);
        let tree = folder.path().join("tree");
        files(&tree, missing).iter().for_each(|file| fs::remove_file(file).unwrap());
        let tables = files(&tree, ".sst").len();
        for _restart in 0..2 {
            let mut harness = open(folder.path());
            assert!(is_unreadable(&mut harness, 0) && harness.alarms.has(AlarmKind::Damaged), "{missing}");
        }
        assert_eq!(files(&tree.with_extension("damaged"), ".sst").len(), tables, "the old tables are kept");
    }
}

#[test]
fn corrupt_block_fails_only_its_rows() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), 3);
    let table = files(&folder.path().join("tree"), ".sst").remove(0);
    let mut bytes = fs::read(&table).unwrap();
    let at = bytes.len() / 3;
    bytes[at] ^= 1;
    fs::write(table, bytes).unwrap();
    let mut harness = open(folder.path());
    let (failed, intact): (Vec<_>, Vec<_>) = (0..300).partition(|name| is_unreadable(&mut harness, *name));
    assert!((1..20).contains(&failed.len()) && harness.alarms.has(AlarmKind::Damaged), "{failed:?}");
    assert!(intact.into_iter().all(|name| harness.version_of(name).hlc.as_ticks() == 7));
}
