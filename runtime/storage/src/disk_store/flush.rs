//! The store's scheduling of flushes, and the write stall while a flush lags.

use std::path::Path;
use std::time::Duration;

use quorate_core::io::storage_op::StoreOutcome;
use quorate_core::storage::wal::Disk;
use quorate_core::types::id::{LogPosition, StoreToken};
use tracing::{debug, warn};

use super::write_stall::FlushBacklog;
use super::{DiskStore, Failure};
use crate::log::segments::AllocatorJob;
use crate::tree::backend::Backend;
use crate::tree::fault::{Fault, FaultKind};
use crate::tree::metadata_backup::MetadataBackup;

/// A job for the flush thread.
pub(super) enum FlushJob {
    /// Flushes the rotated memtables, which cover the log up to the backup's position.
    Flush(MetadataBackup),
    /// Writes only the metadata backup, before there is anything to flush, so that the node's identity does not depend
    /// on the log alone.
    BackUpMetadata(MetadataBackup),
}

pub(super) enum FlushResult {
    Flushed(LogPosition),
    /// Nothing was written, so the same flush can be retried.
    Failed(Fault),
    /// Whether the metadata backup was written.
    MetadataBackedUp(bool),
}

impl FlushJob {
    pub(super) fn run(self, backend: &dyn Backend, folder: &Path) -> FlushResult {
        match self {
            Self::Flush(backup @ MetadataBackup { cut: position, .. }) => {
                backend.flush(backup).map_or_else(FlushResult::Failed, |()| FlushResult::Flushed(position))
            }
            Self::BackUpMetadata(backup) => FlushResult::MetadataBackedUp(backup.write(folder).is_ok()),
        }
    }
}

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Handles the results of flushes.
    pub(super) fn collect_flushes(&mut self, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        while let Some(result) = self.flusher.take() {
            match result {
                FlushResult::Flushed(position) => self.on_flushed(position),
                FlushResult::Failed(fault) => self.on_flush_failed(&fault, completions),
                FlushResult::MetadataBackedUp(is_written) => self.has_metadata_backup = is_written,
            }
        }
    }

    fn on_flushed(&mut self, position: LogPosition) {
        self.flushing = self.flushing.filter(|wanted| *wanted > position);
        self.stats.flushes += 1;
        for segment in self.store.flushed(position) {
            self.preparer.send(AllocatorJob::Delete(segment));
        }
        self.compaction.on_flushed();
        self.repair.on_flushed();
    }

    /// Handles a failed flush. The memtable is kept, and so is the part of the WAL that it covers.
    fn on_flush_failed(&mut self, fault: &Fault, completions: &mut Vec<(StoreToken, StoreOutcome)>) {
        let reason = format!("cannot flush the LSM tree: {fault}");
        match fault.kind {
            FaultKind::Passing => {
                self.must_retry_flush = true;
                self.on_disk_full(&reason);
            }
            FaultKind::Damaged | FaultKind::Refused => self.stop_writing(&reason, completions),
        }
    }

    /// Returns the node's own rows, for a tree that is flushed up to `position`.
    pub(super) fn metadata_backup(&self, position: LogPosition) -> MetadataBackup {
        MetadataBackup { cut: position, own: self.store.tree().metadata_rows() }
    }

    /// Flushes everything applied so far and waits for completion, so that the next start has nothing to replay.
    ///
    /// # Errors
    /// Returns a [`Failure`] if the flush fails. The next start then replays the WAL.
    pub fn flush_all(&mut self) -> Result<(), Failure> {
        if self.is_stopped {
            return Ok(());
        }
        if self.store.tree_mut().rotate_memtable() || self.must_retry_flush {
            self.send_flush(self.applied);
        }
        while self.flushing.is_some() {
            match self.flusher.take() {
                Some(FlushResult::Failed(fault)) => return Err(Failure::Tree(fault)),
                Some(FlushResult::Flushed(position)) => self.on_flushed(position),
                Some(FlushResult::MetadataBackedUp(_)) => {}
                None => std::thread::sleep(Duration::from_millis(1)),
            }
        }
        Ok(())
    }

    /// Starts a flush if the memtable is large or the WAL needs space. Runs between two batches.
    pub(super) fn checkpoint(&mut self) {
        let log_bytes = self.store.log_bytes();
        let tree = self.store.tree_mut();
        // Start at half the limit, so that the WAL can keep growing during the flush.
        let due = tree.memtable_bytes() >= self.options.memtable_bytes || log_bytes >= self.options.log_bytes_max / 2;
        if due && self.flushing.is_none() && tree.rotate_memtable() {
            debug!(applied = self.applied.0, log_bytes, "flushing the tree");
            self.send_flush(self.applied);
        }
    }

    pub(super) fn send_flush(&mut self, position: LogPosition) {
        self.flushing = Some(position);
        self.store.tree().backend().set_disk_full(self.store.is_full());
        self.flusher.send(FlushJob::Flush(self.metadata_backup(position)));
    }

    /// Returns whether writes must stall because a flush or compaction lags.
    pub(super) fn must_wait(&mut self) -> bool {
        let must_stall = self.is_flush_lagging();
        if must_stall && !self.stalled {
            self.stats.stalls += 1;
            warn!(
                ev = "disk.slow",
                log_bytes = self.store.log_bytes(),
                "writes are stalled because the LSM tree flush is lagging"
            );
        }
        self.stalled = must_stall;
        must_stall
    }

    pub(super) fn is_flush_lagging(&self) -> bool {
        self.backlog().is_some_and(|backlog| backlog.is_full())
    }

    /// Returns the data accumulated since the current flush began, or `None` if no flush is running.
    pub(super) fn backlog(&self) -> Option<FlushBacklog> {
        self.flushing.map(|_| FlushBacklog {
            memtable_bytes: self.store.tree().memtable_bytes(),
            memtable_bytes_max: self.options.memtable_bytes,
            log_bytes: self.store.log_bytes(),
            log_bytes_max: self.options.log_bytes_max,
        })
    }
}
