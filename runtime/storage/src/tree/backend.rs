//! The interface to the library that keeps the tables of a tree: `lsm-tree` or RocksDB.
//!
//! A backend stores sorted byte strings and has no log of its own. Rows, caches and WAL positions are the same for all
//! backends, and are in the module `lsm`.

use std::panic::RefUnwindSafe;
use std::time::Duration;

use bytes::Bytes;
use lsm_tree::AnyTree;
use quorate_core::types::id::LogPosition;

use super::fault::Fault;
use super::loss::LostRange;
use super::metadata_backup::MetadataBackup;

/// With this many overlapping tables at the top level, a flush waits for compaction. That stalls writes before reads have
/// to search ever more tables.
pub(crate) const OVERLAPPING_TABLES_MAX: usize = 12;
/// From this many on, writes are limited while a compaction runs.
pub(crate) const OVERLAPPING_TABLES_SLOW: usize = 9;

/// Keys and values in key order. Nothing may be read after an error.
pub(crate) type Rows<T = Bytes> = Box<dyn Iterator<Item = Result<(Bytes, T), Fault>> + Send>;
/// Rows whose records may have empty values, each with the number of bytes that were left out.
pub(crate) type MetadataRows = Rows<(Bytes, u64)>;

/// Takes a key and its value, or `None` to delete it.
pub(crate) type RowSink<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

/// One step of compaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CompactionJob {
    /// Keeps the levels within their sizes.
    Level(SpareSpace),
    /// Determines whether `Reclaim` would free space after a flush.
    Survey(SpareSpace),
    /// Frees the space of rows whose deletion or replacement has been flushed.
    Reclaim(SpareSpace),
    /// Replaces a corrupt table. The field says whether a flush has recorded [`Backend::unreadable_rows`] as lost.
    Repair { is_loss_recorded: bool },
}

/// The disk space that a compaction step may use, and how soon more is needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpareSpace {
    pub(crate) bytes: u64,
    /// Whether values are being rejected for lack of space.
    pub(crate) is_disk_full: bool,
    /// Whether flushes are so frequent that a merge will soon free the rows that level 0 overwrites.
    pub(crate) expects_merge: bool,
}

impl CompactionJob {
    /// Returns the work that the step belongs to, for messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Level(_) => "the merge of tables",
            Self::Survey(_) | Self::Reclaim(_) => "the removal of garbage",
            Self::Repair { .. } => "the repair of a corrupt table",
        }
    }
}

/// The result of a [`CompactionJob`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Unchanged,
    /// The tree has changed, so more may be due.
    Changed,
    /// There is enough garbage for a flush, and then `Reclaim`.
    GarbageFound,
    /// `Reclaim` would free space, but a flush before it is not worthwhile.
    FlushedGarbageFound,
    /// `Repair` would lose [`Backend::unreadable_rows`].
    RowsUnreadable,
    /// The step lacked space, failed or was interrupted.
    Postponed,
}

/// See the module documentation. One thread writes and rotates, while others read, flush, compact and scrub.
pub(crate) trait Backend: Send + Sync + RefUnwindSafe {
    /// Returns the newest value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault>;

    /// Like [`Self::get`], but never reads from the disk. Returns `None` if the result is unknown.
    fn get_unflushed(&self, _key: &[u8]) -> Option<Option<Bytes>> {
        None
    }

    /// Begins a scan from `from` up to but excluding `to`, without reading from the disk. It sees no later write.
    ///
    /// `at` is the position of the last write. Only the built-in backend can also read an earlier position.
    fn scan(&self, from: &[u8], to: &[u8], at: LogPosition) -> Result<Rows, Fault>;

    /// Like [`Self::get`], but a record whose values are in a blob file has empty ones.
    fn get_metadata(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.get(key)
    }

    /// Like [`Self::scan`], with records as for [`Self::get_metadata`].
    fn scan_metadata(&self, from: &[u8], to: &[u8], at: LogPosition) -> Result<MetadataRows, Fault> {
        self.scan(from, to, at).map(with_nothing_omitted)
    }

    /// Returns the keys that have proved to have intact metadata, but an unreadable value, since the last call.
    fn take_damaged_values(&self) -> Vec<Bytes> {
        Vec::new()
    }

    /// Sets or deletes the keys that `rows` passes to its sink, in the memtable. A flush includes all of them or none.
    fn write_with(&self, rows: &mut dyn FnMut(&mut RowSink<'_>), at: LogPosition) -> Result<(), Fault>;

    /// Like [`Self::write_with`], for rows that are already encoded.
    fn write(&self, rows: &mut dyn Iterator<Item = (Bytes, Option<Bytes>)>, at: LogPosition) -> Result<(), Fault> {
        self.write_with(&mut |sink| (&mut *rows).for_each(|(key, value)| sink(&key, value.as_deref())), at)
    }

    /// Lets flushes write blob files from now on, if the backend has them.
    fn allow_blob_files(&self) {}

    /// Assigns all writes so far to the next flush. Returns false if there were none since the last call.
    fn rotate_memtable(&self) -> bool;

    /// Writes the metadata backup, and returns once all writes up to the last rotation are durable.
    fn flush(&self, backup: MetadataBackup) -> Result<(), Fault>;

    /// Runs one compaction step.
    fn compact(&self, job: CompactionJob) -> Progress;

    /// Returns whether [`CompactionJob::Repair`] has work to do.
    fn needs_repair(&self) -> bool {
        false
    }

    /// Returns the rows that the last repair has found unreadable.
    fn unreadable_rows(&self) -> Vec<LostRange> {
        Vec::new()
    }

    /// Sets the size of new tables, if the backend chooses it.
    fn set_table_bytes(&self, _: u64) {}

    /// Sets whether flushes must save space rather than time.
    fn set_disk_full(&self, _: bool) {}

    /// Sets whether long work on other threads should end early.
    fn set_interrupted(&self, is_interrupted: bool);

    /// Lets flushes and compactions pause for clients during the next few milliseconds, unless compaction lags.
    fn allow_pauses(&self) {}

    /// Verifies one second's share of the files, and raises an alarm if they are corrupt. Passes begin `interval` apart.
    fn scrub(&self, interval: Duration);

    /// Repeats a failed read between two keys. If that fails too, raises an alarm and has the next start verify the tables.
    fn report_corruption(&self, keys: [&[u8]; 2], fault: &Fault);

    /// Returns the bytes written since the last rotation.
    fn memtable_bytes(&self) -> u64;

    /// Returns the number of overlapping runs at the top level.
    fn overlapping_tables(&self) -> usize;

    /// Returns the total size of all tables and blob files.
    fn table_bytes(&self) -> u64;

    /// Returns false if no read can need the disk.
    fn may_have_tables(&self) -> bool {
        true
    }

    /// Records the tables of a tree that is flushed up to this position, if the backend can salvage single tables.
    fn index_tables(&self, _: LogPosition) {}

    /// Returns the tree of `lsm-tree`, if the backend leaves its tables to that.
    fn as_library(&self) -> Option<&AnyTree> {
        None
    }
}

pub(crate) fn with_nothing_omitted(rows: Rows) -> MetadataRows {
    Box::new(rows.map(|row| row.map(|(key, value)| (key, (value, 0)))))
}
