//! Migration of a data directory from format 1 (release 303aaef) to the current formats.
//!
//! 1. **Build** a new tree in `tree/migration` and a new log in `log/migration`, sync them, and read the tree back.
//!    The old files are only read. After a crash or an error the partial copy is deleted and the build starts again;
//!    release 303aaef can still run on the directory.
//! 2. **Commit** by renaming `log/migration` to `log/migration.new`. Releases 303aaef and c59d46f delete `log/*.new`
//!    as a file when they start, and stop if that fails, so neither can write to a half-installed directory.
//! 3. **Install**: delete the old files and move the new ones into their place. Every step can be repeated, and the
//!    next start continues after a crash. Deleting `log/migration.new` ends the migration.
//!
//! Each copy is built inside the folder that it replaces, because `log` and `tree` may be on different file systems.
//! The migration needs free space for a second copy of the data, and memory for one memtable and the caches.

mod build;
mod install;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Instant;

use quorate_console::format::{format_duration, grouped, size};
use quorate_core::io::storage_op::IdentityRecord;
use quorate_core::storage::store::OpenError;
use quorate_core::storage::wal::{self, Lost};
use tracing::info;

use super::format_1::{OldStore, Summary};
use super::marker;
use super::read_only::LogView;
use crate::log::disk::{DirectoryError, DirectoryLock, is_transient};
use crate::log::reserve::Space;
use crate::repair::recovery::{DiskOptions, StartError};

/// The migration stage of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It is empty or needs no migration.
    Current,
    /// It has format 1.
    Pending,
    /// A migration was interrupted after its commit.
    Committed,
}

/// A locked data directory of format 1, ready to be migrated.
pub struct Migration {
    layout: Layout,
    old: OldStore,
    summary: Summary,
    _lock: DirectoryLock,
}

/// The directories that a migration uses.
struct Layout {
    data_dir: PathBuf,
    log: PathBuf,
    tree: PathBuf,
    new_log: PathBuf,
    new_tree: PathBuf,
    /// The name of `new_log` after the commit.
    committed_log: PathBuf,
}

impl Stage {
    /// Determines the stage without writing anything.
    ///
    /// # Errors
    /// Fails if the log cannot be read, or has a format that this release does not support.
    pub(crate) fn of(data_dir: &Path) -> Result<Self, StartError> {
        let layout = Layout::of(data_dir);
        if layout.committed_log.is_dir() {
            return Ok(Self::Committed);
        }
        let mut log = LogView::new(&layout.log);
        match wal::foreign_format(&mut log) {
            Ok(None) => Ok(Self::Current),
            Ok(Some(1)) => Ok(Self::Pending),
            Ok(Some(found_format)) => Err(OpenError::Log(wal::OpenError::Format { theirs: found_format }).into()),
            Err(error) => Err(log.explain(OpenError::Log(error))),
        }
    }
}

impl Migration {
    /// Opens a data directory that has to be migrated, or returns `None`. A committed migration is finished here.
    pub fn open(data_dir: &Path, options: &DiskOptions) -> Result<Option<Self>, StartError> {
        if Stage::of(data_dir)? == Stage::Current {
            return Ok(None);
        }
        let layout = Layout::of(data_dir);
        let lock = DirectoryLock::acquire(&layout.log)?;
        // Another process may have got further before it released the lock.
        match Stage::of(data_dir)? {
            Stage::Current => Ok(None),
            Stage::Committed => {
                install::install(&layout, &options.tree)?;
                info!(ev = "disk.migrate", "finished the interrupted migration of {}", data_dir.display());
                Ok(None)
            }
            Stage::Pending => {
                let old = OldStore::open(data_dir, &layout.tree, &options.tree)?;
                let summary = old.summary()?;
                Ok(Some(Self { layout, old, summary, _lock: lock }))
            }
        }
    }

    /// Returns the identity of the node that owns the data, or `None` if it never stored one.
    pub fn identity(&self) -> Option<&IdentityRecord> {
        self.summary.node.as_ref().map(|node| &node.identity)
    }

    /// Returns the acknowledged records of the old log that cannot be read.
    pub fn lost(&self) -> &[Lost] {
        &self.summary.lost
    }

    /// Migrates the directory.
    ///
    /// # Panics
    /// If records are [lost](Self::lost): the new log would no longer show the loss.
    pub fn run(self, options: &DiskOptions) -> Result<(), StartError> {
        let Self { layout, old, summary, _lock } = self;
        assert!(summary.lost.is_empty(), "a migration must not hide lost records");
        let Some(node) = &summary.node else {
            // The log holds only a torn first write, which acknowledged nothing.
            return install::delete_segments(&layout.log).map_err(|error| layout.failed(error));
        };
        let (started, dir_name) = (Instant::now(), layout.data_dir.display());
        install::discard(&layout).map_err(|error| layout.failed(error))?;
        check_space(&layout.data_dir, summary.bytes)?;
        let (bytes, formats) = (size(summary.bytes), marker::current());
        info!(ev = "disk.migrate", "migrating {dir_name} ({bytes}) from format 1 to {formats}");
        let rows = build::build(&layout, &old, &summary, node, options).inspect_err(|_| {
            // This frees space early. If it fails, the next attempt deletes the partial copy.
            let _ = install::discard(&layout);
        })?;
        drop(old);
        install::commit(&layout).map_err(|error| layout.failed(error))?;
        install::install(&layout, &options.tree)?;
        let (records, took) = (grouped(rows), format_duration(started.elapsed()));
        info!(
            ev = "disk.migrate",
            "migrated {dir_name}: {records} records in {took}; release 303aaef can no longer open it"
        );
        Ok(())
    }
}

impl Layout {
    fn of(data_dir: &Path) -> Self {
        let (log, tree) = (data_dir.join("log"), data_dir.join("tree"));
        Self {
            data_dir: data_dir.to_owned(),
            new_log: log.join("migration"),
            new_tree: tree.join("migration"),
            committed_log: log.join("migration.new"),
            log,
            tree,
        }
    }

    fn failed(&self, cause: io::Error) -> StartError {
        failed(&self.data_dir, cause).into()
    }
}

/// Fails if the disk has no space for a copy of `bytes` of data, so that retries do not fill it repeatedly.
pub fn check_space(data_dir: &Path, bytes: u64) -> Result<(), DirectoryError> {
    let layout = Layout::of(data_dir);
    let Some(Space { free_bytes, .. }) = Space::of_folder(&layout.tree) else { return Ok(()) };
    // The partial copy of an interrupted attempt is deleted first, which frees an unknown amount.
    if free_bytes >= bytes || layout.new_tree.exists() {
        return Ok(());
    }
    let (needed, free) = (size(bytes), size(free_bytes));
    let reason = format!("a copy of its data needs about {needed}, and only {free} are free");
    Err(failed(data_dir, io::Error::new(ErrorKind::StorageFull, reason)))
}

/// Builds the error for a failure to write the new copy. It never counts as corruption, because the data itself is
/// intact.
fn failed(data_dir: &Path, cause: io::Error) -> DirectoryError {
    let kind = if is_transient(&cause) { ErrorKind::StorageFull } else { cause.kind() };
    let source = io::Error::new(kind, format!("{cause}; no data was lost, and the migration can be tried again"));
    DirectoryError::Io { operation: "migrate", path: data_dir.to_owned(), source }
}
