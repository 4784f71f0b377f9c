//! Tests of the scrub's schedule.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use quorate_core::storage::store::{Tree, TreeBatch};
use quorate_core::types::id::LogPosition;
use quorate_core::types::row::RowValue;
use quorate_core::types::version::{Content, Record, Version};

use super::{open_tree, row, test_each_engine};
use crate::DiskEngine;
use crate::alarms::{AlarmKind, Alarms};
use crate::tree::scrub_pass::DEFAULT_INTERVAL;

test_each_engine!(scrub_resumes_after_a_restart_and_rests_until_its_next_pass);

/// Opens the tree, scrubs it for this many seconds' worth, and returns whether that has found damage.
fn finds_damage(engine: DiskEngine, folder: &Path, seconds: usize, interval: Duration) -> bool {
    let alarms = Alarms::default();
    let tree = open_tree(engine, folder, &alarms);
    (0..seconds).for_each(|_| tree.backend().scrub(interval));
    alarms.has(AlarmKind::Damaged)
}

fn scrub_resumes_after_a_restart_and_rests_until_its_next_pass(engine: DiskEngine) {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = open_tree(engine, folder.path(), &Alarms::default());
    let value = RowValue::Record(Record::versioned(Version::ABSENT, Content::Value(vec![7; 60_000].into())));
    for table in 1..=3 {
        let rows = (0..100).map(|key| (row(100 * table + key), Some(value.clone()))).collect();
        tree.apply(TreeBatch { rows, applied: LogPosition(table), keys_more: 100 }).unwrap();
        tree.flush(LogPosition(table)).unwrap();
    }
    drop(tree);
    assert!(!finds_damage(engine, folder.path(), 1, DEFAULT_INTERVAL));

    let files =
        ["tree", "tree/tables"].into_iter().flat_map(|name| fs::read_dir(folder.path().join(name))).flatten().flatten();
    let first = files.filter(|file| file.metadata().unwrap().len() > 5 << 20).map(|file| file.path()).min().unwrap();
    fs::File::options().write(true).open(first).unwrap().write_all_at(b"damage", 3 << 20).unwrap();

    assert!(!finds_damage(engine, folder.path(), 6, DEFAULT_INTERVAL), "the pass has left the first table behind");
    assert!(finds_damage(engine, folder.path(), 1, Duration::ZERO));
    assert!(finds_damage(engine, folder.path(), 1, DEFAULT_INTERVAL), "a restart does not forget the damage");
}
