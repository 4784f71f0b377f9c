//! Tests of leveled compaction: merges change no read, fit into the space that they are given, and report their failures.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use lsm_tree::{AbstractTree, SeqNo};
use quorate_core::storage::store::Tree;
use quorate_core::types::row::RowKind;
use xxhash_rust::xxh3::xxh3_64;

use super::manual_tree::{KEYS, KEYS_PER_PARTITION, LEVEL, ManualTree, RECLAIM, row, table_bytes};
use super::{next_manifest, with_library};
use crate::alarms::AlarmKind;
use crate::tree::backend::{CompactionJob, OVERLAPPING_TABLES_SLOW, Progress, SpareSpace};

const TABLE_BYTES: u64 = 32 << 10;

fn level_within(bytes: u64) -> CompactionJob {
    CompactionJob::Level(SpareSpace { bytes, is_disk_full: true, expects_merge: false })
}

/// Flushes new values for this many sets of keys, each of which spans the whole tree.
fn flush_runs(tree: &mut ManualTree, runs: u64) {
    for run in 0..runs {
        tree.write((run..KEYS).step_by(50), Some(408));
        tree.flush();
    }
}

fn sizes(tree: &ManualTree) -> BTreeMap<u64, u64> {
    (0..KEYS).filter_map(|key| Some((key, tree.tree.get(&row(key)).unwrap()?.record()?.value_bytes() as u64))).collect()
}

#[test]
fn merges_through_several_levels_change_no_read_with_any_spare_space() {
    for spare_bytes in [u64::MAX, 3 * TABLE_BYTES, TABLE_BYTES] {
        let mut tree = ManualTree::open(tempfile::tempdir().unwrap(), TABLE_BYTES / 2);
        let (mut model, mut levels_max) = (BTreeMap::new(), 0);
        for round in 0..60u64 {
            let random = |purpose: u64| xxh3_64(&(round << 32 | purpose).to_le_bytes());
            let keys: Vec<u64> = (0..KEYS).filter(|key| random(key + 9) % 30 == 0).collect();
            let bytes = (random(0) % 5 > 0).then_some(200 + 8 * round);
            model.retain(|key, _| keys.binary_search(key).is_err());
            model.extend(keys.iter().filter_map(|key| Some((*key, bytes?))));
            tree.write(keys.into_iter(), bytes);
            tree.flush();

            // Some merges are left undone, and some fail for lack of space.
            let steps = std::iter::repeat_with(|| tree.tree.backend().compact(level_within(spare_bytes)));
            steps.take(random(1) as usize % 20).take_while(|progress| *progress == Progress::Changed).count();
            if round % 10 == 9 {
                tree = tree.reopen();
                assert_eq!(sizes(&tree), model, "round {round}");
                let levels = |tree: lsm_tree::AnyTree| {
                    tree.current_version().iter_levels().skip(1).filter(|it| !it.is_empty()).count()
                };
                levels_max = levels_max.max(with_library(tree.folder.path(), levels));
            }
        }

        let scanned =
            (0..4).flat_map(|at| tree.tree.scan(row(at * KEYS_PER_PARTITION).range, None, u32::MAX).unwrap().rows);
        assert!(scanned.map(|(_, value)| value.record().unwrap().value_bytes() as u64).eq(model.values().copied()));
        let in_library =
            with_library(tree.folder.path(), |tree| tree.prefix([RowKind::Data as u8], SeqNo::MAX, None).count());
        assert_eq!(in_library, model.len());
        assert!(levels_max >= if spare_bytes == u64::MAX { 3 } else { 1 }, "{levels_max} levels with {spare_bytes}");
    }
}

#[test]
fn merge_of_a_large_level_stays_within_a_few_tables_of_space() {
    const SPARE_BYTES: u64 = 512 << 10;
    // All values fit into the base level.
    let mut tree = ManualTree::filled(128 << 10).with_table_bytes(512 << 10);
    flush_runs(&mut tree, 4);
    let (before, expected, is_done) = (tree.bytes(), sizes(&tree), AtomicBool::new(false));

    let folder = tree.folder.path();
    let peak = std::thread::scope(|scope| {
        let peak = scope.spawn(|| (0..).take_while(|_| !is_done.load(Relaxed)).map(|_| table_bytes(folder)).max());
        assert_eq!(tree.step(level_within(SPARE_BYTES)), Progress::Changed);
        is_done.store(true, Relaxed);
        peak.join().unwrap().unwrap_or(0)
    });
    assert!(before > 3 * SPARE_BYTES && peak <= before + SPARE_BYTES, "{before} bytes grew to {peak}");
    assert_eq!((tree.tree.overlapping_tables(), sizes(&tree)), (0, expected));
}

#[test]
fn lack_of_space_is_a_failure_once_it_limits_writes() {
    let mut tree = ManualTree::filled(TABLE_BYTES).with_table_bytes(1 << 20);
    flush_runs(&mut tree, OVERLAPPING_TABLES_SLOW as u64 - 1);
    assert_eq!(tree.step(level_within(0)), Progress::Postponed);

    flush_runs(&mut tree, 1);
    assert_eq!(tree.tree.backend().compact(level_within(0)), Progress::Postponed);
    assert!(tree.alarms.compaction_failures()[0].contains("needs 1 MiB of free space"));
    assert_eq!(tree.step(LEVEL), Progress::Changed);
}

#[test]
fn error_on_the_output_is_no_damage_and_is_reported_until_that_work_succeeds() {
    for (job, other) in [(LEVEL, RECLAIM), (RECLAIM, LEVEL)] {
        let mut tree = ManualTree::filled(1 << 20);
        flush_runs(&mut tree, 3);
        tree.write(0..KEYS / 4, None);
        tree.flush();
        let (before, expected, backend) = (tree.bytes(), sizes(&tree), tree.tree.backend());

        let manifest = next_manifest(tree.folder.path());
        fs::create_dir(&manifest).unwrap();
        assert_eq!(backend.compact(job), Progress::Postponed);
        fs::remove_dir(manifest).unwrap();
        assert!(!tree.alarms.has(AlarmKind::Damaged) && !tree.folder.path().join("tree.suspect").exists());
        assert_eq!(tree.bytes(), before, "the output is deleted");

        backend.compact(other);
        assert!(tree.alarms.compaction_failures()[0].contains("cannot write its output"));
        tree.step(job);
        drop(backend);
        assert_eq!(sizes(&tree.reopen()), expected);
    }
}
