//! A tree whose flushes and compaction steps a test runs itself.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use quorate_core::storage::store::{Tree, TreeBatch};
use quorate_core::types::id::{GroupId, LogPosition, PartitionId};
use quorate_core::types::row::{Row, RowRange, RowValue};
use quorate_core::types::version::{Content, Hlc, Record, Version};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_64;

use crate::alarms::Alarms;
use crate::tree::backend::{CompactionJob, Progress, SpareSpace};
use crate::tree::lsm::{LsmOptions, LsmTree};

pub(super) const KEYS: u64 = 4_000;
pub(super) const KEYS_PER_PARTITION: u64 = 1_000;
pub(super) const AMPLE: SpareSpace = spare(u64::MAX);
pub(super) const LEVEL: CompactionJob = CompactionJob::Level(AMPLE);
pub(super) const SURVEY: CompactionJob = CompactionJob::Survey(AMPLE);
pub(super) const RECLAIM: CompactionJob = CompactionJob::Reclaim(AMPLE);

pub(super) const fn spare(bytes: u64) -> SpareSpace {
    SpareSpace { bytes, is_disk_full: false, expects_merge: false }
}

pub(super) fn row(key: u64) -> Row {
    RowRange::data(GroupId(0), PartitionId((key / KEYS_PER_PARTITION) as u16)).row(format!("key{key:06}").into())
}

pub(super) fn record(ticks: u64, content: Content) -> Record {
    Record::versioned(Version { hlc: Hlc::from_ticks(ticks).unwrap(), ..Version::ABSENT }, content)
}

pub(super) fn noise(seed: u64, bytes: u64) -> Bytes {
    (0..bytes / 8).flat_map(|word| xxh3_64(&(seed << 32 | word).to_le_bytes()).to_le_bytes()).collect()
}

/// Returns a record with an incompressible value.
pub(super) fn value(key: u64, bytes: u64) -> Record {
    record(1, Content::Value(noise(key, bytes)))
}

/// Measures the files, because a table that the tree no longer lists may still be on the disk.
pub(super) fn table_bytes(folder: &Path) -> u64 {
    let list = |name| fs::read_dir(folder.join(name)).into_iter().flatten().flatten();
    let files = list("tree/tables").chain(list("tree").filter(|file| file.path().extension() == Some("sst".as_ref())));
    files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}

pub(super) struct ManualTree {
    pub(super) tree: LsmTree,
    pub(super) alarms: Alarms,
    pub(super) folder: TempDir,
    table_bytes: u64,
}

impl ManualTree {
    pub(super) fn open(folder: TempDir, table_bytes: u64) -> Self {
        let alarms = Alarms::default();
        let options = LsmOptions { record_cache_bytes: 0, block_cache_bytes: 1 << 20, bloom_bits: 10, compress: true };
        let tree = LsmTree::open_builtin(&folder.path().join("tree"), &options, &alarms).unwrap();
        tree.backend().set_table_bytes(table_bytes);
        Self { tree, alarms, folder, table_bytes }
    }

    pub(super) fn with_table_bytes(self, table_bytes: u64) -> Self {
        Self { table_bytes, ..self }.reopen()
    }

    pub(super) fn reopen(self) -> Self {
        drop(self.tree);
        Self::open(self.folder, self.table_bytes)
    }

    /// Creates a tree with `KEYS` values in tables of about `table_bytes`.
    pub(super) fn filled(table_bytes: u64) -> Self {
        let mut filled = Self::open(tempfile::tempdir().unwrap(), table_bytes);
        filled.write(0..KEYS, Some(400));
        filled.flush();
        assert_eq!(filled.step(LEVEL), Progress::Changed);
        filled.reopen()
    }

    pub(super) fn write(&mut self, keys: impl Iterator<Item = u64>, bytes: Option<u64>) {
        let rows = keys.map(|key| (row(key), bytes.map(|bytes| RowValue::Record(value(key, bytes))))).collect();
        let applied = LogPosition(self.tree.cut().unwrap().0 + 10);
        self.tree.apply(TreeBatch { rows, applied, keys_more: 0 }).unwrap();
    }

    pub(super) fn flush(&self) {
        self.tree.flush(self.tree.cut().unwrap()).unwrap();
    }

    pub(super) fn step(&self, job: CompactionJob) -> Progress {
        let progress = self.tree.backend().compact(job);
        assert_eq!((self.alarms.active(), self.alarms.compaction_failures()), (vec![], vec![]));
        progress
    }

    pub(super) fn bytes(&self) -> u64 {
        table_bytes(self.folder.path())
    }

    pub(super) fn missing_keys(&self) -> Vec<u64> {
        (0..KEYS).filter(|key| self.tree.get(&row(*key)).unwrap().is_none()).collect()
    }
}
