//! A backend that leaves memtables and compaction to `lsm-tree`, for callers that use the library's tree directly or only
//! read. It opens the same files as the built-in backend.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lsm_tree::{AbstractTree, AnyTree, Config, SeqNo};
use quorate_core::types::id::LogPosition;

use super::blobs::BlobFiles;
use super::levels::Levels;
use super::tables::Tables;
use crate::alarms::Alarms;
use crate::tree::backend::{Backend, CompactionJob, MetadataRows, Progress, RowSink, Rows};
use crate::tree::fault::{Fault, catch_faults};
use crate::tree::metadata_backup::MetadataBackup;

/// See the module documentation.
pub(crate) struct LibraryTree {
    tree: AnyTree,
    blobs: Arc<BlobFiles>,
    folder: PathBuf,
}

impl LibraryTree {
    pub(crate) fn open(folder: &Path, config: Config, alarms: &Alarms) -> Result<Self, Fault> {
        let tree = catch_faults(|| config.open())?;
        Ok(Self { tree, blobs: Arc::new(BlobFiles::open(folder, alarms)?), folder: folder.to_owned() })
    }

    fn stored(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        catch_faults(|| Ok(self.tree.value(key, SeqNo::MAX)?.map(Bytes::from)))
    }

    fn stored_rows(
        &self,
        from: &[u8],
        to: &[u8],
        at: LogPosition,
    ) -> impl Iterator<Item = lsm_tree::Result<(Bytes, Bytes)>> + use<> {
        self.tree.rows(from..to, at.0.saturating_add(1)).map(|row| row.map(|(key, value)| (key.into(), value.into())))
    }
}

impl Backend for LibraryTree {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.stored(key)?.map(|stored| self.blobs.resolve(key, stored)).transpose()
    }

    fn get_metadata(&self, key: &[u8]) -> Result<Option<Bytes>, Fault> {
        self.stored(key)?.map(|stored| Ok(self.blobs.resolve_metadata(key, stored)?.0)).transpose()
    }

    fn scan(&self, from: &[u8], to: &[u8], at: LogPosition) -> Result<Rows, Fault> {
        self.blobs.scan(|| self.stored_rows(from, to, at), BlobFiles::resolve)
    }

    fn scan_metadata(&self, from: &[u8], to: &[u8], at: LogPosition) -> Result<MetadataRows, Fault> {
        self.blobs.scan(|| self.stored_rows(from, to, at), BlobFiles::resolve_metadata)
    }

    fn write_with(&self, rows: &mut dyn FnMut(&mut RowSink<'_>), at: LogPosition) -> Result<(), Fault> {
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

    fn rotate_memtable(&self) -> bool {
        catch_faults(|| Ok(self.tree.rotate_memtable().is_some())).unwrap_or(false)
    }

    fn flush(&self, backup: MetadataBackup) -> Result<(), Fault> {
        backup.write(&self.folder)?;
        catch_faults(|| self.tree.flush(&self.tree.get_flush_lock(), backup.cut.0 + 1).map(drop))
    }

    fn compact(&self, _: CompactionJob) -> Progress {
        Progress::Unchanged
    }

    fn set_interrupted(&self, _: bool) {}

    fn scrub(&self, _: Duration) {}

    /// The callers end with the error of the read.
    fn report_corruption(&self, _: [&[u8]; 2], _: &Fault) {}

    fn memtable_bytes(&self) -> u64 {
        catch_faults(|| Ok(self.tree.active_memtable().size())).unwrap_or(0)
    }

    fn overlapping_tables(&self) -> usize {
        catch_faults(|| Ok(self.tree.l0_run_count())).unwrap_or(0)
    }

    fn table_bytes(&self) -> u64 {
        catch_faults(|| Ok(Levels::of(&self.tree)?.bytes())).unwrap_or(0) + self.blobs.disk_bytes()
    }

    fn may_have_tables(&self) -> bool {
        catch_faults(|| Ok(self.tree.table_count() > 0)).unwrap_or(true)
    }

    fn as_library(&self) -> Option<&AnyTree> {
        Some(&self.tree)
    }
}
