//! Tests that space is counted as the files occupy it, whatever the keys and values are.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::storage::store::{Tree, TreeBatch};
use quorate_core::types::id::{GroupId, LogPosition, PartitionId};
use quorate_core::types::row::{RowRange, RowValue};
use quorate_core::types::version::Content;
use xxhash_rust::xxh3::xxh3_64;

use super::manual_tree::{LEVEL, ManualTree, RECLAIM, noise, record};
use crate::tree::backend::{CompactionJob, Progress, SpareSpace};

const TABLE_BYTES: u64 = 128 << 10;
/// A table also gets the library's write buffer, and a few more copies of its last key.
const LARGEST_TABLE_BYTES: u64 = TABLE_BYTES + (96 << 10);

/// Rows whose keys differ only at their end.
#[derive(Clone, Copy, Debug)]
struct Workload {
    seed: u64,
    key_bytes: u64,
    value_bytes: u64,
    is_compressible: bool,
}

impl Workload {
    /// Eight consecutive seeds cover each range of key lengths with both kinds of values.
    fn generate(seed: u64) -> Self {
        let random = xxh3_64(&seed.to_le_bytes());
        let (shortest, longest) = [(8, 8), (9, 511), (512, 4_095), (4_096, 4_096)][seed as usize % 4];
        Self {
            seed,
            key_bytes: shortest + random % (longest - shortest + 1),
            value_bytes: 8 << ((random >> 32) % 9),
            is_compressible: (seed / 4).is_multiple_of(2),
        }
    }

    fn keys(self) -> u64 {
        (3 * TABLE_BYTES / (2 * self.key_bytes + self.value_bytes)).min(1_000)
    }

    /// Writes or deletes a random share of the keys, and flushes them.
    fn flush(self, tree: &mut ManualTree, one_in: u64, is_deletion: bool) {
        let applied = LogPosition(tree.tree.cut().unwrap().0 + 1);
        let is_chosen =
            |key: &u64| xxh3_64(&[self.seed, applied.0, *key].map(u64::to_le_bytes).concat()).is_multiple_of(one_in);
        let row_of = |key: u64| {
            let name = ["k".repeat(self.key_bytes as usize - 8), format!("{key:08}")].concat();
            let value = match self.is_compressible {
                true => Bytes::from(vec![7; self.value_bytes as usize]),
                false => noise(key, self.value_bytes),
            };
            let value = (!is_deletion).then(|| RowValue::Record(record(applied.0, Content::Value(value))));
            (RowRange::data(GroupId(0), PartitionId(0)).row(name.into()), value)
        };
        let rows = (0..self.keys()).filter(is_chosen).map(row_of).collect();
        tree.tree.apply(TreeBatch { rows, applied, keys_more: 0 }).unwrap();

        // The reserve has the size of a memtable for a flush.
        let (before, memtable_bytes) = (tree.bytes(), tree.tree.memtable_bytes());
        tree.flush();
        let flushed_bytes = tree.bytes() - before;
        let expected = memtable_bytes / 8 * 9 + 4 * self.key_bytes + 4_096;
        assert!(flushed_bytes <= expected, "{self:?}: a memtable of {memtable_bytes} bytes took {flushed_bytes}");
        self.check_sizes(tree);
    }

    fn check_sizes(self, tree: &ManualTree) {
        let files = fs::read_dir(tree.folder.path().join("tree/tables")).unwrap();
        let files: Vec<fs::Metadata> = files.map(|file| file.unwrap().metadata().unwrap()).collect();
        let largest = files.iter().map(fs::Metadata::len).max().unwrap();
        assert!(largest <= LARGEST_TABLE_BYTES, "{self:?}: a table has {largest} bytes");

        let (bytes, counted) = (tree.bytes(), tree.tree.table_bytes());
        let padding: u64 = files.iter().map(|file| 2 * file.blksize()).sum();
        assert!((bytes..=bytes + padding).contains(&counted), "{self:?}: {bytes} bytes count as {counted}");
    }

    /// Runs a step on a full disk, and checks that it stays within the space that is left.
    fn step(self, tree: &ManualTree, job: fn(SpareSpace) -> CompactionJob, spare_bytes: u64) -> Progress {
        let (before, is_done, folder) = (tree.bytes(), AtomicBool::new(false), tree.folder.path());
        let (progress, peak) = std::thread::scope(|scope| {
            let peak = scope.spawn(|| (0..).take_while(|_| !is_done.load(Relaxed)).map(|_| observe(folder)).max());
            let space = SpareSpace { bytes: spare_bytes, is_disk_full: true, expects_merge: false };
            let progress = tree.tree.backend().compact(job(space));
            is_done.store(true, Relaxed);
            (progress, peak.join().unwrap().unwrap_or(0))
        });
        assert!(peak <= before + spare_bytes, "{self:?}: {} bytes were used of {spare_bytes}", peak - before);
        assert_eq!((tree.alarms.active(), tree.alarms.compaction_failures()), (vec![], vec![]));
        self.check_sizes(tree);
        progress
    }
}

/// Returns a size that the tables have reached. A file that is deleted meanwhile must not add to one that grows after it.
fn observe(folder: &Path) -> u64 {
    std::thread::sleep(Duration::from_millis(1));
    let paths = fs::read_dir(folder.join("tree/tables")).unwrap().map(|file| file.unwrap().path());
    let sizes: Vec<_> = paths.filter_map(|path| Some((fs::metadata(&path).ok()?.len(), path))).collect();
    sizes.into_iter().filter(|(_, path)| path.exists()).map(|(bytes, _)| bytes).sum()
}

#[test]
fn tables_count_as_their_files_and_compaction_fits_into_the_free_space() {
    for workload in (0..8).map(Workload::generate) {
        let mut tree = ManualTree::open(tempfile::tempdir().unwrap(), TABLE_BYTES);
        workload.flush(&mut tree, 1, false);

        // The second round merges into compressed tables. Each merge gets hardly more space than it asks for.
        for _ in 0..2 {
            (0..4).for_each(|_| workload.flush(&mut tree, 10, false));
            let mut spare_bytes = 0;
            loop {
                match workload.step(&tree, CompactionJob::Level, spare_bytes) {
                    Progress::Postponed => spare_bytes += TABLE_BYTES / 8,
                    Progress::Changed => {}
                    _ => break,
                }
            }
        }

        tree = tree.reopen();
        let before = tree.bytes();
        workload.flush(&mut tree, 1, true);
        while workload.step(&tree, CompactionJob::Reclaim, TABLE_BYTES) == Progress::Changed {}
        assert!(tree.bytes() < before / 2, "{workload:?}: {} of {before} bytes are left", tree.bytes());
    }
}

#[test]
fn garbage_counts_with_its_share_of_the_index() {
    let mut tree = ManualTree::filled(64 << 20);
    let flush = |tree: &mut ManualTree, has_value: bool| {
        let row_of = |key: u64| RowRange::data(GroupId(0), PartitionId(0)).row(format!("{key:k>4096}").into());
        let value = has_value.then(|| RowValue::Record(record(1, Content::Value(noise(0, 8)))));
        let rows = (0..128).map(|key| (row_of(key), value.clone())).collect();
        let applied = LogPosition(tree.tree.cut().unwrap().0 + 1);
        tree.tree.apply(TreeBatch { rows, applied, keys_more: 0 }).unwrap();
        tree.flush();
    };
    let before = tree.bytes();
    (0..4).for_each(|_| flush(&mut tree, true));
    while tree.step(LEVEL) == Progress::Changed {}

    // In their table, these keys take a hundredth of the data blocks, and more than a third of the file.
    flush(&mut tree, false);
    while tree.step(RECLAIM) == Progress::Changed {}
    assert!(tree.bytes() < before * 11 / 10, "{} bytes instead of {before}", tree.bytes());
}

#[test]
fn flush_on_a_full_disk_compresses() {
    let [roomy, full] = [false, true].map(|is_disk_full| {
        let mut tree = ManualTree::open(tempfile::tempdir().unwrap(), TABLE_BYTES);
        tree.tree.backend().set_disk_full(is_disk_full);
        Workload { seed: 0, key_bytes: 8, value_bytes: 1_000, is_compressible: true }.flush(&mut tree, 1, false);
        tree.bytes()
    });
    assert!(full < roomy / 4, "{full} and {roomy} bytes");
}
