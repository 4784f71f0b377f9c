//! Deprecated methods that keep programs written for release 0.1.0 compiling.
#![allow(missing_docs)]

use crate::alarms::{Alarm, AlarmKind, Alarms};
use crate::log::disk::{DirectoryError, FileDisk};
use crate::tree::lsm::TreeSnapshot;
use crate::{DiskStore, Engine, LsmTree, StartError, StorageStats};
use quorate_node::storage::wal::Disk;
use std::path::Path;
use std::time::Duration;

#[doc(hidden)]
impl AlarmKind {
    #[deprecated(note = "renamed to `impact`")]
    pub fn meaning(self) -> &'static str {
        self.impact()
    }
}

#[doc(hidden)]
impl Alarms {
    #[deprecated(note = "renamed to `raise`")]
    pub fn begin(&self, kind: AlarmKind, path: &Path, offset: Option<u64>, reason: impl Into<String>) -> bool {
        self.raise(kind, path, offset, reason)
    }

    #[deprecated(note = "renamed to `clear`")]
    pub fn end(&self, kind: AlarmKind) {
        self.clear(kind)
    }

    #[deprecated(note = "renamed to `clear_at`")]
    pub fn end_at(&self, kind: AlarmKind, path: &Path) {
        self.clear_at(kind, path)
    }

    #[deprecated(note = "renamed to `active`")]
    pub fn now(&self) -> Vec<Alarm> {
        self.active()
    }

    #[deprecated(note = "renamed to `total_raised`")]
    pub fn ever(&self) -> u64 {
        self.total_raised()
    }
}

#[doc(hidden)]
impl DirectoryError {
    #[deprecated(note = "renamed to `is_data_loss`")]
    pub fn is_damage(&self) -> bool {
        self.is_data_loss()
    }

    #[deprecated(note = "renamed to `is_resource_exhausted`")]
    pub fn is_for_want_of_room(&self) -> bool {
        self.is_resource_exhausted()
    }
}

#[doc(hidden)]
impl FileDisk {
    #[deprecated(note = "renamed to `open_with_alarms`")]
    pub fn open_telling(path: &Path, alarms: &Alarms) -> Result<Self, DirectoryError> {
        Self::open_with_alarms(path, alarms)
    }

    #[deprecated(note = "renamed to `clone_handle`")]
    pub fn another(&self) -> Self {
        self.clone_handle()
    }
}

#[doc(hidden)]
impl<D: Disk + Send + 'static> DiskStore<D> {
    #[deprecated(note = "renamed to `commit_delay`")]
    pub fn pause(&self) -> Duration {
        self.commit_delay()
    }

    #[deprecated(note = "renamed to `write_commit_marker`")]
    pub fn mark(&mut self) {
        self.write_commit_marker()
    }

    #[deprecated(note = "renamed to `is_commit_marker_due`")]
    pub fn mark_due(&self) -> bool {
        self.is_commit_marker_due()
    }

    #[deprecated(note = "renamed to `stats`")]
    pub fn figures(&self) -> StorageStats {
        self.stats()
    }
}

#[doc(hidden)]
impl<D: Disk + Send + 'static> Engine<D> {
    #[deprecated(note = "renamed to `commit_delay`")]
    pub fn pause(&self) -> Duration {
        self.commit_delay()
    }

    #[deprecated(note = "renamed to `is_commit_marker_due`")]
    pub fn mark_due(&self) -> bool {
        self.is_commit_marker_due()
    }

    #[deprecated(note = "renamed to `write_commit_marker`")]
    pub fn mark(&mut self) {
        self.write_commit_marker()
    }

    #[deprecated(note = "renamed to `stats`")]
    pub fn figures(&self) -> StorageStats {
        self.stats()
    }
}

#[doc(hidden)]
impl LsmTree {
    #[deprecated(note = "renamed to `snapshot`")]
    pub fn moment(&self) -> TreeSnapshot {
        self.snapshot()
    }

    #[deprecated(note = "renamed to `rotate_memtable`")]
    pub fn exchange_memtable(&mut self) -> bool {
        self.rotate_memtable()
    }
}

#[doc(hidden)]
impl StartError {
    #[deprecated(note = "renamed to `is_out_of_space`")]
    pub fn is_for_want_of_room(&self) -> bool {
        self.is_out_of_space()
    }
}
