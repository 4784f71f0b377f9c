//! The RocksDB backend (`engine = "rocksdb"`): one column family, with RocksDB's own WAL disabled.
//!
//! Each batch is one `WriteBatch`, which includes the applied position. A flush may therefore cover more batches than
//! the store asked for, but never part of one.
//!
//! RocksDB compacts on its own threads. It marks a table with many deletions for compaction and keeps that mark across
//! restarts, so returning their space needs only a flush. Its write stalls would block the event loop, so they are off
//! and the flush waits instead.
//!
//! After a failed flush or compaction RocksDB rejects writes, and the store stops writing until a restart.

mod errors;
mod options;

use std::fs;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::types::id::LogPosition;
use rocksdb::{DB, DBRawIterator, ReadOptions, WriteBatch};

use super::backend::{Backend, CompactionJob, OVERLAPPING_TABLES_MAX, Progress, RowSink, Rows};
use super::fault::{Fault, FaultKind};
use super::lsm::LsmOptions;
use super::metadata_backup::MetadataBackup;
use super::table_index;
use crate::alarms::{AlarmKind, Alarms};
use crate::tree::builtin::garbage::GARBAGE_BYTES_MIN;
use crate::tree::scrub_pass::{BYTES_PER_SECOND, ScrubPass};
use errors::to_fault;

/// The approximate memory of a row in the memtable, beyond its key and value.
const ROW_OVERHEAD_BYTES: usize = 40;
/// Deletions are worth a flush if there is one for this many rows, or if there are `DELETIONS_MAX`.
const ROWS_PER_DELETION: u64 = 32;
const DELETIONS_MAX: u64 = 100_000;

/// See the module documentation.
pub(crate) struct Rocks {
    /// Its state is on the C++ side, which a panic does not unwind.
    db: AssertUnwindSafe<Arc<DB>>,
    folder: PathBuf,
    alarms: Alarms,
    is_read_only: bool,
    is_interrupted: AtomicBool,
    memtable_bytes: AtomicU64,
    /// Its position is the key at which it continues, or `None` once it has ended.
    scrub: Mutex<ScrubPass<Option<Bytes>>>,
}

self_cell::self_cell!(
    /// An iterator that keeps its database open, so that it can move to another thread.
    struct OwnedIterator {
        owner: Arc<DB>,
        #[covariant]
        dependent: DBRawIterator,
    }
);

impl Rocks {
    /// Opens or creates the database in `folder`, for a store that flushes at `memtable_bytes`.
    pub(crate) fn open(folder: &Path, tree: &LsmOptions, memtable_bytes: u64, alarms: &Alarms) -> Result<Self, Fault> {
        let mut options = options::build(tree, memtable_bytes).map_err(to_fault)?;
        options.create_if_missing(!exists(folder)?);
        let db = DB::open(&options, folder).map_err(to_fault)?;
        // RocksDB syncs its own directory, but not the entry for it.
        crate::atomic_file::sync_parent_dir(folder)?;
        Ok(Self::new(db, folder, alarms))
    }

    /// Opens the database in `folder`, if there is one, without a lock. Writes are discarded, and no file is changed.
    pub(crate) fn open_read_only(folder: &Path) -> Result<Option<Self>, Fault> {
        let tree = LsmOptions { record_cache_bytes: 0, block_cache_bytes: 32 << 20, bloom_bits: 0, compress: false };
        let open = || DB::open_for_read_only(&options::build(&tree, 0)?, folder, false);
        let db = exists(folder)?.then(open).transpose().map_err(to_fault)?;
        Ok(db.map(|db| Self { is_read_only: true, ..Self::new(db, folder, &Alarms::default()) }))
    }

    /// Verifies the checksums of all rows of a closed database.
    pub(crate) fn check_tables(folder: &Path) -> Result<(), Fault> {
        if let Some(rocks) = Self::open_read_only(folder)? {
            rocks.verify(&[], usize::MAX)?;
        }
        table_index::clear_corruption_marker(folder);
        Ok(())
    }

    fn new(db: DB, folder: &Path, alarms: &Alarms) -> Self {
        Self {
            db: AssertUnwindSafe(Arc::new(db)),
            folder: folder.to_owned(),
            alarms: alarms.clone(),
            is_read_only: false,
            is_interrupted: AtomicBool::new(false),
            memtable_bytes: AtomicU64::new(0),
            scrub: Mutex::new(ScrubPass::resume(folder, b"QSCRUBR1", Some(Bytes::new()))),
        }
    }

    /// Reads about `bytes_max` bytes of rows, which verifies their checksums. Returns the key at which to continue.
    fn verify(&self, from: &[u8], bytes_max: usize) -> Result<Option<Bytes>, Fault> {
        let (mut options, mut bytes) = (ReadOptions::default(), 0);
        options.fill_cache(false);
        let mut rows = self.db.raw_iterator_opt(options);
        rows.seek(from);
        while let Some((key, value)) = rows.item().filter(|_| bytes < bytes_max) {
            bytes += key.len() + value.len();
            rows.next();
        }
        rows.status().map_err(to_fault)?;
        Ok(rows.key().map(Bytes::copy_from_slice))
    }

    /// Deletes the tables that were being read when their compaction ended. RocksDB leaves them to its next job, which on an
    /// idle node never comes.
    fn delete_obsolete_tables(&self) {
        if !self.is_read_only && self.property("rocksdb.obsolete-sst-files-size") > 0 {
            // Only this starts a purge. After an error, the next call tries again.
            let _ = self.db.disable_file_deletions().and_then(|()| self.db.enable_file_deletions());
        }
    }

    fn property(&self, name: &str) -> u64 {
        self.db.property_int_value(name).ok().flatten().expect("RocksDB has this numeric property")
    }

    /// Classifies an error of a running database, which may come from an earlier compaction.
    fn on_write_error(&self, error: rocksdb::Error) -> Fault {
        let is_corrupt = error.kind() == rocksdb::ErrorKind::Corruption;
        let fault = to_fault(error);
        if is_corrupt {
            self.on_corruption(&fault);
        }
        fault
    }

    fn on_corruption(&self, fault: &Fault) {
        table_index::mark_corrupt(&self.folder);
        self.alarms.raise(AlarmKind::Damaged, &self.folder, None, fault.reason.clone());
    }
}

impl Backend for Rocks {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        Ok(self.db.get_pinned(key).map_err(to_fault)?.as_deref().map(Bytes::copy_from_slice))
    }

    fn scan(&self, from: &[u8], to: &[u8], _: LogPosition) -> Result<Rows, Fault> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to);
        // Creating the iterator fixes its snapshot. The seek reads from the disk, so it waits for the first row.
        let mut rows = OwnedIterator::new(Arc::clone(&self.db), |db| db.raw_iterator_opt(options));
        let mut from = Some(from.to_vec());
        Ok(Box::new(std::iter::from_fn(move || {
            rows.with_dependent_mut(|_, rows| {
                match from.take() {
                    Some(from) => rows.seek(from),
                    None => rows.next(),
                }
                let row = rows.item().map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                rows.status().map(|()| row).map_err(to_fault).transpose()
            })
        })))
    }

    fn write_with(&self, rows: &mut dyn FnMut(&mut RowSink<'_>), _: LogPosition) -> Result<(), Fault> {
        if self.is_read_only {
            return Ok(());
        }
        let mut batch = WriteBatch::default();
        rows(&mut |key, value| match value {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        });
        self.memtable_bytes.fetch_add((batch.size_in_bytes() + batch.len() * ROW_OVERHEAD_BYTES) as u64, Relaxed);
        self.db.write_without_wal(batch).map_err(|error| self.on_write_error(error)).inspect_err(|fault| {
            self.alarms.raise(AlarmKind::WritingStopped, &self.folder, None, fault.reason.clone());
        })
    }

    fn rotate_memtable(&self) -> bool {
        // RocksDB switches its memtable when the flush begins.
        self.memtable_bytes.swap(0, Relaxed) > 0
    }

    fn flush(&self, backup: MetadataBackup) -> Result<(), Fault> {
        while self.overlapping_tables() >= OVERLAPPING_TABLES_MAX
            && self.property("rocksdb.num-running-compactions") > 0
            && !self.is_interrupted.load(Relaxed)
        {
            std::thread::sleep(Duration::from_millis(10));
        }
        backup.write(&self.folder)?;
        self.db.flush().map_err(|error| self.on_write_error(error))
    }

    fn compact(&self, job: CompactionJob) -> Progress {
        match job {
            CompactionJob::Survey(_) if self.table_bytes() >= GARBAGE_BYTES_MIN => {
                let enough = (self.property("rocksdb.estimate-num-keys") / ROWS_PER_DELETION).clamp(1, DELETIONS_MAX);
                let deletions = self.property("rocksdb.num-deletes-active-mem-table");
                if deletions >= enough { Progress::GarbageFound } else { Progress::Unchanged }
            }
            CompactionJob::Survey(_)
            | CompactionJob::Level(_)
            | CompactionJob::Reclaim(_)
            | CompactionJob::Repair { .. } => Progress::Unchanged,
        }
    }

    fn set_interrupted(&self, is_interrupted: bool) {
        self.is_interrupted.store(is_interrupted, Relaxed);
    }

    fn scrub(&self, interval: Duration) {
        self.delete_obsolete_tables();
        let mut pass = self.scrub.lock().unwrap_or_else(PoisonError::into_inner);
        if pass.position.is_none() {
            pass.restart_if_due(interval, || Some(Bytes::new()));
        }
        if let Some(from) = pass.position.take() {
            // An intact file can fail once, as on a network disk.
            match self.verify(&from, BYTES_PER_SECOND).or_else(|_| self.verify(&from, BYTES_PER_SECOND)) {
                Ok(next_key) => pass.position = next_key,
                Err(fault) if fault.kind == FaultKind::Passing => pass.position = Some(from),
                Err(fault) => self.on_corruption(&fault),
            }
        }
        pass.save(self.table_bytes(), &self.alarms);
    }

    fn report_corruption(&self, [from, to]: [&[u8]; 2], fault: &Fault) {
        let read_again = || match from == to {
            true => self.get(from).map(drop),
            false => self.scan(from, to, LogPosition::ZERO)?.try_for_each(|row| row.map(drop)),
        };
        if !self.alarms.has_at(AlarmKind::Damaged, &self.folder) && read_again().is_err() {
            self.on_corruption(fault);
        }
    }

    fn memtable_bytes(&self) -> u64 {
        self.memtable_bytes.load(Relaxed)
    }

    fn overlapping_tables(&self) -> usize {
        self.property("rocksdb.num-files-at-level0") as usize
    }

    fn table_bytes(&self) -> u64 {
        self.property("rocksdb.live-sst-files-size")
    }
}

/// Returns whether `folder` holds a database. Fails for tables without a manifest, which a new database would delete.
fn exists(folder: &Path) -> Result<bool, Fault> {
    if folder.join("CURRENT").try_exists()? {
        return Ok(true);
    }
    let mut files = fs::read_dir(folder).into_iter().flatten().flatten();
    match files.any(|file| file.path().extension().is_some_and(|extension| extension == "sst")) {
        true => Err(Fault::damaged("CURRENT is missing")),
        false => Ok(false),
    }
}
