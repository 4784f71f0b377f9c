//! The default size of the block cache and the sizes of tables and WAL segments, from the size of the data and of the machine.

use std::fs;
use std::path::Path;

use quorate_console::memory::memory_limit;
use quorate_core::storage::wal;

/// The Bloom filters and block indexes of small rows take about this fraction of their tables. If they do not fit in
/// the cache, a point read needs several disk reads.
const TABLE_BYTES_PER_CACHE_BYTE: u64 = 24;
/// The cache grows to at most this fraction of the memory.
const MEMORY_BYTES_PER_CACHE_BYTE: u64 = 4;

const TABLE_BYTES_MIN: u64 = 256 << 10;
pub(crate) const TABLE_BYTES_MAX: u64 = 64 << 20;
/// Compaction needs free space for a few tables, so a small disk gets smaller ones.
const TABLES_PER_DISK_MIN: u64 = 32;

/// Returns the size of new tables on a file system of `disk_bytes`.
pub(crate) fn table_bytes(disk_bytes: Option<u64>) -> u64 {
    disk_bytes
        .filter(|bytes| *bytes > 0)
        .map_or(TABLE_BYTES_MAX, |bytes| (bytes / TABLES_PER_DISK_MIN).clamp(TABLE_BYTES_MIN, TABLE_BYTES_MAX))
}

/// Returns the size of new WAL segments. The reserve holds one, and the log often two, so a small disk gets smaller ones.
pub(crate) fn segment_bytes(disk_bytes: Option<u64>, log: &wal::Options) -> u32 {
    match table_bytes(disk_bytes) {
        TABLE_BYTES_MAX => log.segment_bytes,
        bytes => (bytes as u32).max(log.batch_bytes_max).next_multiple_of(log.block_bytes).min(log.segment_bytes),
    }
}

/// Returns the size of a block cache for the LSM tree in `folder`, which need not exist. It is at least `least`.
pub fn block_cache_bytes(folder: &Path, least: u64) -> u64 {
    // RocksDB keeps its tables in the folder itself.
    let files = fs::read_dir(folder.join("tables")).or_else(|_| fs::read_dir(folder)).into_iter().flatten().flatten();
    let table_bytes = files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum();
    fit(table_bytes, memory_limit().unwrap_or(0), least)
}

fn fit(table_bytes: u64, memory_bytes: u64, least: u64) -> u64 {
    (table_bytes / TABLE_BYTES_PER_CACHE_BYTE).min(memory_bytes / MEMORY_BYTES_PER_CACHE_BYTE).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn segments_shrink_with_the_disk_but_hold_a_batch() {
        for (disk, segment) in [(200, 16), (1_024, 32), (2_048, 64), (1 << 20, 64)] {
            assert_eq!(segment_bytes(Some(disk << 20), &wal::Options::default()), segment << 20, "{disk} MiB");
        }
    }

    #[test]
    fn cache_grows_with_the_tables_up_to_a_quarter_of_the_memory() {
        for (tables, memory, cache) in [(0, 64, 1), (23, 64, 1), (240, 64, 10), (1_024, 64, 16), (1_024, 0, 1)] {
            assert_eq!(fit(tables * GIB, memory * GIB, GIB), cache * GIB, "{tables} GiB of tables, {memory} of memory");
        }
    }
}
