//! The built-in backend (`engine = "lsm"`), on the tables of the `lsm-tree` crate.
//!
//! The library opens a tree, writes its tables and decodes their blocks. This module decides which tables there are, and
//! reads them.
//!
//! Each row's sequence number is the WAL position of its batch, so a snapshot is identified by a position: it sees all
//! rows up to that position and none after it, regardless of concurrent writes. Batches are atomic because the memtable
//! is rotated only between them. All calls into the library go through [`catch_faults`].
//!
//! | module             | contents                                                                  |
//! |--------------------|---------------------------------------------------------------------------|
//! | `memtable`         | the in-memory table                                                       |
//! | `index_log`        | the recent writes to partition indexes, in front of the memtable          |
//! | `unflushed`        | the active and sealed memtables, and reads across them and the tables     |
//! | `table`            | one table, and the reads of its rows                                      |
//! | `block_digests`    | bind each block to its table and its offset                               |
//! | `levels`           | one version of the tables                                                 |
//! | `tables`           | the current version: its reads, and its atomic edits                      |
//! | `manifest`         | the file that lists a version                                             |
//! | `indexing`         | builds the table index                                                    |
//! | `overlay`          | merges sorted rows                                                        |
//! | `blobs`            | the files for large values                                                |
//! | `compactor`        | runs flushes and compaction steps, and reports their failures             |
//! | `leveling`         | chooses the next merge                                                    |
//! | `merge`            | merges runs, and frees their tables on the way                            |
//! | `garbage`          | finds the tables whose rewrite is worthwhile                              |
//! | `rewrite`          | replaces a table with its visible rows                                    |
//! | `table_repair`     | replaces a corrupt table with its readable rows                           |
//! | `block_index`      | reads the index and the filters of a table                                |
//! | `output`           | the output of a compaction step                                           |
//! | `run_writer`       | writes new tables                                                         |
//! | `index_size`       | estimates the index that a table will get                                 |
//! | `pacing`           | the pauses between the slices of a flush or a compaction                  |
//! | `incremental_sync` | syncs tables while they are written                                       |
//! | `gradual_deletion` | frees the space of replaced tables in small steps                         |
//! | `scrub`            | verifies the checksums of tables and blob files                           |
//! | `file_checksum`    | the checksum of a whole file                                              |
//! | `direct_io`        | reads that bypass the page cache                                          |
//! | `library`          | a second backend, which leaves everything to the library                  |

pub(crate) mod blobs;
mod block_digests;
mod block_index;
mod compactor;
mod direct_io;
pub(crate) mod file_checksum;
pub(crate) mod garbage;
pub(crate) mod gradual_deletion;
mod incremental_sync;
mod index_log;
mod index_size;
mod indexing;
mod leveling;
mod levels;
mod library;
mod manifest;
mod memtable;
mod merge;
mod output;
mod overlay;
mod pacing;
mod rewrite;
mod run_writer;
mod scrub;
mod table;
mod table_repair;
mod tables;
mod unflushed;

pub(crate) use levels::Levels;
pub(crate) use library::LibraryTree;
pub(crate) use tables::table_path;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use lsm_tree::{Config, SeqNo};
use quorate_core::types::id::LogPosition;

use super::backend::{Backend, CompactionJob, MetadataRows, OVERLAPPING_TABLES_MAX, Progress, RowSink, Rows};
use super::fault::{Fault, catch_faults};
use super::loss::LostRange;
use super::metadata_backup::MetadataBackup;
use super::table_index;
use crate::alarms::Alarms;
use blobs::{BlobFiles, BlobScrub, BlobWriter};
use compactor::{Compactor, TreeParts};
use run_writer::TableFormat;
use scrub::{Scrub, report_corrupt_tables, report_failed_reads};
use tables::LiveTables;
use unflushed::Unflushed;

/// See the module documentation.
pub(crate) struct Builtin {
    tables: Arc<LiveTables>,
    unflushed: Arc<Unflushed>,
    blobs: Arc<BlobFiles>,
    writes_blobs: AtomicBool,
    compresses_blobs: bool,
    folder: PathBuf,
    alarms: Alarms,
    compactor: Compactor,
    scrub: Mutex<Scrub>,
}

impl Builtin {
    /// Opens or creates the tree in `folder`.
    pub(crate) fn open(folder: &Path, config: Config, compresses_blobs: bool, alarms: &Alarms) -> Result<Self, Fault> {
        let (format, tables) = catch_faults(|| {
            let tree = config.open()?;
            Ok((TableFormat::of(&tree, folder), Arc::new(LiveTables::new(&tree, folder)?)))
        })?;
        if table_index::is_marked_corrupt(folder) {
            report_corrupt_tables(&tables.current(), folder, alarms);
        }
        let blobs = Arc::new(BlobFiles::open(folder, alarms)?);
        let blob_scrub = BlobScrub::new(Arc::clone(&blobs), tables.clone());
        let parts = TreeParts { tables, unflushed: Arc::default(), blobs };
        let compactor = Compactor::new(parts.clone(), format, folder, alarms);
        let TreeParts { tables, unflushed, blobs } = parts;
        Ok(Self {
            scrub: Mutex::new(Scrub::new(Arc::clone(&tables), blob_scrub, folder, alarms)),
            tables,
            unflushed,
            blobs,
            writes_blobs: AtomicBool::new(false),
            compresses_blobs,
            folder: folder.to_owned(),
            alarms: alarms.clone(),
            compactor,
        })
    }

    /// Returns the newest row of a key as the tables hold it.
    fn get_stored(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        catch_faults(|| self.unflushed.get_over(&*self.tables, key, SeqNo::MAX))
    }
}

impl Backend for Builtin {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let _reading = self.blobs.begin_read();
        self.get_stored(key)?.map(|stored| self.blobs.resolve(key, stored)).transpose()
    }

    fn get_metadata(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        let _reading = self.blobs.begin_read();
        let metadata = self.get_stored(key)?.map(|stored| self.blobs.resolve_metadata(key, stored)).transpose()?;
        Ok(metadata.map(|(record, _)| record))
    }

    fn get_unflushed(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.unflushed.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], at: LogPosition) -> Result<Rows, Fault> {
        self.blobs.scan(|| self.unflushed.scan_over(&*self.tables, [from, to], at), BlobFiles::resolve)
    }

    fn scan_metadata(&self, from: &[u8], to: &[u8], at: LogPosition) -> Result<MetadataRows, Fault> {
        self.blobs.scan(|| self.unflushed.scan_over(&*self.tables, [from, to], at), BlobFiles::resolve_metadata)
    }

    fn take_damaged_values(&self) -> Vec<Bytes> {
        self.blobs.damage.take_unreported()
    }

    fn write_with(&self, rows: &mut dyn FnMut(&mut RowSink<'_>), at: LogPosition) -> Result<(), Fault> {
        self.unflushed.write(rows, at);
        Ok(())
    }

    fn allow_blob_files(&self) {
        self.writes_blobs.store(true, Relaxed);
    }

    fn set_table_bytes(&self, bytes: u64) {
        self.compactor.format.set_table_bytes(bytes);
    }

    fn rotate_memtable(&self) -> bool {
        self.unflushed.rotate()
    }

    fn flush(&self, backup: MetadataBackup) -> Result<(), Fault> {
        let blobs = BlobWriter::new(&self.blobs, self.writes_blobs.load(Relaxed), self.compresses_blobs);
        self.compactor.flush(backup, blobs)
    }

    fn compact(&self, job: CompactionJob) -> Progress {
        self.compactor.compact(job)
    }

    fn needs_repair(&self) -> bool {
        self.compactor.has_corrupt_table()
    }

    fn unreadable_rows(&self) -> Vec<LostRange> {
        self.compactor.unreadable_rows()
    }

    fn set_disk_full(&self, is_disk_full: bool) {
        self.compactor.is_disk_full.store(is_disk_full, Relaxed);
    }

    fn set_interrupted(&self, is_interrupted: bool) {
        self.compactor.is_interrupted.store(is_interrupted, Relaxed);
    }

    fn allow_pauses(&self) {
        if self.overlapping_tables() < OVERLAPPING_TABLES_MAX / 2 {
            self.compactor.pauses.renew();
        }
    }

    fn scrub(&self, interval: Duration) {
        let mut scrub = self.scrub.lock().unwrap_or_else(PoisonError::into_inner);
        scrub.blobs.recheck_damage(|key| self.get_stored(key));
        scrub.advance(interval, self.table_bytes());
    }

    fn report_corruption(&self, [from, to]: [&[u8]; 2], _: &Fault) {
        let levels = self.tables.current();
        let tables = levels.runs.iter().flat_map(|run| &run.tables[run.overlapping(from, to)]);
        report_failed_reads(tables, &self.folder, &self.alarms);
    }

    fn memtable_bytes(&self) -> u64 {
        self.unflushed.active_bytes()
    }

    fn overlapping_tables(&self) -> usize {
        self.tables.current().top().len()
    }

    fn table_bytes(&self) -> u64 {
        self.tables.current().bytes() + self.blobs.disk_bytes()
    }

    fn may_have_tables(&self) -> bool {
        !self.tables.current().runs.is_empty()
    }

    fn index_tables(&self, flushed: LogPosition) {
        self.tables.index_tables(flushed);
    }
}
