//! Tests of tables in which some blocks are those of an earlier table, with valid checksums.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use quorate_core::io::storage_op::StoreError;
use quorate_core::storage::store::{Tree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::RowValue;
use quorate_core::types::version::{Content, Record};

use super::corruption::largest_table;
use super::manual_tree::{KEYS, LEVEL, ManualTree, noise, record, row};
use crate::alarms::{AlarmKind, Alarms};
use crate::tree::backend::{CompactionJob, Progress};
use crate::tree::lsm::{LsmOptions, LsmTree};

const TABLE_BYTES: u64 = 64 << 20;
/// About a tenth of a table's data blocks.
const STALE_BYTES: Range<usize> = 400_000..600_000;

/// Returns a version of a key. Only every third key has another value in each, so that most blocks end with the same row.
fn version(key: u64, generation: u64) -> Record {
    record(1, Content::Value(noise(key + KEYS * generation * u64::from(key.is_multiple_of(3)), 400)))
}

/// Returns a tree with one table of all keys. Without digests, it is written as release 0.5.0 would.
fn tree_of(generation: u64, has_digests: bool) -> ManualTree {
    let folder = tempfile::tempdir().unwrap();
    let options = LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: false };
    let open = if has_digests { LsmTree::open_builtin } else { LsmTree::open };
    let mut tree = open(&folder.path().join("tree"), &options, &Alarms::default()).unwrap();
    let rows = (0..KEYS).map(|key| (row(key), Some(RowValue::Record(version(key, generation))))).collect();
    tree.apply(TreeBatch { rows, applied: LogPosition(1), keys_more: 0 }).unwrap();
    tree.flush(LogPosition(1)).unwrap();
    drop(tree);
    ManualTree::open(folder, TABLE_BYTES)
}

fn table_of(tree: &ManualTree) -> PathBuf {
    largest_table(&tree.folder.path().join("tree"))
}

/// Returns an open tree whose table has these parts of one with older values, the same id and the same layout.
fn tree_with_stale(has_digests: bool, parts: impl FnOnce(usize) -> Vec<Range<usize>>) -> ManualTree {
    let (earlier, tree) = (fs::read(table_of(&tree_of(0, has_digests))).unwrap(), tree_of(1, has_digests));
    let file = fs::File::options().write(true).open(table_of(&tree)).unwrap();
    assert_eq!(file.metadata().unwrap().len(), earlier.len() as u64);
    for part in parts(earlier.len()) {
        file.write_all_at(&earlier[part.clone()], part.start as u64).unwrap();
    }
    tree
}

/// Returns a tree in which whole blocks are stale, so that no checksum of a block fails.
fn tree_with_stale_blocks(has_digests: bool) -> ManualTree {
    let layout = fs::read(table_of(&tree_of(0, has_digests))).unwrap();
    let next_block = |from: usize| from + layout[from..].windows(4).position(|it| it == &layout[..4]).unwrap();
    let blocks = next_block(STALE_BYTES.start)..next_block(STALE_BYTES.end);
    tree_with_stale(has_digests, |_| vec![blocks.clone()])
}

/// Returns the keys that have no readable row. The others must have their newest value.
fn unreadable_keys(tree: &ManualTree) -> Vec<u64> {
    let is_unreadable = |key: &u64| match tree.tree.get(&row(*key)) {
        Ok(Some(found)) => {
            assert_eq!(found.record(), Some(&version(*key, 1)), "key {key}");
            false
        }
        Ok(None) | Err(StoreError::Corrupt) => true,
        Err(error) => panic!("key {key}: {error:?}"),
    };
    (0..KEYS).filter(is_unreadable).collect()
}

/// Repairs the table, and returns the keys that it has reported as lost.
fn repair(tree: &ManualTree) -> Vec<u64> {
    let backend = tree.tree.backend();
    backend.scrub(std::time::Duration::ZERO);
    assert_eq!(backend.compact(CompactionJob::Repair { is_loss_recorded: false }), Progress::RowsUnreadable);
    assert_eq!(backend.compact(CompactionJob::Repair { is_loss_recorded: true }), Progress::Changed);

    let lost = backend.unreadable_rows();
    let is_lost = |key: &u64| {
        let (range, name) = (row(*key).range, row(*key).encode());
        lost.iter().any(|loss| loss.affects(range, &name, &name))
    };
    (0..KEYS).filter(is_lost).collect()
}

#[test]
fn stale_block_fails_reads_and_scans_before_the_scrub_finds_it() {
    let tree = tree_with_stale_blocks(true);
    let failed = unreadable_keys(&tree);
    assert!((300..600).contains(&failed.len()) && tree.alarms.has(AlarmKind::Damaged), "{}", failed.len());
    assert!(failed.iter().all(|key| tree.tree.get(&row(*key)) == Err(StoreError::Corrupt)));
    assert_eq!(tree.tree.scan(row(failed[0]).range, None, u32::MAX).err(), Some(StoreError::Corrupt));
}

#[test]
fn stale_digests_do_not_vouch_for_stale_blocks() {
    let tree = tree_with_stale(true, |length| vec![STALE_BYTES, length - 40_000..length]);
    assert!(unreadable_keys(&tree).len() >= 300);
}

#[test]
fn repair_gives_up_exactly_the_stale_blocks() {
    let tree = tree_with_stale_blocks(true);
    let lost = repair(&tree);
    assert!((300..600).contains(&lost.len()), "{}", lost.len());
    assert_eq!(unreadable_keys(&tree), lost);
}

#[test]
fn repair_keeps_no_block_of_a_table_without_digests() {
    let tree = tree_with_stale_blocks(false);
    assert_eq!(repair(&tree), Vec::from_iter(0..KEYS));
    assert_eq!(unreadable_keys(&tree), Vec::from_iter(0..KEYS));
}

#[test]
fn merge_does_not_copy_stale_blocks() {
    for has_digests in [true, false] {
        let mut tree = tree_with_stale_blocks(has_digests);
        let table = table_of(&tree);
        for _ in 0..8 {
            tree.write([0, KEYS - 1].into_iter(), Some(400));
            tree.flush();
        }
        while tree.tree.backend().compact(LEVEL) == Progress::Changed {}
        let is_reported = tree.alarms.active().iter().any(|alarm| alarm.path == table);
        assert!(table.exists() && is_reported, "{has_digests}: {:?}", tree.alarms.active());
    }
}
