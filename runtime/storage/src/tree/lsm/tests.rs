//! Tests of the tree: flush points, snapshots, the record cache and format checks.

use std::assert_matches;

use super::*;
use lsm_tree::AbstractTree;
use quorate_core::io::storage_op::Fact;
use quorate_core::types::id::{Boot, GroupId, Incarnation, NodeId, PartitionId};
use quorate_core::types::version::{Actor, Content, Dot, Hlc, Version};

const OPTIONS: LsmOptions =
    LsmOptions { record_cache_bytes: 4_096, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };

fn row(name: &str) -> Row {
    RowRange::data(GroupId(0), PartitionId(3)).row(Bytes::copy_from_slice(name.as_bytes()))
}
fn boot() -> Row {
    Fact::Boot(Boot(0)).row()
}
fn record(ticks: u64, value: Option<&str>) -> RowValue {
    let actor = Actor { node: NodeId(2), incarnation: Incarnation(9) };
    let version = Version { hlc: Hlc::from_ticks(ticks).unwrap(), dot: Dot { actor, sequence: ticks } };
    let content = value.map_or(Content::Tombstone, |value| Content::Value(Bytes::copy_from_slice(value.as_bytes())));
    RowValue::Record(Record::versioned(version, content))
}
fn bytes(text: &'static str) -> Option<RowValue> {
    Some(RowValue::Bytes(Bytes::from_static(text.as_bytes())))
}
fn apply(tree: &mut LsmTree, position: u64, rows: &[(Row, Option<RowValue>)]) {
    tree.apply(TreeBatch { rows: rows.to_vec(), applied: LogPosition(position), keys_more: 0 }).unwrap();
}
fn flush(tree: &mut LsmTree) {
    assert!(tree.rotate_memtable());
    let inner = tree.inner();
    inner.flush(&inner.get_flush_lock(), u64::MAX).unwrap();
}

#[test]
fn reopened_tree_holds_exactly_the_last_flush() {
    let folder = tempfile::tempdir().unwrap();
    {
        let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
        assert_eq!(tree.cut().unwrap(), LogPosition::ZERO);
        let rows = [(row("a"), Some(record(1, Some("one")))), (row("b"), Some(record(2, None))), (boot(), bytes("x"))];
        apply(&mut tree, 3, &rows);
        flush(&mut tree);
        apply(&mut tree, 9, &[(row("a"), Some(record(5, Some("five")))), (row("b"), None), (boot(), bytes("y"))]);
        assert_eq!(tree.get(&row("a")).unwrap(), Some(record(5, Some("five"))));
        assert_eq!(tree.get(&row("b")).unwrap(), None);
    }
    let tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
    assert_eq!(tree.cut().unwrap(), LogPosition(3));
    assert_eq!(tree.get(&row("a")).unwrap(), Some(record(1, Some("one"))));
    assert_eq!(tree.get(&row("b")).unwrap(), Some(record(2, None)));
    assert_eq!(tree.get(&boot()).unwrap(), bytes("x"), "all rows come from the same flush");
}

#[test]
fn missing_key_count_is_recomputed_on_open() {
    let folder = tempfile::tempdir().unwrap();
    {
        let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
        let rows = [("a", Some("one")), ("b", None), ("c", Some("two"))];
        apply(&mut tree, 3, &rows.map(|(name, value)| (row(name), Some(record(1, value)))));
        // The old form of the row, without a key count.
        tree.inner().insert(APPLIED, 3u64.to_le_bytes(), 3);
        flush(&mut tree);
    }
    let tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
    assert_eq!((tree.cut().unwrap(), tree.keys()), (LogPosition(3), 2));
}

#[test]
fn compaction_keeps_flushed_position_and_deletions() {
    let folder = tempfile::tempdir().unwrap();
    {
        let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
        for position in 1..=8 {
            let gone = (row("gone"), (position < 4).then(|| record(position, Some("old"))));
            apply(&mut tree, position, &[(row("k"), Some(record(position, Some("v")))), gone]);
            flush(&mut tree);
        }
        tree.inner().major_compact(64 << 20, u64::MAX).unwrap();
    }
    let tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
    assert_eq!(tree.cut().unwrap(), LogPosition(8));
    assert_eq!(tree.get(&row("k")).unwrap(), Some(record(8, Some("v"))));
    assert_eq!(tree.get(&row("gone")).unwrap(), None);
}

#[test]
fn small_cache_never_returns_stale_record() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
    let value = "x".repeat(200);
    for round in 1..=4u64 {
        for name in 0..100 {
            let position = round * 100 + name;
            apply(&mut tree, position, &[(row(&format!("k{name}")), Some(record(position, Some(&value))))]);
        }
        flush(&mut tree);
    }
    for name in 0..100 {
        assert_eq!(tree.get(&row(&format!("k{name}"))).unwrap(), Some(record(400 + name, Some(&value))));
    }
    assert!(tree.cache.borrow().bytes() <= OPTIONS.record_cache_bytes);
}

#[test]
fn snapshot_ignores_later_writes() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
    apply(&mut tree, 1, &[(row("a"), Some(record(1, Some("one")))), (row("b"), Some(record(1, Some("one"))))]);
    let snapshot = tree.snapshot();
    apply(&mut tree, 2, &[(row("a"), Some(record(2, Some("two")))), (row("b"), None)]);
    apply(&mut tree, 3, &[(row("aa"), Some(record(3, Some("three"))))]);
    assert!(tree.rotate_memtable());
    // Flush while keeping shadowed rows.
    let inner = tree.inner();
    inner.flush(&inner.get_flush_lock(), 0).unwrap();
    let then = snapshot.scan(row("").range, None, u32::MAX).unwrap();
    let name = |name: &'static str| Bytes::from_static(name.as_bytes());
    assert_eq!(then.rows, [(name("a"), record(1, Some("one"))), (name("b"), record(1, Some("one")))]);
    let now = tree.scan(row("").range, None, u32::MAX).unwrap();
    assert_eq!(now.rows, [(name("a"), record(2, Some("two"))), (name("aa"), record(3, Some("three")))]);
}

#[test]
fn cursor_keeps_its_rows_through_a_flush_and_a_compaction() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
    apply(&mut tree, 1, &[(row("a"), Some(record(1, Some("flushed"))))]);
    flush(&mut tree);
    apply(&mut tree, 2, &[(row("b"), Some(record(2, Some("in memory"))))]);
    let snapshot = tree.snapshot();
    let cursor = snapshot.open(row("").range, None, ScanDetail::Values);
    apply(&mut tree, 3, &[(row("a"), None), (row("b"), Some(record(3, Some("new"))))]);
    flush(&mut tree);
    tree.inner().major_compact(64 << 20, u64::MAX).unwrap();
    let values: Vec<_> = snapshot.read_page(cursor, u32::MAX).unwrap().rows.into_iter().map(|row| row.1).collect();
    assert_eq!(values, [record(1, Some("flushed")), record(2, Some("in memory"))]);
}

#[test]
fn late_read_does_not_replace_a_newer_row_in_the_cache() {
    let token = |number| StoreToken { owner: quorate_core::types::id::Owner::Replica, number };
    let (old, new) = (record(1, Some("old")), record(2, Some("new")));
    for newer in [Some(new.clone()), None] {
        let folder = tempfile::tempdir().unwrap();
        let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
        apply(&mut tree, 1, &[(row("a"), Some(old.clone()))]);
        flush(&mut tree);
        tree.begin_fill(&row("a"), token(1));
        apply(&mut tree, 2, &[(row("a"), newer.clone())]);
        // A second read has begun by the time that the first one ends.
        tree.begin_fill(&row("a"), token(2));
        tree.end_fill(&row("a"), token(1), old.record());
        assert_eq!(tree.get(&row("a")).unwrap(), newer);
    }
}

#[test]
fn tree_of_another_format_is_rejected_with_its_version() {
    for (name, value, theirs) in [(APPLIED_OF_FORMAT_1, &[7u8; 8][..], 1), (FORMAT_ROW, &99u32.to_le_bytes()[..], 99)] {
        let folder = tempfile::tempdir().unwrap();
        {
            let counter = SequenceNumberCounter::default;
            let tree = lsm_tree::Config::new(folder.path(), counter(), counter()).open().unwrap();
            tree.insert(name, value, 7);
            tree.rotate_memtable();
            tree.flush(&tree.get_flush_lock(), 8).unwrap();
        }
        let error = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).err().unwrap();
        assert_matches!(error, TreeOpenError::Format { theirs: found } if found == theirs, "{error}");
        let expected = format!("it has format {theirs}, but this release reads format {FORMAT}");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
}

#[test]
fn undecodable_record_is_reported_as_corrupt() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = LsmTree::open(folder.path(), &OPTIONS, &Alarms::default()).unwrap();
    apply(&mut tree, 1, &[(row("a"), bytes("no record"))]);
    assert_eq!(tree.get(&row("a")), Err(StoreError::Corrupt));
    assert_eq!(tree.scan(row("").range, None, 1), Err(StoreError::Corrupt));
}

#[test]
fn lookup_loads_a_small_part_of_the_index_and_filter_at_every_level() {
    let key = |number: u32| format!("{number:064}");
    let folder = tempfile::tempdir().unwrap();
    let tree = library_config(folder.path(), &OPTIONS).open().unwrap();
    for number in 0..30_000 {
        tree.insert(key(number), "v", 1);
    }
    tree.flush_active_memtable(0).unwrap();
    drop(tree);
    for _ in ["flushed", "compacted"] {
        let config = library_config(folder.path(), &LsmOptions { block_cache_bytes: 1 << 30, ..OPTIONS });
        let cache = Arc::clone(&config.cache);
        let tree = config.open().unwrap();
        assert!(tree.get(key(12_345), u64::MAX).unwrap().is_some());
        // The whole filter has 37 kB, and so has the whole index.
        let loaded = cache.size() + (tree.pinned_filter_size() + tree.pinned_block_index_size()) as u64;
        assert!(loaded < 20_000, "{loaded} bytes");
        tree.major_compact(u64::MAX, 0).unwrap();
    }
}
