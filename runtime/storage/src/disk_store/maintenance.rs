//! The store's periodic maintenance, and its handling of a full disk.

use quorate_core::types::id::LogPosition;
use std::time::{Duration, Instant};

use quorate_core::storage::wal::{Disk, SegmentId};
use tracing::warn;

use super::DiskStore;
use super::flush::FlushJob;
use crate::alarms::AlarmKind;
use crate::log::reserve::Space;
use crate::log::segments::{AllocatorJob, ReserveState};

const INTERVAL: Duration = Duration::from_secs(1);
/// Limits the small tables that writes to damaged data cause. The damage may keep compaction from merging them.
const REQUESTED_FLUSH_INTERVAL: Duration = Duration::from_secs(10);

impl<D: Disk + Send + 'static> DiskStore<D> {
    /// Runs once per second: checks free space and the directories, continues the scrub, retries writes that found the
    /// disk full, and flushes if refused writes wait for that.
    pub(super) fn run_periodic_checks(&mut self) {
        self.next_check = Instant::now() + INTERVAL;
        if !self.is_checking {
            self.is_checking = true;
            // A pending flush or a compaction gets any freed space first, until there is enough for it and the reserve.
            let is_short = self.store.is_full() && self.stats.space.free_bytes < 2 * self.reserve_bytes;
            let needs_space = self.must_retry_flush || is_short && self.compaction.is_writing();
            let segments = self.store.segments().collect();
            self.preparer.send(AllocatorJob::Check { refill: !needs_space, segments });
        }
        if !self.has_metadata_backup && !self.is_stopped && self.applied > LogPosition::ZERO {
            self.has_metadata_backup = true;
            self.flusher.send(FlushJob::BackUpMetadata(self.metadata_backup(self.applied)));
        }
        self.compaction.watch_deletions(self.store.tree().deletions(), self.store.tree().keys());
        self.check_tables();
        if !self.scrubbing {
            self.scrubbing = true;
            self.scrubber.send(self.scrub_interval);
        }
        if let Some(batch) = self.unwritten.take() {
            self.send_to_sync_thread(batch);
        }
        if self.must_retry_flush
            && let Some(position) = self.flushing
        {
            self.must_retry_flush = false;
            self.send_flush(position);
        }
        let can_flush = self.flushing.is_none() && !self.is_stopped && Instant::now() >= self.next_requested_flush;
        if self.store.needs_flush() && can_flush && self.store.tree_mut().rotate_memtable() {
            self.next_requested_flush = Instant::now() + REQUESTED_FLUSH_INTERVAL;
            self.send_flush(self.applied);
        }
    }

    pub(super) fn on_space_checked(&mut self, space: Option<Space>, reserve: ReserveState) {
        self.is_checking = false;
        self.stats.space = space.unwrap_or_default();
        self.has_reserve = reserve == ReserveState::Allocated;
        let percent = self.options.full_percent;
        let is_over_limit = self.stats.space.is_used_beyond(percent);
        if is_over_limit && !self.store.is_full() {
            self.store.set_full(true);
            let reason = format!("disk usage is above {percent}%, the limit set by storage.disk_full_stop");
            self.alarms.raise(AlarmKind::DiskFull, &self.folder, None, reason);
        }
        if self.store.is_full() && !is_over_limit && reserve == ReserveState::Allocated && !self.is_check_stale {
            self.store.set_full(false);
            self.alarms.clear(AlarmKind::DiskFull);
        }
        self.is_check_stale = false;
        let is_low = space.is_some_and(|space| space.is_low(percent, self.reserve_bytes));
        if is_low || reserve == ReserveState::NoSpace {
            let free = self.stats.space.free_bytes >> 20;
            self.alarms.raise(
                AlarmKind::SpaceLow,
                &self.folder,
                None,
                format!("only {free} MiB of disk space are left"),
            );
        } else {
            self.alarms.clear(AlarmKind::SpaceLow);
        }
    }

    /// Handles log segments that were deleted externally but that a restart would read. Flushing their records to the
    /// tree makes them unnecessary.
    pub(super) fn on_segments_missing(&mut self, mut missing: Vec<SegmentId>) {
        // The store may have released a segment since the check.
        missing.retain(|segment| self.store.segments().any(|held| held == *segment));
        let Some(first) = missing.first() else { return };
        if self.flushing.is_none() && self.store.tree_mut().rotate_memtable() {
            let what = "is missing; flushing its records to the tree";
            warn!(ev = "disk.corrupt", segments = missing.len(), "log segment {first} {what}");
            self.send_flush(self.applied);
        }
    }

    pub(super) fn release_reserve(&mut self) {
        self.is_check_stale = self.is_checking;
        self.preparer.send(AllocatorJob::ReleaseReserve);
    }

    /// Handles a full disk: releases the space reserve, and rejects client writes until the reserve is restored.
    pub(super) fn on_disk_full(&mut self, reason: &str) {
        if !self.store.is_full() {
            self.store.set_full(true);
            self.alarms.raise(AlarmKind::DiskFull, &self.folder, None, reason);
        }
        self.release_reserve();
        // A flush lets the log release its segments.
        if self.flushing.is_none() && self.store.tree_mut().rotate_memtable() {
            self.send_flush(self.applied);
        }
    }
}
