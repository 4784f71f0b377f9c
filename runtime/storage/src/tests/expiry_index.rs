//! Tests that keeping the first entries of an expiry index in memory changes no scan.

use bytes::Bytes;
use quorate_core::storage::store::{MapTree, Tree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::{RowKind, RowRange, RowValue};
use xxhash_rust::xxh3::xxh3_64;

use super::{open_tree, row, test_each_engine};
use crate::DiskEngine;
use crate::alarms::Alarms;

test_each_engine!(first_page_follows_every_write, scan_does_not_read_a_known_gap_again);

fn index() -> RowRange {
    RowRange { kind: RowKind::Expiry, ..row(0).range }
}

fn first_page_follows_every_write(engine: DiskEngine) {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = open_tree(engine, folder.path(), &Alarms::default());
    let mut model = MapTree::default();
    for step in 1..2_000u64 {
        let random = |purpose: u64| xxh3_64(&(step << 8 | purpose).to_le_bytes());
        let bytes_max = 1 << (random(0) % 15);
        let outdated = tree.snapshot_for(index()).scan(index(), None, bytes_max).unwrap();

        // The index grows beyond what is kept in memory, and shrinks again.
        let is_insert = random(1) % 8 < if (step / 250).is_multiple_of(2) { 7 } else { 1 };
        let entry =
            (index().row(format!("{:0200}", random(2) % 64).into()), is_insert.then(|| RowValue::Bytes(Bytes::new())));
        let batch = TreeBatch { rows: vec![entry], applied: LogPosition(step), keys_more: 0 };
        model.apply(batch.clone()).unwrap();
        tree.apply(batch).unwrap();
        tree.on_first_page(index(), &outdated, LogPosition(step - 1));

        assert_eq!(tree.scan_metadata(index(), None, bytes_max), model.scan(index(), None, bytes_max), "step {step}");
    }
}

fn scan_does_not_read_a_known_gap_again(engine: DiskEngine) {
    let folder = tempfile::tempdir().unwrap();
    let tree = open_tree(engine, folder.path(), &Alarms::default());
    assert_eq!(tree.scan_metadata(index(), None, 100).unwrap().rows, []);

    // Only a scan of the backend finds a row that bypasses the tree.
    let planted = (index().row("planted".into()).encode(), Some(Bytes::new()));
    tree.backend().write(&mut [planted].into_iter(), LogPosition::ZERO).unwrap();
    assert_eq!(tree.scan(index(), None, 100).unwrap().rows.len(), 1);
    assert_eq!(tree.scan_metadata(index(), None, 100).unwrap().rows, []);
}
