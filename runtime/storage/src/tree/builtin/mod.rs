//! The built-in backend (`engine = "lsm"`), on top of the `lsm-tree` crate.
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
//! | `tables`           | reads of the tables that never wait for a flush or a compaction           |
//! | `blobs`            | the files for large values                                                |
//! | `compactor`        | flushes and compactions                                                   |
//! | `pacing`           | the pauses between the slices of a flush or a compaction                  |
//! | `rewrite`          | copies the visible rows of a table, so that it can be dropped             |
//! | `incremental_sync` | syncs tables while they are written                                       |
//! | `garbage`          | finds the tables whose rewrite is worthwhile                              |
//! | `gradual_deletion` | frees the space of replaced tables in small steps                         |
//! | `scrub`            | verifies the checksums of tables and blob files                           |
//! | `direct_io`        | reads that bypass the page cache                                          |

pub(crate) mod blobs;
mod compactor;
mod direct_io;
pub(crate) mod garbage;
pub(crate) mod gradual_deletion;
mod incremental_sync;
mod index_log;
mod memtable;
mod pacing;
mod rewrite;
pub(crate) mod scrub;
mod tables;
mod unflushed;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, Config, SeqNo, SequenceNumberCounter, Table, TableId};
use quorate_node::types::id::LogPosition;

use super::backend::{Backend, CompactionJob, MetadataRows, OVERLAPPING_TABLES_MAX, Progress, RowSink, Rows};
use super::fault::{Fault, catch_faults};
use super::metadata_backup::MetadataBackup;
use crate::alarms::Alarms;
use blobs::{BlobFiles, BlobScrub, BlobWriter, is_blob_fault};
use compactor::{Compactor, TreeParts};
use pacing::PausePermits;
use scrub::{Scrub, report_corruption};
use tables::{PinnedTables, Tables};
use unflushed::Unflushed;

/// Where writes are kept until a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemtableKind {
    /// This crate's, which is faster.
    Own,
    /// The library's, for a caller that reads or flushes the library's tree directly.
    Library,
}

/// See the module documentation.
pub(crate) struct Builtin {
    tree: AnyTree,
    tables: Arc<dyn Tables>,
    unflushed: Arc<Unflushed>,
    blobs: Arc<BlobFiles>,
    writes_blobs: AtomicBool,
    compresses_blobs: bool,
    memtable: MemtableKind,
    folder: PathBuf,
    alarms: Alarms,
    compactor: Compactor,
    scrub: Mutex<Scrub>,
}

impl Builtin {
    /// Opens or creates the tree in `folder`. `config` gets the counter that must number the tree's versions.
    pub(crate) fn open(
        folder: &Path,
        config: impl FnOnce(SequenceNumberCounter) -> Config,
        memtable: MemtableKind,
        compresses_blobs: bool,
        alarms: &Alarms,
    ) -> Result<Self, Fault> {
        let versions = SequenceNumberCounter::default();
        let pauses = PausePermits::default();
        let filter = Arc::new(pauses.clone());
        let tree = catch_faults(|| config(versions.clone()).with_compaction_filter_factory(Some(filter)).open())?;
        let tables: Arc<dyn Tables> = match memtable {
            MemtableKind::Own => Arc::new(catch_faults(|| Ok(PinnedTables::new(tree.clone())))?),
            MemtableKind::Library => Arc::new(tree.clone()),
        };
        let blobs = Arc::new(BlobFiles::open(folder, alarms)?);
        let blob_scrub = BlobScrub::new(Arc::clone(&blobs), Arc::clone(&tables));
        let parts = TreeParts { tree, tables, unflushed: Arc::default(), blobs };
        let compactor = Compactor::new(parts.clone(), folder, alarms, versions, pauses);
        let TreeParts { tree, tables, unflushed, blobs } = parts;
        let scrub = Mutex::new(Scrub::new(tree.clone(), blob_scrub, folder, alarms));
        Ok(Self {
            tree,
            tables,
            unflushed,
            blobs,
            writes_blobs: AtomicBool::new(false),
            compresses_blobs,
            memtable,
            folder: folder.to_owned(),
            alarms: alarms.clone(),
            compactor,
            scrub,
        })
    }

    /// Scans the rows as the tables hold them, and passes each through `resolve`.
    fn scan_with<T: 'static>(
        &self,
        keys: [&[u8]; 2],
        at: LogPosition,
        resolve: fn(&BlobFiles, &[u8], Bytes) -> Result<T, Fault>,
    ) -> Result<Rows<T>, Fault> {
        let reading = self.blobs.begin_read();
        let blobs = Arc::clone(&self.blobs);
        let mut rows = catch_faults(|| Ok(self.unflushed.scan_over(&*self.tables, keys, at)))?;
        let next = move || {
            // The scan owns the guard, so that its blobs outlast it.
            let _reading = &reading;
            let with_value = |(key, stored): (Bytes, Bytes)| resolve(&blobs, &key, stored).map(|value| (key, value));
            Some(catch_faults(|| rows.next().transpose()).transpose()?.and_then(with_value))
        };
        Ok(Box::new(std::iter::from_fn(next)))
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
        self.scan_with([from, to], at, BlobFiles::resolve)
    }

    fn scan_metadata(&self, from: &[u8], to: &[u8], at: LogPosition) -> Result<MetadataRows, Fault> {
        self.scan_with([from, to], at, BlobFiles::resolve_metadata)
    }

    fn take_damaged_values(&self) -> Vec<Bytes> {
        self.blobs.damage.take_unreported()
    }

    fn write_with(&self, rows: &mut dyn FnMut(&mut RowSink<'_>), at: LogPosition) -> Result<(), Fault> {
        if self.memtable == MemtableKind::Own {
            self.unflushed.write(rows, at);
            return Ok(());
        }
        catch_faults(|| {
            rows(&mut |key, value| {
                match value {
                    Some(value) => self.tree.insert(key, value, at.0),
                    None => self.tree.remove(key, at.0),
                };
            });
            Ok(())
        })
    }

    fn allow_blob_files(&self) {
        self.writes_blobs.store(true, Relaxed);
    }

    fn rotate_memtable(&self) -> bool {
        match self.memtable {
            MemtableKind::Own => self.unflushed.rotate(),
            MemtableKind::Library => catch_faults(|| Ok(self.tree.rotate_memtable().is_some())).unwrap_or(false),
        }
    }

    fn flush(&self, backup: MetadataBackup) -> Result<(), Fault> {
        let watermark = gc_watermark(backup.cut);
        let blobs = BlobWriter::new(&self.blobs, self.writes_blobs.load(Relaxed), self.compresses_blobs);
        self.compactor.flush(backup, watermark, blobs)
    }

    fn compact(&self, job: CompactionJob, applied: LogPosition) -> Progress {
        self.compactor.compact(job, gc_watermark(applied))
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
        self.blobs.damage.forget_repaired(|key| self.get_stored(key));
        self.scrub.lock().unwrap_or_else(PoisonError::into_inner).advance(interval, self.table_bytes());
    }

    fn report_corruption(&self, [from, to]: [&[u8]; 2], fault: &Fault) {
        if is_blob_fault(fault) {
            return;
        }
        let overlaps = |table: &&Table| {
            let range = &table.metadata.key_range;
            range.min().as_ref() <= to && range.max().as_ref() >= from
        };
        let tables =
            catch_faults(|| Ok(self.tree.current_version().iter_tables().filter(overlaps).map(Table::id).collect()));
        let tables: Vec<TableId> = tables.unwrap_or_default();
        report_corruption(&self.tree, &self.folder, &tables, fault, &self.alarms);
    }

    fn memtable_bytes(&self) -> u64 {
        match self.memtable {
            MemtableKind::Own => self.unflushed.active_bytes(),
            MemtableKind::Library => catch_faults(|| Ok(self.tree.active_memtable().size())).unwrap_or(0),
        }
    }

    fn overlapping_tables(&self) -> usize {
        catch_faults(|| Ok(self.tables.overlapping_runs())).unwrap_or(0)
    }

    fn table_bytes(&self) -> u64 {
        catch_faults(|| Ok(self.tables.file_bytes())).unwrap_or(0) + self.blobs.disk_bytes()
    }

    fn may_have_tables(&self) -> bool {
        catch_faults(|| Ok(self.tables.file_bytes() > 0)).unwrap_or(true)
    }

    fn index_tables(&self, flushed: LogPosition) {
        self.compactor.index_tables(flushed);
    }

    fn as_builtin(&self) -> Option<&AnyTree> {
        Some(&self.tree)
    }
}

/// Returns the sequence number below which a tree at `position` drops shadowed rows. No scan needs them,
/// because each keeps the tables of its snapshot.
fn gc_watermark(position: LogPosition) -> SeqNo {
    position.0 + 1
}
