//! Writes sorted rows to new tables. Tables that are not taken are deleted, because on a full disk they would use up any
//! space that becomes free.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use lsm_tree::config::{BloomConstructionPolicy, FilterPolicyEntry};
use lsm_tree::table::Writer;
use lsm_tree::{AbstractTree, AnyTree, CompressionType, InternalValue, Result};

use super::incremental_sync::IncrementalSync;
use super::index_size::{BLOCK_BYTES, IndexSize};
use super::levels::bytes_of;
use super::table::{Table, TableCaches};
use super::tables::{LiveTables, table_path};
use crate::tree::sizing::TABLE_BYTES_MAX;

/// The size of the file is looked up this often per table, because the library does not tell it.
const CHECKS_PER_TABLE: u64 = 256;
/// The file lacks up to this much of what the library has written.
const WRITE_BUFFER_BYTES: u64 = 64 << 10;

/// The settings of a tree's new tables.
pub(super) struct TableFormat {
    folder: PathBuf,
    caches: TableCaches,
    bloom: BloomConstructionPolicy,
    compression: CompressionType,
    table_bytes: AtomicU64,
}

/// See the module documentation.
pub(super) struct RunWriter<'a> {
    format: &'a TableFormat,
    tables: &'a LiveTables,
    compression: CompressionType,
    finished: Vec<Table>,
    open: Option<(Writer, PartialFile)>,
}

struct PartialFile {
    path: PathBuf,
    /// As of the last check.
    data_bytes: u64,
    unchecked_bytes: u64,
    index: IndexSize,
    rows: usize,
    is_kept: bool,
    _sync: IncrementalSync,
}

impl TableFormat {
    pub(super) fn of(tree: &AnyTree, folder: &Path) -> Self {
        let config = tree.tree_config();
        Self {
            folder: folder.to_owned(),
            caches: TableCaches::of(tree),
            bloom: match config.filter_policy.last() {
                Some(FilterPolicyEntry::Bloom(policy)) => *policy,
                Some(FilterPolicyEntry::None) | None => BloomConstructionPolicy::BitsPerKey(0.0),
            },
            compression: *config.data_block_compression_policy.last().expect("a policy is never empty"),
            table_bytes: AtomicU64::new(TABLE_BYTES_MAX),
        }
    }

    /// Returns the size at which a table ends.
    pub(super) fn table_bytes(&self) -> u64 {
        self.table_bytes.load(Relaxed)
    }

    pub(super) fn set_table_bytes(&self, bytes: u64) {
        self.table_bytes.store(bytes, Relaxed);
    }
}

impl<'a> RunWriter<'a> {
    /// A flush does not compress, because it must be quick and its tables are soon merged.
    pub(super) fn for_flush(format: &'a TableFormat, tables: &'a LiveTables) -> Self {
        Self { format, tables, compression: CompressionType::None, finished: Vec::new(), open: None }
    }

    pub(super) fn for_compaction(format: &'a TableFormat, tables: &'a LiveTables) -> Self {
        Self { format, tables, compression: format.compression, finished: Vec::new(), open: None }
    }

    pub(super) fn write(&mut self, row: InternalValue) -> Result<()> {
        let (writer, file) = match &mut self.open {
            Some(open) => open,
            None => self.open.insert(self.create()?),
        };
        file.unchecked_bytes += (row.key.user_key.len() + row.value.len()) as u64;
        file.index.add_row(row.key.user_key.len(), row.value.len());
        file.rows += 1;
        writer.write(row)?;

        let table_bytes = self.format.table_bytes();
        if file.unchecked_bytes >= table_bytes / CHECKS_PER_TABLE {
            (file.data_bytes, file.unchecked_bytes) = (fs::metadata(&file.path)?.len(), 0);
            if file.bytes(self.format) >= table_bytes {
                self.finish_table()?;
            }
        }
        Ok(())
    }

    /// Returns about how much space the rows since the last [`Self::take`] will occupy.
    pub(super) fn bytes(&self) -> u64 {
        bytes_of(&self.finished)
            + self.open.as_ref().map_or(0, |(_, file)| file.bytes(self.format) + WRITE_BUFFER_BYTES)
    }

    /// Returns the tables so far, which are durable.
    pub(super) fn take(&mut self) -> Result<Vec<Table>> {
        self.finish_table()?;
        Ok(std::mem::take(&mut self.finished))
    }

    fn create(&self) -> Result<(Writer, PartialFile)> {
        let id = self.tables.next_id();
        let path = table_path(&self.format.folder, id);
        // Partitions of a few kilobytes fit into the block cache, whatever the size of its shards.
        let writer = Writer::new(path.clone(), id, 0)?
            .use_partitioned_index()
            .use_partitioned_filter()
            .use_data_block_size(BLOCK_BYTES)
            .use_meta_partition_size(BLOCK_BYTES)
            .use_data_block_compression(self.compression)
            .use_bloom_policy(self.format.bloom);
        let sync = IncrementalSync::start(&path);
        let index = IndexSize::default();
        Ok((
            writer,
            PartialFile { path, data_bytes: 0, unchecked_bytes: 0, index, rows: 0, is_kept: false, _sync: sync },
        ))
    }

    fn finish_table(&mut self) -> Result<()> {
        let Some((writer, mut file)) = self.open.take() else { return Ok(()) };
        let (_, checksum) = writer.finish()?.expect("a table is created for its first row");
        self.finished.push(Table::complete(file.path.clone(), checksum, &self.format.caches)?);
        file.is_kept = true;
        Ok(())
    }
}

impl PartialFile {
    /// Includes the index and the filter, which the library writes at the end.
    fn bytes(&self, format: &TableFormat) -> u64 {
        self.data_bytes + self.index.bytes() + format.bloom.estimated_filter_size(self.rows) as u64
    }
}

impl Drop for RunWriter<'_> {
    fn drop(&mut self) {
        self.finished.iter().for_each(|table| table.delete_when_unused());
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.is_kept {
            // After an error, the next start removes it.
            let _ = fs::remove_file(&self.path);
        }
    }
}
