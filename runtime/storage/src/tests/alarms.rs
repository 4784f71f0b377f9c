//! Tests that an alarm of a table is as narrow as its cause, and ends with it.

use std::fs;
use std::path::PathBuf;

use quorate_core::io::storage_op::StoreError;
use quorate_core::storage::store::Tree;

use super::corruption::flip;
use super::manual_tree::{KEYS, LEVEL, ManualTree, RECLAIM, row, spare};
use super::next_manifest;
use crate::tree::backend::{CompactionJob, Progress};
use crate::tree::table_index;

const TABLE_BYTES: u64 = 512 << 10;

/// Damages the table with the smallest keys, or restores it, and returns its path.
fn flip_first_table(tree: &ManualTree) -> PathBuf {
    let table = tree.folder.path().join("tree/tables/0");
    flip(&table, 1, 2);
    table
}

fn failing_keys(tree: &ManualTree) -> Vec<u64> {
    (0..KEYS).filter(|key| tree.tree.get(&row(*key)) == Err(StoreError::Corrupt)).collect()
}

fn alarm_paths(tree: &ManualTree) -> Vec<PathBuf> {
    tree.alarms.active().into_iter().map(|alarm| alarm.path).collect()
}

fn run_to_end(tree: &ManualTree, job: CompactionJob) {
    assert!((0..100).any(|_| tree.tree.backend().compact(job) != Progress::Changed), "{job:?} must end");
}

fn repair(tree: &ManualTree) {
    let steps =
        [false, true].map(|is_loss_recorded| tree.tree.backend().compact(CompactionJob::Repair { is_loss_recorded }));
    assert_eq!(steps, [Progress::RowsUnreadable, Progress::Changed]);
}

#[test]
fn read_that_fails_once_raises_no_alarm_and_hides_no_later_damage() {
    let tree = ManualTree::filled(TABLE_BYTES);
    let backend = tree.tree.backend();
    flip_first_table(&tree);
    let mut keys = (0..KEYS).map(|key| row(key).encode());
    let (fault, key) = keys.find_map(|key| Some((backend.get(&key).err()?, key))).unwrap();
    flip_first_table(&tree);
    backend.report_corruption([&key, &key], &fault);
    assert!(alarm_paths(&tree).is_empty() && !table_index::is_marked_corrupt(&tree.folder.path().join("tree")));

    // The block that was read again is not cached.
    let table = flip_first_table(&tree);
    assert!(!failing_keys(&tree).is_empty());
    assert_eq!(alarm_paths(&tree), [table]);
}

#[test]
fn corrupt_table_hides_no_damage_in_a_table_that_overlaps_it() {
    let mut tree = ManualTree::filled(64 << 20);
    tree.write((0..KEYS / 2).step_by(2), Some(400));
    tree.flush();
    let (tree, mut tables) = (tree.reopen(), Vec::new());
    for (name, part) in [("1", 1), ("0", 3)] {
        tables.push(tree.folder.path().join("tree/tables").join(name));
        flip(&tables[tables.len() - 1], part, 8);
        failing_keys(&tree);
        assert_eq!(alarm_paths(&tree), tables);
    }
}

#[test]
fn corrupt_table_holds_up_only_the_compaction_that_would_read_it() {
    let mut tree = ManualTree::filled(TABLE_BYTES);
    let table = tree.folder.path().join("tree/tables/2");
    flip(&table, 1, 2);
    let failing = failing_keys(&tree);

    // The tables of other keys are merged and rewritten.
    for _ in 0..4 {
        tree.write(0..100, Some(400));
        tree.flush();
    }
    run_to_end(&tree, LEVEL);
    assert_eq!(tree.tree.overlapping_tables(), 0);
    tree.write(0..KEYS / 2, None);
    tree.flush();
    let before = tree.bytes();
    run_to_end(&tree, RECLAIM);
    assert!(tree.bytes() < before * 7 / 10, "{} of {before} bytes are left", tree.bytes());

    // Flushes that overlap the table merge with each other.
    for _ in 0..12 {
        tree.write(KEYS - 10..KEYS, Some(400));
        tree.flush();
        run_to_end(&tree, LEVEL);
        assert!(tree.tree.overlapping_tables() < 6);
    }
    let failures = tree.alarms.compaction_failures();
    assert!(failures.len() == 1 && failures[0].contains(table.to_str().unwrap()), "{failures:?}");
    assert_eq!(failing_keys(&tree), failing);

    repair(&tree);
    assert_eq!(tree.alarms.compaction_failures(), [""; 0]);
}

#[test]
fn failure_of_a_merge_ends_although_its_retry_lacks_space() {
    let mut tree = ManualTree::filled(TABLE_BYTES);
    for _ in 0..4 {
        tree.write(0..100, Some(400));
        tree.flush();
    }
    let manifest = next_manifest(tree.folder.path());
    fs::create_dir(&manifest).unwrap();
    run_to_end(&tree, LEVEL);
    assert_eq!(tree.alarms.compaction_failures().len(), 1);

    fs::remove_dir(manifest).unwrap();
    assert_eq!(tree.step(CompactionJob::Level(spare(0))), Progress::Postponed);
}
